//! Applies merge rules to fields that were written concurrently.
//!
//! Built-in rules run on the calling thread, and so do [stored rules](super::lua), which have limits. A custom rule
//! runs on a worker thread, because it may panic or never terminate. After a failure the field keeps its siblings, on
//! every node alike. A custom rule that does not terminate is withdrawn: this member announces that it no longer has the
//! rule, so no member applies it.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::time::Duration;

use parking_lot::Mutex;
use polyarch_crdt::document::contenders;
use polyarch_crdt::merge::law::{self, Counterexample};
use polyarch_crdt::merge::{
    Candidate, FieldMerge, MergeRules, Merged, PREFER_PREFIX, candidates, is_built_in, is_field_result, merge_by_type,
};
use polyarch_crdt::{Dot, FieldPath, Sibling};
use polyarch_model::api::event::Event;
use polyarch_model::api::rules::RuleCheck;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_protocol::{FieldMerger, Input};
use serde_json::Value;

use super::lua::LuaRules;
use crate::channels::{ToDriver, ToDriverSender};
use crate::tasks::long_work::wait_in_place;
use crate::view::scans_max;

/// How long a custom rule may take for one field.
const MERGE_MAX: Duration = Duration::from_millis(250);
/// The time limit of the check of a custom rule.
const CHECK_MAX: Duration = Duration::from_secs(20);

/// A node's merge rules, and their worker threads.
pub(crate) struct Merging {
    rules: MergeRules,
    lua: LuaRules,
    driver: ToDriverSender,
    /// Rules that failed, each with its definition if it is stored. Each is reported once.
    failed: Mutex<BTreeSet<(String, Option<Dot>)>>,
    /// The threads that run custom rules: one more than scans can occupy. With many more, a rule could time out for lack
    /// of a core. Each starts when it is first needed, and is abandoned when a rule times out.
    workers: Vec<Mutex<Option<SyncSender<Job>>>>,
    merged: AtomicU64,
}

type Job = Box<dyn FnOnce() + Send>;
/// A rule's result, or the reason why it has none.
type Applied = Result<Option<Value>, String>;

/// The result of merging a field's siblings.
pub(crate) struct FieldMerged {
    pub(crate) merged: Merged,
    /// The reason why the field's rule was not applied, if it was not.
    pub(crate) obstacle: Option<String>,
}

impl FieldMerger for Merging {
    fn merged(&self, catalog: &Catalog, keyspace: KeyspaceId, path: &FieldPath, siblings: &[Sibling]) -> Option<Value> {
        match self.field(catalog, keyspace, path, siblings).merged {
            Merged::Merged(value) => Some(value),
            Merged::Agreed(_) | Merged::Kept(_) => None,
        }
    }
}

impl std::fmt::Debug for Merging {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Merging").field("rules", &self.rules).finish_non_exhaustive()
    }
}

impl Merging {
    pub(crate) fn new(rules: MergeRules, driver: ToDriverSender) -> Self {
        let workers = (0..=scans_max()).map(|_| Mutex::default()).collect();
        Self { rules, lua: LuaRules::default(), driver, failed: Mutex::default(), workers, merged: AtomicU64::new(0) }
    }

    /// The names of all rules, in order.
    pub(crate) fn known(&self, catalog: &Catalog) -> Vec<String> {
        let names: BTreeSet<&str> = self.rules.names().chain(catalog.stored_rules().map(|(name, _)| name)).collect();
        names.into_iter().map(str::to_owned).collect()
    }

    /// The number of fields that rules have merged since the process started.
    pub(crate) fn merged(&self) -> u64 {
        self.merged.load(Ordering::Relaxed)
    }

    /// The value that a read of a field returns.
    pub(crate) fn field(
        &self,
        catalog: &Catalog,
        keyspace: KeyspaceId,
        path: &FieldPath,
        siblings: &[Sibling],
    ) -> FieldMerged {
        let siblings = &*contenders(siblings);
        let unmerged = Merged::of(path, siblings, None);
        // Most fields have one value, and need no rule.
        let is_contested = matches!(unmerged, Merged::Kept(_));
        let Some(rule) = is_contested.then(|| catalog.field_rule(keyspace, path)).flatten() else {
            return FieldMerged { merged: unmerged, obstacle: None };
        };
        let types = &catalog.declarations(keyspace).types;
        let fits = |candidate: &Candidate| types.check(path.as_str(), &candidate.value).is_ok();
        match self.apply(catalog, keyspace, &rule.rule, path, candidates(siblings)) {
            Ok(Some(value))
                if let Some(missing) = catalog.declarations(keyspace).required.missing(path.as_str(), &value) =>
            {
                let obstacle =
                    format!("its result is missing the required field `{}`", missing.as_str().escape_debug());
                FieldMerged { merged: unmerged, obstacle: Some(obstacle) }
            }
            Ok(Some(value))
                if let Err(error) = types.check(path.as_str(), &value)
                    && candidates(siblings).iter().all(fits) =>
            {
                FieldMerged { merged: unmerged, obstacle: Some(format!("its result does not fit: {error}")) }
            }
            Ok(Some(value)) if is_field_result(&value, &candidates(siblings)) => {
                self.merged.fetch_add(1, Ordering::Relaxed);
                FieldMerged { merged: Merged::Merged(value), obstacle: None }
            }
            Ok(_) => FieldMerged { merged: unmerged, obstacle: None },
            Err(obstacle) => FieldMerged { merged: unmerged, obstacle: Some(obstacle) },
        }
    }

    fn apply(
        &self,
        catalog: &Catalog,
        keyspace: KeyspaceId,
        name: &str,
        path: &FieldPath,
        candidates: Vec<Candidate>,
    ) -> Applied {
        if let Some(stored) = catalog.stored_rule(name) {
            let result = self.lua.run(&stored.definition.source, path.as_str(), &candidates);
            return result.map_err(|failure| self.report(name, Some(stored.version), failure.reason));
        }
        if let Some(result) = merge_by_type(name, catalog.declarations(keyspace), path.as_str(), &candidates) {
            return result.map(Some);
        }
        let rule = self.rule(catalog, name)?;
        if is_built_in(name) {
            return Ok(rule.merge(path.as_str(), &candidates));
        }
        let without = catalog.members_without(name);
        if !without.is_empty() {
            let members: Vec<String> = without.iter().map(u32::to_string).collect();
            let noun = if members.len() == 1 { "member" } else { "members" };
            return Err(format!("it is missing or has a different version on {noun} {}", members.join(", ")));
        }
        let applied = self.run_custom(rule, path.as_str().to_owned(), candidates).unwrap_or_else(|| {
            // The driver may have ended.
            let _ = self.driver.send(Input::WithdrawRule(name.to_owned()).into());
            Err(timed_out())
        });
        applied.map_err(|reason| self.report(name, None, reason))
    }

    /// Raises the alarm for the first failure of a rule, and returns its reason.
    fn report(&self, name: &str, version: Option<Dot>, reason: String) -> String {
        if self.failed.lock().insert((name.to_owned(), version)) {
            let event = Event::RuleFailed { rule: name.to_owned(), reason: reason.clone() };
            // The driver may have ended.
            let _ = self.driver.send(ToDriver::LogEvent(event));
        }
        reason
    }

    fn rule(&self, catalog: &Catalog, name: &str) -> Result<Arc<dyn FieldMerge>, String> {
        self.rules.find(name).ok_or_else(|| {
            if name == "prefer" || name.starts_with(PREFER_PREFIX) {
                return format!(
                    "`{name}` is not a merge rule; write `prefer:first`, or up to 64 different server ids as in \
                     `prefer:3,1`"
                );
            }
            let known = self.known(catalog).join(", ");
            format!(
                "this node has no merge rule `{name}`; the available rules are {known}, and `prefer:` with server ids. \
                 A field can also be declared as `@sum`, `@set`, `@list:ID` or `@whole`"
            )
        })
    }

    /// Runs a built-in or custom rule without the consequences of a failure.
    ///
    /// # Errors
    /// If the rule does not exist.
    pub(super) fn try_rule(
        &self,
        catalog: &Catalog,
        name: &str,
        candidates: Vec<Candidate>,
    ) -> Result<Applied, String> {
        let rule = self.rule(catalog, name)?;
        if is_built_in(name) {
            return Ok(Ok(rule.merge("", &candidates)));
        }
        Ok(self.run_custom(rule, String::new(), candidates).unwrap_or_else(|| Err(timed_out())))
    }

    /// Searches for a case in which a built-in or custom rule fails the check. Takes up to a second, or longer for a
    /// slow rule.
    ///
    /// # Errors
    /// If the rule does not exist, or times out.
    pub(super) fn check(
        &self,
        catalog: &Catalog,
        name: &str,
        path: String,
        samples: Vec<Value>,
    ) -> Result<Result<RuleCheck, Counterexample>, String> {
        let rule = self.rule(catalog, name)?;
        let (sender, receiver) = mpsc::sync_channel(1);
        // A separate thread keeps reads from waiting. The caller may have timed out.
        let run = move || _ = sender.send(check_counting(&*rule, &path, &samples));
        let _ = std::thread::Builder::new().name("merge-law".to_owned()).spawn(run);
        receiver.recv_timeout(CHECK_MAX).map_err(|_| format!("merge rule `{name}` did not finish within {CHECK_MAX:?}"))
    }

    /// Runs a rule on a worker thread. Returns `None` after a timeout.
    fn run_custom(&self, rule: Arc<dyn FieldMerge>, path: String, candidates: Vec<Candidate>) -> Option<Applied> {
        let (sender, receiver) = mpsc::sync_channel(1);
        let job: Job = Box::new(move || {
            let merged = catch_unwind(AssertUnwindSafe(|| rule.merge(&path, &candidates)));
            // The caller may have timed out.
            let _ = sender.send(merged.map_err(|_| "it panicked".to_owned()));
        });
        wait_in_place(|| {
            let idle = self.workers.iter().find_map(|worker| worker.try_lock());
            let mut worker = idle.unwrap_or_else(|| self.workers[self.workers.len() - 1].lock());
            worker.get_or_insert_with(start_worker).send(job).ok()?;
            let merged = receiver.recv_timeout(MERGE_MAX).ok();
            if merged.is_none() {
                // A thread cannot be stopped from outside, so it is abandoned.
                *worker = None;
            }
            merged
        })
    }
}

fn timed_out() -> String {
    format!("it did not finish within {MERGE_MAX:?}")
}

fn check_counting(rule: &dyn FieldMerge, path: &str, samples: &[Value]) -> Result<RuleCheck, Counterexample> {
    let report = Mutex::new(RuleCheck::default());
    let counting = |path: &str, candidates: &[Candidate]| {
        let merged = rule.merge(path, candidates);
        let mut report = report.lock();
        report.cases += 1;
        report.merged += u64::from(merged.is_some());
        merged
    };
    law::search(&counting, path, samples)?;
    Ok(report.into_inner())
}

fn start_worker() -> SyncSender<Job> {
    let (sender, jobs) = mpsc::sync_channel::<Job>(1);
    let run = move || jobs.iter().for_each(|job| job());
    // If no thread starts, sending a job fails, which counts as a timeout.
    let _ = std::thread::Builder::new().name("merge-rules".to_owned()).spawn(run);
    sender
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_custom_rule_runs_while_every_scan_has_a_worker() {
        let merging = Merging::new(MergeRules::default(), mpsc::channel().0);
        let _scans: Vec<_> = merging.workers.iter().take(scans_max()).map(Mutex::lock).collect();
        let (sender, calls) = mpsc::channel();
        let rule = move |_: &str, _: &[Candidate]| sender.send(()).ok().map(|()| Value::Null);
        merging.run_custom(Arc::new(rule), String::new(), Vec::new());
        assert_eq!(calls.recv(), Ok(()));
    }
}

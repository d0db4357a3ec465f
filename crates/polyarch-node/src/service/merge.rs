//! Applies merge rules to fields that were written concurrently.
//!
//! Built-in rules run on the calling thread. A custom rule runs on a worker thread, because it may panic or never
//! terminate. After a panic the field keeps its siblings, on every node alike. A rule that does not terminate is
//! withdrawn: this member announces that it no longer has the rule, so no member applies it.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::time::Duration;

use parking_lot::Mutex;
use polyarch_crdt::merge::law::{self, Breach};
use polyarch_crdt::merge::{Candidate, FieldMerge, MergeRules, Merged, RULES, candidates};
use polyarch_crdt::{FieldPath, Sibling};
use polyarch_protocol::catalog::Catalog;
use polyarch_protocol::{Event, Input, KeyspaceId};
use serde_json::Value;
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::channels::{ToDriver, ToDriverSender};

/// How long a rule may take for one field.
const MERGE_MAX: Duration = Duration::from_millis(250);
/// The time limit of a convergence check.
const CHECK_MAX: Duration = Duration::from_secs(20);

/// A node's merge rules, and their worker thread.
pub(crate) struct Merging {
    rules: MergeRules,
    driver: ToDriverSender,
    /// Rules that panicked or timed out. Each is reported once.
    failed: Mutex<BTreeSet<String>>,
    /// The thread that runs custom rules. It is abandoned when a rule times out.
    worker: Mutex<Option<SyncSender<Job>>>,
    merged: AtomicU64,
}

type Job = Box<dyn FnOnce() + Send>;

/// The result of merging a field's siblings.
pub(crate) struct FieldMerged {
    pub(crate) merged: Merged,
    /// The reason why the field's rule was not applied, if it was not.
    pub(crate) obstacle: Option<String>,
}

impl Merging {
    pub(crate) fn new(rules: MergeRules, driver: ToDriverSender) -> Self {
        let failed = Mutex::default();
        let worker = Mutex::default();
        Self { rules, driver, failed, worker, merged: AtomicU64::new(0) }
    }

    /// The names of all rules, in order.
    pub(crate) fn known(&self) -> Vec<String> {
        self.rules.names().map(str::to_owned).collect()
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
        let unmerged = Merged::of(path, siblings, None);
        // Most fields have one value, and need no rule.
        let is_contested = matches!(unmerged, Merged::Kept(_));
        let Some(rule) = is_contested.then(|| catalog.field_rule(keyspace, path)).flatten() else {
            return FieldMerged { merged: unmerged, obstacle: None };
        };
        match self.apply(catalog, &rule.rule, path, candidates(siblings)) {
            Ok(Some(value)) => {
                self.merged.fetch_add(1, Ordering::Relaxed);
                FieldMerged { merged: Merged::Merged(value), obstacle: None }
            }
            Ok(None) => FieldMerged { merged: unmerged, obstacle: None },
            Err(obstacle) => FieldMerged { merged: unmerged, obstacle: Some(obstacle) },
        }
    }

    fn apply(
        &self,
        catalog: &Catalog,
        name: &str,
        path: &FieldPath,
        candidates: Vec<Candidate>,
    ) -> Result<Option<Value>, String> {
        let rule = self.rule(name)?;
        if RULES.iter().any(|known| known.name == name) {
            return Ok(rule.merge(path.as_str(), &candidates));
        }
        let without = catalog.members_without(name);
        if !without.is_empty() {
            let members: Vec<String> = without.iter().map(u32::to_string).collect();
            let noun = if members.len() == 1 { "member" } else { "members" };
            return Err(format!("it is missing or has a different version on {noun} {}", members.join(", ")));
        }
        let path = path.as_str().to_owned();
        let merge = move || catch_unwind(AssertUnwindSafe(|| rule.merge(&path, &candidates)));
        let (reason, is_endless) = match wait_in_place(|| self.run_on_worker(merge)) {
            Some(Ok(value)) => return Ok(value),
            Some(Err(_)) => ("it panicked".to_owned(), false),
            None => (format!("it did not finish within {MERGE_MAX:?}"), true),
        };
        if self.failed.lock().insert(name.to_owned()) {
            let event = Event::RuleFailed { rule: name.to_owned(), reason: reason.clone() };
            // The driver may have ended.
            let _ = self.driver.send(ToDriver::LogEvent(event));
        }
        if is_endless {
            let _ = self.driver.send(Input::WithdrawRule(name.to_owned()).into());
        }
        Err(reason)
    }

    fn rule(&self, name: &str) -> Result<Arc<dyn FieldMerge>, String> {
        self.rules.rule(name).cloned().ok_or_else(|| {
            let known = self.known().join(", ");
            format!("this node has no merge rule `{name}`; the available rules are {known}")
        })
    }

    /// Searches for a case in which a rule does not converge. Takes up to a second, or longer for a slow rule.
    ///
    /// # Errors
    /// If the rule does not exist, or times out.
    pub(crate) fn check(&self, name: &str, path: &str, samples: Vec<Value>) -> Result<Option<Breach>, String> {
        let rule = self.rule(name)?;
        let path = path.to_owned();
        let (sender, receiver) = mpsc::sync_channel(1);
        let check = move || law::check(&*rule, &path, &samples).err().map(|breach| *breach);
        // A separate thread keeps reads from waiting. The caller may have timed out.
        let run = move || _ = sender.send(check());
        let _ = std::thread::Builder::new().name("merge-law".to_owned()).spawn(run);
        receiver.recv_timeout(CHECK_MAX).map_err(|_| format!("merge rule `{name}` did not finish within {CHECK_MAX:?}"))
    }

    /// Runs a merge on the worker thread. Returns `None` after a timeout.
    fn run_on_worker<T: Send + 'static>(&self, merge: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let (sender, receiver) = mpsc::sync_channel(1);
        // The caller may have timed out.
        let job: Job = Box::new(move || _ = sender.send(merge()));
        let mut worker = self.worker.lock();
        worker.get_or_insert_with(start_worker).send(job).ok()?;
        let merged = receiver.recv_timeout(MERGE_MAX).ok();
        if merged.is_none() {
            // A thread cannot be stopped from outside, so it is abandoned.
            *worker = None;
        }
        merged
    }
}

/// Waits without blocking the other tasks of this thread, if the runtime can move them.
fn wait_in_place<T>(wait: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(wait),
        _ => wait(),
    }
}

fn start_worker() -> SyncSender<Job> {
    let (sender, jobs) = mpsc::sync_channel::<Job>(1);
    let run = move || jobs.iter().for_each(|job| job());
    // If no thread starts, sending a job fails, which counts as a timeout.
    let _ = std::thread::Builder::new().name("merge-rules".to_owned()).spawn(run);
    sender
}

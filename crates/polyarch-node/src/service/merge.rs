//! Applies merge rules to fields that were written concurrently.
//!
//! The rules that ship run where they are asked. A rule of the program's own runs on a thread beside, for it may panic or
//! never end. A panic leaves that field's siblings, on every node alike. One that does not end is withdrawn: this member
//! says that it has it no longer, so no member applies it.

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
/// How long it may be looked for a case in which it breaks the law.
const CHECK_MAX: Duration = Duration::from_secs(20);

/// What a node makes of fields.
pub(crate) struct Merging {
    rules: MergeRules,
    driver: ToDriverSender,
    /// Rules that panicked or did not end: each is told once.
    failed: Mutex<BTreeSet<String>>,
    /// Who runs the program's own rules; gone with one that did not end.
    worker: Mutex<Option<SyncSender<Job>>>,
    merged: AtomicU64,
}

type Job = Box<dyn FnOnce() + Send>;

/// What became of a field's siblings.
pub(crate) struct FieldMerged {
    pub(crate) merged: Merged,
    /// Why the rule that is for the field was not applied, if it was not.
    pub(crate) obstacle: Option<String>,
}

impl Merging {
    pub(crate) fn new(rules: MergeRules, driver: ToDriverSender) -> Self {
        let (failed, worker) = (Mutex::default(), Mutex::default());
        Self { rules, driver, failed, worker, merged: AtomicU64::new(0) }
    }

    /// The names of all rules, in order.
    pub(crate) fn known(&self) -> Vec<String> {
        self.rules.names().map(str::to_owned).collect()
    }

    /// How many fields a rule has made one value of, since the process began.
    pub(crate) fn merged(&self) -> u64 {
        self.merged.load(Ordering::Relaxed)
    }

    /// What a field of a keyspace shows.
    pub(crate) fn field(
        &self,
        catalog: &Catalog,
        keyspace: KeyspaceId,
        path: &FieldPath,
        siblings: &[Sibling],
    ) -> FieldMerged {
        let unmerged = Merged::of(path, siblings, None);
        // Most fields have one value, and no rule is looked for.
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
        let (reason, is_endless) = match waiting(|| self.beside(merge)) {
            Some(Ok(value)) => return Ok(value),
            Some(Err(_)) => ("it panicked".to_owned(), false),
            None => (format!("it did not finish within {MERGE_MAX:?}"), true),
        };
        if self.failed.lock().insert(name.to_owned()) {
            let event = Event::RuleFailed { rule: name.to_owned(), reason: reason.clone() };
            // A driver that has ended tells nothing any more.
            let _ = self.driver.send(ToDriver::Tell(event));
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

    /// Looks for a case in which a rule breaks the law. Takes up to a second, and longer for a slow one.
    ///
    /// # Errors
    /// When there is no such rule, or it does not end.
    pub(crate) fn check(&self, name: &str, path: &str, samples: Vec<Value>) -> Result<Option<Breach>, String> {
        let (rule, path) = (self.rule(name)?, path.to_owned());
        let (sender, receiver) = mpsc::sync_channel(1);
        let check = move || law::check(&*rule, &path, &samples).err().map(|breach| *breach);
        // On a thread of its own: reads are not to wait for it. Whoever asked may have gone.
        let run = move || _ = sender.send(check());
        let _ = std::thread::Builder::new().name("merge-law".to_owned()).spawn(run);
        receiver.recv_timeout(CHECK_MAX).map_err(|_| format!("merge rule `{name}` did not finish within {CHECK_MAX:?}"))
    }

    /// Runs a merge on the thread beside; `None` when it takes too long.
    fn beside<T: Send + 'static>(&self, merge: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let (sender, receiver) = mpsc::sync_channel(1);
        // Whoever asked may have gone.
        let job: Job = Box::new(move || _ = sender.send(merge()));
        let mut worker = self.worker.lock();
        worker.get_or_insert_with(begin_worker).send(job).ok()?;
        let merged = receiver.recv_timeout(MERGE_MAX).ok();
        if merged.is_none() {
            // Its thread is given up: nothing ends one from outside.
            *worker = None;
        }
        merged
    }
}

/// Waits without holding up the other tasks of this thread, where its runtime can move them.
fn waiting<T>(wait: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(wait),
        _ => wait(),
    }
}

fn begin_worker() -> SyncSender<Job> {
    let (sender, jobs) = mpsc::sync_channel::<Job>(1);
    let run = move || jobs.iter().for_each(|job| job());
    // Without a thread its sender has nobody to send to, and the rule counts as one that does not end.
    let _ = std::thread::Builder::new().name("merge-rules".to_owned()).spawn(run);
    sender
}

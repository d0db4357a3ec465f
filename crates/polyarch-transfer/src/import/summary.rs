//! The counts of an import, and the report at its end.

use polyarch_client::KeyspaceKind;
use polyarch_model::text::plural;
use serde::Serialize;

use super::repeats::Repeated;
use super::target::{Findings, Outcome, Target};
use crate::bulk::omitted::Omitted;
use crate::error::TransferError;
use crate::text::quoted;

/// The number of keys that a note lists.
const EXAMPLES_MAX: usize = 5;

/// A count, with the first records that contributed to it.
#[derive(Debug, Default, Serialize)]
#[serde(transparent)]
pub(super) struct Cases {
    count: u64,
    #[serde(skip)]
    examples: Vec<(u64, String)>,
}

impl Cases {
    pub(super) fn add(&mut self, count: u64, line: u64, key: &[u8]) {
        self.count += count;
        // Records complete out of order.
        let at = self.examples.partition_point(|(earlier, _)| *earlier <= line);
        if count > 0 && at < EXAMPLES_MAX {
            self.examples.insert(at, (line, quoted(key)));
            self.examples.truncate(EXAMPLES_MAX);
        }
    }

    fn is_empty(&self) -> bool {
        self.count == 0
    }

    fn note(&self, noun: &str, text: impl Fn(String) -> String) -> Option<String> {
        let examples: Vec<String> = self.examples.iter().map(|(line, key)| format!("{key} (line {line})")).collect();
        let more = if examples.len() == EXAMPLES_MAX && self.count > EXAMPLES_MAX as u64 { ", ..." } else { "" };
        (self.count > 0).then(|| format!("{}: {}{more}", text(plural(self.count, noun)), examples.join(", ")))
    }
}

/// The result of an import; also the object that `--json` prints.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Summary {
    /// The sum of `put`, `unchanged`, `newer`, `skipped` and `rejected`. For a set, these count elements.
    pub records: u64,
    put: u64,
    unchanged: u64,
    newer: u64,
    skipped: Cases,
    /// Those of the skipped rows whose edits conflict with a later change or a declaration.
    #[serde(skip_serializing_if = "Cases::is_empty")]
    conflicts: Cases,
    /// Documents that are missing a required field.
    #[serde(skip_serializing_if = "Cases::is_empty")]
    rejected: Cases,
    /// Whether one of those contradicts a declaration instead.
    #[serde(skip)]
    has_misfits: bool,
    /// Keys whose value was overwritten. `None` with `--replace` outside a dry run, which writes without reading.
    replaced: Option<Cases>,
    /// Records whose context the node rejected.
    pub(super) invalid_contexts: Cases,
    /// Records that yielded to another record with the same key.
    pub(super) repeated: Cases,
    /// Siblings that the keyspace cannot store.
    pub(super) dropped: Cases,
    /// Values and Redis keys whose deadline has passed.
    pub(super) expired: Cases,
    /// Counted in a dry run only; a real import has the node's verdict.
    #[serde(skip)]
    pub(super) oversized: Cases,
    dry_run: bool,
    #[serde(skip)]
    is_set: bool,
    #[serde(skip)]
    merges: bool,
    #[serde(skip)]
    keeps_first: bool,
    #[serde(skip)]
    pub(super) has_exported_rows: bool,
    /// Whether a key of an exported table was skipped, so that its edits are missing.
    #[serde(skip)]
    pub(super) has_skipped_edits: bool,
    /// Whether a write has the mark of the run, by which an undo finds it.
    #[serde(skip)]
    pub is_revertible: bool,
    #[serde(skip)]
    findings: Findings,
    /// Those of [`Target::present`] that the file has not had.
    #[serde(skip)]
    pub omitted: Option<Omitted>,
}

impl Summary {
    pub(super) fn new(target: &mut Target) -> Self {
        let keeps_first = target.repeated == Some(Repeated::First);
        let (dry_run, is_set) = (target.is_dry_run, target.kind == KeyspaceKind::Set);
        let replaced = (dry_run || !target.replaces).then(Cases::default);
        Self {
            dry_run,
            is_set,
            merges: target.merges,
            replaced,
            keeps_first,
            omitted: target.present.take(),
            ..Self::default()
        }
    }

    pub(super) fn add_findings(&mut self, findings: Findings) {
        self.is_revertible = findings.marked > 0;
        self.findings = findings;
    }

    pub(super) fn noun(&self) -> &'static str {
        if self.is_set { "set element" } else { "record" }
    }

    pub(super) fn count(&mut self, outcome: &Outcome, records: u64, line: u64, key: &[u8]) {
        self.records += records;
        match outcome {
            Outcome::Put => self.put += records,
            Outcome::Replaced => {
                self.put += records;
                self.replaced.get_or_insert_default().add(records, line, key);
            }
            Outcome::Unchanged => self.unchanged += records,
            Outcome::Newer => self.newer += records,
            Outcome::Skipped => self.skipped.add(records, line, key),
            Outcome::Conflict(_) => {
                self.skipped.add(records, line, key);
                self.conflicts.add(records, line, key);
            }
            Outcome::Rejected | Outcome::Misfit => {
                self.has_misfits |= *outcome == Outcome::Misfit;
                self.rejected.add(records, line, key);
            }
        }
    }

    /// The line that concludes a successful import.
    pub fn total(&self) -> String {
        let Self { records, put, unchanged, newer, .. } = *self;
        let all = plural(self.records, self.noun());
        let mut text = match (self.dry_run, put == records) {
            (false, true) => format!("imported {all}"),
            (false, false) => format!("read {all}: {put} put, {unchanged} unchanged"),
            (true, true) => format!("dry run, nothing was written; would have imported {all}"),
            (true, false) => format!("dry run, nothing was written; read {all}: {put} to put, {unchanged} unchanged"),
        };
        if newer > 0 {
            text += &format!(", {newer} with a newer value there");
        }
        if self.skipped.count > 0 {
            text += &format!(", {} skipped", self.skipped.count);
        }
        if self.rejected.count > 0 {
            text += &format!(", {} rejected", self.rejected.count);
        }
        text
    }

    /// One note for each way in which the keyspace differs from the file.
    pub fn notes(&self) -> impl Iterator<Item = String> {
        let verb = if self.dry_run { "would be" } else { "was" };
        let yielded = if self.keeps_first { "ignored after an earlier" } else { "overwritten by a later" };
        let Findings { preview, rounded, first_rounded, unmarked, .. } = &self.findings;
        let rejection = if self.has_misfits {
            "by a declaration; restoring a value that does not fit needs the role admin"
        } else {
            "because a required field is missing"
        };
        let notes = [
            self.replaced.as_ref().and_then(|keys| keys.note("key", |n| format!("the value of {n} {verb} replaced"))),
            self.invalid_contexts.note("record", |n| {
                format!("ignored the context of {n} from another keyspace or cluster, and wrote only absent keys")
            }),
            self.skipped
                .note("record", |n| {
                    format!("{n} skipped because the key has another value or deadline (--replace overwrites it)")
                })
                .filter(|_| !self.merges && !self.has_skipped_edits),
            self.rejected.note("document", |n| format!("{n} rejected {rejection}")),
            self.repeated.note("record", |n| format!("{n} {yielded} record with the same key")),
            self.dropped.note("older value", |n| format!("{n} dropped because the keyspace stores one value per key")),
            self.expired.note("value", |n| format!("{n} omitted because the deadline has passed")),
            self.oversized.note("record", |n| format!("{n} too large for a node with the default limits")),
            first_rounded.as_ref().map(|key| {
                let rows = plural(*rounded, "row");
                format!("ignored values that a spreadsheet seems to have rounded in {rows}, such as {key}")
            }),
            (self.has_exported_rows && self.unchanged == self.records)
                .then(|| "no cell needs a write; to restore the exported values, pass --replace".to_owned()),
            (*unmarked > 0).then(|| {
                format!("`polyarch undo --run` cannot find {}; select them with --since", plural(*unmarked, "write"))
            }),
        ];
        preview.lines().to_vec().into_iter().chain(notes.into_iter().flatten())
    }

    /// Fails if keys were left out. Without `--replace`, a file is meant to leave existing keys alone.
    pub fn check_is_complete(&self, replaces: bool, allows_partial: bool) -> Result<(), TransferError> {
        if self.merges && self.skipped.count > 0 && !allows_partial {
            let keys = plural(self.skipped.count, "key");
            return Err(TransferError::Incomplete(format!(
                "the file and the cluster have different values for {keys}"
            ))
            .hint("decide for each key named above; its missing fields and members are merged"));
        }
        if self.has_skipped_edits && !allows_partial {
            let rows = plural(self.skipped.count, "row");
            let verb = if self.dry_run { "would skip" } else { "skipped" };
            return Err(TransferError::Incomplete(format!("the import {verb} {rows}"))
                .hint("export again, and repeat the edits of the keys above"));
        }
        let left_out = self.rejected.count + if replaces { self.skipped.count } else { 0 };
        if allows_partial { Ok(()) } else { check_none_left_out(left_out, self.dry_run) }
    }

    /// The prefix of the error of a failed import.
    pub fn stopped(&self) -> String {
        let subject = if self.dry_run { "dry run" } else { "import" };
        format!("the {subject} stopped after {}", plural(self.records, self.noun()))
    }
}

/// Fails an import that has ended without some of its keys.
pub(crate) fn check_none_left_out(keys: u64, is_dry_run: bool) -> Result<(), TransferError> {
    if keys == 0 {
        return Ok(());
    }
    let verb = if is_dry_run { "would leave" } else { "left" };
    Err(TransferError::Incomplete(format!("the import {verb} out {}", plural(keys, "key")))
        .hint("fix the causes above and repeat the import, or accept the result with --allow-partial"))
}

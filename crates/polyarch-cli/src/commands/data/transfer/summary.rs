//! The counts of an import, and the report at its end.

use serde::Serialize;

use super::target::Outcome;
use crate::json::scanner::quoted;
use crate::terminal::counted;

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

    fn note(&self, noun: &str, text: impl Fn(String) -> String) -> Option<String> {
        let examples: Vec<String> = self.examples.iter().map(|(line, key)| format!("{key} (line {line})")).collect();
        let more = if examples.len() == EXAMPLES_MAX && self.count > EXAMPLES_MAX as u64 { ", ..." } else { "" };
        (self.count > 0).then(|| format!("{}: {}{more}", text(counted(self.count, noun)), examples.join(", ")))
    }
}

/// The result of an import; also the object that `--json` prints.
#[derive(Debug, Default, Serialize)]
pub(super) struct Summary {
    pub(super) records: u64,
    put: u64,
    unchanged: u64,
    newer: u64,
    skipped: Cases,
    /// Records that a later record with the same key replaced.
    pub(super) overwritten: Cases,
    /// Siblings that the keyspace cannot store.
    pub(super) dropped: Cases,
    /// Counted in a dry run only; a real import has the node's verdict.
    #[serde(skip)]
    pub(super) oversized: Cases,
    dry_run: bool,
}

impl Summary {
    pub(super) fn new(dry_run: bool) -> Self {
        Self { dry_run, ..Self::default() }
    }

    pub(super) fn count(&mut self, outcome: Outcome, records: u64, line: u64, key: &[u8]) {
        self.records += records;
        match outcome {
            Outcome::Put => self.put += records,
            Outcome::Unchanged => self.unchanged += records,
            Outcome::Newer => self.newer += records,
            Outcome::Skipped => self.skipped.add(records, line, key),
        }
    }

    /// The line that concludes a successful import.
    pub(super) fn total(&self) -> String {
        let Self { records, put, unchanged, newer, .. } = *self;
        let verb = if self.dry_run { "dry run, nothing was written; would have imported" } else { "imported" };
        let mut text = format!("{verb} {}", counted(records, "record"));
        if put < records {
            text += &format!(": {put} put, {unchanged} unchanged");
        }
        if newer > 0 {
            text += &format!(", {newer} with a newer value there");
        }
        if self.skipped.count > 0 {
            text += &format!(", {} skipped", self.skipped.count);
        }
        text
    }

    /// One note for each way in which the keyspace differs from the file.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        let notes = [
            self.skipped
                .note("record", |n| format!("{n} skipped because the key has another value (--replace overwrites it)")),
            self.overwritten.note("record", |n| format!("{n} overwritten by a later record with the same key")),
            self.dropped.note("older value", |n| format!("{n} dropped because the keyspace stores one value per key")),
            self.oversized.note("record", |n| format!("{n} too large for a node with the default limits")),
        ];
        notes.into_iter().flatten()
    }

    /// The prefix of the error of a failed import.
    pub(super) fn stopped(&self) -> String {
        let subject = if self.dry_run { "dry run" } else { "import" };
        format!("the {subject} stopped after {}", counted(self.records, "record"))
    }
}

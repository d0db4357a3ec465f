//! The counts of an import from Redis, and the report at its end.

use polyarch_model::text::plural;
use serde::Serialize;

use super::Options;
use crate::database::Key;
use crate::database::target::Outcome;
use crate::error::TransferError;
use crate::import::summary::check_none_left_out;
use crate::json::redis::LeftOutObject;
use crate::text::quoted;

/// For each reason, the number of keys that a note lists, and that the JSON object lists.
const EXAMPLES_MAX: u64 = 5;
const LISTED_MAX: u64 = 1_000;
/// Longer keys are truncated in the JSON object.
const LISTED_KEY_BYTES_MAX: usize = 16 << 10;

/// The result of importing one key.
pub(super) struct Imported {
    pub(super) verdict: Verdict,
    /// Whether the key has kept its old value in spite of `--replace`.
    pub(super) is_not_replaced: bool,
}

pub(super) enum Verdict {
    Supported(Outcome),
    /// Another type, by name.
    Unsupported(String),
}

/// The result of an import; also the object that `--json` prints.
#[derive(Debug, Default, Serialize)]
pub struct Summary {
    pub(super) records: u64,
    put: u64,
    unchanged: u64,
    skipped: Cases,
    unsupported: Cases,
    too_large: Cases,
    not_replaced: Cases,
    pub(super) other_databases: u64,
    left_out: Vec<LeftOutObject>,
    dry_run: bool,
}

#[derive(Debug, Default, Serialize)]
#[serde(transparent)]
struct Cases {
    count: u64,
    #[serde(skip)]
    examples: Vec<String>,
}

impl Summary {
    pub(super) fn new(options: Options) -> Self {
        Self { dry_run: options.is_dry_run, ..Self::default() }
    }

    pub(super) fn count(&mut self, Key { database, name, .. }: &Key, imported: &Imported) {
        let example = |detail: &str| format!("{} ({detail}database {})", quoted(name), database.index());
        self.records += 1;
        if imported.is_not_replaced {
            self.not_replaced.add(example(""));
        }
        let (cases, reason, detail) = match &imported.verdict {
            Verdict::Supported(Outcome::Put) => return self.put += 1,
            Verdict::Supported(Outcome::Unchanged) => return self.unchanged += 1,
            Verdict::Supported(Outcome::Skipped) => (&mut self.skipped, "skipped", String::new()),
            Verdict::Supported(Outcome::TooLarge) => (&mut self.too_large, "too_large", String::new()),
            Verdict::Unsupported(of) => (&mut self.unsupported, of.as_str(), format!("{} in ", quoted(of))),
        };
        cases.add(example(&detail));
        if cases.count <= LISTED_MAX {
            self.left_out.push(LeftOutObject::new(*database, &name[..name.len().min(LISTED_KEY_BYTES_MAX)], reason));
        }
    }

    /// One note for each reason why keys were left out.
    pub fn notes(&self) -> impl Iterator<Item = String> {
        let others = self.other_databases;
        let notes = [
            self.skipped.note("with another value or deadline in the cluster (--replace overwrites it)"),
            self.unsupported.note("of a type that Polyarch does not have"),
            self.too_large.note("with a name, value or element over the size limits"),
            (others > 0).then(|| format!("left out {} in databases above 15", plural(others, "key"))),
        ];
        notes.into_iter().flatten()
    }

    /// The prefix of the error of a failed import.
    pub fn stopped(&self) -> String {
        format!("the import stopped after {}", plural(self.records, "key"))
    }

    /// Fails if a key was not replaced, or if keys were left out and that is not allowed.
    pub fn check_is_complete(&self, allows_partial: bool) -> Result<(), TransferError> {
        self.check_all_replaced()?;
        let left_out = self.records - self.put - self.unchanged + self.other_databases;
        if allows_partial { Ok(()) } else { check_none_left_out(left_out, self.dry_run) }
    }

    fn check_all_replaced(&self) -> Result<(), TransferError> {
        let Cases { count, examples } = &self.not_replaced;
        if *count == 0 {
            return Ok(());
        }
        let keys = plural(*count, "key");
        let more = if *count > EXAMPLES_MAX { ", ..." } else { "" };
        let message = format!("cannot replace {keys}, whose old value stays: {}{more}", examples.join(", "));
        Err(TransferError::refused(message).hint(
            "these keys have an unsupported type or exceed the node's [limits]. Change them in Redis and repeat the \
             import, or delete the old keys",
        ))
    }

    /// The line that concludes a successful import.
    pub fn total(&self) -> String {
        let Self { records, put, unchanged, .. } = *self;
        let (all, left_out) = (plural(records, "key"), records - put - unchanged);
        let rest = format!("{unchanged} unchanged, {left_out} left out");
        match self.dry_run {
            true => format!("dry run, nothing was written; read {all}: {put} to put, {rest}"),
            false if put == records => format!("imported {all}"),
            false => format!("read {all}: {put} put, {rest}"),
        }
    }
}

impl Cases {
    fn add(&mut self, example: String) {
        self.count += 1;
        if self.count <= EXAMPLES_MAX {
            self.examples.push(example);
        }
    }

    fn note(&self, which: &str) -> Option<String> {
        let keys = plural(self.count, "key");
        let more = if self.count > EXAMPLES_MAX { ", ... (--json lists more)" } else { "" };
        (self.count > 0).then(|| format!("left out {keys} {which}: {}{more}", self.examples.join(", ")))
    }
}

//! Reads the changes of one atomic batch.

use std::io::Read;

use polyarch_client::{Action, Batch, Check, Edit, Supersede};
use polyarch_model::limits::{Limits, wire};

use super::input::{BatchLine, BatchStep, Deadline};
use super::scanner::Scanner;
use crate::error::{InputError, TransferError};
use crate::text::{self, Charset};

/// A step and its place in the input.
#[derive(Debug)]
#[non_exhaustive]
pub struct LocatedStep {
    /// The line on which the step starts.
    pub line: u64,
    /// The step.
    pub step: BatchStep,
    /// Whether the step is a `put` of a JSON array.
    pub puts_array: bool,
}

impl BatchStep {
    /// Adds the change, its conditions and its deadline to a batch.
    pub fn add_to(&self, mut batch: Batch) -> Batch {
        let Self { keyspace, key, action, supersede, checks, deadline } = self;
        if let Some(action) = action.clone() {
            batch =
                batch.edit(Edit { keyspace: keyspace.clone(), key: key.clone(), action, supersede: supersede.clone() });
        }
        batch = checks.iter().fold(batch, |batch, check| batch.check(keyspace, key, check.clone()));
        match deadline {
            Some(Deadline::After(ttl)) => batch.expire(keyspace, key, *ttl),
            Some(Deadline::Never) => batch.persist(keyspace, key),
            None => batch,
        }
    }
}

/// Reads all changes, and stops at the first one that exceeds a limit of the protocol.
/// `name` is the name of the input in errors.
pub fn read_batch(input: &mut dyn Read, name: &str) -> Result<Vec<LocatedStep>, TransferError> {
    let input =
        text::open(input, Charset::Unicode).map_err(|error| TransferError::Local(format!("{name}: {error}")))?;
    let mut changes = Vec::new();
    let mut size = Size::default();
    let read = Scanner::new(input).items(|piece| {
        let line: BatchLine<'_> = piece.parse()?;
        let puts_array = line.puts_array();
        let step = line.into_step().map_err(|cause| piece.error(cause))?;
        size.add(&step).map_err(|cause| piece.error(cause).hint(too_large_hint()))?;
        changes.push(LocatedStep { line: piece.line, step, puts_array });
        Ok(())
    });
    read.map_err(|error: InputError| error.in_file(name))?;
    match changes.is_empty() {
        true => Err(TransferError::Local(format!("{name} contains no changes"))),
        false => Ok(changes),
    }
}

fn too_large_hint() -> String {
    let Limits { changes_max, write_set_bytes_max, .. } = Limits::default();
    format!(
        "split the batch: by default a node accepts {changes_max} changes and {} MiB. `polyarch import` writes any \
         number of records, but not atomically",
        write_set_bytes_max >> 20
    )
}

/// The size of a batch so far.
#[derive(Default)]
struct Size {
    changes: usize,
    bytes: usize,
}

impl Size {
    fn add(&mut self, step: &BatchStep) -> Result<(), String> {
        let (changes, value_bytes) = match &step.action {
            Some(Action::Put(value) | Action::Patch(value)) => (1, value.len()),
            Some(Action::Add(list) | Action::Remove(list)) => {
                (list.len().max(1), list.iter().map(|item| item.len()).sum())
            }
            Some(Action::SetFields(edits)) => (
                1,
                edits.iter().map(|edit| edit.path.as_str().len() + edit.put.as_ref().map_or(0, |put| put.len())).sum(),
            ),
            _ => (1, 0),
        };
        let context_bytes = match &step.supersede {
            Supersede::Shown(context) => context.as_bytes().len(),
            _ => 0,
        };
        let check_bytes = step.checks.iter().map(|check| match check {
            Check::Unchanged(context) => context.as_bytes().len(),
            Check::Value(value) => value.len(),
            _ => 0,
        });
        self.changes += changes;
        self.bytes += step.keyspace.len() + step.key.len() + check_bytes.sum::<usize>() + value_bytes + context_bytes;
        if self.changes > wire::CHANGES_MAX {
            return Err(format!("the batch exceeds the limit of {} changes", wire::CHANGES_MAX));
        }
        match self.bytes > wire::WRITE_SET_BYTES_MAX {
            true => Err(format!("the batch exceeds the limit of {} MiB", wire::WRITE_SET_BYTES_MAX >> 20)),
            false => Ok(()),
        }
    }
}

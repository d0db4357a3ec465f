//! `polyarch batch`: change several keys atomically.

use std::ffi::OsString;

use clap::Args;
use polyarch_client::{Action, Batch, Check, Client, Edit, KeyspaceKind, Supersede};
use polyarch_protocol::limits::{Limits, wire};

use super::decoder::Charset;
use super::open_conflicts::note_unresolved_among;
use super::rejected_change::locate;
use super::text::{self, kind_of};
use super::write_flags::WriteArguments;
use crate::commands::print_written;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::json::duplicates::check_unique_names;
use crate::json::input::{BatchLine, BatchStep, Deadline};
use crate::json::scanner::{InputError, Scanner, quoted};
use crate::terminal::PathOrStdio;

/// Change several keys atomically
#[derive(Debug, Args)]
#[command(after_help = "\
The input is JSON Lines or a JSON array, with one object per change:
  {\"op\": \"put\",       \"keyspace\": .., \"key\": .., \"value\": ..}
  {\"op\": \"delete\",    \"keyspace\": .., \"key\": ..}
  {\"op\": \"patch\",     \"keyspace\": .., \"key\": .., \"patch\": {..}}
  {\"op\": \"add\",       \"keyspace\": .., \"key\": .., \"elements\": [..]}
  {\"op\": \"remove\",    \"keyspace\": .., \"key\": .., \"elements\": [..]}
  {\"op\": \"increment\", \"keyspace\": .., \"key\": .., \"amount\": 1}
  {\"op\": \"expire\",    \"keyspace\": .., \"key\": .., \"ttl\": \"30s\"}
  {\"op\": \"persist\",   \"keyspace\": .., \"key\": ..}
  {\"op\": \"check\",     \"keyspace\": .., \"key\": .., \"if_value\": ..}

Every line accepts the conditions \"if_absent\": true, \"if_unchanged\": CONTEXT and \"if_value\": VALUE. If one \
does not hold, nothing is written. Conditions on keys without an owner need --local. Put and patch accept a \"ttl\".

All owned keys of a batch must have the same owner; see `polyarch ranges list`. A batch in certified keyspaces is a \
transaction, and cannot include other keyspaces.

Put, delete and patch accept a \"context\", and put accepts \"nothing_seen\": true. For bytes that are not UTF-8, use \
\"key_base64\" and \"value_base64\". A batch can change each key, document field and set element once. By default a \
node accepts 4,096 changes and 4 MiB in one batch.

With --json: {\"gtid\", \"hlc\", \"token\"}; gtid and hlc are null if nothing changed.

Example:
  printf '%s\\n' '{\"op\":\"put\",\"keyspace\":\"notes\",\"key\":\"a\",\"value\":\"1\"}' \\
      '{\"op\":\"increment\",\"keyspace\":\"visits\",\"key\":\"notes\"}' | polyarch batch -")]
pub(crate) struct BatchCommand {
    /// The file of changes, or `-` for standard input
    file: OsString,
    /// Accept that conditions on keys without an owner hold only on the node that receives the batch
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    write: WriteArguments,
}

/// A step and its place in the input.
pub(super) struct Change {
    pub(super) line: u64,
    pub(super) step: BatchStep,
    puts_array: bool,
}

impl BatchCommand {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let place = PathOrStdio::from(self.file.as_os_str());
        let (changes, name) = (read_changes(&place)?, place.name());
        connection.run(async |connection| {
            let session = self.write.session(&connection.client)?;
            check_arrays(&session, &changes, &name).await?;
            check_names(&session, &changes, &name).await?;
            let batch = if self.local { session.batch().local() } else { session.batch() };
            let batch = changes.iter().map(|change| &change.step).fold(batch, add_step);
            match self.write.commit(batch).await {
                Ok(written) => print_written(&written, self.write.json)?,
                Err(error) => {
                    return Err(match locate(&error, &session, &changes).await {
                        Some(place) => Failure::from(error).after(format_args!("{name}, {place}")),
                        None => error.into(),
                    });
                }
            }
            let steps = changes.iter().map(|change| &change.step);
            let with_context = steps.filter(|step| matches!(step.supersede, Supersede::Shown(_)));
            let keys: Vec<_> = with_context.map(|step| (step.keyspace.as_str(), &step.key[..])).collect();
            note_unresolved_among(&session, &keys).await;
            Ok(())
        })
    }
}

fn add_step(mut batch: Batch, BatchStep { keyspace, key, action, supersede, checks, deadline }: &BatchStep) -> Batch {
    if let Some(action) = action.clone() {
        batch = batch.edit(Edit { keyspace: keyspace.clone(), key: key.clone(), action, supersede: supersede.clone() });
    }
    batch = checks.iter().fold(batch, |batch, check| batch.check(keyspace, key, check.clone()));
    match deadline {
        Some(Deadline::After(ttl)) => batch.expire(keyspace, key, *ttl),
        Some(Deadline::Never) => batch.persist(keyspace, key),
        None => batch,
    }
}

/// Reads all changes, and stops at the first one that exceeds a limit of the protocol.
fn read_changes(place: &PathOrStdio) -> Result<Vec<Change>, Failure> {
    let name = place.name();
    let input = text::open(place.open()?.0, Charset::Unicode)
        .map_err(|error| Failure::usage(format_args!("{name}: {error}")))?;
    let (mut changes, mut size) = (Vec::new(), Size::default());
    let read = Scanner::new(input).items(|piece| {
        let line: BatchLine<'_> = piece.parse()?;
        let puts_array = line.puts_array();
        let step = line.into_step().map_err(|cause| piece.error(cause))?;
        size.add(&step).map_err(|cause| piece.error(cause).hint(too_large_hint()))?;
        changes.push(Change { line: piece.line, step, puts_array });
        Ok(())
    });
    read.map_err(|error: InputError| error.in_file(&name))?;
    match changes.is_empty() {
        true => Err(Failure::usage(format_args!("{name} contains no changes"))),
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

/// Rejects the `put` of an array into a set, which would store the array's text as one element.
async fn check_arrays(client: &Client, changes: &[Change], name: &str) -> Result<(), Failure> {
    let mut checked = Vec::new();
    for Change { line, step, .. } in changes.iter().filter(|change| change.puts_array) {
        if checked.contains(&&step.keyspace) {
            continue;
        }
        if kind_of(client, &step.keyspace).await? == KeyspaceKind::Set {
            let error = InputError::new(*line, "a put adds one element to a set, but the value is an array");
            return Err(error.hint("use \"op\": \"add\" with \"elements\"").in_file(name));
        }
        checked.push(&step.keyspace);
    }
    Ok(())
}

/// Rejects a document or a patch with duplicate member names, of which the node would keep only the last.
async fn check_names(client: &Client, changes: &[Change], name: &str) -> Result<(), Failure> {
    let mut opaque = Vec::new();
    for Change { line, step, .. } in changes {
        let Some(Action::Put(json) | Action::Patch(json)) = &step.action else { continue };
        let Err(cause) = check_unique_names(json) else { continue };
        if opaque.contains(&&step.keyspace) {
            continue;
        }
        if matches!(kind_of(client, &step.keyspace).await, Ok(KeyspaceKind::Doc)) {
            return Err(InputError::new(*line, format_args!("key {}: {cause}", quoted(&step.key))).in_file(name));
        }
        opaque.push(&step.keyspace);
    }
    Ok(())
}

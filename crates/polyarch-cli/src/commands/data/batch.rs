//! `polyarch batch`: change several keys atomically.

use std::ffi::OsString;

use clap::Args;
use polyarch_client::{Action, Check, Client, Error, KeyspaceKind, Refusal, Supersede};
use polyarch_transfer::InputError;
use polyarch_transfer::json::{BatchStep, LocatedStep, check_unique_names, read_batch};

use super::open_conflicts::note_unresolved_among;
use super::text::kind_of;
use super::write_flags::WriteArguments;
use crate::commands::print_written;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::terminal::{PathOrStdio, quoted};

/// Change several keys atomically
#[derive(Debug, Args)]
#[command(after_help = "\
The input is JSON Lines or a JSON array in UTF-8 or UTF-16, with one object per change:
  {\"op\": \"put\",       \"keyspace\": .., \"key\": .., \"value\": ..}
  {\"op\": \"delete\",    \"keyspace\": .., \"key\": ..}
  {\"op\": \"patch\",     \"keyspace\": .., \"key\": .., \"patch\": {..}}
  {\"op\": \"add\",       \"keyspace\": .., \"key\": .., \"elements\": [..]}
  {\"op\": \"remove\",    \"keyspace\": .., \"key\": .., \"elements\": [..]}
  {\"op\": \"increment\", \"keyspace\": .., \"key\": .., \"amount\": 1}
  {\"op\": \"increment\", \"keyspace\": .., \"key\": .., \"field\": \"/stock\", \"amount\": -0.5}
  {\"op\": \"expire\",    \"keyspace\": .., \"key\": .., \"ttl\": \"30s\"}
  {\"op\": \"persist\",   \"keyspace\": .., \"key\": ..}
  {\"op\": \"check\",     \"keyspace\": .., \"key\": .., \"if_value\": ..}

Every line accepts the conditions \"if_absent\": true, \"if_unchanged\": CONTEXT and \"if_value\": VALUE. If one \
does not hold, nothing is written. Conditions on keys without an owner need --local. Put and patch accept a \"ttl\".

All owned keys of a batch must have the same owner; see `polyarch ranges list`. A batch in certified keyspaces is a \
transaction, and cannot include other keyspaces.

Put, delete and patch accept a \"context\" or \"replace\": true, and put accepts \"nothing_seen\": true. They mean the \
same as the options of `polyarch put` and `polyarch delete`. For bytes that are not UTF-8, use \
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

impl BatchCommand {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let place = PathOrStdio::from(self.file.as_os_str());
        let name = place.name();
        let changes = read_batch(&mut place.open()?.0, &name)?;
        connection.run(async |connection| {
            let session = self.write.session(&connection.client)?;
            check_arrays(&session, &changes, &name).await?;
            check_names(&session, &changes, &name).await?;
            let batch = if self.local { session.batch().local() } else { session.batch() };
            let batch = changes.iter().fold(batch, |batch, change| change.step.add_to(batch));
            match self.write.commit(batch.naming_edits()).await {
                Ok(written) => print_written(&written, self.write.json)?,
                Err(error) => return Err(located(error, &changes, &name)),
            }
            let steps = changes.iter().map(|change| &change.step);
            let with_context = steps.filter(|step| matches!(step.supersede, Supersede::Shown(_)));
            let keys: Vec<_> = with_context.map(|step| (step.keyspace.as_str(), &step.key[..])).collect();
            note_unresolved_among(&session, &keys).await;
            Ok(())
        })
    }
}

/// The failure of a batch, after the lines and the key that the node's error names.
fn located(error: Error, changes: &[LocatedStep], name: &str) -> Failure {
    let (error, found) = match error {
        Error::Refused(Refusal::InBatch { edits, cause }) => {
            let with_edits: Vec<_> = changes.iter().filter(|change| change.step.action.is_some()).collect();
            (
                Error::Refused(*cause),
                edits.iter().filter_map(|index| with_edits.get(*index as usize).copied()).collect(),
            )
        }
        Error::Refused(refusal) => {
            let found = named_change(changes, &refusal);
            (Error::Refused(refusal), Vec::from_iter(found))
        }
        error => return error.into(),
    };
    let failure = Failure::from(error);
    match found[..] {
        [only] => failure.after(format_args!("{name}, line {}: key {}", only.line, quoted(&only.step.key))),
        [first, second] => {
            let key = quoted(&second.step.key);
            failure.after(format_args!("{name}, lines {} and {}: key {key}", first.line, second.line))
        }
        _ => failure,
    }
}

/// The change that an error identifies by its own fields.
fn named_change<'a>(changes: &'a [LocatedStep], refusal: &Refusal) -> Option<&'a LocatedStep> {
    let mut named = changes.iter().filter(|change| is_named(&change.step, refusal));
    let first = named.next()?;
    // An error of a context has no key, so it identifies only a single one.
    (!matches!(refusal, Refusal::Context(_)) || named.next().is_none()).then_some(first)
}

/// Whether the fields of an error fit a step.
fn is_named(step: &BatchStep, refusal: &Refusal) -> bool {
    match refusal {
        Refusal::Changed { keyspace, key, .. }
        | Refusal::Outdated { keyspace, key, .. }
        | Refusal::ConditionNotLocal { keyspace, key } => {
            let is_conditional = !step.checks.is_empty() || step.supersede != Supersede::Held;
            step.keyspace == *keyspace && step.key == *key && is_conditional
        }
        Refusal::Context(_) => {
            let is_unchanged = |check: &Check| matches!(check, Check::Unchanged(_));
            matches!(step.supersede, Supersede::Shown(_)) || step.checks.iter().any(is_unchanged)
        }
        Refusal::KeyTooLong { len, .. } => step.key.len() as u64 == *len,
        Refusal::NoOwner { keyspace, key } => step.keyspace == *keyspace && step.key == *key,
        Refusal::UnknownKeyspace(keyspace) | Refusal::MixedTransaction { other: keyspace, .. } => {
            step.keyspace == *keyspace
        }
        _ => false,
    }
}

/// Rejects the `put` of an array into a set, which would store the array's text as one element.
async fn check_arrays(client: &Client, changes: &[LocatedStep], name: &str) -> Result<(), Failure> {
    let mut checked = Vec::new();
    for LocatedStep { line, step, .. } in changes.iter().filter(|change| change.puts_array) {
        if checked.contains(&&step.keyspace) {
            continue;
        }
        if kind_of(client, &step.keyspace).await? == KeyspaceKind::Set {
            let error = InputError::new(*line, "a put adds one element to a set, but the value is an array");
            return Err(error.hint("use \"op\": \"add\" with \"elements\"").in_file(name).into());
        }
        checked.push(&step.keyspace);
    }
    Ok(())
}

/// Rejects a document or a patch with duplicate member names, of which the node would keep only the last.
async fn check_names(client: &Client, changes: &[LocatedStep], name: &str) -> Result<(), Failure> {
    let mut opaque = Vec::new();
    for LocatedStep { line, step, .. } in changes {
        let Some(Action::Put(json) | Action::Patch(json)) = &step.action else { continue };
        let Err(cause) = check_unique_names(json) else { continue };
        if opaque.contains(&&step.keyspace) {
            continue;
        }
        if matches!(kind_of(client, &step.keyspace).await, Ok(KeyspaceKind::Doc)) {
            return Err(InputError::new(*line, format_args!("key {}: {cause}", quoted(&step.key)))
                .in_file(name)
                .into());
        }
        opaque.push(&step.keyspace);
    }
    Ok(())
}

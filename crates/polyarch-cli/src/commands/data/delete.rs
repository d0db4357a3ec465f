//! `polyarch delete`: delete one key, all keys with a prefix, or the documents that match conditions.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use polyarch_transfer::bulk::Task;

use super::bulk::{BulkOptions, new_run, select};
use super::conditions::ConditionArguments;
use super::filter::{Argument, expression_of, parse_argument};
use super::record::{Seen, not_empty};
use super::text::kind_of;
use super::write_flags::WriteArguments;
use crate::commands::{confirm_deletion, spinner};
use crate::connection::{Connection, ConnectionArguments};
use crate::failure::Failure;
use crate::json::DeletedObject;
use crate::terminal::{Output, counted, note};

const KEY_ARGUMENTS: [&str; 8] =
    ["key", "context", "if_absent", "if_unchanged", "if_value", "local", "idempotency_key", "deciding_member"];

/// Delete a key, all keys with a prefix, or the documents that match conditions
#[derive(Debug, Args)]
#[command(after_help = "\
--context deletes only the values that an earlier read returned; later and concurrent writes remain. --replace deletes \
all values that the node has. If there is nothing to delete, the exit status is 1.

Without either option, the command deletes the key too, with one exception. In an mv keyspace, it fails if the key has a \
value that `polyarch put` would keep, unless you give a condition.

In an lww keyspace, a delete without --context also wins against an earlier put that the node has not received. In an \
mv keyspace, that value remains, and `polyarch get` reports the delete.

--prefix deletes all values of its keys, page by page. It is not atomic, is safe to repeat, and succeeds also if no key matches.

--where takes the conditions of `polyarch find`. It prints a count and asks, and deletes a document only if it still \
matches and has no open conflict. It prints the `polyarch undo --run` that reverts it, \
and with --json the object of `polyarch update`.

With --json: {\"gtid\", \"hlc\", \"token\"}; \"gtid\" and \"hlc\" are null if nothing was deleted.
With --prefix and --json: {\"deleted\", \"token\"}

Examples:
  polyarch delete notes hello
  polyarch delete locks job-7 --if-value worker-2
  polyarch delete carts ada --replace
  polyarch delete sessions --prefix guest/
  polyarch delete orders --where /stage=cancelled '/created<2026-01-01' --dry-run")]
pub(crate) struct Delete {
    /// Keyspace name or id
    keyspace: String,
    /// The key; it must not be empty
    #[arg(required_unless_present_any = ["prefix", "filter"], allow_negative_numbers = true)]
    #[arg(value_parser = OsStringValueParser::new().try_map(not_empty))]
    key: Option<OsString>,
    /// Delete all keys that begin with this
    #[arg(long, allow_negative_numbers = true)]
    #[arg(conflicts_with_all = KEY_ARGUMENTS)]
    prefix: Option<OsString>,
    /// Delete the documents that match these conditions, and any --prefix
    #[arg(long = "where", value_name = "CONDITION", num_args = 1.., value_parser = parse_argument)]
    #[arg(conflicts_with_all = KEY_ARGUMENTS)]
    filter: Vec<Argument>,
    /// List the keys that --where would delete, and change nothing
    #[arg(long, requires = "filter", conflicts_with_all = KEY_ARGUMENTS)]
    dry_run: bool,
    /// Confirm --where, or an empty --prefix, which deletes every key
    #[arg(long, conflicts_with = "key")]
    yes: bool,
    /// With --yes, also delete the documents that --where selects by comparing unlike values
    #[arg(long, requires = "filter", conflicts_with_all = KEY_ARGUMENTS)]
    allow_unlike: bool,
    #[command(flatten)]
    seen: Seen,
    #[command(flatten)]
    conditions: ConditionArguments,
    #[command(flatten)]
    write: WriteArguments,
}

impl Delete {
    pub(crate) fn has_conditions(&self) -> bool {
        !self.filter.is_empty()
    }

    pub(crate) fn check_several(&self) -> Result<(), Failure> {
        self.options().check_several("reverts this run, except in a history")
    }

    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        if self.has_conditions() {
            return self.delete_matches(connection);
        }
        let Some(key) = self.key.as_deref().map(OsStrExt::as_bytes) else {
            return connection.run(async |connection| self.delete_prefix(connection).await);
        };
        let (supersede, conditions) = (self.seen.supersede(false)?, self.conditions.parse()?);
        connection.run(async |connection| {
            let batch = self.write.session(&connection.client)?.batch().delete_with(&self.keyspace, key, supersede);
            let written = self.write.commit_and_print(conditions.add_to(batch, &self.keyspace, key)).await?;
            written.dot.map(|_| ()).ok_or_else(|| self.seen.nothing_to_delete(&self.keyspace, key))
        })
    }

    fn options(&self) -> BulkOptions {
        BulkOptions { yes: self.yes, dry_run: self.dry_run, allow_unlike: self.allow_unlike, json: self.write.json }
    }

    fn delete_matches(&self, mut connection: ConnectionArguments) -> Result<(), Failure> {
        let conditions = expression_of(&self.filter)?;
        let concern = connection.take_write_concern();
        connection.run(async |connection| {
            let mut run = new_run(self.write.session(&connection.bulk_client())?, &self.keyspace, Task::Delete).await?;
            select(&mut run, &conditions).await?;
            run.prefix = self.prefix.as_deref().unwrap_or_default().as_bytes().to_vec().into();
            let report = self.options().execute(&run, &conditions, async || Ok(())).await?;
            self.options().conclude(&run, &report, concern).await
        })
    }

    async fn delete_prefix(&self, connection: &Connection) -> Result<(), Failure> {
        let prefix = self.prefix.as_deref().expect("either a key or a prefix is required").as_bytes();
        let session = self.write.session(&connection.bulk_client())?;
        if prefix.is_empty() && !self.yes {
            kind_of(&session, &self.keyspace).await?;
            confirm_deletion("an empty prefix deletes every key of", &self.keyspace).await?;
        }
        let progress = spinner("keys deleted");
        let deleted = session.delete_prefix(&self.keyspace, prefix, |keys| progress.set_position(keys)).await;
        let so_far = progress.position();
        drop(progress);
        let deleted = deleted.map_err(|error| match so_far {
            0 => Failure::from(error),
            _ => Failure::from(error).after(format_args!("stopped after deleting {}", counted(so_far, "key"))),
        })?;
        if !self.write.json {
            note(&format!("deleted {}", counted(deleted, "key")));
            return Ok(());
        }
        let mut output = Output::stdout();
        output.json(&DeletedObject::new(deleted, &session.token())).and_then(|()| output.flush())
    }
}

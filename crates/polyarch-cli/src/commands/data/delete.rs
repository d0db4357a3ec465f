//! `polyarch delete`: delete one key, or all keys with a prefix.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};

use super::conditions::ConditionArguments;
use super::record::{Seen, key_not_found, not_empty};
use super::text::kind_of;
use super::write_flags::WriteArguments;
use crate::commands::{confirm_deletion, spinner};
use crate::connection::{Connection, ConnectionArguments};
use crate::failure::Failure;
use crate::json::DeletedObject;
use crate::terminal::{Output, counted, note};

/// Delete a key, or all keys with a prefix
#[derive(Debug, Args)]
#[command(after_help = "\
Deletes all values of the key on the node. With --context, deletes only the values that an earlier read returned; \
concurrent writes remain. If there is nothing to delete, the exit status is 1.

--prefix deletes page by page. It is not atomic, is safe to repeat, and succeeds also if no key matches.

With --json: {\"gtid\", \"hlc\", \"token\"}; \"gtid\" and \"hlc\" are null if nothing was deleted.
With --prefix and --json: {\"deleted\", \"token\"}

Examples:
  polyarch delete notes hello
  polyarch delete locks job-7 --if-value worker-2
  polyarch delete sessions --prefix guest/")]
pub(crate) struct Delete {
    /// Keyspace name or id
    keyspace: String,
    /// The key; it must not be empty
    #[arg(required_unless_present = "prefix", allow_negative_numbers = true)]
    #[arg(value_parser = OsStringValueParser::new().try_map(not_empty))]
    key: Option<OsString>,
    /// Delete all keys that begin with this
    #[arg(long, allow_negative_numbers = true)]
    #[arg(conflicts_with_all = ["key", "context", "if_absent", "if_unchanged", "if_value", "local", "idempotency_key"])]
    #[arg(conflicts_with = "deciding_member")]
    prefix: Option<OsString>,
    /// Confirm an empty --prefix, which deletes every key
    #[arg(long, conflicts_with = "key")]
    yes: bool,
    #[command(flatten)]
    seen: Seen,
    #[command(flatten)]
    conditions: ConditionArguments,
    #[command(flatten)]
    write: WriteArguments,
}

impl Delete {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let Some(key) = self.key.as_deref().map(OsStrExt::as_bytes) else {
            return connection.run(async |connection| self.delete_prefix(connection).await);
        };
        let (supersede, conditions) = (self.seen.supersede(false)?, self.conditions.parse()?);
        connection.run(async |connection| {
            let batch = self.write.session(&connection.client)?.batch().delete_with(&self.keyspace, key, supersede);
            let written = self.write.commit_and_print(conditions.add_to(batch, &self.keyspace, key)).await?;
            written.dot.map(|_| ()).ok_or_else(|| key_not_found(&self.keyspace, key))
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

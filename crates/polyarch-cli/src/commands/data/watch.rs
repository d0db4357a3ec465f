//! `polyarch watch`: print the changes of a keyspace as they happen.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use clap::Args;
use futures_util::StreamExt;
use polyarch_client::{Cursor, Watch, WatchEvent, WriteEvent};
use polyarch_http::json::{WatchObject, cursor_text, operation_parts, parse_cursor};

use crate::connection::{ConnectionArguments, SessionArguments};
use crate::failure::Failure;
use crate::terminal::{Output, escaped, note};

/// The pause after a transient error, which a short `--timeout` would otherwise repeat in a tight loop.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Print the changes of a keyspace as they happen
#[derive(Debug, Args)]
#[command(after_help = "\
Starts at the present, or after a cursor, and runs until it is interrupted. A cursor is valid on every node. If a node \
fails, the watch continues on another and prints each write once. A drop or truncation ends it with exit status 3.

Prints one line per change, separated by tabs: GTID, operation, key, and any document field and value.

With --json, one line per write:
  {\"cursor\", \"gtid\", \"hlc\", \"token\", \"changes\": [{\"key\", \"op\", \"field\", \"value\", \"supersedes\"}]}
\"op\" is put, delete, add, remove or count. A change is not the merged value; `get --token TOKEN` reads that.

If no node has all changes after the cursor, the line is `reset`, or has \"reset\": true and no changes. Replace any \
local copy with the result of `scan --token TOKEN`.

Examples:
  polyarch watch settings --prefix limits/
  polyarch watch orders --json --after \"$(tail -n 1 orders.jsonl | jq -r .cursor)\" >> orders.jsonl")]
pub(crate) struct WatchCommand {
    /// Keyspace name or id
    keyspace: String,
    /// Only keys that begin with this
    #[arg(long, allow_negative_numbers = true)]
    prefix: Option<OsString>,
    /// Resume after the line with this "cursor"
    #[arg(long, value_name = "CURSOR", value_parser = parse_cursor)]
    after: Option<Cursor>,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    session: SessionArguments,
}

impl WatchCommand {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let prefix = self.prefix.as_deref().unwrap_or_default().as_bytes();
        connection.run(async |connection| {
            let session = self.session.session(&connection.client)?;
            let mut watch = match self.after.clone() {
                Some(cursor) => session.watch_after(&self.keyspace, prefix, cursor).await?,
                None => session.watch(&self.keyspace, prefix).await?,
            };
            note(&format!("watching `{}` after cursor {}", self.keyspace, cursor_text(watch.cursor())));
            let mut output = Output::stdout();
            while let Some(item) = watch.next().await {
                match item {
                    Ok(event) => self.print(&event, &mut output).and_then(|()| output.flush())?,
                    Err(error) if Watch::is_transient(&error) => {
                        note(&format!("{error}; the watch continues"));
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            Ok(())
        })
    }

    fn print(&self, event: &WatchEvent, output: &mut Output) -> Result<(), Failure> {
        match event {
            WatchEvent::Write(write) if self.json => output.json(&WatchObject::write(write)),
            WatchEvent::Write(write) => print_changes(write, output),
            WatchEvent::Reset(cursor) if self.json => output.json(&WatchObject::reset(cursor)),
            WatchEvent::Reset(_) => {
                note("no node has all changes since the last line; scan the keyspace for its current state");
                output.line("reset")
            }
            _ => Ok(()),
        }
    }
}

fn print_changes(write: &WriteEvent, output: &mut Output) -> Result<(), Failure> {
    for change in &write.changes {
        let (operation, value) = operation_parts(&change.operation);
        let field = Some(change.field.as_str().as_bytes()).filter(|field| !field.is_empty());
        let columns: Vec<String> = [Some(&change.key[..]), field, value].into_iter().flatten().map(escaped).collect();
        output.line(format_args!("{}\t{operation}\t{}", write.gtid, columns.join("\t")))?;
    }
    Ok(())
}

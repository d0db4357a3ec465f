//! `polyarch watch`: print the changes or the live state of a keyspace.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use clap::Args;
use futures_util::{Stream, StreamExt};
use polyarch_client::{Cursor, Dot, Error, KeyChange, Operation, Session, StateCursor, Watch, WatchEvent, WriteEvent};
use polyarch_http::json::{WatchObject, cursor_text, operation_parts, parse_cursor, parse_state_cursor};
use polyarch_model::api::watch::Current;

use super::filter::{Argument, expression_of, filter_of, parse_argument};
use super::order::OrderArguments;
use super::state;
use crate::connection::{ConnectionArguments, SessionArguments};
use crate::failure::Failure;
use crate::terminal::{Output, escaped, note};

/// The pause after a transient error, which a short `--timeout` would otherwise repeat in a tight loop.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Print the changes of a keyspace as they happen
#[derive(Debug, Args)]
#[command(after_help = "\
Starts at the present, or after a cursor, and runs until it is interrupted. A note on standard error shows that the \
watch is ready. A drop ends it with exit status 3, and so does a truncation without --state.

A cursor is valid on every node. If a node fails, the watch continues on another and prints each write once. While no \
node is reachable, it keeps trying.

Prints one line per change, separated by tabs: GTID, operation, key, and any document field and value. If the key now \
reads differently, for example because the change has lost a conflict, a note on standard error has its values.

With --json, one line per write:
  {\"cursor\", \"gtid\", \"hlc\", \"token\", \"changes\": [{\"key\", \"op\", \"field\", \"value\", \"supersedes\", \"current\"}]}
\"op\" is put, delete, add, remove, count or expire. To keep a copy, apply each \"current\" that is not null. It has the \
key's \"siblings\" and \"expires_ms\" at delivery. If it has \"omitted\": true, forget the key, or read it with \
`get --token TOKEN`. A sibling that expires before its key has its own \"expires_ms\".
In a document, count with a field is a change of a sum or a move of an element. The elements of declared sets and lists \
are fields of their own, such as /items/~[id]\"a\"/qty.

If no node has all changes after the cursor, the line is `reset`, or has \"reset\": true and no changes. Replace any \
local copy with the result of `scan --token TOKEN`.

With --state, prints `reset`, the current keys, `synced`, and then each key again when a read of it has changed. A key is \
the line `key`, KEY and its values, or `gone` and KEY. A slow reader skips versions. After another `reset`, discard any \
local copy. With --json, \"event\" is reset, keys or synced, and each of \"items\" is a line of `scan --json`:
  {\"event\": \"keys\", \"items\": [..], \"gone\": [{\"key\"}], \"cursor\"}

With --state and --limit, the copy has the first documents of a query. The line `order`, or \"order\" in JSON, lists its \
keys whenever their order changes. With --limit or --key, a resumption begins with `reset`.

Examples:
  polyarch watch orders --state --sort -/created --limit 20
  polyarch watch orders --prefix shop-7/ --state
  polyarch watch cards --state --where /assignee=ada
  polyarch watch settings --prefix limits/
  polyarch watch orders --json --after \"$(tail -n 1 orders.jsonl | jq -r .cursor)\" >> orders.jsonl")]
pub(crate) struct WatchCommand {
    /// Keyspace name or id
    keyspace: String,
    /// Only keys that begin with this
    #[arg(long, allow_negative_numbers = true)]
    prefix: Option<OsString>,
    /// Resume after the line with this "cursor"
    #[arg(long, value_name = "CURSOR", value_parser = parse_after)]
    after: Option<After>,
    /// Print the current keys and their later values instead of writes
    #[arg(long)]
    state: bool,
    /// With --state: only documents that match this condition of `polyarch find`; others are `gone`. Can be repeated
    #[arg(long = "where", value_name = "CONDITION", requires = "state", value_parser = parse_argument)]
    conditions: Vec<Argument>,
    /// With --state: only this key
    #[arg(long, requires = "state", conflicts_with_all = ["prefix", "conditions", "order"], allow_negative_numbers = true)]
    key: Option<OsString>,
    #[command(flatten)]
    order: OrderArguments,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// The value of `--after`.
#[derive(Debug, Clone)]
enum After {
    Changes(Cursor),
    State(StateCursor),
}

impl WatchCommand {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        if self.order.is_given() && !self.state {
            return Err(Failure::usage("--sort, --reverse and --limit need --state"));
        }
        connection.run(async |connection| {
            let session = self.session.session(&connection.client)?;
            if self.state { self.watch_state(&session).await } else { self.watch_changes(&session).await }
        })
    }

    fn prefix(&self) -> &[u8] {
        self.prefix.as_deref().unwrap_or_default().as_bytes()
    }

    async fn watch_changes(&self, session: &Session) -> Result<(), Failure> {
        let watch = match self.after.clone() {
            Some(After::Changes(cursor)) => session.watch_after(&self.keyspace, self.prefix(), cursor).await?,
            Some(After::State(_)) => return Err(Failure::usage("the cursor is of live state; add --state")),
            None => session.watch(&self.keyspace, self.prefix()).await?,
        };
        note(&format!("watching `{}` after cursor {}", self.keyspace, cursor_text(watch.cursor())));
        follow(watch, |event, output| self.print(event, output)).await
    }

    async fn watch_state(&self, session: &Session) -> Result<(), Failure> {
        let cursor = match self.after.clone() {
            Some(After::State(cursor)) => Some(cursor),
            Some(After::Changes(_)) => return Err(Failure::usage("the cursor is of changes; omit --state or --after")),
            None => None,
        };
        let filter = filter_of(expression_of(&self.conditions)?.conditions());
        let watch = if let Some(key) = &self.key {
            session.watch_key(&self.keyspace, key.as_bytes()).await?
        } else if self.order.is_given() {
            self.order.apply(session.find(&self.keyspace, filter).prefix(self.prefix())).watch().await?
        } else {
            session.watch_matching(&self.keyspace, self.prefix(), filter, cursor).await?
        };
        note(&format!("watching the state of `{}`", self.keyspace));
        follow(watch, if self.json { state::print_json } else { state::print_text }).await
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

fn parse_after(text: &str) -> Result<After, &'static str> {
    match parse_state_cursor(text) {
        Some(cursor) => Ok(After::State(cursor)),
        None => parse_cursor(text).map(After::Changes),
    }
}

/// Prints the events of a stream until it fails for good.
async fn follow<E>(
    mut events: impl Stream<Item = Result<E, Error>> + Unpin,
    print: impl Fn(&E, &mut Output) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut output = Output::stdout();
    while let Some(item) = events.next().await {
        match item {
            Ok(event) => print(&event, &mut output).and_then(|()| output.flush())?,
            Err(error) if Watch::is_transient(&error) => {
                note(&format!("{error}; the watch continues"));
                tokio::time::sleep(RETRY_DELAY).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn print_changes(write: &WriteEvent, output: &mut Output) -> Result<(), Failure> {
    for change in &write.changes {
        let (operation, value) = operation_parts(&change.operation);
        let field = Some(change.field.as_str().as_bytes()).filter(|field| !field.is_empty());
        let columns: Vec<String> = [Some(&change.key[..]), field, value].into_iter().flatten().map(escaped).collect();
        output.line(format_args!("{}\t{operation}\t{}", write.gtid, columns.join("\t")))?;
        if let Some(difference) = difference(write.gtid, change) {
            output.flush()?;
            note(&format!("`{}` {difference}", escaped(&change.key)));
        }
    }
    Ok(())
}

/// The current state of a key, if the line of its put or delete suggests another.
fn difference(gtid: Dot, change: &KeyChange) -> Option<String> {
    let is_put = match change.operation {
        Operation::Put(_) => true,
        Operation::Delete => false,
        _ => return None,
    };
    let record = match change.current.as_ref()? {
        Current::Absent => return is_put.then(|| "is now absent".to_owned()),
        Current::Omitted => return None,
        Current::Present(record) => record,
    };
    let is_different = match &record.read.conflicts {
        Some(conflicts) => !conflicts.is_empty(),
        None => record.read.view.siblings.iter().any(|sibling| sibling.dot != gtid),
    };
    is_different.then(|| {
        let values: Vec<String> = record.values().map(|value| format!("`{}`", escaped(value))).collect();
        format!("now reads {}", values.join(" and "))
    })
}

//! `polyarch history` and `polyarch keyspace history`: who has changed a document.

use std::time::Duration;

use clap::Args;
use polyarch_client::{Client, HistoryEntry, HistorySetting, LargeValue, PathChange, WriteConcern};
use polyarch_transfer::text::duration_text;
use serde_json::json;

use super::read_flags::LookupArguments;
use super::record::RecordPlace;
use crate::commands::{announce, spinner};
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::terminal::{Output, counted, note, printable_line, quoted, warn};

const RETENTION_WAIT: Duration = Duration::from_secs(5);

/// Show who has changed a document, newest first
#[derive(Debug, Args)]
#[command(after_help = "\
The keyspace needs a history; see `polyarch keyspace history`. Without an entry, the exit status is 1.

An entry is a document of the history keyspace. Its key is KEY@TIME-COUNTER-GTID, so the entries of a document are \
adjacent, and in the order of their timestamps. An entry has these fields:
  key, time, gtid  the document and the write
  by               the authenticated name, which a client cannot set
  node             the server that ran the write, which can be an owner or the leader
  kind             write, delete, deadline, resolution, conversion or undo
  expires          the new deadline, or null if the write has removed it
  changes          the changed paths, in the order in which they apply
  omitted          the number of changes left out, because even their paths exceed 3 MiB

Each change has these fields:
  path                  the changed path; a delete has the empty path, and the document as its old value
  old                   the values that the node had
  new, added or moved   the change; without any of them, the path was removed
  index, old_index      the positions of a list's element that was added, moved or removed
  conflict              present if the path has several values afterwards
  old_large, new_large  the length and the hash of a value for which an entry of 3 MiB, or a full disk, had no room

A path names an element of a list or a set by its id. It names an element of another array by its position, at which a \
change without `old` inserts, and one without `new` removes. An object disappears with its last field, unless the entry \
sets it to {}. `old` is what the writing node had, so two concurrent entries can replace the same value. A write that only \
repeats the present values has no entry.

An entry always sorts after the entries that its node had. If a shop starts with its clock in 1970 and patches an \
order, the entry has a `time` in 1970. Its key takes the time and the counter of the order's last entry, and adds a \
number: KEY@TIME-COUNTER~NUMBER-GTID.

With --json, one line per entry: {\"by\", \"changes\": [{\"path\", \"old\", \"new\", \"added\"}], \"expires\", \"gtid\", \
\"key\", \"kind\", \"node\", \"time\"}

Example:
  polyarch history orders north/17")]
pub(crate) struct History {
    #[command(flatten)]
    place: RecordPlace,
    /// Only this many entries
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    #[command(flatten)]
    lookup: LookupArguments,
}

/// Show, start or end the history of a document keyspace
#[derive(Debug, Args)]
#[command(after_help = "\
Each write of a document then also stores an entry with its login and its changes. The command creates the history \
keyspace, and waits until every member has the setting. A longer --keep, or none, also applies to the stored entries, and a \
shorter one only to new entries. If a member was unreachable, repeat the command when it is back.

Both keyspaces must be in one placement, and both or neither must be certified. A certified history cannot have \
--keep. Before you drop or rename the history keyspace, end the history with --off.

No login can write an entry, so you can import an export of entries only into an ordinary keyspace. An administrator \
can delete entries, as the erasure of a record needs, or change their deadlines. Both rules remain after --off.

With --json: {\"keyspace\", \"into\", \"keep_ms\", \"history_of\"}, or for a change {\"gtid\", \"hlc\", \"token\"}

Examples:
  polyarch keyspace history orders --into order-history --keep 400d
  polyarch keyspace history orders --off")]
pub(crate) struct KeyspaceHistory {
    /// The keyspace
    name: String,
    /// The keyspace for the entries
    #[arg(long, value_name = "KEYSPACE")]
    into: Option<String>,
    /// Let entries expire after this time, such as 400d [default: never]
    #[arg(long, value_name = "TIME", value_parser = HistorySetting::parse_keep, requires = "into")]
    keep: Option<u64>,
    /// Store no more entries, and keep the existing ones
    #[arg(long, conflicts_with_all = ["into", "keep"])]
    off: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl KeyspaceHistory {
    pub(super) async fn run(self, client: &Client) -> Result<(), Failure> {
        let Self { name, into, keep, off, json } = self;
        if into.is_some() || off {
            let session = client.session();
            let history = into.map(|into| HistorySetting::new(into, keep));
            let had_lifetime = session.controls(&name).await?.history.is_some_and(|old| old.keep_ms.is_some());
            let written = session.set_history(&name, history.clone()).await?;
            if !off && !json && keep.is_none() {
                note("entries never expire; --keep limits their lifetime");
            }
            let announced = announce(&session, &written, json).await;
            if let Some(history) = &history {
                if had_lifetime {
                    await_retention(&session, &name, history).await;
                }
                extend_entries(&session, history).await?;
            }
            return announced;
        }
        let controls = client.controls(&name).await?;
        let mut output = Output::stdout();
        match (controls.history, controls.history_of) {
            (history, source) if json => {
                let (into, keep_ms) = history.map(|history| (history.into, history.keep_ms)).unzip();
                output.json(&json!({"keyspace": name, "into": into, "keep_ms": keep_ms, "history_of": source}))?;
            }
            (Some(history), _) => output.line(history)?,
            (None, Some(source)) => output.line(format_args!("the history of {source}"))?,
            (None, None) => output.line("no history")?,
        }
        output.flush()
    }
}

/// Waits for the members, whose entries have the old lifetime until they have the setting.
pub(super) async fn await_retention(session: &Client, keyspace: &str, history: &HistorySetting) {
    if session.with_timeout(RETENTION_WAIT).await_replication(WriteConcern::All).await.is_err() {
        let keep = history.keep_ms.map(|ms| format!(" --keep {}", duration_text(ms)));
        warn(&format!(
            "a member does not have the new setting, so its entries keep the old lifetime. When it is back, run \
             `polyarch keyspace history {keyspace} --into {}{}`",
            history.into,
            keep.unwrap_or_default()
        ));
    }
}

/// Gives the stored entries a longer lifetime of the setting.
pub(super) async fn extend_entries(client: &Client, history: &HistorySetting) -> Result<(), Failure> {
    let progress = spinner("entries");
    let result = client.extend_history(history, |examined| progress.set_position(examined)).await;
    drop(progress);
    let extended =
        result.map_err(|error| Failure::from(error).or_hint("repeat the command, or older entries expire early"))?;
    if extended > 0 {
        note(&format!("extended the lifetime of {} in `{}`", counted(extended, "stored change"), history.into));
    }
    Ok(())
}

impl History {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let session = self.lookup.session(&connection.client)?;
            let keyspace = self.history_keyspace(&session).await?;
            let prefix = [self.place.key(), b"@"].concat();
            // A scan would omit the entries outside the grants without an error.
            session.get(&keyspace, self.place.key()).await?;
            let mut scan = session.scan(&keyspace, &prefix).reverse();
            let mut output = Output::stdout();
            let mut count = 0;
            while self.limit != Some(count)
                && let Some((key, record)) = scan.next().await?
            {
                if HistoryEntry::document_of(&key) != Some(self.place.key()) {
                    continue;
                }
                let entry: HistoryEntry = serde_json::from_slice(&record.siblings()[0].value)
                    .map_err(|error| Failure::refused(format_args!("{} is not an entry: {error}", quoted(&key))))?;
                if self.lookup.json {
                    output.json(&entry)?;
                } else {
                    lines(&entry).iter().try_for_each(|line| output.line(printable_line(line)))?;
                }
                count += 1;
            }
            if count == 0 {
                return Err(Failure::not_found(format_args!(
                    "`{keyspace}` has no entry of {}",
                    quoted(self.place.key())
                )));
            }
            output.flush()
        })
    }

    /// A history keyspace can be named itself, also after its history has ended.
    async fn history_keyspace(&self, client: &Client) -> Result<String, Failure> {
        let name = &self.place.keyspace;
        let controls = client.controls(name).await?;
        controls.history.map(|history| history.into).or(controls.history_of.map(|_| name.clone())).ok_or_else(|| {
            Failure::refused(format_args!("keyspace `{name}` has no history"))
                .hint("start one with `polyarch keyspace history`, or name the keyspace that has its earlier entries")
        })
    }
}

fn lines(entry: &HistoryEntry) -> Vec<String> {
    let HistoryEntry { time, by, node, gtid, .. } = entry;
    let mut lines = vec![format!("{time}  {} by {by} on server {node}  {gtid}", entry.kind.as_str())];
    lines.extend(entry.changes.iter().map(change_line));
    lines.extend(entry.omitted.map(|count| format!("  larger changes that are not recorded: {count}")));
    lines.extend(entry.expires.as_ref().map(|time| format!("  expires {}", time.as_deref().unwrap_or("never"))));
    if lines.len() == 1 {
        lines.push("  no value changed".to_owned());
    }
    lines
}

fn change_line(change: &PathChange) -> String {
    let large = |value: &LargeValue| format!("({} bytes, hash {:.12})", value.bytes, value.blake3);
    let old: Vec<String> =
        change.old.iter().map(ToString::to_string).chain(change.old_large.iter().map(large)).collect();
    let new = change.new.as_ref().map(ToString::to_string).or_else(|| change.new_large.as_ref().map(large));
    let is_of_set = change.path.contains("/~[]");
    let effect = match (new, &change.added) {
        (Some(_), _) if is_of_set => "added".to_owned(),
        (Some(new), _) => format!("= {new}"),
        (None, Some(added)) => format!("+= {added}"),
        (None, None) if change.is_moved => "moved".to_owned(),
        (None, None) => "removed".to_owned(),
    };
    let effect = match change.index {
        Some(index) if change.is_moved => format!("{effect} to position {index}"),
        _ => effect,
    };
    let path = if change.path.is_empty() { "document" } else { &change.path };
    let old = if old.is_empty() || is_of_set { String::new() } else { format!(", was {}", old.join(" and ")) };
    format!("  {path} {effect}{old}{}", if change.leaves_conflict { ", in conflict" } else { "" })
}

//! `polyarch log find`: list the writes in the log of a running node.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use clap::Args;
use polyarch_client::{Client, FoundWrite, LogPage, LogQuery, WriteKind};
use polyarch_http::json::KeyText;
use serde::Serialize;

use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::terminal::{Output, counted, escaped, moment, note, shortened};
use crate::times::Period;

const KEY_CHARS_MAX: usize = 60;

/// List the writes to a keyspace or key, from the log of a running node
#[derive(Debug, Args)]
#[command(after_help = "\
Prints one line for each write and keyspace, in the order in which the node applied them:

  TIME                      NODE  GTID                  DELETES  KEYSPACE  CHANGE
  2026-03-02T14:02:58.107Z     1  1-5d0c77e2:90412            0  redis-0   cart:17
  2026-03-02T14:03:07.412Z     2  2-9f2c01ab:88107         5210  redis-0   cart:1 and 5209 more keys
  2026-03-02T14:05:40.006Z     3  3-41be09d3:512              -  orders    (truncate)

NODE wrote the write set; for a certified write that is the leader. DELETES counts keys, or the elements of a \
collection. A large flush or prefix delete is several writes, and the first one is where it began. Expiry and eviction \
delete keys too. Only keys that you may read are listed and counted. A note on standard error shows how far back the \
log reaches, and `polyarch audit` shows who flushed, dropped or truncated.

A flush of a certified database is one write, which is shown as (truncate). The NODE of a certified write is `-` if an \
earlier leader committed the write, and that leader's term began before the start of the log.

With --json, one line each; \"op\" is write, drop, truncate or certify, and \"key\" is the first key:
  {\"time_ms\", \"hlc\", \"server_id\", \"gtid\", \"keyspace\", \"op\", \"keys\", \"deletes\", \"key\"}

Examples:
  polyarch log find --since 14:00 --until 14:10 --min-deletes 100
  polyarch log find redis-0 cart:17 --since 2h
  polyarch log find orders --prefix shop-7/ --json")]
pub(crate) struct Find {
    /// Keyspace name or id, also of a dropped keyspace; Redis database N is redis-N [default: all]
    keyspace: Option<String>,
    /// Only this key
    #[arg(allow_negative_numbers = true, conflicts_with = "prefix")]
    key: Option<OsString>,
    /// Only keys that begin with this
    #[arg(long, allow_negative_numbers = true)]
    prefix: Option<OsString>,
    #[command(flatten)]
    period: Period,
    /// Only writes with at least this many deletes, and all drops and truncations
    #[arg(long, value_name = "N", default_value_t = 0)]
    min_deletes: u64,
    /// Stop after this many lines
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct WriteObject<'a> {
    time_ms: u64,
    hlc: String,
    server_id: Option<u32>,
    gtid: String,
    keyspace: &'a str,
    op: &'static str,
    keys: u64,
    deletes: u64,
    #[serde(flatten)]
    key: Option<KeyText>,
}

impl Find {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        let mut query = LogQuery::default();
        query.keyspace.clone_from(&self.keyspace);
        if let Some(prefix) = self.key.as_ref().or(self.prefix.as_ref()) {
            query.prefix = Bytes::copy_from_slice(prefix.as_bytes());
        }
        query.is_exact = self.key.is_some();
        (query.since_ms, query.until_ms) = self.period.bounds()?;
        query.deletes_min = self.min_deletes;
        connection.run(async |connection| self.search(&connection.client, query).await)
    }

    async fn search(&self, client: &Client, mut query: LogQuery) -> Result<(), Failure> {
        let limit = self.limit.unwrap_or(u64::MAX);
        let mut output = Output::stdout();
        let mut printed = 0;
        loop {
            let page = client.find_writes(&query).await?;
            for write in &page.writes {
                if printed == limit {
                    break;
                }
                self.print(write, printed == 0, &mut output)?;
                printed += 1;
            }
            output.flush()?;
            if page.next.is_none() || printed == limit {
                note(&conclusion(printed, &query, &page));
                return Ok(());
            }
            query.after = page.next;
        }
    }

    fn print(&self, write: &FoundWrite, is_first: bool, output: &mut Output) -> Result<(), Failure> {
        if self.json {
            return output.json(&WriteObject {
                time_ms: write.hlc.millis(),
                hlc: write.hlc.to_string(),
                server_id: write.server_id,
                gtid: write.gtid.to_string(),
                keyspace: &write.keyspace,
                op: write.kind.as_str(),
                keys: write.keys,
                deletes: write.deletes,
                key: write.first_key.as_deref().map(KeyText::of),
            });
        }
        if is_first {
            output.line(row(["TIME", "NODE", "GTID", "DELETES", "KEYSPACE", "CHANGE"]))?;
        }
        let time = moment(write.hlc.millis());
        let node = write.server_id.map_or_else(|| "-".to_owned(), |server_id| server_id.to_string());
        let deletes = if write.kind == WriteKind::Write { write.deletes.to_string() } else { "-".to_owned() };
        output.line(row([&time, &node, &write.gtid.to_string(), &deletes, &write.keyspace, &change(write)]))
    }
}

fn row([time, node, gtid, deletes, keyspace, change]: [&str; 6]) -> String {
    format!("{time:24}  {node:>4}  {gtid:20}  {deletes:>7}  {keyspace:8}  {change}")
}

fn change(write: &FoundWrite) -> String {
    let Some(key) = &write.first_key else { return format!("({})", write.kind.as_str()) };
    let key = shortened(escaped(key), KEY_CHARS_MAX);
    if write.keys > 1 { format!("{key} and {}", counted(write.keys - 1, "more key")) } else { key }
}

/// It repeats the period, which shows how a time without a date or a zone was understood.
fn conclusion(printed: u64, query: &LogQuery, page: &LogPage) -> String {
    let since = if query.since_ms > 0 { format!(" since {}", moment(query.since_ms)) } else { String::new() };
    let until = query.until_ms.map(|until_ms| format!(" until {}", moment(until_ms))).unwrap_or_default();
    let reach = match page.complete_since_ms {
        Some(since_ms) => format!("reaches back to {}", moment(since_ms)),
        None => "has no write since its last snapshot".to_owned(),
    };
    format!("{}{since}{until}; the log of node {} {reach}", counted(printed, "write"), page.server_id)
}

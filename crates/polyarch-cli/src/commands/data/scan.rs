//! `polyarch scan`: list or count a range of keys.

use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use clap::Args;
use polyarch_client::{Record, Session};
use polyarch_model::text::plural;

use super::read_flags::KeyRangeArguments;
use super::record::different_values;
use crate::connection::{ConnectionArguments, ReadArguments, SessionArguments};
use crate::failure::Failure;
use crate::json::{CountObject, KeyObject, RecordObject};
use crate::terminal::{Output, escaped, note, warn};

/// The most records in one request.
const PAGE_RECORDS: u32 = 1_000;

/// List the keys of a keyspace in byte order, with their values
#[derive(Debug, Args)]
#[command(after_help = "\
Prints one line KEY<TAB>VALUE for each value, so a conflict or a set has several lines. Backslashes, control characters \
and bytes that are not UTF-8 are escaped. A note counts the mv keys that were also deleted concurrently.

With --json, prints one object per line in the format of `polyarch get --json`; a set has one object per element. With \
--keys-only the objects are {\"key\"}, and with --count the result is {\"count\"}.

A scan is not a snapshot: keys that are written or deleted during the scan may or may not appear. To continue a \
scan, pass its last key as --after.

Examples:
  polyarch scan notes --prefix user/ --limit 10
  polyarch scan notes --after user/ada --before user/eve --keys-only
  polyarch scan notes --reverse --limit 1
  polyarch scan notes --count")]
pub(crate) struct ScanCommand {
    /// Keyspace name or id
    keyspace: String,
    #[command(flatten)]
    range: KeyRangeArguments,
    /// List in descending order; pass the last key as --before to continue
    #[arg(long)]
    reverse: bool,
    /// Stop after this many keys; in a set keyspace, this many elements, except with --keys-only or --count
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Print each key once, without values
    #[arg(long)]
    keys_only: bool,
    /// Print only the number of keys
    #[arg(long, conflicts_with = "keys_only")]
    count: bool,
    #[command(flatten)]
    read: ReadArguments,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    session: SessionArguments,
}

impl ScanCommand {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let session = self.session.session(&self.read.client(&connection.client))?;
            let mut output = Output::stdout();
            let count = self.print_range(&session, &mut output).await?;
            match (self.count, self.json) {
                (true, true) => output.json(&CountObject { count })?,
                (true, false) => output.line(count)?,
                (false, _) => {}
            }
            output.flush()
        })
    }

    /// Prints the selected records and returns the number of their keys.
    async fn print_range(&self, session: &Session, output: &mut Output) -> Result<u64, Failure> {
        let limit = self.limit.unwrap_or(u64::MAX);
        let mut scan = session.scan(&self.keyspace, self.range.prefix.as_bytes());
        scan = scan.page_records(u32::try_from(limit).unwrap_or(u32::MAX).min(PAGE_RECORDS));
        if self.reverse {
            scan = scan.reverse();
        }
        if let Some(start) = if self.reverse { &self.range.before } else { &self.range.after } {
            scan = scan.after(start.as_bytes());
        }
        // A set arrives as one record per element, and those records have no context. Each counts towards the limit,
        // unless only keys are printed or counted.
        let (mut keys, mut current_set) = (0, None::<Bytes>);
        let mut conflicting = 0;
        let mut deleted = 0;
        let mut last_set = None;
        while keys < limit || current_set.is_some() {
            let Some((key, record)) = scan.next().await? else { break };
            let is_new_key = current_set.as_ref() != Some(&key);
            if (is_new_key && keys == limit) || self.ends_at(&key) {
                break;
            }
            keys += u64::from(is_new_key);
            match (self.count, self.keys_only) {
                (false, false) => {
                    print_record(&key, &record, session, self.json, output)?;
                    conflicting += usize::from(!record.conflicts().is_empty());
                    deleted += usize::from(!record.deletes().is_empty());
                }
                (false, true) if is_new_key => print_key(&key, self.json, output)?,
                _ => {}
            }
            last_set = record.context().is_none().then(|| key.clone());
            current_set = ((self.count || self.keys_only) && record.context().is_none()).then_some(key);
            if current_set.is_some() {
                scan = scan.page_records(PAGE_RECORDS);
            }
        }
        if let Some(set) = last_set.filter(|_| keys == limit && !self.count && !self.keys_only)
            && scan.next().await?.is_some_and(|(key, _)| key == set)
        {
            output.flush()?;
            warn(&format!(
                "the limit has cut off the set `{}`, and a scan that continues after it omits the rest; `polyarch get` \
                 prints all its elements",
                escaped(&set)
            ));
        }
        if !self.json {
            note_conflicts(conflicting, output)?;
            note_deletes(deleted, output)?;
        }
        Ok(keys)
    }

    /// Whether the scan has left its range at this key.
    fn ends_at(&self, key: &[u8]) -> bool {
        if self.reverse {
            self.range.after.as_ref().is_some_and(|after| key <= after.as_bytes())
        } else {
            self.range.before.as_ref().is_some_and(|before| key >= before.as_bytes())
        }
    }
}

pub(super) fn print_key(key: &[u8], json: bool, output: &mut Output) -> Result<(), Failure> {
    if json { output.json(&KeyObject::of(key)) } else { output.line(escaped(key)) }
}

pub(super) fn print_record(
    key: &[u8],
    record: &Record,
    session: &Session,
    json: bool,
    output: &mut Output,
) -> Result<(), Failure> {
    if json {
        return output.json(&RecordObject::read(key, record, &session.token()));
    }
    let key = escaped(key);
    different_values(record).try_for_each(|value| output.line(format_args!("{key}\t{}", escaped(value))))
}

/// Reports the number of printed keys that have concurrent deletes, if there are any.
fn note_deletes(deleted: usize, output: &mut Output) -> Result<(), Failure> {
    if deleted > 0 {
        output.flush()?;
        let keys = plural(deleted, "key");
        note(&format!("concurrent deletes of {keys}; the values are printed, and --json shows the deletes"));
    }
    Ok(())
}

/// Reports the number of printed documents that have open conflicts, if there are any.
pub(super) fn note_conflicts(conflicting: usize, output: &mut Output) -> Result<(), Failure> {
    if conflicting > 0 {
        output.flush()?;
        let documents = plural(conflicting, "document");
        note(&format!("concurrent values in {documents}; the latest are printed, and --json shows all of them"));
    }
    Ok(())
}

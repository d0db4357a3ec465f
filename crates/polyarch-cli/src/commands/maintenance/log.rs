//! `polyarch log`: inspect a node's log.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use polyarch_model::model::write_set::{Effect, WriteSet};
use polyarch_model::storage::LogPosition;
use polyarch_model::text::plural;
use polyarch_node::placement_directories;
use polyarch_store::{LogEntry, dump};

use super::log_find::Find;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::json::LogEntryObject;
use crate::terminal::{Output, escaped, note};

/// Search or print a node's write-ahead log.
#[derive(Debug, Subcommand)]
pub(crate) enum Log {
    Find(Find),
    /// Print the write sets of a stopped node's log in the order in which they were applied
    Dump(Dump),
}

/// Print the write sets of a log in the order in which they were applied.
#[derive(Debug, Args)]
#[command(after_help = "\
With --json, one line per write set:
  {\"start\", \"end\", \"known_synced\", \"bytes\", \"gtid\", \"hlc\",
   \"dependencies\": {\"whole\", \"predecessor\", \"applied\": [GTID..]},
   \"changes\": [{\"op\", \"keyspace\", \"key\", \"field\", \"supersedes\": [GTID..], \"value\"}]}
\"keyspace\" is an id, and \"op\" is put or delete. A delete that stores a marker has \"marker\": true. A frame that is \
not a valid write set has \"error\" instead of \"gtid\". \
The log contains the cluster's secret keys; their changes are printed without a value.

Examples:
  polyarch log dump certs/data/node-1
  polyarch log dump certs/data/node-1 --json --from 1:48 --limit 10")]
pub(crate) struct Dump {
    /// The node's data directory
    dir: PathBuf,
    /// Start at this log position, given as SEGMENT:OFFSET
    #[arg(long, value_name = "POS", value_parser = parse_position)]
    from: Option<LogPosition>,
    /// Maximum number of write sets to print
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

impl Log {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        match self {
            Self::Find(find) => find.run(connection),
            Self::Dump(dump) => dump.run(),
        }
    }
}

impl Dump {
    fn run(&self) -> Result<(), Failure> {
        let from = self.from.unwrap_or_default();
        let is_wanted = |entry: &Result<LogEntry, _>| entry.as_ref().map_or(true, |entry| entry.start >= from);
        let mut output = Output::stdout();
        let mut ended = Ok(());
        for entry in dump(&self.dir)?.filter(is_wanted).take(self.limit.unwrap_or(usize::MAX)) {
            match entry {
                Ok(entry) if self.json => output.json(&LogEntryObject::from(&entry))?,
                Ok(entry) => print(&entry, &mut output)?,
                Err(error) => ended = Err(Failure::refused(error)),
            }
        }
        output.flush()?;
        for (placement, directory) in placement_directories(&self.dir).unwrap_or_default() {
            note(&format!("placement `{placement}` has its own log in {}", directory.display()));
        }
        ended
    }
}

fn print(entry: &LogEntry, output: &mut Output) -> Result<(), Failure> {
    let LogEntry { start, bytes, .. } = entry;
    match &entry.write_set {
        Err(error) => output.line(format_args!("{start}  {bytes} bytes: {error}")),
        Ok(write_set) => {
            output.line(format_args!("{start}  {}  {}  {bytes} bytes", write_set.dot, write_set.hlc))?;
            print_changes(write_set, output)
        }
    }
}

fn print_changes(write_set: &WriteSet, output: &mut Output) -> Result<(), Failure> {
    for change in &write_set.changes {
        let (keyspace, key) = (change.keyspace, escaped(&change.key));
        let field = match change.field.as_str() {
            "" => String::new(),
            field => format!(" field {}", escaped(field.as_bytes())),
        };
        let effect = match &change.effect {
            Effect::Put(_) if change.is_delete() => "delete with a marker".to_owned(),
            Effect::Put(value) => format!("put {}", plural(value.len(), "byte")),
            Effect::Delete => "delete".to_owned(),
        };
        let replaced: Vec<String> = change.supersedes.iter().map(|dot| dot.to_string()).collect();
        let replaced =
            if replaced.is_empty() { String::new() } else { format!(", supersedes {}", replaced.join(", ")) };
        output.line(format_args!("    {keyspace} {key}{field}: {effect}{replaced}"))?;
    }
    Ok(())
}

fn parse_position(text: &str) -> Result<LogPosition, String> {
    let parsed = text.split_once(':').and_then(|(segment, offset)| {
        Some(LogPosition { segment: segment.parse().ok()?, offset: offset.parse().ok()? })
    });
    parsed.ok_or_else(|| "expected SEGMENT:OFFSET, such as 1:48".to_owned())
}

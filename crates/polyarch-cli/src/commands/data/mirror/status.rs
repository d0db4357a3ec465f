//! `polyarch mirror status`.

use std::collections::BTreeSet;

use clap::Args;
use polyarch_mirror::StreamStatus;
use polyarch_transport::PlacementPattern;

use super::DatabaseArguments;
use crate::failure::Failure;
use crate::terminal::{Output, counted, printable_line, warn};

/// Show whether each table is current in each placement
#[derive(Debug, Args)]
#[command(after_help = "\
Reads only PostgreSQL, and prints the state of each stream, which is one keyspace in one placement:
  current     the stream has stored all writes of the node that it follows
  incomplete  it has those too, but a holder of the placement is away; the line names it
  behind      the stream is starting, or has been loading for more than 5 seconds
  failing     the stream keeps its rows and retries; the line has the cause
  stopped     no mirror of the table runs
  unselected  the mirror's --placement no longer selects the placement; its rows stay

The exit status is 1 if a stream is behind, failing or stopped, or a table has a warning. Otherwise it is 6 if a stream \
is incomplete, as for a report. A stream of the root waits for no member.

To run the command as another role than the mirror's, grant that role access:
  GRANT SELECT ON polyarch_relations, polyarch_streams, orders TO monitor

With --json, for each stream: {\"keyspace\", \"placement\", \"state\", \"lag_seconds\", \"raw_rows\", \"error\", \"warning\"}

Example:
  polyarch mirror status --database postgresql://reports/retail")]
pub(crate) struct Status {
    #[command(flatten)]
    database: DatabaseArguments,
    /// Exit with status 0 even if a stream is incomplete
    #[arg(long)]
    allow_partial: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Status {
    pub(super) fn run(self, patterns: &[PlacementPattern]) -> Result<(), Failure> {
        let mut streams = self.database.run(polyarch_mirror::status)?;
        let is_match = |name| patterns.iter().any(|pattern| pattern.matches(&name));
        streams.retain(|stream| patterns.is_empty() || stream.placement.parse().is_ok_and(is_match));
        if streams.is_empty() {
            return Err(Failure::not_found("no mirrored table was found")
                .hint("check the database, --schema and --placement, or start `polyarch mirror run`"));
        }
        let mut output = Output::stdout();
        for stream in &streams {
            if self.json {
                output.json(stream)?;
            } else {
                output.line(line(stream))?;
            }
        }
        output.flush()?;
        let warnings: BTreeSet<_> = streams.iter().filter_map(|stream| stream.warning.as_deref()).collect();
        warnings.iter().for_each(|warning| warn(warning));
        let late =
            streams.iter().filter(|stream| !matches!(&*stream.state, "current" | "incomplete" | "unselected")).count();
        if late > 0 {
            let total = counted(streams.len() as u64, "stream");
            return Err(Failure::alarming(format_args!("not current: {late} of {total}")));
        }
        if !warnings.is_empty() {
            return Err(Failure::alarming("a table has a warning"));
        }
        if streams.iter().any(|stream| stream.state == "incomplete") && !self.allow_partial {
            return Err(Failure::incomplete("the tables may be incomplete").hint("--allow-partial accepts that"));
        }
        Ok(())
    }
}

fn line(stream: &StreamStatus) -> String {
    let placement = if stream.placement.is_empty() { "(root)" } else { &stream.placement };
    let mut cells = vec![stream.keyspace.clone(), placement.to_owned(), stream.state.clone()];
    cells.extend(
        stream
            .lag_seconds
            .filter(|_| !matches!(&*stream.state, "current" | "incomplete"))
            .map(|lag| format!("lag {lag} s")),
    );
    if stream.raw_rows > 0 {
        cells.push(counted(stream.raw_rows.unsigned_abs(), "raw row"));
    }
    cells.extend(stream.error.clone());
    cells.iter().map(|cell| printable_line(cell)).collect::<Vec<_>>().join("\t")
}

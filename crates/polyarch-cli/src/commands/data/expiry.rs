//! `polyarch expire`, `persist` and `ttl`: the deadline of a key.

use std::time::Duration;

use clap::Args;
use polyarch_client::Lifetime;

use super::read_flags::LookupArguments;
use super::record::RecordPlace;
use super::write_flags::WriteArguments;
use crate::connection::{ConnectionArguments, parse_duration};
use crate::failure::Failure;
use crate::json::LifetimeObject;
use crate::terminal::Output;

/// Make a key expire after a time
#[derive(Debug, Args)]
#[command(after_help = "\
For lww, mv and doc keyspaces. The new deadline replaces the current one. If the key does not exist, the exit status is 1.

In an mv keyspace, each sibling has its own deadline, and the command changes all of them.

In an lww or mv keyspace, the deadline is for the values that the node has. A later put at another node keeps its own \
lifetime. If the command runs before the old deadline, it counts however long its node is cut off.

With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch expire sessions ada 30m")]
pub(crate) struct Expire {
    #[command(flatten)]
    place: RecordPlace,
    /// The time to live, such as 500ms, 30s, 15m, 1h30m or 3d
    #[arg(value_name = "TIME", value_parser = parse_duration)]
    ttl: Duration,
    #[command(flatten)]
    write: WriteArguments,
}

/// Remove the deadline of a key
#[derive(Debug, Args)]
#[command(after_help = "\
In an mv keyspace, the command removes the deadlines of all siblings. If the key does not exist, the exit status is 1.

In an lww or mv keyspace, a later put at another node keeps its own lifetime, as with `polyarch expire`.

With --json: {\"gtid\", \"hlc\", \"token\"}; \"gtid\" and \"hlc\" are null if the key had no deadline.

Example:
  polyarch persist sessions ada")]
pub(crate) struct Persist {
    #[command(flatten)]
    place: RecordPlace,
    #[command(flatten)]
    write: WriteArguments,
}

/// Print the time until a key expires
#[derive(Debug, Args)]
#[command(after_help = "\
Prints the seconds, rounded up, as in `30s`, or `none` if the key has no deadline. If the key does not exist, the exit \
status is 1.

In an mv keyspace, each sibling has its own deadline, and the command prints the latest.

With --json: {\"key\", \"exists\", \"ttl_ms\", \"deadline_ms\", \"token\"}; the times are null without a deadline.

Example:
  polyarch ttl sessions ada")]
pub(crate) struct Ttl {
    #[command(flatten)]
    place: RecordPlace,
    #[command(flatten)]
    lookup: LookupArguments,
}

impl Expire {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let session = self.write.session(&connection.client)?;
            let batch = session.batch().expire(&self.place.keyspace, self.place.key(), self.ttl);
            let written = self.write.commit_and_print(batch).await?;
            written.dot.map(|_| ()).ok_or_else(|| self.place.not_found())
        })
    }
}

impl Persist {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let session = self.write.session(&connection.client)?;
            let (keyspace, key) = (&self.place.keyspace, self.place.key());
            let written = self.write.commit_and_print(session.batch().persist(keyspace, key)).await?;
            match written.dot.is_none() && session.ttl(keyspace, key).await? == Lifetime::Absent {
                true => Err(self.place.not_found()),
                false => Ok(()),
            }
        })
    }
}

impl Ttl {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let session = self.lookup.session(&connection.client)?;
            let lifetime = session.ttl(&self.place.keyspace, self.place.key()).await?;
            let mut output = Output::stdout();
            match lifetime {
                _ if self.lookup.json => {
                    output.json(&LifetimeObject::new(self.place.key(), lifetime, &session.token()))?;
                }
                Lifetime::Limited { ttl_ms, .. } => output.line(format_args!("{}s", ttl_ms.div_ceil(1_000)))?,
                Lifetime::Unlimited => output.line("none")?,
                Lifetime::Absent => {}
            }
            output.flush()?;
            if lifetime == Lifetime::Absent { Err(self.place.not_found()) } else { Ok(()) }
        })
    }
}

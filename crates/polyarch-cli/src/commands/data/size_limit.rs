//! `polyarch keyspace limit`: the size limit of a Redis database.

use bytesize::ByteSize;
use clap::Args;
use indicatif::HumanBytes;
use polyarch_client::Client;
use serde::Serialize;

use crate::commands::print_written;
use crate::failure::Failure;
use crate::terminal::Output;

/// Show, set or remove the size above which a Redis database evicts keys
#[derive(Debug, Args)]
#[command(after_help = "\
Above its limit, a database loses its least recently written keys on all nodes, until it has 90 % of the limit. Use a \
limit only for a cache. The size is that of the records, as MEMORY USAGE reports it, not the space on disk. A certified \
database cannot have a limit.

Expired keys that are not deleted yet are evicted first. Writing a value, an element or a deadline makes a key recent. \
Reads and removals of elements do not. A key that is written after it was chosen for eviction stays.

Setting a limit needs the role admin. The limit applies to the whole cluster, and FLUSHDB and `keyspace truncate` keep \
it. A node needs more disk space than the limit, for its log and for deleted data that is not compacted yet.

The node that deletes expired keys measures the database with a scan. It scans again when writes of a tenth of the \
limit may have exceeded the limit. After fewer writes, it pauses for 20 times the duration of the scan, and at least \
2 s. A database without writes is not scanned.

With --json: {\"keyspace\", \"limit_bytes\"}; \"limit_bytes\" is null without a limit.
With SIZE or --remove, and --json: {\"gtid\", \"hlc\", \"token\"}; gtid and hlc are null if nothing changed.

Examples:
  polyarch keyspace limit redis-0 10GiB
  polyarch keyspace limit redis-0
  polyarch keyspace limit redis-0 --remove")]
pub(crate) struct Limit {
    /// The database: redis-0 to redis-15
    name: String,
    /// The new limit, with a unit: B, KiB, MiB, GiB, TiB, kB, MB, GB or TB
    #[arg(value_parser = parse_size)]
    size: Option<u64>,
    /// Remove the limit
    #[arg(long, conflicts_with = "size")]
    remove: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct LimitObject<'a> {
    keyspace: &'a str,
    limit_bytes: Option<u64>,
}

impl Limit {
    pub(super) async fn run(self, client: &Client) -> Result<(), Failure> {
        let Self { name, size, remove, json } = self;
        if size.is_some() || remove {
            return print_written(&client.set_size_limit(&name, size).await?, json);
        }
        let limit_bytes = client.size_limit(&name).await?;
        let mut output = Output::stdout();
        match limit_bytes {
            _ if json => output.json(&LimitObject { keyspace: &name, limit_bytes })?,
            Some(bytes) => output.line(HumanBytes(bytes))?,
            None => output.line("no limit")?,
        }
        output.flush()
    }
}

/// The unit is required, because a forgotten one would empty the database.
fn parse_size(text: &str) -> Result<u64, &'static str> {
    const FORM: &str = "expected a number with a unit, such as 512MiB or 10GiB; --remove removes the limit";
    let size = text.parse::<ByteSize>().ok().filter(|_| text.ends_with(['B', 'b'])).ok_or(FORM)?;
    match size.as_u64() {
        0 => Err("a limit of 0 would evict every key; --remove removes the limit"),
        bytes if bytes >= i64::MAX as u64 => Err("the size is too large"),
        bytes => Ok(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_needs_a_unit_and_must_be_positive() {
        let sizes = ["10GiB", "1.50 MiB", "2gb", "7B"].map(parse_size);
        assert_eq!(sizes, [10 << 30, 3 << 19, 2_000_000_000, 7].map(Ok));
        for text in ["", "10", "GiB", "0GiB", "-1GiB", "5m", "1.2.3MB", "1e3B", "infB", "99999999999TiB", "1é"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }
}

//! `polyarch ranges`: the owners of a keyspace's keys.

use clap::{Args, Subcommand, ValueEnum};
use polyarch_client::{Client, KeyOrder, KeyRange, Owner, RangesView, RoutingPolicy};

use crate::commands::{announce, print_written};
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::json::ranges::{RangesObject, range_text};
use crate::terminal::{Output, escaped, warn};

/// Assign key ranges to members, so that their writes do not conflict.
#[derive(Debug, Subcommand)]
pub(crate) enum Ranges {
    /// Replace all ranges of a keyspace
    #[command(after_help = "\
A range is FIRST-LAST or FIRST..LAST, and both bounds are inclusive. Omit a bound for an open end, as in `..m` or `n..`. \
A byte range also includes the keys that begin with LAST, so `a-m` includes `mango`. A number can be written \
as 1,000,000, which implies --integer. Writes to keys in no range are rejected. With integer ranges, each owner takes its \
sequence ids from its ranges.

Pass --integer or --bytes, unless the bounds have letters or commas. Integer ranges allow only unsigned decimal \
numbers of 64 bits as keys. The order can change only from bytes to integers, and only while the keyspace is empty.

The command waits until every member has the change. If a member does not respond, the change stands and the exit status \
is 5. To change the owner of a range that is being written, use `polyarch ranges move`.

With --json: {\"gtid\", \"hlc\", \"token\"}; gtid and hlc are null if nothing changed.

Examples:
  polyarch ranges set orders 1-1,000,000=1 1,000,001-2,000,000=2 2,000,001-3,000,000=3
  polyarch ranges set users ..m=1 n..=2")]
    Set {
        /// Keyspace name or id
        keyspace: String,
        /// The ranges, each with the server id of its owner
        #[arg(required = true, value_name = "RANGE=ID", value_parser = parse_assignment)]
        ranges: Vec<(String, u32)>,
        #[command(flatten)]
        order: OrderArguments,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Show the ranges of a keyspace, their owners and the routing policy
    #[command(after_help = "\
The owner is a server id, `anyone` (every node writes these keys) or `nobody` (writes are rejected).

With --json: {\"keyspace\", \"order\", \"policy\", \"ranges\": [{\"range\", \"owner\", \"server_id\"}]}
\"owner\" is member, anyone or nobody. \"order\" is null until the first range is set.

Example:
  polyarch ranges list orders")]
    List {
        /// Keyspace name or id
        keyspace: String,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Give a range, or a part of one, to another member
    #[command(after_help = "\
The present owner hands the range over, so writes continue and none is lost or conflicts. No data is copied, because \
every member stores all keys.

If the old or the new owner is unreachable, the move is rejected without --force. Use the flag only in that case. \
Writes that the old owner has not replicated, or still accepts, can then conflict. Conditional writes resume when the \
old owner responds, or after `polyarch confirm --without ID` on the new one.

With --json: {\"gtid\", \"hlc\", \"token\"}; gtid and hlc are null if nothing changed.

Examples:
  polyarch ranges move orders 1-1000000 --to 2
  polyarch ranges move users n.. --to 1 --force")]
    Move {
        /// Keyspace name or id
        keyspace: String,
        /// The keys to move, as in `polyarch ranges set`
        #[arg(allow_hyphen_values = true)]
        range: String,
        /// The server id of the new owner
        #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u32).range(1..))]
        to: u32,
        /// Move the range without its present owner
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        order: OrderArguments,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Set what a node does with a write to another member's key
    #[command(after_help = "\
Under `prefer`, a write with a condition or an idempotency key still needs the owner, and a plain batch with keys of \
several owners is accepted. A write that another node than the owner accepts is misrouted, and `polyarch doctor` \
reports its conflicts.

If a node forwards a write before it has noticed the owner's failure, the outcome is unknown under every policy. An \
idempotency key makes the retry safe.

The command waits until every member has the change. If a member does not respond, the change stands and the exit status \
is 5.

With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch ranges policy orders prefer")]
    Policy {
        /// Keyspace name or id
        keyspace: String,
        /// The routing policy
        #[arg(value_enum)]
        policy: Policy,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Policy {
    /// Forward it; reject it if the owner is unreachable (the default)
    Route,
    /// Reject it with the owner's address
    Refuse,
    /// Forward it; accept it locally if the owner is unreachable, which can cause a conflict
    Prefer,
}

impl From<Policy> for RoutingPolicy {
    fn from(policy: Policy) -> Self {
        match policy {
            Policy::Route => Self::Route,
            Policy::Refuse => Self::Refuse,
            Policy::Prefer => Self::Prefer,
        }
    }
}

/// The order of a keyspace's ranges.
#[derive(Debug, Args)]
pub(crate) struct OrderArguments {
    /// Compare keys as unsigned decimal numbers; the order cannot change once the keyspace has keys
    #[arg(long, conflicts_with = "bytes")]
    integer: bool,
    /// Compare keys by their bytes [default for the first range, unless all bounds are numbers]
    #[arg(long)]
    bytes: bool,
}

impl OrderArguments {
    async fn resolve(&self, client: &Client, keyspace: &str, ranges: &[&str]) -> Result<KeyOrder, Failure> {
        if self.integer || self.bytes {
            return Ok(if self.integer { KeyOrder::Integer } else { KeyOrder::Bytes });
        }
        let are_numbers = ranges.iter().flat_map(|range| range.split(['-', '.'])).all(is_like_a_number);
        let has_commas = ranges.iter().any(|range| range.contains(','));
        let are_integers = ranges.iter().all(|range| KeyRange::parse(range, KeyOrder::Integer).is_ok());
        match client.ranges(keyspace).await?.order {
            // Only numbers have commas between thousands.
            _ if are_integers && has_commas => Ok(KeyOrder::Integer),
            Some(order) => Ok(order),
            None if are_numbers || are_integers => Err(Failure::usage(
                "the bounds can be numbers or bytes, and the order cannot change once the keyspace has keys; nothing was changed",
            )
            .hint("pass --integer (9 is before 10) or --bytes (10 is before 9)")),
            None => Ok(KeyOrder::Bytes),
        }
    }
}

/// Also true of an open bound, and of `10k` or `1M`.
fn is_like_a_number(bound: &str) -> bool {
    let digits = bound.strip_suffix(['k', 'K', 'M']).filter(|digits| !digits.is_empty()).unwrap_or(bound);
    digits.bytes().all(|byte| b"0123456789, ".contains(&byte))
}

fn parse_assignment(text: &str) -> Result<(String, u32), &'static str> {
    let (range, owner) = text.rsplit_once('=').ok_or("expected RANGE=ID, as in 1-1000=2")?;
    let owner = owner.parse().ok().filter(|server_id| *server_id > 0);
    Ok((range.to_owned(), owner.ok_or("the owner after `=` must be a server id, as in 1-1000=2")?))
}

fn parse_range(text: &str, order: KeyOrder) -> Result<KeyRange, Failure> {
    KeyRange::parse(text, order)
        .map_err(|error| Failure::usage(format_args!("range `{}`: {error}", escaped(text.as_bytes()))))
}

impl Ranges {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let session = connection.client.session();
            match self {
                Self::Set { keyspace, ranges, order, json } => {
                    let texts: Vec<&str> = ranges.iter().map(|(range, _)| range.as_str()).collect();
                    let order = order.resolve(&session, &keyspace, &texts).await?;
                    let ranges = ranges.iter().map(|(range, owner)| Ok((parse_range(range, order)?, *owner)));
                    let ranges = ranges.collect::<Result<Vec<_>, Failure>>()?;
                    let before = session.ranges(&keyspace).await;
                    let written = session.set_ranges(&keyspace, ranges).await?;
                    if let (Ok(before), Ok(after)) = (before, session.ranges(&keyspace).await) {
                        warn_of_omitted(&before, &after);
                    }
                    announce(&session, &written, json).await
                }
                Self::List { keyspace, json } => print_ranges(&keyspace, &session.ranges(&keyspace).await?, json),
                Self::Move { keyspace, range, to, force, order, json } => {
                    let range = parse_range(&range, order.resolve(&session, &keyspace, &[&range]).await?)?;
                    let written = match force {
                        true => session.force_move_range(&keyspace, range, to).await?,
                        false => session.move_range(&keyspace, range, to).await?,
                    };
                    // The old owner wrote the change. This read waits until the next command would see it at this node.
                    let _ = session.ranges(&keyspace).await;
                    print_written(&written, json)
                }
                Self::Policy { keyspace, policy, json } => {
                    announce(&session, &session.set_routing_policy(&keyspace, policy.into()).await?, json).await
                }
            }
        })
    }
}

/// It is easy to take `ranges set` for a command that adds a range.
fn warn_of_omitted(before: &RangesView, after: &RangesView) {
    let begins_in = |one: &KeyRange, other: &KeyRange| other.end().is_none_or(|end| one.start() < end);
    let mut omitted = Vec::new();
    for (old, owner) in before.ranges.iter().filter(|(_, owner)| matches!(owner, Owner::Server(_))) {
        let mut ownerless = after.ranges.iter().filter(|(_, owner)| *owner == Owner::Nobody);
        if ownerless.any(|(new, _)| new.order() == old.order() && begins_in(new, old) && begins_in(old, new)) {
            omitted.push(format!("{}={owner}", range_text(old)));
        }
    }
    if !omitted.is_empty() {
        warn(&format!(
            "the new ranges omit keys of {}, so writes of those keys are now rejected; `ranges set` replaces all ranges",
            omitted.join(" ")
        ));
    }
}

fn print_ranges(keyspace: &str, view: &RangesView, json: bool) -> Result<(), Failure> {
    let mut output = Output::stdout();
    if json {
        return output.json(&RangesObject::new(keyspace, view)).and_then(|()| output.flush());
    }
    let order = view.order.map(|order| format!(", order {}", order.as_str())).unwrap_or_default();
    output.line(format_args!("policy {}{order}", view.policy.as_str()))?;
    for (range, owner) in &view.ranges {
        output.line(format_args!("{}\t{owner}", range_text(range)))?;
    }
    if view.ranges.is_empty() {
        output.line(format_args!("all keys\t{}", Owner::Anyone))?;
    }
    output.flush()
}

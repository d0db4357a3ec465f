//! The text of each event, as it is logged and shown to operators.

use std::fmt;

use polyarch_crdt::{Dot, Origin};

use crate::api::conflict_rate::WriteCounts;
use crate::api::event::{Event, LostEpoch, SNAPSHOT_FAILURES_TOLD};
use crate::api::refusal::listed;
use crate::model::digest::of_all_buckets;

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Linked { server_id } => write!(f, "link to member {server_id} is up"),
            Self::Unlinked { server_id } => write!(f, "link to member {server_id} is down"),
            Self::Refused { server_id, reason } => write!(f, "refused member {server_id}: {reason}"),
            Self::Unreadable { server_id, reason } => {
                write!(f, "member {server_id} sends what this version does not know ({reason}); upgrade this node")
            }
            Self::EpochOpened { origin, predecessor: None } => {
                write!(f, "opened epoch {origin}, the first of this server")
            }
            Self::EpochOpened { origin, predecessor: Some(dot) } => write!(f, "opened epoch {origin} after {dot}"),
            Self::EpochClosed { origin, had, peer_has } => {
                write!(
                    f,
                    "closed epoch {origin}: this process has {had} of its write sets, a peer has {peer_has}; was this machine set back?"
                )
            }
            Self::Fork { dot, server_id } => {
                write!(f, "fork: member {server_id} holds another history up to {dot}; feed of that origin stopped")
            }
            Self::Poisoned { origin, reason } => write!(f, "feed of {origin} stopped: {reason}"),
            Self::DigestMismatch { server_id, ours, theirs } => {
                write!(
                    f,
                    "applied the same as member {server_id} but digests differ ({ours:032x} here, {theirs:032x} there); `polyarch diff {server_id}` lists what differs"
                )
            }
            Self::BucketsDiffer { server_id, buckets } => {
                let count = of_all_buckets(buckets.len());
                write!(f, "member {server_id} differs in {count} of the digest: {}", first_of(buckets))
            }
            Self::KeysDiffer { server_id, count: 0, is_all: true, .. } => {
                write!(
                    f,
                    "the records of the buckets in which member {server_id} differs are the same; the digest that one of the two keeps is wrong. Stop it and run `polyarch verify`"
                )
            }
            Self::KeysDiffer { server_id, keys, count, is_all } => {
                let keys: Vec<String> = keys.iter().map(ToString::to_string).collect();
                let rest = match is_all {
                    true => "",
                    false => "; there are more in those buckets than were compared",
                };
                let count_of = if *count == 1 { "1 key".to_owned() } else { format!("{count} keys") };
                write!(f, "member {server_id} holds {count_of} otherwise: {}{rest}", shortened(&keys, *count))
            }
            Self::RecordsAltered { buckets } => {
                write!(
                    f,
                    "this node's records are not those that it applied, in buckets {}: its disk altered them, or a bug did. Stop it and run `polyarch verify`",
                    first_of(buckets)
                )
            }
            Self::DigestsEqual { server_id } => {
                write!(f, "member {server_id}, which differed, is equal to this node again")
            }
            Self::Twin { server_id, addresses } => {
                write!(
                    f,
                    "two living processes have server id {server_id}, at {}; neither takes writes until one is stopped",
                    addresses.join(" and ")
                )
            }
            Self::MemberChanged { server_id, from: None, to } => write!(f, "member {server_id} is new, and {to}"),
            Self::MemberChanged { server_id, from: Some(from), to } => {
                write!(f, "member {server_id} was {from} and is {to}")
            }
            Self::ToldRemoved { by } => {
                write!(f, "member {by} says that this server was removed; it takes no writes until it rejoins")
            }
            Self::TopologyChanged { to } => write!(f, "the topology is {to}"),
            Self::TopologyLost { dot, topology } => {
                write!(
                    f,
                    "two topologies were set at the same time; {topology}, set by {dot}, lost. Set the one you want again"
                )
            }
            Self::RuleNotApplied { rule, members } => {
                write!(
                    f,
                    "merge rule `{rule}` is not applied: members {} have it not, or in another version; the fields show all values until every member runs the same program",
                    listed(members)
                )
            }
            Self::FieldRulesLost { dot, keyspace } => {
                write!(
                    f,
                    "two sets of merge rules were given to keyspace {keyspace} at the same time; those of {dot} lost. Set those that you want again"
                )
            }
            Self::RuleFailed { rule, reason } => {
                write!(f, "merge rule `{rule}` failed: {reason}. Mend the rule and raise its version")
            }
            Self::RuleApplied { rule } => write!(f, "merge rule `{rule}` is applied: all members have it"),
            Self::ManySiblings { keyspace, key } => {
                write!(
                    f,
                    "key {key:?} of keyspace {keyspace} has {} concurrent values in one field; do its writers pass on the context that they read? `polyarch explain` shows them",
                    crate::limits::SIBLINGS_TOLD
                )
            }
            Self::ConflictRate { keyspace, conflicts, writes, cause } => {
                let counts = WriteCounts { writes: *writes, conflicts: *conflicts, benign: 0 };
                write!(
                    f,
                    "within a minute {counts} of keyspace {keyspace} are in conflict; the likely cause: {cause}. `polyarch doctor` says what to do"
                )
            }
            Self::ConflictRateNormal { keyspace } => {
                write!(f, "writes of keyspace {keyspace} are no longer in conflict more often than they may be")
            }
            Self::NotFed { origin, server_id } => {
                write!(f, "member {server_id} can no longer feed {origin} from its log")
            }
            Self::SnapshotBegun { from } => {
                write!(f, "no member's log still has what this node lacks; fetching a snapshot from member {from}")
            }
            Self::SnapshotFailed { from, reason, failures } => {
                write!(f, "no snapshot from member {from}: {reason}; nothing was changed, and it is tried again")?;
                match *failures >= SNAPSHOT_FAILURES_TOLD {
                    true => {
                        write!(f, " ({failures} have failed; until one does not, this node lacks what others have)")
                    }
                    false => Ok(()),
                }
            }
            Self::SnapshotJoined { from, origins } => {
                let donor = from.map_or_else(String::new, |from| format!(" of member {from}"));
                write!(f, "joined a snapshot{donor}: there is more of {origins} origins now")
            }
            Self::LeftBehind { server_id } => {
                write!(f, "the log no longer reaches back to where member {server_id} is; it will be sent a snapshot")
            }
            Self::StampAhead { dot, hlc, ahead_ms } => {
                write!(f, "{dot} is stamped {hlc}, {ahead_ms} ms ahead of this clock")
            }
            Self::ClockOffset { server_id, offset_ms } => {
                write!(f, "the clock of member {server_id} is off by {offset_ms} ms")
            }
            Self::ClockAhead { ahead_ms, of } => {
                write!(
                    f,
                    "this node's clock is {} s ahead of those of members {}, a majority; it takes no writes until its clock is right",
                    ahead_ms / 1_000,
                    listed(of)
                )
            }
            Self::ClockRight => write!(f, "this node's clock is no longer ahead of a majority; it takes writes again"),
            Self::OwnStampsAhead { hlc, ahead_ms } => {
                write!(
                    f,
                    "this server stamped writes up to {hlc}, {} s ahead of its clock, and goes on from there until that time has come; \
                     was its clock wrong?",
                    ahead_ms / 1_000
                )
            }
            Self::FeedsRetried { origins } => {
                let origins: Vec<String> = origins.iter().map(Origin::to_string).collect();
                write!(f, "an operator lets stopped feeds go on: {}", origins.join(", "))
            }
            Self::OwnWritesLost { from, epochs } => {
                let lost: u64 = epochs.iter().map(|epoch| epoch.peer_has.saturating_sub(epoch.had)).sum();
                write!(f, "this server had lost {lost} of its own write sets, {}; ", OfEpochs(epochs))?;
                write!(f, "was it restored from an old image or backup, or started with an empty directory? ")?;
                write!(f, "They are being fetched from member {from}")
            }
            Self::OwnWritesRegained { write_sets, epochs } => {
                write!(
                    f,
                    "all {write_sets} of this server's own write sets that were lost, of {epochs} epochs, are here again"
                )
            }
            Self::SalvageApplied => f.write_str("all write sets that a repair had left waiting are applied"),
            Self::SalvageStuck { write_sets, first } => write!(
                f,
                "{write_sets} write sets that a repair had found follow on others that no linked member has: {}; they \
                 wait until one brings them, or `polyarch repair --abandon` writes them to a file",
                Listed(first)
            ),
            Self::SalvageUnreadable { reason } => write!(
                f,
                "the write sets that a repair had found cannot be read, and wait: {reason}; \
                 stop the node and run `polyarch repair --force`, which takes what is whole of them"
            ),
            Self::StorageFailed { reason } => write!(f, "storage failed, no more writes until a restart: {reason}"),
            Self::StateFailed { reason } => write!(f, "this node has to be restarted, or writes will stop: {reason}"),
            Self::DiskFull { reason } => {
                write!(f, "the disk is full, no more writes until there is room on it: {reason}")
            }
            Self::DiskHasRoom => f.write_str("the disk has room again; this node writes again"),
        }
    }
}

/// A server that was restarted often has many; a line names the first.
struct OfEpochs<'a>(&'a [LostEpoch]);

impl fmt::Display for OfEpochs<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, others @ ..] = self.0 else { return Ok(()) };
        write!(f, "of epoch {} those behind {} up to {}", first.origin, first.had, first.peer_has)?;
        match others.len() {
            0 => Ok(()),
            others => write!(f, ", and of {others} more epochs"),
        }
    }
}

/// A line names the first few.
struct Listed<'a>(&'a [Dot]);

impl fmt::Display for Listed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const NAMED_MAX: usize = 4;
        for (at, dot) in self.0.iter().take(NAMED_MAX).enumerate() {
            write!(f, "{}{dot}", if at == 0 { "" } else { ", " })?;
        }
        match self.0.len().saturating_sub(NAMED_MAX) {
            0 => Ok(()),
            others => write!(f, " and {others} more"),
        }
    }
}

/// The first few of many buckets.
fn first_of(buckets: &[u16]) -> String {
    const SHOWN: usize = 8;
    let shown: Vec<String> = buckets.iter().take(SHOWN).map(u16::to_string).collect();
    shortened(&shown, buckets.len() as u64)
}

/// What is shown of so many.
fn shortened(shown: &[String], count: u64) -> String {
    match count.saturating_sub(shown.len() as u64) {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

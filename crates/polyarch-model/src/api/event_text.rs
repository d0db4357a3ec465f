//! The text of each event, as it is logged and shown to operators.

use std::fmt;

use polyarch_crdt::{Dot, Origin};

use crate::api::conflict_rate::WriteCounts;
use crate::api::event::{Event, LostEpoch, SNAPSHOT_FAILURES_ALARM, TimeSource};
use crate::api::refusal::{listed, unconfirmed};
use crate::model::digest::of_all_buckets;
use crate::text::plural;

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UpgradeFinished => f.write_str("the upgrade is finished: all features are enabled"),
            Self::UpgradeUnfinished { missing, postponing } => {
                f.write_str("the upgrade is not finished after a day")?;
                if !missing.is_empty() {
                    write!(f, "; this release is not reported by {}", listed(missing))?;
                }
                if !postponing.is_empty() {
                    write!(f, "; `cluster.finish_upgrades` is false at {}", listed(postponing))?;
                }
                f.write_str(". See `polyarch upgrade status`")
            }
            Self::LeaderElected { server_id, term } => write!(f, "member {server_id} is the leader of term {term}"),
            Self::VotersChanged { voters } => write!(f, "the voters are now {}", listed(voters)),
            Self::NoQuorum { awaited } if awaited.is_empty() => f.write_str(
                "this node reaches no leader with a majority of the voters, so writes and default reads of certified \
                 keyspaces fail here",
            ),
            Self::NoQuorum { awaited } => write!(
                f,
                "this node has no quorum and waits for {}. Start what is stopped, or restore the links",
                listed(awaited)
            ),
            Self::VoterLagging { server_id } => {
                write!(f, "voter {server_id} is more than 10 s behind the leader, or does not respond")
            }
            Self::VoterDiskSlow { sync_ms } => write!(
                f,
                "the disk of this node's data directory is slow: a sync of the Raft log took {sync_ms} ms. The node \
                 hands over any leadership; check the disk"
            ),
            Self::VoterRestored { witness } => write!(
                f,
                "this voter's disk is older than member {witness} has seen it, so it was restored. It votes again once \
                 all other voters have responded"
            ),
            Self::VotersDiverged { voters } => write!(
                f,
                "the voters have committed two branches, because a disk was restored from an image. Certified requests \
                 fail until you start all members and run `polyarch certify voters {} --new-group`",
                voters.iter().map(u32::to_string).collect::<Vec<_>>().join(",")
            ),
            Self::VoterFailed { reason } => write!(f, "this node does not vote: {reason}"),
            Self::CertifiedStalled { reason } => write!(
                f,
                "certified data has made no progress for 10 s, because {reason}. Certified requests can fail; see \
                 `polyarch alarms --explain certified-stalled`"
            ),
            Self::WriteMalformed { reason } => write!(f, "{reason}. This is a bug in Polyarch; please report it"),
            Self::RevokedMachine { server_id, name, address, is_restricted } => write!(
                f,
                "a machine of {name} (member {server_id}) has dialled from {address} with a revoked key, and may have \
                 writes that no member has. To rescue them, stop any newer machine of that site, run `polyarch site \
                 {verb} {name} --replace`, and start the old machine with that invitation. `polyarch site abandon {name}` \
                 gives them up",
                verb = if *is_restricted { "invite" } else { "add" },
                name = name.escape_debug()
            ),
            Self::SiteRogue { server_id, address } => write!(
                f,
                "the restricted site {server_id} at {address} has sent writes of the root, which Polyarch never does. \
                 They were dropped. Its machine is probably in the wrong hands; run `polyarch site revoke`"
            ),
            Self::SiteCopied { server_id, name, addresses } => write!(
                f,
                "{name} (member {server_id}) has run on two machines, at {}, and one may have writes that no member \
                 has. Let the unwanted machine run for a minute without clients, stop it, and then run `polyarch site \
                 abandon {name}`",
                addresses.join(" and "),
                name = name.escape_debug()
            ),
            Self::CertifiedBranch { dot } => write!(
                f,
                "certified write set {dot} is concurrent with other certified write sets, because the voters lost \
                 committed transactions. Check the certified keyspaces with `polyarch conflicts list`"
            ),
            Self::CertificateExpiring { is_authority, days } => {
                write!(f, "{} expires within {}; replace it", certificate(*is_authority), plural(*days, "day"))
            }
            Self::CertificateExpired { is_authority } => {
                write!(f, "{} has expired, so new connections fail; replace it", certificate(*is_authority))
            }
            Self::GatewayCertificateExpiring { gateway, days } => {
                write!(
                    f,
                    "the certificate of the {gateway} gateway expires within {}; replace it",
                    plural(*days, "day")
                )
            }
            Self::GatewayCertificateExpired { gateway } => {
                write!(f, "the certificate of the {gateway} gateway has expired, so its clients reject it; replace it")
            }
            Self::PlacementClosed { placement, reason } => write!(f, "placement `{placement}` is closed: {reason}"),
            Self::JwtKeyUnknown => f.write_str(
                "logins fail, because this node has no key with the key id (`kid`) of their JWTs; if the issuer has a \
                 new key, update the file that `http.jwt.jwks` names",
            ),
            Self::LoginLimited { login, share } => write!(
                f,
                "`{}` exceeds its share of {share}, so some of its requests are rejected; see `polyarch user top`",
                login.escape_debug()
            ),
            Self::IndexDropped { keyspace, paths } => write!(
                f,
                "index `{}` of keyspace `{keyspace}` exceeds the memory limit and is dropped on this node, so its queries \
                 scan. Raise `indexes.memory_mib` and restart the node, or remove the index",
                paths.join(" ").escape_debug()
            ),
            Self::CertificateRevoked => f.write_str(
                "this node's certificate is revoked, so other members reject it; install one with a new key",
            ),
            Self::UserChanged { name, change } => write!(f, "user `{name}`: {change}"),
            Self::KeyRevoked { key_sha256, holder } if holder.is_empty() => write!(f, "key {key_sha256} is revoked"),
            Self::KeyRevoked { key_sha256, holder } => write!(f, "key {key_sha256} of {holder} is revoked"),
            Self::Reloaded { what } => write!(f, "reloaded {what}"),
            Self::ReloadFailed { reason } => {
                write!(f, "a reload failed, and the previous certificates, keys or roles stay in use: {reason}")
            }
            Self::Confirmed => f.write_str("this node is confirmed"),
            Self::Unconfirmed { missing } => f.write_str(&unconfirmed("this node", missing)),
            Self::MemberExcused { server_id } => {
                write!(f, "an operator excused member {server_id} from confirming this process")
            }
            Self::Quiesced { keyspace, for_ms } => {
                write!(
                    f,
                    "writes to {} are paused for at most {} s",
                    scope(keyspace.as_deref()),
                    for_ms.div_ceil(1_000)
                )
            }
            Self::Released { keyspace } => write!(f, "a quiesce of {} was released", scope(keyspace.as_deref())),
            Self::KeyspaceDropped { keyspace } => write!(f, "keyspace `{keyspace}` was dropped or truncated"),
            Self::LateWrite { keyspace, dot } => write!(
                f,
                "member {} wrote to keyspace `{keyspace}` ({dot}) before it learned that the keyspace was dropped or \
                 truncated. Such writes are deleted with the keyspace",
                dot.origin.server_id
            ),
            Self::CreationDropped { keyspace, dot } => write!(
                f,
                "member {} created, renamed or altered keyspace `{keyspace}` ({dot}) concurrently with its drop or \
                 truncation, so `{keyspace}` and its writes are dropped too",
                dot.origin.server_id
            ),
            Self::CreationRenamed { keyspace, name, dot } => write!(
                f,
                "member {} created keyspace `{keyspace}` ({dot}) while another member created and renamed it, so its \
                 writes are now in `{name}`",
                dot.origin.server_id
            ),
            Self::RangesLost { keyspace, dot } => write!(
                f,
                "a change of the ranges or the policy of keyspace `{keyspace}` ({dot}) was concurrent with another, and \
                 may not hold. Check `polyarch ranges list {keyspace}`, and set them again"
            ),
            Self::NameShared { name, hidden } => write!(
                f,
                "two keyspaces are named `{name}`, and {hidden} can be reached only by its id. Give it another name with \
                 `polyarch keyspace rename {hidden} NEW`, or copy its data with `export` and `import` and then drop it"
            ),
            Self::Linked { server_id } => write!(f, "link to member {server_id} is up"),
            Self::Unlinked { server_id } => write!(f, "link to member {server_id} is down"),
            Self::Refused { server_id, reason } => write!(f, "rejected member {server_id}: {reason}"),
            Self::Unreadable { server_id, reason } => {
                write!(
                    f,
                    "member {server_id} sent a message that this version does not support ({reason}); upgrade this \
                     node"
                )
            }
            Self::EpochOpened { origin, predecessor: None } => {
                write!(f, "opened epoch {origin}, the first of this server")
            }
            Self::EpochOpened { origin, predecessor: Some(dot) } => write!(f, "opened epoch {origin} after {dot}"),
            Self::EpochClosed { origin, had, peer_has } => {
                write!(
                    f,
                    "closed epoch {origin}: this process has {had} of its write sets, but a peer has {peer_has}; \
                     this machine may have been rolled back"
                )
            }
            Self::Fork { dot, server_id } => {
                write!(
                    f,
                    "fork: member {server_id} has a different branch up to {dot}; the feed of that origin is \
                     quarantined"
                )
            }
            Self::Poisoned { origin, reason } => write!(f, "the feed of {origin} is quarantined: {reason}"),
            Self::DigestMismatch { server_id, ours, theirs } => {
                write!(
                    f,
                    "this node and member {server_id} applied the same write sets, but their digests differ \
                     ({ours:032x} here, {theirs:032x} there); `polyarch diff {server_id}` lists the differences"
                )
            }
            Self::BucketsDiffer { server_id, buckets } => {
                let count = of_all_buckets(buckets.len());
                write!(f, "member {server_id} differs in {count} of the digest: {}", first_of(buckets))
            }
            Self::KeysDiffer { server_id, count: 0, is_all: true, .. } => {
                write!(
                    f,
                    "the digest of member {server_id} differs, but the records in those buckets are equal, so the \
                     digest of one of the two nodes is wrong. Stop each node and run `polyarch verify`"
                )
            }
            Self::KeysDiffer { server_id, keys, count, is_all } => {
                let keys: Vec<String> = keys.iter().map(ToString::to_string).collect();
                let rest = match is_all {
                    true => "",
                    false => "; not all keys in those buckets were compared",
                };
                let count_of = if *count == 1 { "1 key".to_owned() } else { format!("{count} keys") };
                write!(f, "member {server_id} differs in {count_of}: {}{rest}", shortened(&keys, *count))
            }
            Self::RecordsAltered { buckets } => {
                write!(
                    f,
                    "this node's records in buckets {} do not match the write sets that it applied, because of \
                     disk corruption or a bug. Stop the node and run `polyarch verify`",
                    first_of(buckets)
                )
            }
            Self::DigestsEqual { server_id } => {
                write!(f, "the digest of member {server_id} matches this node's again")
            }
            Self::Twin { server_id, addresses } => {
                write!(
                    f,
                    "two running processes have server id {server_id}, at {}; both accept only plain writes until one is stopped",
                    addresses.join(" and ")
                )
            }
            Self::MemberChanged { server_id, from: None, to } => write!(f, "new member {server_id} is {to}"),
            Self::MemberChanged { server_id, from: Some(from), to } => {
                write!(f, "member {server_id} changed from {from} to {to}")
            }
            Self::ToldRemoved { by } => {
                write!(f, "member {by} reports that this server was removed; this node rejects writes until it rejoins")
            }
            Self::TopologyChanged { to } => write!(f, "the topology is {to}"),
            Self::TopologyLost { dot, topology } => {
                write!(
                    f,
                    "two topologies were set concurrently, and {topology}, set by {dot}, lost. Set the intended \
                     topology again"
                )
            }
            Self::RuleNotApplied { rule, members } => {
                write!(
                    f,
                    "merge rule `{rule}` is disabled: it is missing or has a different version on {}. Reads return \
                     the latest of the conflicting values until every member runs the same version of the rule",
                    listed(members)
                )
            }
            Self::FieldRulesLost { dot, keyspace } => {
                write!(
                    f,
                    "the merge rules of keyspace {keyspace} were set twice concurrently, and the rules set by \
                     {dot} lost. Set the intended rules again"
                )
            }
            Self::DeclarationLost { keyspace, change } => {
                write!(
                    f,
                    "keyspace {keyspace} was changed twice concurrently: {} applies, and {} by {} lost. Repeat the \
                     intended change",
                    change.kept, change.lost, change.dot
                )
            }
            Self::RuleDefinitionLost { dot, rule } => {
                write!(
                    f,
                    "merge rule `{rule}` was defined twice concurrently, and the definition by {dot} lost. Define \
                     the intended rule again"
                )
            }
            Self::RuleFailed { rule, reason } => {
                write!(f, "merge rule `{rule}` failed: {reason}. The conflict stays open. Fix the rule")
            }
            Self::RuleApplied { rule } => write!(f, "merge rule `{rule}` is enabled: all members have it"),
            Self::ManySiblings { keyspace, key } => {
                write!(
                    f,
                    "key {key:?} of keyspace {keyspace} has {} concurrent values in one field. Check that its \
                     writers pass the context of their reads; `polyarch explain` shows the values",
                    crate::limits::SIBLINGS_WARNING
                )
            }
            Self::ConflictRate { keyspace, conflicts, writes, cause } => {
                let counts = WriteCounts { writes: *writes, conflicts: *conflicts, benign: 0 };
                write!(
                    f,
                    "{counts} to keyspace {keyspace} conflicted within a minute; likely cause: {cause}. Run \
                     `polyarch doctor` for the remedy"
                )
            }
            Self::ConflictRateNormal { keyspace } => {
                write!(f, "the conflict rate of keyspace {keyspace} is below the alarm threshold again")
            }
            Self::NotFed { origin, server_id } => {
                write!(f, "member {server_id} can no longer replicate {origin} from its log")
            }
            Self::SnapshotBegun { from } => {
                write!(
                    f,
                    "the write sets that this node is missing are no longer in any member's log, or do not fit \
                     on its disk; fetching a snapshot from member {from}"
                )
            }
            Self::SnapshotFailed { from, reason, failures } => {
                write!(
                    f,
                    "the snapshot from member {from} failed: {reason}; nothing was changed, and the node will retry"
                )?;
                match *failures >= SNAPSHOT_FAILURES_ALARM {
                    true => {
                        write!(f, " ({failures} attempts have failed; this node is missing data until one succeeds)")
                    }
                    false => Ok(()),
                }
            }
            Self::SnapshotJoined { from, origins } => {
                let donor = from.map_or_else(String::new, |from| format!(" from member {from}"));
                write!(
                    f,
                    "merged a snapshot{donor} with new write sets of {origins}",
                    origins = plural(origins, "origin")
                )
            }
            Self::BackupGap { .. } => f.write_str(
                "the log no longer reaches back to the last backup of this node, so it cannot send an increment to it",
            ),
            Self::LeftBehind { server_id } => {
                write!(
                    f,
                    "the log no longer contains the write sets that member {server_id} is missing; that member \
                     will need a snapshot"
                )
            }
            Self::StampAhead { dot, hlc, ahead_ms } => {
                write!(f, "{dot} has timestamp {hlc}, {ahead_ms} ms ahead of this node's clock")
            }
            Self::ClockOffset { server_id, offset_ms } => {
                let relation = if *offset_ms < 0 { "earlier" } else { "later" };
                let difference_ms = offset_ms.unsigned_abs();
                write!(
                    f,
                    "the clocks of this node and member {server_id} differ: its time is {difference_ms} ms {relation}"
                )
            }
            Self::ClockAhead { ahead_ms, of } => {
                write!(
                    f,
                    "this node's clock has jumped, and is {} s ahead of a majority ({}); the node rejects certified \
                     writes until the clocks agree",
                    ahead_ms / 1_000,
                    listed(of)
                )
            }
            Self::ClockRight => {
                write!(f, "this node's clock is no longer ahead of a majority")
            }
            Self::OwnStampsAhead { hlc, ahead_ms } => {
                write!(
                    f,
                    "this server issued timestamps up to {hlc}, {} s ahead of its clock, so its writes can win against \
                     later ones; if this stays when the clock is correct, run `polyarch node reset-timestamps SERVER_ID`",
                    ahead_ms / 1_000
                )
            }
            Self::CertificateNotYetValid => write!(
                f,
                "this node's certificate is not valid yet by its clock, so new connections fail; set the clock"
            ),
            Self::AddressMissing { setting, address } => write!(
                f,
                "`{setting}` is {address}, which this host does not have now, so nothing connects there; \
                 restore the address, or change the setting and restart"
            ),
            Self::RelayPaused { reason } => write!(f, "other members replicate around this node, because {reason}"),
            Self::RelayResumed => write!(f, "this node relays the writes of other members again"),
            Self::ClockBehind { behind_ms, source: Some(TimeSource::Member) } => write!(
                f,
                "this node's clock is {} s behind, so the node uses the time of another member; set the clock",
                behind_ms / 1_000
            ),
            Self::ClockBehind { behind_ms, source: Some(TimeSource::MonotonicClock) } => write!(
                f,
                "this node's clock was set back by {} s, so the node continues from the earlier time; check the clock",
                behind_ms / 1_000
            ),
            Self::ClockBehind { behind_ms, source: None } => write!(
                f,
                "this node's clock is {} s behind its own last write, so it is wrong now or was wrong then; \
                 the node rejects lifetimes until the clock is set or a member supplies the time",
                behind_ms / 1_000
            ),
            Self::DeadlinesExtended { keys, step_ms } => write!(
                f,
                "the time has moved forward by {} s, and so have the deadlines of {}",
                step_ms / 1_000,
                plural(*keys, "key")
            ),
            Self::ControlLost { keyspace, setting, dot } => {
                write!(
                    f,
                    "the {setting} of keyspace {keyspace} was set twice concurrently, and the setting by {dot} lost. \
                     Apply the intended schema again"
                )
            }
            Self::HistoryStopped { keyspace } => {
                write!(
                    f,
                    "writes to keyspace {keyspace} get no entries, because its history keyspace was concurrently \
                     dropped, renamed or reused. Run `polyarch keyspace history {keyspace} --into NAME`"
                )
            }
            Self::FeedsRetried { origins } => {
                let origins: Vec<String> = origins.iter().map(Origin::to_string).collect();
                write!(f, "an operator resumed quarantined feeds: {}", origins.join(", "))
            }
            Self::OwnWritesLost { from, epochs } => {
                let lost: u64 = epochs.iter().map(|epoch| epoch.peer_has.saturating_sub(epoch.had)).sum();
                write!(f, "this server lost {lost} of its own write sets ({}); ", OfEpochs(epochs))?;
                write!(
                    f,
                    "it may have been restored from an old image or backup, or started with an empty directory. "
                )?;
                write!(f, "Fetching the write sets from member {from}")
            }
            Self::OwnWritesRegained { write_sets, epochs } => {
                write!(
                    f,
                    "recovered all of this server's own lost writes: {write_sets} of {epochs}",
                    write_sets = plural(write_sets, "write set"),
                    epochs = plural(epochs, "epoch")
                )
            }
            Self::SalvageApplied => f.write_str("all write sets recovered by a repair are applied"),
            Self::SalvageStuck { write_sets, first } => write!(
                f,
                "cannot apply {write_sets} recovered by a repair, because no linked member has the dependencies: \
                 {}. The node serves no data meanwhile. Connect a member that has them, or run `polyarch repair \
                 --abandon` to move the waiting write sets to a file",
                Listed(first),
                write_sets = plural(write_sets, "write set")
            ),
            Self::SalvageUnreadable { reason } => write!(
                f,
                "the write sets recovered by a repair cannot be read: {reason}; stop the node and run `polyarch \
                 repair --force`, which keeps the intact ones"
            ),
            Self::StorageFailed { reason } => {
                write!(f, "storage failed, and this node rejects writes until it is restarted: {reason}")
            }
            Self::StateDamaged { reason, remedy } => write!(f, "{reason}. {remedy}"),
            Self::StateFailed { reason } => {
                write!(f, "the state store failed; restart this node, or writes will stop: {reason}")
            }
            Self::StateConverted => {
                write!(f, "converted the state store from sled to fjall, because its data was outgrowing the memory")
            }
            Self::ConversionFailed { reason } => {
                write!(
                    f,
                    "this node may run out of memory, because it cannot convert its state store to fjall: {reason}"
                )
            }
            Self::MemoryLow { used_bytes, limit_bytes } => write!(
                f,
                "this node uses {} MiB of the {} MiB of memory available to it. Add memory, or shrink Redis \
                 collections that exceed `redis.index_mib`. Since sled keeps its data in memory, you can also stop \
                 such a node and run `polyarch storage convert --config FILE --to fjall`",
                used_bytes >> 20,
                limit_bytes >> 20
            ),
            Self::DatabaseOverLimit { keyspace, bytes, limit_bytes } => write!(
                f,
                "the Redis database `{keyspace}` has been above its size limit of {limit_bytes} bytes for a minute or \
                 more, and has {bytes} bytes. Write less, raise the limit, or end a quiesce"
            ),
            Self::SlowScript { server_id, script, user } => write!(
                f,
                "the Redis script {script} of user `{user}` holds up node {server_id}, whose writes wait for it. \
                 `SCRIPT KILL` at any node ends it"
            ),
            Self::RedisLimit { limit, keyspace, key, reason } => {
                write!(
                    f,
                    "a request for key '{key}' of `{keyspace}` was rejected at the Redis limit `{limit}`: {reason}"
                )
            }
            Self::DiskFull { reason } => {
                write!(f, "the disk is full, and this node rejects writes until space is freed: {reason}")
            }
            Self::DiskLow { needed_bytes, free_bytes } => write!(
                f,
                "the disk has no space for a copy of the state store: {} MiB are free, and {} MiB are needed. If the \
                 disk fills up, deletes may not free it. Enlarge the file system",
                free_bytes >> 20,
                needed_bytes.div_ceil(1 << 20)
            ),
            Self::DiskHasRoom => f.write_str("disk space is available again; this node accepts writes"),
        }
    }
}

fn certificate(is_authority: bool) -> &'static str {
    if is_authority { "the certificate of this node's CA" } else { "this node's certificate" }
}

fn scope(keyspace: Option<&str>) -> String {
    keyspace.map_or_else(|| "all keyspaces".to_owned(), |name| format!("keyspace `{name}`"))
}

/// A server that was restarted often has many epochs, so a line names only the first.
struct OfEpochs<'a>(&'a [LostEpoch]);

impl fmt::Display for OfEpochs<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, others @ ..] = self.0 else { return Ok(()) };
        write!(f, "epoch {}, after {} up to {}", first.origin, first.had, first.peer_has)?;
        match others.len() {
            0 => Ok(()),
            others => write!(f, ", and {others}", others = plural(others, "more epoch")),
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

/// The text of a list that may be truncated.
fn shortened(shown: &[String], count: u64) -> String {
    match count.saturating_sub(shown.len() as u64) {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

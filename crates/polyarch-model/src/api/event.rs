//! Events and alarms that a node reports to its operator.

use polyarch_crdt::{Dot, Hlc, Origin};

use crate::api::conflict_rate::ConflictCause;
use crate::cluster::catalog::MemberStatus;
use crate::cluster::topology::Topology;
use crate::model::keyspace::KeyspaceId;
use crate::replication::digest_diff::DifferingKey;

/// Something an operator may want to know.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A member's link is up.
    Linked {
        /// The member.
        server_id: u32,
    },
    /// A member's link is lost.
    Unlinked {
        /// The member.
        server_id: u32,
    },
    /// A member was refused.
    Refused {
        /// The member.
        server_id: u32,
        /// Why.
        reason: String,
    },
    /// Alarm: a member sends what this version does not know. Its links are closed, and it is left
    /// alone for 10 s each time. Told once for each process of a member.
    Unreadable {
        /// The member.
        server_id: u32,
        /// What it is.
        reason: String,
    },
    /// This server opened an epoch.
    EpochOpened {
        /// The new origin.
        origin: Origin,
        /// The last write set of its epoch before.
        predecessor: Option<Dot>,
    },
    /// A peer held more of this process's epoch than the process itself: it was set back. The
    /// epoch is closed and the peer's write sets are taken in.
    EpochClosed {
        /// The epoch.
        origin: Origin,
        /// The last write set this process has of it.
        had: u64,
        /// What the peer has.
        peer_has: u64,
    },
    /// Alarm: two members hold different histories of one origin. Its feed is stopped.
    Fork {
        /// The last write set whose chain differs.
        dot: Dot,
        /// The member with the other history.
        server_id: u32,
    },
    /// Alarm: a write set cannot be read here. Its origin's feed is stopped, the others go on.
    Poisoned {
        /// The origin.
        origin: Origin,
        /// Why.
        reason: String,
    },
    /// Alarm: equal applied-sets, different digests: a bug or a damaged disk.
    DigestMismatch {
        /// The member.
        server_id: u32,
        /// The digest here.
        ours: u128,
        /// The digest there.
        theirs: u128,
    },
    /// Alarm: the buckets of the digest in which a member differs. Told again when there are others.
    BucketsDiffer {
        /// The member.
        server_id: u32,
        /// All buckets in which the two differ, in order.
        buckets: Vec<u16>,
    },
    /// Alarm: the keys that a member holds otherwise, of the first buckets that differ.
    KeysDiffer {
        /// The member.
        server_id: u32,
        /// The first of them, in order.
        keys: Vec<DifferingKey>,
        /// How many there are in all.
        count: u64,
        /// Whether all keys of those buckets were compared; there may be too many.
        is_all: bool,
    },
    /// Alarm: this node's records are not those that its digest was kept up with: its own disk, or a
    /// bug here.
    RecordsAltered {
        /// The buckets that they do not add up to.
        buckets: Vec<u16>,
    },
    /// A member that differed is equal again.
    DigestsEqual {
        /// The member.
        server_id: u32,
    },
    /// Alarm: two living processes have one server id. Neither takes writes until one is gone.
    Twin {
        /// The server id.
        server_id: u32,
        /// Where they were seen.
        addresses: Vec<String>,
    },
    /// A member's status changed.
    MemberChanged {
        /// The member.
        server_id: u32,
        /// What it was; `None` for a new one.
        from: Option<MemberStatus>,
        /// What it is.
        to: MemberStatus,
    },
    /// Alarm: a member says that this server was removed. It takes no writes while that is so.
    ToldRemoved {
        /// The member that says so.
        by: u32,
    },
    /// The topology changed.
    TopologyChanged {
        /// What it is.
        to: Topology,
    },
    /// Alarm: two topologies were set at the same time. All members use the one of the later
    /// stamp; this one lost.
    TopologyLost {
        /// The write set that set it.
        dot: Dot,
        /// What it wanted.
        topology: Topology,
    },
    /// Alarm: a merge rule that a keyspace names is not applied, for these members' programs have it not, or in another
    /// version. The fields show their siblings until all have the same.
    RuleNotApplied {
        /// The rule.
        rule: String,
        /// The members.
        members: Vec<u32>,
    },
    /// Alarm: merge rules were set for a keyspace at two masters at the same time, and these lost.
    FieldRulesLost {
        /// The write set that set them.
        dot: Dot,
        /// The keyspace.
        keyspace: String,
    },
    /// Alarm: a stored or custom merge rule failed.
    RuleFailed {
        /// The rule.
        rule: String,
        /// What it did.
        reason: String,
    },
    /// A merge rule is applied again.
    RuleApplied {
        /// The rule.
        rule: String,
    },
    /// Alarm: a field has [`SIBLINGS_WARNING`](crate::limits::SIBLINGS_WARNING) siblings.
    ManySiblings {
        /// The keyspace.
        keyspace: String,
        /// The key, as far as it is text.
        key: String,
    },
    /// Alarm: of the writes of a keyspace within a minute more are in conflict than may be
    /// (`ReplicaConfig::conflicts_per_million_max`).
    ConflictRate {
        /// What requests call the keyspace.
        keyspace: String,
        /// How many are in conflict.
        conflicts: u64,
        /// How many there are.
        writes: u64,
        /// The likely cause.
        cause: ConflictCause,
    },
    /// That is over: for a whole minute there were no more than may be.
    ConflictRateNormal {
        /// What requests call the keyspace.
        keyspace: String,
    },
    /// A member's log no longer reaches back far enough, or cannot be read, for an origin.
    NotFed {
        /// The origin.
        origin: Origin,
        /// The member.
        server_id: u32,
    },
    /// A snapshot is fetched: what this node lacks no member's log still has.
    SnapshotBegun {
        /// The donor.
        from: u32,
    },
    /// A snapshot could not be fetched or joined; nothing was changed, and it is tried again. An alarm
    /// once, when so many failed in a row that it is no matter of a link or a donor that is gone.
    SnapshotFailed {
        /// The donor.
        from: u32,
        /// Why.
        reason: String,
        /// How many have failed since one was joined, this one among them.
        failures: u32,
    },
    /// A snapshot was joined with what this node had.
    SnapshotJoined {
        /// The donor, if this process fetched it.
        from: Option<u32>,
        /// Of how many origins there is more now.
        origins: usize,
    },
    /// Alarm: the bounds of the log are reached, and what a member is not known to have was removed.
    LeftBehind {
        /// The member.
        server_id: u32,
    },
    /// Alarm: a stamp lies absurdly far ahead; the write set was applied, its stamp not merged.
    StampAhead {
        /// The write set.
        dot: Dot,
        /// Its stamp.
        hlc: Hlc,
        /// How far ahead, in milliseconds.
        ahead_ms: u64,
    },
    /// Alarm: a member's wall clock differs by more than `clock_offset_max_ms`.
    ClockOffset {
        /// The member.
        server_id: u32,
        /// Its clock less ours, in milliseconds.
        offset_ms: i64,
    },
    /// Alarm: this node's wall clock is far ahead of those of a majority of the members. It takes no
    /// writes while that is so.
    ClockAhead {
        /// By this much at least, in milliseconds.
        ahead_ms: u64,
        /// Of these members, in order.
        of: Vec<u32>,
    },
    /// That is over.
    ClockRight,
    /// Alarm: an earlier process of this server stamped writes far ahead of the present time. So does
    /// this one, for a server's stamps only rise.
    OwnStampsAhead {
        /// The greatest of them.
        hlc: Hlc,
        /// How far ahead, in milliseconds.
        ahead_ms: u64,
    },
    /// An operator let stopped feeds go on.
    FeedsRetried {
        /// Of these origins.
        origins: Vec<Origin>,
    },
    /// Alarm: a member has write sets that this server wrote in earlier processes and no longer has:
    /// it runs on an old image or backup of its disk, or on an empty one. They are fetched.
    OwnWritesLost {
        /// The member.
        from: u32,
        /// At least one.
        epochs: Vec<LostEpoch>,
    },
    /// All that this server had lost of its own, as far as members showed, is durably here again.
    OwnWritesRegained {
        /// How many write sets, since the process began.
        write_sets: u64,
        /// Of how many epochs.
        epochs: u64,
    },
    /// All write sets that a repair had left waiting have their place.
    SalvageApplied,
    /// Alarm: write sets that a repair left waiting follow on others which no linked member has.
    SalvageStuck {
        /// How many wait.
        write_sets: u64,
        /// The first of each origin that cannot be applied, in order.
        first: Vec<Dot>,
    },
    /// Alarm: the write sets that a repair left waiting cannot be read. The node goes on without them.
    SalvageUnreadable {
        /// Why.
        reason: String,
    },
    /// Alarm: the disk failed; this node writes no more until it is restarted.
    StorageFailed {
        /// What the disk said.
        reason: String,
    },
    /// Alarm: the state takes no more checkpoints until the node is restarted. Writes go on until memory is full, or one is
    /// of a record that cannot be read.
    StateFailed {
        /// What failed.
        reason: String,
    },
    /// Alarm: the disk has no room. This node writes nothing until it has.
    DiskFull {
        /// What the disk said.
        reason: String,
    },
    /// The disk has room again; this node writes again.
    DiskHasRoom,
    /// Alarm: the node's certificate, or a CA certificate that it depends on, expires soon.
    CertificateExpiring {
        /// Whether it is a CA certificate.
        is_authority: bool,
        /// The remaining days, rounded up.
        days: u64,
    },
    /// Alarm: the node's certificate, or a CA certificate that it depends on, has expired.
    CertificateExpired {
        /// Whether it is a CA certificate.
        is_authority: bool,
    },
    /// Alarm: the node's own certificate is revoked.
    CertificateRevoked,
    /// An operator revoked a key.
    KeyRevoked {
        /// The key's hash, in hexadecimal.
        key_sha256: String,
        /// The identity in its certificate; empty if it is unknown.
        holder: String,
    },
    /// A user was added, changed or removed.
    UserChanged {
        /// The user's name.
        name: String,
        /// What happened.
        change: String,
    },
    /// The node has reloaded files.
    Reloaded {
        /// What it has reloaded.
        what: String,
    },
    /// Alarm: files cannot be reloaded. The previous certificates or roles stay in use.
    ReloadFailed {
        /// The file and its problem.
        reason: String,
    },
    /// The cluster's upgrade is finished.
    UpgradeFinished,
    /// This process is confirmed.
    Confirmed,
    /// Alarm: a request was rejected because this process is not confirmed.
    Unconfirmed {
        /// The members that have not responded.
        missing: Vec<u32>,
    },
    /// An operator made this process stop waiting for a member's confirmation.
    MemberExcused {
        /// The member.
        server_id: u32,
    },
    /// Client writes are paused.
    Quiesced {
        /// The keyspace, or `None` for all.
        keyspace: Option<String>,
        /// The time limit, in milliseconds from now.
        for_ms: u64,
    },
    /// A quiesce was released before its time limit.
    Released {
        /// The keyspace, or `None` for all.
        keyspace: Option<String>,
    },
    /// A keyspace was dropped or truncated.
    KeyspaceDropped {
        /// Its name.
        keyspace: String,
    },
    /// Alarm: a member wrote to a keyspace before it learned of its drop. Reported once per keyspace and process.
    LateWrite {
        /// The name that the keyspace had.
        keyspace: String,
        /// The first such write.
        dot: Dot,
    },
    /// Alarm: a member created, renamed or altered a keyspace concurrently with its drop, and the drop won.
    CreationDropped {
        /// The name that the member gave it.
        keyspace: String,
        /// The member's write.
        dot: Dot,
    },
    /// Alarm: a member created a keyspace concurrently with its renaming, so its writes are under the new name.
    CreationRenamed {
        /// The name that the member gave it.
        keyspace: String,
        /// The name that it has now.
        name: String,
        /// The creation.
        dot: Dot,
    },
    /// Alarm: ranges or a routing policy were set concurrently, and this setting lost.
    RangesLost {
        /// The keyspace.
        keyspace: String,
        /// The write set that lost.
        dot: Dot,
    },
    /// Alarm: two keyspaces have the same name.
    NameShared {
        /// The name.
        name: String,
        /// The keyspace that can be reached only by its id.
        hidden: KeyspaceId,
    },
    /// The Raft group has a new leader.
    LeaderElected {
        /// The leader.
        server_id: u32,
        /// Its Raft term.
        term: u64,
    },
    /// The Raft group has other voters.
    VotersChanged {
        /// The voters, in order.
        voters: Vec<u32>,
    },
    /// Alarm: this node has been without a leader for some time.
    NoQuorum {
        /// The members that this node waits for.
        awaited: Vec<u32>,
    },
    /// Alarm: a voter is behind this leader, or does not respond.
    VoterLagging {
        /// The voter.
        server_id: u32,
    },
    /// Alarm: the syncs of this voter's Raft log are slow.
    VoterDiskSlow {
        /// The duration of a sync, in milliseconds.
        sync_ms: u64,
    },
    /// Alarm: this voter's disk is older than a member has seen it.
    VoterRestored {
        /// That member.
        witness: u32,
    },
    /// Alarm: the voters have committed two histories. Certified requests fail until a new group starts.
    VotersDiverged {
        /// The last voters.
        voters: Vec<u32>,
    },
    /// Alarm: an error has stopped this node's voter.
    VoterFailed {
        /// The error.
        reason: String,
    },
    /// Alarm: a certified write set is concurrent with others, because a group lost committed transactions.
    CertifiedBranch {
        /// The first such write set of its origin.
        dot: Dot,
    },
    /// Alarm: a node with the sled backend uses most of the memory that is available to it.
    MemoryLow {
        /// The memory that the process uses.
        used_bytes: u64,
        /// The most that it can get.
        limit_bytes: u64,
    },
    /// Alarm: a gateway's own certificate expires soon.
    GatewayCertificateExpiring {
        /// `redis` or `http`.
        gateway: String,
        /// The remaining days, rounded up.
        days: u64,
    },
    /// Alarm: a gateway's own certificate has expired.
    GatewayCertificateExpired {
        /// `redis` or `http`.
        gateway: String,
    },
    /// Alarm: a Redis database stays above its size limit.
    DatabaseOverLimit {
        /// The keyspace.
        keyspace: String,
        /// Its size at the last measurement.
        bytes: u64,
        /// Its limit.
        limit_bytes: u64,
    },
    /// Alarm: a Redis request was rejected at a limit.
    RedisLimit {
        /// The limit's label in the metrics.
        limit: &'static str,
        /// The database.
        keyspace: String,
        /// The start of the key that the limit concerns, escaped. Empty if the request names none.
        key: String,
        /// The error that the client got.
        reason: String,
    },
    /// Alarm: the node does not serve a placement that it stores or should store.
    PlacementClosed {
        /// The name.
        placement: String,
        /// The cause.
        reason: String,
    },
    /// Alarm: the state store is damaged, or was damaged and its replacement is not checked yet.
    StateDamaged {
        /// The damage.
        reason: String,
        /// What the node does about it, or why it does nothing.
        remedy: String,
    },
    /// Alarm: a merge rule was defined on two nodes concurrently, and this definition lost.
    RuleDefinitionLost {
        /// The write set that defined it.
        dot: Dot,
        /// The rule.
        rule: String,
    },
}

/// How much of an epoch of its own a server had lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LostEpoch {
    /// The epoch.
    pub origin: Origin,
    /// The last write set of it that is here; 0 for none.
    pub had: u64,
    /// The last one that the member has.
    pub peer_has: u64,
}

/// The failure of a snapshot that is an alarm.
pub const SNAPSHOT_FAILURES_ALARM: u32 = 6;

impl Event {
    /// What it is called, for ever: scripts go by it, and each alarm has a section of this name in
    /// `docs/operations/alarms.md`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Linked { .. } => "linked",
            Self::Unlinked { .. } => "unlinked",
            Self::Refused { .. } => "refused",
            Self::Unreadable { .. } => "unreadable",
            Self::EpochOpened { .. } => "epoch-opened",
            Self::EpochClosed { .. } => "epoch-closed",
            Self::Fork { .. } => "fork",
            Self::Poisoned { .. } => "poisoned",
            Self::DigestMismatch { .. } => "digest-mismatch",
            Self::BucketsDiffer { .. } => "buckets-differ",
            Self::KeysDiffer { .. } => "keys-differ",
            Self::RecordsAltered { .. } => "records-altered",
            Self::DigestsEqual { .. } => "digests-equal",
            Self::Twin { .. } => "twin",
            Self::MemberChanged { .. } => "member-changed",
            Self::ToldRemoved { .. } => "told-removed",
            Self::TopologyChanged { .. } => "topology-changed",
            Self::TopologyLost { .. } => "topology-lost",
            Self::RuleNotApplied { .. } => "rule-not-applied",
            Self::FieldRulesLost { .. } => "field-rules-lost",
            Self::RuleDefinitionLost { .. } => "rule-definition-lost",
            Self::RuleFailed { .. } => "rule-failed",
            Self::RuleApplied { .. } => "rule-applied",
            Self::ManySiblings { .. } => "many-siblings",
            Self::ConflictRate { .. } => "conflict-rate",
            Self::ConflictRateNormal { .. } => "conflict-rate-normal",
            Self::NotFed { .. } => "not-fed",
            Self::SnapshotBegun { .. } => "snapshot-begun",
            Self::SnapshotFailed { .. } => "snapshot-failed",
            Self::SnapshotJoined { .. } => "snapshot-joined",
            Self::LeftBehind { .. } => "left-behind",
            Self::StampAhead { .. } => "stamp-ahead",
            Self::ClockOffset { .. } => "clock-offset",
            Self::ClockAhead { .. } => "clock-ahead",
            Self::ClockRight => "clock-right",
            Self::OwnStampsAhead { .. } => "own-stamps-ahead",
            Self::FeedsRetried { .. } => "feeds-retried",
            Self::OwnWritesLost { .. } => "own-writes-lost",
            Self::OwnWritesRegained { .. } => "own-writes-regained",
            Self::SalvageApplied => "salvage-applied",
            Self::SalvageStuck { .. } => "salvage-stuck",
            Self::SalvageUnreadable { .. } => "salvage-unreadable",
            Self::StorageFailed { .. } => "storage-failed",
            Self::StateFailed { .. } => "state-failed",
            Self::StateDamaged { .. } => "state-damaged",
            Self::MemoryLow { .. } => "memory-low",
            Self::DatabaseOverLimit { .. } => "database-over-limit",
            Self::RedisLimit { .. } => "redis-limit",
            Self::PlacementClosed { .. } => "placement-closed",
            Self::DiskFull { .. } => "disk-full",
            Self::DiskHasRoom => "disk-has-room",
            Self::CertificateExpiring { .. } | Self::GatewayCertificateExpiring { .. } => "certificate-expiring",
            Self::CertificateExpired { .. } | Self::GatewayCertificateExpired { .. } => "certificate-expired",
            Self::CertificateRevoked => "certificate-revoked",
            Self::KeyRevoked { .. } => "key-revoked",
            Self::UserChanged { .. } => "user-changed",
            Self::Reloaded { .. } => "reloaded",
            Self::ReloadFailed { .. } => "reload-failed",
            Self::UpgradeFinished => "upgrade-finished",
            Self::Confirmed => "confirmed",
            Self::Unconfirmed { .. } => "unconfirmed",
            Self::MemberExcused { .. } => "member-excused",
            Self::Quiesced { .. } => "quiesced",
            Self::Released { .. } => "released",
            Self::KeyspaceDropped { .. } => "keyspace-dropped",
            Self::LateWrite { .. } => "late-write",
            Self::CreationDropped { .. } => "creation-dropped",
            Self::CreationRenamed { .. } => "creation-renamed",
            Self::RangesLost { .. } => "ranges-lost",
            Self::NameShared { .. } => "keyspace-name-shared",
            Self::LeaderElected { .. } => "leader-elected",
            Self::VotersChanged { .. } => "voters-changed",
            Self::NoQuorum { .. } => "no-quorum",
            Self::VoterLagging { .. } => "voter-lagging",
            Self::VoterDiskSlow { .. } => "voter-disk-slow",
            Self::VoterRestored { .. } => "voter-restored",
            Self::VotersDiverged { .. } => "voters-diverged",
            Self::VoterFailed { .. } => "voter-failed",
            Self::CertifiedBranch { .. } => "certified-branch",
        }
    }

    /// Whether someone should be woken.
    pub fn is_alarm(&self) -> bool {
        if let Self::SnapshotFailed { failures, .. } = self {
            return *failures == SNAPSHOT_FAILURES_ALARM;
        }
        !matches!(
            self,
            Self::Linked { .. }
                | Self::Unlinked { .. }
                | Self::EpochOpened { .. }
                | Self::MemberChanged { .. }
                | Self::TopologyChanged { .. }
                | Self::RuleApplied { .. }
                | Self::ConflictRateNormal { .. }
                | Self::NotFed { .. }
                | Self::DigestsEqual { .. }
                | Self::SnapshotBegun { .. }
                | Self::SnapshotJoined { .. }
                | Self::SalvageApplied
                | Self::DiskHasRoom
                | Self::FeedsRetried { .. }
                | Self::ClockRight
                | Self::KeyRevoked { .. }
                | Self::UserChanged { .. }
                | Self::Reloaded { .. }
                | Self::UpgradeFinished
                | Self::Confirmed
                | Self::MemberExcused { .. }
                | Self::Quiesced { .. }
                | Self::Released { .. }
                | Self::KeyspaceDropped { .. }
                | Self::LeaderElected { .. }
                | Self::VotersChanged { .. }
                | Self::OwnWritesRegained { .. }
        )
    }
}

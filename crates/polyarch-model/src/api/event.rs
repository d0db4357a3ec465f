//! Events and alarms that a node reports to its operator.

use polyarch_crdt::{Dot, Hlc, Origin};

use crate::api::conflict_rate::ConflictCause;
use crate::cluster::catalog::MemberStatus;
use crate::cluster::topology::Topology;
use crate::model::keyspace::KeyspaceId;
use crate::replication::digest_diff::DifferingKey;

/// What supplies the time to a node whose wall clock is behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeSource {
    /// The linked members.
    Member,
    /// The time before the wall clock was set back, and the monotonic clock since then.
    MonotonicClock,
}

/// An entry of a node's event log.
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
    /// A member was rejected.
    Refused {
        /// The member.
        server_id: u32,
        /// The cause.
        reason: String,
    },
    /// Alarm: a member sends data that this version cannot decode. Each time, its links are closed and it is ignored
    /// for 10 s. Reported once for each process of a member.
    Unreadable {
        /// The member.
        server_id: u32,
        /// The data that cannot be decoded.
        reason: String,
    },
    /// This server opened an epoch.
    EpochOpened {
        /// The new origin.
        origin: Origin,
        /// The last write set of its previous epoch.
        predecessor: Option<Dot>,
    },
    /// A peer has more write sets of this process's epoch than the process has, so the process was rolled back. The
    /// epoch is closed, and the peer's write sets are applied.
    EpochClosed {
        /// The epoch.
        origin: Origin,
        /// The last write set of the epoch on this node.
        had: u64,
        /// The last write set of the epoch on the peer.
        peer_has: u64,
    },
    /// Alarm: two members have different histories of one origin. The origin's feed is quarantined.
    Fork {
        /// The last write set whose chain differs.
        dot: Dot,
        /// The member with the other history.
        server_id: u32,
    },
    /// Alarm: this node cannot read a write set. The feed of its origin is quarantined, and other feeds continue.
    Poisoned {
        /// The origin.
        origin: Origin,
        /// The cause.
        reason: String,
    },
    /// Alarm: a member has an equal applied-set but a different digest. The cause is a bug or a damaged disk.
    DigestMismatch {
        /// The member.
        server_id: u32,
        /// This node's digest.
        ours: u128,
        /// The member's digest.
        theirs: u128,
    },
    /// Alarm: the buckets of the digest in which a member differs. Reported again when the buckets change.
    BucketsDiffer {
        /// The member.
        server_id: u32,
        /// All buckets in which the two differ, in order.
        buckets: Vec<u16>,
    },
    /// Alarm: the keys in which a member differs, within the first buckets that differ.
    KeysDiffer {
        /// The member.
        server_id: u32,
        /// The first such keys, in order.
        keys: Vec<DifferingKey>,
        /// The number of such keys.
        count: u64,
        /// Whether all keys of those buckets were compared. False if the buckets have too many keys.
        is_all: bool,
    },
    /// Alarm: this node's records do not match its own digest. The cause is its disk or a bug.
    RecordsAltered {
        /// The buckets that do not match.
        buckets: Vec<u16>,
    },
    /// A member that differed is equal again.
    DigestsEqual {
        /// The member.
        server_id: u32,
    },
    /// Alarm: two running processes have the same server id. Both accept only plain writes until one of them stops.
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
        /// The previous status; `None` for a new member.
        from: Option<MemberStatus>,
        /// The new status.
        to: MemberStatus,
    },
    /// Alarm: a member reports that this server was removed. The node rejects writes while the alarm is active.
    ToldRemoved {
        /// The member that reports the removal.
        by: u32,
    },
    /// The topology changed.
    TopologyChanged {
        /// The new topology.
        to: Topology,
    },
    /// Alarm: two topologies were set concurrently, and this one lost. All members use the topology with the later HLC
    /// timestamp.
    TopologyLost {
        /// The write set that set it.
        dot: Dot,
        /// The topology that lost.
        topology: Topology,
    },
    /// Alarm: a merge rule of a keyspace is disabled, because it is missing or has a different version on some members.
    /// Reads return all conflicting values until every member has the same version.
    RuleNotApplied {
        /// The rule.
        rule: String,
        /// The members.
        members: Vec<u32>,
    },
    /// Alarm: the merge rules of a keyspace were set on two nodes concurrently, and this setting lost.
    FieldRulesLost {
        /// The write set that set them.
        dot: Dot,
        /// The keyspace.
        keyspace: String,
    },
    /// Alarm: a type, a form or a merge rule was changed on two nodes concurrently, and one change lost.
    DeclarationLost {
        /// The keyspace.
        keyspace: String,
        /// Both changes.
        change: Box<crate::cluster::catalog::LostChange>,
    },
    /// Alarm: a stored or custom merge rule failed.
    RuleFailed {
        /// The rule.
        rule: String,
        /// The cause.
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
        /// The key, converted to text.
        key: String,
    },
    /// Alarm: within a minute, the share of conflicting writes in a keyspace exceeded
    /// `ReplicaConfig::conflicts_per_million_max`.
    ConflictRate {
        /// The keyspace, as requests name it.
        keyspace: String,
        /// The number of conflicting writes.
        conflicts: u64,
        /// The number of all writes.
        writes: u64,
        /// The likely cause.
        cause: ConflictCause,
    },
    /// The conflict rate of a keyspace has been within its limit for a full minute.
    ConflictRateNormal {
        /// The keyspace, as requests name it.
        keyspace: String,
    },
    /// A member cannot send the write sets of an origin, because its log is pruned or cannot be read.
    NotFed {
        /// The origin.
        origin: Origin,
        /// The member.
        server_id: u32,
    },
    /// This node fetches a snapshot, because its missing write sets are in no member's log.
    SnapshotBegun {
        /// The donor.
        from: u32,
    },
    /// A snapshot could not be fetched or merged. Nothing was changed, and the node tries again. The event is an alarm
    /// once, when there are more consecutive failures than a lost link or donor explains.
    SnapshotFailed {
        /// The donor.
        from: u32,
        /// The cause.
        reason: String,
        /// The number of failures since the last merged snapshot, including this failure.
        failures: u32,
    },
    /// A snapshot was merged into this node's data.
    SnapshotJoined {
        /// The donor, if this process fetched it.
        from: Option<u32>,
        /// The number of origins that gained write sets.
        origins: usize,
    },
    /// Alarm: the log reached its retention limit, and write sets that a member may be missing were pruned.
    LeftBehind {
        /// The member.
        server_id: u32,
    },
    /// The log no longer reaches back to the last backup that this node sent. An alarm if that was an increment.
    BackupGap {
        /// Whether that backup was an increment.
        is_increment: bool,
    },
    /// Alarm: an HLC timestamp is far in the future. The write set was applied, but did not advance the clock.
    StampAhead {
        /// The write set.
        dot: Dot,
        /// Its HLC timestamp.
        hlc: Hlc,
        /// How far ahead, in milliseconds.
        ahead_ms: u64,
    },
    /// Alarm: a member's wall clock differs by more than `clock_offset_max_ms`.
    ClockOffset {
        /// The member.
        server_id: u32,
        /// Its clock minus this node's clock, in milliseconds.
        offset_ms: i64,
    },
    /// Alarm: this node's wall clock has jumped far ahead of the clocks of a majority of the members. The node rejects
    /// certified writes.
    ClockAhead {
        /// The minimum offset, in milliseconds.
        ahead_ms: u64,
        /// The members whose clocks are behind, in order.
        of: Vec<u32>,
    },
    /// This node's wall clock is no longer far ahead.
    ClockRight,
    /// Alarm: this server's HLC timestamps are ahead of its clock. They only increase, until an operator resets them.
    OwnStampsAhead {
        /// The greatest such timestamp.
        hlc: Hlc,
        /// How far ahead, in milliseconds.
        ahead_ms: u64,
    },
    /// Alarm: by the node's clock, its certificate or a CA certificate that it depends on is not valid yet.
    CertificateNotYetValid,
    /// Alarm: the host does not have an address on which the node is configured to listen.
    AddressMissing {
        /// The setting.
        setting: &'static str,
        /// Its value.
        address: String,
    },
    /// This node asks the other members to replicate around it.
    RelayPaused {
        /// The cause.
        reason: &'static str,
    },
    /// This node has its place in the topology again.
    RelayResumed,
    /// Alarm: this node's wall clock is far behind its own last timestamp.
    ClockBehind {
        /// How far, in milliseconds.
        behind_ms: u64,
        /// What the node uses instead. Without any, it has lost the time.
        source: Option<TimeSource>,
    },
    /// The deadlines that release 0.8 had set by a clock that was behind were extended.
    DeadlinesExtended {
        /// The number of keys.
        keys: u64,
        /// How far, in milliseconds.
        step_ms: u64,
    },
    /// Alarm: a guard or the setting of a history lost against a concurrent one.
    ControlLost {
        /// The keyspace.
        keyspace: String,
        /// The setting.
        setting: String,
        /// The write set that lost.
        dot: Dot,
    },
    /// Alarm: the writes of a keyspace get no entries, because a concurrent change has taken its history keyspace.
    HistoryStopped {
        /// The keyspace.
        keyspace: String,
    },
    /// An operator resumed quarantined feeds.
    FeedsRetried {
        /// The origins of the feeds.
        origins: Vec<Origin>,
    },
    /// Alarm: a member has write sets that this server wrote in earlier processes and has lost, because it runs on an
    /// old disk image, a backup or an empty disk. The node fetches them.
    OwnWritesLost {
        /// The member.
        from: u32,
        /// The affected epochs; at least one.
        epochs: Vec<LostEpoch>,
    },
    /// All lost own writes that members reported are recovered and durable.
    OwnWritesRegained {
        /// The number of write sets recovered since the process started.
        write_sets: u64,
        /// The number of their epochs.
        epochs: u64,
    },
    /// All write sets that a repair recovered are applied.
    SalvageApplied,
    /// Alarm: write sets that a repair recovered depend on write sets that no linked member has.
    SalvageStuck {
        /// The number of waiting write sets.
        write_sets: u64,
        /// The first of each origin that cannot be applied, in order.
        first: Vec<Dot>,
    },
    /// Alarm: the write sets that a repair recovered cannot be read. The node continues without them.
    SalvageUnreadable {
        /// The cause.
        reason: String,
    },
    /// Alarm: the disk failed. This node rejects writes until it is restarted.
    StorageFailed {
        /// The disk's error.
        reason: String,
    },
    /// Alarm: the state store accepts no checkpoints until the node is restarted. Writes continue until the memory is
    /// full, or until a write needs a record that cannot be read.
    StateFailed {
        /// The cause.
        reason: String,
    },
    /// Alarm: the disk is full. This node writes nothing until there is disk space.
    DiskFull {
        /// The disk's error.
        reason: String,
    },
    /// The disk has space again, and writes resume.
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
    /// Alarm: files cannot be reloaded. The previous certificates, keys or roles stay in use.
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
    /// Alarm: a node that an earlier release has filled has no disk space for a copy of its state store.
    DiskLow {
        /// The space that should be free.
        needed_bytes: u64,
        /// The space that is free.
        free_bytes: u64,
    },
    /// Alarm: the node has dropped an index, because its indexes exceeded their memory limit.
    IndexDropped {
        /// The keyspace.
        keyspace: String,
        /// The paths of the index.
        paths: Vec<String>,
    },
    /// Alarm: a Redis script runs for so long that it holds up a node.
    SlowScript {
        /// The node that runs it.
        server_id: u32,
        /// Its SHA-1.
        script: String,
        /// The user that has sent it, escaped. Empty if that is unknown.
        user: String,
    },
    /// The node has converted its state store from sled to fjall, because its data was outgrowing its memory.
    StateConverted,
    /// Alarm: the node should convert its state store to fjall, and cannot.
    ConversionFailed {
        /// The cause, and the remedy.
        reason: String,
    },
    /// Alarm: the node has rejected requests of a login within the last minute, because they exceeded its share.
    LoginLimited {
        /// Its name.
        login: String,
        /// What it has used up.
        share: String,
    },
    /// Alarm: the node has recently rejected a JWT that names the configured issuer, because it has no key with its id.
    JwtKeyUnknown,
    /// Alarm: the voters have a leader, but certified data has made no progress on this node for some time.
    CertifiedStalled {
        /// What the node waits for.
        reason: String,
    },
    /// Alarm: this node has made a write set that other nodes could not read, and has discarded it.
    WriteMalformed {
        /// The error.
        reason: String,
    },
    /// Alarm: a machine has dialled with a revoked key, and may have writes that no member has.
    RevokedMachine {
        /// The server id in its certificate.
        server_id: u32,
        /// The name of that site.
        name: String,
        /// The address of its first dial.
        address: String,
        /// Whether the site is restricted.
        is_restricted: bool,
    },
    /// Alarm: a restricted site has sent write sets of the root. They were dropped, and its link was closed.
    SiteRogue {
        /// Its server id.
        server_id: u32,
        /// The address of the link.
        address: String,
    },
    /// Alarm: a site has run on two machines, and one may have writes that no member has.
    SiteCopied {
        /// Its server id.
        server_id: u32,
        /// Its name.
        name: String,
        /// The addresses of the machines.
        addresses: Vec<String>,
    },
    /// Alarm: this node has run its release for a day, and the cluster's upgrade is not finished.
    UpgradeUnfinished {
        /// The members and restricted sites that have not reported this release.
        missing: Vec<u32>,
        /// The members that have `cluster.finish_upgrades = false`.
        postponing: Vec<u32>,
    },
}

/// The write sets that a server has lost of one of its own epochs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LostEpoch {
    /// The epoch.
    pub origin: Origin,
    /// The last write set of the epoch on this node; 0 for none.
    pub had: u64,
    /// The last write set of the epoch on the member.
    pub peer_has: u64,
}

/// The number of consecutive snapshot failures that raises an alarm.
pub const SNAPSHOT_FAILURES_ALARM: u32 = 6;

impl Event {
    /// The event's name. It never changes, because scripts depend on it. Each alarm has a section with this name in
    /// `docs/reference/alarms.md`.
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
            Self::FieldRulesLost { .. } | Self::DeclarationLost { .. } => "field-rules-lost",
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
            Self::BackupGap { .. } => "backup-gap",
            Self::StampAhead { .. } => "stamp-ahead",
            Self::ClockOffset { .. } => "clock-offset",
            Self::ClockAhead { .. } => "clock-ahead",
            Self::ClockRight => "clock-right",
            Self::OwnStampsAhead { .. } => "own-stamps-ahead",
            Self::CertificateNotYetValid => "certificate-not-yet-valid",
            Self::AddressMissing { .. } => "address-missing",
            Self::RelayPaused { .. } => "relay-paused",
            Self::RelayResumed => "relay-resumed",
            Self::ClockBehind { .. } => "clock-behind",
            Self::DeadlinesExtended { .. } => "deadlines-extended",
            Self::ControlLost { .. } => "control-lost",
            Self::HistoryStopped { .. } => "history-stopped",
            Self::FeedsRetried { .. } => "feeds-retried",
            Self::OwnWritesLost { .. } => "own-writes-lost",
            Self::OwnWritesRegained { .. } => "own-writes-regained",
            Self::SalvageApplied => "salvage-applied",
            Self::SalvageStuck { .. } => "salvage-stuck",
            Self::SalvageUnreadable { .. } => "salvage-unreadable",
            Self::StorageFailed { .. } => "storage-failed",
            Self::StateFailed { .. } => "state-failed",
            Self::StateDamaged { .. } => "state-damaged",
            Self::StateConverted => "state-converted",
            Self::ConversionFailed { .. } => "conversion-failed",
            Self::MemoryLow { .. } => "memory-low",
            Self::DatabaseOverLimit { .. } => "database-over-limit",
            Self::RedisLimit { .. } => "redis-limit",
            Self::PlacementClosed { .. } => "placement-closed",
            Self::LoginLimited { .. } => "login-limited",
            Self::JwtKeyUnknown => "jwt-key-unknown",
            Self::IndexDropped { .. } => "index-dropped",
            Self::SlowScript { .. } => "slow-script",
            Self::DiskFull { .. } => "disk-full",
            Self::DiskLow { .. } => "disk-low",
            Self::DiskHasRoom => "disk-has-room",
            Self::CertificateExpiring { .. } | Self::GatewayCertificateExpiring { .. } => "certificate-expiring",
            Self::CertificateExpired { .. } | Self::GatewayCertificateExpired { .. } => "certificate-expired",
            Self::CertificateRevoked => "certificate-revoked",
            Self::KeyRevoked { .. } => "key-revoked",
            Self::UserChanged { .. } => "user-changed",
            Self::Reloaded { .. } => "reloaded",
            Self::ReloadFailed { .. } => "reload-failed",
            Self::UpgradeFinished => "upgrade-finished",
            Self::UpgradeUnfinished { .. } => "upgrade-unfinished",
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
            Self::CertifiedStalled { .. } => "certified-stalled",
            Self::WriteMalformed { .. } => "write-malformed",
            Self::RevokedMachine { .. } => "revoked-machine",
            Self::SiteRogue { .. } => "site-rogue",
            Self::SiteCopied { .. } => "site-copied",
        }
    }

    /// Whether the event needs an operator's attention.
    pub fn is_alarm(&self) -> bool {
        if let Self::SnapshotFailed { failures, .. } = self {
            return *failures == SNAPSHOT_FAILURES_ALARM;
        }
        if let Self::BackupGap { is_increment } = self {
            return *is_increment;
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
                | Self::StateConverted
                | Self::FeedsRetried { .. }
                | Self::ClockRight
                | Self::DeadlinesExtended { .. }
                | Self::RelayResumed
                | Self::RelayPaused { .. }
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

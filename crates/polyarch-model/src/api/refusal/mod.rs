//! The errors with which a node rejects a request.

pub mod causes;
mod class;
mod text;

use bytes::Bytes;
use polyarch_crdt::{Dot, Origin};
use polyarch_redis::CommandError;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::api::query_fault::QueryFault;
use crate::api::report::ReportError;
use crate::cluster::catalog::{KeyspaceKind, MemberStatus};
use crate::codec;
use crate::ledger::review::Claim;
use crate::text::plural;
use causes::{
    ContentsError, IdempotencyError, MemberObstacle, OwnerError, RedisWatchError, RequestError, RuleError,
    SupersedeError,
};
pub use class::{RefusalKind, RefusalOutcome, RetryAdvice};
use text::{current, echoed, exhausted, no_quorum, not_held, not_local, without_link};
pub(crate) use text::{listed, unconfirmed};

/// The reason that a node rejected a request. Nothing was written, unless [`Refusal::outcome`] states otherwise.
/// Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// No keyspace has this name or id.
    #[error(
        "keyspace `{}` does not exist on this node; create it with `polyarch keyspace create`, or wait until its \
         creation has replicated here",
        echoed(.0)
    )]
    UnknownKeyspace(String),
    /// A keyspace with this name already exists.
    #[error("keyspace `{0}` already exists")]
    KeyspaceExists(String),
    /// The keyspace name is invalid.
    #[error(
        "`{}` is not a valid keyspace name: use 1 to 128 letters, digits, `_`, `-` and `.`, starting with a letter",
        echoed(.0)
    )]
    KeyspaceName(String),
    /// The key is too long.
    #[error("key is {len} bytes, the limit is {max}")]
    KeyTooLong {
        /// The key's length, in bytes.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// The key is empty.
    #[error("a key must not be empty")]
    KeyEmpty,
    /// The value is too long.
    #[error("value is {len} bytes, the limit is {max}; store a reference instead")]
    ValueTooLong {
        /// The value's length, in bytes.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// An atomic write has too many changes.
    #[error("{len} changes in one write, the limit is {max}; split it")]
    TooManyChanges {
        /// The number of changes.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// An atomic write is too large.
    #[error("write is {len} bytes, the limit is {max}; split it")]
    WriteTooLong {
        /// The write's size, in bytes.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// One write changes a key twice.
    #[error("a write can change each key only once")]
    DuplicateKey,
    /// The context cannot be used.
    #[error("{0}")]
    Context(SupersedeError),
    /// The key has too many siblings.
    #[error(
        "this key already has {}, the limit is {max}; write with the context of a read to resolve them, or \
         with `replace` to discard them. If many users overwrite the key, use a keyspace of kind `lww`",
        plural(siblings, "sibling")
    )]
    TooManySiblings {
        /// The number of siblings.
        siblings: u64,
        /// The limit.
        max: u64,
    },
    /// The node has not yet received the data of the cluster that it is joining. Retryable.
    #[error(
        "this node has not yet received its cluster's data, and rejects reads, writes and logins until it has. Retry, or \
         use another node. If no other node has the data, restore a backup, or give up a placement with `polyarch placement \
         erase --force`"
    )]
    NotJoined,
    /// A write or sync of the log failed, and the node rejects writes until it is restarted. The outcome of *this*
    /// write is unknown.
    #[error(
        "storage failed on this node ({0}); the outcome of this write is unknown. Restart the node, then read \
         before you write again"
    )]
    StorageFailed(String),
    /// The node has not applied everything that the session has seen.
    #[error("this node is behind the session by {missing}; retry, or use another node")]
    Behind {
        /// The missing GTIDs.
        missing: String,
    },
    /// The session token is invalid.
    #[error("invalid session token; start a new session")]
    Token,
    /// The client does not have the required role or grant.
    #[error("`{name}` is not permitted to {verb}{}", text::forbidden(placement.as_deref()))]
    Forbidden {
        /// The client's name.
        name: String,
        /// The operation that was denied.
        verb: String,
        /// The placement of the login, if the keyspace is in the root instead.
        placement: Option<String>,
    },
    /// No such member.
    #[error("member {0} is unknown to this node, or is this node itself")]
    UnknownMember(u32),
    /// The node is stopping.
    #[error("this node is stopping; use another node")]
    Stopping,
    /// The request is invalid, or this version does not support it.
    #[error("invalid or unsupported request: {0}")]
    Malformed(RequestError),
    /// A record cannot be read from this node's disk.
    #[error("this node cannot read the record: {0}")]
    Unreadable(String),
    /// The node's storage failed before this request arrived.
    #[error(
        "this node's storage failed ({0}), and it rejects writes until it is restarted; nothing was written. Use \
         another node"
    )]
    WritesStopped(String),
    /// A write would make the siblings of a key too large, or they do not fit in a response.
    #[error(
        "this record's siblings total {len} bytes, the limit is {max}; write with the context of a read to resolve \
         them, or with `replace` to discard them"
    )]
    RecordTooLong {
        /// The record's size, in bytes.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// The member's status does not allow writes. A member that is removed, or is down and has no link, also rejects reads.
    #[error(
        "this member is {0} and rejects writes; use another node, or readmit this one by running `polyarch node \
         rejoin` against another member{more}",
        more = without_link(*.0)
    )]
    MemberIs(MemberStatus),
    /// Another running process has this server id.
    #[error(
        "two running processes have this server id, at {}; both accept only plain writes until one is stopped",
        addresses.join(" and ")
    )]
    Twin {
        /// The addresses at which a member saw the two processes.
        addresses: Vec<String>,
    },
    /// The change is not valid for the member's status.
    #[error("member {server_id} is {status}: {instead}")]
    MemberChange {
        /// The member.
        server_id: u32,
        /// The member's status.
        status: MemberStatus,
        /// The remedy.
        instead: MemberObstacle,
    },
    /// The topology is not valid for this cluster.
    #[error("{0}")]
    Topology(String),
    /// The node's disk is full. The node accepts writes again automatically once space is freed.
    #[error(
        "this node's disk is full ({reason}); nothing was written. Use another node, or free disk space on this one"
    )]
    DiskFull {
        /// The I/O error.
        reason: String,
    },
    /// The feed of this origin is not quarantined.
    #[error("the feed of {0} is not quarantined on this node; `polyarch quarantine list` shows the quarantined feeds")]
    NotPaused(Origin),
    /// The node's wall clock is too far ahead to issue timestamps.
    #[error(
        "this node's clock is {} s ahead of a majority ({}), so the node rejects certified writes. Correct the \
         clocks that are wrong, or use another node",
        ahead_ms / 1_000,
        listed(of)
    )]
    ClockAhead {
        /// A lower bound on the offset, in milliseconds.
        ahead_ms: u64,
        /// The members whose clocks are behind, in order.
        of: Vec<u32>,
    },
    /// The keyspace's kind does not support the operation.
    #[error(
        "{action} is not valid for keyspace `{keyspace}` of kind `{}`, which accepts {}",
        kind.as_str(),
        kind.takes()
    )]
    WrongKind {
        /// The keyspace.
        keyspace: String,
        /// The keyspace's kind.
        kind: KeyspaceKind,
        /// The requested operation.
        action: String,
    },
    /// The document or document edit is invalid.
    #[error("{0}")]
    Document(ContentsError),
    /// A set element is too long.
    #[error("the element and its key total {len} bytes, the limit is {max}")]
    ElementTooLong {
        /// The combined length of the element and the set's key, in bytes.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// The value is not valid for a counter.
    #[error("`{0}` is not an integer, or its magnitude exceeds 2^126")]
    NotANumber(String),
    /// A merge rule fails the rule check.
    #[error("{0}")]
    Unlawful(String),
    /// The keyspace's merge rules are invalid.
    #[error("{0}")]
    FieldRules(RuleError),
    /// A scanned record does not fit in a frame.
    #[error(
        "the siblings of record `{}` total {len} bytes, the frame limit is {max}; write the key with the context \
         of an earlier read or with `replace`, and scan again",
        key.escape_ascii()
    )]
    RecordOfScanTooLong {
        /// The record's key.
        key: Bytes,
        /// The record's size, in bytes.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// Another reviewer has claimed the conflicts of this key.
    #[error("{} has claimed this key; take over the claim with `polyarch conflicts claim --take-over`", .0.by)]
    Claimed(Claim),
    /// The feature is disabled until every member supports it.
    #[error(
        "{feature} is not available until the cluster's upgrade is finished. `polyarch upgrade status` shows who is missing"
    )]
    UpgradeNotFinished {
        /// What was requested.
        feature: String,
    },
    /// A membership barrier did not complete in time.
    #[error(
        "{} did not respond in time: unreachable, far behind, or of an older release. Check `polyarch status --all`; remove a member that is gone for good with `polyarch node remove --force`",
        listed(missing)
    )]
    MembersMissing {
        /// The members, in order.
        missing: Vec<u32>,
    },
    /// Since its start, this process has not been able to rule out that its disk is an old image. Retryable.
    #[error("{}", unconfirmed(&format!("member {server_id}"), missing))]
    Unconfirmed {
        /// The member that is not confirmed: the node itself, or the owner of the keys.
        server_id: u32,
        /// The members that have not responded. Empty if the node does not know any other member yet.
        missing: Vec<u32>,
    },
    /// Writes to the keyspace are paused. Retryable.
    #[error(
        "keyspace `{keyspace}` is quiesced for at most {} s more, so nothing was written. Retry later, or run `polyarch quiesce --release`",
        remaining_ms.div_ceil(1_000)
    )]
    Quiesced {
        /// The keyspace.
        keyspace: String,
        /// The time until the quiesce's time limit, in milliseconds.
        remaining_ms: u64,
    },
    /// The change needs a quiesce.
    #[error(
        "keyspace `{keyspace}` must be quiesced for this change. Run `polyarch quiesce {keyspace}`, repeat this command, then run `polyarch quiesce --release`"
    )]
    NotQuiesced {
        /// The keyspace.
        keyspace: String,
    },
    /// The records of one kind cannot be read as the other.
    #[error(
        "keyspace `{keyspace}` cannot change from `{}` to `{}`: only `lww` and `mv` are interchangeable. Create a new keyspace and copy the data with `polyarch export` and `polyarch import`",
        from.as_str(),
        to.as_str()
    )]
    KindChange {
        /// The keyspace.
        keyspace: String,
        /// Its kind.
        from: KeyspaceKind,
        /// The requested kind.
        to: KeyspaceKind,
    },
    /// The member cannot create or drop a keyspace before it has caught up. Retryable.
    #[error(
        "this node is still joining the cluster and cannot create or drop a keyspace yet. Retry, or use another node"
    )]
    Joining,
    /// **The write stands**, but its write concern was not met in time. It continues to replicate.
    #[error(
        "{}, but the write concern of {copies} was not met in time: it is on {} and not confirmed by {}. It continues to replicate without a retry",
        gtid.map_or_else(|| "the request took effect".to_owned(), |gtid| format!("write {gtid} stands")),
        listed(have),
        listed(missing)
    )]
    Unreplicated {
        /// The write, or `None` if the request changed nothing itself.
        gtid: Option<Dot>,
        /// The number of copies that the concern requires.
        copies: u32,
        /// The members that have the write on disk.
        have: Vec<u32>,
        /// The other members.
        missing: Vec<u32>,
    },
    /// The cluster has too few members for the write concern.
    #[error("the write concern requires {copies} copies, but the number of members is {members}; nothing was written")]
    ConcernTooHigh {
        /// The number of copies that the concern requires.
        copies: u32,
        /// The number of members that count.
        members: u32,
    },
    /// A condition does not hold.
    #[error(
        "the condition on key `{}` of keyspace `{keyspace}` does not hold, so nothing was written: {}",
        String::from_utf8_lossy(key).escape_debug(),
        current(dots)
    )]
    Changed {
        /// The keyspace.
        keyspace: String,
        /// The key.
        key: Bytes,
        /// The GTIDs of the key's current values, at most 16. Empty if the key is absent.
        dots: Vec<Dot>,
    },
    /// The condition could hold on this node only, and the request does not accept that.
    #[error("{}", not_local(keyspace, key, "pass --local"))]
    ConditionNotLocal {
        /// The keyspace.
        keyspace: String,
        /// The key.
        key: Bytes,
    },
    /// Too many requests are waiting for other members. Retryable.
    #[error("too many requests are waiting for other members on this node; nothing was written. Retry later")]
    Busy,
    /// This node's log does not have all changes after the cursor. Another node's may.
    #[error("this node's log no longer has all changes after the cursor. Use another node, or scan and watch again")]
    WatchGap,
    /// The cursor is of another cluster or keyspace.
    #[error("the cursor belongs to another cluster or keyspace. Start the watch without a cursor")]
    ForeignCursor,
    /// The keyspace was dropped during a watch, a rename or a change of kind.
    #[error("keyspace `{0}` was dropped or truncated, which ended this request; check `polyarch keyspace list`")]
    KeyspaceDropped(String),
    /// The ranges or the sequence settings cannot be used.
    #[error("{0}; nothing was changed")]
    InvalidRange(OwnerError),
    /// The key is in no range of its keyspace.
    #[error(
        "key `{}` is in no range of keyspace `{keyspace}`, so it has no owner and nothing was written. See `polyarch ranges list {keyspace}`",
        String::from_utf8_lossy(key).escape_debug()
    )]
    NoOwner {
        /// The keyspace.
        keyspace: String,
        /// The key.
        key: Bytes,
    },
    /// Another member owns the key, and the keyspace's policy is not to forward writes.
    #[error("this node is not the owner, so nothing was written. Send the write to member {owner} at {}", addresses.join(" or "))]
    NotOwner {
        /// The owner.
        owner: u32,
        /// Its addresses.
        addresses: Vec<String>,
    },
    /// The member that must run the request is unreachable. Retryable.
    #[error(
        "member {owner} must run this write and is unreachable, so nothing was written. Retry later. If that member owns the key, `polyarch ranges move --force` gives its range to another"
    )]
    OwnerUnreachable {
        /// The owner of the keys, or the home of the idempotency key.
        owner: u32,
    },
    /// The member that must run the request accepts no writes. Retryable.
    #[error("member {owner} must run this write and rejected it, so nothing was written: {reason}")]
    OwnerUnavailable {
        /// The owner of the keys, or the home of the idempotency key.
        owner: u32,
        /// Its error.
        reason: String,
    },
    /// The keys of one request have different owners.
    #[error(
        "the keys belong to different owners, {}, so nothing was written. Send one request for each owner",
        listed(owners)
    )]
    SeveralOwners {
        /// The owners, in order.
        owners: Vec<u32>,
    },
    /// The write was forwarded, and no response came. **It may or may not have taken effect.**
    #[error(
        "the write was forwarded to member {owner}, which did not respond, so its outcome is unknown. Read the keys before writing again"
    )]
    OutcomeUnknown {
        /// The member that it was forwarded to.
        owner: u32,
    },
    /// A server has no more ids of this kind.
    #[error("{}", exhausted(keyspace, *server_id, *is_snowflake))]
    IdsExhausted {
        /// The keyspace.
        keyspace: String,
        /// The server.
        server_id: u32,
        /// Whether Snowflake ids were requested.
        is_snowflake: bool,
    },
    /// The idempotency key cannot be used now. The write can be sent without one.
    #[error("the idempotency key cannot be used, so nothing was written: {0}")]
    IdempotencyUnavailable(IdempotencyError),
    /// The idempotency key was already used for a different write.
    #[error("the idempotency key was already used for a different write, so nothing was written. Use a new key")]
    IdempotencyMismatch,
    /// The receipts of the key's time were deleted, so it is unknown whether an earlier attempt took effect.
    #[error(
        "the idempotency key is older than 10 minutes, so it is unknown whether an earlier attempt took effect. Nothing was written now"
    )]
    RetryTooLate,
    /// The node reached no leader that a majority of the voters follows. Retryable.
    #[error("{}", no_quorum(voters, "--stale"))]
    NoQuorum {
        /// The last known voters, in order.
        voters: Vec<u32>,
    },
    /// The leader changed before the request was committed. Retryable.
    #[error("the leader changed, so nothing was written. Retry")]
    LeaderChanged,
    /// The leader proposed the write, and no majority confirmed it in time. **It may or may not take effect.**
    #[error(
        "a majority of the voters did not confirm the write in time, so its outcome is unknown. Read the keys before writing again"
    )]
    Undecided,
    /// The cluster has no Raft group.
    #[error(
        "certified keyspaces need voters, and this cluster has none. Run `polyarch certify voters 1,2,3` with the ids of your members"
    )]
    NoVoters,
    /// One request names certified and other keyspaces.
    #[error(
        "keyspace `{certified}` is certified and `{other}` is not, so they cannot be in one transaction and nothing was written. Send two requests"
    )]
    MixedTransaction {
        /// One of the certified keyspaces.
        certified: String,
        /// One of the others.
        other: String,
    },
    /// Certified keyspaces do not have this feature.
    #[error("{feature} is not available for the certified keyspace `{keyspace}`; nothing was changed")]
    NotForCertified {
        /// The keyspace.
        keyspace: String,
        /// What was requested.
        feature: String,
    },
    /// The list of voters cannot be used.
    #[error("{0}; the voters were not changed")]
    InvalidVoters(String),
    /// A change of the voters did not finish. **A part of it may have taken effect.**
    #[error("the change of voters failed: {0}. Check `polyarch certify status`, and repeat the command")]
    VoterChange(String),
    /// The connection's token, password or certificate is no longer valid.
    #[error("the credentials of this connection were revoked or changed; authenticate again")]
    Unauthenticated,
    /// No user has this name.
    #[error("user `{}` does not exist on this node", echoed(.0))]
    NoSuchUser(String),
    /// A user with this name already exists.
    #[error("user `{0}` already exists")]
    UserExists(String),
    /// The user has no token with this id.
    #[error("the user has no token with the id `{}` on this node", echoed(.0))]
    NoSuchToken(String),
    /// A name, grant, label or password is invalid, or a limit is reached.
    #[error("{0}; nothing was changed")]
    InvalidUserChange(String),
    /// The request is not supported in a `redis` keyspace.
    #[error("{feature} is not available in the `redis` keyspace `{keyspace}`; nothing was changed")]
    NotForRedis {
        /// The keyspace.
        keyspace: String,
        /// What was requested.
        feature: String,
    },
    /// A native edit of a `redis` keyspace failed.
    #[error("{0}; nothing was written")]
    Command(CommandError),
    /// Redis commands return or copy too much data.
    #[error("the request returns or copies more than {max} bytes; nothing was written. Ask for less data at a time")]
    ReplyTooLong {
        /// The limit, in bytes.
        max: u64,
    },
    /// Redis commands have read so many records that they reached their time limit.
    #[error(
        "the request reached its time limit (`redis.script_ms_max`) after {records_max} records; nothing was written. Do less work at a time"
    )]
    TransactionTooLarge {
        /// The records that were read within the limit.
        records_max: u64,
    },
    /// An atomic write deletes a large collection or database.
    #[error(
        "the request removes too many elements for one atomic write; nothing was written. Remove fewer at a time, or first empty the key or database with a separate DEL or FLUSHDB"
    )]
    DeleteTooLarge,
    /// A Redis watch is not possible.
    #[error("cannot use WATCH: {0}")]
    Watch(RedisWatchError),
    /// A Redis script has reached a limit, or was killed.
    #[error("the script was stopped because {0}; nothing was written. If that is a limit, do less work at a time")]
    ScriptStopped(String),
    /// A Redis database is being certified. Retryable.
    #[error(
        "`{0}` is being converted to a certified database, so the request did not run. If this lasts, repeat `polyarch keyspace certify {0}`, or end the conversion with `--cancel`"
    )]
    Converting(String),
    /// The conversion of a Redis database did not end within the command's timeout. **It continues.**
    #[error(
        "the conversion of `{keyspace}` has not finished, and the database rejects commands until then. Repeat the command to wait for it"
    )]
    ConversionRunning {
        /// The database's keyspace.
        keyspace: String,
        /// The number of keys that are copied.
        copied_keys: u64,
        /// The members that the conversion waits for.
        awaited: Vec<u32>,
    },
    /// Another command has ended the conversion of a Redis database.
    #[error("the conversion of `{0}` was cancelled, so the database is not certified")]
    ConversionCancelled(String),
    /// A request removes more elements from a certified Redis database than one write set can hold.
    #[error(
        "the request removes too many elements for one certified write; nothing was written. Remove fewer at a time, or first empty the key or database with a separate DEL or FLUSHDB"
    )]
    CertifiedDeleteTooLarge,
    /// A placement cannot be created, erased or changed in this way.
    #[error("{0}; nothing was changed")]
    Placement(String),
    /// The node's certificate does not permit a placement. Retryable on another node.
    #[error(
        "the certificate of this node does not permit placement `{0}`; add it to the `--placement` list of `polyarch certs node`, and give the node a few seconds to reload the file"
    )]
    PlacementNotPermitted(String),
    /// The node does not hold a placement. Retryable on another node.
    #[error("{}", not_held(.placement, .holders))]
    NotHeld {
        /// The name.
        placement: String,
        /// The addresses at which the holders accept native clients.
        holders: Vec<String>,
    },
    /// The node should hold a placement, and does not serve it now. Retryable.
    #[error("placement `{0}` is not open on this node; `polyarch placement list` shows why")]
    PlacementClosed(String),
    /// A write changes a value or an object that this node no longer has as the writer read it. Its code is that of
    /// [`Refusal::Changed`].
    #[error("{}", text::outdated(keyspace, key, path))]
    Outdated {
        /// The keyspace.
        keyspace: String,
        /// The key.
        key: Bytes,
        /// The JSON Pointer of the object. It is empty for the document.
        path: String,
        /// The GTIDs of the key's current values, at most 16. Empty if the key is absent.
        dots: Vec<Dot>,
    },
    /// Stored documents do not have the members that a change would require.
    #[error("{}", text::affected(*count, key, "pass --force"))]
    DocumentsAffected {
        /// Their number on one node.
        count: u64,
        /// The key of one of them.
        key: Bytes,
    },
    /// A stored read of a document was saved before, with other changes.
    #[error(
        "this read of the document was already saved with other changes, so nothing was written. Read the document again \
         after each save, and apply further changes to that read"
    )]
    AlreadySaved,
    /// A report is invalid, or exceeds a limit. Its code is that of [`Refusal::Malformed`], as for other queries.
    #[error(transparent)]
    Report(#[from] ReportError),
    /// A guard rejects the write. Its code is that of [`Refusal::Forbidden`].
    #[error("{0}")]
    Guarded(Box<crate::api::controls::GuardViolation>),
    /// A client writes to the history keyspace with this name. Its code is that of [`Refusal::Forbidden`] too.
    #[error("`{0}` is a history: only nodes write its entries, and only an administrator deletes them")]
    HistoryEntry(String),
    /// A node rejects a query. Its code is that of [`Refusal::Malformed`].
    #[error("invalid or unsupported request: {cause} [{}]", fault.code())]
    Query {
        /// The kind of error.
        fault: QueryFault,
        /// The explanation.
        cause: String,
    },
    /// A node does not know the time, so it rejects lifetimes and other requests that depend on it. Retryable.
    #[error(
        "the clock of member {server_id} is {} s behind its own last write, so the time is in doubt; nothing was \
         written. Set the clock. If it is correct, run `polyarch node reset-timestamps {server_id} --force`",
        behind_ms / 1_000
    )]
    ClockBehind {
        /// The node, or the owner of the keys.
        server_id: u32,
        /// How far, in milliseconds.
        behind_ms: u64,
    },
    /// The thread that commits writes has not continued for `cluster.stall_timeout_ms`. Retryable on another node. Its code
    /// is that of [`Refusal::WritesStopped`].
    #[error("this node is stuck, probably because its disk hangs; nothing was written. Use another node")]
    Stuck,
    /// A restricted site was asked to write in the root, or to reach its leader.
    #[error(
        "this node is a restricted site, which only follows the root; nothing was written. Send writes of the root and \
         certified reads to a hub, or select the site's placement"
    )]
    Restricted,
    /// Some edits of a batch that [names them](crate::api::commit::Commit::names_edits) cause an error. It has the class of
    /// that error.
    #[error("{cause}")]
    InBatch {
        /// The index of the edit, or of two that change the same field.
        edits: Vec<u32>,
        /// The error.
        #[serde(serialize_with = "serialize_cause", deserialize_with = "deserialize_cause")]
        cause: Box<Refusal>,
    },
}

/// The cause is encoded separately, so that its decoder can reject further nesting before the stack overflows.
fn serialize_cause<S: Serializer>(cause: &Refusal, serializer: S) -> Result<S::Ok, S::Error> {
    codec::encode_unframed(cause).serialize(serializer)
}

fn deserialize_cause<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Box<Refusal>, D::Error> {
    /// The number of [`Refusal::InBatch`].
    const IN_BATCH: u32 = 101;
    let bytes = Bytes::deserialize(deserializer)?;
    let (variant, _) = postcard::take_from_bytes::<u32>(&bytes).map_err(D::Error::custom)?;
    if variant == IN_BATCH {
        return Err(D::Error::custom("the cause is nested"));
    }
    postcard::from_bytes(&bytes).map_err(D::Error::custom)
}

//! The inputs and outputs of a replica.

use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::{ClusterKey, Dot, Origin};
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::Commit;
use polyarch_model::api::conflict::ReviewRequest;
use polyarch_model::api::controls::Login;
use polyarch_model::api::edit::Edit;
use polyarch_model::api::event::Event;
use polyarch_model::api::users::UserUpdate;
use polyarch_model::api::voter::{FromVoter, ToVoter};
use polyarch_model::api::{Refusal, Response};
use polyarch_model::cluster::catalog::{FieldRules, KeyspaceKind, MemberChange};
use polyarch_model::cluster::level::Level;
use polyarch_model::cluster::topology::Topology;
use polyarch_model::codec::CodecError;
use polyarch_model::replication::digest_diff::{BucketKeys, BucketsWanted};
use polyarch_model::storage::LogPosition;

use crate::api::forward::{Submission, Work};
use crate::background_scan::{BackgroundScan, Scanned};
use crate::replication::LinkId;
use crate::replication::feed::{Feed, FeedExtension};
use crate::replication::peer::{PeerMessage, PeerVersion};

/// A member whose driver serves no input for this long is no longer used as a relay.
pub const BLOCKED_MS: u64 = 8_000;

/// Identifies a request for the caller; the replica only returns it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestTag {
    /// The client's connection, as the driver numbers it.
    pub connection: u64,
    /// The request's number on that connection.
    pub request: u64,
}

/// The time, as the driver reads it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Wall clock, Unix milliseconds; may jump.
    pub wall_ms: u64,
    /// A monotonic clock, in milliseconds from an arbitrary start.
    pub mono_ms: u64,
}

/// An input to a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// Initializes the cluster on an empty node, at an upgrade level. The cluster key is the first record.
    Found(ClusterKey, Level),
    /// Raises the upgrade level, because every member is known to support it. A node that cannot write
    /// ignores it.
    RaiseLevel(Level),
    /// Writes the mark of a restore. A node that cannot write ignores it.
    MarkRestore,
    /// A client's plain edits. They are a [`Submit`](Self::Submit) without its allocation and its session. A login of `None`
    /// stands for [`Login::NONE`].
    Edit(RequestTag, Vec<Edit>, Option<Arc<Login>>),
    /// A client's request with its session, which may be forwarded to the owner of its keys.
    Submit(RequestTag, Box<Submission>),
    /// The waiting commands of this connection for certified databases are not sent again, and wait for no leader.
    StopRetries(u64),
    /// A request for the ranges of a keyspace.
    Ranges(RequestTag, String),
    /// An administrator's command, and how many milliseconds it may wait for other members.
    Administer(RequestTag, Command, u32),
    /// A change of the user with this name.
    UpdateUser(RequestTag, String, Box<UserUpdate>),
    /// A request for the upgrade state, confirmation and quiesces.
    Coordination(RequestTag),
    /// The result of an [`Output::Scan`].
    Scanned(Scanned),
    /// A message from this node's voter in the Raft group that the GTID names.
    Voter(Dot, FromVoter),
    /// The node is about to stop, and gives up any Raft leadership. See
    /// [`Replica::is_handing_over`](crate::Replica::is_handing_over).
    HandOver,
    /// The node stops: requests that wait for other members get their response now.
    Stop,
    /// A review action of the client with this name.
    Review(RequestTag, String, ReviewRequest),
    /// An administrator's merge rules for a keyspace, already validated.
    SetFieldRules(RequestTag, String, FieldRules),
    /// One of this binary's custom merge rules does not terminate.
    WithdrawRule(String),
    /// An administrator's new keyspace.
    CreateKeyspace(RequestTag, String, KeyspaceKind),
    /// A request for the node's status.
    Status(RequestTag),
    /// A request for the node's abnormal conditions.
    Condition(RequestTag),
    /// A request for conflict rates and their causes.
    ConflictRates(RequestTag),
    /// An operator resumes the quarantined feed of one origin, or of all origins.
    RetryOrigin(RequestTag, Option<Origin>),
    /// A request for the digest of each bucket.
    Digest(RequestTag),
    /// An operator takes the link to a member down.
    CutLink(RequestTag, u32),
    /// An operator allows the link again.
    HealLink(RequestTag, u32),
    /// An administrator's topology.
    SetTopology(RequestTag, Topology),
    /// An administrator drains, removes or readmits a member.
    ChangeMember(RequestTag, u32, MemberChange),
    /// A link to a member is connected, and its certificate is verified.
    LinkUp {
        /// The link.
        link: LinkId,
        /// The server id in the certificate.
        server_id: u32,
        /// Whether this node dialled.
        dialed: bool,
        /// The negotiated protocol version.
        version: PeerVersion,
        /// The remote address, for messages to operators.
        address: String,
    },
    /// A link was closed.
    LinkDown(LinkId),
    /// A message on a link's control stream.
    Message(LinkId, PeerMessage),
    /// A frame on a link's control stream or feed cannot be decoded.
    Unreadable(LinkId, CodecError),
    /// A group of a feed. The driver reads only a few groups of a link ahead of [`Output::GroupTaken`].
    FeedGroup {
        /// The link.
        link: LinkId,
        /// The subscription it belongs to.
        subscription: u64,
        /// The bytes of the write sets.
        write_sets: Vec<Bytes>,
    },
    /// More bytes of an incomplete group have arrived on the link's feed. The driver reports this several times per
    /// [`FeedTimings::feed_stall_ms`](crate::FeedTimings::feed_stall_ms) while a group takes that long.
    FeedProgress(LinkId),
    /// This node begins or finishes sending a snapshot on a link. The link is kept meanwhile, even if it is not
    /// planned.
    SnapshotSent {
        /// The link.
        link: LinkId,
        /// Whether the transfer begins.
        begins: bool,
    },
    /// A snapshot from this member, which an earlier process fetched, is complete and about to be merged.
    SnapshotHeld(u32),
    /// The fetch that [`Output::FetchSnapshot`] requested, or its merge, failed.
    SnapshotFailed(String),
    /// The transfer that [`Output::FetchSnapshot`] requested stored more of the snapshot, and was then interrupted.
    SnapshotInterrupted(String),
    /// Write sets that a repair recovered from this node's damaged log. Those that are due are applied. The others are
    /// ignored, and must be passed again.
    Salvaged(Vec<Bytes>),
    /// The result of [`Output::ScanBuckets`]; `None` if more was applied meanwhile or a record could not be read.
    BucketsScanned(Option<BucketKeys>),
    /// The log is synced up to here.
    Durable(LogPosition),
    /// A write or sync of the log failed.
    StorageFailed(String),
    /// Some time has passed; expected at [`Replica::tick_due_ms`](crate::Replica::tick_due_ms).
    Tick,
    /// The driver has served its inbox, so waiting scripts can run.
    ScriptTurn,
    /// The driver has served no input for [`BLOCKED_MS`], for example because the disk hangs.
    Blocked,
}

impl Input {
    /// A commit without a session or a login.
    pub fn commit(tag: RequestTag, commit: Commit) -> Self {
        Self::Submit(tag, Box::new(Work::Commit(commit).into()))
    }

    /// Whether the input may cause work that a tick must handle soon. Queries do not, and a heartbeat does only if it
    /// has changed.
    pub(super) fn is_activity(&self) -> bool {
        match self {
            Self::Tick | Self::Status(_) | Self::Condition(_) | Self::ConflictRates(_) | Self::Digest(_) => false,
            Self::Coordination(_) | Self::Ranges(..) | Self::Voter(..) => false,
            Self::Message(_, message) => !message.is_periodic(),
            _ => true,
        }
    }
}

/// An action that the replica requests from the driver.
#[derive(Debug)]
pub enum Output {
    /// Respond to a request.
    Answer(RequestTag, Result<Response, Refusal>),
    /// Send on a link's control stream.
    Send(LinkId, PeerMessage),
    /// Serve this feed on the link from now on, instead of any other.
    Serve(LinkId, Feed),
    /// Extend the feed of the last [`Output::Serve`] on the link.
    ServeMore(LinkId, FeedExtension),
    /// More write sets for the link's feed are durable: continue reading. No write set is missed between two of these
    /// outputs.
    FeedMore(LinkId),
    /// One group of the link's feed was processed.
    GroupTaken(LinkId),
    /// Fetch a snapshot from the member on this link, and merge it. Report the result with
    /// [`Replica::adopt`](crate::Replica::adopt) or [`Input::SnapshotFailed`].
    FetchSnapshot(LinkId),
    /// Read the keys of these buckets in the background, and pass them to [`Input::BucketsScanned`]. Only one scan runs
    /// at a time.
    ScanBuckets(BucketsWanted),
    /// Run this scan in the background, and pass its result to [`Input::Scanned`].
    Scan(BackgroundScan),
    /// Close the link.
    CloseLink(LinkId, String),
    /// Log an event for the operator.
    Event(Event),
    /// Pass this to the node's voter. There is none of these until the cluster has a Raft group.
    Voter(ToVoter),
}

impl Output {
    /// Like [`Input::is_activity`], for the replica's own actions.
    pub(super) fn is_activity(&self) -> bool {
        match self {
            Self::Answer(..) | Self::Voter(_) => false,
            Self::Send(_, message) => !message.is_periodic(),
            _ => true,
        }
    }
}

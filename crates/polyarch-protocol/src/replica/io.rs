//! The inputs and outputs of a replica.

use bytes::Bytes;
use polyarch_crdt::{ClusterKey, Dot, Origin};

use crate::api::admin::Command;
use crate::api::commit::Commit;
use crate::api::conflict::ReviewRequest;
use crate::api::edit::EditRequest;
use crate::api::event::Event;
use crate::api::forward::Submission;
use crate::api::users::UserUpdate;
use crate::api::voter::{FromVoter, ToVoter};
use crate::api::{Refusal, Response, WriteRequest};
use crate::background_scan::{BackgroundScan, Scanned};
use crate::cluster::catalog::{FieldRules, KeyspaceKind, MemberChange};
use crate::cluster::topology::Topology;
use crate::codec::CodecError;
use crate::replication::LinkId;
use crate::replication::digest_diff::{BucketKeys, BucketsWanted};
use crate::replication::feed::Feed;
use crate::replication::peer::{PeerMessage, PeerVersion};
use crate::storage::LogPosition;

/// Names a request to whoever made it; the replica only gives it back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestTag {
    /// The client's connection, as the driver numbers it.
    pub connection: u64,
    /// The request on it.
    pub request: u64,
}

/// The time, as the driver reads it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Wall clock, Unix milliseconds; may jump.
    pub wall_ms: u64,
    /// A clock that only rises, in milliseconds from any start.
    pub mono_ms: u64,
}

/// What can happen to a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// Founds the cluster on an empty node: its key is the first record.
    Found(ClusterKey),
    /// A client's write.
    Write(RequestTag, WriteRequest),
    /// A client's changes of any kind.
    Edit(RequestTag, EditRequest),
    /// A client's write with conditions, expiry or a write concern.
    Commit(RequestTag, Box<Commit>),
    /// A client's request with its session, which may be forwarded to the owner of its keys.
    Submit(RequestTag, Box<Submission>),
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
    /// The node stops: requests that wait for other members get their response now.
    Stop,
    /// What the client of this name does about conflicts.
    Review(RequestTag, String, ReviewRequest),
    /// An administrator's merge rules for a keyspace, which were checked.
    SetFieldRules(RequestTag, String, FieldRules),
    /// A merge rule of this program's own does not end.
    WithdrawRule(String),
    /// An administrator's new keyspace.
    CreateKeyspace(RequestTag, String, KeyspaceKind),
    /// A question about this node.
    Status(RequestTag),
    /// A question about what is out of the ordinary on it.
    Condition(RequestTag),
    /// A question about how often writes conflict, and why.
    ConflictRates(RequestTag),
    /// An operator lets the stopped feed of an origin go on, or of all.
    RetryOrigin(RequestTag, Option<Origin>),
    /// A question for the digest, bucket by bucket.
    Digest(RequestTag),
    /// An operator takes the link to a member down.
    CutLink(RequestTag, u32),
    /// An operator lets it up again.
    HealLink(RequestTag, u32),
    /// An administrator's topology.
    SetTopology(RequestTag, Topology),
    /// An administrator drains, removes or takes back a member.
    ChangeMember(RequestTag, u32, MemberChange),
    /// A link to a member is connected, its certificate checked.
    LinkUp {
        /// The link.
        link: LinkId,
        /// Whom the certificate names.
        server_id: u32,
        /// Whether this node dialled.
        dialed: bool,
        /// What is spoken on it.
        version: PeerVersion,
        /// Where the other end was seen, to be told to people.
        address: String,
    },
    /// A link is gone.
    LinkDown(LinkId),
    /// A message on a link's control stream.
    Message(LinkId, PeerMessage),
    /// A link brought a frame, on its control stream or a feed, that is no message known here.
    Unreadable(LinkId, CodecError),
    /// A group of a feed. The driver reads the next but few of that link only after
    /// [`Output::GroupTaken`].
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
    /// This node begins to send a snapshot on a link, or has ended to: until then the link is kept, planned
    /// or not.
    SnapshotSent {
        /// The link.
        link: LinkId,
        /// Whether it begins.
        begins: bool,
    },
    /// A snapshot of this member, fetched by an earlier process, is whole and about to be joined.
    SnapshotHeld(u32),
    /// What [`Output::FetchSnapshot`] asked for, or the join of it, came to nothing.
    SnapshotFailed(String),
    /// The transfer that [`Output::FetchSnapshot`] requested stored more of the snapshot, and was then interrupted.
    SnapshotInterrupted(String),
    /// Write sets that a repair found in this node's damaged log. Those that are next are applied; the
    /// others do nothing, and are to come again.
    Salvaged(Vec<Bytes>),
    /// What [`Output::ScanBuckets`] asked for; `None` when more was applied meanwhile or a record
    /// could not be read.
    BucketsScanned(Option<BucketKeys>),
    /// The log is synced up to here.
    Durable(LogPosition),
    /// A write or sync of the log failed.
    StorageFailed(String),
    /// Some time has passed; expected at [`Replica::tick_due_ms`](crate::Replica::tick_due_ms).
    Tick,
}

impl Input {
    /// Whether something may come of it that a tick has to see to soon. Not of questions, and of a
    /// heartbeat only if it brings news.
    pub(super) fn is_activity(&self) -> bool {
        match self {
            Self::Tick | Self::Status(_) | Self::Condition(_) | Self::ConflictRates(_) | Self::Digest(_) => false,
            Self::Coordination(_) | Self::Ranges(..) | Self::Voter(..) => false,
            Self::Message(_, message) => !message.is_periodic(),
            _ => true,
        }
    }
}

/// What a replica wants done.
#[derive(Debug)]
pub enum Output {
    /// Answer a request.
    Answer(RequestTag, Result<Response, Refusal>),
    /// Send on a link's control stream.
    Send(LinkId, PeerMessage),
    /// From now on serve this feed on the link, in place of any other.
    Serve(LinkId, Feed),
    /// More of what the link's feed serves is durable: read on. Nothing is missed between two of these.
    FeedMore(LinkId),
    /// One group of the link's feed was taken in.
    GroupTaken(LinkId),
    /// Fetch a snapshot from the member on this link, and join it. The replica hears of it again by
    /// [`Replica::adopt`](crate::Replica::adopt) or [`Input::SnapshotFailed`].
    FetchSnapshot(LinkId),
    /// Read the keys of these buckets, in the background; answered by [`Input::BucketsScanned`]. There
    /// is one of these at a time.
    ScanBuckets(BucketsWanted),
    /// Run this scan in the background, and pass its result to [`Input::Scanned`].
    Scan(BackgroundScan),
    /// Close the link.
    CloseLink(LinkId, String),
    /// Tell the operator.
    Event(Event),
    /// Pass this to the node's voter. There is none of these until the cluster has a Raft group.
    Voter(ToVoter),
}

impl Output {
    /// As [`Input::is_activity`], of what a replica does by itself.
    pub(super) fn is_activity(&self) -> bool {
        match self {
            Self::Answer(..) | Self::Voter(_) => false,
            Self::Send(_, message) => !message.is_periodic(),
            _ => true,
        }
    }
}

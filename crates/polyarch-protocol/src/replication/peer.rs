//! The messages of the peer protocol.
//!
//! A link has one control stream each way ([`PeerMessage`]) and, each way, at most one feed: a
//! stream of [`FeedGroup`]s that belongs to the newest [`Subscribe`] of the side that receives it.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use polyarch_crdt::{AppliedSet, Base, Dot, Origin};
use polyarch_model::cluster::bases::{BasedSet, Bases};
use polyarch_model::codec::{self, CodecError, Kind};
use polyarch_model::compression::{compress, decompress};
use polyarch_model::limits::wire;
use polyarch_model::model::chain::ChainHead;
use serde::{Deserialize, Serialize};

use crate::cluster::link_state::LinkState;
use crate::cluster::packed_progress::PackedProgress;
use crate::cluster::progress::MemberProgress;
pub use polyarch_model::model::cluster_id::ClusterId;
use polyarch_model::replication::digest_diff::{BucketKeys, PeerDigest};

use crate::replication::call::Call;

/// Why a link with [`PeerVersion::Outdated`] is closed.
pub const OUTDATED_PEER: &str =
    "polyarch 0.10 links only to members that run 0.9 or later: upgrade the member that runs an older release";

/// Why a link of the previous release is closed after the upgrade.
pub const UPGRADE_FINISHED: &str =
    "the cluster's upgrade is finished, so every member and every site must run polyarch 0.10 or later";

/// The protocol version of a link: the newest that both ends support, negotiated when it connects (ALPN
/// `polyarch-peer/N`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PeerVersion {
    /// The protocol of a release before 0.9.0. It is negotiated only so that the link can be closed with a reason.
    Outdated,
    /// The protocol of 0.9.0.
    V9,
    /// The protocol of 0.10.0.
    V10,
}

impl PeerVersion {
    /// The newest.
    pub const NEWEST: Self = Self::V10;

    /// The version with this number in the ALPN; `None` for an unknown number.
    pub fn of(number: u8) -> Option<Self> {
        match number {
            1..9 => Some(Self::Outdated),
            9 => Some(Self::V9),
            10 => Some(Self::V10),
            _ => None,
        }
    }
}

/// A message on a link's control stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerMessage {
    /// The first message, both ways.
    Hello(Hello),
    /// The sender's progress, sent on connection, after changes, and periodically.
    Heartbeat(Heartbeat),
    /// The origins that the sender subscribes to on this link from now on.
    Subscribe(Subscribe),
    /// The sender cannot serve an origin that was subscribed to.
    Refuse(Refuse),
    /// Link states: all that the sender knows when a link comes up, and then the changes.
    LinkStates(#[serde(deserialize_with = "codec::link_states")] Vec<LinkState>),
    /// Two running processes have the receiver's server id.
    Twin(Twin),
    /// The receiver was removed from the cluster, and the link is closed. The set has the sender's write sets of the
    /// removal. If the receiver has applied those and has another status, the report is outdated.
    Removed(AppliedSet),
    /// The progress of members: all that the sender knows when a link comes up, and then the changes. Since version 2.
    Progress(#[serde(deserialize_with = "codec::progress")] Vec<MemberProgress>),
    /// The sender's digest of each bucket, sent if the two totals differ at an equal applied-set. Since version 2.
    Digest(Box<PeerDigest>),
    /// The sender's keys in the buckets that differ. The list ends after 1 MiB. Since version 2.
    BucketKeys(Box<BucketKeys>),
    /// The newest base that the sender uses for its sets; messages to the sender may name it. It precedes the hello, so
    /// that the first heartbeat can use it. Since version 2.
    Base(Dot),
    /// Replaces [`PeerMessage::Heartbeat`] for a peer that is known to have the base. Since version 2.
    ///
    /// A node sends it if it knows the receiver's `Base`, or if the receiver's heartbeat includes the write set of the
    /// base. An unknown base closes the link.
    BasedHeartbeat(BasedHeartbeat),
    /// The response to an outdated [`PeerMessage::Removed`], sent before the hello. The sender has applied these write
    /// sets of its removal, and was readmitted since. The receiver can learn of the readmission on this link. Since
    /// version 2.
    Returned(AppliedSet),
    /// A request for the receiver's wall clock, with a number that the reply returns unchanged. Since version 3.
    ///
    /// A node sends a probe after the first heartbeat of a link, and then every 30 s. While the clock in the heartbeats
    /// disagrees with its estimate, the node sends one at most every 500 ms.
    ClockProbe(u64),
    /// The response to a [`PeerMessage::ClockProbe`]. Since version 3.
    ClockReply(ClockReply),
    /// A routed call. It is sent on a stream of its own, so that a large one never delays a heartbeat. Since version 3.
    Call(Box<Call>),
    /// Replaces a heartbeat that follows another one on its link. Since version 4. A change of the quarantined origins
    /// needs a whole heartbeat.
    HeartbeatDelta(HeartbeatDelta),
    /// Origins that the sender adds to its newest subscription, from their first write sets. Since version 7.
    SubscribeMore(Vec<Origin>),
    /// Replaces a [`PeerMessage::Progress`] with many entries. Since version 7.
    PackedProgress(PackedProgress),
}

/// A reading of the sender's wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReply {
    /// The number in the probe.
    pub probe: u64,
    /// The wall clock when the probe was handled, Unix milliseconds.
    pub clock_ms: u64,
}

/// The identity of the sender.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The cluster it belongs to; `None` while it has not joined one.
    pub cluster_id: Option<ClusterId>,
    /// Its server id, which must match its certificate.
    pub server_id: u32,
    /// A random number for each process, which distinguishes two processes of one server id.
    pub boot_id: u128,
}

/// A node's replication progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// What it has durably applied.
    pub applied: AppliedSet,
    /// The [`polyarch_model::model::digest::Digest::total`] at exactly that applied-set, if it was known.
    pub digest: Option<u128>,
    /// Its wall clock, Unix milliseconds.
    pub clock_ms: u64,
    /// The origins whose feed it has quarantined (for a fork or an unreadable write set), in order.
    pub paused: Vec<Origin>,
}

/// A [`Heartbeat`] whose applied-set names a base.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BasedHeartbeat {
    /// What the sender has durably applied.
    pub applied: BasedSet,
    /// As [`Heartbeat::digest`].
    pub digest: Option<u128>,
    /// As [`Heartbeat::clock_ms`].
    pub clock_ms: u64,
    /// As [`Heartbeat::paused`].
    pub paused: Vec<Origin>,
}

/// The difference of a [`Heartbeat`] from the previous one on its link. [`Heartbeat::paused`] is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatDelta {
    /// The origins that have advanced, each with its last durable write set.
    pub advanced: AppliedSet,
    /// As [`Heartbeat::digest`].
    pub digest: Option<u128>,
    /// As [`Heartbeat::clock_ms`].
    pub clock_ms: u64,
}

impl HeartbeatDelta {
    /// Makes this delta include the one that follows it.
    pub fn merge(&mut self, next: &Self) {
        self.advanced.join(&next.advanced);
        self.digest = next.digest;
        self.clock_ms = next.clock_ms;
    }

    /// The complete heartbeat, given the previous one.
    pub fn apply(&self, previous: &Heartbeat) -> Heartbeat {
        let mut applied = previous.applied.clone();
        self.advanced.iter().for_each(|dot| applied.reach(dot));
        Heartbeat { applied, digest: self.digest, clock_ms: self.clock_ms, paused: previous.paused.clone() }
    }
}

impl Heartbeat {
    /// The difference from an earlier heartbeat of the same process, unless the quarantined origins have changed.
    pub(crate) fn delta_from(&self, previous: &Self) -> Option<HeartbeatDelta> {
        (self.paused == previous.paused).then(|| HeartbeatDelta {
            advanced: self.applied.since(&previous.applied),
            digest: self.digest,
            clock_ms: self.clock_ms,
        })
    }

    /// The message for a peer that knows `base`. The set is given in full if it does not include the base.
    pub(crate) fn message(self, base: Option<&Arc<Base>>) -> PeerMessage {
        let applied = BasedSet::new(&self.applied, base);
        match applied.base {
            None => PeerMessage::Heartbeat(self),
            Some(_) => {
                let Self { digest, clock_ms, paused, .. } = self;
                PeerMessage::BasedHeartbeat(BasedHeartbeat { applied, digest, clock_ms, paused })
            }
        }
    }
}

impl BasedHeartbeat {
    /// The plain heartbeat; `None` if its base is not known here.
    pub(crate) fn resolve(self, bases: &Bases) -> Option<Heartbeat> {
        let applied = self.applied.resolve(bases)?;
        Some(Heartbeat { applied, digest: self.digest, clock_ms: self.clock_ms, paused: self.paused })
    }
}

/// Two running processes with one server id, as a member sees them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Twin {
    /// The address of each process.
    #[serde(deserialize_with = "codec::addresses")]
    pub addresses: Vec<String>,
}

/// A subscription, which replaces the sender's previous one on this link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscribe {
    /// Increases with each subscription on a link; the feed's groups carry it.
    pub subscription: u64,
    /// The requested origins, each with the receiver's chain head. The feed starts after that head.
    pub origins: Vec<(Origin, ChainHead)>,
}

/// Why an origin is not fed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refuse {
    /// The subscription.
    pub subscription: u64,
    /// The origin.
    pub origin: Origin,
    /// The reason.
    pub reason: RefuseReason,
}

/// Why an origin is not fed. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RefuseReason {
    /// The two nodes have different histories up to this write set.
    Fork(Dot),
    /// The sender's log no longer reaches back that far.
    LogRemoved,
    /// The sender's log cannot be read there.
    LogUnreadable,
}

impl PeerMessage {
    /// Whether idle nodes exchange it too.
    pub(crate) fn is_periodic(&self) -> bool {
        matches!(self, Self::Heartbeat(_) | Self::BasedHeartbeat(_) | Self::HeartbeatDelta(_))
            || matches!(self, Self::ClockProbe(_) | Self::ClockReply(_))
            || matches!(self, Self::Call(call) if call.is_raft())
    }

    /// The bytes of its frame.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(Kind::Peer, self)
    }

    /// Reads a frame of a control stream.
    ///
    /// # Errors
    /// When the bytes are not a known message.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(Kind::Peer, bytes)
    }
}

/// Consecutive write sets of the subscribed origins, in the sender's log order.
///
/// Frame: kind (1), version (1), subscription (8, little endian), then for each write set its
/// length (4, little endian) and its bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedGroup {
    /// The subscription that it belongs to.
    pub subscription: u64,
    /// The bytes of the write sets.
    pub write_sets: Vec<Bytes>,
}

impl FeedGroup {
    const HEADER_BYTES: usize = 2 + 8;

    /// The bytes of its frame, in parts: the write sets are not copied.
    ///
    /// # Panics
    /// When a write set is longer than [`wire::LARGE_WRITE_SET_BYTES_MAX`]. A write set that was decoded never is.
    pub fn encode_to<T>(&self, take: impl FnOnce(&[&[u8]]) -> T) -> T {
        let mut header = [0; Self::HEADER_BYTES];
        header[..2].copy_from_slice(&[Kind::Feed as u8, 1]);
        header[2..].copy_from_slice(&self.subscription.to_le_bytes());
        let len = |write_set: &Bytes| u32::try_from(write_set.len()).expect("bounded by the format").to_le_bytes();
        let lens: Vec<[u8; 4]> = self.write_sets.iter().map(len).collect();
        let mut parts: Vec<&[u8]> = Vec::with_capacity(1 + 2 * lens.len());
        parts.push(&header);
        for (len, write_set) in lens.iter().zip(&self.write_sets) {
            parts.extend([&len[..], &write_set[..]]);
        }
        take(&parts)
    }

    /// The bytes of its frame.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_to(|parts| parts.concat())
    }

    /// The bytes of its frame, without a copy of the last write set. Only that one can be large.
    pub fn into_buf(mut self) -> impl Buf {
        let last = self.write_sets.pop().unwrap_or_default();
        let mut start = self.encode();
        if !last.is_empty() {
            start.extend_from_slice(&(last.len() as u32).to_le_bytes());
        }
        Bytes::from(start).chain(last)
    }

    /// The bytes of its compressed frame, if compression saves at least an eighth.
    ///
    /// Frame: kind (1), version (1), uncompressed length (4, little endian), then the result of [`FeedGroup::encode`]
    /// as one LZ4 block.
    pub fn encode_compressed(&self) -> Option<Vec<u8>> {
        let plain = self.encode();
        let (mut frame, header) = (Vec::new(), [Kind::CompressedFeed as u8, 1]);
        let len = compress(&header, &plain, &mut frame).filter(|_| plain.len() <= wire::FRAME_BYTES_MAX)?.len();
        frame.truncate(len);
        Some(frame)
    }

    /// The bytes of its write sets.
    pub fn write_set_bytes(&self) -> usize {
        self.write_sets.iter().map(Bytes::len).sum()
    }

    /// Reads a frame of a feed, compressed or not. The write sets share the frame's memory and are
    /// not yet decoded.
    ///
    /// # Errors
    /// When lengths do not add up or exceed the format's limits.
    pub fn decode(frame: &Bytes) -> Result<Self, CodecError> {
        match frame.first() {
            Some(kind) if *kind == Kind::CompressedFeed as u8 => Self::decode_plain(&Self::decompressed(frame)?),
            _ => Self::decode_plain(frame),
        }
    }

    fn decompressed(frame: &Bytes) -> Result<Bytes, CodecError> {
        let body = codec::body(Kind::CompressedFeed, frame)?;
        decompress(body, wire::FRAME_BYTES_MAX).map(Bytes::from).ok_or(CodecError::Malformed)
    }

    fn decode_plain(frame: &Bytes) -> Result<Self, CodecError> {
        let body = codec::body(Kind::Feed, frame)?;
        let (subscription, mut rest) = body.split_first_chunk::<8>().ok_or(CodecError::Malformed)?;
        let (mut write_sets, mut gathered) = (Vec::new(), 0);
        while !rest.is_empty() {
            let (len, behind) = rest.split_first_chunk::<4>().ok_or(CodecError::Malformed)?;
            let len = u32::from_le_bytes(*len) as usize;
            let is_full = gathered > wire::FEED_GROUP_BYTES_MAX;
            if is_full || len == 0 || len > wire::LARGE_WRITE_SET_BYTES_MAX || len > behind.len() {
                return Err(CodecError::Malformed);
            }
            gathered += len;
            write_sets.push(frame.slice_ref(&behind[..len]));
            rest = &behind[len..];
        }
        Ok(Self { subscription: u64::from_le_bytes(*subscription), write_sets })
    }
}

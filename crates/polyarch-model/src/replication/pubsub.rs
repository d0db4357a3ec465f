//! The packets of pub/sub between members. They bypass the replica, and are never stored or repeated.

use bytes::Bytes;
use polyarch_crdt::Dot;
use polyarch_redis::ChannelMessage;
use serde::{Deserialize, Serialize};

use crate::codec::{self, CodecError, Kind};
use crate::limits::wire;

/// The first frame of the stream that carries a link's [`Packet`]s in one direction.
pub const PUBSUB_STREAM_HEADER: [u8; 2] = [Kind::PubSub as u8, 1];
/// The receiver returns one frame each time that it has read this many bytes of packets.
pub const ACKNOWLEDGED_BYTES: usize = 256 << 10;
/// The longest encoded packet.
pub const PACKET_BYTES_MAX: usize = 5 << 20;
/// The most names in a query or its answer.
pub const NAMES_MAX: usize = wire::CHANGES_MAX;
/// The most bytes of those names.
pub const NAME_BYTES_MAX: usize = 4 << 20;

/// A message, query or answer on its way to some members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packet {
    /// The sender's server id.
    pub from: u32,
    /// The recipients that this copy serves. Each hop divides them among its links. Each node first removes itself.
    #[serde(deserialize_with = "codec::changes")]
    pub to: Vec<u32>,
    /// How many more times the packet may be relayed. It starts at the number of other reachable members. A relay
    /// decrements it, or relays nothing if it is 0.
    pub hops_left: u16,
    /// The content.
    pub body: PacketBody,
}

/// The content of a [`Packet`]. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PacketBody {
    /// A message for the recipients' subscribers.
    Publication(Publication),
    /// A request for the recipients' subscriptions, with a random id.
    Query(u64, SubscriptionQuery),
    /// The response to the query with this id: names with their numbers of subscribers.
    Answer(u64, #[serde(deserialize_with = "codec::changes")] Vec<(Bytes, u64)>),
    /// The response to a query whose answer exceeds the limits.
    TooMany(u64),
}

/// A message with its place in the order of its node's messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publication {
    /// The random id of the process that sent it.
    pub process: u64,
    /// Increases with each message of that process, from 1. A recipient drops a publication whose number is not above
    /// the last one of that process.
    pub number: u64,
    /// The last write of the publisher's connection. A recipient waits for that write before it delivers the message.
    pub after: Option<Dot>,
    /// The message.
    pub message: ChannelMessage,
}

/// What a subscription names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SubscriptionKind {
    /// A channel, as in `SUBSCRIBE`.
    Channel,
    /// A glob pattern of channels, as in `PSUBSCRIBE`.
    Pattern,
    /// A sharded channel, as in `SSUBSCRIBE`.
    Shard,
}

/// The subscriptions that `PUBSUB` counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SubscriptionQuery {
    /// Their kind.
    pub kind: SubscriptionKind,
    /// Their names, unless there is a pattern.
    #[serde(deserialize_with = "codec::changes")]
    pub names: Vec<Bytes>,
    /// A glob pattern that their names match.
    pub pattern: Option<Bytes>,
}

impl SubscriptionQuery {
    /// The subscriptions with these names.
    pub fn named(kind: SubscriptionKind, names: Vec<Bytes>) -> Self {
        Self { kind, names, pattern: None }
    }

    /// The subscriptions whose names match a pattern.
    pub fn matching(kind: SubscriptionKind, pattern: Bytes) -> Self {
        Self { kind, names: Vec::new(), pattern: Some(pattern) }
    }
}

impl Packet {
    /// The packet as a frame.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(Kind::PubSub, self)
    }

    /// Reads a frame.
    ///
    /// # Errors
    /// If it is malformed, or has a channel or pattern beyond the limit.
    pub fn decode(frame: &[u8]) -> Result<Self, CodecError> {
        let packet: Self = codec::decode(Kind::PubSub, frame)?;
        let matched = match &packet.body {
            PacketBody::Publication(publication) => Some(&publication.message.channel),
            PacketBody::Query(_, query) => query.pattern.as_ref(),
            PacketBody::Answer(..) | PacketBody::TooMany(_) => None,
        };
        if matched.is_some_and(|name| ChannelMessage::check_channel(name).is_err()) {
            return Err(CodecError::Malformed);
        }
        Ok(packet)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_packet_has_frozen_bytes_that_decode_to_it() {
        let message = ChannelMessage::new(true, "c".into(), "m".into()).unwrap();
        let publication = Publication { process: 7, number: 8, after: None, message };
        let query = SubscriptionQuery::matching(SubscriptionKind::Shard, "*".into());
        for (body, bytes) in [
            (PacketBody::Publication(publication), &b"\x00\x07\x08\x00\x01\x01c\x01m"[..]),
            (PacketBody::Query(9, query), b"\x01\x09\x02\x00\x01\x01*"),
            (PacketBody::Answer(9, vec![("c".into(), 2)]), b"\x02\x09\x01\x01c\x02"),
            (PacketBody::TooMany(9), b"\x03\x09"),
        ] {
            let packet = Packet { from: 1, to: vec![2, 3], hops_left: 4, body };
            let frame = [b"M\x01\x01\x02\x02\x03\x04", bytes].concat();
            assert_eq!(packet.encode(), frame);
            assert_eq!(Packet::decode(&frame), Ok(packet));
            assert!((0..frame.len()).all(|len| Packet::decode(&frame[..len]).is_err()));
        }
    }
}

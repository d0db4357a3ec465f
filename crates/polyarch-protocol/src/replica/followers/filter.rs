//! What a member takes from the link of a restricted site.

use polyarch_crdt::Origin;

use crate::replication::peer::{BasedHeartbeat, Heartbeat, HeartbeatDelta, Hello, PeerMessage, Subscribe};

/// A stream that the other end of a link has opened, besides the control stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerStream {
    /// Routed calls.
    Calls,
    /// Pub/sub packets.
    Packets,
    /// The query of a joining node for its server id.
    ServerIdQuery,
    /// A request for a snapshot.
    Snapshot,
}

/// The messages that have an effect. None of them changes anything but the site's own link.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Taken {
    Hello(Hello),
    Heartbeat(Heartbeat),
    BasedHeartbeat(BasedHeartbeat),
    HeartbeatDelta(HeartbeatDelta),
    Subscribe(Subscribe),
    SubscribeMore(Vec<Origin>),
    ClockProbe(u64),
}

/// `None` for a message that is dropped.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn take(message: PeerMessage) -> Option<Taken> {
    match message {
        PeerMessage::Hello(hello) => Some(Taken::Hello(hello)),
        PeerMessage::Heartbeat(heartbeat) => Some(Taken::Heartbeat(heartbeat)),
        PeerMessage::BasedHeartbeat(heartbeat) => Some(Taken::BasedHeartbeat(heartbeat)),
        PeerMessage::HeartbeatDelta(delta) => Some(Taken::HeartbeatDelta(delta)),
        PeerMessage::Subscribe(subscribe) => Some(Taken::Subscribe(subscribe)),
        PeerMessage::SubscribeMore(origins) => Some(Taken::SubscribeMore(origins)),
        PeerMessage::ClockProbe(probe) => Some(Taken::ClockProbe(probe)),
        // The node has already delivered the calls that `takes_call` allows.
        PeerMessage::Call(_)
        | PeerMessage::Refuse(_)
        | PeerMessage::LinkStates(_)
        | PeerMessage::Twin(_)
        | PeerMessage::Removed(_)
        | PeerMessage::Returned(_)
        | PeerMessage::Progress(_)
        | PeerMessage::PackedProgress(_)
        | PeerMessage::Digest(_)
        | PeerMessage::BucketKeys(_)
        | PeerMessage::Base(_)
        | PeerMessage::ClockReply(_) => None,
    }
}

impl PeerStream {
    /// Whether a member reads this stream of a restricted site. A feed of such a site closes its link.
    pub fn is_taken_from_site(self) -> bool {
        match self {
            Self::Calls | Self::ServerIdQuery | Self::Snapshot => true,
            Self::Packets => false,
        }
    }
}

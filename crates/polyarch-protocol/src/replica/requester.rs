//! The identity of a request inside the replica, which also runs requests that other members have forwarded.

use super::RequestTag;

/// The recipient of a request's response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Requester {
    /// A client of this node.
    Client(RequestTag),
    /// Another member, which forwarded the request at this index of a group.
    Member { group: u64, index: usize },
}

/// A sequence of requests that take effect in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StreamId {
    /// A client's connection.
    Connection(u64),
    /// A group that another member forwarded.
    Group(u64),
}

impl Requester {
    pub(super) fn is_forwarded(self) -> bool {
        matches!(self, Self::Member { .. })
    }

    pub(super) fn stream(self) -> StreamId {
        match self {
            Self::Client(tag) => StreamId::Connection(tag.connection),
            Self::Member { group, .. } => StreamId::Group(group),
        }
    }
}

impl From<RequestTag> for Requester {
    fn from(tag: RequestTag) -> Self {
        Self::Client(tag)
    }
}

//! Whether the node may serve data, which depends on its membership.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use polyarch_model::api::Refusal;
use polyarch_model::cluster::catalog::MemberStatus;

/// The requests that a node serves at one moment. From [`Connector::availability`](crate::Connector::availability).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Availability {
    /// Reads and writes.
    ReadWrite,
    /// Reads only, for example because the member is drained or its disk is full.
    ReadOnly,
    /// No data and no logins: the node has not yet received the cluster's data.
    Loading,
    /// No data and no logins: the member is drained and has no link, so it may have been removed.
    Detached,
    /// No data and no logins: the member was removed, and receives no changes of data or users.
    Removed,
}

impl Availability {
    const ALL: [Self; 5] = [Self::ReadWrite, Self::ReadOnly, Self::Loading, Self::Detached, Self::Removed];

    /// The error for reads and logins, if the node rejects them. Clients of all releases try another node after it.
    pub fn refusal(self) -> Option<Refusal> {
        match self {
            Self::ReadWrite | Self::ReadOnly => None,
            Self::Loading => Some(Refusal::NotJoined),
            Self::Detached => Some(Refusal::MemberIs(MemberStatus::Down)),
            Self::Removed => Some(Refusal::MemberIs(MemberStatus::Removed)),
        }
    }
}

/// An availability that the driver sets and every request reads. Clones share it.
#[derive(Clone)]
pub(crate) struct SharedAvailability(Arc<AtomicU8>);

impl SharedAvailability {
    pub(crate) fn new(availability: Availability) -> Self {
        Self(Arc::new(AtomicU8::new(availability as u8)))
    }

    pub(crate) fn get(&self) -> Availability {
        Availability::ALL[usize::from(self.0.load(Ordering::Acquire))]
    }

    pub(crate) fn set(&self, availability: Availability) {
        self.0.store(availability as u8, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_availability_is_read_as_it_was_set() {
        for availability in Availability::ALL {
            assert_eq!(SharedAvailability::new(availability).get(), availability);
        }
    }
}

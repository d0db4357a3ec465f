//! Limits for each address and each identity.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::OwnedSemaphorePermit;

use crate::identity::Identity;
use crate::placement::PlacementName;

/// The accepted links of one node, for the root and for each placement. A restarted member, or a duplicate server id,
/// connects while its older connections still exist. But one node must not use up the connections of all others.
pub(super) const LINKS_PER_NODE_MAX: usize = 32;

/// Who has a connection. A node counts separately in each placement.
pub(super) type Holder = (Identity, Option<PlacementName>);

/// The network by which a caller is counted. An IPv6 host can choose among all addresses of its /64 prefix.
pub(super) fn network_of(address: SocketAddr) -> IpAddr {
    match address.ip().to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    }
}

/// A count for each key, with one limit for all keys.
pub(super) struct Shares<K> {
    max: usize,
    taken: Arc<Mutex<HashMap<K, usize>>>,
}

impl<K: Clone + Eq + Hash> Shares<K> {
    pub(super) fn new(max: usize) -> Self {
        Self { max, taken: Arc::default() }
    }

    /// Takes one share, unless the key has reached the limit.
    pub(super) fn take(&self, key: K) -> Option<Share<K>> {
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        let count = taken.entry(key.clone()).or_default();
        if *count >= self.max {
            return None;
        }
        *count += 1;
        Some(Share { key, taken: Arc::clone(&self.taken) })
    }
}

/// One unit of a key's limit, which is released on drop.
pub(super) struct Share<K: Eq + Hash> {
    key: K,
    taken: Arc<Mutex<HashMap<K, usize>>>,
}

impl<K: Eq + Hash> Drop for Share<K> {
    fn drop(&mut self) {
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = taken.get_mut(&self.key) {
            *count -= 1;
            if *count == 0 {
                taken.remove(&self.key);
            }
        }
    }
}

/// The limits that a connection counts against until its last handle is dropped.
pub(crate) struct ConnectionPermit {
    pub(super) _permit: OwnedSemaphorePermit,
    /// Only for accepted connections.
    pub(super) _share: Option<Share<Holder>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_its_own_limit_and_releases_it() {
        let shares = Shares::new(2);
        let of_one = [shares.take(1), shares.take(1)];
        assert!(of_one.iter().all(Option::is_some) && shares.take(1).is_none() && shares.take(2).is_some());
        drop(of_one);
        assert!(shares.taken.lock().unwrap().is_empty());
    }

    #[test]
    fn all_addresses_of_one_network_count_as_one_caller() {
        let network = |text: &str| network_of(text.parse().unwrap());
        assert_eq!(network("[2001:db8::1]:1"), network("[2001:db8::ffff:1]:2"));
        assert_ne!(network("[2001:db8::1]:1"), network("[2001:db8:0:1::1]:1"));
        assert_eq!(network("[::ffff:10.0.0.1]:1"), network("10.0.0.1:2"));
        assert_ne!(network("10.0.0.1:1"), network("10.0.0.2:1"));
    }
}

//! Limits for each address and each identity.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::OwnedSemaphorePermit;

use crate::identity::Identity;

/// From where a caller comes, as far as one caller has one such place: an IPv6 host has a whole network to choose from.
pub(super) fn place_of(address: SocketAddr) -> IpAddr {
    match address.ip().to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    }
}

/// Counts what each of many has of something of which each may have only so much.
pub(super) struct Shares<K> {
    max: usize,
    taken: Arc<Mutex<HashMap<K, usize>>>,
}

impl<K: Clone + Eq + Hash> Shares<K> {
    pub(super) fn new(max: usize) -> Self {
        Self { max, taken: Arc::default() }
    }

    /// One more, unless this one has its share.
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

/// Given back when it is dropped.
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

/// What a connection counts against until its last handle is gone.
pub(crate) struct Place {
    pub(super) _permit: OwnedSemaphorePermit,
    /// Only of those that were accepted.
    pub(super) _share: Option<Share<Identity>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_has_its_share_and_gives_it_back() {
        let shares = Shares::new(2);
        let of_one = [shares.take(1), shares.take(1)];
        assert!(of_one.iter().all(Option::is_some) && shares.take(1).is_none() && shares.take(2).is_some());
        drop(of_one);
        assert!(shares.taken.lock().unwrap().is_empty());
    }

    #[test]
    fn a_caller_has_one_place_whatever_address_of_its_network_it_uses() {
        let place = |text: &str| place_of(text.parse().unwrap());
        assert_eq!(place("[2001:db8::1]:1"), place("[2001:db8::ffff:1]:2"));
        assert_ne!(place("[2001:db8::1]:1"), place("[2001:db8:0:1::1]:1"));
        assert_eq!(place("[::ffff:10.0.0.1]:1"), place("10.0.0.1:2"));
        assert_ne!(place("10.0.0.1:1"), place("10.0.0.2:1"));
    }
}

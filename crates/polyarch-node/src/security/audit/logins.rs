//! The administrators' logins that were recorded lately. Each command and each HTTP request is a login, so a client is
//! recorded only once in a while.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::Source;

const REPEAT_AFTER: Duration = Duration::from_secs(3_600);
/// The logins of further clients are all passed on, to the limit on floods.
const CLIENTS_MAX: usize = 1_024;

/// A user, an address and a protocol.
type Client = (String, Option<IpAddr>, Option<&'static str>);

#[derive(Default)]
pub(super) struct RecentLogins(BTreeMap<Client, Instant>);

impl RecentLogins {
    /// Whether a login is to be recorded.
    pub(super) fn admit(&mut self, user: &str, source: Source, now: Instant) -> bool {
        let is_recent = |at: &Instant| now < *at + REPEAT_AFTER;
        let client = (user.to_owned(), source.address, source.via);
        if self.0.get(&client).is_some_and(is_recent) {
            return false;
        }
        self.0.retain(|_, at| is_recent(at));
        if self.0.len() < CLIENTS_MAX {
            self.0.insert(client, now);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_is_recorded_once_an_hour_in_bounded_memory() {
        let mut logins = RecentLogins::default();
        let start = Instant::now();
        let from = |address: u32| Source::remote(Some("http"), address.to_be_bytes().into());
        assert!(logins.admit("ops", from(0), start));
        assert!(!logins.admit("ops", from(0), start + REPEAT_AFTER / 2));
        assert!((1..3_000).all(|address| logins.admit("ops", from(address), start)));
        assert_eq!(logins.0.len(), CLIENTS_MAX);
        assert!(logins.admit("ops", from(0), start + REPEAT_AFTER));
    }
}

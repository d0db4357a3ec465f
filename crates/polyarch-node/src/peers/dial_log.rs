//! Rate-limited logging of failed dials.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use polyarch_transport::DialError;
use tracing::{debug, warn};

/// The time between two warnings about one address.
const WARN_INTERVAL: Duration = Duration::from_secs(300);

/// Logs a failed dial as a warning at most once per [`WARN_INTERVAL`] and address, and otherwise at `debug`.
#[derive(Debug, Default)]
pub(crate) struct DialLog {
    warned: Mutex<HashMap<String, Instant>>,
}

impl DialLog {
    pub(crate) fn failed(&self, address: &str, error: &DialError) {
        match self.is_due(address, Instant::now()) {
            true => warn!(?address, %error, "cannot connect to a member; retrying"),
            false => debug!(?address, %error, "cannot connect to a member; retrying"),
        }
    }

    fn is_due(&self, address: &str, now: Instant) -> bool {
        let mut warned = self.warned.lock();
        warned.retain(|_, at| now.saturating_duration_since(*at) < WARN_INTERVAL);
        !warned.contains_key(address) && warned.insert(address.to_owned(), now).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_gets_one_warning_per_interval() {
        let (log, now) = (DialLog::default(), Instant::now());
        let dials = [("a:1", now), ("a:1", now + WARN_INTERVAL / 2), ("b:1", now), ("a:1", now + WARN_INTERVAL)];
        assert_eq!(dials.map(|(address, at)| log.is_due(address, at)), [true, false, true, true]);
    }
}

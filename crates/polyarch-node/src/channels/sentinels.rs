//! The last notices of the other members that have a Sentinel port.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use polyarch_protocol::call::SentinelNotice;

/// The longest name in the DNS.
const HOST_BYTES_MAX: usize = 253;

#[derive(Default)]
pub(crate) struct Sentinels {
    /// By server id, with the time of arrival.
    notices: Mutex<BTreeMap<u32, (Instant, SentinelNotice)>>,
}

impl Sentinels {
    /// Ignores a notice whose host would forge a field of an event.
    pub(super) fn record(&self, server_id: u32, notice: &SentinelNotice) {
        if notice.host.len() <= HOST_BYTES_MAX && notice.host.bytes().all(|byte| byte.is_ascii_graphic()) {
            self.notices.lock().insert(server_id, (Instant::now(), notice.clone()));
        }
    }

    /// The notices that are younger than `age_max`, by server id.
    pub(crate) fn recent(&self, age_max: Duration) -> BTreeMap<u32, SentinelNotice> {
        let mut notices = self.notices.lock();
        notices.retain(|_, (arrival, _)| arrival.elapsed() < age_max);
        notices.iter().map(|(server_id, (_, notice))| (*server_id, notice.clone())).collect()
    }
}

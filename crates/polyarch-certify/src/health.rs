//! What a voter reports for probes and alarms.

use std::time::Duration;

use polyarch_model::api::voter::VoterHealth;
use tokio::time::Instant;

pub(crate) struct Health {
    /// When a leader's last message arrived, or else when the voter started.
    contact: Instant,
    /// Stays true, so that a voter under load does not flap.
    has_caught_up: bool,
    current: VoterHealth,
    sent: VoterHealth,
}

impl Health {
    pub(crate) fn new() -> Self {
        let health = VoterHealth::default();
        Self { contact: Instant::now(), has_caught_up: false, current: health, sent: health }
    }

    pub(crate) fn note_leader(&mut self) {
        self.contact = Instant::now();
    }

    /// Records that the voter has stopped voting.
    pub(crate) fn note_stop(&mut self) {
        self.has_caught_up = false;
    }

    pub(crate) fn note_caught_up(&mut self) {
        self.has_caught_up = true;
        self.current.restore_witness = None;
    }

    /// Records that a member has seen this voter further than its disk is.
    pub(crate) fn note_restore(&mut self, witness: u32) {
        self.current.restore_witness = Some(witness);
    }

    /// Returns the health if it has changed. Without a leader for `leader_timeout`, nothing could bring the voter up to
    /// date, and other voters may not be started until it is ready.
    pub(crate) fn update(&mut self, slow_sync: Option<Duration>, leader_timeout: Duration) -> Option<VoterHealth> {
        self.current.is_ready = self.has_caught_up || self.contact.elapsed() >= leader_timeout;
        // The first figure stays, so that one alarm is logged.
        let first_ms = self.current.slow_sync_ms;
        self.current.slow_sync_ms = slow_sync.map(|duration| first_ms.unwrap_or(duration.as_millis() as u64));
        (std::mem::replace(&mut self.sent, self.current) != self.current).then_some(self.current)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(4);

    fn change(health: &mut Health) -> Option<bool> {
        health.update(None, TIMEOUT).map(|health| health.is_ready)
    }

    #[tokio::test(start_paused = true)]
    async fn a_voter_is_ready_without_a_leader_or_once_it_has_caught_up() {
        let mut health = Health::new();
        assert_eq!(change(&mut health), None);
        advance(TIMEOUT).await;
        assert_eq!(change(&mut health), Some(true));
        health.note_leader();
        assert_eq!(change(&mut health), Some(false));
        health.note_caught_up();
        assert_eq!(change(&mut health), Some(true));
    }
}

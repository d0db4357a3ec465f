//! The delivery of the replica's key events. An event follows the publication of its write, so a subscriber can read it.

use std::sync::Arc;
use std::time::Duration;

use super::Committer;
use crate::redis::pubsub::Broker;

pub(super) struct KeyEvents {
    broker: Arc<Broker>,
}

impl KeyEvents {
    pub(super) fn new(broker: Arc<Broker>) -> Self {
        Self { broker }
    }

    /// Publishes the staged writes, and delivers their events.
    pub(super) fn publish(&self, committer: &mut Committer) {
        let events = committer.replica.take_key_events();
        self.broker.announce(&events, || committer.publish());
    }

    /// Finds expired keys, and delivers the events that wait for no publication.
    pub(super) fn advance(&self, committer: &mut Committer) {
        committer.replica.follow_deadlines(committer.now());
        if !committer.failed && committer.is_published() {
            self.broker.announce(&committer.replica.take_key_events(), || ());
        }
    }

    /// The time until [`Self::advance`] has work.
    pub(super) fn due_in(committer: &Committer) -> Duration {
        committer.replica.deadlines_due_in_ms(committer.now()).map_or(Duration::MAX, Duration::from_millis)
    }
}

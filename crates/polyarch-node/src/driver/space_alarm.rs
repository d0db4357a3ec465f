//! The alarm `disk-low`: the node runs without the disk space for a copy of its state store.

use polyarch_model::api::event::Event;
use polyarch_store::SpaceDeficit;

use super::committer::Committer;

/// Watches the disk until the store keeps that space.
#[derive(Default)]
pub(super) struct SpaceAlarm {
    alarm: Option<Event>,
}

impl SpaceAlarm {
    pub(super) fn alarm(&self) -> Option<Event> {
        self.alarm.clone()
    }

    pub(super) fn tick(&mut self, committer: &mut Committer) {
        let deficit = committer.replica.storage_mut().review_space();
        let alarm =
            deficit.map(|SpaceDeficit { needed_bytes, free_bytes, .. }| Event::DiskLow { needed_bytes, free_bytes });
        if let (None, Some(alarm)) = (&self.alarm, &alarm) {
            committer.events.log(alarm);
        }
        self.alarm = alarm;
    }
}

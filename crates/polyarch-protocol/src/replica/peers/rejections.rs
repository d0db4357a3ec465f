//! The servers whose links were rejected recently.

use std::collections::BTreeMap;

use polyarch_model::api::event::Event;

use crate::replica::Now;

/// A rejected server dials again well within this time.
const HOLD_MS: u64 = 30_000;

/// For each server, the last cause and until when it counts. Only the CA's certificates add entries.
#[derive(Debug, Default)]
pub(in crate::replica) struct Rejections(BTreeMap<u32, (String, u64)>);

impl Rejections {
    /// Returns the event to log.
    pub(in crate::replica) fn add(&mut self, server_id: u32, reason: &str, now_ms: u64) -> Event {
        self.0.insert(server_id, (reason.to_owned(), now_ms.saturating_add(HOLD_MS)));
        Event::Refused { server_id, reason: reason.to_owned() }
    }

    pub(in crate::replica) fn remove(&mut self, server_id: u32) {
        self.0.remove(&server_id);
    }

    pub(super) fn expire(&mut self, now: Now) {
        self.0.retain(|_, (_, until_ms)| *until_ms > now.mono_ms);
    }

    pub(in crate::replica) fn alarms(&self) -> Vec<Event> {
        self.0.iter().map(|(&server_id, (reason, _))| Event::Refused { server_id, reason: reason.clone() }).collect()
    }
}

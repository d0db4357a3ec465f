//! The outputs that a handler has decided on.

use polyarch_model::api::event::Event;

use super::sessions::Sessions;
use crate::replica::Output;
use crate::replication::LinkId;
use crate::replication::peer::PeerMessage;

/// Outputs in the order of their decisions.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    outputs: Vec<Output>,
}

impl Outbox {
    pub(super) fn push(&mut self, output: Output) {
        self.outputs.push(output);
    }

    pub(super) fn event(&mut self, event: Event) {
        self.push(Output::Event(event));
    }

    /// Sends a message if the link exists now. The next decision may close the link.
    pub(super) fn send(&mut self, sessions: &Sessions, link: LinkId, message: PeerMessage) {
        if sessions.contains_key(&link) {
            self.push(Output::Send(link, message));
        }
    }

    pub(super) fn into_outputs(self) -> Vec<Output> {
        self.outputs
    }
}

//! The output queue, which holds each output until the log position that it depends on is durable.

use polyarch_crdt::seeded_bug;

use super::{Durability, Output, Replica, RequestTag};
use crate::api::event::Event;
use crate::api::{Refusal, Response};
use crate::replication::LinkId;
use crate::replication::peer::PeerMessage;
use crate::storage::{LogPosition, Storage};

impl<S: Storage> Replica<S> {
    /// The next thing to do, of those that need no more of the log than `durable` to be synced.
    pub fn poll_output(&mut self, durable: LogPosition) -> Option<Output> {
        if let Some(output) = self.at_once.pop_front() {
            return Some(output);
        }
        match self.outputs.front() {
            Some((needs, _)) if *needs <= durable || seeded_bug("send-before-durable") => {
                self.outputs.pop_front().map(|(_, output)| output)
            }
            _ => None,
        }
    }

    pub(super) fn answer(&mut self, tag: RequestTag, result: Result<Response, Refusal>) {
        let answer = Output::Answer(tag, result);
        match self.config.durability {
            Durability::Interval => self.at_once.push_back(answer),
            Durability::Sync => self.output(answer),
        }
    }

    /// Says something on a link, if what is spoken there has such a message: the one place that
    /// decides that. Whoever asks for it to be said need not know; what a link of an older version
    /// is not told, its end has to do without.
    pub(super) fn send(&mut self, link: LinkId, message: PeerMessage) {
        if self.peers.session(link).is_some_and(|session| message.since() <= session.version) {
            self.output(Output::Send(link, message));
        }
    }

    /// Says something on all links but the one that it came by.
    pub(super) fn flood(&mut self, message: &PeerMessage, from: Option<LinkId>) {
        let links: Vec<LinkId> =
            self.peers.established().map(|(link, _)| link).filter(|link| Some(*link) != from).collect();
        for link in links {
            self.send(link, message.clone());
        }
    }

    pub(super) fn event(&mut self, event: Event) {
        self.output(Output::Event(event));
    }

    pub(super) fn output(&mut self, output: Output) {
        if output.is_activity() {
            self.active_ms = self.handled_ms;
        }
        let speaks_of_staged =
            matches!(output, Output::Answer(..) | Output::Send(_, PeerMessage::Subscribe(_) | PeerMessage::Refuse(_)));
        // With "interval" the disk may be behind for long, and links must not stand still meanwhile.
        // What speaks only of what is durable, or of nothing, need not wait for it.
        let needs = match self.config.durability {
            Durability::Interval if !speaks_of_staged => LogPosition::default(),
            _ => self.position_needed(),
        };
        match needs == LogPosition::default() && self.config.durability == Durability::Interval {
            true => self.at_once.push_back(output),
            false => self.outputs.push_back((needs, output)),
        }
    }

    /// Whatever leaves now may speak of all that is staged.
    pub(super) fn position_needed(&self) -> LogPosition {
        match self.failed {
            None => self.storage.staged_end(),
            Some(_) => LogPosition::default(),
        }
    }
}

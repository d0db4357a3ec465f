//! The output queue, which holds each output until the log position that it depends on is durable.

use std::collections::VecDeque;

use polyarch_crdt::seeded_bug;
use polyarch_model::api::event::Event;
use polyarch_model::api::{Refusal, Response};
use polyarch_model::storage::{LogPosition, Storage};

use super::{Durability, Output, Replica, Requester};
use crate::replication::LinkId;
use crate::replication::peer::PeerMessage;

/// The outputs that the driver has not polled yet.
#[derive(Debug, Default)]
pub(super) struct OutputQueue {
    /// Outputs in order, each with the log position that must be durable first.
    waiting: VecDeque<(LogPosition, Output)>,
    /// Outputs that wait neither for a sync nor for earlier outputs.
    immediate: VecDeque<Output>,
    /// Whether a client or a member waits for the next sync, also with `durability = "interval"`.
    pub(super) is_sync_requested: bool,
}

impl OutputQueue {
    fn pop(&mut self, durable: LogPosition) -> Option<Output> {
        if let Some(output) = self.immediate.pop_front() {
            return Some(output);
        }
        match self.waiting.front() {
            Some((needs, _)) if *needs <= durable || seeded_bug("send-before-durable") => {
                self.waiting.pop_front().map(|(_, output)| output)
            }
            _ => None,
        }
    }

    /// Queues outputs that wait for no sync.
    pub(super) fn extend_immediate(&mut self, outputs: impl Iterator<Item = Output>) {
        self.immediate.extend(outputs);
    }

    /// Handles a storage failure. Of the outputs that need more than `durable`, responses become errors, events stay, and
    /// the others are dropped.
    pub(super) fn fail(&mut self, reason: &str, durable: LogPosition, staged_end: LogPosition) {
        // With "interval", the writes of this group that already have a response are not published either.
        let unpublished = std::mem::take(&mut self.immediate).into_iter().map(|output| (staged_end, output));
        let waiting: Vec<_> = unpublished.chain(std::mem::take(&mut self.waiting)).collect();
        for (needs, output) in waiting {
            match output {
                output if needs <= durable => self.waiting.push_back((needs, output)),
                Output::Answer(tag, _) => {
                    let refusal = Refusal::StorageFailed(reason.to_owned());
                    self.waiting.push_back((LogPosition::default(), Output::Answer(tag, Err(refusal))));
                }
                Output::Event(event) => self.waiting.push_back((LogPosition::default(), Output::Event(event))),
                _ => {}
            }
        }
    }
}

impl<S: Storage> Replica<S> {
    /// The next output that needs the log to be synced no further than `durable`.
    pub fn poll_output(&mut self, durable: LogPosition) -> Option<Output> {
        self.outputs.pop(durable)
    }

    pub(super) fn answer(&mut self, to: impl Into<Requester>, result: Result<Response, Refusal>) {
        self.note_response(&result);
        let tag = match to.into() {
            Requester::Client(tag) => tag,
            Requester::Member { group, index } => return self.collect_result(group, index, result),
        };
        let answer = Output::Answer(tag, result);
        match self.config.durability {
            Durability::Interval => self.outputs.immediate.push_back(answer),
            Durability::Sync => self.output(answer),
        }
    }

    /// Responds once everything that is staged is durable, in both durability modes.
    pub(super) fn answer_when_durable(&mut self, to: impl Into<Requester>, result: Result<Response, Refusal>) {
        self.note_response(&result);
        match to.into() {
            Requester::Member { group, index } => self.collect_result(group, index, result),
            Requester::Client(tag) => self.output_when_durable(Output::Answer(tag, result)),
        }
    }

    fn note_response(&mut self, result: &Result<Response, Refusal>) {
        if let Err(refusal) = result {
            self.coordination.certified_failures().note_refusal(refusal);
        }
    }

    /// Sends a message once everything that is staged is durable, in both durability modes.
    pub(super) fn send_when_durable(&mut self, link: LinkId, message: PeerMessage) {
        if self.peers.session(link).is_some() {
            self.output_when_durable(Output::Send(link, message));
        }
    }

    fn output_when_durable(&mut self, output: Output) {
        self.request_sync();
        self.outputs.waiting.push_back((self.position_needed(), output));
    }

    pub(super) fn request_sync(&mut self) {
        self.outputs.is_sync_requested |= !self.durable.staged.is_empty();
    }

    /// Whether a client or a member waits for the next sync. With `durability = "interval"` the driver then syncs early.
    pub fn is_sync_requested(&self) -> bool {
        self.outputs.is_sync_requested
    }

    /// Sends a message if the link exists.
    pub(super) fn send(&mut self, link: LinkId, message: PeerMessage) {
        if self.peers.session(link).is_some() {
            self.output(Output::Send(link, message));
        }
    }

    pub(super) fn event(&mut self, event: Event) {
        self.output(Output::Event(event));
    }

    pub(super) fn output(&mut self, output: Output) {
        if output.is_activity() {
            self.ticks.note_activity();
        }
        // Raft has a log of its own.
        if matches!(&output, Output::Voter(_))
            || matches!(&output, Output::Send(_, PeerMessage::Call(call)) if call.is_raft())
        {
            return self.outputs.immediate.push_back(output);
        }
        // An extension must not overtake its subscription.
        let refers_to_staged = matches!(
            output,
            Output::Answer(..)
                | Output::Send(_, PeerMessage::Subscribe(_) | PeerMessage::SubscribeMore(_) | PeerMessage::Refuse(_))
        );
        // With "interval" the disk may lag for a long time, and links must not stall meanwhile. An output that refers
        // only to durable state, or to no state, need not wait for the sync.
        let needs = match self.config.durability {
            Durability::Interval if !refers_to_staged => LogPosition::default(),
            _ => self.position_needed(),
        };
        match needs == LogPosition::default() && self.config.durability == Durability::Interval {
            true => self.outputs.immediate.push_back(output),
            false => self.outputs.waiting.push_back((needs, output)),
        }
    }

    /// An output that is queued now may refer to everything that is staged.
    pub(super) fn position_needed(&self) -> LogPosition {
        match self.faults.failure() {
            None => self.storage.staged_end(),
            Some(_) => LogPosition::default(),
        }
    }
}

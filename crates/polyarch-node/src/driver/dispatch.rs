//! The way of each message to its part of the driver, and of each output of the replica to its receiver.

use polyarch_crdt::Dot;
use polyarch_model::api::event::Event;
use polyarch_model::api::{Refusal, Response};
use polyarch_model::cluster::catalog::MemberStatus;
use polyarch_protocol::peer::PeerMessage;
use polyarch_protocol::{Input, Output, RequestTag};

use super::Driver;
use super::chain_hash::chain_hash;
use crate::channels::ToDriver;
use crate::channels::link::Control;
use crate::view::availability::Availability;

impl Driver {
    /// Handles one message. Returns whether the driver must stop.
    pub(super) fn handle(&mut self, message: ToDriver) -> bool {
        match message {
            ToDriver::Input(input) => self.committer.handle(*input),
            ToDriver::Requests(inputs) => self.committer.handle_all(inputs),
            ToDriver::ParsedRequests(inputs, parsed) => {
                self.committer.replica.set_parsed(parsed.writes);
                self.committer.handle_all(inputs);
                self.committer.replica.set_parsed(Vec::new());
            }
            ToDriver::OpenClient(stream, answers) => self.outbox.open(stream, answers),
            ToDriver::CloseClient(stream) => self.outbox.close(stream),
            ToDriver::OpenLink(link, handle) => self.links.insert(link, handle, &mut self.committer.replica),
            ToDriver::CloseLink(link) => self.links.remove(link),
            ToDriver::PeerMessage(link, message, _permit) => {
                if matches!(message, PeerMessage::Hello(_)) {
                    // The first heartbeat follows before the next tick.
                    self.links.note_round_trip(link, &mut self.committer.replica);
                }
                let is_heartbeat = matches!(
                    message,
                    PeerMessage::Heartbeat(_) | PeerMessage::BasedHeartbeat(_) | PeerMessage::HeartbeatDelta(_)
                );
                self.committer.handle(Input::Message(link, message));
                if is_heartbeat {
                    self.maintenance.recovery.note_heartbeat(&self.committer, &self.links);
                }
            }
            ToDriver::Events(tag, limit) => self.answer(tag, Ok(Response::Events(self.committer.events.last(limit)))),
            ToDriver::Alarms(tag, others) => {
                let alarms =
                    self.committer.events.alarms(&[self.alarms(), others].concat(), self.committer.now().wall_ms);
                self.answer(tag, Ok(Response::Alarms(alarms)));
            }
            ToDriver::ChainHash(tag, dot) => self.find_chain_hash(tag, dot),
            ToDriver::LogEvent(event) => self.committer.events.log(&event),
            ToDriver::Response(tag, result) => self.answer(tag, result),
            ToDriver::Checkpointed => self.checkpoints.poll(&mut self.committer),
            ToDriver::IsEstablished(link, sender) => {
                // The caller may have stopped waiting.
                let replica = &self.committer.replica;
                let _ = sender.send(replica.is_established(link) || replica.is_followed_on(link));
            }
            ToDriver::BackedUp(sent) => self.maintenance.note_backup(sent),
            ToDriver::Pin(pinned) => self.snapshots.request_pin(pinned),
            ToDriver::SnapshotFetched(result) => self.snapshots.fetched(&mut self.committer, result),
            ToDriver::Joined => self.snapshots.joined(&mut self.committer),
            ToDriver::HandOver(ended) => self.voter.begin_handover(&mut self.committer, ended),
            ToDriver::Stop => return true,
        }
        false
    }

    pub(super) fn perform_outputs(&mut self) {
        self.links.router.follow_link_state(self.committer.replica.link_state());
        let durable = self.committer.replica.storage().durable_end();
        while let Some(output) = self.committer.replica.poll_output(durable) {
            match output {
                Output::Answer(tag, result) => self.answer(tag, result),
                Output::Send(link, message) => self.links.send(link, Control::Message(message)),
                Output::Serve(link, feed) => self.links.with(link, |handle| handle.feeds.put(feed)),
                Output::ServeMore(link, more) => self.links.with(link, |handle| handle.feeds.put_extension(more)),
                Output::FeedMore(link) => self.links.with(link, |handle| handle.more.notify_one()),
                Output::GroupTaken(link) => self.links.with(link, |handle| handle.groups.add_permits(1)),
                Output::FetchSnapshot(link) => {
                    // The history must yield before the first part arrives.
                    self.maintenance.remove_log(&mut self.committer);
                    self.snapshots.fetch_snapshot(&mut self.committer, self.links.get(link));
                }
                Output::CloseLink(link, reason) => self.links.close(link, reason),
                Output::ScanBuckets(wanted) => self.digest_scan.scan_buckets(&mut self.committer, wanted),
                Output::Scan(scan) => self.background_scans.run(&mut self.committer, scan),
                Output::Event(event) => {
                    if self.committer.view.rejections.note(&event) {
                        self.committer.events.log(&event);
                    }
                }
                Output::Voter(message) => self.voter.send(message),
            }
        }
        self.outbox.flush();
    }

    /// Searches the log for a chain hash. It runs in the background, because it may read a complete segment.
    fn find_chain_hash(&self, tag: RequestTag, dot: Dot) {
        let log = self.committer.replica.storage().log_reader();
        let inbox = self.committer.inbox.clone();
        self.committer.runtime.spawn_blocking(move || {
            let found = chain_hash(&log, dot).map_err(|error| Refusal::Unreadable(error.to_string()));
            // The driver may have stopped.
            let _ = inbox.send(ToDriver::Response(tag, found.map(Response::ChainHash)));
        });
    }

    fn answer(&mut self, tag: RequestTag, mut result: Result<Response, Refusal>) {
        if let Ok(Response::Status(status)) = &mut result {
            (status.counters.link_bytes_sent, status.counters.link_bytes_received) = self.links.bytes();
            status.counters.checkpoints = self.checkpoints.count();
            // The replica does not know of a removal that an earlier process learned of.
            let availability = self.committer.view.availability.get();
            if availability == Availability::Removed {
                status.status = Some(MemberStatus::Removed);
            }
            if status.writes_refused.is_none()
                && let Some(refusal) = availability.refusal()
            {
                status.set_refusal(&refusal);
            }
        }
        if let Ok(Response::Coordination(view)) = &mut result {
            self.links.router.add_counts(&mut view.counters);
        }
        if let Ok(Response::Condition(condition)) = &mut result {
            condition.snapshot = self.snapshots.snapshot_view(&self.committer);
            condition.salvage = self.salvage.view();
        }
        self.outbox.push(tag, result);
    }

    /// The active alarms.
    fn alarms(&self) -> Vec<Event> {
        let mut alarms = self.committer.replica.alarms(self.committer.now());
        if self.committer.replica.is_full() {
            let obstacles = self.checkpoints.obstacles(&self.committer);
            alarms.iter_mut().for_each(|alarm| obstacles.explain(alarm));
        }
        alarms.extend(self.maintenance.disk_alarms(&self.committer));
        alarms.extend(self.salvage.alarms());
        alarms.extend(self.checkpoints.alarm());
        alarms.extend(self.maintenance.state_alarms(&self.committer));
        alarms.extend(self.checkpoints.conversion.alarm());
        alarms
    }
}

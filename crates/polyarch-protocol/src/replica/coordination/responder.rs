//! The receiving side of barriers and write concerns: responds once this node has the caller's write sets on disk.

use std::collections::BTreeMap;

use polyarch_crdt::{AppliedSet, seeded_bug};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::storage::Storage;

use super::calls::Caller;
use crate::background_scan::{BackgroundScan, Found, Goal, Scanned};
use crate::replica::{Now, Output, Replica};
use crate::replication::call::{CallBody, MemberReport, Report};

/// A call is forgotten if its caller has not repeated it for this long.
const FORGET_AFTER_MS: u64 = 10_000;
/// A member's further calls are dropped while its waiting calls name this many origins in total.
const WAITING_DOTS_MAX: usize = 4_096;
/// Keyspace scans that may be queued.
const SCANS_MAX: usize = 16;

/// The calls that this node has not responded to yet.
#[derive(Debug, Default)]
pub(super) struct Responder {
    waiting: BTreeMap<Caller, Waiting>,
    /// The calls whose keyspace is being scanned, by the id of the scan.
    scanning: BTreeMap<u64, (Caller, KeyspaceId)>,
    /// The number of received write sets when `waiting` was last checked. `None` if a call has arrived since.
    checked_at: Option<u64>,
}

#[derive(Debug)]
struct Waiting {
    set: AppliedSet,
    report: Report,
    until_ms: u64,
}

impl Responder {
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn expire(&mut self, now: Now) {
        self.waiting.retain(|_, waiting| waiting.until_ms > now.mono_ms);
    }

    fn has_room_for(&self, server_id: u32) -> bool {
        let of_member = self.waiting.iter().filter(|(caller, _)| caller.server_id == server_id);
        of_member.map(|(_, waiting)| 1 + waiting.set.len()).sum::<usize>() < WAITING_DOTS_MAX
    }
}

impl<S: Storage> Replica<S> {
    pub(super) fn take_reach(&mut self, caller: Caller, set: AppliedSet, report: Report, now: Now) {
        let is_member = caller.server_id == self.config.server_id || self.catalog.member(caller.server_id).is_some();
        let responder = &mut self.coordination.responder;
        if responder.scanning.values().any(|(scanned_for, _)| *scanned_for == caller) {
            return;
        }
        let is_accepted =
            responder.waiting.contains_key(&caller) || (is_member && responder.has_room_for(caller.server_id));
        if !is_accepted {
            self.coordination.counters.calls_dropped += 1;
            return;
        }
        responder.waiting.insert(caller, Waiting { set, report, until_ms: now.mono_ms + FORGET_AFTER_MS });
        responder.checked_at = None;
    }

    /// Responds to the calls whose write sets are applied. The responses leave after the next sync.
    pub(super) fn respond(&mut self, now: Now) {
        // A quiesced keyspace still changes until the leader's proposals from before the quiesce are committed.
        if self.has_proposals_before_quiesce() {
            self.coordination.responder.checked_at = None;
            return self.respond_where(|report| report == Report::Nothing, now);
        }
        let responder = &mut self.coordination.responder;
        if responder.checked_at.replace(self.counters.received) != Some(self.counters.received) {
            self.respond_where(|_| true, now);
        }
    }

    fn respond_where(&mut self, is_due: impl Fn(Report) -> bool, now: Now) {
        let responder = &mut self.coordination.responder;
        let applied = self.frontier.heads.applied();
        let is_reached = |waiting: &Waiting| applied.includes_all(&waiting.set) || seeded_bug("reach-answered-early");
        let reached: Vec<_> =
            responder.waiting.extract_if(.., |_, waiting| is_due(waiting.report) && is_reached(waiting)).collect();
        for (caller, waiting) in reached {
            match waiting.report {
                Report::Nothing => self.reply(caller, CallBody::Reached(None)),
                Report::Node
                | Report::NodeOfLevel4
                | Report::NodeOfLevel5
                | Report::NodeOfLevel6
                | Report::NodeOfLevel7
                | Report::NodeOfLevel8
                | Report::NodeOfLevel9 => {
                    self.report(caller, None, self.frontier.digest.total(), now);
                }
                Report::Keyspace(keyspace) => self.scan_for(caller, keyspace),
            }
        }
    }

    fn scan_for(&mut self, caller: Caller, keyspace: KeyspaceId) {
        if self.coordination.responder.scanning.len() >= SCANS_MAX || !keyspace.is_of_clients() {
            self.coordination.counters.calls_dropped += 1;
            return;
        }
        let id = self.coordination.next_id();
        self.coordination.responder.scanning.insert(id, (caller, keyspace));
        let scan = BackgroundScan { id, keyspace, prefix: Default::default(), after: None, goal: Goal::Digest };
        self.output(Output::Scan(scan));
    }

    /// After a failed scan nothing is sent, and the caller's next repetition starts another.
    pub(super) fn report_scanned(&mut self, scanned: &Scanned, now: Now) {
        let call = self.coordination.responder.scanning.remove(&scanned.id);
        if let (Some((caller, keyspace)), Some(Found::Digest(digest))) = (call, &scanned.found) {
            self.report(caller, Some(keyspace), *digest, now);
        }
    }

    fn report(&mut self, caller: Caller, keyspace: Option<KeyspaceId>, digest: u128, now: Now) {
        let server_id = self.config.server_id;
        let applied = self.frontier.heads.applied().beyond_base();
        let is_quiesced = self.catalog.schema().quiesced_until(keyspace, self.writes.quiesce_ms()).is_some();
        let report = MemberReport::new(server_id, applied, digest, is_quiesced, now.wall_ms);
        if caller.server_id == server_id {
            self.coordination.barriers.take_report(server_id, caller.id, report, now);
        } else {
            self.reply(caller, CallBody::Reached(Some(report)));
        }
    }
}

//! Snapshots: the donor's scan, the transfer, the merge and the installation. This follows the real node's threads and
//! driver, divided into events.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::{Dot, Origin};
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::replication::snapshot::{SnapshotBegin, SnapshotId, SnapshotPart, SnapshotSource, SnapshotStep};
use polyarch_model::replication::snapshot_transfer::{SnapshotFetch, compress_part, decompress_part};
use polyarch_model::storage::Storage;
use polyarch_protocol::peer::{PeerMessage, Refuse};
use polyarch_protocol::{Durability, Input, LinkId};
use polyarch_store::{DonorRecords, Pin};

use super::bottleneck::SLICE_US;
use super::faults::End;
use super::network::Parcel;
use super::{CLUSTER, Event, World};
use crate::disk::{SimIncoming, SimJoinJob, SimJoined};
use crate::fault::Fault;
use crate::invariants::{
    Checked, Violation, applied_once_and_in_order, nothing_leaves_before_durable, pinned_log_stays,
    snapshots_are_needed,
};
use crate::registers::Seen;

/// The maximum number of concurrent scans on a node.
const WALKS_MAX: usize = 4;
/// How long a donor may be silent, in addition to [`SILENT_ROUND_TRIPS`].
const SILENT_MAX_US: u64 = 5_000_000;
const SILENT_ROUND_TRIPS: u64 = 20;

/// How long a member trusts another's report that its log does not have a write set.
const REFUSAL_STANDS_US: u64 = 30_000_000;

/// A subscription that a log could not serve.
pub(super) struct FeedRefusal {
    /// What the receiver had of the origin.
    seq: u64,
    at_us: u64,
}

/// The snapshot state of a process.
#[derive(Default)]
pub struct Snapshots {
    /// The scans in progress, by link and fetch.
    walks: BTreeMap<(u64, u64), Walk>,
    /// The pins of interrupted scans.
    held: BTreeMap<SnapshotId, (SnapshotBegin, Pin)>,
    /// The scans that start once nothing is staged, by link and fetch.
    wanted: Vec<(u64, u64)>,
    /// A scan is waiting for the data that it read to be durable.
    awaits_durable: bool,
    fetching: Option<Fetching>,
    joining: Joining,
}

/// A donor's scan.
struct Walk {
    begin: SnapshotBegin,
    pin: Pin,
    source: SnapshotSource,
}

/// A fetch in progress.
struct Fetching {
    link: u64,
    fetch: u64,
    donor: u32,
    /// The partial snapshot of an earlier fetch, until the donor confirms whether it resumes.
    held: Option<SimIncoming>,
    receiver: Option<SimIncoming>,
    /// The request that would have resumed the transfer after its first part.
    begun_at: Option<SnapshotFetch>,
    received_us: u64,
}

/// The state of a snapshot's merge.
#[derive(Default)]
enum Joining {
    #[default]
    No,
    /// The snapshot file is complete.
    Due(SimIncoming),
    /// The merge is about to run.
    Begun(Box<SimJoinJob>),
    /// The merge has ended, and the driver does not know yet.
    Ended(Box<SimJoined>),
    /// The merged state is ready to be installed.
    Done(Box<SimJoined>),
}

impl Snapshots {
    /// Whether anything waits for a moment at which nothing is staged.
    pub(super) fn wants_sync(&self) -> bool {
        self.awaits_durable || !self.wanted.is_empty() || matches!(self.joining, Joining::Due(_) | Joining::Done(_))
    }

    /// Whether a merged state must be installed before another checkpoint starts.
    pub(super) fn awaits_adoption(&self) -> bool {
        matches!(self.joining, Joining::Done(_))
    }

    /// Whether a complete snapshot is not installed yet.
    pub(super) fn is_joining(&self) -> bool {
        !matches!(self.joining, Joining::No)
    }

    /// Whether a snapshot is being received, sent or merged.
    pub(super) fn is_in_use(&self) -> bool {
        self.fetching.is_some() || !self.walks.is_empty() || self.is_joining()
    }
}

/// The donor's side.
impl World {
    pub(super) fn snapshot_asked(&mut self, at: usize, link: u64, fetch: u64, frame: &Bytes) -> Checked {
        let (SnapshotFetch { resume, log_held }, _) = SnapshotFetch::decode(frame).map_err(|error| {
            Violation::new("messages_decode", format!("node {}: {error}", self.nodes[at].server_id))
        })?;
        self.push_input(at, Input::SnapshotSent { link: LinkId(link), begins: true }, None);
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
        let snapshots = &mut process.snapshots;
        if snapshots.walks.len() + snapshots.wanted.len() >= WALKS_MAX {
            self.give_up_snapshot(at, link, fetch, format!("it sends {WALKS_MAX} snapshots already"));
            return Ok(());
        }
        let held = resume.and_then(|resume| Some((snapshots.held.remove(&resume.id)?, resume.keys)));
        match held.filter(|((_, pin), _)| pin.is_valid()) {
            Some(((begin, pin), keys)) => {
                let source = SnapshotSource::resumed(begin.clone(), pin.position(), keys).without_log(log_held);
                self.begin_walk(at, (link, fetch), begin, pin, source);
            }
            None => {
                snapshots.wanted.push((link, fetch));
                self.push_input(at, Input::Tick, None);
            }
        }
        Ok(())
    }

    fn give_up_snapshot(&mut self, at: usize, link: u64, fetch: u64, reason: String) {
        self.note(format_args!("node {} gives up a snapshot: {reason}", at + 1));
        self.push_input(at, Input::SnapshotSent { link: LinkId(link), begins: false }, None);
        let frame = SnapshotPart::GivenUp(reason).encode().into();
        self.send(at, link, Parcel::Snapshot { fetch, frame });
    }

    fn begin_walk(&mut self, at: usize, key: (u64, u64), begin: SnapshotBegin, pin: Pin, source: SnapshotSource) {
        let source = source.with_part_bytes(self.scenario.part_bytes);
        let boot = self.nodes[at].boot;
        let Some(process) = self.nodes[at].process.as_mut() else { return };
        process.snapshots.walks.insert(key, Walk { begin, pin, source });
        self.after(1, Event::PollSnapshot { at, boot, link: key.0, fetch: key.1 });
    }

    /// Continues a scan.
    pub(super) fn poll_snapshot(&mut self, at: usize, boot: u64, link: u64, fetch: u64) -> Checked {
        let again = Event::PollSnapshot { at, boot, link, fetch };
        if let Some(left_us) = self.pause_left(at) {
            self.after(left_us, again);
            return Ok(());
        }
        if self.bottleneck_from(at, link).is_some_and(|bottleneck| bottleneck.holds_part_of(fetch)) {
            self.after(SLICE_US / 4, again);
            return Ok(());
        }
        let Some(process) = self.nodes[at].process_of(boot) else { return Ok(()) };
        let published_end = process.published_end;
        let records = DonorRecords { records: &process.reader, log: &process.log, published_end: || published_end };
        let Some(walk) = process.snapshots.walks.get_mut(&(link, fetch)) else { return Ok(()) };
        let is_valid = walk.pin.is_valid();
        let step = match is_valid {
            true => walk.source.poll(&records),
            false => SnapshotStep::Failed("it joined a snapshot itself".to_owned()),
        };
        if is_valid {
            self.unless_history_only(pinned_log_stays::check(
                at as u32 + 1,
                self.evidence[at].log_is_damaged(),
                &step,
            ))?;
        }
        let arrives_us = self
            .end(at, link)
            .map(|end| 1 - end.side)
            .and_then(|side| self.network.snapshot_arrives_us(link, side, fetch));
        let in_flight_us = arrives_us.unwrap_or(0).saturating_sub(self.now_us);
        let Some(process) = self.nodes[at].process_of(boot) else { return Ok(()) };
        match step {
            SnapshotStep::Part(frame) => {
                self.unless_history_only(self.check_leaving_part(at, &frame))?;
                let frame = compress_part(frame);
                self.send(at, link, Parcel::Snapshot { fetch, frame: frame.into() });
                let delay_us = self.between(self.scenario.walk_gap_us);
                self.after(delay_us, again);
                if self.is_triggered(at, |armed| &mut armed.in_walk, Fault::KillDonor) {
                    return self.end_suddenly(at);
                }
                self.checkpoint_within_walk(at, boot);
            }
            SnapshotStep::AwaitDurable => {
                process.snapshots.awaits_durable = true;
                self.push_input(at, Input::Tick, None);
                self.after(1_000, again);
            }
            // A donor keeps the link and the pin until its last part is delivered.
            SnapshotStep::Done if in_flight_us > 0 => self.after(in_flight_us + 1, again),
            SnapshotStep::Done => {
                process.snapshots.walks.remove(&(link, fetch));
                self.push_input(at, Input::SnapshotSent { link: LinkId(link), begins: false }, None);
            }
            SnapshotStep::Failed(reason) => {
                process.snapshots.walks.remove(&(link, fetch));
                self.give_up_snapshot(at, link, fetch, reason);
            }
        }
        Ok(())
    }

    /// Sometimes starts a checkpoint between the parts of a scan, because checkpoints release what no scan needs.
    fn checkpoint_within_walk(&mut self, at: usize, boot: u64) {
        if !self.rng.chance(300) {
            return;
        }
        if let Some(process) = self.nodes[at].process_of(boot) {
            process.is_checkpoint_due = true;
        }
        self.begin_due_checkpoint(at, boot);
    }

    /// Checks that the write sets in a snapshot part are on the donor's disk.
    fn check_leaving_part(&self, at: usize, frame: &[u8]) -> Checked {
        let durable = self.history.node(at).durable().seen();
        let server_id = self.nodes[at].server_id;
        match SnapshotPart::decode(frame) {
            Ok(SnapshotPart::Begin(begin)) => {
                nothing_leaves_before_durable::check(server_id, durable, begin.start.heads.applied().iter(), "a walk")
            }
            Ok(SnapshotPart::Log(write_sets)) => {
                let dots = write_sets.iter().filter_map(|bytes| WriteSet::peek_dot(bytes).ok());
                nothing_leaves_before_durable::check(server_id, durable, dots, "a snapshot's log")
            }
            Ok(SnapshotPart::End(heads)) => {
                nothing_leaves_before_durable::check(server_id, durable, heads.applied().iter(), "a snapshot")
            }
            Ok(
                SnapshotPart::Resumed(_)
                | SnapshotPart::Records { .. }
                | SnapshotPart::LogEnd(_)
                | SnapshotPart::GivenUp(_),
            ) => Ok(()),
            Err(error) => Err(Violation::new("messages_decode", format!("node {server_id} sends {error}"))),
        }
    }

    /// Interrupts the scans of a lost link, and keeps their pins for a while.
    pub(super) fn break_walks(&mut self, at: usize, link: u64) {
        let boot = self.nodes[at].boot;
        let Some(process) = self.nodes[at].process.as_mut() else { return };
        let snapshots = &mut process.snapshots;
        snapshots.wanted.retain(|(of, _)| *of != link);
        let broken: Vec<_> = snapshots.walks.extract_if(.., |(of, _), _| *of == link).map(|(_, walk)| walk).collect();
        for Walk { begin, pin, .. } in broken {
            let id = begin.id;
            if let Some(process) = self.nodes[at].process.as_mut() {
                process.snapshots.held.insert(id, (begin, pin));
            }
            let delay_us = self.between((500_000, 20_000_000));
            self.after(delay_us, Event::ReleaseScan { at, boot, id });
        }
    }

    pub(super) fn forget_walk(&mut self, at: usize, boot: u64, id: SnapshotId) {
        if let Some(process) = self.nodes[at].process_of(boot) {
            process.snapshots.held.remove(&id);
        }
    }

    /// Starts the scans that waited for a moment when nothing is staged.
    fn begin_walks(&mut self, at: usize) {
        let Some(process) = self.nodes[at].process.as_mut() else { return };
        process.snapshots.awaits_durable = false;
        for key in std::mem::take(&mut process.snapshots.wanted) {
            let id = SnapshotId((u128::from(self.rng.bits()) << 64) | u128::from(self.rng.bits()));
            let Some(process) = self.nodes[at].process.as_mut() else { return };
            let frontier = process.replica.frontier().clone();
            let Some(pin) = process.replica.storage_mut().store.pin(&frontier) else {
                process.snapshots.wanted.push(key);
                continue;
            };
            let start = pin.start().outline();
            let begin = SnapshotBegin { id, cluster_id: CLUSTER, donor: self.nodes[at].server_id, start };
            let source = SnapshotSource::new(begin.clone(), pin.position());
            self.begin_walk(at, key, begin, pin, source);
        }
    }
}

/// The receiver's side.
impl World {
    /// Checks a node's decision to fetch a snapshot from another.
    pub(super) fn check_fetch(&self, at: usize, donor: u32) -> Checked {
        // A snapshot that was completed before a restart is on this node's own disk. With a clone, it is unknown which
        // of the two processes is the donor.
        let Some(process) = self.nodes[at].process.as_ref().filter(|process| !process.snapshots.is_joining()) else {
            return Ok(());
        };
        let asked = donor as usize - 1;
        let is_asked = process.links.values().any(|end| end.peer == asked);
        if !is_asked || self.has_clone() || self.evidence[asked].log_is_damaged() {
            return Ok(());
        }
        let (staged, durable) = (self.history.node(at).staged().seen(), self.history.node(asked).durable().seen());
        // The donor's log may have been different or corrupt when it rejected the subscription. Since then its disk was
        // restored, or the corrupt part was removed.
        let still_stands = |((donor, receiver, origin), refusal): (&(usize, usize, Origin), &FeedRefusal)| {
            let is_recent = self.now_us - refusal.at_us <= REFUSAL_STANDS_US;
            (*donor, *receiver) == (asked, at) && is_recent && staged.seq(*origin) == refusal.seq
        };
        if self.refusals.iter().any(still_stands) {
            return Ok(());
        }
        let is_in_log = |dot| self.evidence[asked].is_in_log(dot);
        snapshots_are_needed::check(at as u32 + 1, donor, staged, durable, is_in_log)
    }

    /// Records a rejected subscription if the log really cannot serve it.
    pub(super) fn note_refusal(&mut self, donor: usize, link: LinkId, message: &PeerMessage) {
        let PeerMessage::Refuse(Refuse { origin, .. }) = message else { return };
        let process = self.nodes[donor].process.as_ref();
        let Some(receiver) = process.and_then(|process| process.links.get(&link)).map(|end| end.peer) else { return };
        let seq = self.history.node(receiver).staged().seen().seq(*origin);
        let mut lacked =
            (seq + 1..=self.history.node(donor).durable().seen().seq(*origin)).map(|seq| Dot::new(*origin, seq));
        if self.evidence[donor].log_is_damaged() || lacked.any(|dot| !self.evidence[donor].is_in_log(dot)) {
            self.refusals.insert((donor, receiver, *origin), FeedRefusal { seq, at_us: self.now_us });
        }
    }

    /// Fetches a snapshot, or resumes an earlier fetch.
    pub(super) fn fetch_snapshot(&mut self, at: usize, link: LinkId) {
        self.report.snapshots.begun += 1;
        let boot = self.nodes[at].boot;
        let Some(process) = self.nodes[at].process.as_mut() else { return };
        let from = process.replica.fetches_snapshot_from();
        let (true, Some(donor)) = (process.links.contains_key(&link), from) else {
            return self.fetch_ends(at, "its link is gone".to_owned());
        };
        let files = process.replica.storage().store.snapshot_files().clone();
        let held = match SimIncoming::open(files) {
            Ok(held) => held.filter(|held| held.begun().donor == donor && held.begun().cluster_id == CLUSTER),
            Err(error) => return self.fetch_ends(at, error.to_string()),
        };
        let held = match held {
            Some(whole) if whole.is_whole() => {
                process.snapshots.joining = Joining::Due(whole);
                return self.push_input(at, Input::Tick, None);
            }
            held => held,
        };
        let rest = held.as_ref().map_or_else(SnapshotFetch::default, SimIncoming::fetch_rest);
        self.fetches_made += 1;
        let (fetch, received_us) = (self.fetches_made, self.now_us);
        process.snapshots.fetching =
            Some(Fetching { link: link.0, fetch, donor, held, receiver: None, begun_at: None, received_us });
        let frame = rest.encode();
        self.send(at, link.0, Parcel::AskSnapshot { fetch, frame: frame.into() });
        self.after(SILENT_MAX_US, Event::SnapshotSilence { at, boot, fetch });
    }

    /// Whether the donor has been silent for too long.
    pub(super) fn snapshot_silence(&mut self, at: usize, boot: u64, fetch: u64) {
        let now_us = self.now_us;
        let Some(process) = self.nodes[at].process_of(boot) else { return };
        let Some(fetching) = process.snapshots.fetching.as_ref().filter(|fetching| fetching.fetch == fetch) else {
            return;
        };
        let (received_us, link) = (fetching.received_us, fetching.link);
        let until_us = received_us + SILENT_MAX_US + SILENT_ROUND_TRIPS * self.round_trip_us(link);
        match until_us.checked_sub(now_us).filter(|left_us| *left_us > 0) {
            Some(left_us) => self.after(left_us.min(SILENT_MAX_US), Event::SnapshotSilence { at, boot, fetch }),
            None => self.fetch_breaks(at, "it is silent".to_owned()),
        }
    }

    /// Bytes of an incomplete part have arrived.
    pub(super) fn snapshot_progress(&mut self, at: usize, fetch: u64) {
        let fetching = self.nodes[at].process.as_mut().and_then(|process| process.snapshots.fetching.as_mut());
        if let Some(fetching) = fetching.filter(|fetching| fetching.fetch == fetch) {
            fetching.received_us = self.now_us;
        }
    }

    /// The stream of a fetch has broken. That is an interruption if more of the snapshot was stored.
    fn fetch_breaks(&mut self, at: usize, reason: String) {
        let fetching = self.nodes[at].process.as_mut().and_then(|process| process.snapshots.fetching.take());
        let has_advanced = fetching.is_some_and(|f| f.receiver.as_ref().map(SimIncoming::fetch_rest) != f.begun_at);
        let input = if has_advanced { Input::SnapshotInterrupted(reason) } else { Input::SnapshotFailed(reason) };
        self.push_input(at, input, None);
    }

    /// A fetch has ended without a snapshot.
    fn fetch_ends(&mut self, at: usize, reason: String) {
        if let Some(process) = self.nodes[at].process.as_mut() {
            process.snapshots.fetching = None;
        }
        self.push_input(at, Input::SnapshotFailed(reason), None);
    }

    /// Ends the fetch on a lost link.
    pub(super) fn break_fetch(&mut self, at: usize, link: u64) {
        let Some(process) = self.nodes[at].process.as_ref() else { return };
        if process.snapshots.fetching.as_ref().is_some_and(|fetching| fetching.link == link) {
            self.fetch_breaks(at, "the link is gone".to_owned());
        }
    }

    /// Handles a received part.
    pub(super) fn snapshot_part(&mut self, at: usize, fetch: u64, frame: Bytes) -> Checked {
        let frame = &decompress_part(frame).map_err(|error| {
            Violation::new("messages_decode", format!("node {}: {error}", self.nodes[at].server_id))
        })?;
        let now_us = self.now_us;
        if self.nodes[at].process.is_some() && self.is_triggered(at, |armed| &mut armed.in_fetch, Fault::KillReceiver) {
            return self.end_suddenly(at);
        }
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
        let files = process.replica.storage().store.snapshot_files().clone();
        let Some(fetching) = process.snapshots.fetching.as_mut().filter(|fetching| fetching.fetch == fetch) else {
            return Ok(());
        };
        fetching.received_us = now_us;
        let is_resumed = fetching.receiver.is_none() && fetching.held.is_some();
        let pushed = match fetching.receiver.as_mut() {
            Some(receiver) => receiver.push(frame).map_err(|error| error.to_string()),
            None => fetching.first_part(files, frame),
        };
        if let Err(reason) = pushed {
            if self.armed[at].power_cut {
                return self.stop(at, End::PowerCut);
            }
            self.fetch_ends(at, reason);
            return Ok(());
        }
        let took_up = is_resumed
            && fetching.held.is_none()
            && matches!(SnapshotPart::decode(frame), Ok(SnapshotPart::Resumed(_)));
        self.report.snapshots.resumed += usize::from(took_up);
        if let Some(receiver) = fetching.receiver.take_if(|receiver| receiver.is_whole()) {
            process.snapshots.fetching = None;
            process.snapshots.joining = Joining::Due(receiver);
            self.push_input(at, Input::Tick, None);
        }
        Ok(())
    }

    /// Looks for a complete snapshot that an earlier process fetched and did not merge.
    pub(super) fn find_snapshot(&mut self, at: usize) {
        let Some(process) = self.nodes[at].process.as_mut() else { return };
        let (store, frontier) = process.replica.storage_and_frontier();
        match store.store.pending_snapshot(frontier) {
            Ok(Some(snapshot)) if snapshot.is_whole() => {
                let donor = snapshot.begun().donor;
                process.snapshots.joining = Joining::Due(snapshot);
                self.note(format_args!("node {} finds a whole snapshot of node {donor}", at + 1));
                self.push_input(at, Input::SnapshotHeld(donor), None);
            }
            Ok(_) => {}
            Err(error) => self.note(format_args!("node {}: {error}", at + 1)),
        }
    }
}

impl Fetching {
    /// Handles the first part, which states whether the transfer resumes the held snapshot.
    fn first_part(
        &mut self,
        files: polyarch_store::files::simulated::SimulatedDisk,
        frame: &Bytes,
    ) -> Result<(), String> {
        self.receiver = Some(match SnapshotPart::decode(frame).map_err(|error| error.to_string())? {
            SnapshotPart::Begin(begin) if begin.cluster_id != CLUSTER || begin.donor != self.donor => {
                return Err(format!("it is of server {} of cluster {}", begin.donor, begin.cluster_id));
            }
            SnapshotPart::Begin(_) => SimIncoming::begin(files, frame).map_err(|error| error.to_string())?,
            SnapshotPart::GivenUp(reason) => return Err(reason),
            _ => {
                let mut held = self.held.take().ok_or_else(|| "it goes on with what was not asked for".to_owned())?;
                held.push(frame).map_err(|error| error.to_string())?;
                held
            }
        });
        self.begun_at = self.receiver.as_ref().map(SimIncoming::fetch_rest);
        Ok(())
    }
}

/// The merge and the installation.
impl World {
    /// Performs the steps that wait for a moment when nothing is staged.
    pub(super) fn continue_snapshots(&mut self, at: usize) -> Checked {
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
        if !process.snapshots.wants_sync() {
            return Ok(());
        }
        if process.has_failed || process.replica.has_failed() {
            for (link, fetch) in std::mem::take(&mut process.snapshots.wanted) {
                self.give_up_snapshot(at, link, fetch, "its log takes nothing more".to_owned());
            }
            return Ok(());
        }
        if process.is_syncing || process.is_staged() {
            process.sync_due_us = 0;
            return Ok(());
        }
        self.begin_walks(at);
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
        match std::mem::take(&mut process.snapshots.joining) {
            Joining::Due(snapshot) => self.begin_join(at, snapshot),
            Joining::Done(joined) => return self.adopt(at, *joined),
            other => process.snapshots.joining = other,
        }
        Ok(())
    }

    fn begin_join(&mut self, at: usize, snapshot: SimIncoming) {
        let boot = self.nodes[at].boot;
        let Some(process) = self.nodes[at].process.as_mut() else { return };
        let frontier = process.replica.frontier().clone();
        match process.replica.storage_mut().store.begin_join(snapshot, &frontier) {
            Ok(job) => {
                process.snapshots.joining = Joining::Begun(Box::new(job));
                let delay_us = self.between((100, 500_000));
                self.after(delay_us, Event::RunMerge { at, boot });
            }
            Err(snapshot) => process.snapshots.joining = Joining::Due(snapshot),
        }
    }

    /// Runs the whole merge in one step.
    pub(super) fn run_merge(&mut self, at: usize, boot: u64) -> Checked {
        if let Some(left_us) = self.pause_left(at) {
            self.after(left_us, Event::RunMerge { at, boot });
            return Ok(());
        }
        let dies = std::mem::take(&mut self.armed[at].in_join);
        let Some(process) = self.nodes[at].process_of(boot) else { return Ok(()) };
        let Joining::Begun(job) = std::mem::take(&mut process.snapshots.joining) else { return Ok(()) };
        if dies {
            self.lose_power_soon(at);
        }
        let joined = job.run(|_| true);
        let Some(process) = self.nodes[at].process_of(boot) else { return Ok(()) };
        match joined {
            Ok(joined) => {
                process.snapshots.joining = Joining::Ended(Box::new(joined));
                let delay_us = self.between((100, 300_000));
                self.after(delay_us, Event::Joined { at, boot });
            }
            Err(error) => {
                let is_of_the_snapshot = error.is_of_the_snapshot();
                self.note(format_args!("node {}: {error}", at + 1));
                if is_of_the_snapshot && !std::mem::take(&mut self.evidence[at].snapshot_is_damaged) {
                    // No donor may send, and no disk may keep, a snapshot that cannot be merged.
                    let what = format!("node {} cannot join what its donor sent: {error}", at + 1);
                    return Err(Violation::new(crate::invariants::snapshots_can_be_joined::NAME, what));
                }
                self.push_input(at, Input::SnapshotFailed(error.to_string()), None);
            }
        }
        if dies {
            self.power_fails_within(at, Fault::PowerCutInJoin);
            return self.stop(at, End::PowerCutInCheckpoint);
        }
        Ok(())
    }

    /// Cuts the power after a few more operations of the disk or the state store.
    fn lose_power_soon(&mut self, at: usize) {
        let changes = self.rng.below(8);
        match self.rng.chance(500) {
            true => self.nodes[at].devices.state().fail_after(changes as usize),
            false => self.nodes[at].devices.files().stop_after(changes),
        }
        self.armed[at].power_cut = true;
    }

    /// Notifies the driver that the merge has ended.
    pub(super) fn join_ended(&mut self, at: usize, boot: u64) {
        if let Some(left_us) = self.pause_left(at) {
            return self.after(left_us, Event::Joined { at, boot });
        }
        let Some(process) = self.nodes[at].process_of(boot) else { return };
        process.snapshots.joining = match std::mem::take(&mut process.snapshots.joining) {
            Joining::Ended(joined) => Joining::Done(joined),
            other => other,
        };
        self.push_input(at, Input::Tick, None);
    }

    /// Replaces the current state with the merged one, unless a checkpoint is running.
    fn adopt(&mut self, at: usize, joined: SimJoined) -> Checked {
        let server_id = self.nodes[at].server_id;
        let now = self.nodes[at].now(self.now_us);
        // A checkpoint may end during a pause, in which the driver could not sync what had waited for the snapshot.
        let is_paused = self.pause_left(at).is_some();
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
        if is_paused || !process.replica.storage().store.may_adopt() {
            process.snapshots.joining = Joining::Done(Box::new(joined));
            return Ok(());
        }
        let looked = self.history.adopts(at, server_id, joined.snapshot_heads());
        self.unless_history_only(looked)?;
        let dies = std::mem::take(&mut self.armed[at].in_adoption);
        if dies {
            self.lose_power_soon(at);
        }
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
        let frontier = process.replica.frontier().clone();
        let adopted = process.replica.storage_mut().store.adopt(joined, &frontier);
        let is_fatal = adopted.as_ref().is_err_and(polyarch_store::AdoptError::is_fatal);
        if dies || (is_fatal && self.armed[at].power_cut) {
            if dies {
                self.power_fails_within(at, Fault::PowerCutInAdoption);
            }
            self.note(format_args!("node {server_id} loses power in an adoption: {:?}", adopted.err()));
            return self.stop(at, End::PowerCut);
        }
        let frontier = match adopted {
            Ok(frontier) => frontier,
            Err(error) if is_fatal => {
                process.has_failed = true;
                self.push_input(at, Input::StorageFailed(error.to_string()), None);
                return Ok(());
            }
            Err(error) => {
                self.history.adopts_not(at);
                process.durable_end = process.replica.storage().store.durable_end();
                self.push_input(at, Input::SnapshotFailed(error.to_string()), None);
                return Ok(());
            }
        };
        if let Err(error) = process.replica.adopt(frontier, now) {
            process.has_failed = true;
            self.push_input(at, Input::StorageFailed(error.to_string()), None);
            return Ok(());
        }
        self.report.snapshots.joined += 1;
        let looked = self.look_at_adopted(at);
        self.unless_history_only(looked)?;
        self.show_adopted(at)?;
        self.watch_after_snapshot(at)
    }

    /// Checks a node that has installed a merged state.
    fn look_at_adopted(&mut self, at: usize) -> Checked {
        let server_id = self.nodes[at].server_id;
        // The previous state cannot be rebuilt from the log.
        self.armed[at].has_rolled_back = true;
        let gained = self.history.adopted(at);
        self.evidence[at].adopted(gained.iter().map(|written| &written.dot));
        self.note(format_args!("node {server_id} adopts a snapshot, {} write sets", gained.len()));
        for written in &gained {
            if let Some(removed) = &self.operators.removed {
                removed.check(server_id, written.dot)?;
            }
            if written.dot.origin.server_id == server_id {
                self.note_own_came(at, written.dot);
            }
        }
        self.note_drain(at);
        // These write sets had waited for dependencies in the snapshot.
        self.note_appended(at, None)?;
        let Some(process) = &self.nodes[at].process else { return Ok(()) };
        let applied = Seen::from(process.replica.frontier().heads.applied());
        let heads = process.replica.frontier().heads.clone();
        let staged = self.history.node(at).staged().seen();
        if applied != *staged {
            let what = format!("node {server_id} says it has joined {applied:?}, and both sides had {staged:?}");
            return Err(Violation::new(applied_once_and_in_order::NAME, what));
        }
        self.history.check_chains(server_id, &heads)?;
        self.observe_applied(at)?;
        self.check_digest(at)
    }

    /// Publishes the installed state and the write sets applied after it, according to the node's durability.
    fn show_adopted(&mut self, at: usize) -> Checked {
        let boot = self.nodes[at].boot;
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
        process.durable_end = process.replica.storage().store.durable_end();
        if process.is_staged() && self.scenario.durability[at] == Durability::Sync {
            self.sync_done(at, boot)?;
        } else {
            process.replica.storage_mut().store.publish_staged();
            process.published_end = process.replica.storage().staged_end();
            process.published = match self.scenario.durability[at] {
                Durability::Sync => process.replica.durable_applied().clone(),
                Durability::Interval => process.replica.frontier().heads.applied().clone(),
            };
            process.catalog = process.replica.catalog().clone();
            self.history.published(at);
        }
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
        if let Some(retired) = process.replica.storage_mut().store.take_retired() {
            // A scan that ends because of this no longer reads the old state.
            drop(retired.remove());
        }
        let looked = self.inspect(at);
        self.unless_history_only(looked)?;
        self.perform(at)?;
        self.serve_waiting(at)
    }
}

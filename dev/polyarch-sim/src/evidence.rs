//! An external model of a node's disk: the position of each write set in the log, the corrupted parts, and the salvage.
//! The permitted effects of a corruption are derived from this model, not from the node's reports.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use polyarch_crdt::Dot;
use polyarch_model::storage::LogPosition;

use crate::registers::Written;

/// The size of a frame header and the alignment of frames. See `docs/internals/formats.md`.
const FRAME_HEADER_BYTES: u64 = 40;
const ALIGNMENT: u64 = 8;

/// What is known of one node's disk.
#[derive(Debug, Clone, Default)]
pub struct Evidence {
    log: BTreeMap<Dot, FramePosition>,
    /// The segments that were corrupted before their first frame.
    headers: BTreeSet<u64>,
    /// The position of the last checkpoint that a marker file records.
    noted: LogPosition,
    /// The write sets that a repair salvaged and the node has yet to apply.
    waiting: BTreeMap<Dot, Waiting>,
    /// The log does not have the node's whole history, because it was truncated or a snapshot was merged.
    pub is_cut_off: bool,
    /// The marker files were corrupted.
    pub marks_are_damaged: bool,
    /// The state store was corrupted, or rolled back further than allowed.
    pub state_is_damaged: bool,
    /// An incoming snapshot was corrupted.
    pub snapshot_is_damaged: bool,
    /// The salvage was corrupted.
    pub salvage_is_damaged: bool,
    /// The deletion of corrupt segments failed, so they may still exist.
    keeps_damage: bool,
}

/// The position of a write set in a log.
#[derive(Debug, Clone, Copy)]
struct FramePosition {
    begins: u64,
    end: LogPosition,
    /// The log's synced position when this write set was appended.
    synced: LogPosition,
    is_damaged: bool,
}

/// A salvaged write set.
#[derive(Debug, Clone)]
pub struct Waiting {
    /// The write set.
    pub written: Rc<Written>,
    /// The salvaged copy is corrupt, so the node need not apply it.
    pub is_damaged: bool,
    place: FramePosition,
}

impl FramePosition {
    fn new(bytes: usize, end: LogPosition, synced: LogPosition) -> Self {
        let frame_bytes = (FRAME_HEADER_BYTES + bytes as u64).next_multiple_of(ALIGNMENT);
        Self { begins: end.offset.saturating_sub(frame_bytes), end, synced, is_damaged: false }
    }

    fn is_hit(&self, segment: u64, bytes: &Range<u64>) -> bool {
        self.end.segment == segment && self.begins < bytes.end && bytes.start < self.end.offset
    }
}

impl Evidence {
    /// Records that a write set of `bytes` bytes was appended to the log.
    pub fn appended(&mut self, dot: Dot, bytes: usize, end: LogPosition, synced: LogPosition) {
        self.log.insert(dot, FramePosition::new(bytes, end, synced));
    }

    /// Records that the node started with these write sets. All others are no longer in its log.
    pub fn recovered(&mut self, has: impl Fn(Dot) -> bool) {
        self.log.retain(|dot, _| has(*dot));
        let (log, headers) = (&self.log, &mut self.headers);
        headers.retain(|segment| log.values().any(|place| place.end.segment == *segment));
        self.marks_are_damaged = false;
        self.state_is_damaged = false;
        self.keeps_damage = false;
    }

    /// Records that segments were deleted.
    pub fn removed(&mut self, segments: &[u64]) {
        self.log.retain(|_, place| !segments.contains(&place.end.segment));
        self.headers.retain(|segment| !segments.contains(segment));
        self.is_cut_off |= !segments.is_empty();
    }

    /// Records that the disk failed while segments were being deleted.
    pub fn may_have_gone(&mut self, segments: &[u64]) {
        self.keeps_damage |= self.log_is_damaged();
        self.removed(segments);
    }

    /// Records write sets that arrived in a snapshot, and are therefore not in the log.
    pub fn adopted<'a>(&mut self, gained: impl IntoIterator<Item = &'a Dot>) {
        gained.into_iter().for_each(|dot| _ = self.log.remove(dot));
        self.is_cut_off = true;
        self.snapshot_is_damaged = false;
    }

    /// Records a corruption in a segment of the log.
    pub fn log_damaged(&mut self, segment: u64, bytes: &Range<u64>) {
        let of_segment = |place: &&mut FramePosition| place.end.segment == segment;
        let first = self.log.values().filter(|place| place.end.segment == segment).map(|place| place.begins).min();
        if first.is_none_or(|first| bytes.start < first) {
            self.headers.insert(segment);
        }
        for place in self.log.values_mut().filter(of_segment) {
            place.is_damaged |= place.is_hit(segment, bytes);
        }
    }

    /// Records a corruption in a segment of the salvage.
    pub fn salvage_damaged(&mut self, segment: u64, bytes: &Range<u64>) {
        self.salvage_is_damaged = true;
        let first = self.waiting.values().filter(|waiting| waiting.place.end.segment == segment);
        let is_in_header = first.map(|waiting| waiting.place.begins).min().is_none_or(|first| bytes.start < first);
        for waiting in self.waiting.values_mut().filter(|waiting| waiting.place.end.segment == segment) {
            waiting.is_damaged |= is_in_header || waiting.place.is_hit(segment, bytes);
        }
    }

    /// Whether a part of the log that is still needed is corrupt.
    pub fn log_is_damaged(&self) -> bool {
        !self.headers.is_empty() || self.log.values().any(|place| place.is_damaged)
    }

    /// Whether there is corruption that only an operator can repair.
    pub fn is_damaged(&self) -> bool {
        self.log_is_damaged() || self.marks_are_damaged || self.state_is_damaged || self.salvage_is_damaged
    }

    /// Whether the node may fail to start.
    pub fn may_refuse(&self) -> bool {
        self.log_is_damaged() || self.marks_are_damaged || self.state_is_damaged || self.keeps_damage
    }

    /// Records a checkpoint, whose marker file states how far the log was synced.
    pub fn checkpointed(&mut self, at: LogPosition) {
        self.noted = at;
    }

    /// Whether the log may undetectably end before `rest`, its remaining write sets. That is so if the first of them is
    /// unreadable and no intact data shows that it was synced.
    pub fn may_end_before<'a>(&self, rest: impl IntoIterator<Item = &'a Dot>) -> bool {
        let mut rest = rest.into_iter().map(|dot| self.log.get(dot));
        let Some(Some(first)) = rest.next() else { return false };
        let is_lost = first.is_damaged || self.headers.contains(&first.end.segment);
        let is_noted = !self.marks_are_damaged && self.noted >= first.end;
        is_lost && !is_noted && !rest.flatten().any(|place| self.is_witness(place, first))
    }

    /// Whether the frame at `place`, or the header of its segment, shows that an earlier frame was synced. A frame is
    /// valid independently of its segment's header, and a header is written only after all earlier segments are synced.
    fn is_witness(&self, place: &FramePosition, earlier: &FramePosition) -> bool {
        let by_frame = !place.is_damaged && place.synced >= earlier.end;
        let by_header = place.end.segment > earlier.end.segment && !self.headers.contains(&place.end.segment);
        by_frame || by_header
    }

    /// The intact write sets in the existing segments of the log.
    pub fn whole<'a>(&'a self, segments: &'a BTreeSet<u64>) -> impl Iterator<Item = Dot> + 'a {
        let there = self.log.iter().filter(|(_, place)| segments.contains(&place.end.segment));
        there.filter(|(_, place)| !place.is_damaged).map(|(dot, _)| *dot)
    }

    /// Whether a write set is in the log, intact or not.
    pub fn is_in_log(&self, dot: Dot) -> bool {
        self.log.contains_key(&dot)
    }

    /// The salvaged write sets.
    pub fn waiting(&self) -> &BTreeMap<Dot, Waiting> {
        &self.waiting
    }

    /// Whether a write set is in the salvage and intact.
    pub fn waits(&self, dot: Dot) -> bool {
        self.waiting.get(&dot).is_some_and(|waiting| !waiting.is_damaged)
    }

    /// Records a repair. The new log continues after the kept state, or is empty, and `waiting` is the salvage.
    pub fn repaired(&mut self, keeps_state: bool, waiting: impl IntoIterator<Item = (Rc<Written>, LogPosition)>) {
        let waiting = waiting.into_iter().map(|(written, end)| {
            let place = FramePosition::new(written.bytes.len(), end, LogPosition::default());
            (written.dot, Waiting { written, is_damaged: false, place })
        });
        *self = Self { waiting: waiting.collect(), is_cut_off: keeps_state, ..Self::default() };
    }

    /// Records that the salvage was applied and removed.
    pub fn salvage_removed(&mut self) {
        self.waiting.clear();
        self.salvage_is_damaged = false;
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::Origin;

    use super::*;

    fn at(offset: u64) -> LogPosition {
        LogPosition { segment: 1, offset }
    }

    fn dot(seq: u64) -> Dot {
        Dot::new(Origin::new(1, 7), seq)
    }

    /// Three write sets of 24 bytes in frames of 64, after a header of 100 bytes: a group of two, then a group of one.
    fn three() -> Evidence {
        let mut evidence = Evidence::default();
        evidence.appended(dot(1), 24, at(164), at(100));
        evidence.appended(dot(2), 24, at(228), at(100));
        evidence.appended(dot(3), 24, at(292), at(228));
        evidence
    }

    #[test]
    fn only_a_last_group_may_be_lost_silently() {
        let dots = [dot(1), dot(2), dot(3)];
        let damaged = |bytes: Range<u64>| {
            let mut evidence = three();
            evidence.log_damaged(1, &bytes);
            (0..3).map(|from| evidence.may_end_before(&dots[from..])).collect::<Vec<_>>()
        };
        assert_eq!(damaged(250..251), [false, false, true], "the last group");
        assert_eq!(damaged(110..111), [false; 3], "the third was written when the first was synced");
        assert_eq!(damaged(170..300), [false, true, true], "no witness is left");
        assert_eq!(damaged(292..300), [false; 3], "nothing stands there");
        assert_eq!(damaged(10..11), [false, false, true], "the segment's header: frames behind it are whole");
    }

    #[test]
    fn a_segment_is_not_lost_with_its_header_if_there_is_evidence_of_its_sync() {
        let in_second = |offset| LogPosition { segment: 2, offset };
        let mut evidence = three();
        evidence.appended(dot(4), 24, in_second(164), at(292));
        evidence.log_damaged(2, &(10..11));
        assert!(evidence.may_end_before(&[dot(4)]), "one group, which nobody speaks of");
        let mut noted = evidence.clone();
        noted.checkpointed(in_second(164));
        assert!(!noted.may_end_before(&[dot(4)]), "a checkpoint does");
        noted.marks_are_damaged = true;
        assert!(noted.may_end_before(&[dot(4)]));
        evidence.appended(dot(5), 24, in_second(228), in_second(164));
        assert!(!evidence.may_end_before(&[dot(4), dot(5)]), "the next group does");
    }

    #[test]
    fn an_intact_header_shows_that_the_previous_segment_was_synced() {
        let mut evidence = three();
        evidence.appended(dot(4), 24, LogPosition { segment: 2, offset: 164 }, at(228));
        evidence.log_damaged(1, &(250..251));
        assert!(!evidence.may_end_before(&[dot(3), dot(4)]));
        evidence.log_damaged(2, &(10..11));
        assert!(evidence.may_end_before(&[dot(3), dot(4)]));
    }

    #[test]
    fn intact_write_sets_are_not_given_up() {
        let mut evidence = three();
        evidence.log_damaged(1, &(170..171));
        assert_eq!(evidence.whole(&BTreeSet::from([1])).collect::<Vec<_>>(), [dot(1), dot(3)]);
        assert_eq!(evidence.whole(&BTreeSet::from([2])).count(), 0);
        assert!(evidence.may_refuse());
        evidence.recovered(|found| found == dot(1));
        assert!(!evidence.is_damaged());
    }
}

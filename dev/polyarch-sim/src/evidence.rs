//! What is known of a node's disk from the outside: where each write set stands in its log, what was damaged
//! there, and what waits to be applied. From this, and not from what the node says, it is worked out what a
//! damage may cost.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use polyarch_crdt::Dot;
use polyarch_protocol::LogPosition;

use crate::registers::Written;

/// Bytes of a frame before its write set, and what frames begin at a multiple of: see `docs/internals/disk-format.md`.
const FRAME_HEADER_BYTES: u64 = 40;
const ALIGNMENT: u64 = 8;

/// What is known of one node's disk.
#[derive(Debug, Clone, Default)]
pub struct Evidence {
    log: BTreeMap<Dot, Place>,
    /// Segments that something was changed in before their first frame.
    headers: BTreeSet<u64>,
    /// Where the last checkpoint was that a file beside the log knows of.
    noted: LogPosition,
    /// What a repair found, by what is known of it, and the node has yet to apply.
    waiting: BTreeMap<Dot, Waiting>,
    /// The log does not begin where the node did, or something beside it was joined.
    pub is_cut_off: bool,
    /// The small files beside the log were damaged.
    pub marks_are_damaged: bool,
    /// The state was damaged, or rolled back further than it may.
    pub state_is_damaged: bool,
    /// A snapshot on its way in was damaged.
    pub snapshot_is_damaged: bool,
    /// What waits was damaged.
    pub salvage_is_damaged: bool,
    /// Damaged segments were to go, and may still be there.
    keeps_damage: bool,
}

/// Where a write set stands in a log.
#[derive(Debug, Clone, Copy)]
struct Place {
    begins: u64,
    end: LogPosition,
    /// Up to where the log was synced when this was written.
    synced: LogPosition,
    is_damaged: bool,
}

/// A write set that waits.
#[derive(Debug, Clone)]
pub struct Waiting {
    /// It.
    pub written: Rc<Written>,
    /// It is damaged where it stands, and need not be applied.
    pub is_damaged: bool,
    place: Place,
}

impl Place {
    fn new(bytes: usize, end: LogPosition, synced: LogPosition) -> Self {
        let frame_bytes = (FRAME_HEADER_BYTES + bytes as u64).next_multiple_of(ALIGNMENT);
        Self { begins: end.offset.saturating_sub(frame_bytes), end, synced, is_damaged: false }
    }

    fn is_hit(&self, segment: u64, bytes: &Range<u64>) -> bool {
        self.end.segment == segment && self.begins < bytes.end && bytes.start < self.end.offset
    }
}

impl Evidence {
    /// The log took a write set, of so many bytes.
    pub fn appended(&mut self, dot: Dot, bytes: usize, end: LogPosition, synced: LogPosition) {
        self.log.insert(dot, Place::new(bytes, end, synced));
    }

    /// The node came up with these write sets: what else had stood in its log does not stand there any more.
    pub fn recovered(&mut self, has: impl Fn(Dot) -> bool) {
        self.log.retain(|dot, _| has(*dot));
        let (log, headers) = (&self.log, &mut self.headers);
        headers.retain(|segment| log.values().any(|place| place.end.segment == *segment));
        self.marks_are_damaged = false;
        self.state_is_damaged = false;
        self.keeps_damage = false;
    }

    /// Segments went.
    pub fn removed(&mut self, segments: &[u64]) {
        self.log.retain(|_, place| !segments.contains(&place.end.segment));
        self.headers.retain(|segment| !segments.contains(segment));
        self.is_cut_off |= !segments.is_empty();
    }

    /// Segments were to go, and the disk failed meanwhile.
    pub fn may_have_gone(&mut self, segments: &[u64]) {
        self.keeps_damage |= self.log_is_damaged();
        self.removed(segments);
    }

    /// These came with a snapshot, so they do not stand in the log.
    pub fn adopted<'a>(&mut self, gained: impl IntoIterator<Item = &'a Dot>) {
        gained.into_iter().for_each(|dot| _ = self.log.remove(dot));
        self.is_cut_off = true;
        self.snapshot_is_damaged = false;
    }

    /// Something was changed in a segment of the log.
    pub fn log_damaged(&mut self, segment: u64, bytes: &Range<u64>) {
        let of_segment = |place: &&mut Place| place.end.segment == segment;
        let first = self.log.values().filter(|place| place.end.segment == segment).map(|place| place.begins).min();
        if first.is_none_or(|first| bytes.start < first) {
            self.headers.insert(segment);
        }
        for place in self.log.values_mut().filter(of_segment) {
            place.is_damaged |= place.is_hit(segment, bytes);
        }
    }

    /// Something was changed in a segment of what waits.
    pub fn salvage_damaged(&mut self, segment: u64, bytes: &Range<u64>) {
        self.salvage_is_damaged = true;
        let first = self.waiting.values().filter(|waiting| waiting.place.end.segment == segment);
        let is_in_header = first.map(|waiting| waiting.place.begins).min().is_none_or(|first| bytes.start < first);
        for waiting in self.waiting.values_mut().filter(|waiting| waiting.place.end.segment == segment) {
            waiting.is_damaged |= is_in_header || waiting.place.is_hit(segment, bytes);
        }
    }

    /// Whether anything in the log is damaged that is still of use.
    pub fn log_is_damaged(&self) -> bool {
        !self.headers.is_empty() || self.log.values().any(|place| place.is_damaged)
    }

    /// Whether anything is that mends only by hand.
    pub fn is_damaged(&self) -> bool {
        self.log_is_damaged() || self.marks_are_damaged || self.state_is_damaged || self.salvage_is_damaged
    }

    /// Whether a start may refuse.
    pub fn may_refuse(&self) -> bool {
        self.log_is_damaged() || self.marks_are_damaged || self.state_is_damaged || self.keeps_damage
    }

    /// A checkpoint was noted, in a small file beside the log that says how far that was synced.
    pub fn checkpointed(&mut self, at: LogPosition) {
        self.noted = at;
    }

    /// Whether a log may end before the first of `rest`, all that it had from there on, and nobody notice: that
    /// one cannot be found, and nothing that is whole says that it was synced.
    pub fn may_end_before<'a>(&self, rest: impl IntoIterator<Item = &'a Dot>) -> bool {
        let mut rest = rest.into_iter().map(|dot| self.log.get(dot));
        let Some(Some(first)) = rest.next() else { return false };
        let is_lost = first.is_damaged || self.headers.contains(&first.end.segment);
        let is_noted = !self.marks_are_damaged && self.noted >= first.end;
        is_lost && !is_noted && !rest.flatten().any(|place| self.is_witness(place, first))
    }

    /// Whether what stands at a place, or before it in its segment, says that an earlier one was synced. A frame is
    /// whole by itself, whatever became of its segment's header; and a header is written when all before it is synced.
    fn is_witness(&self, place: &Place, earlier: &Place) -> bool {
        let by_frame = !place.is_damaged && place.synced >= earlier.end;
        let by_header = place.end.segment > earlier.end.segment && !self.headers.contains(&place.end.segment);
        by_frame || by_header
    }

    /// What stands whole in the log, in segments that are there.
    pub fn whole<'a>(&'a self, segments: &'a BTreeSet<u64>) -> impl Iterator<Item = Dot> + 'a {
        let there = self.log.iter().filter(|(_, place)| segments.contains(&place.end.segment));
        there.filter(|(_, place)| !place.is_damaged).map(|(dot, _)| *dot)
    }

    /// Whether a write set stands in the log, whole or not.
    pub fn is_in_log(&self, dot: Dot) -> bool {
        self.log.contains_key(&dot)
    }

    /// What waits.
    pub fn waiting(&self) -> &BTreeMap<Dot, Waiting> {
        &self.waiting
    }

    /// Whether it waits here and is whole.
    pub fn waits(&self, dot: Dot) -> bool {
        self.waiting.get(&dot).is_some_and(|waiting| !waiting.is_damaged)
    }

    /// A repair made a log that goes on behind these, or an empty one, and let these wait.
    pub fn repaired(&mut self, keeps_state: bool, waiting: impl IntoIterator<Item = (Rc<Written>, LogPosition)>) {
        let waiting = waiting.into_iter().map(|(written, end)| {
            let place = Place::new(written.bytes.len(), end, LogPosition::default());
            (written.dot, Waiting { written, is_damaged: false, place })
        });
        *self = Self { waiting: waiting.collect(), is_cut_off: keeps_state, ..Self::default() };
    }

    /// All that waited is applied, and gone.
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

    /// Three write sets of 24 bytes in frames of 64, behind a header of 100: one group of two, then one.
    fn three() -> Evidence {
        let mut evidence = Evidence::default();
        evidence.appended(dot(1), 24, at(164), at(100));
        evidence.appended(dot(2), 24, at(228), at(100));
        evidence.appended(dot(3), 24, at(292), at(228));
        evidence
    }

    #[test]
    fn only_a_last_group_may_be_lost_without_a_word() {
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
    fn a_segment_is_not_lost_with_its_header_while_anything_says_that_it_was_synced() {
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
    fn a_whole_header_says_that_the_segment_before_it_was_synced() {
        let mut evidence = three();
        evidence.appended(dot(4), 24, LogPosition { segment: 2, offset: 164 }, at(228));
        evidence.log_damaged(1, &(250..251));
        assert!(!evidence.may_end_before(&[dot(3), dot(4)]));
        evidence.log_damaged(2, &(10..11));
        assert!(evidence.may_end_before(&[dot(3), dot(4)]));
    }

    #[test]
    fn what_is_whole_is_not_given_up() {
        let mut evidence = three();
        evidence.log_damaged(1, &(170..171));
        assert_eq!(evidence.whole(&BTreeSet::from([1])).collect::<Vec<_>>(), [dot(1), dot(3)]);
        assert_eq!(evidence.whole(&BTreeSet::from([2])).count(), 0);
        assert!(evidence.may_refuse());
        evidence.recovered(|found| found == dot(1));
        assert!(!evidence.is_damaged());
    }
}

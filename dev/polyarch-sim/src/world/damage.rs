//! Disk corruption.

use std::ops::Range;

use polyarch_store::state::Rollback;

use super::World;

use super::faults::End;
use crate::disk::{Part, segment_number};
use crate::fault::Fault;
use crate::invariants::{Checked, Violation};

/// The unit in which a disk writes and corrupts data.
const PAGE_BYTES: usize = 512;

/// A kind of corruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Corruption {
    /// One bit.
    Bit,
    /// Several bits in a short range.
    Bits,
    /// A page that reads as zeros.
    Zeros,
    /// A page that has the contents of another page.
    Misplaced,
}

impl World {
    /// Corrupts a file of a node, which is stopped first about half of the time. Returns whether a file was corrupted.
    pub(super) fn damage(&mut self, at: usize, kind: Fault) -> Result<bool, Violation> {
        let part = match kind {
            Fault::DamageMarks => Part::Marks,
            Fault::DamageSnapshot => Part::Snapshot,
            Fault::DamageSalvage => Part::Salvage,
            _ => Part::Log,
        };
        let names = self.nodes[at].devices.names(part);
        let Some(name) = self.rng.pick(&names).cloned() else { return Ok(false) };
        // No promise covers corruption of the cluster's only copy.
        if !self.is_known_outside(&[at]) {
            return Ok(false);
        }
        if self.nodes[at].process.is_some() && self.rng.chance(600) {
            let how = if self.rng.chance(500) { End::Kill } else { End::PowerCut };
            self.stop(at, how)?;
            // The power cut may have removed a new file.
            if !self.nodes[at].devices.names(part).contains(&name) {
                return Ok(false);
            }
        }
        self.make_state_whole(at, part);
        let bytes = self.nodes[at].devices.contents(part, &name);
        let Some((range, corrupted)) = self.corrupt(&bytes) else { return Ok(false) };
        self.nodes[at].devices.damage(part, &name, &range, &corrupted);
        self.note(format_args!("node {}: bytes {range:?} of {name} ({part:?}) are not what was written", at + 1));
        self.note_damage(at, part, &name, &range);
        Ok(true)
    }

    /// The production state store writes batches atomically. In a store that tears them, the records could be
    /// undetectably ahead of a log that lost its last group, which no store is required to handle.
    fn make_state_whole(&mut self, at: usize, part: Part) {
        if part == Part::Log && self.nodes[at].process.is_none() {
            self.nodes[at].devices.state().crash(Rollback::Unflushed);
        }
    }

    fn note_damage(&mut self, at: usize, part: Part, name: &str, range: &Range<usize>) {
        let evidence = &mut self.evidence[at];
        let bytes = range.start as u64..range.end as u64;
        match (part, segment_number(name)) {
            (Part::Log, Some(segment)) => evidence.log_damaged(segment, &bytes),
            (Part::Salvage, Some(segment)) => evidence.salvage_damaged(segment, &bytes),
            (Part::Snapshot, _) => evidence.snapshot_is_damaged = true,
            _ => evidence.marks_are_damaged = true,
        }
        self.was_damaged = true;
    }

    /// A range of a file, and replacement bytes that differ from its contents.
    fn corrupt(&mut self, bytes: &[u8]) -> Option<(Range<usize>, Vec<u8>)> {
        // A log is preallocated, so direct most corruption at the written part.
        let written = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let end = if self.rng.chance(900) { written } else { bytes.len() };
        if end == 0 {
            return None;
        }
        let kind = self.rng.weighted(&[
            (Corruption::Bit, 5),
            (Corruption::Bits, 2),
            (Corruption::Zeros, 2),
            (Corruption::Misplaced, 1),
        ]);
        let at = self.rng.index(end);
        let page =
            |at: usize| at / PAGE_BYTES * PAGE_BYTES..(at / PAGE_BYTES * PAGE_BYTES + PAGE_BYTES).min(bytes.len());
        let range = match kind {
            Corruption::Bit => at..at + 1,
            Corruption::Bits => at..(at + 1 + self.rng.index(64)).min(bytes.len()),
            Corruption::Zeros | Corruption::Misplaced => page(at),
        };
        let mut corrupted = bytes[range.clone()].to_vec();
        match kind {
            Corruption::Bit => corrupted[0] ^= 1 << self.rng.below(8),
            Corruption::Bits => corrupted.iter_mut().for_each(|byte| *byte ^= self.rng.below(256) as u8),
            Corruption::Zeros => corrupted.fill(0),
            Corruption::Misplaced => {
                let from = page(self.rng.index(end));
                let len = from.len().min(corrupted.len());
                corrupted[..len].copy_from_slice(&bytes[from.start..from.start + len]);
            }
        }
        (corrupted != bytes[range.clone()]).then_some((range, corrupted))
    }

    /// Makes a node's state store fail to open, even if the log is truncated.
    pub(super) fn damage_state(&mut self, at: usize) -> Result<bool, Violation> {
        if self.evidence[at].is_cut_off && !self.is_known_outside(&[at]) {
            return Ok(false);
        }
        self.stop(at, End::PowerCut)?;
        self.nodes[at].devices.state().damage();
        if self.evidence[at].is_cut_off {
            self.evidence[at].state_is_damaged = true;
            self.was_damaged = true;
        }
        Ok(true)
    }

    /// Handles a node that started with these write sets. A corrupt end of the synced log may be lost, if it cannot be
    /// distinguished from an end that was never synced.
    pub(super) fn note_damaged_end(&mut self, at: usize, recovered: &crate::registers::Seen) -> Checked {
        let history = self.history.node(at);
        let kept = history.order().iter().take_while(|written| recovered.includes(written.dot)).count();
        let is_short = recovered.missing_of(history.durable().seen()).is_some();
        // Write sets that were only staged are no evidence.
        let synced = history.order().len() - history.unsynced().len();
        let rest: Vec<_> = history.order()[kept.min(synced)..synced].iter().map(|written| written.dot).collect();
        if is_short && self.evidence[at].may_end_before(&rest) {
            self.note(format_args!("node {} has lost the end of its log without knowing it", at + 1));
            let kept = self.history.node(at).up_to(kept);
            self.loses(at, kept);
        }
        Ok(())
    }
}

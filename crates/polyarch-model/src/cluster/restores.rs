//! The marks that restores leave in the history.
//!
//! A position in the history, such as a cursor or the end of a backup, can have write sets that a node is missing. Either
//! the node lags, or a restore has discarded them. Each restored node therefore begins by writing a mark. A position that
//! has the mark belongs to the history after that restore, and a position without it may not.

use polyarch_crdt::{AppliedSet, Dot};

/// The key of the system record [`Restore`](crate::cluster::catalog::SystemRecord::Restore).
pub const RESTORE_KEY: &[u8] = b"restore";

/// The write sets that mark the latest restores. A mark implies the marks that it has superseded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestoreMarks(AppliedSet);

impl RestoreMarks {
    /// Adds the write set of a mark.
    pub fn add(&mut self, mark: Dot) {
        self.0.reach(mark);
    }

    /// Whether a position has all marks.
    pub fn are_in(&self, position: &AppliedSet) -> bool {
        position.includes_all(&self.0)
    }

    /// A write set of `position` that a restore has probably discarded. `applied` is the history that has these marks.
    ///
    /// Shortly after the restore of a single node, the write set may only be late. Another node then has it.
    pub fn discarded(&self, position: &AppliedSet, applied: &AppliedSet) -> Option<Dot> {
        if self.are_in(position) {
            return None;
        }
        position.iter().find(|dot| !applied.includes(*dot))
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::Origin;

    use super::*;

    #[test]
    fn only_a_position_without_the_mark_has_discarded_write_sets() {
        let write = |seq| Dot::new(Origin::new(2, 1), seq);
        let mark = Dot::new(Origin::new(1, 7), 1);
        let set = |dots: &[Dot]| dots.iter().copied().collect::<AppliedSet>();
        let applied = set(&[write(5), mark]);
        let mut marks = RestoreMarks::default();
        assert_eq!(marks.discarded(&set(&[write(6)]), &applied), None);
        marks.add(mark);
        assert_eq!(marks.discarded(&set(&[write(6)]), &applied), Some(write(6)));
        assert_eq!(marks.discarded(&set(&[write(5)]), &applied), None);
        assert_eq!(marks.discarded(&set(&[write(6), mark]), &applied), None);
    }
}

//! The phase after each ordering, in which all nodes replicate to each other until they converge.

use super::NODES;
use super::event::Feeding;
use super::machine::Machine;
use super::model::{names, violation};
use crate::invariants::Checked;

/// Nodes that are not equal after this many rounds of full replication never will be.
const ROUNDS_MAX: usize = 4;

impl Machine<'_> {
    /// Lets all nodes converge, and checks their final state.
    pub(super) fn heal(&mut self) -> Checked {
        for at in 0..NODES {
            self.sync(at)?;
            self.perform(at)?;
            self.look(at)?;
        }
        self.finish_fetches()?;
        for _ in 0..ROUNDS_MAX {
            if !self.feed_all()? {
                break;
            }
        }
        for at in 0..NODES {
            self.look(at)?;
        }
        self.model.check_healed()
    }

    /// Completes the snapshots in progress, so that an ordering need not end with those events.
    fn finish_fetches(&mut self) -> Checked {
        (0..NODES).try_for_each(|at| self.join(at))
    }

    /// Each node fetches its missing write sets from every other node, from the log or, if that is truncated, by
    /// snapshot. Returns whether any node was missing something.
    fn feed_all(&mut self) -> Result<bool, crate::invariants::Violation> {
        let mut any = false;
        for to in 0..NODES {
            for from in (0..NODES).filter(|from| *from != to) {
                let missing_writes = self.missing_writes(to, from);
                if missing_writes == 0 {
                    continue;
                }
                any = true;
                if self.feed(to, from, Feeding::Whole)? && self.missing_writes(to, from) == missing_writes {
                    self.begin_fetch(to, from, 0)?;
                    self.join(to)?;
                }
                if self.missing_writes(to, from) == missing_writes {
                    return Err(violation(names::CONVERGES, to, "is not fed what another has"));
                }
            }
        }
        Ok(any)
    }
}

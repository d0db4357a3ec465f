//! This process's epoch, which gives its write sets their GTIDs and dependencies.
//!
//! The first write set of an epoch carries the whole applied-set as its dependencies, and names the preceding epoch.
//! Later write sets carry only the changes to the applied-set, which are usually none. No file stores the epoch:
//! `Frontier` tracks each server's newest epoch from the replicated write sets.

use polyarch_crdt::{AppliedSet, Dot, Origin, seeded_bug};
use polyarch_model::api::event::Event;
use polyarch_model::frontier::Frontier;
use polyarch_model::model::write_set::Dependencies;

use crate::replica::peers::Peers;
use crate::replica::{Now, ReplicaConfig};

/// The epochs of this process.
#[derive(Debug, Default)]
pub(super) struct Epochs {
    open: Option<Epoch>,
    /// The number of origins that were drawn.
    generated: u64,
}

/// This process's open epoch.
#[derive(Debug)]
struct Epoch {
    origin: Origin,
    /// The write sets of others that were applied since the last local one. They are the dependencies of the next.
    new_dependencies: AppliedSet,
}

impl Epochs {
    /// The origin of this process's open epoch, if there is one.
    pub(super) fn open_origin(&self) -> Option<Origin> {
        self.open.as_ref().map(|epoch| epoch.origin)
    }

    /// Makes a write set that came from another node a dependency of the next local one.
    pub(super) fn note_applied(&mut self, dot: Dot) {
        if let Some(epoch) = &mut self.open {
            epoch.new_dependencies.reach(dot);
        }
    }

    /// Keeps the dependencies of a local write set that could not be written, for the next one.
    pub(super) fn restore_dependencies(&mut self, dependencies: Dependencies) {
        if let (Some(epoch), Dependencies::Changed(new_dependencies)) = (&mut self.open, dependencies) {
            debug_assert!(epoch.new_dependencies.is_empty(), "nothing was applied since they were taken");
            epoch.new_dependencies = new_dependencies;
        }
    }

    /// The number of dots that the next write set lists as dependencies.
    pub(super) fn dependency_count(&self, applied: &AppliedSet) -> usize {
        match &self.open {
            Some(epoch) if applied.seq(epoch.origin) > 0 => epoch.new_dependencies.len(),
            _ => applied.len_beyond_base(),
        }
    }

    /// Closes the epoch if a peer has `seen` more of it than this process, which was therefore rolled back. The next
    /// write opens another. Returns the event if it did.
    pub(super) fn close_if_overtaken(&mut self, applied: &AppliedSet, seen: &AppliedSet) -> Option<Event> {
        let origin = self.open_origin()?;
        let had = applied.seq(origin);
        let peer_has = seen.seq(origin);
        if peer_has <= had {
            return None;
        }
        self.open = None;
        Some(Event::EpochClosed { origin, had, peer_has })
    }

    /// Checks what must hold between two inputs.
    pub(super) fn validate(&self, server_id: u32) -> Result<(), &'static str> {
        if self.open_origin().is_some_and(|origin| origin.server_id != server_id) {
            return Err("the open epoch belongs to another server");
        }
        Ok(())
    }
}

/// The epochs, with the rest of the replica that numbers a write set.
pub(in crate::replica) struct Sequencer<'a> {
    pub(super) state: &'a mut Epochs,
    pub(super) config: &'a ReplicaConfig,
    pub(super) frontier: &'a Frontier,
    pub(super) peers: &'a Peers,
}

impl Sequencer<'_> {
    /// The GTID of this process's next write set, and the event to log if that opens an epoch.
    #[inline]
    pub(super) fn next_dot(&mut self, now: Now) -> (Dot, Option<Event>) {
        let (origin, opened) = match self.state.open_origin() {
            Some(origin) => (origin, None),
            None => self.open_epoch(now),
        };
        (Dot::new(origin, self.frontier.heads.applied().seq(origin) + 1), opened)
    }

    fn open_epoch(&mut self, now: Now) -> (Origin, Option<Event>) {
        debug_assert!(self.state.open.is_none());
        let server_id = self.config.server_id;
        if let (true, Some(used)) = (seeded_bug("epoch-reused"), self.frontier.newest_epoch(server_id)) {
            self.state.open = Some(Epoch { origin: used, new_dependencies: AppliedSet::new() });
            return (used, None);
        }
        let origin = self.unused_origin(server_id, now);
        self.state.open = Some(Epoch { origin, new_dependencies: AppliedSet::new() });
        (origin, Some(Event::EpochOpened { origin, predecessor: self.predecessor() }))
    }

    /// The last write set of this server's newest epoch.
    fn predecessor(&self) -> Option<Dot> {
        let origin = self.frontier.newest_epoch(self.config.server_id)?;
        Some(Dot::new(origin, self.frontier.heads.head(origin).seq))
    }

    /// Takes the dependencies of the write set with this GTID.
    pub(super) fn dependencies(&mut self, dot: Dot) -> Dependencies {
        debug_assert_eq!(self.state.open_origin(), Some(dot.origin));
        if dot.seq == 1 {
            let predecessor = self.predecessor();
            return Dependencies::Whole { predecessor, applied: self.frontier.heads.applied().beyond_base() };
        }
        let new_dependencies = self.state.open.as_mut().map(|epoch| std::mem::take(&mut epoch.new_dependencies));
        Dependencies::Changed(new_dependencies.filter(|_| !seeded_bug("dependencies-left-out")).unwrap_or_default())
    }

    /// Generates a random epoch that neither this node nor its peers know. The hash includes the time, because a
    /// machine that is restored with its memory keeps its boot id.
    pub(in crate::replica) fn unused_origin(&mut self, server_id: u32, now: Now) -> Origin {
        loop {
            let mut hasher = blake3::Hasher::new();
            hasher
                .update(&self.config.boot_id.to_le_bytes())
                .update(&self.state.generated.to_le_bytes())
                .update(&now.wall_ms.to_le_bytes());
            self.state.generated += 1;
            let [a, b, c, d, ..] = *hasher.finalize().as_bytes();
            let origin = Origin::new(server_id, u32::from_le_bytes([a, b, c, d]));
            let known = self.peers.heartbeats().map(|h| &h.applied).chain([self.frontier.heads.applied()]);
            if known.map(|applied| applied.seq(origin)).all(|seq| seq == 0) && origin != Origin::RESERVED {
                return origin;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::fixture::dot;
    use crate::replica::write::fixture::{NOW, Node};

    #[test]
    fn applied_write_sets_are_dependencies_of_the_next_write_that_succeeds() {
        let mut node = Node::new(&[]);
        node.state.note_applied(dot(3));
        assert_eq!(node.state.epochs.dependency_count(node.frontier.heads.applied()), 1);
        let (next, opened) = node.sequencer().next_dot(NOW);
        assert_eq!(next.seq, 2);
        assert_eq!(opened, None);
        let taken = node.sequencer().dependencies(next);
        assert!(matches!(&taken, Dependencies::Changed(applied) if applied.includes(dot(3))));
        assert_eq!(node.sequencer().dependencies(next), Dependencies::Changed(AppliedSet::new()));
        node.state.epochs.restore_dependencies(taken.clone());
        assert_eq!(node.sequencer().dependencies(next), taken);
    }

    #[test]
    fn an_overtaken_epoch_is_followed_by_a_new_one() {
        let mut node = Node::new(&[]);
        let origin = node.state.open_origin().unwrap();
        let applied = node.frontier.heads.applied().clone();
        assert_eq!(node.state.epochs.close_if_overtaken(&applied, &applied), None);
        let mut seen = applied.clone();
        seen.reach(Dot::new(origin, 5));
        let closed = node.state.epochs.close_if_overtaken(&applied, &seen);
        assert_eq!(closed, Some(Event::EpochClosed { origin, had: 1, peer_has: 5 }));
        let (next, opened) = node.sequencer().next_dot(NOW);
        assert_ne!(next.origin, origin);
        assert_eq!(next.seq, 1);
        assert_eq!(opened, Some(Event::EpochOpened { origin: next.origin, predecessor: Some(Dot::new(origin, 1)) }));
    }

    #[test]
    fn a_process_with_the_same_boot_id_and_time_does_not_reuse_an_epoch() {
        let mut node = Node::new(&[]);
        let used = node.state.open_origin().unwrap();
        node.state.epochs = Epochs::default();
        assert_ne!(node.sequencer().next_dot(NOW).0.origin, used);
        assert_eq!(node.state.validate(2), Err("the open epoch belongs to another server"));
    }
}

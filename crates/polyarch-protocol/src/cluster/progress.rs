//! The replication progress of each member, flooded through the cluster.
//!
//! A heartbeat reports only the progress of the peer on one link. In a ring or a star most members have no link to this
//! node, but the log may only drop what *every* member has. Each member therefore floods what it has durably applied
//! ([`MemberProgress`]), and keeps the newest entry of every other member ([`Progress`]). This is not urgent: an entry
//! is sent periodically, and only if it has changed, so an idle cluster sends none.
//!
//! An entry was true when it was issued, and an applied-set only grows unless a disk is reverted. An old entry
//! therefore makes other members keep more log, never less. A member whose disk *was* reverted reports that with its
//! next entry. It recovers log that was removed in the meantime in the same way as a member that was offline for too
//! long.

use std::collections::BTreeSet;

use polyarch_crdt::AppliedSet;
use polyarch_model::cluster::bases::{BasedSet, Bases};
use polyarch_model::limits::wire;
use serde::{Deserialize, Serialize};

use crate::cluster::flood::{self, Entry, FloodUpdate, Flooded};

/// What one server reports that it has durably applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberProgress {
    /// The server.
    pub server_id: u32,
    /// Its process.
    pub boot_id: u128,
    /// Increases with each change, from 1.
    pub version: u64,
    /// The durable applied-set. A node that does not know the base still stores and forwards the entry. Until it knows
    /// the base, it counts only the write sets beyond the base, which is a lower bound.
    pub applied: BasedSet,
}

impl MemberProgress {
    /// The most origins that an entry lists beyond the base. A server with more does not report its progress, and other
    /// members make no assumption about it.
    pub const ORIGINS_MAX: usize = 32_768;

    /// The highest version that is accepted.
    pub const VERSION_MAX: u64 = flood::VERSION_MAX;
}

impl Entry for MemberProgress {
    fn server_id(&self) -> u32 {
        self.server_id
    }

    fn boot_id(&self) -> u128 {
        self.boot_id
    }

    fn version(&self) -> u64 {
        self.version
    }

    fn set_version(&mut self, version: u64) {
        self.version = version;
    }

    fn is_valid(&self) -> bool {
        self.applied.rest.len() <= Self::ORIGINS_MAX
    }

    fn weight(&self) -> usize {
        1 + self.applied.rest.len() / 2_048
    }
}

/// The result of receiving an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum ProgressUpdate {
    /// The entry is newer than the known one. Forward it on all other links.
    Newer,
    /// The entry contains nothing new, or is from an earlier process of this server and was superseded.
    Nothing,
    /// The entry exceeds the limits and was ignored. Its sender has a bug or is malicious.
    Invalid,
}

/// The newest entry of each server, including this server.
#[derive(Debug, Clone)]
pub struct Progress {
    entries: Flooded<MemberProgress>,
    /// Whether this server's entry has changed since it was last sent.
    is_unsent: bool,
}

impl Progress {
    /// The initial state of a process: what its own disk has.
    pub fn new(server_id: u32, boot_id: u128, applied: &AppliedSet) -> Self {
        let own = MemberProgress { server_id, boot_id, version: 1, applied: bounded(applied) };
        Self { entries: Flooded::new(own), is_unsent: true }
    }

    /// All entries, starting with this server's, in messages that each fit a frame. They are sent on each new link.
    pub fn messages(&self) -> Vec<Vec<MemberProgress>> {
        self.messages_of(|_| true)
    }

    /// Like [`Self::messages`], for the entries of some servers.
    pub(crate) fn messages_of(&self, is_wanted: impl Fn(u32) -> bool) -> Vec<Vec<MemberProgress>> {
        let mut messages = vec![Vec::new()];
        let mut origins = 0;
        for entry in self.entries.entries().filter(|entry| is_wanted(entry.server_id)) {
            origins += entry.applied.rest.len();
            let message = messages.last_mut().expect("there is one");
            let fits = origins <= MemberProgress::ORIGINS_MAX && message.len() < wire::PROGRESS_MAX;
            match fits || message.is_empty() {
                true => message.push(entry.clone()),
                false => {
                    origins = entry.applied.rest.len();
                    messages.push(vec![entry.clone()]);
                }
            }
        }
        messages
    }

    /// Sets what this process has durably applied. Returns the entry to send on all links, unless it was already sent.
    pub fn update_own(&mut self, applied: &AppliedSet) -> Option<MemberProgress> {
        let own = &self.entries.own().applied;
        if applied.len_beyond_base() <= MemberProgress::ORIGINS_MAX && !own.is_of(applied) {
            self.entries.revise(|own| own.applied = BasedSet::from(applied));
            self.is_unsent = true;
        }
        std::mem::take(&mut self.is_unsent).then(|| self.entries.own().clone())
    }

    /// Makes this server's entry due again. No other member forwards it to a peer whose link has just failed.
    pub fn reissue(&mut self) {
        self.entries.revise(|_| {});
        self.is_unsent = true;
    }

    /// See [`Flooded::has_rival_of`].
    pub(crate) fn has_rival_of(&self, entry: &MemberProgress) -> bool {
        self.entries.has_rival_of(entry)
    }

    /// Handles an entry that a peer issued or forwarded.
    pub fn take(&mut self, entry: &MemberProgress) -> ProgressUpdate {
        match self.entries.take(entry) {
            FloodUpdate::Newer => ProgressUpdate::Newer,
            FloodUpdate::Stale => ProgressUpdate::Nothing,
            FloodUpdate::OwnOutdated => {
                self.entries.supersede(entry.version, |_| {});
                self.is_unsent = true;
                ProgressUpdate::Nothing
            }
            FloodUpdate::Invalid => ProgressUpdate::Invalid,
        }
    }

    /// What another server is known to have durably applied. This is its entire report once the report's base is in
    /// `bases`.
    pub fn of(&self, server_id: u32, bases: &Bases) -> Option<AppliedSet> {
        self.entries.other(server_id).map(|entry| entry.applied.known_by(bases))
    }

    /// Sets the current members. Entries of removed members do not count. Some entries of unknown servers are kept,
    /// because those servers may be joining.
    pub fn retain(&mut self, members: &BTreeSet<u32>) {
        let _ = self.entries.retain(members);
    }
}

/// The applied-set as an entry reports it: complete if it fits, and otherwise empty.
fn bounded(applied: &AppliedSet) -> BasedSet {
    match applied.len_beyond_base() <= MemberProgress::ORIGINS_MAX {
        true => applied.into(),
        false => BasedSet::default(),
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::{Dot, Origin};

    use super::*;
    use crate::cluster::flood::UNKNOWN_SERVERS_MAX;

    fn applied(seq: u64) -> AppliedSet {
        [Dot::new(Origin::new(1, 1), seq)].into_iter().collect()
    }

    fn entry(server_id: u32, boot_id: u128, version: u64, seq: u64) -> MemberProgress {
        MemberProgress { server_id, boot_id, version, applied: BasedSet::from(&applied(seq)) }
    }

    fn of(progress: &Progress, server_id: u32) -> Option<AppliedSet> {
        progress.of(server_id, &Bases::default())
    }

    fn origins(count: usize) -> AppliedSet {
        (1..=count as u32).map(|epoch| Dot::new(Origin::new(9, epoch), 1)).collect()
    }

    #[test]
    fn the_newest_entry_of_each_server_is_kept_and_forwarded_once() {
        let mut progress = Progress::new(1, 100, &applied(1));
        assert_eq!(progress.take(&entry(2, 7, 3, 5)), ProgressUpdate::Newer);
        assert_eq!(progress.take(&entry(2, 7, 3, 5)), ProgressUpdate::Nothing);
        assert_eq!(progress.take(&entry(2, 9, 2, 9)), ProgressUpdate::Nothing);
        assert_eq!(of(&progress, 2), Some(applied(5)));
        assert_eq!(progress.take(&entry(2, 7, 4, 6)), ProgressUpdate::Newer);
        assert_eq!((of(&progress, 2), of(&progress, 3)), (Some(applied(6)), None));
    }

    #[test]
    fn the_own_entry_is_sent_when_it_has_changed() {
        let mut progress = Progress::new(1, 100, &applied(1));
        assert_eq!(progress.update_own(&applied(1)), Some(entry(1, 100, 1, 1)), "nobody has heard it yet");
        assert_eq!(progress.update_own(&applied(1)), None);
        assert_eq!(progress.update_own(&applied(2)), Some(entry(1, 100, 2, 2)));
        assert_eq!(progress.update_own(&applied(2)), None);
    }

    #[test]
    fn a_restarted_process_supersedes_its_old_entry() {
        let mut progress = Progress::new(1, 100, &applied(1));
        let _ = progress.update_own(&applied(1));
        assert_eq!(progress.take(&entry(1, 77, 9, 4)), ProgressUpdate::Nothing);
        assert_eq!(progress.update_own(&applied(1)), Some(entry(1, 100, 10, 1)));
        assert_eq!(progress.take(&entry(1, 77, 9, 4)), ProgressUpdate::Nothing);
        assert_eq!(progress.update_own(&applied(1)), None);
    }

    #[test]
    fn invalid_entries_are_ignored_and_unknown_servers_are_limited() {
        let mut progress = Progress::new(1, 100, &applied(1));
        let many =
            MemberProgress { applied: BasedSet::from(&origins(MemberProgress::ORIGINS_MAX + 1)), ..entry(2, 1, 1, 1) };
        for unsound in [many, entry(2, 1, 0, 1), entry(2, 1, MemberProgress::VERSION_MAX + 1, 1)] {
            assert_eq!(progress.take(&unsound), ProgressUpdate::Invalid);
        }
        for id in 10..1_400 {
            let _ = progress.take(&entry(id, 1, 1, 1));
        }
        let known = |progress: &Progress| progress.messages().concat().len();
        assert_eq!(known(&progress), 1 + UNKNOWN_SERVERS_MAX);
        progress.retain(&(1..=2_000).collect());
        assert_eq!(progress.take(&entry(1_500, 1, 1, 1)), ProgressUpdate::Newer, "a member has its place");
        progress.retain(&[1].into());
        assert_eq!(known(&progress), 1);
    }

    #[test]
    fn a_newer_entry_that_does_not_fit_has_no_rival() {
        let mut progress = Progress::new(1, 100, &applied(1));
        for id in (2..).take(UNKNOWN_SERVERS_MAX) {
            assert_eq!(progress.take(&entry(id, 1, 1, 1)), ProgressUpdate::Newer);
        }
        let restarted = entry(2, 7, 2, 1);
        assert!(progress.has_rival_of(&restarted));
        let larger = MemberProgress { applied: BasedSet::from(&origins(2_048)), ..restarted };
        assert!(!progress.has_rival_of(&larger));
        assert_eq!(progress.take(&larger), ProgressUpdate::Nothing);
    }

    #[test]
    fn a_set_that_is_too_large_for_an_entry_is_not_sent() {
        let mut progress = Progress::new(1, 100, &origins(MemberProgress::ORIGINS_MAX + 1));
        assert_eq!(
            progress.update_own(&origins(MemberProgress::ORIGINS_MAX + 1)).map(|own| own.applied.rest.len()),
            Some(0)
        );
        assert_eq!(progress.update_own(&origins(MemberProgress::ORIGINS_MAX + 1)), None);
    }

    #[test]
    fn all_entries_are_sent_in_messages_that_fit_a_frame() {
        let mut progress = Progress::new(1, 100, &origins(MemberProgress::ORIGINS_MAX));
        progress.retain(&(1..100).collect());
        for id in 2..10 {
            let applied = BasedSet::from(&origins(MemberProgress::ORIGINS_MAX / (id as usize)));
            assert_eq!(progress.take(&MemberProgress { applied, ..entry(id, 1, 1, 1) }), ProgressUpdate::Newer);
        }
        let messages = progress.messages();
        assert_eq!(messages.concat().len(), 9);
        assert!(messages.len() > 2);
        for message in messages {
            let bytes = crate::replication::peer::PeerMessage::Progress(message).encode().len();
            assert!((1..wire::CONTROL_BYTES_MAX).contains(&bytes), "{bytes}");
        }
    }
}

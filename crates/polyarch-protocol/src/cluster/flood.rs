//! Cluster-wide flooding of per-server entries, of which each node keeps the newest.
//!
//! [`LinkStates`](crate::LinkStates) and [`Progress`](crate::Progress) are built on this module.
//!
//! A restarted server begins at version 1, while other nodes still have its old entry with a higher version. The rule
//! is that of OSPF (RFC 2328, section 13.4): when a server receives its own entry, and that entry is not older than the
//! last one it issued, it floods its entry with the next higher version.
//!
//! Flooding is reliable if the caller does two things. It forwards an entry that [`Flooded::take`] reports as
//! [`FloodUpdate::Newer`] to all peers that do not receive it from its server. It also sends all [`Flooded::entries`] on each new link, in both
//! directions. Without the second step, changes during a partition would never reach the other side, and a restarted
//! node would never learn of its old entry.

use std::collections::{BTreeMap, BTreeSet};

/// The most entries of servers that are not known as members; further entries are dropped. A joining server is linked
/// before all members have its record, and receives the entries of all members before it has theirs.
pub(crate) const UNKNOWN_SERVERS_MAX: usize = 1_024;

/// The highest version that is accepted. The maximum integer could never be superseded, and counting never approaches
/// this limit.
pub(crate) const VERSION_MAX: u64 = u64::MAX / 2;

/// The state that a server publishes about itself.
pub(crate) trait Entry: Clone + PartialEq {
    /// The server.
    fn server_id(&self) -> u32;
    /// Its process.
    fn boot_id(&self) -> u128;
    /// Increases with each change, from 1.
    fn version(&self) -> u64;
    /// Sets the version.
    fn set_version(&mut self, version: u64);
    /// Whether the entry is within its limits and well-formed. The version is not checked.
    fn is_valid(&self) -> bool;
    /// How often it counts towards [`UNKNOWN_SERVERS_MAX`], which thereby bounds memory.
    fn weight(&self) -> usize {
        1
    }

    /// Compares two entries of one server. If two processes used the same version, the boot id decides, so that all
    /// nodes keep the same entry.
    fn is_newer_than(&self, other: &Self) -> bool {
        (self.version(), self.boot_id()) > (other.version(), other.boot_id())
    }
}

/// The result of receiving an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub(crate) enum FloodUpdate {
    /// The entry is newer than the known one and was stored. Forward it on all other links.
    Newer,
    /// The entry contains nothing new.
    Stale,
    /// The entry is this server's, and not older than the last that this process issued. Supersede it.
    OwnOutdated,
    /// The entry is invalid and was ignored.
    Invalid,
}

/// The newest entry of each server, including this server.
#[derive(Debug, Clone)]
pub(crate) struct Flooded<E> {
    own: E,
    others: BTreeMap<u32, E>,
    members: BTreeSet<u32>,
    /// The entries of removed members, which count again after readmission. They are kept because a readmitted member's
    /// entry can arrive before the records of its removal and readmission, and is not sent again.
    removed: BTreeMap<u32, E>,
}

impl<E: Entry> Flooded<E> {
    /// The initial state of a process: its own entry, as version 1.
    pub(crate) fn new(mut own: E) -> Self {
        own.set_version(1);
        Self { own, others: BTreeMap::new(), members: BTreeSet::new(), removed: BTreeMap::new() }
    }

    /// This server's entry.
    pub(crate) fn own(&self) -> &E {
        &self.own
    }

    /// The entry of another server.
    pub(crate) fn other(&self, server_id: u32) -> Option<&E> {
        self.others.get(&server_id)
    }

    /// Whether the known entry of the same server is from another of its processes. An entry that does not fit has no
    /// rival: it loses even if it is newer, so two nodes would exchange their entries endlessly.
    pub(crate) fn has_rival_of(&self, entry: &E) -> bool {
        self.other(entry.server_id()).is_some_and(|known| known.boot_id() != entry.boot_id()) && self.fits(entry)
    }

    /// The entries of all other servers.
    pub(crate) fn others(&self) -> impl Iterator<Item = &E> {
        self.others.values()
    }

    /// All entries, starting with this server's. They are sent on each new link.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &E> {
        [&self.own].into_iter().chain(self.others.values())
    }

    /// Changes this server's entry.
    pub(crate) fn revise(&mut self, change: impl FnOnce(&mut E)) {
        self.supersede(self.own.version(), change);
    }

    /// Handles an entry that a peer issued or forwarded.
    pub(crate) fn take(&mut self, entry: &E) -> FloodUpdate {
        if !entry.is_valid() || !(1..=VERSION_MAX).contains(&entry.version()) {
            return FloodUpdate::Invalid;
        }
        if entry.server_id() == self.own.server_id() {
            let is_older = entry.version() < self.own.version() || *entry == self.own;
            return if is_older { FloodUpdate::Stale } else { FloodUpdate::OwnOutdated };
        }
        let known = self.others.get(&entry.server_id());
        if !self.fits(entry) || known.is_some_and(|known| !entry.is_newer_than(known)) {
            return FloodUpdate::Stale;
        }
        self.others.insert(entry.server_id(), entry.clone());
        FloodUpdate::Newer
    }

    /// Sets this server's entry to the version after `version`, up to the maximum. Only a forged entry reaches the
    /// maximum, and flooding has no defence against forgeries by members.
    pub(crate) fn supersede(&mut self, version: u64, change: impl FnOnce(&mut E)) {
        change(&mut self.own);
        self.own.set_version(version.saturating_add(1).min(VERSION_MAX));
    }

    /// Sets the current members. Entries of removed members do not count until their readmission. Some entries of
    /// unknown servers are kept, because those servers may be joining. Returns whether an entry was removed or
    /// restored.
    pub(crate) fn retain(&mut self, members: &BTreeSet<u32>) -> bool {
        if self.members == *members {
            return false;
        }
        let mut has_changed = false;
        for id in self.members.difference(members) {
            let entry = self.others.remove(id);
            has_changed |= entry.is_some();
            self.removed.extend(entry.map(|entry| (*id, entry)));
        }
        for id in members.difference(&self.members) {
            let known = self.others.get(id);
            let newer =
                self.removed.remove(id).filter(|removed| known.is_none_or(|known| removed.is_newer_than(known)));
            has_changed |= newer.is_some();
            self.others.extend(newer.map(|entry| (*id, entry)));
        }
        self.members.clone_from(members);
        has_changed
    }

    /// Whether [`UNKNOWN_SERVERS_MAX`] permits storing the entry.
    fn fits(&self, entry: &E) -> bool {
        self.other(entry.server_id()).is_some_and(|known| known.weight() >= entry.weight())
            || self.members.contains(&entry.server_id())
            || self.unknown_servers() < UNKNOWN_SERVERS_MAX
    }

    fn unknown_servers(&self) -> usize {
        self.others.values().filter(|entry| !self.members.contains(&entry.server_id())).map(Entry::weight).sum()
    }
}

//! Flooded entries from two processes of one server.
//!
//! A new process counts versions from 1, and loses against its predecessor until it receives that entry. A flood skips
//! the author's neighbours, which may have restarted too. The winner is therefore sent towards the author.
//!
//! The rule applies to link states and to progress entries. The author continues above the winner's version.

use std::collections::{BTreeMap, BTreeSet};

use super::Peers;
use crate::replication::LinkId;

/// The winning entries to send after one message: for each link, their authors.
#[derive(Debug, Default)]
pub(super) struct Winners(pub(super) BTreeMap<LinkId, BTreeSet<u32>>);

impl Winners {
    /// Notes that an entry from a link has met its rival. `is_newer`: whether it has replaced the rival.
    pub(super) fn note(&mut self, author: u32, from: LinkId, is_newer: bool, peers: &Peers) {
        if !is_newer {
            self.0.entry(from).or_default().insert(author);
            return;
        }
        let is_linked = peers.established().any(|(_, session)| session.server_id == author);
        for (link, session) in peers.established().filter(|(link, _)| *link != from) {
            if !is_linked || session.server_id == author {
                self.0.entry(link).or_default().insert(author);
            }
        }
    }
}

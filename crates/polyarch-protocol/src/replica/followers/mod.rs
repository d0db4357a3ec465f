//! The links of restricted sites, which only follow the root.
//!
//! A member serves such a link a feed, heartbeats and its clock, and subscribes to nothing there. The sessions are not
//! among its [peers](super::peers), so no plan, barrier, majority or recovery can rely on a site. [`filter`] decides which
//! of a site's messages reach even this part.
//!
//! (Rejected: letting a site write its own records in the root. It could send each hub another version of one GTID, and
//! that fork would stop prices and revocations.)

mod filter;
mod following;
mod steps;

use std::collections::{BTreeMap, BTreeSet};

pub use filter::PeerStream;
pub(super) use following::Following;
use polyarch_crdt::{AppliedSet, Origin};
use polyarch_model::api::event::Event;

use super::Now;
use crate::replication::LinkId;
use crate::replication::peer::{Heartbeat, PeerVersion};

/// The links that one site keeps. Two show whether a second machine runs.
const LINKS_PER_SITE_MAX: usize = 2;
/// As for the feed of a member.
const SERVED_ORIGINS_MAX: usize = 65_536;
/// The last messages of a terminated process arrive within this time of its successor's link.
const OVERLAP_MS: u64 = 3_000;
/// This many heartbeats after that prove that both processes run.
const OVERLAPPING_HEARTBEATS: u32 = 3;
const TWIN_HOLD_MS: u64 = 10_000;
const ROGUE_HOLD_MS: u64 = 3_600_000;

/// The state of the links to restricted sites.
#[derive(Debug, Default)]
pub(super) struct Followers {
    sessions: BTreeMap<LinkId, Follower>,
    /// The placements of each server whose certificate has the mark. Only the CA adds entries.
    marked: BTreeMap<u32, Vec<String>>,
    /// While sites count as members, because this node loads the root from them: the earliest end.
    trusted_until_ms: Option<u64>,
    /// The last heartbeat, which all established links have, and its time.
    sent: Option<(Heartbeat, u64)>,
    /// The addresses of two running machines of a site, and until when they count.
    twins: BTreeMap<u32, (Vec<String>, u64)>,
    /// The address from which a site has sent write sets, and until when that counts.
    rogues: BTreeMap<u32, (String, u64)>,
}

/// One link.
#[derive(Debug)]
struct Follower {
    server_id: u32,
    version: PeerVersion,
    address: String,
    since_ms: u64,
    /// Known once its hello was accepted.
    boot_id: Option<u128>,
    /// What the site reports, as far as this node has it too. It serves only the status.
    applied: AppliedSet,
    digest: Option<u128>,
    serving: BTreeSet<Origin>,
    /// Its heartbeats while a later process of the site was linked too.
    overlaps: u32,
}

impl Followers {
    pub(super) fn has_link(&self, link: LinkId) -> bool {
        self.sessions.contains_key(&link)
    }

    pub(super) fn is_established(&self, link: LinkId) -> bool {
        self.sessions.get(&link).is_some_and(|session| session.boot_id.is_some())
    }

    /// The established links with their sites, oldest first.
    pub(super) fn links(&self) -> impl Iterator<Item = (LinkId, u32)> {
        let established = self.sessions.iter().filter(|(_, session)| session.boot_id.is_some());
        established.map(|(link, session)| (*link, session.server_id))
    }

    /// The links of older releases, with their sites.
    pub(super) fn outdated(&self) -> Vec<(LinkId, u32)> {
        let outdated = self.sessions.iter().filter(|(_, session)| session.version < PeerVersion::NEWEST);
        outdated.map(|(link, session)| (*link, session.server_id)).collect()
    }

    /// The applied-set and the digest of each linked site.
    pub(super) fn progress(&self) -> BTreeMap<u32, (&AppliedSet, Option<u128>)> {
        let established = self.sessions.values().filter(|session| session.boot_id.is_some());
        established.map(|session| (session.server_id, (&session.applied, session.digest))).collect()
    }

    /// The sites that run on two machines, each with their addresses.
    pub(super) fn twins(&self) -> impl Iterator<Item = (u32, Vec<String>)> {
        self.twins.iter().map(|(server_id, (addresses, _))| (*server_id, addresses.clone()))
    }

    pub(super) fn alarms(&self) -> Vec<Event> {
        let twins = self.twins().map(|(server_id, addresses)| Event::Twin { server_id, addresses });
        let rogues = self.rogues.iter();
        twins
            .chain(rogues.map(|(&server_id, (address, _))| Event::SiteRogue { server_id, address: address.clone() }))
            .collect()
    }

    /// Adds a link, and returns the site's oldest one if it has too many.
    fn open(
        &mut self,
        link: LinkId,
        server_id: u32,
        version: PeerVersion,
        address: String,
        now: Now,
    ) -> Option<LinkId> {
        let session = Follower {
            server_id,
            version,
            address,
            since_ms: now.mono_ms,
            boot_id: None,
            applied: AppliedSet::new(),
            digest: None,
            serving: BTreeSet::new(),
            overlaps: 0,
        };
        self.sessions.insert(link, session);
        let own: Vec<_> = self.sessions.iter().filter(|(_, session)| session.server_id == server_id).collect();
        let oldest = own.iter().min_by_key(|(_, session)| session.since_ms).map(|(link, _)| **link);
        oldest.filter(|_| own.len() > LINKS_PER_SITE_MAX)
    }

    /// Records a heartbeat, and returns the alarm if it proves a second machine. `own` is this node's applied-set.
    fn note_heartbeat(
        &mut self,
        link: LinkId,
        reported: &AppliedSet,
        digest: Option<u128>,
        own: &AppliedSet,
        now: Now,
    ) -> Option<Event> {
        let session = self.sessions.get(&link)?;
        let server_id = session.server_id;
        let is_later_process = |other: &&Follower| {
            other.server_id == server_id
                && other.boot_id.is_some_and(|boot_id| Some(boot_id) != session.boot_id)
                && (session.since_ms..now.mono_ms.saturating_sub(OVERLAP_MS)).contains(&other.since_ms)
        };
        let later = self.sessions.values().find(is_later_process).map(|other| other.address.clone());
        let session = self.sessions.get_mut(&link)?;
        reported.iter().filter(|dot| own.seq(dot.origin) > 0).for_each(|dot| session.applied.reach(dot));
        session.digest = digest;
        session.overlaps = if later.is_some() { session.overlaps.saturating_add(1) } else { 0 };
        let addresses = vec![session.address.clone(), later.filter(|_| session.overlaps >= OVERLAPPING_HEARTBEATS)?];
        let is_new = self.twins.insert(server_id, (addresses.clone(), now.mono_ms + TWIN_HOLD_MS)).is_none();
        is_new.then_some(Event::Twin { server_id, addresses })
    }

    /// Records that write sets have arrived on a link. Returns the alarm, unless it is active.
    fn note_write_sets(&mut self, link: LinkId, now: Now) -> Option<Event> {
        let Follower { server_id, address, .. } = self.sessions.get(&link)?;
        let is_new = self.rogues.insert(*server_id, (address.clone(), now.mono_ms + ROGUE_HOLD_MS)).is_none();
        is_new.then(|| Event::SiteRogue { server_id: *server_id, address: address.clone() })
    }

    fn expire(&mut self, now: Now) {
        self.twins.retain(|_, (_, until_ms)| *until_ms > now.mono_ms);
        self.rogues.retain(|_, (_, until_ms)| *until_ms > now.mono_ms);
    }

    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if self.sessions.values().any(|session| session.boot_id.is_none() && !session.serving.is_empty()) {
            return Err("a site is served before its hello");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(mono_ms: u64) -> Now {
        Now { wall_ms: 0, mono_ms }
    }

    fn link(followers: &mut Followers, number: u64, mono_ms: u64) -> Option<LinkId> {
        let surplus = followers.open(LinkId(number), 3, PeerVersion::NEWEST, format!("box-{number}"), at(mono_ms));
        followers.sessions.get_mut(&LinkId(number)).unwrap().boot_id = Some(number.into());
        surplus
    }

    #[test]
    fn only_an_earlier_process_that_keeps_sending_proves_a_twin() {
        let mut followers = Followers::default();
        link(&mut followers, 1, 0);
        link(&mut followers, 2, 1_000);
        let none = AppliedSet::new();
        let mut beat = |number, mono_ms| followers.note_heartbeat(LinkId(number), &none, None, &none, at(mono_ms));
        assert!((0..9).all(|_| beat(1, 1_500).is_none()), "the last messages of a process that was restarted");
        assert!((5..20).all(|second| beat(2, second * 1_000).is_none()));
        let alarms: Vec<_> = (20..30).filter_map(|second| beat(1, second * 1_000)).collect();
        assert_eq!(alarms, [Event::Twin { server_id: 3, addresses: vec!["box-1".into(), "box-2".into()] }]);
        followers.expire(at(29_000 + TWIN_HOLD_MS));
        assert_eq!(followers.alarms(), []);
    }

    #[test]
    fn a_third_link_replaces_the_oldest() {
        let mut followers = Followers::default();
        assert_eq!([1, 2, 3].map(|number| link(&mut followers, number, number)), [None, None, Some(LinkId(1))]);
    }
}

//! Digest mismatches at equal applied-sets: the search for the buckets and keys that differ.
//!
//! ```text
//! heartbeats: equal sets, unequal totals alarm
//!   both ▸ Digest       ▸ compare        alarm: the buckets
//!   both ▸ ScanBuckets  ▸ BucketKeys     alarm: the keys
//! heartbeats: equal sets, equal totals   logged too
//! ```
//!
//! A member with protocol version 1 exchanges only heartbeats, so only its total digest is known.
//!
//! Each step applies to one applied-set. If either node applies more meanwhile, the comparison is abandoned, and starts
//! again when the sets are next equal. The delay between attempts doubles, so that a busy cluster does not read its
//! records continuously.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::AppliedSet;
use polyarch_model::api::event::Event;
use polyarch_model::api::health::DifferentView;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::limits::wire::{BUCKETS_COMPARED_MAX, DIGEST_BUCKETS};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::replication::digest_diff::{BucketKeys, BucketsWanted, DifferingKey, HeldBy, PeerDigest, compare};

use super::Comparer;
use super::sessions::established;
use crate::replica::{Now, Output};
use crate::replication::LinkId;
use crate::replication::peer::{Heartbeat, PeerMessage};

/// The shortest and the longest pause before two members compare their buckets again.
const PAUSE_MS_MIN: u64 = 1_000;
const PAUSE_MS_MAX: u64 = 60_000;
/// The most keys that an alarm lists.
const KEYS_LISTED_MAX: usize = 8;

/// What this node knows about members with different digests.
#[derive(Debug, Default)]
pub(in crate::replica) struct Differences {
    members: BTreeMap<u32, Difference>,
    /// The buckets that the driver is reading.
    scanning: Option<BucketsWanted>,
    /// Buckets whose records were reported as not matching this node's own digest.
    own_logged: BTreeSet<u16>,
}

/// A member whose digest differs.
#[derive(Debug, Default)]
struct Difference {
    /// This node's and the member's digest when the difference was detected.
    digests: (u128, u128),
    /// This node starts no bucket comparison before this time.
    not_before_ms: u64,
    pause_ms: u64,
    /// The applied-set whose digest was last sent on the current link.
    sent: Option<AppliedSet>,
    /// How many buckets differed when they were compared last.
    buckets: Option<usize>,
    /// The buckets that an alarm has reported.
    logged: BTreeSet<u16>,
    /// Whether an alarm has reported the keys in those buckets.
    keys_logged: bool,
    comparing: Option<Comparing>,
}

/// Keys that are being compared.
#[derive(Debug)]
struct Comparing {
    wanted: BucketsWanted,
    ours: Option<BucketKeys>,
    theirs: Option<BucketKeys>,
}

impl Comparing {
    fn is_of(&self, keys: &BucketKeys) -> bool {
        self.wanted.applied == keys.applied && self.wanted.buckets == keys.buckets
    }
}

impl Difference {
    /// Whether the next comparison is due. If so, schedules the one after it.
    fn is_due(&mut self, now: Now) -> bool {
        let is_due = now.mono_ms >= self.not_before_ms;
        if is_due {
            self.pause_ms = self.pause_ms.saturating_mul(2).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
            self.not_before_ms = now.mono_ms.saturating_add(self.pause_ms);
        }
        is_due
    }

    /// Abandons the comparison on a closed link. Alarms that were logged are not repeated.
    fn interrupt(&mut self) {
        (self.not_before_ms, self.pause_ms, self.sent, self.comparing) = (0, 0, None, None);
    }
}

impl Differences {
    /// The active alarms of members that differ, and of this node's own records. The affected keys were logged when
    /// they were compared.
    pub(in crate::replica) fn alarms(&self, catalog: &Catalog) -> Vec<Event> {
        let present = catalog.present();
        let members = self.members.iter().filter(|(server_id, _)| present.contains(*server_id));
        let mismatch = |(server_id, difference): (&u32, &Difference)| {
            let (ours, theirs) = difference.digests;
            Event::DigestMismatch { server_id: *server_id, ours, theirs }
        };
        let own: Vec<u16> = self.own_logged.iter().copied().collect();
        let altered = (!own.is_empty()).then_some(Event::RecordsAltered { buckets: own });
        members.map(mismatch).chain(altered).collect()
    }

    /// A link to a member is lost.
    pub(super) fn interrupt(&mut self, server_id: u32) {
        if let Some(difference) = self.members.get_mut(&server_id) {
            difference.interrupt();
        }
    }

    /// The members that differed at the last equal applied-set, and how many of the
    /// [`DIGEST_BUCKETS`] were equal when they were compared last, if they were.
    pub(in crate::replica) fn views(&self) -> Vec<DifferentView> {
        let equal = |differing: usize| (DIGEST_BUCKETS - differing) as u32;
        let view = |(server_id, difference): (&u32, &Difference)| DifferentView {
            server_id: *server_id,
            equal_buckets: difference.buckets.map(equal),
        };
        self.members.iter().map(view).collect()
    }

    pub(super) fn validate(&self) -> Result<(), &'static str> {
        for comparing in self.members.values().filter_map(|difference| difference.comparing.as_ref()) {
            if !comparing.ours.iter().chain(&comparing.theirs).all(|keys| comparing.is_of(keys)) {
                return Err("a comparison holds the keys of another one");
            }
        }
        Ok(())
    }
}

impl Comparer<'_> {
    /// Compares the digest in a heartbeat, if the applied-sets are equal.
    pub(super) fn check_digest(&mut self, link: LinkId, heartbeat: &Heartbeat, now: Now) {
        let comparable = heartbeat.applied == self.durable.applied;
        let digests = (self.durable.digest, heartbeat.digest);
        let Some(session) = self.sessions.get_mut(&link) else { return };
        let server_id = session.server_id;
        session.equal = match digests {
            (Some(ours), Some(theirs)) if comparable => Some(ours == theirs),
            _ => None,
        };
        match (session.equal, heartbeat.digest) {
            (Some(true), _) => self.note_equal(server_id),
            (Some(false), Some(theirs)) => self.note_different(link, server_id, theirs, now),
            _ => {}
        }
    }

    /// The digests were found equal at an equal applied-set.
    fn note_equal(&mut self, server_id: u32) {
        if self.state.members.remove(&server_id).is_some() {
            self.outbox.event(Event::DigestsEqual { server_id });
        }
    }

    /// The digests were found different at an equal applied-set.
    fn note_different(&mut self, link: LinkId, server_id: u32, theirs: u128, now: Now) {
        let Some(ours) = self.durable.digest else { return };
        self.note_mismatch(server_id, ours, theirs);
        if self.state.members.entry(server_id).or_default().is_due(now) {
            self.send_digest(link, server_id);
        }
    }

    /// Records that a member's digest differs, and raises an alarm if that is new.
    fn note_mismatch(&mut self, server_id: u32, ours: u128, theirs: u128) {
        let is_known = self.state.members.contains_key(&server_id);
        let difference = self.state.members.entry(server_id).or_default();
        if !is_known {
            difference.digests = (ours, theirs);
            self.outbox.event(Event::DigestMismatch { server_id, ours, theirs });
        }
    }

    fn send_digest(&mut self, link: LinkId, server_id: u32) {
        let Some(digest) = self.durable_digest() else { return };
        if let Some(difference) = self.state.members.get_mut(&server_id) {
            difference.sent = Some(digest.applied.clone());
        }
        self.outbox.send(self.sessions, link, PeerMessage::Digest(Box::new(digest)));
    }

    /// The digest of the durable state, if nothing more is staged.
    fn durable_digest(&self) -> Option<PeerDigest> {
        self.durable.digest?;
        Some(PeerDigest { applied: self.durable.applied.clone(), digest: self.digest.clone() })
    }

    /// Handles a member's bucket digests.
    pub(super) fn take_digest(&mut self, link: LinkId, server_id: u32, theirs: &PeerDigest) {
        // A digest of another applied-set is not comparable. The nodes try again when their sets are equal.
        let Some(ours) = self.durable_digest().filter(|ours| ours.applied == theirs.applied) else { return };
        let differing: Vec<u16> = ours.digest.differing(&theirs.digest).into_iter().map(|at| at as u16).collect();
        if differing.is_empty() {
            return self.note_equal(server_id);
        }
        self.note_mismatch(server_id, ours.digest.total(), theirs.digest.total());
        let difference = self.state.members.entry(server_id).or_default();
        if difference.sent.as_ref() != Some(&theirs.applied) {
            self.send_digest(link, server_id);
        }
        self.log_buckets(server_id, &differing);
        self.begin_keys(link, server_id, &theirs.applied, &differing);
    }

    fn log_buckets(&mut self, server_id: u32, differing: &[u16]) {
        let Some(difference) = self.state.members.get_mut(&server_id) else { return };
        difference.buckets = Some(differing.len());
        let logged_before = difference.logged.len();
        difference.logged.extend(differing);
        if difference.logged.len() > logged_before {
            difference.keys_logged = false;
            self.outbox.event(Event::BucketsDiffer { server_id, buckets: differing.to_vec() });
        }
    }

    /// Requests the keys of the first differing buckets, once for all members that differ in the same buckets.
    fn begin_keys(&mut self, link: LinkId, server_id: u32, applied: &AppliedSet, differing: &[u16]) {
        let buckets = differing[..differing.len().min(BUCKETS_COMPARED_MAX)].to_vec();
        let wanted = BucketsWanted { applied: applied.clone(), buckets };
        let Some(difference) = self.state.members.get_mut(&server_id) else { return };
        if let Some(running) = difference.comparing.as_ref().filter(|comparing| comparing.wanted == wanted) {
            // The peer may not have been able to use the previous message.
            if let Some(ours) = running.ours.clone() {
                self.outbox.send(self.sessions, link, PeerMessage::BucketKeys(Box::new(ours)));
            }
            return;
        }
        if !difference.keys_logged {
            difference.comparing = Some(Comparing { wanted: wanted.clone(), ours: None, theirs: None });
            self.scan(wanted);
        }
    }

    fn scan(&mut self, wanted: BucketsWanted) {
        if self.state.scanning.is_none() {
            self.state.scanning = Some(wanted.clone());
            self.outbox.push(Output::ScanBuckets(wanted));
        }
    }

    /// Handles the result of [`Output::ScanBuckets`], which is `None` if more was applied meanwhile or a record could
    /// not be read.
    pub(super) fn take_scanned(&mut self, ours: Option<BucketKeys>) {
        let Some(wanted) = self.state.scanning.take() else { return };
        let Some(ours) = ours else {
            // The next attempt starts over.
            for difference in self.state.members.values_mut() {
                difference.comparing.take_if(|comparing| comparing.wanted == wanted);
            }
            return;
        };
        self.check_own(&ours);
        let waits = |difference: &Difference| {
            difference.comparing.as_ref().is_some_and(|comparing| comparing.is_of(&ours) && comparing.ours.is_none())
        };
        let waiting = self.state.members.iter().filter(|(_, difference)| waits(difference));
        let waiting: Vec<u32> = waiting.map(|(server_id, _)| *server_id).collect();
        let links: Vec<(LinkId, u32)> =
            established(self.sessions).map(|(link, session)| (link, session.server_id)).collect();
        for server_id in waiting {
            if let Some(link) = links.iter().find(|(_, id)| *id == server_id).map(|(link, _)| *link) {
                self.outbox.send(self.sessions, link, PeerMessage::BucketKeys(Box::new(ours.clone())));
            }
            self.continue_comparing(server_id, |comparing| comparing.ours = Some(ours.clone()));
        }
    }

    /// Checks that this node's records match its own digest.
    fn check_own(&mut self, ours: &BucketKeys) {
        let Some(digest) = self.durable_digest().filter(|digest| digest.applied == ours.applied) else { return };
        let wrong = ours.not_adding_up_to(&digest.digest);
        let logged_before = self.state.own_logged.len();
        self.state.own_logged.extend(&wrong);
        if self.state.own_logged.len() > logged_before {
            self.outbox.event(Event::RecordsAltered { buckets: wrong });
        }
    }

    /// Handles a member's keys, and sends this node's keys in return. The member may need them even if this node has
    /// already logged the difference.
    pub(super) fn take_keys(&mut self, server_id: u32, theirs: BucketKeys) {
        let Some(difference) = self.state.members.get_mut(&server_id) else { return };
        if !difference.comparing.as_ref().is_some_and(|comparing| comparing.is_of(&theirs)) {
            if theirs.applied != self.durable.applied {
                return;
            }
            let wanted = BucketsWanted { applied: theirs.applied.clone(), buckets: theirs.buckets.clone() };
            difference.comparing = Some(Comparing { wanted: wanted.clone(), ours: None, theirs: None });
            self.scan(wanted);
        }
        self.continue_comparing(server_id, |comparing| comparing.theirs = Some(theirs));
    }

    /// Compares once both sides are known.
    fn continue_comparing(&mut self, server_id: u32, learn: impl FnOnce(&mut Comparing)) {
        let Some(difference) = self.state.members.get_mut(&server_id) else { return };
        let Some(comparing) = &mut difference.comparing else { return };
        learn(comparing);
        let (Some(ours), Some(theirs)) = (&comparing.ours, &comparing.theirs) else { return };
        let compared = compare(ours, theirs, KEYS_LISTED_MAX);
        // This node's keys are kept, because the peer may request them again.
        comparing.theirs = None;
        if std::mem::replace(&mut difference.keys_logged, true) {
            return;
        }
        let logged = compared.first.iter().map(|(key, held_by)| self.differing_key(key, *held_by)).collect();
        self.outbox.event(Event::KeysDiffer {
            server_id,
            keys: logged,
            count: compared.count,
            is_all: compared.is_all,
        });
    }

    fn differing_key(&self, key: &RecordKey, held_by: HeldBy) -> DifferingKey {
        let id = key.keyspace();
        let named = self.catalog.keyspaces().find(|(of, _, by_name)| *of == id && *by_name);
        let keyspace = match named {
            Some((_, definition, _)) => definition.name.clone(),
            None if id == KeyspaceId::SYSTEM => "system".to_owned(),
            None => id.to_string(),
        };
        DifferingKey { keyspace, key: key.key_bytes(), held_by }
    }
}

//! Status and health reports of a replica, with its peers and feeds.

use std::collections::BTreeSet;

use polyarch_crdt::Origin;
use polyarch_model::api::health::ConditionView;
use polyarch_model::api::{FeedView, PeerView, StatusView};
use polyarch_model::cluster::catalog::Member;
use polyarch_model::storage::Storage;

use super::peers::progress::missing;
use super::{Now, Replica};

impl<S: Storage> Replica<S> {
    /// The number of this node's write sets that another member has reported. It serves only for [`PeerView::ahead`].
    pub fn delivered(&self) -> u64 {
        self.peers.delivered(&self.durable.applied)
    }

    /// Continues from the [`delivered`](Self::delivered) of an earlier process.
    pub fn restore_delivered(&mut self, delivered: u64) {
        self.peers.restore_delivered(delivered, &self.durable.applied);
    }

    pub(super) fn peer_views(&self) -> Vec<PeerView> {
        let me = self.config.server_id;
        let mut live = self.peers.link_states().component(me);
        let present = self.catalog.present();
        live.retain(|id| *id == me || present.contains(id));
        let topology = self.catalog.topology();
        let bypass = topology.edges(&(&live - &self.peers.link_states().not_relaying()));
        let planned: BTreeSet<u32> = topology.edges(&live).union(&bypass).filter_map(|edge| edge.other(me)).collect();
        let others = self.catalog.members().filter(|member| member.server_id != me);
        let unreported = self.peers.unreported(&self.durable.applied);
        let mut views: Vec<_> = others.map(|member| self.peer_view(member, &live, &planned, unreported)).collect();
        if self.is_restricted() {
            // It needs one hub, and sends nothing.
            let hubs = self.hubs_to_follow();
            let is_linked = views.iter().any(|view| view.linked);
            views.retain(|view| if is_linked { view.linked } else { hubs.contains(&view.server_id) });
            for view in &mut views {
                view.planned = true;
                view.ahead = 0;
            }
        }
        views.extend(self.follower_views());
        views.sort_by_key(|view| view.server_id);
        views
    }

    /// The restricted sites that are linked or have left. Nothing here waits for an absent one.
    fn follower_views(&self) -> Vec<PeerView> {
        let progress = self.followers.progress();
        let ours = &self.durable.applied;
        let mut views = Vec::new();
        for site in self.catalog.restricted_sites().filter(|_| !self.is_restricted()) {
            let theirs = progress.get(&site.server_id);
            if theirs.is_none() && !site.status.has_left() {
                continue;
            }
            let digests =
                theirs.filter(|(applied, _)| *applied == ours).and_then(|(_, digest)| digest.zip(self.durable.digest));
            views.push(PeerView {
                server_id: site.server_id,
                name: site.name.clone(),
                status: site.status,
                addresses: Vec::new(),
                linked: theirs.is_some(),
                planned: theirs.is_some(),
                reachable: theirs.is_some(),
                links: theirs.map(|_| self.config.server_id).into_iter().collect(),
                cut: false,
                behind: 0,
                ahead: theirs.map_or(0, |(applied, _)| missing(applied, ours)),
                equal: digests.map(|(theirs, ours)| theirs == ours),
                clock_offset_ms: None,
            });
        }
        views
    }

    fn peer_view(&self, member: &Member, live: &BTreeSet<u32>, planned: &BTreeSet<u32>, unreported: u64) -> PeerView {
        let server_id = member.server_id;
        let session = self.peers.established().map(|(_, s)| s).find(|s| s.server_id == server_id);
        let theirs = session.and_then(|s| s.heartbeat.as_ref()).map(|h| &h.applied);
        let ours = &self.durable.applied;
        let entry = self.peers.link_states().entries().find(|entry| entry.server_id == server_id);
        let reachable = live.contains(&server_id);
        PeerView {
            server_id,
            name: member.name.clone(),
            status: member.status,
            addresses: member.addresses.clone(),
            linked: session.is_some(),
            planned: planned.contains(&server_id),
            reachable,
            // The last entry of an unreachable member is stale.
            links: entry.filter(|_| reachable).map(|entry| entry.peers().to_vec()).unwrap_or_default(),
            cut: self.cut().contains(&server_id),
            behind: theirs.map_or(0, |theirs| missing(ours, theirs)),
            ahead: theirs.map_or(unreported, |theirs| missing(theirs, ours)),
            equal: session.and_then(|s| s.equal).filter(|_| theirs == Some(ours)),
            clock_offset_ms: session.and_then(|s| s.clock.likely_ms()),
        }
    }

    pub(super) fn feed_views(&self, now: Now) -> Vec<FeedView> {
        let mut known = self.peers.known_of_others();
        self.peers.add_unrelayed(&mut known, self.catalog.bases());
        let held = self.frontier.heads.applied();
        let current = self.writes.open_origin();
        // No member is known to have more of the epochs in the base.
        let beyond_base = known.beyond(held.base());
        let origins: BTreeSet<Origin> =
            beyond_base.iter().map(|dot| dot.origin).chain(self.peers.paused_origins()).collect();
        let of = |origin: Origin| {
            let behind = known.seq(origin).saturating_sub(held.seq(origin));
            let lag_since_ms = self.peers.lag_since_ms(origin).filter(|_| behind > 0);
            let source = self.peers.feed_session(origin).filter(|_| !self.peers.is_unrelayed(origin.server_id));
            FeedView {
                origin,
                from: source.map(|session| session.server_id),
                behind,
                behind_ms: lag_since_ms.map_or(0, |since_ms| now.mono_ms.saturating_sub(since_ms)),
                paused: self.peers.is_paused(origin),
            }
        };
        origins.into_iter().filter(|origin| Some(*origin) != current).map(of).collect()
    }

    pub(super) fn status(&self, now: Now) -> StatusView {
        let mut view = StatusView {
            cluster_id: self.config.cluster_id.to_string(),
            server_id: self.config.server_id,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            writes_refused: None,
            write_stop: None,
            name: self.config.name.clone(),
            status: self.own_status(),
            topology: self.catalog.topology().clone(),
            applied: self.durable.applied.iter().collect(),
            digest: self.durable.digest.map_or_else(String::new, |digest| format!("{digest:032x}")),
            peers: self.peer_views(),
            feeds: self.feed_views(now),
            counters: self.counters.clone(),
        };
        if let Some(refusal) = self.writes_refused() {
            view.set_refusal(&refusal);
        }
        view
    }

    pub(super) fn condition(&self) -> ConditionView {
        ConditionView {
            paused: self.peers.paused_views(self.frontier.heads.applied()),
            regained: self.peers.lost_writes.views(&self.durable.applied),
            regained_write_sets: self.peers.lost_writes.regained_write_sets(&self.durable.applied),
            // The driver adds the snapshot's progress.
            snapshot: None,
            different: self.peers.differences.views(),
            // The driver adds this too.
            salvage: None,
            merge_rules: super::write::catalog::rules::doubtful_rules(&self.catalog),
        }
    }
}

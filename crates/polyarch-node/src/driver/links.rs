//! The driver's end of the links: it performs the replica's outputs on them, and publishes dial targets and routes.

use std::collections::HashMap;
use std::sync::Arc;

use polyarch_model::cluster::catalog::MemberStatus;
use polyarch_protocol::peer::PeerMessage;
use polyarch_protocol::{LinkId, Replica};
use polyarch_store::DiskStore;
use polyarch_transport::{CertificateDetails, CloseCode, Connection};
use tokio::sync::watch;

use crate::channels::call_router::CallRouter;
use crate::channels::link::{Control, LinkHandle, Targets};
use crate::redis::pubsub::Broker;

/// The open links.
pub(crate) struct LinkTable {
    handles: HashMap<LinkId, LinkHandle>,
    /// Bytes sent and received on links that are gone.
    closed_bytes: (u64, u64),
    targets: watch::Sender<Targets>,
    pub(super) broker: Arc<Broker>,
    pub(super) router: Arc<CallRouter>,
}

impl LinkTable {
    pub(crate) fn new(targets: watch::Sender<Targets>, broker: Arc<Broker>, router: Arc<CallRouter>) -> Self {
        Self { handles: HashMap::new(), closed_bytes: (0, 0), targets, broker, router }
    }

    pub(super) fn get(&self, link: LinkId) -> Option<&LinkHandle> {
        self.handles.get(&link)
    }

    pub(super) fn insert(&mut self, link: LinkId, handle: LinkHandle, replica: &mut Replica<DiskStore>) {
        let connection = &handle.connection;
        if let Some(server_id) = connection.identity().server_id()
            && server_id != replica.server_id()
            && connection.placement().is_none()
            && connection.certificate().is_restricted
        {
            replica.note_restricted(server_id, placement_names(connection.certificate()));
        }
        self.router.open_link(link, handle.calls.clone());
        self.handles.insert(link, handle);
    }

    pub(super) fn remove(&mut self, link: LinkId) {
        self.router.close_link(link);
        self.closed_bytes = self.handles.remove(&link).iter().fold(self.closed_bytes, add_bytes);
    }

    /// The connections of the links that the replica has accepted, with their members' server ids.
    pub(super) fn established(&self, replica: &Replica<DiskStore>) -> Vec<(u32, Connection)> {
        let handles = self.handles.iter().filter(|(link, _)| replica.is_established(**link));
        handles
            .filter_map(|(_, link)| Some((link.connection.identity().server_id()?, link.connection.clone())))
            .collect()
    }

    /// Bytes sent and received on all links since the start.
    pub(super) fn bytes(&self) -> (u64, u64) {
        self.handles.values().fold(self.closed_bytes, add_bytes)
    }

    /// Calls `action` unless the link is gone.
    pub(super) fn with(&self, link: LinkId, action: impl FnOnce(&LinkHandle)) {
        if let Some(handle) = self.get(link) {
            action(handle);
        }
    }

    pub(super) fn send(&self, link: LinkId, control: Control) {
        if let Control::Message(PeerMessage::Call(call)) = control {
            return self.with(link, |handle| handle.calls.send(call));
        }
        if let Some(handle) = self.get(link).filter(|handle| handle.control.try_send(control).is_err()) {
            handle.connection.close(CloseCode::NONE, "the peer is not reading its messages");
        }
    }

    /// Closes a link after its queued messages. A peer that does not read them is not waited for.
    pub(super) fn close(&self, link: LinkId, reason: String) {
        self.with(link, |handle| {
            let _ = handle.control.try_send(Control::Close(reason));
            handle.closing.notify_one();
        });
    }

    pub(super) fn note_round_trips(&self, replica: &mut Replica<DiskStore>) {
        self.handles.keys().for_each(|link| self.note_round_trip(*link, replica));
    }

    pub(super) fn note_round_trip(&self, link: LinkId, replica: &mut Replica<DiskStore>) {
        self.with(link, |handle| replica.set_round_trip(link, handle.connection.round_trip().as_millis() as u64));
    }

    pub(super) fn note_silence(&self, replica: &mut Replica<DiskStore>) {
        for (link, handle) in &self.handles {
            replica.set_silent(*link, handle.connection.is_silent());
        }
    }

    pub(super) fn signal_routes(&self, replica: &Replica<DiskStore>) {
        self.broker.follow_routes(replica);
        self.router.follow_routes(replica);
    }

    pub(super) fn signal_targets(&self, replica: &Replica<DiskStore>) {
        let dial: Vec<_> = replica.members_to_dial().cloned().collect();
        let cut = replica.cut().clone();
        let (seen, wants_seeds) = (replica.relayed_servers(), replica.wants_seeds());
        let removed = replica.catalog().members().filter(|member| member.status == MemberStatus::Removed);
        let (removed, is_removed) = (removed.map(|member| member.server_id).collect(), replica.is_removed());
        let targets =
            Targets { dial, cut, seen, wants_seeds, is_removed, removed, size_factor: replica.size_factor() as u32 };
        self.targets.send_if_modified(|known| {
            let changed = *known != targets;
            *known = targets;
            changed
        });
    }
}

/// The placements that a certificate permits by name.
fn placement_names(certificate: &CertificateDetails) -> Vec<String> {
    certificate.placements.iter().filter(|pattern| !pattern.is_prefix()).map(ToString::to_string).collect()
}

fn add_bytes((sent, received): (u64, u64), link: &LinkHandle) -> (u64, u64) {
    let stats = link.connection.stats();
    (sent + stats.bytes_sent, received + stats.bytes_received)
}

//! The placements that a node should serve and does not, for its readiness and for logins.
//!
//! The result follows from the root's directory and the certificate, and not from what the supervisor has done so far.
//! A node with an empty disk is therefore not ready between the arrival of the root and the opening of its placements.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use polyarch_model::api::Refusal;
use polyarch_model::api::placements::PlacementView;
use polyarch_model::cluster::catalog::{Catalog, MemberStatus};
use polyarch_transport::PlacementName;

use super::{Registry, State};
use crate::view::availability::Availability;

/// Why a node's copy of a placement cannot stand in for the other copies.
enum Shortfall {
    Loading,
    CatchingUp,
    VoterBehind,
    Indexing,
    Closed(String),
    StorageFailed,
}

impl Registry {
    /// Why a placement keeps the node from being ready, if one does.
    ///
    /// A placement that a running node joins does not: its creation would otherwise end the readiness of all holders at
    /// the same time.
    pub(crate) fn unready(&self) -> Option<String> {
        // Read first: the driver publishes it after the catalog.
        let has_root = self.root().availability.get().refusal().is_none();
        if !has_root {
            return Some("this node serves no data of the root".to_owned());
        }
        let was_complete = self.was_complete.load(Ordering::Relaxed);
        let describe = |(placement, shortfall): (PlacementName, Shortfall)| match shortfall {
            Shortfall::Loading | Shortfall::CatchingUp | Shortfall::VoterBehind | Shortfall::Indexing
                if was_complete =>
            {
                None
            }
            Shortfall::Loading => Some(format!("this node is loading placement `{placement}` from its other holders")),
            Shortfall::CatchingUp => Some(format!("placement `{placement}` is waiting for its other holders' writes")),
            Shortfall::VoterBehind => Some(format!("the voter of placement `{placement}` has not caught up")),
            Shortfall::Indexing => Some(format!("this node is building the indexes of placement `{placement}`")),
            Shortfall::Closed(reason) => Some(format!("placement `{placement}` is closed: {reason}")),
            Shortfall::StorageFailed => Some(format!("the storage of placement `{placement}` has failed")),
        };
        let reason = self.shortfalls().into_iter().find_map(describe);
        self.was_complete.fetch_or(reason.is_none(), Ordering::Relaxed);
        reason
    }

    /// The error for a token that this node does not know, if it may belong to a placement whose users are missing here.
    pub(crate) fn unknown_token_refusal(&self) -> Option<Refusal> {
        self.shortfalls().into_iter().find_map(|(placement, shortfall)| match shortfall {
            Shortfall::Loading => Some(Refusal::NotJoined),
            Shortfall::Closed(_) => Some(Refusal::PlacementClosed(placement.to_string())),
            Shortfall::CatchingUp | Shortfall::VoterBehind | Shortfall::Indexing | Shortfall::StorageFailed => None,
        })
    }

    /// Whether the node is going to load a placement of this name, or is loading it.
    pub(crate) fn is_loading(&self, name: &str) -> bool {
        let is_loading = |(placement, shortfall): &(PlacementName, Shortfall)| {
            placement.as_str() == name && matches!(shortfall, Shortfall::Loading)
        };
        self.root().availability.get() == Availability::Loading || self.shortfalls().iter().any(is_loading)
    }

    fn shortfalls(&self) -> Vec<(PlacementName, Shortfall)> {
        let catalog = self.root().catalog.borrow().clone();
        let mut names: BTreeSet<PlacementName> = self.states.read().keys().cloned().collect();
        names.extend(catalog.directory().names().filter_map(|name| name.parse::<PlacementName>().ok()));
        let of = |placement: PlacementName| self.shortfall(&placement, &catalog).map(|found| (placement, found));
        names.into_iter().filter_map(of).collect()
    }

    fn shortfall(&self, placement: &PlacementName, root: &Catalog) -> Option<Shortfall> {
        let credentials = self.credentials.current();
        let server_id = credentials.identity().server_id()?;
        let is_needed = root.directory().status(placement.as_str(), server_id).is_some_and(|own| !own.has_left());
        let mut others = PlacementView::of(placement.as_str(), root).holders;
        others.retain(|holder| holder.server_id != server_id && holder.status != MemberStatus::Removed);
        match self.state(placement) {
            None => {
                let has_source = others.iter().any(|holder| holder.status != MemberStatus::Joining);
                let stays = root.member_or_site(server_id).is_none_or(|own| own.status.takes_writes());
                let joins = stays && has_source && credentials.permits(placement);
                (joins || (stays && is_needed)).then_some(Shortfall::Loading)
            }
            Some(State::Closed(reason)) => is_needed.then_some(Shortfall::Closed(reason)),
            Some(State::Open(scope)) => match scope.availability.get() {
                // Without another holder, the placement was erased during the load.
                Availability::Loading => (!others.is_empty()).then_some(Shortfall::Loading),
                Availability::Detached | Availability::Removed => None,
                Availability::ReadWrite | Availability::ReadOnly => {
                    let service = scope.service.upgrade()?;
                    if service.view.has_failed.load(Ordering::Relaxed) {
                        return is_needed.then_some(Shortfall::StorageFailed);
                    }
                    if !service.view.has_caught_up.load(Ordering::Acquire) {
                        return Some(Shortfall::CatchingUp);
                    }
                    if service.indexes.unready().is_some() {
                        return Some(Shortfall::Indexing);
                    }
                    (!service.view.is_voter_ready.load(Ordering::Relaxed)).then_some(Shortfall::VoterBehind)
                }
            },
        }
    }
}

//! The placements of a node as requests see them. The supervisor changes them.

mod readiness;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;
use polyarch_model::api::admin::Command;
use polyarch_model::api::event::Event;
use polyarch_model::api::placements::PlacementView;
use polyarch_model::api::{Refusal, Response};
use polyarch_transport::{Holding, PlacementName, ReloadableCredentials};
use tokio::sync::{mpsc, oneshot};

use super::scope::Scope;

/// The most addresses of holders in an error.
const ADDRESSES_MAX: usize = 6;
/// The most creations and erasures that wait for earlier ones.
const QUEUED_MAX: usize = 16;

/// A command that creates or erases a placement, and the channel for its result.
pub(crate) type Change = (Command, oneshot::Sender<Result<Response, Refusal>>);

/// The state of a placement that a node stores or should store.
#[derive(Clone)]
pub(crate) enum State {
    Open(Arc<Scope>),
    /// With the reason.
    Closed(String),
}

/// The table of placements, which the root and all placements of a process share.
pub(crate) struct Registry {
    root: OnceLock<Arc<Scope>>,
    states: RwLock<BTreeMap<PlacementName, State>>,
    credentials: ReloadableCredentials,
    changes: mpsc::Sender<Change>,
    /// Whether this process has had all its placements at some time.
    was_complete: AtomicBool,
    /// The descriptors that the gateways may use, once they run.
    pub(crate) gateway_descriptors: AtomicUsize,
    /// The descriptors that each placement may use while it is open.
    pub(crate) store_descriptors: RwLock<BTreeMap<PlacementName, usize>>,
}

impl Registry {
    pub(crate) fn new(credentials: ReloadableCredentials) -> (Self, mpsc::Receiver<Change>) {
        let (changes, receiver) = mpsc::channel(QUEUED_MAX);
        let registry = Self {
            root: OnceLock::new(),
            states: RwLock::default(),
            credentials,
            changes,
            was_complete: AtomicBool::new(false),
            gateway_descriptors: AtomicUsize::new(0),
            store_descriptors: RwLock::default(),
        };
        (registry, receiver)
    }

    pub(crate) fn set_root(&self, root: Arc<Scope>) {
        assert!(self.root.set(root).is_ok(), "a node has one root");
    }

    pub(crate) fn root(&self) -> &Arc<Scope> {
        self.root.get().expect("the root starts first")
    }

    /// Whether the root or a placement waits for the disk, which all of them share.
    pub(crate) fn is_any_blocked(&self) -> bool {
        let mut scopes = self.open();
        scopes.push(self.root().clone());
        scopes.iter().filter_map(|scope| scope.service.upgrade()).any(|service| service.view.stalls.is_blocked())
    }

    /// Sets or, with `None`, removes the state of a placement.
    pub(crate) fn set(&self, placement: &PlacementName, state: Option<State>) {
        match state {
            Some(state) => self.states.write().insert(placement.clone(), state),
            None => self.states.write().remove(placement),
        };
        self.follow_roles();
    }

    pub(crate) fn state(&self, placement: &PlacementName) -> Option<State> {
        self.states.read().get(placement).cloned()
    }

    /// Gives the placements the current roles.
    pub(crate) fn follow_roles(&self) {
        // Exclusive, so that of two concurrent calls the one with the newer roles is last.
        let states = self.states.write();
        let roles = self.root().clients.placement_roles();
        states.values().filter_map(State::scope).for_each(|scope| scope.clients.set_roles(roles.clone()));
    }

    /// The open placements, in order of names.
    pub(crate) fn open(&self) -> Vec<Arc<Scope>> {
        self.states.read().values().filter_map(State::scope).cloned().collect()
    }

    /// The descriptors that the open placements may use.
    pub(crate) fn descriptors(&self) -> usize {
        let open = self.open();
        let budgets = self.store_descriptors.read();
        open.iter().filter_map(|scope| budgets.get(scope.placement.as_ref()?)).sum()
    }

    /// Whether this node's certificate permits any placement.
    pub(crate) fn is_any_permitted(&self) -> bool {
        !self.credentials.current().placements().is_empty()
    }

    /// The open placement of this name.
    pub(crate) fn find(&self, name: &str) -> Result<Arc<Scope>, Refusal> {
        let placement: PlacementName = name.parse().map_err(|error| Refusal::Malformed(format!("{error}").into()))?;
        let state = self.state(&placement);
        if let Some(State::Open(scope)) = state {
            return Ok(scope);
        }
        let catalog = self.root().catalog.borrow().clone();
        let credentials = self.credentials.current();
        let holders = PlacementView::of(name, &catalog).holders;
        let may_open = state.is_some() || !holders.is_empty() || self.root().availability.get().refusal().is_some();
        if may_open && credentials.permits(&placement) {
            return Err(Refusal::PlacementClosed(name.to_owned()));
        }
        let own = credentials.identity().server_id();
        let others = holders.into_iter().filter(|holder| !holder.status.has_left() && Some(holder.server_id) != own);
        let holders = others.flat_map(|holder| holder.addresses).take(ADDRESSES_MAX).collect();
        Err(Refusal::NotHeld { placement: name.to_owned(), holders })
    }

    /// Whether a connection to a placement is admitted.
    pub(crate) fn holding(&self, placement: &PlacementName) -> Holding {
        match self.find(placement.as_str()) {
            Ok(_) => Holding::Open,
            Err(refusal @ Refusal::NotHeld { .. }) => Holding::NotHeld(refusal.to_string()),
            Err(refusal) => Holding::Closed(refusal.to_string()),
        }
    }

    /// The advertised placements, and those that this node stores.
    pub(super) fn views(&self) -> Vec<PlacementView> {
        let catalog = self.root().catalog.borrow().clone();
        let states = self.states.read().clone();
        let names: BTreeSet<&str> =
            catalog.directory().names().chain(states.keys().map(PlacementName::as_str)).collect();
        let view = |name: &str| {
            let mut view = PlacementView::of(name, &catalog);
            match name.parse().ok().and_then(|name| states.get(&name)) {
                Some(State::Open(_)) => view.is_open = true,
                Some(State::Closed(reason)) => view.closed_because = Some(reason.clone()),
                None => {}
            }
            view
        };
        names.into_iter().map(view).collect()
    }

    pub(super) fn alarms(&self) -> Vec<Event> {
        let alarm = |(placement, state): (&PlacementName, &State)| match state {
            State::Closed(reason) => {
                Some(Event::PlacementClosed { placement: placement.to_string(), reason: reason.clone() })
            }
            State::Open(_) => None,
        };
        self.states.read().iter().filter_map(alarm).collect()
    }

    /// Runs [`Command::CreatePlacement`] or [`Command::ErasePlacement`].
    pub(super) async fn change(&self, command: Command) -> Result<Response, Refusal> {
        let (sender, result) = oneshot::channel();
        self.changes.send((command, sender)).await.map_err(|_| Refusal::Stopping)?;
        result.await.unwrap_or(Err(Refusal::Stopping))
    }
}

impl State {
    fn scope(&self) -> Option<&Arc<Scope>> {
        match self {
            Self::Open(scope) => Some(scope),
            Self::Closed(_) => None,
        }
    }
}

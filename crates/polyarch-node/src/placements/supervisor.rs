//! The task that keeps a node's open placements in line with its certificate, its disk and the directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use polyarch_model::api::admin::Command;
use polyarch_model::api::event::Event;
use polyarch_model::api::placements::{HolderView, PlacementView};
use polyarch_model::api::{Refusal, Request, Response, Verb};
use polyarch_model::cluster::catalog::{Catalog, MemberStatus};
use polyarch_protocol::Input;
use polyarch_transport::PlacementName;
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::{debug, error};

use super::opening::{Opened, Opening, is_retryable};
use super::plan::{Facts, Plan};
use super::site_statuses::SiteStatuses;
use crate::access::admission::Client;
use crate::config::placement::PLACEMENTS_DIRECTORY;
use crate::driver::LastCheckpoint;
use crate::instance::{Instance, Process};
use crate::lifecycle::placements::{Beginning, is_drained, set_drained};
use crate::metrics::Collector;
use crate::peers::dialling::Seed;
use crate::service::Service;
use crate::service::local::LocalConnection;
use crate::service::placements::{Change, State};
use crate::service::principal::Principal;
use crate::view::View;
use crate::view::availability::Availability;

/// How often a node with placements looks for changes.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a placement could not be opened.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

pub(super) struct Supervisor {
    pub(super) process: Arc<Process>,
    pub(super) root: Arc<Service>,
    pub(super) stored: BTreeSet<PlacementName>,
    open: BTreeMap<PlacementName, Instance>,
    /// Placements that could not be opened, each with the time of the next attempt, if there is to be one.
    failed: BTreeMap<PlacementName, Option<Instant>>,
    /// The stores of closed placements, until no request or transfer uses them.
    pub(super) retired: BTreeMap<PlacementName, Arc<View>>,
    collectors: watch::Sender<Vec<Arc<Collector>>>,
    sites: SiteStatuses,
}

pub(super) fn has_data(holder: &HolderView) -> bool {
    !matches!(holder.status, MemberStatus::Joining | MemberStatus::Removed)
}

impl Supervisor {
    pub(super) fn new(
        process: Arc<Process>,
        root: Arc<Service>,
        stored: BTreeSet<PlacementName>,
        collectors: watch::Sender<Vec<Arc<Collector>>>,
    ) -> Self {
        Self {
            process,
            root,
            stored,
            open: BTreeMap::new(),
            failed: BTreeMap::new(),
            retired: BTreeMap::new(),
            collectors,
            sites: SiteStatuses::default(),
        }
    }

    /// Blocks.
    pub(super) fn open_stored(&mut self) {
        for placement in self.stored.clone() {
            match self.facts(&placement).plan() {
                Plan::Close(reason) => self.report(&placement, reason.to_owned()),
                _ => _ = self.finish_opening(&placement, self.opening(&placement, None).run()),
            }
        }
        self.publish_memberships();
    }

    /// Runs until `stop` is notified or the driver of a placement ends, and then stops all placements.
    pub(super) async fn run(mut self, mut changes: mpsc::Receiver<Change>, stop: &Notify) -> Vec<LastCheckpoint> {
        let credentials = self.process.certificates.credentials();
        let mut is_busy = true;
        while self.open.values().all(|instance| instance.running.has_changed().is_ok()) {
            // The directory can list a node with an empty disk, whatever its certificate permits.
            let is_idle =
                self.stored.is_empty() && self.failed.is_empty() && self.process.placements.unready().is_none();
            let due = async {
                if is_idle {
                    credentials.permit_placements().await;
                }
                if !is_busy {
                    sleep(POLL_INTERVAL).await;
                }
            };
            tokio::select! {
                biased;
                () = stop.notified() => break,
                Some((command, result)) = changes.recv() => {
                    // The requester may be gone.
                    let _ = result.send(self.change(command).await);
                }
                () = due => {}
            }
            is_busy = self.reconcile().await;
        }
        drop(changes);
        join_all(self.open.values_mut().map(stop_instance)).await.into_iter().flatten().collect()
    }

    /// Opens at most one placement, so that a stop need not wait for many. Returns whether it did.
    pub(super) async fn reconcile(&mut self) -> bool {
        self.release_retired().await;
        let advertised: Vec<PlacementName> =
            self.catalog().directory().names().filter_map(|name| name.parse().ok()).collect();
        let known = self.stored.iter().chain(self.failed.keys()).cloned();
        let mut has_opened = false;
        for placement in known.chain(advertised).collect::<BTreeSet<_>>() {
            let facts = self.facts(&placement);
            // Another empty holder must not wait for this node's data.
            if facts.is_copy_gone() && self.advertised(&placement) == Some(MemberStatus::Active) {
                let _ = self.advertise(&placement, Some(MemberStatus::Joining)).await;
            }
            match facts.plan() {
                Plan::Ignore => self.forget(&placement),
                Plan::Close(reason) => self.close(&placement, reason).await,
                Plan::Serve if self.open.contains_key(&placement) => self.follow(&placement).await,
                _ if has_opened || !self.may_open(&placement) => {}
                plan => {
                    has_opened = self.open(&placement, (plan == Plan::Join).then_some(Beginning::Join)).await.is_ok();
                }
            }
        }
        self.publish_memberships();
        // Records that the node has all its placements, even if no probe asks.
        self.process.placements.unready();
        has_opened
    }

    pub(super) fn catalog(&self) -> Arc<Catalog> {
        self.root.scope.catalog.borrow().clone()
    }

    pub(super) fn facts(&self, placement: &PlacementName) -> Facts {
        // Read first: the driver publishes it after the catalog.
        let root = self.root.view.availability.get();
        Facts {
            is_permitted: self.process.certificates.credentials().current().permits(placement),
            is_stored: self.stored.contains(placement),
            is_open: self.open.contains_key(placement),
            is_advertised: self.advertised(placement).is_some(),
            is_needed: self.advertised(placement).is_some_and(|status| !status.has_left()),
            has_source: self.other_holders(placement).iter().any(has_data),
            is_leaving: !status_in_catalog(&self.root).takes_writes(),
            root,
        }
    }

    /// The status in this node's own record of the directory.
    pub(super) fn advertised(&self, placement: &PlacementName) -> Option<MemberStatus> {
        self.catalog().directory().status(placement.as_str(), self.process.server_id)
    }

    pub(super) fn other_holders(&self, placement: &PlacementName) -> Vec<HolderView> {
        let mut holders = PlacementView::of(placement.as_str(), &self.catalog()).holders;
        holders.retain(|holder| holder.server_id != self.process.server_id);
        holders
    }

    fn seeds(&self, placement: &PlacementName) -> Vec<Seed> {
        let holders = self.other_holders(placement).into_iter().filter(|holder| holder.status != MemberStatus::Removed);
        let of = |HolderView { server_id, addresses, .. }| {
            addresses.into_iter().map(move |address| Seed { address, server_id: Some(server_id) })
        };
        let mut seeds: Vec<Seed> = holders.flat_map(of).collect();
        if !seeds.is_empty() {
            // A configured address that no member advertises, such as that of a tunnel, may lead to a holder.
            let catalog = self.catalog();
            let mut others = self.process.settings.config.other_peers();
            others.retain(|peer| !catalog.members().any(|member| member.addresses.contains(peer)));
            seeds.extend(others.into_iter().map(|address| Seed { address, server_id: None }));
        }
        seeds
    }

    fn may_open(&self, placement: &PlacementName) -> bool {
        let is_due = |retry_at: &Option<Instant>| retry_at.is_some_and(|at| at <= Instant::now());
        self.failed.get(placement).is_none_or(is_due) && !self.retired.contains_key(placement)
    }

    fn opening(&self, placement: &PlacementName, beginning: Option<Beginning>) -> Opening {
        Opening {
            process: self.process.clone(),
            placement: placement.clone(),
            cluster_id: self.root.cluster_id.of_placement(placement.as_str()),
            beginning,
            seeds: self.seeds(placement),
            others: self.open.len(),
        }
    }

    /// The error is the reason why the placement stays closed.
    pub(super) async fn open(&mut self, placement: &PlacementName, beginning: Option<Beginning>) -> Result<(), String> {
        let opening = self.opening(placement, beginning);
        match spawn_blocking(move || opening.run()).await {
            Ok(opened) => self.finish_opening(placement, opened),
            Err(error) => {
                error!(%placement, %error, "the opening of a placement did not finish");
                self.failed.insert(placement.clone(), None);
                self.report(placement, error.to_string());
                Err(error.to_string())
            }
        }
    }

    fn finish_opening(&mut self, placement: &PlacementName, opened: Opened) -> Result<(), String> {
        if opened.is_stored {
            self.stored.insert(placement.clone());
        }
        match opened.instance {
            Ok(instance) => {
                self.failed.remove(placement);
                self.process.placements.set(placement, Some(State::Open(instance.service.scope.clone())));
                self.open.insert(placement.clone(), instance);
                self.publish_collectors();
                Ok(())
            }
            Err(error) => {
                self.failed.insert(placement.clone(), is_retryable(&error).then(|| Instant::now() + RETRY_PAUSE));
                self.report(placement, error.to_string());
                Err(error.to_string())
            }
        }
    }

    /// Gives an open placement the current holders and upgrade level, and advertises this node's status in it.
    pub(super) async fn follow(&self, placement: &PlacementName) {
        let Some(instance) = self.open.get(placement) else { return };
        let seeds = self.seeds(placement);
        if *instance.seeds.borrow() != seeds {
            instance.seeds.send_replace(seeds);
        }
        self.follow_level(instance);
        let status = own_status(instance);
        self.record_drain(placement, instance).await;
        if self.is_restricted() {
            return;
        }
        let now = Instant::now();
        for (server_id, status) in self.sites.changes(placement, &instance.service, &self.catalog()) {
            let command = Command::AdvertiseSite { placement: placement.to_string(), server_id, status: Some(status) };
            if self.sites.may_record(placement, server_id, now) && self.administer(command).await.is_ok() {
                self.sites.note(placement, server_id, status, now);
            }
        }
        let own = self.process.server_id;
        if Some(status) != self.advertised(placement) && self.sites.may_record(placement, own, now) {
            match self.advertise(placement, Some(status)).await {
                Ok(_) => self.sites.note(placement, own, status, now),
                Err(refusal) => debug!(%placement, %refusal, "cannot advertise a placement; retrying"),
            }
        }
    }

    /// The root's level covers every holder, because it rises only after the reports of the restricted sites too.
    fn follow_level(&self, instance: &Instance) {
        let level = self.catalog().schema().level();
        let is_behind = instance.service.scope.catalog.borrow().schema().level() < level;
        if is_behind && own_status(instance) == MemberStatus::Active {
            // If the driver has ended, the node stops.
            let _ = instance.service.driver.send(Input::RaiseLevel(level).into());
        }
    }

    /// Keeps the file up to date that allows an erasure. A removal leaves it as it is.
    async fn record_drain(&self, placement: &PlacementName, instance: &Instance) {
        let directory = self.directory_of(placement);
        let status = status_in_catalog(&instance.service);
        let is_down = status == MemberStatus::Down;
        if status != MemberStatus::Removed
            && is_down != is_drained(&directory)
            && let Ok(Err(error)) = spawn_blocking(move || set_drained(&directory, is_down)).await
        {
            debug!(%placement, %error, "cannot record the drain of a placement; retrying");
        }
    }

    pub(super) fn directory_of(&self, placement: &PlacementName) -> PathBuf {
        self.process.settings.config.data_dir.join(PLACEMENTS_DIRECTORY).join(placement.as_str())
    }

    pub(super) async fn advertise(
        &self,
        placement: &PlacementName,
        status: Option<MemberStatus>,
    ) -> Result<Response, Refusal> {
        if self.is_restricted() {
            return Ok(Response::Done);
        }
        self.administer(Command::Advertise { placement: placement.to_string(), status }).await
    }

    /// The hubs advertise the placements of a restricted site.
    pub(super) fn is_restricted(&self) -> bool {
        self.process.certificates.credentials().current().certificate().is_restricted
            || self.catalog().restriction(self.process.server_id).is_some()
    }

    pub(super) async fn administer(&self, command: Command) -> Result<Response, Refusal> {
        let client = Principal::trusted(Arc::new(Client::new("placements", Some(Verb::Administer))), &self.root);
        let connection = LocalConnection::open(self.root.clone(), client, &Handle::current());
        connection.call(Request::command(command, 0)).await
    }

    pub(super) async fn close(&mut self, placement: &PlacementName, reason: &str) {
        self.report(placement, reason.to_owned());
        // Such a placement counts among the failed, so that its alarm ends with its cause.
        self.failed.entry(placement.clone()).or_insert(Some(Instant::now()));
        if let Some(mut instance) = self.open.remove(placement) {
            self.publish_collectors();
            stop_instance(&mut instance).await;
            // The gateways close the connections of blocked clients and subscribers when they wake.
            instance.service.view.waiters.wake_all();
            instance.service.redis.broker.subscriptions.end_all();
            self.retired.insert(placement.clone(), instance.service.view.clone());
        }
    }

    pub(super) fn forget(&mut self, placement: &PlacementName) {
        self.failed.remove(placement);
        if self.process.placements.state(placement).is_some() {
            self.process.placements.set(placement, None);
        }
    }

    /// Marks a placement as closed, and logs a new reason.
    fn report(&self, placement: &PlacementName, reason: String) {
        if !matches!(self.process.placements.state(placement), Some(State::Closed(known)) if known == reason) {
            self.process.placements.set(placement, Some(State::Closed(reason.clone())));
            self.process.certificates.log(Event::PlacementClosed { placement: placement.to_string(), reason });
        }
    }

    /// Closes the stores that nothing else uses. That writes to their directories.
    pub(super) async fn release_retired(&mut self) {
        let unused: Vec<_> = self.retired.extract_if(.., |_, view| Arc::strong_count(view) == 1).collect();
        if !unused.is_empty() {
            let _ = spawn_blocking(move || drop(unused)).await;
        }
    }

    /// A node that is still loading a placement has no data that the other holders need.
    fn publish_memberships(&self) {
        let loaded =
            self.open.iter().filter(|(_, instance)| instance.service.view.availability.get() != Availability::Loading);
        let members = loaded.filter(|(_, instance)| !own_status(instance).has_left());
        self.process.certificates.set_memberships(members.map(|(placement, _)| placement.clone()).collect());
    }

    fn publish_collectors(&self) {
        self.collectors.send_replace(self.open.values().filter_map(|instance| instance.collector.clone()).collect());
    }
}

async fn stop_instance(instance: &mut Instance) -> Option<LastCheckpoint> {
    instance.hand_over().await;
    instance.stop().await
}

fn own_status(instance: &Instance) -> MemberStatus {
    match instance.service.view.availability.get() {
        Availability::Removed => MemberStatus::Removed,
        Availability::Loading => MemberStatus::Joining,
        _ => status_in_catalog(&instance.service),
    }
}

fn status_in_catalog(service: &Service) -> MemberStatus {
    service.scope.catalog.borrow().member_or_site(service.server_id).map_or(MemberStatus::Joining, |own| own.status)
}

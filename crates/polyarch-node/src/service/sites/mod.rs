//! The table of sites: when each member was last reachable, and its last report.
//!
//! `service/relay.rs` fetches the reports over the links.

mod changes;
mod copies;
mod gaps;
mod report;
mod revoked;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use polyarch_model::api::causes::RequestError;
use polyarch_model::api::sites::{SiteRequest, SiteResponse, SiteRow, SiteView};
use polyarch_model::api::{Refusal, Response};
use polyarch_model::cluster::catalog::MemberStatus;
use polyarch_model::cluster::enrolment::InvitationName;
use polyarch_model::cluster::topology::Topology;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::Service;
use crate::access::permissions::Permissions;
use crate::channels::call_router::CallRouter;
use crate::config::derived::now;
use crate::tasks::blocking;

/// A hub keeps the table in this file. It is only a hint.
const FILE: &str = "sites.json";
const ROOT_SECRET: &str = "the secret of this invitation would follow from the root, which restricted sites can read. \
    Give a site a placement. For another member, issue a certificate with `polyarch certs node`";
const CONTACT_INTERVAL: Duration = Duration::from_secs(5);
/// A hub asks for the reports after this many of those intervals.
const REPORT_INTERVALS: u64 = 6;
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const HUB_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Sites {
    pub(super) router: Arc<CallRouter>,
    known: Mutex<BTreeMap<u32, SiteView>>,
    /// The restricted sites that were linked to the other hubs at the last look.
    elsewhere: Mutex<Vec<u32>>,
    /// When the last round of reports began. It is locked during a round.
    asked: tokio::sync::Mutex<Instant>,
    checks: Semaphore,
}

impl Sites {
    pub(crate) fn new(router: Arc<CallRouter>) -> Self {
        Self {
            router,
            known: Mutex::default(),
            elsewhere: Mutex::default(),
            asked: Instant::now().into(),
            checks: Semaphore::new(gaps::RUNNING_MAX),
        }
    }

    /// Takes the report of a site from the table of another member.
    pub(super) fn adopt_report(&self, theirs: SiteView) {
        if let Some(view) = self.known.lock().get_mut(&theirs.server_id) {
            view.report = theirs.report.map(report::bounded);
        }
    }
}

impl Service {
    pub(super) async fn site_request(
        self: &Arc<Self>,
        request: SiteRequest,
        permissions: &Permissions,
    ) -> Result<Response, Refusal> {
        let response = match request {
            SiteRequest::Relay { to, frame } => return self.relay(to, &frame, permissions).await,
            SiteRequest::Gaps => SiteResponse::Gaps(self.gaps(permissions).await?),
            SiteRequest::Changes(server_id) => {
                let view = self.view.clone();
                SiteResponse::Changes(blocking(move || changes::changes_of(&view, server_id)).await?)
            }
            _ if self.scope.placement.is_some() => {
                return Err(Refusal::Placement("sites belong to the whole cluster, so use the root".to_owned()));
            }
            SiteRequest::List { is_fresh } => {
                if is_fresh {
                    self.collect_reports().await;
                }
                SiteResponse::List(self.site_views())
            }
            SiteRequest::Table => {
                self.collect_reports().await;
                SiteResponse::Table(self.site_rows())
            }
            SiteRequest::KnownTable => {
                self.ask_other_hubs().await;
                SiteResponse::Table(self.site_rows())
            }
            SiteRequest::Upgrade => SiteResponse::Upgrade(self.upgrade_view().await?),
            SiteRequest::Linked => SiteResponse::Linked(self.sites.router.linked_sites()),
            SiteRequest::Hosts => SiteResponse::Hosts(self.access.certificates.gateway_hosts()),
            SiteRequest::Copies => SiteResponse::Copies(copies::of_node(self)),
            SiteRequest::Renewal(key) => {
                SiteResponse::Renewal(self.view.published().catalog.enrolment().renewals.get(&key).cloned())
            }
            SiteRequest::Own => SiteResponse::Own(self.own_report().await),
            SiteRequest::Secret { invitation, claim, placement } => {
                let catalog = self.view.published().catalog;
                let name = InvitationName::parse(&invitation).ok_or(RequestError::NotAnInvitation)?;
                if claim.is_some() && catalog.enrolment().claims.get(&name) != claim.as_ref() {
                    return Err(Refusal::Unauthenticated);
                }
                if claim.is_none() && placement.is_none() && catalog.restricted_sites().next().is_some() {
                    return Err(Refusal::Placement(ROOT_SECRET.to_owned()));
                }
                let mut scopes = self.placements.open().into_iter().chain([self.scope.clone()]);
                let scope = scopes.find(|scope| scope.placement.as_ref().map(ToString::to_string) == placement);
                let secret = scope.and_then(|scope| name.secret(&scope.catalog.borrow()));
                SiteResponse::Secret(secret.ok_or(Refusal::NotJoined)?)
            }
            _ => return Err(RequestError::Unsupported.into()),
        };
        Ok(Response::Sites(Box::new(response)))
    }

    /// Keeps the table of the root current, until the task is aborted.
    pub(crate) async fn watch_sites(self: Arc<Self>) {
        let path = self.host.data_dir.join(FILE);
        let stored = fs::read(&path).ok().and_then(|text| serde_json::from_slice::<Vec<SiteView>>(&text).ok());
        self.sites.known.lock().extend(stored.into_iter().flatten().map(|view| (view.server_id, view)));
        for round in 0..u64::MAX {
            sleep(CONTACT_INTERVAL).await;
            self.ask_other_hubs().await;
            self.note_contacts();
            copies::record_those_of_sites(&self).await;
            if round % REPORT_INTERVALS == 0 && self.is_hub() {
                self.collect_reports().await;
                let text = serde_json::to_vec(&self.site_views()).expect("it has no maps");
                let path = path.clone();
                let temporary = path.with_extension("new");
                // A full disk has its own alarm.
                let _ = spawn_blocking(move || fs::write(&temporary, text).and_then(|()| fs::rename(temporary, path)))
                    .await;
            }
        }
    }

    /// Whether this node is meant to be a hub of a star.
    pub(crate) fn is_hub(&self) -> bool {
        let catalog = self.view.published().catalog;
        let Topology::Star { hubs } = catalog.topology() else { return false };
        hubs.contains(&self.server_id) || (hubs.is_empty() && catalog.present().first() == Some(&self.server_id))
    }

    pub(crate) fn site_views(&self) -> Vec<SiteView> {
        self.note_contacts();
        self.sites.known.lock().values().cloned().collect()
    }

    pub(super) fn site_rows(&self) -> Vec<SiteRow> {
        let catalog = self.view.published().catalog;
        let mut views: BTreeMap<u32, SiteView> =
            self.site_views().into_iter().map(|view| (view.server_id, view)).collect();
        let invited = catalog.enrolment().sites.keys().copied();
        let all: BTreeSet<u32> =
            catalog.members().chain(catalog.restricted_sites()).map(|member| member.server_id).chain(invited).collect();
        let row = |server_id: u32| {
            let mut view = views.remove(&server_id).unwrap_or_default();
            view.server_id = server_id;
            catalog.site_name(server_id).clone_into(&mut view.name);
            let state = catalog.site_state(server_id, view.is_reachable, now().wall_ms);
            let mut row = SiteRow::new(view, Some(state));
            row.is_restricted = catalog.restricted_site(server_id).is_some();
            let alarms = revoked::alarms_of(&catalog, |one| one == server_id);
            row.alarms.extend(alarms.iter().map(|alarm| alarm.name().to_owned()));
            row.alarms.dedup();
            row
        };
        all.into_iter().map(row).collect()
    }

    fn note_contacts(&self) {
        let catalog = self.view.published().catalog;
        let reachable =
            [self.sites.router.reachable(), self.sites.router.linked_sites(), self.sites.elsewhere.lock().clone()]
                .concat();
        let sites = catalog.restricted_sites().filter(|site| catalog.has_joined(site.server_id));
        let mut known = self.sites.known.lock();
        let mut before = std::mem::take(&mut *known);
        for member in catalog.members().chain(sites).filter(|member| member.status != MemberStatus::Removed) {
            let mut view = before.remove(&member.server_id).unwrap_or_default();
            view.server_id = member.server_id;
            view.name.clone_from(&member.name);
            view.addresses.clone_from(&member.addresses);
            view.is_reachable = member.server_id == self.server_id || reachable.contains(&member.server_id);
            view.is_current &= view.is_reachable;
            if view.is_reachable {
                view.last_contact_ms = Some(now().wall_ms);
            }
            known.insert(member.server_id, view);
        }
    }

    /// A restricted site that reaches only another hub is not away.
    async fn ask_other_hubs(&self) {
        let catalog = self.view.published().catalog;
        let Topology::Star { hubs } = catalog.topology() else { return };
        if catalog.restricted_sites().next().is_some() && self.is_hub() {
            let linked = join_all(hubs.iter().map(|hub| self.sites_linked_to(*hub, HUB_TIMEOUT))).await;
            *self.sites.elsewhere.lock() = linked.concat();
        }
    }

    /// Callers that wait for a running round share the next one.
    pub(super) async fn collect_reports(self: &Arc<Self>) {
        let called = Instant::now();
        let mut asked = self.sites.asked.lock().await;
        if *asked <= called {
            *asked = Instant::now();
            self.ask_other_hubs().await;
            join_all(self.site_views().iter().map(|view| self.collect_report(view.server_id))).await;
        }
    }

    async fn collect_report(self: &Arc<Self>, member: u32) {
        let report = if member == self.server_id {
            Some(self.own_report().await)
        } else {
            self.report_of(member, REPORT_TIMEOUT).await
        };
        let mut known = self.sites.known.lock();
        let Some(view) = known.get_mut(&member) else { return };
        view.is_current = report.is_some();
        if let Some(report) = report {
            view.clock_offset_ms = report.time_ms.checked_signed_diff(now().wall_ms);
            view.report = Some(report::bounded(report));
        }
    }
}

//! Clients' requests for the reports of another member, such as one behind NAT.
//!
//! The node that the client is connected to authorizes the request. It travels only over the links of its placement.

use std::sync::Arc;
use std::time::Duration;

use polyarch_crdt::SessionToken;
use polyarch_model::api::causes::RequestError;
use polyarch_model::api::sites::{SiteReport, SiteRequest, SiteResponse, SiteView};
use polyarch_model::api::{
    AlarmView, ClientRequest, ClientResponse, Refusal, Report, Request, Response, Verb, WireLayout,
};
use polyarch_model::cluster::topology::Topology;
use polyarch_protocol::call::CallBody;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::access::admission::Client;
use crate::access::permissions::Permissions;
use crate::service::Service;
use crate::service::local::LocalConnection;
use crate::service::principal::Principal;

const TIMEOUT: Duration = Duration::from_secs(10);
const ANSWERING_MAX: usize = 8;

impl Service {
    pub(super) async fn relay(&self, to: u32, frame: &[u8], permissions: &Permissions) -> Result<Response, Refusal> {
        let request = relayable(frame)?;
        if request.class().verb == Verb::Administer {
            permissions.check_by_class(request.class())?;
        }
        self.inquire(to, request, TIMEOUT).await.ok_or(Refusal::MembersMissing { missing: vec![to] })?
    }

    pub(super) async fn report_of(&self, member: u32, timeout: Duration) -> Option<SiteReport> {
        let response = self.ask_site(member, SiteRequest::Own, timeout).await?;
        if let SiteResponse::Own(report) = response { Some(report) } else { None }
    }

    /// The restricted sites that are linked to another hub. None, if it does not respond.
    pub(super) async fn sites_linked_to(&self, hub: u32, timeout: Duration) -> Vec<u32> {
        match self.ask_site(hub, SiteRequest::Linked, timeout).await {
            Some(SiteResponse::Linked(sites)) => sites,
            _ => Vec::new(),
        }
    }

    /// The table of another member. It is empty if that does not respond.
    pub(super) async fn sites_known_to(&self, member: u32, timeout: Duration) -> Vec<SiteView> {
        match self.ask_site(member, SiteRequest::List { is_fresh: false }, timeout).await {
            Some(SiteResponse::List(sites)) => sites,
            _ => Vec::new(),
        }
    }

    /// The placements whose data a member has. None, if it does not respond.
    pub(super) async fn copies_of(&self, member: u32, timeout: Duration) -> Vec<String> {
        match self.ask_site(member, SiteRequest::Copies, timeout).await {
            Some(SiteResponse::Copies(names)) => names,
            _ => Vec::new(),
        }
    }

    /// None, if the member does not respond.
    pub(super) async fn alarms_of(&self, member: u32, timeout: Duration) -> Vec<AlarmView> {
        match self.inquire(member, Report::Alarms.into(), timeout).await {
            Some(Ok(Response::Alarms(alarms))) => alarms,
            _ => Vec::new(),
        }
    }

    /// A connection that is not subject to `[roles]`.
    pub(super) fn connect_as(self: &Arc<Self>, name: &str, role: Verb) -> LocalConnection {
        let client = Principal::trusted(Arc::new(Client::new(name, Some(role))), self);
        LocalConnection::open(self.clone(), client, &Handle::current())
    }

    /// Runs until the task is aborted.
    pub(crate) async fn answer_inquiries(self: Arc<Self>) {
        let mut inquiries = self.sites.router.inquiries.listen();
        let mut answering = JoinSet::new();
        while let Some((member, number, frame)) = inquiries.recv().await {
            if answering.len() >= ANSWERING_MAX {
                answering.join_next().await;
            }
            let service = self.clone();
            answering.spawn(async move {
                let Ok(result) = tokio::time::timeout(TIMEOUT, service.answer(member, &frame)).await else { return };
                let frame = WireLayout::of_frame(&frame).encode_inquired(result);
                service.sites.router.notify(member, CallBody::Inquired(number, frame.into()));
            });
        }
    }

    async fn answer(self: &Arc<Self>, member: u32, frame: &[u8]) -> Result<Response, Refusal> {
        let request = inquirable(frame)?;
        if let Topology::Star { hubs } = self.view.published().catalog.topology()
            && !hubs.is_empty()
            && !hubs.contains(&member)
        {
            return Err(Refusal::Placement(
                "in a star, only a hub can ask for the reports of other members".to_owned(),
            ));
        }
        let connection = self.connect_as(&format!("node:{member}"), request.class().verb);
        connection.send_after(request, SessionToken::default().to_bytes().into(), TIMEOUT).await.await
    }

    async fn ask_site(&self, member: u32, request: SiteRequest, timeout: Duration) -> Option<SiteResponse> {
        let response = self.inquire(member, request.into(), timeout).await?;
        if let Ok(Response::Sites(response)) = response { Some(*response) } else { None }
    }

    /// `None` if the member does not respond. One of the previous release rejects the current layout in its own.
    async fn inquire(&self, member: u32, request: Request, timeout: Duration) -> Option<Result<Response, Refusal>> {
        let request = ClientRequest::from(request);
        let mut frame = self.sites.router.inquire(member, request.encode().into(), timeout).await?;
        if WireLayout::of_frame(&frame) == WireLayout::Previous {
            frame = match request.encode_as(WireLayout::Previous) {
                Ok(previous) => self.sites.router.inquire(member, previous.into(), timeout).await?,
                Err(refusal) => return Some(Err(refusal)),
            };
        }
        Some(ClientResponse::decode(&frame).map_err(Refusal::from).and_then(|response| response.result))
    }
}

fn relayable(frame: &[u8]) -> Result<Request, Refusal> {
    Ok(ClientRequest::relayable(frame).ok_or(RequestError::Unsupported)?)
}

/// A member may also ask for the table of sites. For a client, its own node answers that.
fn inquirable(frame: &[u8]) -> Result<Request, Refusal> {
    let table = Request::from(SiteRequest::List { is_fresh: false });
    if ClientRequest::decode(frame).is_ok_and(|sent| sent.request == table) { Ok(table) } else { relayable(frame) }
}

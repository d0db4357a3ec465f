//! Clients' requests for the reports of another member, such as one behind NAT.
//!
//! The node that the client is connected to authorizes the request. It travels only over the links of its placement.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use polyarch_crdt::SessionToken;
use polyarch_protocol::Topology;
use polyarch_protocol::call::CallBody;
use polyarch_protocol::client::{
    AlarmView, ClientRequest, ClientResponse, Refusal, Request, RequestV3, Response, ResponseV3, Verb,
};
use polyarch_protocol::sites::{SiteReport, SiteRequest, SiteResponse};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::access::admission::Client;
use crate::access::permissions::Permissions;
use crate::request::{Reply, unsupported};
use crate::service::Service;
use crate::service::local::LocalConnection;
use crate::service::principal::Principal;

const TIMEOUT: Duration = Duration::from_secs(10);
const ANSWERING_MAX: usize = 8;

impl Service {
    pub(in crate::service) async fn relay(
        &self,
        to: u32,
        frame: &[u8],
        permissions: &Permissions,
    ) -> Result<Reply, Refusal> {
        let request = relayable(frame)?;
        if request.class().verb == Verb::Administer {
            permissions.check_by_class(request.class())?;
        }
        let response = self.inquire(to, request, TIMEOUT).await.ok_or(Refusal::MembersMissing { missing: vec![to] })?;
        decode(&response)?;
        Ok(Reply::Relayed(response))
    }

    pub(in crate::service) async fn report_of(&self, member: u32, timeout: Duration) -> Option<SiteReport> {
        let frame = self.inquire(member, RequestV3::Sites(SiteRequest::Own), timeout).await?;
        let Ok(ResponseV3::Sites(response)) = decode(&frame) else { return None };
        if let SiteResponse::Own(report) = *response { Some(report) } else { None }
    }

    /// The restricted sites that are linked to another hub. None, if it does not respond.
    pub(in crate::service) async fn sites_linked_to(&self, hub: u32, timeout: Duration) -> Vec<u32> {
        let frame = self.inquire(hub, RequestV3::Sites(SiteRequest::Linked), timeout).await;
        let Some(Ok(ResponseV3::Sites(response))) = frame.map(|frame| decode(&frame)) else { return Vec::new() };
        if let SiteResponse::Linked(sites) = *response { sites } else { Vec::new() }
    }

    /// The placements whose data a member has. None, if it does not respond.
    pub(in crate::service) async fn copies_of(&self, member: u32, timeout: Duration) -> Vec<String> {
        let frame = self.inquire(member, RequestV3::Sites(SiteRequest::Copies), timeout).await;
        let Some(Ok(ResponseV3::Sites(response))) = frame.map(|frame| decode(&frame)) else { return Vec::new() };
        if let SiteResponse::Copies(names) = *response { names } else { Vec::new() }
    }

    /// None, if the member does not respond.
    pub(in crate::service) async fn alarms_of(&self, member: u32, timeout: Duration) -> Vec<AlarmView> {
        match self.inquire(member, Request::Alarms.into(), timeout).await.map(|frame| decode(&frame)) {
            Some(Ok(ResponseV3::Frozen(Response::Alarms(alarms)))) => alarms,
            _ => Vec::new(),
        }
    }

    /// A connection that is not subject to `[roles]`.
    pub(in crate::service) fn connect_as(self: &Arc<Self>, name: &str, role: Verb) -> LocalConnection {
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
                let frame = ClientResponse { id: 0, result: result.map_err(for_inquiry) }.encode_v3();
                service.sites.router.notify(member, CallBody::Inquired(number, frame.into()));
            });
        }
    }

    async fn answer(self: &Arc<Self>, member: u32, frame: &[u8]) -> Result<ResponseV3, Refusal> {
        let request = relayable(frame)?;
        if let Topology::Star { hubs } = self.view.published().catalog.topology()
            && !hubs.is_empty()
            && !hubs.contains(&member)
        {
            return Err(Refusal::Placement(
                "in a star, only a hub can ask for the reports of other members".to_owned(),
            ));
        }
        let connection = self.connect_as(&format!("node:{member}"), request.class().verb);
        connection.call_v3_after(request, SessionToken::default().to_bytes().into(), TIMEOUT).await
    }

    async fn inquire(&self, member: u32, request: RequestV3, timeout: Duration) -> Option<Bytes> {
        let frame = ClientRequest { id: 0, wait_ms: 0, token: None, request }.encode_v3();
        self.sites.router.inquire(member, frame.into(), timeout).await
    }
}

pub(super) fn decode(frame: &[u8]) -> Result<ResponseV3, Refusal> {
    ClientResponse::decode_v3(frame).map_err(|error| Refusal::Malformed(error.to_string()))?.result
}

/// An inquiry carries frames of client protocol 6, which is protocol 7 without these errors. Each substitute has the text,
/// the outcome and the retry advice of its original.
pub(super) fn for_inquiry(refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::ClockBehind { .. } => {
            Refusal::Behind { missing: format!("no write, but it rejected the request ({refusal})") }
        }
        Refusal::Stuck => Refusal::WritesStopped(refusal.to_string()),
        Refusal::Restricted => Refusal::Topology(refusal.to_string()),
        refusal => refusal,
    }
}

fn relayable(frame: &[u8]) -> Result<RequestV3, Refusal> {
    let decoded = ClientRequest::decode_v3(frame).ok();
    decoded.map(|decoded| decoded.request).filter(RequestV3::can_be_relayed).ok_or_else(unsupported)
}

//! Sites: their reports over the links, their invitations and their certificates.

use polyarch_model::api::admin::Command;
use polyarch_model::api::sites::{Gaps, SiteRequest, SiteResponse, SiteRow, SiteView, UpgradeView};
use polyarch_model::api::{ClientRequest, Request, Response, Written};
use polyarch_model::cluster::enrolment::{Renewal, Restriction, SiteRecord};

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;

/// # Operations: sites
impl Client {
    /// Lists all members with their reports, which the node collects over its links. It needs the role `operate`.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn sites(&self) -> Result<Vec<SiteView>, Error> {
        self.call(SiteRequest::List { is_fresh: true }, list).await
    }

    /// Like [`Client::sites`], with the state of each, and with the sites that were invited or removed.
    ///
    /// # Errors
    /// As [`Client::sites`].
    pub async fn site_table(&self) -> Result<Vec<SiteRow>, Error> {
        self.table(true).await
    }

    /// Like [`Client::site_table`], with the reports that the node already has.
    ///
    /// # Errors
    /// As [`Client::sites`].
    pub async fn known_site_table(&self) -> Result<Vec<SiteRow>, Error> {
        self.table(false).await
    }

    async fn table(&self, is_fresh: bool) -> Result<Vec<SiteRow>, Error> {
        let rows = |response| if let SiteResponse::Table(rows) = of_sites(response)? { Some(rows) } else { None };
        let request = if is_fresh { SiteRequest::Table } else { SiteRequest::KnownTable };
        self.call(request, rows).await
    }

    #[doc(hidden)]
    pub async fn restrict(&self, restriction: Restriction) -> Result<Written, Error> {
        self.administer(Command::Restrict(Box::new(restriction)), written).await
    }

    #[doc(hidden)]
    pub async fn reclaim(&self, hubs: Vec<u32>, others: Vec<u32>) -> Result<Written, Error> {
        self.administer(Command::Reclaim { hubs, others }, written).await
    }

    #[doc(hidden)]
    pub async fn changes_of(&self, server_id: u32) -> Result<Vec<String>, Error> {
        let keys = |response| if let SiteResponse::Changes(keys) = of_sites(response)? { Some(keys) } else { None };
        self.call(SiteRequest::Changes(server_id), keys).await
    }

    /// Lets the node fetch the writes of the other holders of this client's placement, for up to 5 s. If the result is
    /// empty, later reads at that node have every write that was acknowledged before the call.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn gaps(&self) -> Result<Gaps, Error> {
        let gaps = |response| if let SiteResponse::Gaps(gaps) = of_sites(response)? { Some(gaps) } else { None };
        self.call(SiteRequest::Gaps, gaps).await
    }

    #[doc(hidden)]
    pub async fn gateway_hosts(&self) -> Result<Vec<String>, Error> {
        let hosts = |response| if let SiteResponse::Hosts(hosts) = of_sites(response)? { Some(hosts) } else { None };
        self.call(SiteRequest::Hosts, hosts).await
    }

    /// How far the upgrade to the node's release is. In a star, only a hub responds.
    #[doc(hidden)]
    pub async fn upgrade(&self) -> Result<UpgradeView, Error> {
        let view = |response| if let SiteResponse::Upgrade(view) = of_sites(response)? { Some(view) } else { None };
        self.call(SiteRequest::Upgrade, view).await
    }

    /// The certificate that the cluster delivers for a key, as PEM.
    #[doc(hidden)]
    pub async fn renewal(&self, key_sha256: [u8; 32]) -> Result<Option<String>, Error> {
        let pem = |response| if let SiteResponse::Renewal(pem) = of_sites(response)? { Some(pem) } else { None };
        self.call(SiteRequest::Renewal(key_sha256), pem).await
    }

    #[doc(hidden)]
    pub async fn record_site(&self, site: SiteRecord) -> Result<(), Error> {
        self.administer(Command::RecordSite(Box::new(site)), written).await.map(drop)
    }

    #[doc(hidden)]
    pub async fn abandon_machines(&self, server_id: u32) -> Result<Written, Error> {
        self.administer(Command::AbandonMachines(server_id), written).await
    }

    /// Like [`Client::sites`], with the reports that the node already has.
    ///
    /// # Errors
    /// As [`Client::sites`].
    pub async fn known_sites(&self) -> Result<Vec<SiteView>, Error> {
        self.call(SiteRequest::List { is_fresh: false }, list).await
    }

    /// A client whose [`status`](Client::status), [`alarms`](Client::alarms), [`events`](Client::events) and similar
    /// reports come from another member, over the links. The connected node serves all other requests itself.
    #[must_use]
    pub fn reporting_on(&self, server_id: u32) -> Self {
        Self { reported: Some(server_id), ..self.clone() }
    }

    #[doc(hidden)]
    pub async fn renew_certificates(&self, renewals: Vec<Renewal>) -> Result<Written, Error> {
        self.administer(Command::Renew(renewals), written).await
    }

    /// With a `claim`, it first reserves the invitation. Without one, it needs the role `admin`.
    #[doc(hidden)]
    pub async fn invitation_secret(
        &self,
        invitation: String,
        placement: Option<String>,
        claim: Option<[u8; 16]>,
    ) -> Result<[u8; 32], Error> {
        let session = self.in_session();
        if let Some(claim) = claim {
            session.administer(Command::ClaimInvitation { invitation: invitation.clone(), claim }, written).await?;
        }
        let secret =
            |response| if let SiteResponse::Secret(secret) = of_sites(response)? { Some(secret) } else { None };
        session.call(SiteRequest::Secret { invitation, claim, placement }, secret).await
    }

    pub(crate) fn relayed(&self, request: Request) -> Request {
        let Some(to) = self.reported.filter(|_| request.can_be_relayed()) else { return request };
        let frame = ClientRequest::from(request).encode();
        SiteRequest::Relay { to, frame: frame.into() }.into()
    }
}

fn of_sites(response: Response) -> Option<SiteResponse> {
    if let Response::Sites(response) = response { Some(*response) } else { None }
}

fn list(response: Response) -> Option<Vec<SiteView>> {
    if let SiteResponse::List(sites) = of_sites(response)? { Some(sites) } else { None }
}

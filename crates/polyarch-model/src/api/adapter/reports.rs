//! Placements and size limits: requests disguised as commands, and responses as scan pages and keyspace statistics.

use polyarch_crdt::SessionToken;

use crate::api::admin::{Command, KeyspaceStats};
use crate::api::placements::PlacementView;
use crate::api::v3::{RequestV3, ResponseV3};
use crate::api::{RecordView, Request, Response};
use crate::codec::{self, Kind};

impl From<Request> for RequestV3 {
    #[inline]
    fn from(request: Request) -> Self {
        match request {
            Request::Administer { command: Command::ListPlacements, .. } => Self::Placements,
            Request::Administer { command: Command::GetSizeLimit { keyspace }, .. } => Self::SizeLimit { keyspace },
            request => Self::Frozen(request),
        }
    }
}

impl RequestV3 {
    /// The request as protocol 2 carries it, if it can.
    pub fn into_frozen(self) -> Option<Request> {
        let command = match self {
            Self::Frozen(request) => return Some(request),
            Self::Placements => Command::ListPlacements,
            Self::SizeLimit { keyspace } => Command::GetSizeLimit { keyspace },
            // Protocol 2 is frozen, so it carries no later request.
            _ => return None,
        };
        // Neither command waits for other members.
        Some(Request::Administer { command, timeout_ms: 0 })
    }
}

impl ResponseV3 {
    /// The response as protocol 2 carries it.
    #[inline]
    pub fn into_frozen(self) -> Response {
        match self {
            Self::Frozen(response) | Self::Documents(response, _) | Self::Remnants(response, ..) => response,
            Self::Placements(views) => PlacementView::response(&views),
            Self::SizeLimit(bytes) => {
                let stats = KeyspaceStats { bytes: bytes.unwrap_or(0), ..KeyspaceStats::default() };
                Response::KeyspaceStats { stats, next: None }
            }
            // No request of protocol 2 has this response.
            _ => Response::Done,
        }
    }

    /// Reads the response of protocol 2 to `request`. `None` if it is not in the disguise that the request expects.
    pub(in crate::api) fn from_frozen(request: &RequestV3, response: Response) -> Option<Self> {
        match (request, response) {
            (RequestV3::Frozen(request), response) => Some(Self::Frozen(response.with_values_of(request))),
            (RequestV3::Placements, response) => PlacementView::list_of(response).map(Self::Placements),
            (RequestV3::SizeLimit { .. }, Response::KeyspaceStats { stats, .. }) => {
                Some(Self::SizeLimit(Some(stats.bytes).filter(|bytes| *bytes > 0)))
            }
            _ => None,
        }
    }
}

impl PlacementView {
    /// The response to [`Command::ListPlacements`] with these placements. Each is encoded as a key of a page.
    pub fn response(views: &[Self]) -> Response {
        let record = |view: &Self| (codec::encode(Kind::Response, view).into(), RecordView::default());
        let token = SessionToken::default().to_bytes().into();
        Response::Page { records: views.iter().map(record).collect(), next: None, token }
    }

    /// Reads what [`response`](Self::response) returned. `None` for any other response.
    pub fn list_of(response: Response) -> Option<Vec<Self>> {
        let Response::Page { records, .. } = response else { return None };
        records.iter().map(|(key, _)| codec::decode(Kind::Response, key).ok()).collect()
    }
}

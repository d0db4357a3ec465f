//! A request as a route sees it: its parameters, its caller, and its connection to the node.

use std::borrow::Cow;
use std::fmt::Display;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequest, MatchedPath};
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD as BASE64, URL_SAFE_NO_PAD};
use bytes::Bytes;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use polyarch_crdt::SessionToken;
use polyarch_gateway::Shutdown;
use polyarch_model::api::{Refusal, Report, Request, Response};
use polyarch_node::{Connector, LocalConnection, Login, PlacementName, Principal};
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use crate::logins::Logins;
use crate::media;
use crate::openapi::{Description, HOME, PLACEMENT, TIMEOUT, TIMEOUT_MS_DEFAULT, TIMEOUT_MS_MAX, TOKEN};
use crate::problem::Problem;
use crate::shares::{Reservation, Seat};

/// A parsed JSON value can take a hundred times the memory of its text.
const JSON_VALUES_MAX: usize = 100_000;

/// What all connections share.
pub(crate) struct Gateway {
    pub(crate) connector: Connector,
    pub(crate) logins: Logins,
    pub(crate) description: Description,
    pub(crate) shutdown: Shutdown,
}

/// One TCP connection. It has one request at a time.
pub(crate) struct Client {
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) address: IpAddr,
    /// The caller of requests without credentials: a certificate's name, or the anonymous role.
    default: Option<Principal>,
    /// The connection to the node, for the caller of the last request.
    connection: Mutex<Option<(Principal, LocalConnection)>>,
    /// The session token of the current request, and then of its response.
    pub(crate) token: Mutex<Option<Bytes>>,
    pub(crate) seat: Mutex<Option<Seat>>,
    /// Tells a stream of events that the client may have closed the connection.
    pub(crate) on_input: Mutex<Option<oneshot::Sender<()>>>,
}

/// What the server knows about a request before routing it.
#[derive(Clone)]
pub(crate) struct Admitted {
    pub(crate) client: Arc<Client>,
    pub(crate) caller: Result<Principal, Problem>,
    /// `None` without a login.
    pub(crate) reservation: Option<Arc<Reservation>>,
    pub(crate) body: Bytes,
}

/// The argument of every route.
pub(crate) struct Call {
    pub(crate) client: Arc<Client>,
    pub(crate) body: Bytes,
    /// How long the node may wait for the session token and for other members.
    pub(crate) timeout_ms: u32,
    /// The server that the client first reached.
    home: Option<NonZeroU32>,
    caller: Result<Principal, Problem>,
    reservation: Option<Arc<Reservation>>,
    head: Parts,
    route: MatchedPath,
}

impl Gateway {
    fn connector_of(&self, placement: Option<&PlacementName>) -> Result<Connector, Refusal> {
        placement.map_or_else(|| Ok(self.connector.clone()), |placement| self.connector.placement(placement.as_str()))
    }
}

impl Client {
    pub(crate) fn new(gateway: Arc<Gateway>, address: IpAddr, default: Option<Principal>) -> Self {
        Self {
            gateway,
            address,
            default,
            connection: Mutex::default(),
            token: Mutex::default(),
            seat: Mutex::default(),
            on_input: Mutex::default(),
        }
    }

    /// The caller of a request: by its bearer token, else by its cookie, else by the connection.
    pub(crate) async fn authenticate(&self, request: &HeaderMap) -> Result<Principal, Problem> {
        const NEEDED: &str = "log in, or send a user's token as `Authorization: Bearer TOKEN`";
        const ONLY_BASIC: &str = "this node ignores `Authorization: Basic`, which may be meant for a proxy; log in, or \
                                  send a user's token as `Authorization: Bearer TOKEN`";
        let placement = placement_of(request)?;
        let connector = self.gateway.connector_of(placement.as_ref())?;
        let given = request.get(AUTHORIZATION);
        // A proxy that asks for a password passes the header on.
        let Some(authorization) = given.filter(|value| credentials(value, "Basic ").is_none()) else {
            let by_connection = || match placement {
                Some(_) => connector.admit_certificate(self.default.as_ref()?),
                None => self.default.clone().filter(Principal::is_valid),
            };
            let caller = self.gateway.logins.find(request, placement.as_ref()).or_else(by_connection);
            return caller.ok_or_else(|| Problem::unauthenticated(if given.is_some() { ONLY_BASIC } else { NEEDED }));
        };
        let token = credentials(authorization, "Bearer ").ok_or_else(|| Problem::unauthenticated(NEEDED))?;
        let login = Login::Token { user: None, token };
        self.log_in(login, placement.as_ref()).await
    }

    /// Verifies a credential, which must belong to `placement` if that is given.
    pub(crate) async fn log_in(
        &self,
        login: Login<'_>,
        placement: Option<&PlacementName>,
    ) -> Result<Principal, Problem> {
        // The root's connector finds the placement of any token, so that the error can name the mismatch.
        let connector = self.gateway.connector_of(placement.filter(|_| !matches!(login, Login::Token { .. })))?;
        let principal = match login {
            // No user's token has a dot.
            Login::Token { token, .. } if token.contains(&b'.') => connector.log_in_with_jwt(token, self.address)?,
            _ => connector.log_in(polyarch_node::Gateway::Http, login, self.address).await?,
        };
        if let Some(placement) = placement.filter(|placement| principal.placement() != Some(placement)) {
            let detail = format!("the token does not belong to placement `{placement}`, which `{PLACEMENT}` names");
            return Err(Problem::new(StatusCode::FORBIDDEN, "other-placement", detail));
        }
        Ok(principal)
    }

    /// Whether a request without a cookie would have the rights of the connection's client certificate.
    pub(crate) fn relies_on_certificate(&self, request: &HeaderMap) -> bool {
        let has_token = request.get(AUTHORIZATION).is_some_and(|value| credentials(value, "Bearer ").is_some());
        !has_token && self.default.as_ref().is_some_and(|principal| !principal.is_anonymous())
    }

    /// Whom the node waits for, if the caller of the last request may know that.
    pub(crate) async fn quorum_advice(&self) -> Option<String> {
        let connection = self.connection.lock().as_ref()?.1.clone();
        match connection.call(Report::Coordination).await {
            Ok(Response::Coordination(view)) => view.certification.quorum_advice(),
            _ => None,
        }
    }

    fn connection(&self, caller: &Principal) -> LocalConnection {
        match &mut *self.connection.lock() {
            Some((last, connection)) if last == caller => connection.clone(),
            slot => {
                let connection =
                    self.gateway.connector.connect_from(caller, polyarch_node::Gateway::Http, self.address);
                slot.insert((caller.clone(), connection)).1.clone()
            }
        }
    }
}

impl FromRequest<()> for Call {
    type Rejection = Problem;

    async fn from_request(request: axum::extract::Request, (): &()) -> Result<Self, Problem> {
        let (mut head, _) = request.into_parts();
        let Admitted { client, caller, reservation, body } =
            head.extensions.remove().expect("the server admits every request");
        let route = head.extensions.remove().expect("only routes have a call");
        let mut call =
            Self { client, body, timeout_ms: TIMEOUT_MS_DEFAULT, home: None, caller, reservation, head, route };
        let operation = call.client.gateway.description.operation(call.route.as_str(), &call.head.method);
        if !operation.is_public {
            call.caller()?;
        }
        operation.check(call.query_pairs().map(|(name, _)| name), call.headers())?;
        if let Some(text) = call.header(TIMEOUT)? {
            call.timeout_ms = number(TIMEOUT, text, &(1..=TIMEOUT_MS_MAX))?;
        }
        call.home = call.header(HOME)?.map(|text| parse(HOME, text.as_bytes())).transpose()?;
        let token = call.header(TOKEN)?.filter(|text| !text.is_empty()).map(|text| {
            BASE64.decode(text).ok().filter(|bytes| SessionToken::from_bytes(bytes).is_ok()).ok_or(Refusal::Token)
        });
        *call.client.token.lock() = token.transpose()?.map(Bytes::from);
        Ok(call)
    }
}

impl Call {
    pub(crate) fn caller(&self) -> Result<&Principal, Problem> {
        self.caller.as_ref().map_err(Problem::clone)
    }

    /// The connector of the caller's placement, or else of the root.
    pub(crate) fn connector(&self) -> Connector {
        let root = &self.client.gateway.connector;
        self.caller.as_ref().map_or_else(|_| root.clone(), |caller| root.of(caller))
    }

    /// The caller's connection to the node.
    pub(crate) fn connection(&self) -> Result<LocalConnection, Refusal> {
        let caller = self.caller.as_ref().map_err(|_| Refusal::Unauthenticated)?;
        Ok(self.client.connection(caller).with_home(self.home.map(NonZeroU32::get)))
    }

    pub(crate) fn reservation(&self) -> Result<&Reservation, Refusal> {
        self.reservation.as_deref().ok_or(Refusal::Unauthenticated)
    }

    /// Sends a request to the node within the caller's session.
    pub(crate) async fn send(&self, request: impl Into<Request>) -> Result<Response, Refusal> {
        self.send_request(request.into()).await
    }

    async fn send_request(&self, request: Request) -> Result<Response, Refusal> {
        self.reservation()?.admit(request.class().verb)?;
        let token = self.session_token();
        let timeout = Duration::from_millis(self.timeout_ms.into());
        let result = self.connection()?.send_after(request, token.clone(), timeout).await.await;
        self.reservation()?.note_read(result.as_ref().map_or(0, Response::encoded_bytes))?;
        self.advance_session(&result, &token);
        result
    }

    fn session_token(&self) -> Bytes {
        self.client.token.lock().clone().unwrap_or_else(|| SessionToken::default().to_bytes().into())
    }

    fn advance_session(&self, result: &Result<Response, Refusal>, carried: &[u8]) {
        if let Some(token) = token_of(result, carried) {
            *self.client.token.lock() = Some(token);
        }
    }

    pub(crate) fn headers(&self) -> &HeaderMap {
        &self.head.headers
    }

    pub(crate) fn header(&self, name: &str) -> Result<Option<&str>, Problem> {
        let text = self.headers().get(name).map(|value| value.to_str());
        text.transpose().map_err(|_| invalid(name, "it is not ASCII"))
    }

    /// A parameter of the path. axum's own extractor rejects bytes that are not UTF-8.
    fn segment(&self, name: &str) -> Cow<'_, [u8]> {
        let mut segments = self.route.as_str().split('/').zip(self.head.uri.path().split('/'));
        let found = segments.find(|(pattern, _)| pattern.starts_with('{') && pattern.trim_matches(['{', '}']) == name);
        percent_decode_str(found.expect("a route uses only its own parameters").1).into()
    }

    pub(crate) fn path<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T, Problem> {
        parse(name, &self.segment(name))
    }

    pub(crate) fn keyspace(&self) -> Result<String, Problem> {
        self.path("keyspace")
    }

    pub(crate) fn key(&self) -> Bytes {
        self.segment("key").into_owned().into()
    }

    fn query_pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.head.uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
        pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
    }

    pub(crate) fn query_bytes(&self, name: &str) -> Option<Bytes> {
        let (_, value) = self.query_pairs().find(|(other, _)| *other == name)?;
        Some(percent_decode_str(&value.replace('+', " ")).collect())
    }

    pub(crate) fn query<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, Problem> {
        self.query_bytes(name).map(|bytes| parse(name, &bytes)).transpose()
    }

    pub(crate) fn number(&self, name: &str, range: RangeInclusive<u32>) -> Result<Option<u32>, Problem> {
        self.query::<String>(name)?.map(|text| number(name, &text, &range)).transpose()
    }

    /// A boolean query parameter. Its name alone means true.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, Problem> {
        match self.query_bytes(name).map(|bytes| bytes.to_ascii_lowercase()).as_deref() {
            None | Some(b"false") => Ok(false),
            Some(b"" | b"true") => Ok(true),
            Some(_) => Err(invalid(name, "expected true or false")),
        }
    }

    /// The position at which a page begins.
    pub(crate) fn after(&self) -> Result<Option<Bytes>, Problem> {
        let text = self.query_bytes("after").filter(|text| !text.is_empty());
        let position = text.map(|text| URL_SAFE_NO_PAD.decode(text).map(Bytes::from));
        position.transpose().map_err(|_| invalid("after", "pass `next` of the previous page"))
    }

    /// The body. An empty one counts as `{}`.
    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        serde_json::from_slice(self.json_object()?)
            .map_err(|error| Problem::malformed(format!("invalid body: {error}")))
    }

    fn json_object(&self) -> Result<&[u8], Problem> {
        if self.body.is_empty() {
            return Ok(b"{}");
        }
        media::check_json(self.headers())?;
        if has_too_many_values(&self.body) {
            return Err(Problem::too_large(format!("the body has more than {JSON_VALUES_MAX} JSON values; split it")));
        }
        match self.body.trim_ascii_start() {
            object @ [b'{', ..] => Ok(object),
            _ => Err(Problem::malformed("the body must be a JSON object")),
        }
    }
}

pub(crate) fn invalid(name: &str, reason: impl Display) -> Problem {
    Problem::malformed(format!("invalid `{name}`: {reason}"))
}

pub(crate) fn parse<T: FromStr<Err: Display>>(name: &str, bytes: &[u8]) -> Result<T, Problem> {
    let text = std::str::from_utf8(bytes).map_err(|_| invalid(name, "it is not UTF-8"))?;
    text.parse().map_err(|error| invalid(name, error))
}

/// The placement that a request names in its header.
pub(crate) fn placement_of(request: &HeaderMap) -> Result<Option<PlacementName>, Problem> {
    match request.get_all(PLACEMENT).iter().collect::<Vec<_>>()[..] {
        [] => Ok(None),
        [name] => parse(PLACEMENT, name.as_bytes()).map(Some),
        _ => Err(invalid(PLACEMENT, "the header is given twice")),
    }
}

/// The rest of an `Authorization` header that begins with `scheme`.
fn credentials<'a>(header: &'a HeaderValue, scheme: &str) -> Option<&'a [u8]> {
    let (start, rest) = header.as_bytes().split_at_checked(scheme.len())?;
    start.eq_ignore_ascii_case(scheme.as_bytes()).then(|| rest.trim_ascii())
}

fn number(name: &str, text: &str, range: &RangeInclusive<u32>) -> Result<u32, Problem> {
    let number = text.parse().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| invalid(name, format!("expected an integer from {} to {}", range.start(), range.end())))
}

fn has_too_many_values(json: &[u8]) -> bool {
    // Counting all commas is much faster, and most bodies have few.
    memchr::memchr_iter(b',', json).count() >= JSON_VALUES_MAX && count_separators(json) >= JSON_VALUES_MAX
}

/// The number of commas outside strings.
fn count_separators(json: &[u8]) -> usize {
    let (mut bytes, mut is_in_string, mut count) = (json.iter(), false, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b',' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

/// The session's token after a request that carried the token `carried`.
fn token_of(result: &Result<Response, Refusal>, carried: &[u8]) -> Option<Bytes> {
    match result {
        Ok(response) => response.token().cloned(),
        Err(Refusal::Unreplicated { gtid: Some(gtid), .. }) => {
            // A retry reports the first attempt's GTID, which does not depend on the session's later writes.
            let mut token = SessionToken::from_bytes(carried).ok()?;
            token.seen.reach(*gtid);
            Some(token.to_bytes().into())
        }
        Err(_) => None,
    }
}

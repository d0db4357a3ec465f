//! Errors as problem details (RFC 9457).

use std::fmt::Display;
use std::time::Duration;

use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use polyarch_model::api::controls::GuardViolation;
use polyarch_model::api::query::QueryFault;
use polyarch_model::api::{Refusal, RefusalKind};
use polyarch_node::{AuthError, JWT_NAME_PREFIX};
use serde::Serialize;
use utoipa::ToSchema;

use crate::json::RemnantObject;

pub(crate) const MEDIA_TYPE: &str = "application/problem+json";
/// A detail can quote the request.
const DETAIL_BYTES_MAX: usize = 2_000;

/// The reason why a request failed.
#[derive(Debug, Clone)]
pub(crate) struct Problem {
    status: StatusCode,
    code: String,
    detail: String,
    reason: Option<&'static str>,
    retry_seconds: Option<u64>,
    /// The name and value of a header that lists what the route accepts.
    header: Option<&'static (&'static str, &'static str)>,
    absent: Option<Box<AbsentKey>>,
    violation: Option<Box<GuardViolation>>,
}

/// The members of the problem for a key that a read does not find.
#[derive(Debug, Clone, Default)]
struct AbsentKey {
    context: Option<String>,
    remnants: Vec<RemnantObject>,
}

/// Marks the response for a missing quorum, to which the server adds the members that the node waits for.
#[derive(Clone)]
pub(crate) struct NoQuorum(pub(crate) Problem);

/// An error, according to RFC 9457.
#[derive(Serialize, ToSchema)]
pub(crate) struct ProblemObject {
    /// `urn:polyarch:problem:` and the code.
    r#type: String,
    /// The stable name of the error, such as `unknown-keyspace`.
    code: String,
    title: &'static str,
    status: u16,
    /// The cause and the remedy, for people.
    detail: String,
    /// If a JWT is rejected: `malformed`, `algorithm`, `unknown-key`, `signature`, `issuer`, `audience`,
    /// `missing-expiry`, `expired`, `not-yet-valid` or `claims`. If a query is rejected: `invalid-query`,
    /// `invalid-cursor`, `missing-index` or `query-limit`.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    /// If a read finds no key in an `lww`, `mv` or `doc` keyspace: the context of a write that has seen nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    /// If the document is absent because it is missing a required field: its values. The context covers them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    remnants: Vec<RemnantObject>,
    /// If a guard rejects a write: its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    guard: Option<String>,
    /// With `guard`: the keyspace.
    #[serde(skip_serializing_if = "Option::is_none")]
    keyspace: Option<String>,
    /// With `guard`: the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// With `guard`: a protected path that the write changes. It is empty for a delete or a deadline.
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<String>,
}

impl Problem {
    pub(crate) fn new(status: StatusCode, code: &str, detail: impl Display) -> Self {
        let mut detail = detail.to_string();
        detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
        let retry_seconds = (status == StatusCode::SERVICE_UNAVAILABLE).then_some(1);
        Self {
            status,
            code: code.to_owned(),
            detail,
            reason: None,
            retry_seconds,
            header: None,
            absent: None,
            violation: None,
        }
    }

    /// The detail, if the problem has this code.
    pub(crate) fn detail_of(&self, code: &str) -> Option<&str> {
        (self.code == code).then_some(&self.detail)
    }

    pub(crate) fn malformed(detail: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "malformed", detail)
    }

    /// Gives a malformed query the reason that a node would. Other problems stay as they are.
    pub(crate) fn of_query(mut self, fault: QueryFault) -> Self {
        if self.code == "malformed" {
            self.reason = Some(fault.code());
        }
        self
    }

    pub(crate) fn unauthenticated(detail: impl Display) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "unauthenticated", detail)
    }

    pub(crate) fn not_found(detail: impl Display) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not-found", detail)
    }

    pub(crate) fn wrong_kind(detail: impl Display) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "wrong-kind", detail)
    }

    pub(crate) fn too_large(detail: impl Display) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", detail)
    }

    pub(crate) fn busy(detail: impl Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "busy", detail)
    }

    pub(crate) fn internal(detail: impl Display) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", detail)
    }

    /// The node's response does not belong to the request, which is a bug.
    pub(crate) fn unexpected() -> Self {
        Self::internal("the node returned an unexpected response")
    }

    /// Names the item of a list in the body that caused the problem.
    pub(crate) fn in_item(self, list: &str, index: usize) -> Self {
        Self { detail: format!("{list}[{index}]: {}", self.detail), ..self }
    }

    /// Names what has happened before the error.
    pub(crate) fn after(self, done: &str) -> Self {
        Self { detail: format!("{done}: {}", self.detail), ..self }
    }

    pub(crate) fn with_detail(self, detail: String) -> Self {
        Self { detail, ..self }
    }

    pub(crate) fn with_header(self, header: &'static (&'static str, &'static str)) -> Self {
        Self { header: Some(header), ..self }
    }

    pub(crate) fn with_absent_key(self, context: Option<String>, remnants: Vec<RemnantObject>) -> Self {
        Self { absent: Some(Box::new(AbsentKey { context, remnants })), ..self }
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.status
    }

    pub(crate) fn into_json(self) -> String {
        let Self { status, code, detail, reason, absent, violation, .. } = self;
        let AbsentKey { context, remnants } = *absent.unwrap_or_default();
        let (r#type, title) = (format!("urn:polyarch:problem:{code}"), status.canonical_reason().unwrap_or_default());
        let object = ProblemObject {
            r#type,
            code,
            title,
            status: status.as_u16(),
            detail,
            reason,
            context,
            remnants,
            guard: violation.as_ref().map(|one| one.guard.clone()),
            keyspace: violation.as_ref().map(|one| one.keyspace.clone()),
            key: violation.as_ref().map(|one| String::from_utf8_lossy(&one.key).into_owned()),
            path: violation.map(|one| one.path),
        };
        serde_json::to_string(&object).expect("strings and numbers are serializable")
    }

    pub(crate) fn with_hint(self, hint: &str) -> Self {
        Self { detail: format!("{}. Hint: {hint}", self.detail), ..self }
    }

    pub(crate) fn retry_after(self, delay: Duration) -> Self {
        Self { retry_seconds: Some(delay.as_secs() + 1), ..self }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let Self { status, retry_seconds, header, .. } = self;
        let no_quorum = (self.code == "no-quorum").then(|| NoQuorum(self.clone()));
        let mut response = (status, [(CONTENT_TYPE, MEDIA_TYPE)], self.into_json() + "\n").into_response();
        if let Some(no_quorum) = no_quorum {
            response.extensions_mut().insert(no_quorum);
        }
        if let Some(seconds) = retry_seconds {
            response.headers_mut().insert(RETRY_AFTER, seconds.into());
        }
        if let Some((name, value)) = header {
            response.headers_mut().insert(*name, HeaderValue::from_static(value));
        }
        if status == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"polyarch\""));
        }
        response
    }
}

impl From<AuthError> for Problem {
    fn from(error: AuthError) -> Self {
        match error {
            AuthError::RateLimited { retry_after } => {
                Self::new(StatusCode::TOO_MANY_REQUESTS, "rate-limited", error).retry_after(retry_after)
            }
            AuthError::Blocked => Self::new(StatusCode::FORBIDDEN, "blocked", error),
            AuthError::Unavailable(refusal) => refusal.into(),
            AuthError::Jwt(error) => Self { reason: Some(error.reason()), ..Self::unauthenticated(error) },
            _ => Self::unauthenticated(error),
        }
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        let detail = match &refusal {
            Refusal::Forbidden { name, verb, placement: None } if name.starts_with(JWT_NAME_PREFIX) => {
                format!(
                    "`{name}` is not permitted to {verb}; /v1/me lists the grants that [http.jwt] gives to this JWT"
                )
            }
            _ => refusal.http_message(),
        };
        let reason = QueryFault::of(&refusal).map(QueryFault::code);
        let violation = if let Refusal::Guarded(violation) = &refusal { Some(violation.clone()) } else { None };
        Self { reason, violation, ..Self::new(status_of(refusal.kind()), refusal.code(), detail) }
    }
}

/// Clients and proxies retry a 503, so that status is only for requests that had no effect.
fn status_of(kind: RefusalKind) -> StatusCode {
    match kind {
        RefusalKind::Malformed => StatusCode::BAD_REQUEST,
        RefusalKind::Unauthenticated => StatusCode::UNAUTHORIZED,
        RefusalKind::Forbidden => StatusCode::FORBIDDEN,
        RefusalKind::NotFound => StatusCode::NOT_FOUND,
        RefusalKind::Conflict => StatusCode::CONFLICT,
        RefusalKind::Gone => StatusCode::GONE,
        RefusalKind::ConditionFailed => StatusCode::PRECONDITION_FAILED,
        RefusalKind::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        RefusalKind::Misdirected => StatusCode::MISDIRECTED_REQUEST,
        RefusalKind::Storage => StatusCode::INTERNAL_SERVER_ERROR,
        RefusalKind::Loading | RefusalKind::ReadOnly | RefusalKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        RefusalKind::Timeout => StatusCode::GATEWAY_TIMEOUT,
        RefusalKind::DiskFull => StatusCode::INSUFFICIENT_STORAGE,
        _ => StatusCode::UNPROCESSABLE_ENTITY,
    }
}

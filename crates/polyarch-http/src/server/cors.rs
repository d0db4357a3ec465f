//! Cross-origin resource sharing (CORS) with the pages of `allowed_origins`.
//!
//! No response has `Access-Control-Allow-Credentials`, so these pages authenticate with a token.

use axum::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};

/// The `Origin` of a request, if it is in `allowed_origins`.
pub(super) fn allowed_origin(request: &HeaderMap, allowed_origins: &[String]) -> Option<HeaderValue> {
    let is_allowed = |origin: &HeaderValue| {
        origin.to_str().is_ok_and(|origin| allowed_origins.iter().any(|allowed| matches(allowed, origin)))
    };
    request.get(ORIGIN).filter(|_| request.get_all(ORIGIN).iter().all(is_allowed)).cloned()
}

/// An allowed origin that ends in `:*` has any port.
fn matches(allowed: &str, origin: &str) -> bool {
    let Some(site) = allowed.strip_suffix(":*") else { return allowed.eq_ignore_ascii_case(origin) };
    let with_port = origin.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    site.eq_ignore_ascii_case(with_port.map_or(origin, |(site, _)| site))
}

/// The response to a preflight request, which never has credentials; `None` for other requests.
pub(super) fn preflight(request: &Parts) -> Option<Response> {
    if request.method != Method::OPTIONS || !request.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD) {
        return None;
    }
    let headers = [
        (ACCESS_CONTROL_ALLOW_METHODS, "*"),
        // The wildcard does not cover `Authorization`.
        (ACCESS_CONTROL_ALLOW_HEADERS, "*, Authorization"),
        (ACCESS_CONTROL_MAX_AGE, "600"),
    ];
    Some((StatusCode::NO_CONTENT, headers).into_response())
}

/// Lets the page of `origin` read a response and its headers.
pub(super) fn share(response: &mut HeaderMap, origin: HeaderValue) {
    response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    response.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
    response.append(VARY, HeaderValue::from_static("Origin"));
}

//! Protection against other web sites, which can make a browser send requests to a node, even on loopback.

use std::net::IpAddr;

use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, HOST, ORIGIN, X_CONTENT_TYPE_OPTIONS};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use polyarch_gateway::ServerCertificate;

use crate::problem::Problem;

/// Rejects a foreign `Host`, which DNS rebinding would produce.
pub(super) fn check_host(
    request: &HeaderMap,
    allowed_hosts: &[String],
    certificate: Option<&ServerCertificate>,
) -> Result<Authority, Problem> {
    let authority = request.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let authority = authority.ok_or_else(|| Problem::malformed("the request needs a valid `Host` header"))?;
    let host = authority.host();
    let mut names = allowed_hosts.iter().map(String::as_str).chain(["localhost"]);
    let is_allowed = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || names.any(|name| name.eq_ignore_ascii_case(host))
        || certificate.is_some_and(|certificate| certificate.covers(host));
    if !is_allowed {
        let detail = format!("this node does not serve the host `{host}`; add it to [http] allowed_hosts");
        return Err(Problem::new(StatusCode::FORBIDDEN, "foreign-host", detail));
    }
    Ok(authority)
}

/// Rejects any `Origin` but the node's own.
pub(super) fn check_origins(request: &HeaderMap, host: &Authority) -> Result<(), Problem> {
    request.get_all(ORIGIN).iter().try_for_each(|origin| check_origin(origin, host, request))
}

fn check_origin(origin: &HeaderValue, host: &Authority, request: &HeaderMap) -> Result<(), Problem> {
    // A proxy may terminate TLS, so the scheme is not compared.
    let site = match origin.to_str().ok().and_then(|origin| origin.split_once("://")) {
        Some(("http" | "https", site)) => Authority::try_from(site).ok(),
        _ => None,
    };
    if site.as_ref() == Some(host) {
        return Ok(());
    }
    let is_port_missing = host.port().is_none() && site.is_some_and(|site| *host == site.host());
    // A page on another port of this host sends the same `Origin` and `Host`, but cannot set this header.
    if is_port_missing && request.get("sec-fetch-site").is_some_and(|value| value == "same-origin") {
        return Ok(());
    }
    let cause =
        if is_port_missing { "`Origin` has a port and `Host` has none" } else { "`Origin` differs from `Host`" };
    let detail = format!(
        "{cause}, and pages of other sites can use this API only if they are in [http] allowed_origins. A reverse \
         proxy must pass `Host` unchanged, with its port; in nginx, use `proxy_set_header Host $http_host`"
    );
    Err(Problem::new(StatusCode::FORBIDDEN, "foreign-origin", detail))
}

/// Keeps a browser from running, embedding or storing a response. The console's files have their own policy.
pub(super) fn protect(response: &mut HeaderMap) {
    const POLICY: HeaderValue = HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'; sandbox");
    response.entry(CONTENT_SECURITY_POLICY).or_insert(POLICY);
    response.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
}

//! The caller's identity, and logins with a cookie.

use axum::http::StatusCode;
use axum::http::header::SET_COOKIE;
use axum::response::IntoResponse;
use polyarch_node::{Login, Principal};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::users::GrantObject;
use super::{Reply, json};
use crate::call::{Call, invalid, placement_of};
use crate::openapi::PLACEMENT;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new().routes(routes!(get_caller)).routes(routes!(log_in, log_out))
}

#[derive(Serialize, ToSchema)]
struct Caller {
    /// With a JWT, `jwt:` and its subject.
    name: String,
    /// `admin` or `operate`; else `write` or `read` if that is granted for all keys; else `none`.
    role: &'static str,
    anonymous: bool,
    grants: Vec<GrantObject>,
    /// The groups, which exempt the caller from guards.
    groups: Vec<String>,
    /// The member that responded.
    server_id: u32,
    /// The placement that the caller uses; omitted for the root.
    #[serde(skip_serializing_if = "Option::is_none")]
    placement: Option<String>,
    /// The placements that the member serves; omitted if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    placements: Option<Vec<String>>,
    limits: WriteLimits,
}

/// The member's settings under `[limits]`, for clients that check a write before they can send it.
#[derive(Serialize, ToSchema)]
struct WriteLimits {
    key_bytes_max: usize,
    value_bytes_max: usize,
    changes_max: usize,
    write_set_bytes_max: usize,
}

impl Caller {
    fn of(call: &Call, principal: &Principal) -> Self {
        let permissions = principal.permissions();
        let grants = permissions.grants();
        let global = grants.iter().filter(|grant| grant.keyspace == "*" && grant.prefix.is_empty());
        let access = global.map(|grant| grant.access).max().map_or("none", |access| access.as_str());
        let placements: Vec<String> = call.connector().open_placements().iter().map(ToString::to_string).collect();
        let connector = call.connector();
        let limits = &connector.settings().config.limits;
        Self {
            limits: WriteLimits {
                key_bytes_max: limits.key_bytes_max,
                value_bytes_max: limits.value_bytes_max,
                changes_max: limits.changes_max,
                write_set_bytes_max: limits.write_set_bytes_max,
            },
            placement: principal.placement().map(ToString::to_string),
            placements: Some(placements).filter(|placements| !placements.is_empty()),
            name: principal.name().to_owned(),
            role: permissions.role().map_or(access, |role| role.as_str()),
            anonymous: principal.is_anonymous(),
            groups: permissions.groups().to_vec(),
            grants: grants.into_iter().map(GrantObject::from).collect(),
            server_id: call.client.gateway.connector.server_id(),
        }
    }
}

/// Get the caller's name and permissions
#[utoipa::path(get, path = "/v1/me", tag = "users", responses((status = 200, body = Caller)))]
async fn get_caller(call: Call) -> Reply {
    if let Some(refusal) = call.connector().availability().refusal() {
        return Err(refusal.into());
    }
    json(&Caller::of(&call, call.caller()?))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct LoginInput {
    name: String,
    /// The user's password, or one of the user's tokens.
    password: String,
}

/// Log in
///
/// The response sets a cookie that is valid on this node for 12 hours. Repeated failures give 429. Each placement has its
/// own cookie, which counts for requests with `Polyarch-Placement`.
#[utoipa::path(
    post, path = "/v1/login", tag = "users", security(()), request_body = LoginInput,
    responses((status = 200, body = Caller)),
)]
async fn log_in(call: Call) -> Reply {
    let (input, gateway) = (call.json::<LoginInput>()?, &call.client.gateway);
    let login = Login::Secret { user: &input.name, secret: input.password.as_bytes() };
    let placement = placement_of(call.headers())?;
    let principal = call.client.log_in(login, placement.as_ref()).await?;
    // Later requests without the header would reach the root.
    if let (None, Some(own)) = (placement, principal.placement()) {
        return Err(invalid(
            PLACEMENT,
            format_args!("a login to placement `{own}` needs this header, as its requests do"),
        ));
    }
    let body = json(&Caller::of(&call, &principal))?;
    Ok(([(SET_COOKIE, gateway.logins.begin(principal, call.headers())?)], body).into_response())
}

/// Log out
#[utoipa::path(delete, path = "/v1/login", tag = "users", security(()), responses((status = 204)))]
async fn log_out(call: Call) -> Reply {
    let cookie = call.client.gateway.logins.end(call.headers(), placement_of(call.headers())?.as_ref());
    Ok((StatusCode::NO_CONTENT, [(SET_COOKIE, cookie)]).into_response())
}

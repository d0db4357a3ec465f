//! The caller's identity, and logins with a cookie.

use axum::http::StatusCode;
use axum::http::header::SET_COOKIE;
use axum::response::IntoResponse;
use polyarch_node::{Gateway, Login, Principal};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::users::GrantObject;
use super::{Reply, json};
use crate::call::Call;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new().routes(routes!(get_caller)).routes(routes!(log_in, log_out))
}

#[derive(Serialize, ToSchema)]
struct Caller {
    name: String,
    /// `admin` or `operate`; else `write` or `read` if that is granted for all keys; else `none`.
    role: &'static str,
    anonymous: bool,
    grants: Vec<GrantObject>,
    /// The member that responded.
    server_id: u32,
}

impl Caller {
    fn of(call: &Call, principal: &Principal) -> Self {
        let permissions = principal.permissions();
        let grants = permissions.grants();
        let global = grants.iter().filter(|grant| grant.keyspace == "*" && grant.prefix.is_empty());
        let access = global.map(|grant| grant.access).max().map_or("none", |access| access.as_str());
        Self {
            name: principal.name().to_owned(),
            role: permissions.role().map_or(access, |role| role.as_str()),
            anonymous: principal.is_anonymous(),
            grants: grants.into_iter().map(GrantObject::from).collect(),
            server_id: call.client.gateway.connector.server_id(),
        }
    }
}

/// Get the caller's name and permissions
#[utoipa::path(get, path = "/v1/me", tag = "users", responses((status = 200, body = Caller)))]
async fn get_caller(call: Call) -> Reply {
    if let Some(refusal) = call.client.gateway.connector.availability().refusal() {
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
/// The response sets a cookie that is valid on this node for 12 hours. Repeated failures give 429.
#[utoipa::path(
    post, path = "/v1/login", tag = "users", security(()), request_body = LoginInput,
    responses((status = 200, body = Caller)),
)]
async fn log_in(call: Call) -> Reply {
    let (input, gateway) = (call.json::<LoginInput>()?, &call.client.gateway);
    let login = Login::Secret { user: &input.name, secret: input.password.as_bytes() };
    let principal = gateway.connector.log_in(Gateway::Http, login, call.client.address).await?;
    let body = json(&Caller::of(&call, &principal))?;
    Ok(([(SET_COOKIE, gateway.logins.begin(principal, call.headers())?)], body).into_response())
}

/// Log out
#[utoipa::path(delete, path = "/v1/login", tag = "users", security(()), responses((status = 204)))]
async fn log_out(call: Call) -> Reply {
    Ok((StatusCode::NO_CONTENT, [(SET_COOKIE, call.client.gateway.logins.end(call.headers()))]).into_response())
}

//! Users, their grants and their credentials.

use polyarch_model::api::users::{Access, Grant, Role, TokenView, UserChange, UserView};
use polyarch_model::api::{Admin, Refusal, Report, Request};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{List, Reply, Written, created, edits, fetch, json, list, write};
use crate::call::Call;
use crate::json::text_or_base64;
use crate::problem::Problem;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_users))
        .routes(routes!(get_user, put_user, remove_user))
        .routes(routes!(set_password, remove_password))
        .routes(routes!(join_group, leave_group))
        .routes(routes!(create_token))
        .routes(routes!(revoke_token))
}

#[derive(Serialize, ToSchema)]
struct User {
    name: String,
    /// `operate` or `admin`.
    role: Option<&'static str>,
    grants: Vec<GrantObject>,
    groups: Vec<String>,
    has_password: bool,
    tokens: Vec<Token>,
}

#[derive(Serialize, ToSchema)]
struct Token {
    id: String,
    label: String,
    created_ms: u64,
}

/// Access to the keys with a prefix.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct GrantObject {
    access: AccessName,
    /// A name, `redis-*` or `*`.
    keyspace: String,
    /// Default: all keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix_base64: Option<String>,
}

/// `write` includes `read`.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum AccessName {
    Read,
    Write,
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum RoleName {
    Operate,
    Admin,
}

impl From<UserView> for User {
    fn from(view: UserView) -> Self {
        let token = |TokenView { id, label, created_ms, .. }| Token { id, label, created_ms };
        Self {
            name: view.name,
            role: view.role.map(|role| role.as_str()),
            grants: view.grants.into_iter().map(GrantObject::from).collect(),
            groups: view.groups,
            has_password: view.has_password,
            tokens: view.tokens.into_iter().map(token).collect(),
        }
    }
}

impl From<Grant> for GrantObject {
    fn from(grant: Grant) -> Self {
        let access = if grant.access == Access::Write { AccessName::Write } else { AccessName::Read };
        let (prefix, prefix_base64) = text_or_base64(&grant.prefix);
        Self { access, keyspace: grant.keyspace, prefix, prefix_base64 }
    }
}

impl GrantObject {
    fn parse(self) -> Result<Grant, Problem> {
        let access = match self.access {
            AccessName::Read => Access::Read,
            AccessName::Write => Access::Write,
        };
        Ok(Grant::new(
            access,
            self.keyspace,
            edits::bytes("prefix", self.prefix, self.prefix_base64)?.unwrap_or_default(),
        ))
    }
}

/// List users
#[utoipa::path(get, path = "/v1/users", tag = "users", responses((status = 200, body = List<User>)))]
async fn list_users(call: Call) -> Reply {
    list(fetch!(call, Report::Users, Users).into_iter().map(User::from))
}

/// Get a user
#[utoipa::path(get, path = "/v1/users/{user}", tag = "users", responses((status = 200, body = User)))]
async fn get_user(call: Call) -> Reply {
    let name: String = call.path("user")?;
    let view = fetch!(call, Report::Users, Users).into_iter().find(|view| view.name == name);
    json(&User::from(view.ok_or(Refusal::NoSuchUser(name))?))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct UserInput {
    role: Option<RoleName>,
    #[serde(default)]
    grants: Vec<GrantObject>,
}

/// Create a user, or replace a user's role and grants
#[utoipa::path(
    put, path = "/v1/users/{user}", tag = "users",
    request_body(content = UserInput, example = json!({"grants": [{"access": "write", "keyspace": "carts"}]})),
    responses((status = 200, body = Written)),
)]
async fn put_user(call: Call) -> Reply {
    let input: UserInput = call.json()?;
    let role = input.role.map(|role| match role {
        RoleName::Operate => Role::Operate,
        RoleName::Admin => Role::Admin,
    });
    let grants = input.grants.into_iter().map(GrantObject::parse).collect::<Result<_, _>>()?;
    write(&call, request(&call, UserChange::Set { role, grants })?).await
}

/// Remove a user
#[utoipa::path(delete, path = "/v1/users/{user}", tag = "users", responses((status = 200, body = Written)))]
async fn remove_user(call: Call) -> Reply {
    write(&call, request(&call, UserChange::Remove)?).await
}

/// Add a user to a group
#[utoipa::path(put, path = "/v1/users/{user}/groups/{group}", tag = "users", responses((status = 200, body = Written)))]
async fn join_group(call: Call) -> Reply {
    write(&call, request(&call, UserChange::Join(vec![call.path("group")?]))?).await
}

/// Remove a user from a group
#[utoipa::path(
    delete, path = "/v1/users/{user}/groups/{group}", tag = "users",
    responses((status = 200, body = Written)),
)]
async fn leave_group(call: Call) -> Reply {
    write(&call, request(&call, UserChange::Leave(vec![call.path("group")?]))?).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PasswordInput {
    /// 8 to 1,024 bytes.
    password: String,
}

/// Set a user's password
#[utoipa::path(
    put, path = "/v1/users/{user}/password", tag = "users", request_body = PasswordInput,
    responses((status = 200, body = Written)),
)]
async fn set_password(call: Call) -> Reply {
    let PasswordInput { password } = call.json()?;
    write(&call, request(&call, UserChange::SetPassword(Some(password.into())))?).await
}

/// Remove a user's password
#[utoipa::path(delete, path = "/v1/users/{user}/password", tag = "users", responses((status = 200, body = Written)))]
async fn remove_password(call: Call) -> Reply {
    write(&call, request(&call, UserChange::SetPassword(None))?).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TokenInput {
    /// What the token is for.
    #[serde(default)]
    label: String,
}

#[derive(Serialize, ToSchema)]
struct NewToken {
    id: String,
    /// The bearer token. It is returned only once.
    secret: String,
}

/// Create a bearer token
#[utoipa::path(
    post, path = "/v1/users/{user}/tokens", tag = "users", request_body = TokenInput,
    responses((status = 201, body = NewToken)),
)]
async fn create_token(call: Call) -> Reply {
    let TokenInput { label } = call.json()?;
    let token = fetch!(call, request(&call, UserChange::CreateToken { label })?, Token);
    created(json(&NewToken { secret: token.secret.expose().to_owned(), id: token.id }))
}

/// Revoke a bearer token
#[utoipa::path(
    delete, path = "/v1/users/{user}/tokens/{token}", tag = "users",
    responses((status = 200, body = Written)),
)]
async fn revoke_token(call: Call) -> Reply {
    write(&call, request(&call, UserChange::RevokeToken { id: call.path("token")? })?).await
}

fn request(call: &Call, change: UserChange) -> Result<Request, Problem> {
    Ok(Request::from(Admin::ChangeUser { name: call.path("user")?, change: Box::new(change) }))
}

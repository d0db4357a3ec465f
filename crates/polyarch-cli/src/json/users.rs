//! The objects of `user list` and `user token`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use polyarch_client::{Grant, Role, TokenView, UserView};
use serde::Serialize;

/// `user list`: one for each user.
#[derive(Debug, Serialize)]
pub(crate) struct UserObject<'a> {
    name: &'a str,
    role: Option<&'static str>,
    grants: Vec<GrantObject<'a>>,
    groups: &'a [String],
    has_password: bool,
    tokens: Vec<TokenObject<'a>>,
}

#[derive(Debug, Serialize)]
struct GrantObject<'a> {
    access: &'static str,
    keyspace: &'a str,
    #[serde(flatten)]
    prefix: Prefix<'a>,
}

#[derive(Debug, Serialize)]
enum Prefix<'a> {
    #[serde(rename = "prefix")]
    Text(&'a str),
    #[serde(rename = "prefix_base64")]
    Base64(String),
}

#[derive(Debug, Serialize)]
struct TokenObject<'a> {
    id: &'a str,
    label: &'a str,
    created_ms: u64,
}

/// The result of `user token`.
#[derive(Serialize)]
pub(crate) struct NewTokenObject<'a> {
    pub(crate) user: &'a str,
    pub(crate) id: &'a str,
    pub(crate) secret: &'a str,
}

impl<'a> From<&'a UserView> for UserObject<'a> {
    fn from(user: &'a UserView) -> Self {
        let grant = |Grant { access, keyspace, prefix, .. }: &'a Grant| {
            let prefix = str::from_utf8(prefix).map_or_else(|_| Prefix::Base64(BASE64.encode(prefix)), Prefix::Text);
            GrantObject { access: access.as_str(), keyspace, prefix }
        };
        let token =
            |token: &'a TokenView| TokenObject { id: &token.id, label: &token.label, created_ms: token.created_ms };
        Self {
            name: &user.name,
            role: user.role.map(Role::as_str),
            grants: user.grants.iter().map(grant).collect(),
            groups: &user.groups,
            has_password: user.has_password,
            tokens: user.tokens.iter().map(token).collect(),
        }
    }
}

//! Requests and responses that manage users.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::api::Written;
pub use crate::cluster::users::{
    ANONYMOUS, Account, AccountHistory, PasswordHash, Token, User, UserPart, UserRecord, Users,
};
use crate::codec;
pub use crate::model::grant::{Access, Grant, Role};

/// An administrator's change of one user. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum UserChange {
    /// Creates the user, which must not exist.
    Add {
        /// Its role.
        role: Option<Role>,
        /// Its grants.
        #[serde(deserialize_with = "codec::changes")]
        grants: Vec<Grant>,
    },
    /// Creates the user, or replaces its role and grants. Credentials stay valid.
    Set {
        /// Its role.
        role: Option<Role>,
        /// Its grants.
        #[serde(deserialize_with = "codec::changes")]
        grants: Vec<Grant>,
    },
    /// Adds permissions.
    Grant {
        /// A role, which replaces the present one.
        role: Option<Role>,
        /// Additional grants.
        #[serde(deserialize_with = "codec::changes")]
        grants: Vec<Grant>,
    },
    /// Removes permissions, each of which the user must have in exactly this form.
    Revoke {
        /// The role to remove.
        role: Option<Role>,
        /// The grants to remove.
        #[serde(deserialize_with = "codec::changes")]
        grants: Vec<Grant>,
    },
    /// Generates a token. The response is the only copy of it.
    CreateToken {
        /// A description of at most 128 bytes.
        label: String,
    },
    /// Revokes a token.
    RevokeToken {
        /// Its [`TokenView::id`].
        id: String,
    },
    /// Sets the password, of 8 to 1,024 bytes, or removes it.
    SetPassword(Option<Secret>),
    /// Removes the user and its credentials.
    Remove,
    /// Adds the user to groups, which exempt it from guards.
    Join(#[serde(deserialize_with = "codec::changes")] Vec<String>),
    /// Removes the user from groups, in each of which it must be.
    Leave(#[serde(deserialize_with = "codec::changes")] Vec<String>),
}

/// A [`UserChange`] as the replica receives it. The node generates tokens and hashes passwords beforehand.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UserUpdate {
    /// A change that involves no secret.
    Change(UserChange),
    /// A new token.
    Token(Token),
    /// A new password.
    Password(PasswordHash),
}

/// A password or token in plain text. `Debug` does not print it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(String);

/// A user, without the hashes of its credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UserView {
    /// Its name.
    pub name: String,
    /// Its role.
    pub role: Option<Role>,
    /// Its grants.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub grants: Vec<Grant>,
    /// Whether it has a password.
    pub has_password: bool,
    /// Its tokens, oldest first.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub tokens: Vec<TokenView>,
    /// Its groups.
    #[serde(deserialize_with = "crate::codec::changes")]
    pub groups: Vec<String>,
}

/// A token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TokenView {
    /// The identifier by which it is revoked.
    pub id: String,
    /// The administrator's description.
    pub label: String,
    /// The time of creation, in Unix milliseconds.
    pub created_ms: u64,
}

/// A token that was just created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NewToken {
    /// The identifier by which it is revoked.
    pub id: String,
    /// The token. It cannot be retrieved later.
    pub secret: Secret,
    /// The write that stored its hash.
    pub written: Written,
}

impl NewToken {
    /// Creates the response to [`UserChange::CreateToken`].
    pub fn new(id: String, secret: Secret, written: Written) -> Self {
        Self { id, secret, written }
    }
}

impl Users {
    /// The listing of all users.
    pub fn views(&self) -> Vec<UserView> {
        let token =
            |token: &Token| TokenView { id: token.id(), label: token.label.clone(), created_ms: token.created_ms };
        let view = |(name, user): (&str, &User)| {
            let Account { role, grants } = user.account.clone();
            let mut tokens: Vec<TokenView> = user.tokens.iter().map(token).collect();
            tokens.sort_by_key(|token| token.created_ms);
            UserView {
                name: name.to_owned(),
                role,
                grants,
                has_password: user.password.is_some(),
                tokens,
                groups: self.groups(name).to_vec(),
            }
        };
        self.iter().map(view).collect()
    }
}

impl Secret {
    /// The plain text.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl<T: Into<String>> From<T> for Secret {
    fn from(text: T) -> Self {
        Self(text.into())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

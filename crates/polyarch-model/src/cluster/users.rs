//! The users in the system keyspace, and the merge of concurrent changes to them.
//!
//! The account, the password, each token and each group are separate records, so changes to different ones do not conflict. All carry
//! the user's *generation*, which increases when a removed name is added again. A credential that was created concurrently
//! with a removal therefore never becomes valid again.
//!
//! Only the siblings of a record's highest generation are merged, and a credential is valid only with the generation of
//! its account.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::{Dot, Sibling};
use serde::{Deserialize, Serialize};

pub use crate::cluster::account::{Account, AccountHistory};
use crate::cluster::catalog::SystemRecord;

/// The name of clients without credentials. No user can have it.
pub const ANONYMOUS: &str = "anonymous";

/// A record of a user in the system keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRecord {
    /// How often a user of this name was removed before this one was added.
    pub generation: u32,
    /// The contents.
    pub part: UserPart,
}

/// The contents of a [`UserRecord`]. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserPart {
    /// The user's permissions; `None` after its removal.
    Account(Option<Account>),
    /// The password; `None` after its removal.
    Password(Option<PasswordHash>),
    /// A token. Revoking it deletes the record, which no other write creates again.
    Token(Token),
    /// The user's permissions with their withdrawals. It has the key of [`UserPart::Account`]. From level 4, it is
    /// written instead of an `Account` that is present. Such an `Account` counts as a withdrawal of everything by its
    /// own write set.
    History(AccountHistory),
}

/// An Argon2id hash (version 19, 19 MiB, two passes, one lane). Other parameters need a new [`UserPart`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PasswordHash {
    /// The random salt.
    pub salt: [u8; 16],
    /// The hash.
    pub hash: [u8; 32],
}

/// A stored token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The BLAKE3 hash of the token's text.
    pub hash: [u8; 32],
    /// The administrator's description.
    pub label: String,
    /// The time of creation, in Unix milliseconds.
    pub created_ms: u64,
}

/// A user, merged from its records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// Its permissions.
    pub account: Account,
    /// Its password.
    pub password: Option<PasswordHash>,
    /// Its tokens.
    pub tokens: Vec<Token>,
}

/// All users of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Users {
    by_name: BTreeMap<String, User>,
    histories: BTreeMap<String, AccountHistory>,
    /// The generation of each user, and for a removed name that of its next user.
    generations: BTreeMap<String, u32>,
    token_holders: BTreeMap<[u8; 32], String>,
    groups: BTreeMap<String, Vec<String>>,
}

impl Users {
    /// The user of this name.
    pub fn get(&self, name: &str) -> Option<&User> {
        self.by_name.get(name)
    }

    /// All users, in order of names.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &User)> {
        self.by_name.iter().map(|(name, user)| (name.as_str(), user))
    }

    /// The name of the user that has the token with this hash.
    pub fn token_holder(&self, hash: &[u8; 32]) -> Option<&str> {
        self.token_holders.get(hash).map(String::as_str)
    }

    /// How often a user of this name has been removed.
    pub fn generation(&self, name: &str) -> u32 {
        self.generations.get(name).copied().unwrap_or(0)
    }

    /// The history of a user's account, which is empty if there is no such user.
    pub fn history(&self, name: &str) -> AccountHistory {
        self.histories.get(name).cloned().unwrap_or_default()
    }

    /// The groups of a user, in order.
    pub fn groups(&self, name: &str) -> &[String] {
        self.groups.get(name).map_or(&[], Vec::as_slice)
    }

    /// An account sorts before its groups.
    pub(super) fn read_group(&mut self, key: &[u8], siblings: &[Sibling]) -> Option<()> {
        let (name, group) = str::from_utf8(key).ok()?.strip_prefix("user/")?.split_once("/group/")?;
        let current = SystemRecord::Group(self.generation(name)).encode();
        if self.by_name.contains_key(name) && siblings.iter().any(|sibling| sibling.value == current) {
            self.groups.entry(name.to_owned()).or_default().push(group.to_owned());
        }
        Some(())
    }

    /// Reads one record; an account sorts before its credentials. Returns `None`, and grants nothing, if any sibling is
    /// unreadable.
    pub(super) fn read(&mut self, key: &[u8], siblings: &[Sibling]) -> Option<()> {
        let name = str::from_utf8(key).ok()?.split('/').nth(1).filter(|name| is_user_name(name))?;
        let decode = |sibling: &Sibling| match SystemRecord::decode(&sibling.value) {
            Ok(SystemRecord::User(record)) if record.part.key(name) == key => {
                Some(((sibling.hlc, sibling.dot), record))
            }
            _ => None,
        };
        let by_time: BTreeMap<_, _> = siblings.iter().map(decode).collect::<Option<_>>()?;
        let generation = by_time.values().map(|record| record.generation).max()?;
        let current = by_time.into_iter().filter(|(_, record)| record.generation == generation);
        let parts: Vec<_> = current.map(|((_, dot), record)| (dot, record.part)).collect();
        match parts.last()? {
            (_, UserPart::Account(_) | UserPart::History(_)) => self.read_account(name, generation, parts),
            _ if self.generation(name) != generation => {}
            // The removal of a password wins, and otherwise the later one.
            _ if parts.iter().any(|(_, part)| *part == UserPart::Password(None)) => {}
            (_, credential) => self.read_credential(name, credential),
        }
        Some(())
    }

    fn read_account(&mut self, name: &str, generation: u32, parts: Vec<(Dot, UserPart)>) {
        let history = |(dot, part)| match part {
            UserPart::Account(Some(account)) => Some(AccountHistory::unknown(account, dot)),
            UserPart::History(history) => Some(history),
            _ => None,
        };
        // A removal wins.
        let Some(siblings) = parts.into_iter().map(history).collect::<Option<Vec<_>>>() else {
            self.generations.insert(name.to_owned(), generation.saturating_add(1));
            return;
        };
        let history = AccountHistory::merge(&siblings);
        let user = User { account: history.account().clone(), password: None, tokens: Vec::new() };
        self.generations.insert(name.to_owned(), generation);
        self.by_name.insert(name.to_owned(), user);
        self.histories.insert(name.to_owned(), history);
    }

    fn read_credential(&mut self, name: &str, credential: &UserPart) {
        let Some(user) = self.by_name.get_mut(name) else { return };
        match credential {
            UserPart::Password(password) => user.password = *password,
            UserPart::Token(token) => {
                self.token_holders.insert(token.hash, name.to_owned());
                user.tokens.push(token.clone());
            }
            UserPart::Account(_) | UserPart::History(_) => {}
        }
    }
}

impl UserPart {
    /// The key of the record in the system keyspace.
    pub fn key(&self, name: &str) -> Bytes {
        match self {
            Self::Account(_) | Self::History(_) => format!("user/{name}").into(),
            Self::Password(_) => format!("user/{name}/password").into(),
            Self::Token(token) => token.key(name),
        }
    }
}

impl Token {
    /// The public identifier: the first 12 hexadecimal digits of the hash.
    pub fn id(&self) -> String {
        self.hash[..6].iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The key of the token's record, for the user with this name.
    pub fn key(&self, name: &str) -> Bytes {
        format!("user/{name}/token/{}", self.id()).into()
    }
}

/// The key of the record that puts a user in a group.
pub fn group_key(name: &str, group: &str) -> Bytes {
    format!("user/{name}/group/{group}").into()
}

/// Whether a user can have this name. The rule is that of client certificates.
pub fn is_user_name(name: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_allowed = |c: char| is_alphanumeric(c) || matches!(c, '.' | '_' | '-');
    name.len() <= 63 && name.starts_with(is_alphanumeric) && name.chars().all(is_allowed) && name != ANONYMOUS
}

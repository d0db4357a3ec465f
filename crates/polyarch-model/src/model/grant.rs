//! Grants and roles: what a user may do.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The level of access to keys. Write access includes read access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Access {
    /// Read, scan and watch keys, and list their conflicts.
    Read,
    /// Also write and delete keys, and resolve their conflicts.
    Write,
}

/// A user's cluster-wide role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Role {
    /// Inspect nodes, and change links and the topology. It gives no access to values.
    Operate,
    /// Everything, including all data and the management of users.
    Admin,
}

/// Access to the keys with a prefix, in the keyspaces that match a pattern.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Grant {
    /// A keyspace name. A final `*` matches any rest of a name, so `*` alone matches all keyspaces.
    pub keyspace: String,
    /// The key prefix; empty for all keys.
    pub prefix: Bytes,
    /// The level of access.
    pub access: Access,
}

impl Access {
    /// The name on the command line and in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
        }
    }
}

impl Role {
    /// The name on the command line and in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Operate => "operate",
            Self::Admin => "admin",
        }
    }
}

impl Grant {
    /// Creates a grant. The node validates it when it is given to a user.
    pub fn new(access: Access, keyspace: impl Into<String>, prefix: impl Into<Bytes>) -> Self {
        Self { keyspace: keyspace.into(), prefix: prefix.into(), access }
    }

    /// Whether the grant gives `access` to some keys of the keyspace with this name.
    pub fn applies(&self, keyspace: &str, access: Access) -> bool {
        let matches = self.keyspace.strip_suffix('*').is_some_and(|start| keyspace.starts_with(start));
        access <= self.access && (matches || self.keyspace == keyspace)
    }

    /// Whether the grant allows everything that `other` allows.
    pub fn covers(&self, other: &Self) -> bool {
        self.applies(&other.keyspace, other.access) && other.prefix.starts_with(&self.prefix)
    }
}

/// Prints `write orders` or `read orders:eu/`, with unprintable bytes escaped.
impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.access.as_str(), self.keyspace.escape_debug())?;
        match str::from_utf8(&self.prefix) {
            Ok("") => Ok(()),
            Ok(text) => write!(f, ":{}", text.escape_debug()),
            Err(_) => write!(f, ":{}", self.prefix.escape_ascii()),
        }
    }
}

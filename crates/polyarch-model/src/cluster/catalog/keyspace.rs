//! The definition of a keyspace.

use polyarch_crdt::Hlc;
use polyarch_crdt::register;
use serde::{Deserialize, Serialize};

/// The kind of a keyspace, which determines how concurrent writes are merged. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyspaceKind {
    /// Last writer wins: reads return one value.
    Lww,
    /// Multi-value: reads return all siblings.
    Mv,
    /// JSON documents, merged field by field. This and the later kinds exist since 0.2.0.
    Doc,
    /// Add-wins sets: an element that is added and removed concurrently is kept.
    Set,
    /// Counters: concurrent increments are summed.
    Counter,
}

impl KeyspaceKind {
    /// The kind of its registers, if its keys are registers.
    pub fn of_register(self) -> Option<register::Kind> {
        match self {
            Self::Lww => Some(register::Kind::Lww),
            Self::Mv => Some(register::Kind::Mv),
            Self::Doc | Self::Set | Self::Counter => None,
        }
    }

    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Lww => "lww",
            Self::Mv => "mv",
            Self::Doc => "doc",
            Self::Set => "set",
            Self::Counter => "counter",
        }
    }

    /// The supported operations, for error messages.
    pub fn takes(self) -> &'static str {
        match self {
            Self::Lww | Self::Mv => "put and delete",
            Self::Doc => "put, patch, field edits and delete",
            Self::Set => "add, remove and delete",
            Self::Counter => "increment, put of a number, and delete, which resets the counter",
        }
    }
}

/// A keyspace's definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyspaceDefinition {
    /// The name it was created under.
    pub name: String,
    /// Its kind.
    pub kind: KeyspaceKind,
    /// When it was created. If two keyspaces have one name, the name resolves to the older.
    pub created: Hlc,
}

/// Whether `name` is a valid keyspace name. Such a name cannot be mistaken for an id, and needs no escaping.
pub fn is_keyspace_name(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    name.len() <= 128 && name.starts_with(|c: char| c.is_ascii_alphabetic()) && name.chars().all(allowed)
}

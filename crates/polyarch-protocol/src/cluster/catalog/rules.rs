//! The records of merge rules.

use serde::{Deserialize, Serialize};

use super::SystemRecord;
use crate::codec;

/// The merge rules of a document keyspace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldRules {
    /// The rules, in order. The first matching rule applies to a field. A field without a rule keeps all values.
    #[serde(deserialize_with = "codec::changes")]
    pub rules: Vec<FieldRule>,
}

impl FieldRules {
    /// A hash of the rules, as 16 hex digits.
    pub fn hash(&self) -> String {
        let hash = blake3::hash(&SystemRecord::FieldRules(self.clone()).encode());
        hash.to_hex().chars().take(16).collect()
    }
}

/// The assignment of a merge rule to fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldRule {
    /// The fields: see [`PathPattern`](polyarch_crdt::merge::PathPattern).
    pub pattern: String,
    /// The rule's name.
    pub rule: String,
    /// Whether an operator set the rule although it fails the convergence check, so that nodes may return different
    /// documents. In a request, `true` accepts such a rule. The node clears the flag if the check passes.
    pub is_unlawful: bool,
}

/// A member's own merge rules.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRules {
    /// The member.
    pub server_id: u32,
    /// Each rule's name and version, in order of names.
    #[serde(deserialize_with = "codec::changes")]
    pub rules: Vec<(String, u32)>,
}

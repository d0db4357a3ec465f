//! Listing, checking and trying merge rules: [`Report::Rules`](crate::api::Report::Rules) and its response.

use std::fmt;

use bytes::Bytes;
use polyarch_crdt::Dot;
use serde::{Deserialize, Serialize};

use crate::cluster::catalog::{Catalog, RuleDefinition};
use crate::codec;

/// A request about merge rules that changes nothing. Values are JSON texts. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RuleQuery {
    /// Lists the stored rules.
    List,
    /// Runs the rule check.
    Check {
        /// The rule's name.
        rule: String,
        /// Lua source that is checked as a new definition of that name.
        source: Option<String>,
        /// Values to check with, in addition to those of a stored definition.
        #[serde(deserialize_with = "codec::changes")]
        samples: Vec<Bytes>,
        /// A keyspace whose values are used too.
        keyspace: Option<String>,
    },
    /// Merges values as if servers 1, 2 and so on had written them concurrently, in that order of timestamps.
    Try {
        /// The rule's name.
        rule: String,
        /// Lua source that runs instead of the rule of that name.
        source: Option<String>,
        /// The values.
        #[serde(deserialize_with = "codec::changes")]
        values: Vec<Bytes>,
    },
}

/// The response to a [`RuleQuery`]. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RuleReport {
    /// The stored rules, in order of names.
    List(#[serde(deserialize_with = "codec::large_items")] Vec<StoredRuleView>),
    /// The rule has passed the check.
    Check(RuleCheck),
    /// The rule's result.
    Try(RuleTrial),
}

/// A merge rule in Lua that the cluster stores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoredRuleView {
    /// Its name.
    pub name: String,
    /// The write that defined it.
    pub version: Dot,
    /// Its source and samples.
    pub definition: RuleDefinition,
    /// The keyspaces that use it.
    #[serde(deserialize_with = "codec::large_items")]
    pub keyspaces: Vec<String>,
}

/// What a rule did in a rule check that it passed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RuleCheck {
    /// The calls of the rule.
    pub cases: u64,
    /// Those that returned a value.
    pub merged: u64,
    /// Those that ended with an error. Like a rule that returns nothing, an error leaves a conflict open.
    pub failed: u64,
    /// The first error, with its values.
    pub first_failure: Option<String>,
}

/// A rule's result for some values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RuleTrial {
    /// A read returns this JSON text.
    Merged(Bytes),
    /// The rule returns nothing, so the conflict stays open.
    Open,
    /// The rule fails for this reason, so the conflict stays open.
    Failed(String),
}

impl StoredRuleView {
    /// The stored rules of a catalog, in order of names.
    pub fn all_of(catalog: &Catalog) -> Vec<Self> {
        let mut views = Vec::new();
        for (name, stored) in catalog.stored_rules() {
            let mut keyspaces: Vec<String> = catalog.assignments(name).map(|(id, _)| catalog.name_of(id)).collect();
            keyspaces.sort_unstable();
            keyspaces.dedup();
            let definition = stored.definition.clone();
            views.push(Self { name: name.to_owned(), version: stored.version, definition, keyspaces });
        }
        views
    }
}

impl fmt::Display for RuleCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "it merged {} of {} cases", self.merged, self.cases)?;
        match &self.first_failure {
            Some(failure) => write!(f, " and failed in {}, first {failure}", self.failed),
            None => Ok(()),
        }
    }
}

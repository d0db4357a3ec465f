//! The schema of an application's keyspaces.
//!
//! A [`Schema`] comes from a file or from the JSON Schema of a model. A [`Target`] is what a keyspace
//! will have, and [`steps()`] lead there. `polyarch schema apply` and [`Schema::ensure`] both run those steps.
//!
//! **Architecture Invariant:** this crate does no I/O. Files and the cluster are arguments.

mod cluster;
mod derive;
mod ensure;
mod file;
mod findings;
mod plan;
mod shape;
mod steps;
mod target;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use polyarch_crdt::document;
pub use polyarch_model::api::keyspace_schema::KeyspaceSchema;
use polyarch_model::cluster::catalog::RuleDefinition;
use serde_json::Value;

pub use self::cluster::{Cluster, Progress, survey};
pub use self::ensure::Ensured;
pub use self::plan::{Change, Difference, Part, plan};
pub use self::steps::{Step, steps};
pub use self::target::{Mode, Obstacle, Target};

/// The size limit of a schema file or a JSON Schema.
pub const FILE_BYTES_MAX: u64 = 4 << 20;

/// The keyspaces and the merge rules of an application. It parses from the text of a schema file:
///
/// ```
/// let schema: polyarch_schema::Schema = r#"keyspaces.visits.kind = "counter""#.parse()?;
/// # Ok::<(), polyarch_schema::SchemaError>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Schema {
    /// The keyspaces, by name.
    pub keyspaces: BTreeMap<String, KeyspaceSchema>,
    /// The merge rules in Lua, by name.
    pub rules: BTreeMap<String, RuleDefinition>,
    /// A model does not determine whether its keyspace is certified, or its id settings.
    is_of_model: bool,
    findings: findings::Findings,
}

/// Why a schema is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SchemaError {
    /// A line of a schema file is invalid.
    #[error("line {line}: {cause}")]
    Line {
        /// Its number, from 1.
        line: usize,
        /// The reason.
        cause: String,
    },
    /// A file, or the source of a rule, is missing or cannot be read.
    #[error("{0}")]
    Source(String),
    /// No declarations can be derived from a model.
    #[error("the model{}: {cause}", if .path.is_empty() { String::new() } else { format!(" at `{}`", .path.escape_debug()) })]
    Model {
        /// The place in a document.
        path: String,
        /// The reason.
        cause: String,
    },
}

impl Schema {
    /// For the schema of a model, a warning for each annotation that has no effect.
    pub fn ignored_annotations(&self) -> &[String] {
        &self.findings.ignored
    }

    /// The rules that `held` does not have, or defines differently.
    pub fn changed_rules<'a>(&'a self, held: &'a Self) -> impl Iterator<Item = (&'a String, &'a RuleDefinition)> {
        // A definition without samples keeps those that it had.
        let is_held = |name: &str, rule: &RuleDefinition| {
            held.rules.get(name).is_some_and(|own| {
                own.source == rule.source && (rule.samples.is_empty() || samples_of(own) == samples_of(rule))
            })
        };
        self.rules.iter().filter(move |(name, rule)| !is_held(name, rule))
    }
}

/// The samples of a rule, as values.
pub fn samples_of(rule: &RuleDefinition) -> Vec<Value> {
    rule.samples.iter().map(|text| document::read(text)).collect()
}

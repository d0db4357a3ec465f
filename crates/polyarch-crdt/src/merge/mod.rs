//! Merge rules, which determine the value of a document's field that was written concurrently. Each field has one rule.
//!
//! Nodes merge at read time and write nothing back, so two nodes cannot react to each other's merges endlessly. Nodes
//! with the same writes pass the same siblings in the same order to a rule, so every deterministic rule converges.

pub mod law;
pub(crate) mod order;
mod pattern;
mod prefer;
mod rules;
mod typed;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde_json::Value;

pub use pattern::{PathPattern, PatternError};
pub use prefer::PREFER_PREFIX;
use prefer::PreferredServers;
pub use rules::RULES;
pub use typed::merge_by_type;

use crate::document::{is_same_value, value_of};
use crate::{Dot, FieldPath, Hlc, Sibling};

/// One of the values that were written to a field concurrently.
#[derive(Debug, Clone, PartialEq)]
pub struct Candidate {
    /// The value.
    pub value: Value,
    /// The GTID of the write, which includes the server id.
    pub dot: Dot,
    /// The write's HLC timestamp.
    pub hlc: Hlc,
}

impl Candidate {
    /// The server that accepted the write.
    pub fn server_id(&self) -> u32 {
        self.dot.origin.server_id
    }
}

/// A rule that merges the concurrent values of a field into one value.
///
/// A rule must be **total** (it accepts any JSON, including types that the application never writes) and **pure** (the
/// same candidates give the same value on every node, also after an upgrade). [`law::check`] tests that, and whether a
/// result depends on the order and grouping of the writes.
pub trait FieldMerge: Send + Sync {
    /// Returns the value that reads return for the field at `path`, a JSON Pointer. `None` leaves the siblings
    /// unmerged. So does a new non-empty object, because its members would be separate fields.
    ///
    /// `candidates` has two or more entries, ordered by dot, and their values are not all equal.
    fn merge(&self, path: &str, candidates: &[Candidate]) -> Option<Value>;

    /// The rule's version; the default is 1. Raise it whenever the rule's results change. While members have different
    /// versions, reads return the siblings.
    fn version(&self) -> u32 {
        1
    }
}

impl<F: Fn(&str, &[Candidate]) -> Option<Value> + Send + Sync> FieldMerge for F {
    fn merge(&self, path: &str, candidates: &[Candidate]) -> Option<Value> {
        self(path, candidates)
    }
}

/// The merge rules of a process, by name: [`RULES`] and the rules that the application registered.
#[derive(Clone)]
pub struct MergeRules {
    rules: BTreeMap<String, Arc<dyn FieldMerge>>,
}

impl Default for MergeRules {
    fn default() -> Self {
        let rules = RULES.iter().map(|rule| (rule.name.to_owned(), Arc::new(rule.merge) as Arc<dyn FieldMerge>));
        Self { rules: rules.collect() }
    }
}

impl fmt::Debug for MergeRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.rules.keys()).finish()
    }
}

/// Why a rule was not registered.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// A rule with that name exists.
    #[error("merge rule `{0}` already exists")]
    Taken(String),
    /// The name is invalid.
    #[error(
        "`{0}` is not a valid merge rule name: use 1 to 64 lowercase letters, digits and `-`, starting with a letter"
    )]
    Name(String),
    /// The rule fails the rule check.
    #[error("merge rule `{name}` is rejected: {breach}")]
    Unlawful {
        /// Its name.
        name: String,
        /// The smallest counterexample that was found.
        breach: Box<law::Breach>,
    },
}

impl MergeRules {
    /// Registers an application's rule, if it passes the rule check.
    ///
    /// # Errors
    /// If the name is invalid or taken, or [`law::check`] finds a violation.
    pub fn register(&mut self, name: &str, rule: Arc<dyn FieldMerge>) -> Result<(), RegisterError> {
        law::check(&*rule, "", &[]).map_err(|breach| RegisterError::Unlawful { name: name.to_owned(), breach })?;
        self.register_unchecked(name, rule)
    }

    /// Registers a rule without the rule check. If it is not deterministic, nodes return different documents.
    ///
    /// # Errors
    /// If the name is invalid or taken.
    pub fn register_unchecked(&mut self, name: &str, rule: Arc<dyn FieldMerge>) -> Result<(), RegisterError> {
        check_name(name)?;
        match self.rules.contains_key(name) {
            true => Err(RegisterError::Taken(name.to_owned())),
            false => {
                self.rules.insert(name.to_owned(), rule);
                Ok(())
            }
        }
    }

    /// The rule with this name.
    pub fn rule(&self, name: &str) -> Option<&Arc<dyn FieldMerge>> {
        self.rules.get(name)
    }

    /// As [`MergeRules::rule`], and also for a built-in rule with parameters, such as `prefer:3,1`.
    pub fn find(&self, name: &str) -> Option<Arc<dyn FieldMerge>> {
        match PreferredServers::parse(name) {
            Some(rule) => Some(Arc::new(rule)),
            None => self.rule(name).cloned(),
        }
    }

    /// The names of all rules, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.rules.keys().map(String::as_str)
    }

    /// The rules that the application registered, each with its version, in order of names.
    pub fn registered(&self) -> impl Iterator<Item = (&str, u32)> {
        let is_own = |(name, _): &(&String, _)| !is_built_in(name);
        self.rules.iter().filter(is_own).map(|(name, rule)| (name.as_str(), rule.version()))
    }
}

/// Checks the spelling of a rule's name.
///
/// # Errors
/// [`RegisterError::Name`].
pub fn check_name(name: &str) -> Result<(), RegisterError> {
    let is_name = name.len() <= 64
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    if is_name { Ok(()) } else { Err(RegisterError::Name(name.to_owned())) }
}

/// Whether every node has a rule of this name.
pub fn is_built_in(name: &str) -> bool {
    RULES.iter().any(|rule| rule.name == name) || PreferredServers::parse(name).is_some()
}

/// The value that a read returns for a field.
#[derive(Debug, Clone, PartialEq)]
pub enum Merged {
    /// All siblings have this value, so no write was lost. Numbers have the spelling of the latest sibling.
    Agreed(Value),
    /// The rule's result.
    Merged(Value),
    /// The siblings are not merged. This is the latest of them.
    Kept(Value),
}

impl Merged {
    /// Merges a field's siblings by its rule. Without a rule they are not merged.
    pub fn of(path: &FieldPath, siblings: &[Sibling], rule: Option<&dyn FieldMerge>) -> Self {
        match siblings {
            // Most fields take this path, which allocates no list.
            [only] => Self::Agreed(value_of(only)),
            siblings => Self::of_candidates(path.as_str(), &candidates(siblings), rule),
        }
    }

    /// Merges values that are already parsed.
    pub fn of_candidates(path: &str, candidates: &[Candidate], rule: Option<&dyn FieldMerge>) -> Self {
        let latest = candidates.iter().max_by_key(|candidate| (candidate.hlc, candidate.dot));
        let latest = || latest.map_or(Value::Null, |candidate| candidate.value.clone());
        if candidates.windows(2).all(|pair| is_same_value(&pair[0].value, &pair[1].value)) {
            return Self::Agreed(latest());
        }
        match rule.and_then(|rule| rule.merge(path, candidates)).filter(|value| is_valid_result(value, candidates)) {
            Some(value) => Self::Merged(value),
            None => Self::Kept(latest()),
        }
    }

    /// The value that a read returns.
    pub fn into_value(self) -> Value {
        match self {
            Self::Agreed(value) | Self::Merged(value) | Self::Kept(value) => value,
        }
    }
}

/// Whether a value can be that of one field.
pub fn is_leaf(value: &Value) -> bool {
    value.as_object().is_none_or(serde_json::Map::is_empty)
}

/// Whether a rule may return a value. An object with members must be one of the candidates.
pub fn is_valid_result(value: &Value, candidates: &[Candidate]) -> bool {
    is_leaf(value) || is_field_result(value, candidates)
}

/// Whether a rule may return a value for a document's field. Of whole objects it must select one.
pub fn is_field_result(value: &Value, candidates: &[Candidate]) -> bool {
    let has_only_leaves = is_leaf(value) && candidates.iter().all(|candidate| is_leaf(&candidate.value));
    has_only_leaves || candidates.iter().any(|candidate| is_same_value(&candidate.value, value))
}

/// Converts siblings into the input of a rule.
pub fn candidates(siblings: &[Sibling]) -> Vec<Candidate> {
    siblings.iter().map(|s| Candidate { value: value_of(s), dot: s.dot, hlc: s.hlc }).collect()
}

//! The records of merge rules.

use bytes::Bytes;
use polyarch_crdt::Dot;
use polyarch_crdt::document::{Form, ValueType};
use polyarch_crdt::merge::PathPattern;
use polyarch_crdt::merge::law::SAMPLES_MAX;
use serde::{Deserialize, Serialize};

use super::{Aspect, FieldSettings, SystemRecord};
use crate::codec;

/// The assignment that removes a type. It is never stored.
const NO_TYPE: &str = "@any";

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

    /// Sets the rule of a pattern.
    pub fn assign(&mut self, pattern: &PathPattern, assignment: FieldRule) {
        let mut settings = FieldSettings::from(self.clone());
        if assignment.removes_type() {
            settings.remove(pattern, Aspect::Type);
        } else if let Ok(new) = assignment.try_into() {
            settings.assign(new);
        }
        *self = settings.into();
    }

    /// Checks that a rule suits a declared type.
    pub fn check_type(&self, assignment: &FieldRule, declared: ValueType) -> Result<(), String> {
        let mut settings = FieldSettings::from(self.clone());
        settings.assign(FieldRule::of_type(&assignment.pattern, Some(declared)).try_into()?);
        settings.check(&settings)
    }

    /// The types among the assignments.
    pub fn types(&self) -> impl Iterator<Item = (PathPattern, ValueType)> {
        self.rules.iter().filter_map(|rule| Some((rule.pattern.parse().ok()?, rule.value_type()?)))
    }

    /// The assignments that `other` does not have.
    pub fn missing_from<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a FieldRule> {
        self.rules.iter().filter(|own| {
            let pattern = own.pattern.parse::<PathPattern>();
            let is_same = |kept: &FieldRule| kept.rule == own.rule && kept.pattern.parse::<PathPattern>() == pattern;
            !other.rules.iter().any(is_same)
        })
    }
}

/// The assignment of a merge rule to fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldRule {
    /// The fields: see [`PathPattern`](polyarch_crdt::merge::PathPattern).
    pub pattern: String,
    /// The rule's name, or a declaration such as `@whole`.
    pub rule: String,
    /// Whether an operator set a custom rule although it fails the rule check, so that it may not be
    /// deterministic. In a request, `true` accepts such a rule. The node clears the flag if the check passes.
    pub is_unlawful: bool,
}

impl FieldRule {
    /// The assignment of the rule `rule` to the fields that match `pattern`. A custom rule must pass the rule check.
    pub fn new(pattern: impl Into<String>, rule: impl Into<String>) -> Self {
        Self { pattern: pattern.into(), rule: rule.into(), is_unlawful: false }
    }

    /// The assignment that declares the type of a path, such as `@number`, or removes it.
    pub fn of_type(path: &str, declared: Option<ValueType>) -> Self {
        Self::new(path, declared.map_or_else(|| NO_TYPE.to_owned(), |declared| format!("@{declared}")))
    }

    /// The type that it declares.
    pub fn value_type(&self) -> Option<ValueType> {
        self.rule.strip_prefix('@')?.parse().ok()
    }

    /// Whether it is [`FieldRule::of_type`] without a type.
    pub fn removes_type(&self) -> bool {
        self.rule == NO_TYPE
    }

    /// Whether both are merge rules, forms or types. A pattern can have one of each.
    pub fn is_alike(&self, other: &Self) -> bool {
        let class = |one: &Self| (one.is_declaration(), one.rule == NO_TYPE || one.value_type().is_some());
        class(self) == class(other)
    }

    /// Whether it declares the form or the type of values, instead of assigning a merge rule.
    pub fn is_declaration(&self) -> bool {
        Form::is_named_by(&self.rule)
    }

    /// Whether the rule has this pattern.
    pub fn has_pattern(&self, pattern: &PathPattern) -> bool {
        self.pattern.parse().is_ok_and(|own: PathPattern| own == *pattern)
    }
}

/// A merge rule in Lua.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RuleDefinition {
    /// The Lua source.
    pub source: String,
    /// The JSON texts of values that the rule is for. Every rule check of the rule uses them.
    #[serde(deserialize_with = "codec::changes")]
    pub samples: Vec<Bytes>,
}

impl RuleDefinition {
    /// The size limit of a source.
    pub const SOURCE_BYTES_MAX: usize = 16 << 10;
    /// The size limit of a sample.
    pub const SAMPLE_BYTES_MAX: usize = 1 << 10;

    /// A definition with these samples.
    pub fn new(source: impl Into<String>, samples: Vec<Bytes>) -> Self {
        Self { source: source.into(), samples }
    }

    /// Checks the size of the source, and the number and sizes of the samples.
    ///
    /// # Errors
    /// A message with the limit that is exceeded.
    pub fn check_size(&self) -> Result<(), String> {
        let longest = self.samples.iter().map(Bytes::len).max().unwrap_or(0);
        if self.source.len() > Self::SOURCE_BYTES_MAX {
            Err(format!("the rule's source is {} bytes, the limit is {}", self.source.len(), Self::SOURCE_BYTES_MAX))
        } else if self.samples.len() > SAMPLES_MAX {
            Err(format!("the rule has {} samples, the limit is {SAMPLES_MAX}", self.samples.len()))
        } else if longest > Self::SAMPLE_BYTES_MAX {
            Err(format!("a sample is {longest} bytes, the limit is {}", Self::SAMPLE_BYTES_MAX))
        } else {
            Ok(())
        }
    }
}

/// The definition of a rule that is in force.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredRule {
    /// The write set that defined it.
    pub version: Dot,
    /// Its source and samples.
    pub definition: RuleDefinition,
    /// The write sets of concurrent definitions that differ, and lost.
    pub losers: Vec<Dot>,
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

//! Stored merge rules, and the results of checking and trying a rule.

use polyarch_crdt::document;
use polyarch_model::api::rules::{RuleCheck, RuleTrial, StoredRuleView};
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

/// A merge rule in Lua.
#[derive(Debug, Serialize, ToSchema)]
pub struct StoredRuleObject {
    name: String,
    /// The write that defined the rule.
    version: String,
    source: String,
    samples: Vec<Value>,
    /// The keyspaces that use the rule.
    keyspaces: Vec<String>,
}

/// What a rule did in a rule check that it passed.
#[derive(Debug, Serialize, ToSchema)]
pub struct RuleCheckObject {
    /// The calls of the rule.
    cases: u64,
    /// Those that returned a value.
    merged: u64,
    /// Those that ended with an error.
    failed: u64,
    /// The first error, with its values.
    first_failure: Option<String>,
}

/// A rule's result for some values.
#[derive(Debug, Serialize, ToSchema)]
pub struct RuleTrialObject {
    /// If false, the conflict stays open.
    merged: bool,
    /// The merged value, or null if there is none.
    value: Value,
    /// The rule's error, or the limit that it reached.
    failure: Option<String>,
}

impl From<StoredRuleView> for StoredRuleObject {
    fn from(view: StoredRuleView) -> Self {
        Self {
            name: view.name,
            version: view.version.to_string(),
            source: view.definition.source,
            samples: view.definition.samples.iter().map(|text| document::read(text)).collect(),
            keyspaces: view.keyspaces,
        }
    }
}

impl From<RuleCheck> for RuleCheckObject {
    fn from(check: RuleCheck) -> Self {
        Self { cases: check.cases, merged: check.merged, failed: check.failed, first_failure: check.first_failure }
    }
}

impl From<RuleTrial> for RuleTrialObject {
    fn from(trial: RuleTrial) -> Self {
        match trial {
            RuleTrial::Merged(text) => Self { merged: true, value: document::read(&text), failure: None },
            RuleTrial::Failed(reason) => Self { merged: false, value: Value::Null, failure: Some(reason) },
            _ => Self { merged: false, value: Value::Null, failure: None },
        }
    }
}

//! Keys, values, fields and merge rules.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use polyarch_model::api::documents::{DeleteView, RecordRead};
use polyarch_model::api::edit::{ExplainedField, FieldOutcome};
use polyarch_model::api::{FieldRulesView, SiblingView};
use polyarch_model::cluster::catalog::FieldRule;
use serde::Serialize;
use utoipa::ToSchema;

/// `key`, or `key_base64` if the key is not UTF-8.
#[derive(Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct KeyText {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
}

/// `value`, or `value_base64` if the value is not UTF-8. A document or field is JSON text, and a counter is decimal text.
#[derive(Debug, Default, PartialEq, Eq, Serialize, ToSchema)]
pub struct ValueText {
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
}

/// `name`, or `name_base64` if the name is not UTF-8.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct NameText {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    name_base64: Option<String>,
}

impl NameText {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let (name, name_base64) = text_or_base64(bytes);
        Self { name, name_base64 }
    }
}

impl KeyText {
    pub fn of(bytes: &[u8]) -> Self {
        let (key, key_base64) = text_or_base64(bytes);
        Self { key, key_base64 }
    }
}

impl ValueText {
    pub fn of(bytes: &[u8]) -> Self {
        let (value, value_base64) = text_or_base64(bytes);
        Self { value, value_base64 }
    }
}

pub(crate) fn text_or_base64(bytes: &[u8]) -> (Option<String>, Option<String>) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (Some(text.to_owned()), None),
        Err(_) => (None, Some(BASE64.encode(bytes))),
    }
}

/// One live value, or one element of a set.
#[derive(Debug, Serialize, ToSchema)]
pub struct SiblingObject {
    #[serde(flatten)]
    value: ValueText,
    /// The write that stored the value.
    gtid: String,
    /// The write's timestamp: Unix milliseconds, a period and a counter.
    hlc: String,
    /// The member that accepted the write.
    server_id: u32,
    /// The deadline in Unix milliseconds, if this value of an `mv` key expires before the key does.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
}

impl SiblingObject {
    /// The values of a read.
    pub(crate) fn all(read: &RecordRead) -> Vec<Self> {
        let object = |sibling: &SiblingView| {
            let early = read.early_deadlines.iter().find(|(dot, _)| *dot == sibling.dot);
            Self { expires_ms: early.map(|(_, deadline_ms)| *deadline_ms), ..sibling.into() }
        };
        read.view.siblings.iter().map(object).collect()
    }
}

impl From<&SiblingView> for SiblingObject {
    fn from(sibling: &SiblingView) -> Self {
        Self {
            value: ValueText::of(&sibling.value),
            gtid: sibling.dot.to_string(),
            hlc: sibling.hlc.to_string(),
            server_id: sibling.dot.origin.server_id,
            expires_ms: None,
        }
    }
}

/// A delete of an `mv` key that is concurrent with the key's values.
#[derive(Debug, Serialize, ToSchema)]
pub struct DeleteObject {
    /// The write that deleted the key.
    gtid: String,
    /// The write's timestamp: Unix milliseconds, a period and a counter.
    hlc: String,
    /// The member that accepted the write.
    server_id: u32,
}

impl From<&DeleteView> for DeleteObject {
    fn from(delete: &DeleteView) -> Self {
        Self { gtid: delete.dot.to_string(), hlc: delete.hlc.to_string(), server_id: delete.dot.origin.server_id }
    }
}

/// All live values of a field, and the value that a read returns.
#[derive(Debug, Serialize, ToSchema)]
pub struct ExplainedFieldObject {
    /// A JSON Pointer; empty for a value that is not a document.
    path: String,
    rule: Option<String>,
    /// `agreed`, `merged`, `kept`, `hidden` or `not-merged`.
    outcome: &'static str,
    #[serde(flatten)]
    value: ValueText,
    /// Why the merge rule is not applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    siblings: Vec<SiblingObject>,
}

impl From<&ExplainedField> for ExplainedFieldObject {
    fn from(field: &ExplainedField) -> Self {
        let (outcome, value, reason) = match &field.outcome {
            FieldOutcome::Agreed(value) => ("agreed", Some(value), None),
            FieldOutcome::Merged(value) => ("merged", Some(value), None),
            FieldOutcome::Kept(value) => ("kept", Some(value), None),
            FieldOutcome::Hidden => ("hidden", None, None),
            FieldOutcome::NotMerged(value, reason) => ("not-merged", Some(value), Some(reason.clone())),
        };
        Self {
            path: field.path.as_str().to_owned(),
            rule: field.rule.clone(),
            outcome,
            value: value.map(|value| ValueText::of(value)).unwrap_or_default(),
            reason,
            siblings: field.siblings.iter().map(SiblingObject::from).collect(),
        }
    }
}

/// The merge rules of a document keyspace.
#[derive(Debug, Serialize, ToSchema)]
pub struct FieldRulesObject {
    rules: Vec<FieldRuleObject>,
    /// The write that set the rules.
    version: Option<String>,
    hash: String,
    /// Rules that are missing, or have another version, on some members.
    not_applied: Vec<NotAppliedObject>,
    /// All rules that the node knows.
    known: Vec<String>,
    /// Fields that reads have merged since the process started.
    merged: u64,
}

#[derive(Debug, Serialize, ToSchema)]
struct FieldRuleObject {
    fields: String,
    rule: String,
    unlawful: bool,
}

#[derive(Debug, Serialize, ToSchema)]
struct NotAppliedObject {
    rule: String,
    members: Vec<u32>,
}

impl From<&FieldRule> for FieldRuleObject {
    fn from(rule: &FieldRule) -> Self {
        Self { fields: rule.pattern.clone(), rule: rule.rule.clone(), unlawful: rule.is_unlawful }
    }
}

impl From<&FieldRulesView> for FieldRulesObject {
    fn from(view: &FieldRulesView) -> Self {
        let not_applied =
            |(rule, members): &(String, Vec<u32>)| NotAppliedObject { rule: rule.clone(), members: members.clone() };
        Self {
            rules: view.rules.rules.iter().map(FieldRuleObject::from).collect(),
            version: view.version.map(|dot| dot.to_string()),
            hash: view.hash.clone(),
            not_applied: view.disagreements.iter().map(not_applied).collect(),
            known: view.known.clone(),
            merged: view.merged,
        }
    }
}

//! Entries of the conflict ledger.

use polyarch_model::api::conflict::{Claim, ConflictValue, ConflictView, Settler};
use serde::Serialize;
use utoipa::ToSchema;

use super::record::{KeyText, ValueText};

/// Values of one field that were written concurrently.
#[derive(Debug, Serialize, ToSchema)]
pub struct ConflictObject {
    keyspace: String,
    #[serde(flatten)]
    key: KeyText,
    /// A JSON Pointer; empty for a value that is not a document.
    field: String,
    /// `open`, `claimed`, `merged`, `settled` or `benign`.
    state: &'static str,
    rule: Option<String>,
    values: Vec<ConflictValueObject>,
    claims: Vec<ClaimObject>,
    settled_by: Option<SettlerObject>,
}

/// A conflicting value. If it is not available, the value is omitted and `hlc` is null. A delete has no value either.
#[derive(Debug, Serialize, ToSchema)]
struct ConflictValueObject {
    #[serde(flatten)]
    value: ValueText,
    /// Whether the write has deleted the key. Omitted if it has not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    deleted: bool,
    gtid: String,
    hlc: Option<String>,
    server_id: u32,
}

#[derive(Debug, Serialize, ToSchema)]
struct ClaimObject {
    by: String,
    until_ms: u64,
}

#[derive(Debug, Serialize, ToSchema)]
struct SettlerObject {
    gtid: String,
    hlc: String,
    server_id: u32,
    /// Null if an ordinary write resolved the conflict.
    reviewer: Option<String>,
}

impl From<&ConflictView> for ConflictObject {
    fn from(conflict: &ConflictView) -> Self {
        let claim = |claim: &Claim| ClaimObject { by: claim.by.clone(), until_ms: claim.until_ms };
        let settler = |settler: &Settler| SettlerObject {
            gtid: settler.dot.to_string(),
            hlc: settler.hlc.to_string(),
            server_id: settler.dot.origin.server_id,
            reviewer: settler.reviewer.clone(),
        };
        Self {
            keyspace: conflict.keyspace.clone(),
            key: KeyText::of(&conflict.key),
            field: conflict.field.as_str().to_owned(),
            state: conflict.state.as_str(),
            rule: conflict.rule.clone(),
            values: conflict.values.iter().map(ConflictValueObject::from).collect(),
            claims: conflict.claims.iter().map(claim).collect(),
            settled_by: conflict.settled_by.as_ref().map(settler),
        }
    }
}

impl From<&ConflictValue> for ConflictValueObject {
    fn from(value: &ConflictValue) -> Self {
        let ConflictValue { dot, known } = value;
        Self {
            value: value.value().map(|value| ValueText::of(value)).unwrap_or_default(),
            deleted: value.is_delete(),
            gtid: dot.to_string(),
            hlc: known.as_ref().map(|(hlc, _)| hlc.to_string()),
            server_id: dot.origin.server_id,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use polyarch_crdt::{Dot, Hlc, Origin};
    use polyarch_model::api::conflict::ConflictState;

    use super::*;

    #[test]
    fn a_conflict_has_its_documented_shape() {
        let dot = |seq| Dot::new(Origin::new(3, 0x9f2c_01ab), seq);
        let known = Some((Hlc::new(1_764_950_400_000, 3), Bytes::from_static(b"v")));
        let conflict = ConflictView {
            keyspace: "s".to_owned(),
            key: Bytes::from_static(b"k"),
            field: "".into(),
            state: ConflictState::Settled,
            rule: None,
            values: vec![ConflictValue { dot: dot(1), known }, ConflictValue { dot: dot(2), known: None }],
            claims: vec![Claim { by: "ada".to_owned(), until_ms: 5 }],
            settled_by: Some(Settler { hlc: Hlc::new(7, 0), dot: dot(9), reviewer: Some("ada".to_owned()) }),
        };
        let expected = r#"{"keyspace":"s","key":"k","field":"","state":"settled","rule":null,"values":["#.to_owned()
            + r#"{"value":"v","gtid":"3-9f2c01ab:1","hlc":"1764950400000.3","server_id":3},"#
            + r#"{"gtid":"3-9f2c01ab:2","hlc":null,"server_id":3}],"claims":[{"by":"ada","until_ms":5}],"#
            + r#""settled_by":{"gtid":"3-9f2c01ab:9","hlc":"7.0","server_id":3,"reviewer":"ada"}}"#;
        assert_eq!(serde_json::to_string(&ConflictObject::from(&conflict)).unwrap(), expected);
    }

    #[test]
    fn a_delete_has_no_value() {
        let known = Some((Hlc::new(7, 0), Bytes::from_static(ConflictValue::DELETE)));
        let delete = ConflictValue { dot: Dot::new(Origin::new(3, 1), 1), known };
        let expected = r#"{"deleted":true,"gtid":"3-00000001:1","hlc":"7.0","server_id":3}"#;
        assert_eq!(serde_json::to_string(&ConflictValueObject::from(&delete)).unwrap(), expected);
    }
}

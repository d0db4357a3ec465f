//! What `conflicts list` and `conflicts show` print.

use polyarch_client::{Claim, ConflictValue, ConflictView, Settler};
use serde::Serialize;

use super::record::{Key, Value};

/// A line: values of one field that were written concurrently.
#[derive(Debug, Serialize)]
pub(crate) struct ConflictObject<'a> {
    keyspace: &'a str,
    #[serde(flatten)]
    key: Key,
    /// Empty for a value that is no document.
    field: &'a str,
    state: &'static str,
    rule: Option<&'a str>,
    values: Vec<ConflictValueObject>,
    claims: Vec<ClaimObject<'a>>,
    settled_by: Option<SettlerObject<'a>>,
}

/// As a sibling of `get`. One that the node no longer has is without a value, and its stamp is null.
#[derive(Debug, Serialize)]
struct ConflictValueObject {
    #[serde(flatten)]
    value: Option<Value>,
    gtid: String,
    hlc: Option<String>,
    server_id: u32,
}

#[derive(Debug, Serialize)]
struct ClaimObject<'a> {
    by: &'a str,
    until_ms: u64,
}

#[derive(Debug, Serialize)]
struct SettlerObject<'a> {
    gtid: String,
    hlc: String,
    server_id: u32,
    /// Null where it was settled by an ordinary write.
    reviewer: Option<&'a str>,
}

impl<'a> From<&'a ConflictView> for ConflictObject<'a> {
    fn from(conflict: &'a ConflictView) -> Self {
        let claim = |claim: &'a Claim| ClaimObject { by: &claim.by, until_ms: claim.until_ms };
        let settler = |settler: &'a Settler| SettlerObject {
            gtid: settler.dot.to_string(),
            hlc: settler.hlc.to_string(),
            server_id: settler.dot.origin.server_id,
            reviewer: settler.reviewer.as_deref(),
        };
        Self {
            keyspace: &conflict.keyspace,
            key: Key::of(&conflict.key),
            field: conflict.field.as_str(),
            state: conflict.state.as_str(),
            rule: conflict.rule.as_deref(),
            values: conflict.values.iter().map(ConflictValueObject::from).collect(),
            claims: conflict.claims.iter().map(claim).collect(),
            settled_by: conflict.settled_by.as_ref().map(settler),
        }
    }
}

impl From<&ConflictValue> for ConflictValueObject {
    fn from(ConflictValue { dot, known }: &ConflictValue) -> Self {
        Self {
            value: known.as_ref().map(|(_, value)| Value::of(value)),
            gtid: dot.to_string(),
            hlc: known.as_ref().map(|(hlc, _)| hlc.to_string()),
            server_id: dot.origin.server_id,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use polyarch_client::{ConflictState, Dot, Hlc, Origin};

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
}

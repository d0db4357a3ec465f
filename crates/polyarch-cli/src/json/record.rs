//! JSON objects for keys, values, records, keyspaces and merge rules.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use polyarch_client::{
    Explanation, KeyspaceView, Lifetime, Record, RecordKey, Remnant, SealedContext, SiblingView, Written,
};
use polyarch_http::json::{ConflictsObject, DeleteObject, ExplainedFieldObject, RemnantObject, SiblingObject};
pub(super) use polyarch_http::json::{KeyText as Key, ValueText as Value};
use polyarch_redis::Place;
use serde::Serialize;

/// A line of `scan --keys-only`.
#[derive(Debug, Serialize)]
pub(crate) struct KeyObject {
    #[serde(flatten)]
    key: Key,
}

impl KeyObject {
    pub(crate) fn of(key: &[u8]) -> Self {
        Self { key: Key::of(key) }
    }
}

/// The result of `scan --count`.
#[derive(Debug, Serialize)]
pub(crate) struct CountObject {
    pub(crate) count: u64,
}

/// The result of `delete --prefix`.
#[derive(Debug, Serialize)]
pub(crate) struct DeletedObject {
    deleted: u64,
    token: String,
}

impl DeletedObject {
    pub(crate) fn new(deleted: u64, token: &[u8]) -> Self {
        Self { deleted, token: BASE64.encode(token) }
    }
}

/// The result of `ttl`.
#[derive(Debug, Serialize)]
pub(crate) struct LifetimeObject {
    #[serde(flatten)]
    key: Key,
    exists: bool,
    ttl_ms: Option<u64>,
    deadline_ms: Option<u64>,
    token: String,
}

impl LifetimeObject {
    pub(crate) fn new(key: &[u8], lifetime: Lifetime, token: &[u8]) -> Self {
        let (ttl_ms, deadline_ms) = match lifetime {
            Lifetime::Limited { deadline_ms, ttl_ms } => (Some(ttl_ms), Some(deadline_ms)),
            Lifetime::Absent | Lifetime::Unlimited => (None, None),
        };
        Self {
            key: Key::of(key),
            exists: lifetime != Lifetime::Absent,
            ttl_ms,
            deadline_ms,
            token: BASE64.encode(token),
        }
    }
}

/// `get` and each line of `scan`: `{"key", "siblings": [..], "context", "token"}`, and any `"deletes"` of an `mv` key
/// or open `"conflicts"` of a document. A line of `export` has only the first three.
#[derive(Debug, Serialize)]
pub(crate) struct RecordObject {
    #[serde(flatten)]
    key: Key,
    siblings: Vec<TimedSiblingObject>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    deletes: Vec<DeleteObject>,
    context: Option<String>,
    #[serde(skip_serializing_if = "ConflictsObject::is_empty")]
    conflicts: ConflictsObject,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remnants: Vec<RemnantObject>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
}

/// A sibling, in an export with its deadline in Unix milliseconds.
#[derive(Debug, Serialize)]
struct TimedSiblingObject {
    #[serde(flatten)]
    sibling: SiblingObject,
    #[serde(skip_serializing_if = "Option::is_none")]
    deadline_ms: Option<u64>,
}

impl RecordObject {
    /// A record as it was read.
    pub(crate) fn read(key: &[u8], record: &Record, token: &[u8]) -> Self {
        let conflicts = ConflictsObject::of(record.conflicts());
        let deletes = record.deletes().iter().map(DeleteObject::from).collect();
        Self { deletes, conflicts, token: Some(BASE64.encode(token)), ..Self::exported(key, record) }
    }

    /// The read of a key that does not exist.
    pub(crate) fn absent(key: &[u8], context: Option<&SealedContext>, token: &[u8]) -> Self {
        let context = context.map(|context| BASE64.encode(context.as_bytes()));
        Self { context, token: Some(BASE64.encode(token)), ..Self::of(key, &[]) }
    }

    /// A record in the form of an export.
    pub(crate) fn exported(key: &[u8], record: &Record) -> Self {
        let context = record.context().map(|context| BASE64.encode(context.as_bytes()));
        Self { context, ..Self::of(key, record.siblings()) }
    }

    /// The same for a record of a backup.
    pub(crate) fn exported_view(key: &[u8], view: &polyarch_model::api::RecordView) -> Self {
        let context = view.context.as_ref().map(|context| BASE64.encode(context.as_bytes()));
        Self { context, ..Self::of(key, &view.siblings) }
    }

    /// Adds the parts of a document that its read has omitted.
    pub(crate) fn with_remnants(self, remnants: &[Remnant]) -> Self {
        Self { remnants: remnants.iter().map(RemnantObject::from).collect(), ..self }
    }

    /// Adds a deadline to each sibling.
    pub(crate) fn with_deadlines(mut self, deadlines_ms: impl IntoIterator<Item = Option<u64>>) -> Self {
        for (sibling, deadline_ms) in self.siblings.iter_mut().zip(deadlines_ms) {
            sibling.deadline_ms = deadline_ms;
        }
        self
    }

    fn of(key: &[u8], siblings: &[SiblingView]) -> Self {
        let siblings =
            siblings.iter().map(|one| TimedSiblingObject { sibling: one.into(), deadline_ms: None }).collect();
        Self {
            key: Key::of(key),
            siblings,
            deletes: Vec::new(),
            context: None,
            conflicts: ConflictsObject::default(),
            remnants: Vec::new(),
            token: None,
        }
    }
}

/// `explain`: how a key's value results from its writes.
#[derive(Debug, Serialize)]
pub(crate) struct ExplanationObject {
    kind: &'static str,
    fields: Vec<ExplainedFieldObject>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) authors: BTreeMap<String, String>,
    token: String,
}

impl ExplanationObject {
    pub(crate) fn new(explanation: &Explanation, is_redis: bool, token: &[u8]) -> Self {
        let fields = explanation.fields.iter().map(ExplainedFieldObject::from).collect();
        let kind = if is_redis { "redis" } else { explanation.kind.as_str() };
        Self { kind, fields, authors: BTreeMap::new(), token: BASE64.encode(token) }
    }
}

/// `put`, `delete`, `batch`, `keyspace create`: `{"gtid", "hlc", "token"}`; both null when there was nothing to do.
#[derive(Debug, Serialize)]
pub(crate) struct WrittenObject {
    gtid: Option<String>,
    hlc: Option<String>,
    token: String,
}

impl From<&Written> for WrittenObject {
    fn from(written: &Written) -> Self {
        Self {
            gtid: written.dot.map(|dot| dot.to_string()),
            hlc: written.hlc.map(|hlc| hlc.to_string()),
            token: BASE64.encode(&written.token),
        }
    }
}

/// Each line of `keyspace list`: `{"name", "kind", "id", "by_name", "certified"}`.
#[derive(Debug, Serialize)]
pub(crate) struct KeyspaceObject<'a> {
    name: &'a str,
    kind: &'static str,
    id: String,
    /// Whether the name resolves to this keyspace. If not, another keyspace has the name, and this one is addressed by
    /// its id.
    by_name: bool,
    /// `None` if the client is not permitted to know.
    certified: Option<bool>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    strict: bool,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    required: &'a [String],
}

impl<'a> KeyspaceObject<'a> {
    pub(crate) fn new(view: &'a KeyspaceView, certified: Option<bool>, strict: bool, required: &'a [String]) -> Self {
        Self {
            name: &view.name,
            kind: view.kind_name(),
            id: view.id.to_string(),
            by_name: view.by_name,
            certified,
            strict,
            required,
        }
    }
}

/// The element that a record stores, as `/NAME`.
pub(crate) fn element_path(key: &RecordKey) -> Option<String> {
    let (of, element) = Place::parse(key.key()).filter(|_| key.keyspace().is_redis())?.element?;
    Some(of.path_of(element).as_str().to_owned())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use polyarch_client::{Dot, Hlc, Origin};

    use super::*;
    use crate::{ImportRecord, ImportValue};

    fn sibling(value: &[u8]) -> SiblingView {
        let dot = Dot::new(Origin::new(3, 0x9f2c_01ab), 42);
        SiblingView { dot, hlc: Hlc::new(1_764_950_400_000, 3), value: Bytes::copy_from_slice(value) }
    }

    fn json(object: &impl Serialize) -> String {
        serde_json::to_string(object).unwrap()
    }

    #[test]
    fn a_record_has_its_documented_shape() {
        let (context, token) = (Some("Y3R4".to_owned()), Some("dG9r".to_owned()));
        let record = RecordObject { context, token, ..RecordObject::of(b"k", &[sibling(b"v"), sibling(b"\xff")]) };
        assert_eq!(
            json(&record),
            r#"{"key":"k","siblings":[{"value":"v","gtid":"3-9f2c01ab:42","hlc":"1764950400000.3","server_id":3},"#
                .to_owned()
                + r#"{"value_base64":"/w==","gtid":"3-9f2c01ab:42","hlc":"1764950400000.3","server_id":3}],"#
                + r#""context":"Y3R4","token":"dG9r"}"#
        );
    }

    #[test]
    fn a_key_that_is_not_there_has_a_context_and_no_siblings() {
        let context = SealedContext::from_bytes(b"ctx".to_vec());
        assert_eq!(
            json(&RecordObject::absent(b"\xfe", Some(&context), b"t")),
            r#"{"key_base64":"/g==","siblings":[],"context":"Y3R4","token":"dA=="}"#
        );
    }

    #[test]
    fn what_export_writes_import_reads() {
        let context = Some(BASE64.encode([7; 32]));
        let line = json(&RecordObject { context, ..RecordObject::of(b"\xfe", &[sibling(b"v"), sibling(b"\xff")]) });
        let value = |value: &'static [u8]| {
            let SiblingView { dot, hlc, .. } = sibling(value);
            ImportValue { value: value.into(), gtid: Some(dot), hlc: Some(hlc) }
        };
        let context = Some(polyarch_client::SealedContext::from_bytes(vec![7; 32]));
        let expected = ImportRecord { key: b"\xfe"[..].into(), values: vec![value(b"v"), value(b"\xff")], context };
        assert_eq!(ImportRecord::parse(line.as_bytes()), Ok(expected));
    }

    #[test]
    fn what_get_prints_import_reads_too() {
        let line = json(&RecordObject { token: Some(String::new()), ..RecordObject::of(b"k", &[sibling(b"v")]) });
        let record = ImportRecord::parse(line.as_bytes()).unwrap();
        assert_eq!((record.values[0].value.as_ref(), record.context), (&b"v"[..], None));
    }
}

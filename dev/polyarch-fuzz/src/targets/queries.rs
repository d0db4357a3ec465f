//! The conditions and the cursors of queries.

use polyarch_crdt::document::{self, latest};
use polyarch_crdt::query::{Condition, Document, Filter, Operator, key_len, order_key};
use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, Record, Sibling};
use serde_json::Value;

const OPERATORS: [Operator; 14] = [
    Operator::Equal,
    Operator::NotEqual,
    Operator::Less,
    Operator::AtMost,
    Operator::Greater,
    Operator::AtLeast,
    Operator::OneOf,
    Operator::StartsWith,
    Operator::Exists,
    Operator::Absent,
    Operator::NoneOf,
    Operator::Contains,
    Operator::AnyOf,
    Operator::Element,
];

/// The lines of an input are a document, a path and a value. Each operator gives the same result whether the document is
/// stored by its leaves or as one value, and the operators agree with each other.
pub fn conditions(data: &[u8]) {
    let lines: Vec<&str> = str::from_utf8(data).unwrap_or_default().lines().collect();
    let [stored, path, value] = lines[..] else { return };
    let parse = |text: &str| document::parse(text.as_bytes());
    let (Ok(stored), Ok(value)) = (parse(stored), parse(value)) else { return };
    let Ok(leaves) = document::leaves(&stored) else { return };
    let records = [record_of(leaves), record_of([(FieldPath::opaque(), &stored)])];
    let [equal, not_equal, less, at_most, greater, at_least, one_of, _, exists, absent, none_of, ..] =
        OPERATORS.map(|operator| {
            let text = (!matches!(operator, Operator::Exists | Operator::Absent)).then(|| document::text(&value));
            let Ok(filter) = Filter::new(&[Condition::of_text(path, operator, text)]) else { return false };
            let [by_leaves, whole] =
                records.each_ref().map(|kept| filter.matches(Document { kept, merge: &|_, all| latest(all) }));
            assert_eq!(by_leaves, whole, "{operator:?}");
            let (implied, is_exact) = filter.implied();
            let is_candidate = implied.matches(Document { kept: &records[0], merge: &|_, all| latest(all) });
            assert!(is_candidate == whole || (is_candidate && !is_exact), "{operator:?}");
            whole
        });
    assert_eq!([at_most, at_least, exists], [less || equal, greater || equal, equal || not_equal]);
    assert!(!(exists && absent));
    assert!(!(one_of && none_of));
    let key = order_key(&value);
    assert_eq!(key_len(&key.repeat(2)), key.len());
}

fn record_of<'a>(fields: impl IntoIterator<Item = (FieldPath, &'a Value)>) -> Record {
    let mut record = Record::default();
    for (path, value) in fields {
        let sibling =
            Sibling { dot: Dot::new(Origin::new(1, 1), 1), hlc: Hlc::new(1, 0), value: document::text(value) };
        record.add_siblings(&path, [sibling]);
    }
    record
}

/// A client can forge a cursor with a valid checksum. The node rejects it, or continues with a cursor that it accepts.
pub fn query_cursors(data: &[u8]) {
    if let Some(next) = polyarch_node::advance_forged_cursor(data) {
        assert!(polyarch_node::advance_forged_cursor(&next).is_some());
    }
}

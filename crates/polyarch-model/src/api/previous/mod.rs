//! The layouts of release 0.9.0: client protocol 7, forwarded calls below level 10, and their receipts.
//!
//! They differ from the current layouts in three ways:
//!
//! - [`requests`] and [`responses`] have other enums at the top.
//! - Structs do not have the fields in [`ADDED_FIELDS`].
//! - Errors have a text instead of a cause; see [`refusals`].
//!
//! All other types have the same bytes in both, so their variants are appended only.
//!
//! **Architecture Invariant:** no other module names a type of this one. The next release replaces it.

mod reader;
pub(super) mod refusals;
pub(super) mod requests;
pub(super) mod responses;
mod writer;

pub(super) use reader::take_from_bytes;
pub(super) use writer::encode;

use crate::codec::CodecError;

/// The fields that each struct or struct variant has gained since the previous release. The default of each is encoded
/// as zeros: `None`, `false`, 0 or an empty list.
const ADDED_FIELDS: &[(&str, &[&str])] = &[
    ("Commit", &["names_edits", "is_update"]),
    ("CoordinationView", &["eviction"]),
    ("FinishUpgrade", &["without"]),
    ("Forbidden", &["placement"]),
    ("IdRequest", &["allows_random"]),
    ("KeyChange", &["current"]),
    ("KeyspaceSchema", &["is_strict"]),
    ("Query", &["options", "report"]),
    ("QueryPage", &["warnings", "rows"]),
    ("RecordRead", &["remnants", "deletes", "early_deadlines"]),
    ("ScanRequest", &["is_reverse", "is_stale"]),
    ("SiteReport", &["level_max", "postpones_upgrades"]),
    ("StatePage", &["order", "position"]),
    ("StateRequest", &["conditions", "options", "position", "is_in_parts"]),
    ("StatusView", &["write_stop"]),
    ("UserView", &["groups"]),
];

/// The enums that were a text. Their first variant is `Other(String)`.
const CAUSES: &[&str] = &[
    "ContentsError",
    "IdempotencyError",
    "MemberObstacle",
    "OwnerError",
    "RedisWatchError",
    "RequestError",
    "RuleError",
    "SupersedeError",
];

fn added_fields(name: &str) -> &'static [&'static str] {
    ADDED_FIELDS.iter().find(|(known, _)| *known == name).map_or(&[], |(_, fields)| fields)
}

/// The message after the kind and the version of a frame.
fn decode_body<'a, T: serde::Deserialize<'a>>(body: &'a [u8]) -> Result<T, CodecError> {
    match take_from_bytes(body) {
        Some((message, [])) => Ok(message),
        _ => Err(CodecError::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::api::ScanRequest;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Shape {
        Unit,
        Newtype(Option<i64>),
        Tuple(char, f64, [u8; 2]),
        Struct { map: BTreeMap<String, u128>, bytes: Bytes },
    }

    #[test]
    fn a_type_that_has_not_changed_is_encoded_as_in_postcard() {
        let map = [("k".to_owned(), u128::MAX)].into();
        let shapes = vec![
            Shape::Unit,
            Shape::Newtype(None),
            Shape::Newtype(Some(-300)),
            Shape::Tuple('é', 0.5, [1, 200]),
            Shape::Struct { map, bytes: "b".into() },
        ];
        let bytes = postcard::to_vec(&shapes).unwrap();
        assert_eq!(encode(&[], &shapes).bytes, bytes);
        assert_eq!(decode_body(&bytes), Ok(shapes));
        for len in 0..bytes.len() {
            assert_eq!(decode_body::<Vec<Shape>>(&bytes[..len]), Err(CodecError::Malformed));
        }
    }

    #[test]
    fn an_added_field_is_omitted_and_its_loss_is_reported() {
        let scan = ScanRequest { keyspace: "k".to_owned(), limit: 7, ..ScanRequest::default() };
        let plain = encode(&[], &scan);
        assert_eq!((&plain.bytes[..], plain.is_complete), (&b"\x01k\0\0\x07"[..], true));
        assert_eq!(decode_body(&plain.bytes), Ok(scan.clone()));

        let stale = encode(&[], &ScanRequest { is_stale: true, ..scan });
        assert_eq!((stale.bytes, stale.is_complete), (plain.bytes, false));
    }
}

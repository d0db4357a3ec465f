//! The cell `~base` of an exported row, from which an import learns which cells were edited.
//!
//! It is `b`, a hash of the keyspace, the timestamp of the record's latest write, hashes of the path and of the value of
//! each field, and a checksum that includes the key. A hash does not depend on the order of the columns, or on the spelling of a number.

use std::collections::BTreeMap;

use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use base64::{Engine as _, alphabet};
use polyarch_client::{Client, KeyspaceKind, KeyspaceView};
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::{Hlc, document};
use serde_json::Value;

use super::cell::is_short_decimal;

/// No JSON Pointer has this name.
pub(crate) const BASE_COLUMN: &str = "~base";
/// A spreadsheet keeps a cell that begins with a letter as text.
const LETTER: char = 'b';
/// It has no `_`, because `_x2_` is an escape in the files of Excel.
const ENCODING: GeneralPurpose = GeneralPurpose::new(&alphabet::BCRYPT, NO_PAD);
const PATH_BYTES: usize = 3;
const VALUE_BYTES: usize = 6;
const CHECKSUM_BYTES: usize = 6;

/// The keyspace from which a table was exported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin([u8; 3]);

impl Origin {
    /// `None` for a kind whose keys cannot be edited on a condition.
    pub fn of(client: &Client, view: &KeyspaceView) -> Option<Self> {
        let placement = client.placement_name().map(ToString::to_string).unwrap_or_default();
        let is_editable = matches!(view.kind, KeyspaceKind::Doc | KeyspaceKind::Lww | KeyspaceKind::Mv);
        let names = [client.cluster(), &placement, &view.id.to_string()];
        (is_editable && !view.id.is_redis()).then(|| Self(hash(&names.map(str::as_bytes))))
    }

    #[cfg(test)]
    pub(crate) const TEST: Self = Self([1, 2, 3]);

    fn prefix(self) -> String {
        format!("{LETTER}{}", ENCODING.encode(self.0))
    }

    /// Whether a cell, which may be damaged, is from an export of this keyspace.
    pub(crate) fn has_written(self, cell: &str) -> bool {
        cell.starts_with(&self.prefix())
    }
}

/// The fields that a key had when it was exported.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Base {
    key: Vec<u8>,
    /// The timestamp of its latest write. A field with a later one has changed, even if its value is the same again.
    pub(crate) written: Hlc,
    /// A value can have two spellings, and paths can have the same hash.
    fields: BTreeMap<[u8; PATH_BYTES], Vec<[u8; VALUE_BYTES]>>,
}

impl Base {
    pub(crate) fn cell(origin: Origin, key: &[u8], written: Hlc, fields: &BTreeMap<String, &Value>) -> String {
        let mut bytes = (written.millis() << 16 | u64::from(written.counter())).to_be_bytes().to_vec();
        for (path, value) in fields {
            for spelling in std::iter::once(*value).chain(&without_zeros(value)) {
                bytes.extend(hash::<PATH_BYTES>(&[path.as_bytes()]));
                bytes.extend(value_hash(key, path, spelling));
            }
        }
        bytes.extend(hash::<CHECKSUM_BYTES>(&[&origin.0, key, &bytes]));
        origin.prefix() + &ENCODING.encode(bytes)
    }

    /// `None` if the cell is damaged, or belongs to another key or keyspace.
    pub(crate) fn parse(origin: Origin, key: &[u8], cell: &str) -> Option<Self> {
        let bytes = ENCODING.decode(cell.strip_prefix(&origin.prefix())?).ok()?;
        let (body, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>()?;
        if *checksum != hash(&[&origin.0, key, body]) {
            return None;
        }
        let (written, body) = body.split_first_chunk()?;
        let written = u64::from_be_bytes(*written);
        let written = Hlc::new(written >> 16, written as u16);
        let mut fields: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for field in body.as_chunks::<{ PATH_BYTES + VALUE_BYTES }>().0 {
            fields.entry(*field.first_chunk()?).or_default().push(*field.last_chunk()?);
        }
        Some(Self { key: key.to_vec(), written, fields })
    }

    /// Whether a path had this value. `None` is an absent field.
    pub(crate) fn had(&self, path: &str, value: Option<&Value>) -> bool {
        match (self.fields.get(&hash(&[path.as_bytes()])), value) {
            (Some(hashes), Some(value)) => hashes.contains(&value_hash(&self.key, path, value)),
            (hashes, value) => hashes.is_none() && value.is_none(),
        }
    }
}

/// A spreadsheet saves the string 19.90 as 19.9.
fn without_zeros(value: &Value) -> Option<Value> {
    let text = value.as_str().filter(|text| is_short_decimal(text) && text.contains('.') && text.ends_with('0'))?;
    Some(text.trim_end_matches('0').trim_end_matches('.').into())
}

fn value_hash(key: &[u8], path: &str, value: &Value) -> [u8; VALUE_BYTES] {
    let plain = value.as_number().map(|number| Value::from(Decimal::of_json(number).to_json()));
    hash(&[key, path.as_bytes(), &document::text(plain.as_ref().unwrap_or(value))])
}

fn hash<const BYTES: usize>(parts: &[&[u8]]) -> [u8; BYTES] {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
    }
    *hasher.finalize().as_bytes().first_chunk().expect("a hash has 32 bytes")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::sheet::documents::fields;

    #[test]
    fn a_cell_is_valid_only_for_its_key_and_keyspace() {
        let cell = Base::cell(Origin::TEST, b"tea", Hlc::new(7, 1), &fields(&json!({"price": "19.90", "n": 5})));
        // Exported files outlive a release.
        assert_eq!(cell, "b.OGB.......F..Ftpkwo8IdHnVH4qH62bfdD7J/4qH9tCW2tafIxPZZLFOK");
        let base = Base::parse(Origin::TEST, b"tea", &cell).unwrap();
        assert_eq!(base.written, Hlc::new(7, 1));
        assert!(base.had("/price", Some(&json!("19.9"))) && base.had("/n", Some(&json!(5.0))) && base.had("/x", None));
        assert!(!base.had("/price", Some(&json!(19.9))) && !base.had("/n", None) && !base.had("/x", Some(&json!(5))));
        assert_eq!(Base::parse(Origin::TEST, b"mug", &cell), None);
        assert_eq!(Base::parse(Origin([0; 3]), b"tea", &cell), None);
        assert_eq!(Base::parse(Origin::TEST, b"tea", &cell[..cell.len() - 12]), None);
    }
}

//! The entries of a history, and their keys.

use bytes::Bytes;
use jiff::Timestamp;
use polyarch_crdt::controls::PathChange;
use polyarch_crdt::{Dot, Hlc};
use serde::{Deserialize, Deserializer, Serialize};

/// One write of one document. It is stored as JSON, whose members are in the order of their names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HistoryEntry {
    /// The name of the login.
    pub by: String,
    /// The changed paths, in the order in which they apply.
    pub changes: Vec<PathChange>,
    /// The new deadline, if the write has changed it. `Some(None)` is its removal.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub expires: Option<Option<String>>,
    /// The GTID of the write.
    pub gtid: String,
    /// The key of the document. Only the entry's own key has bytes that are not UTF-8.
    pub key: String,
    /// The kind of the write.
    pub kind: EntryKind,
    /// The server that ran the write.
    pub node: u32,
    /// The number of changes that are left out, because the entry would be too large.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omitted: Option<u64>,
    /// The timestamp of the write, in RFC 3339.
    pub time: String,
}

/// The kind of a write in a history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum EntryKind {
    /// A creation or a change of values.
    #[default]
    Write,
    /// A delete.
    Delete,
    /// A change of only the deadline.
    Deadline,
    /// The resolution of a conflict.
    Resolution,
    /// The conversion to declared forms.
    Conversion,
    /// A write of `polyarch undo`.
    Undo,
}

impl EntryKind {
    /// Its name in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Delete => "delete",
            Self::Deadline => "deadline",
            Self::Resolution => "resolution",
            Self::Conversion => "conversion",
            Self::Undo => "undo",
        }
    }
}

impl HistoryEntry {
    /// The most bytes that the key of an entry adds to that of its document.
    pub const SUFFIX_BYTES_MAX: usize = 80;

    /// The key of a write's entry. The counter of the timestamp orders the writes of one millisecond.
    ///
    /// If the writer had an entry of the document with a later key, as with a clock that is behind, the new entry has a
    /// key after that one instead. Both kinds of key end with `-GTID`.
    pub fn key_of(document: &[u8], gtid: Dot, hlc: Hlc) -> Bytes {
        Self::key_of_texts(document, &Self::time_of(hlc.millis()), hlc.counter(), &gtid.to_string())
    }

    /// The same with the time and the GTID as text.
    pub fn key_of_texts(document: &[u8], time: &str, counter: u16, gtid: &str) -> Bytes {
        [document, b"@", time.as_bytes(), format!("-{counter:04x}-").as_bytes(), gtid.as_bytes()].concat().into()
    }

    /// A key directly after that of an entry: `KEY@TIME-COUNTER~NUMBER-GTID`, with that entry's time and counter. It stays
    /// before every later timestamp. `None` if `earlier` is not the key of an entry.
    pub fn key_after(earlier: &[u8], gtid: &str) -> Option<Bytes> {
        let timestamp_end = Self::document_of(earlier)?.len() + "@1970-01-01T00:00:00.000Z-0000".len();
        let (start, rest) = earlier.split_at_checked(timestamp_end)?;
        let number = match rest.strip_prefix(b"~") {
            Some(rest) => u32::from_str_radix(str::from_utf8(rest.get(..8)?).ok()?, 16).ok()?,
            None => 0,
        };
        Some([start, format!("~{:08x}-{gtid}", number.saturating_add(1)).as_bytes()].concat().into())
    }

    /// The key of the document, given that of an entry.
    pub fn document_of(key: &[u8]) -> Option<&[u8]> {
        Some(&key[..key.iter().rposition(|byte| *byte == b'@')?])
    }

    /// Whether a prefix selects only entries of documents that have it. `ada@` also selects those of `ada`.
    pub fn is_prefix_of_documents(prefix: &[u8]) -> bool {
        let Some(document) = Self::document_of(prefix) else { return true };
        let mut rest = prefix[document.len() + 1..].iter().zip(b"0000-00-00T");
        !rest.all(|(byte, form)| byte == form || (byte.is_ascii_digit() && *form == b'0'))
    }

    /// The opposite of [`HistoryEntry::time_of`].
    pub fn unix_ms_of(time: &str) -> Option<u64> {
        u64::try_from(time.parse::<Timestamp>().ok()?.as_millisecond()).ok()
    }

    /// A time as entries have it.
    pub fn time_of(unix_ms: u64) -> String {
        let time = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        format!("{:.3}", time.unwrap_or(Timestamp::MAX))
    }
}

fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::Origin;

    use super::*;

    #[test]
    fn the_keys_of_a_document_are_in_the_order_of_its_writes() {
        let key =
            |seq, counter| HistoryEntry::key_of(b"a@b", Dot::new(Origin::new(1, 7), seq), Hlc::new(1_000, counter));
        assert_eq!(key(9, 0), "a@b@1970-01-01T00:00:01.000Z-0000-1-00000007:9");
        assert!(key(9, 15) < key(10, 16));
        assert_eq!(HistoryEntry::document_of(&key(9, 0)), Some(&b"a@b"[..]));
        let last = Dot::new(Origin::new(u32::MAX, u32::MAX), u64::MAX);
        assert!(HistoryEntry::key_of(b"", last, Hlc::new((1 << 48) - 1, 0)).len() <= HistoryEntry::SUFFIX_BYTES_MAX);
    }

    #[test]
    fn a_prefix_must_end_before_the_time() {
        let prefixes = ["", "north/", "ada@example.com/", "ada@163.com/", "ada@", "ada@2027-"];
        let expected = [true, true, true, true, false, false];
        assert_eq!(prefixes.map(|prefix| HistoryEntry::is_prefix_of_documents(prefix.as_bytes())), expected);
    }
}

//! The reader for the output of `consul kv export`, and of Consul's `/v1/kv/?recurse`.

use bytes::Bytes;
use polyarch_model::text::plural;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::source::Sink;
use crate::error::InputError;
use crate::json::input::{Content, Entry, checked_key, from_base64};
use crate::json::scanner::Piece;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Pair {
    #[serde(alias = "Key")]
    key: String,
    #[serde(alias = "Flags")]
    flags: u64,
    /// Base64, or null if the value is empty.
    #[serde(alias = "Value", deserialize_with = "Option::deserialize")]
    value: Option<String>,
    #[serde(rename = "namespace", alias = "Namespace")]
    _namespace: Option<IgnoredAny>,
    #[serde(rename = "partition", alias = "Partition")]
    _partition: Option<IgnoredAny>,
    #[serde(rename = "CreateIndex")]
    _create_index: Option<IgnoredAny>,
    #[serde(rename = "ModifyIndex")]
    _modify_index: Option<IgnoredAny>,
    #[serde(rename = "LockIndex")]
    _lock_index: Option<IgnoredAny>,
    #[serde(rename = "Session")]
    _session: Option<IgnoredAny>,
}

/// Converts the pairs of an export, and counts what it omits.
#[derive(Default)]
pub(super) struct ConsulReader {
    folders: u64,
    with_flags: u64,
}

impl ConsulReader {
    /// Whether an object has exactly the fields of a Consul pair.
    pub(super) fn recognizes(piece: &Piece) -> bool {
        piece.parse::<Pair>().is_ok()
    }

    pub(super) fn new(sink: &mut impl Sink) -> Self {
        sink.note("reading a Consul export, whose values are Base64".to_owned());
        Self::default()
    }

    pub(super) fn read(&mut self, piece: &Piece, sink: &mut impl Sink) -> Result<(), InputError> {
        let Pair { key, flags, value, .. } = piece.parse()?;
        let value = value.map_or(Ok(Bytes::new()), |text| from_base64("value", &text)).map_err(|cause| {
            piece.error(cause).hint("if this is not a Consul export, use --key-field key --value-field value")
        })?;
        if key.ends_with('/') && value.is_empty() {
            self.folders += 1;
            return Ok(());
        }
        self.with_flags += u64::from(flags != 0);
        let key = checked_key(Content::Text(key.into())).map_err(|cause| piece.error(cause))?;
        sink.record(piece.line, Entry::new(key, Content::Text(value)))
    }

    pub(super) fn finish(self, sink: &mut impl Sink) {
        if self.folders > 0 {
            sink.note(format!("skipped {} without a value", plural(self.folders, "folder")));
        }
        if self.with_flags > 0 {
            sink.note(format!("the flags of {} are not imported", plural(self.with_flags, "key")));
        }
    }
}

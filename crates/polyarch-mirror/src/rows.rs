//! Documents as the values of columns.

use std::borrow::Cow;

use polyarch_client::{OpenConflict, Record};
use serde_json::Value;

/// An entry of a PostgreSQL index has at most 2,704 bytes.
const KEY_BYTES_MAX: usize = 2_000;
/// As in the text of a `bytea`.
const ESCAPE: &str = "\\x";

/// One array for each column, so that one statement writes any number of rows.
#[derive(Default)]
pub(crate) struct Rows<'a> {
    pub(crate) keys: Vec<Cow<'a, str>>,
    pub(crate) documents: Vec<Cow<'a, str>>,
    pub(crate) conflicts: Vec<Option<String>>,
    pub(crate) raw: Vec<Option<String>>,
    pub(crate) long_keys: Vec<Option<&'a [u8]>>,
}

impl<'a> Rows<'a> {
    pub(crate) fn push(&mut self, key: &'a [u8], record: &'a Record) {
        let text = key_text(key);
        self.long_keys.push(text.starts_with("\\x#").then_some(key));
        self.keys.push(text);
        let document = String::from_utf8_lossy(&record.siblings()[0].value);
        let conflicts = conflicts_json(record.conflicts());
        let conflicts_text = conflicts.as_deref().unwrap_or("null");
        let document_fits = fits_jsonb(&document);
        let conflicts_fit = fits_jsonb(conflicts_text);
        let is_raw = !document_fits || !conflicts_fit;
        self.raw.push(is_raw.then(|| format!(r#"{{"doc":{document},"conflicts":{conflicts_text}}}"#)));
        self.documents.push(if document_fits { document } else { replace_nulls(&document).into() });
        self.conflicts.push(conflicts.as_deref().map(replace_nulls));
    }
}

/// Different keys have different texts.
pub(crate) fn key_text(key: &[u8]) -> Cow<'_, str> {
    match str::from_utf8(key) {
        Ok(text) if key.len() <= KEY_BYTES_MAX && !text.contains('\0') && !text.starts_with(ESCAPE) => text.into(),
        _ if key.len() <= KEY_BYTES_MAX / 2 => {
            let digits: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("{ESCAPE}{digits}").into()
        }
        _ => format!("{ESCAPE}#{}", blake3::hash(key)).into(),
    }
}

/// The concurrent values by their path.
pub(crate) fn conflicts_json(conflicts: &[OpenConflict]) -> Option<String> {
    let member = |conflict: &OpenConflict| {
        let values: Vec<_> = conflict.siblings.iter().map(|sibling| String::from_utf8_lossy(&sibling.value)).collect();
        format!("{}:[{}]", Value::from(conflict.path.as_str()), values.join(","))
    };
    let members: Vec<_> = conflicts.iter().map(member).collect();
    (!members.is_empty()).then(|| format!("{{{}}}", members.join(",")))
}

/// Nodes return no lone surrogates and no numbers beyond PostgreSQL's range, so only U+0000 remains.
fn fits_jsonb(json: &str) -> bool {
    !json.contains('\\') || !json.split(r"\\").any(|part| part.contains(r"\u0000"))
}

/// Replaces U+0000 with U+FFFD, so that reports still have the document.
fn replace_nulls(json: &str) -> String {
    let parts: Vec<_> = json.split(r"\\").map(|part| part.replace(r"\u0000", r"\ufffd")).collect();
    parts.join(r"\\")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_real_null_character_does_not_fit() {
        for text in ["a", "\0", "\\u0000", "\\\0", "\\\\u0000", "\"\0"] {
            assert_eq!(fits_jsonb(&Value::from(text).to_string()), !text.contains('\0'), "{text:?}");
            let replaced: String = serde_json::from_str(&replace_nulls(&Value::from(text).to_string())).unwrap();
            assert_eq!(replaced, text.replace('\0', "\u{fffd}"));
        }
    }

    #[test]
    fn no_key_has_the_text_of_an_escaped_one() {
        assert_eq!(key_text("é\\'".as_bytes()), "é\\'");
        assert_eq!(key_text(b"a\0\xff"), "\\x6100ff");
        for key in [&b"\xff"[..], &[b'a'; 3_000], &[0; 1_000], &[0; 1_001]] {
            let text = key_text(key);
            assert!(text.len() <= KEY_BYTES_MAX + ESCAPE.len());
            assert_ne!(key_text(text.as_bytes()), text);
        }
    }
}

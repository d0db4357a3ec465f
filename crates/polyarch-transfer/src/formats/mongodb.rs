//! The wrappers of MongoDB's Extended JSON, such as `{"$numberInt": "2"}`. The canonical and the relaxed output of
//! `mongoexport` give the same keys and values.

use bytes::Bytes;
use jiff::SignedDuration;
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use polyarch_client::Uuid;
use polyarch_crdt::document::{self, Declarations, DocumentError, FIELD_BYTES_MAX, member_path};
use polyarch_model::limits::Limits;
use serde::Deserialize;
use serde_json::Value;

use super::table::cells::{Typing, exact_number};
use crate::json::input::{Content, InputRecord, from_base64};
use crate::text::quoted;

#[derive(Deserialize)]
enum Wrapper {
    #[serde(rename = "$numberInt", alias = "$numberLong", alias = "$numberDouble", alias = "$numberDecimal")]
    Number(String),
    #[serde(rename = "$oid", alias = "$uuid", alias = "$symbol")]
    Text(String),
    #[serde(rename = "$date")]
    Date(Date),
    #[serde(rename = "$binary")]
    Binary {
        base64: String,
        #[serde(rename = "subType")]
        subtype: String,
    },
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Date {
    Relaxed(String),
    /// Unix milliseconds, from `mongoexport` before version 2.6.
    Legacy(i64),
    Canonical {
        #[serde(rename = "$numberLong")]
        unix_ms: String,
    },
}

/// Unwraps the values of documents that have or may infer a type, and checks the declared types.
pub(crate) struct Unwrapper {
    typing: Typing,
    has_noted: bool,
}

impl Unwrapper {
    pub(crate) fn new(typing: Typing) -> Self {
        Self { typing, has_noted: false }
    }

    /// Returns a note for the first wrapper or exported misfit that stays. The wrappers in a record of `polyarch export`,
    /// which is not plain, are data.
    pub(crate) fn apply(&mut self, record: &mut InputRecord, is_plain: bool) -> Result<Option<String>, DocumentError> {
        let (Some(declarations), [only]) = (&self.typing.declarations, &mut record.values[..]) else { return Ok(None) };
        let has_wrappers = is_plain && only.value.windows(3).any(|bytes| bytes == b"{\"$");
        if only.value.len() > Limits::default().value_bytes_max || (!has_wrappers && declarations.types.is_empty()) {
            return Ok(None);
        }
        let mut value = document::read(&only.value);
        let mut kept = None;
        if has_wrappers {
            self.unwrap(declarations, "", &mut value, &mut kept);
            only.value = document::text(&value);
        }
        if let Err(error) = declarations.types.check("", &value) {
            if only.gtid.is_none() {
                return Err(error);
            }
            let note = || {
                format!("key {}: {error}. The role admin imports such exported values as they are", quoted(&record.key))
            };
            return Ok((!std::mem::replace(&mut self.has_noted, true)).then(note));
        }
        let Some(path) = kept.filter(|_| !std::mem::replace(&mut self.has_noted, true)) else { return Ok(None) };
        let remedy = if self.typing.infers {
            "it has no plain form"
        } else {
            "import the file again with --replace --infer-types"
        };
        Ok(Some(format!(
            "{} has MongoDB's Extended JSON, which stays an object that queries cannot compare; {remedy}",
            quoted(path)
        )))
    }

    /// `kept` receives the path of a wrapper that stays.
    fn unwrap(&self, declarations: &Declarations, path: &str, value: &mut Value, kept: &mut Option<String>) {
        let declared = declarations.type_of(path);
        if let Some(wrapper) = value.is_object().then(|| Wrapper::deserialize(&*value).ok()).flatten() {
            let plain = match wrapper {
                Wrapper::Number(text) if declared.is_none_or(|declared| declared.is_numeric()) => exact_number(&text),
                Wrapper::Number(text) | Wrapper::Text(text) => Some(text.into()),
                Wrapper::Date(date) => date_text(date).map(Value::from),
                Wrapper::Binary { .. } => return,
            };
            match plain.filter(|_| self.typing.infers || declared.is_some()) {
                Some(plain) => *value = plain,
                // An id is usually the key, and no query needs it.
                None if path == "/_id" => {}
                None => _ = kept.get_or_insert_with(|| path.to_owned()),
            }
            return;
        }
        match value {
            _ if path.len() > FIELD_BYTES_MAX => {}
            Value::Object(members) => {
                members
                    .iter_mut()
                    .for_each(|(name, member)| self.unwrap(declarations, &member_path(path, name), member, kept));
            }
            Value::Array(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    self.unwrap(declarations, &format!("{path}/{index}"), item, kept);
                }
            }
            _ => {}
        }
    }
}

/// Replaces a wrapper with the key that it stands for. Anything else stays as it is.
pub(crate) fn unwrapped_key(key: Content) -> Content {
    let text = match wrapper(&key) {
        Some(Wrapper::Number(text) | Wrapper::Text(text)) => Some(text.into()),
        Some(Wrapper::Date(date)) => date_text(date).map(Bytes::from),
        Some(Wrapper::Binary { base64, subtype }) => binary(&base64, &subtype),
        None => None,
    };
    text.map_or(key, Content::Text)
}

/// Replaces a wrapper with its number. Anything else stays as it is.
pub(crate) fn unwrapped_number(value: Content) -> Content {
    match wrapper(&value) {
        Some(Wrapper::Number(text)) => Content::Json(text.into()),
        _ => value,
    }
}

fn wrapper(content: &Content) -> Option<Wrapper> {
    match content {
        Content::Json(json) if json.starts_with(b"{") => serde_json::from_slice(json).ok(),
        _ => None,
    }
}

/// RFC 3339, in UTC. The range of `jiff::Timestamp` ends before 9999-12-31, which applications store for "never".
fn date_text(date: Date) -> Option<String> {
    const UNIX_EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
    let utc = match date {
        Date::Relaxed(text) => {
            let pieces = Pieces::parse(&text).ok()?;
            let offset = SignedDuration::from_secs(pieces.to_numeric_offset()?.seconds().into());
            DateTime::from_parts(pieces.date(), pieces.time()?).checked_sub(offset).ok()?
        }
        Date::Legacy(unix_ms) => UNIX_EPOCH.checked_add(SignedDuration::from_millis(unix_ms)).ok()?,
        Date::Canonical { unix_ms } => return date_text(Date::Legacy(unix_ms.parse().ok()?)),
    };
    (utc.year() >= 0).then(|| format!("{utc}Z"))
}

/// The text of a UUID, which has subtype 4, or else the bytes.
fn binary(base64: &str, subtype: &str) -> Option<Bytes> {
    let bytes = from_base64("$binary", base64).ok()?;
    match Uuid::from_slice(&bytes) {
        Ok(uuid) if matches!(subtype, "04" | "4") => Some(uuid.to_string().into()),
        _ => Some(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_in_a_year_of_four_digits_is_converted_to_utc() {
        for (json, expected) in [
            (r#""2020-01-01T00:30:00.500+01:00""#, Some("2019-12-31T23:30:00.5Z")),
            (r#""9999-12-31T23:59:59Z""#, Some("9999-12-31T23:59:59Z")),
            (r#""2020-01-01T00:00:00""#, None),
            (r#""2014-03-03T01:00:00.000+0100""#, Some("2014-03-03T00:00:00Z")),
            ("1393804800000", Some("2014-03-03T00:00:00Z")),
            (r#"{"$numberLong": "-1"}"#, Some("1969-12-31T23:59:59.999Z")),
            (r#"{"$numberLong": "253402300799999"}"#, Some("9999-12-31T23:59:59.999Z")),
            (r#"{"$numberLong": "253402300800000"}"#, None),
            (r#"{"$numberLong": "-62167219200001"}"#, None),
            (r#"{"$numberLong": "-9223372036854775808"}"#, None),
        ] {
            assert_eq!(date_text(serde_json::from_str(json).unwrap()).as_deref(), expected, "{json}");
        }
    }
}

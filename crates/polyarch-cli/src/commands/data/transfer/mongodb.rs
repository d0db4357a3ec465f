//! The wrappers of MongoDB's Extended JSON, such as `{"$numberInt": "2"}`. The canonical and the relaxed output of
//! `mongoexport` give the same key.

use bytes::Bytes;
use polyarch_client::Uuid;
use serde::Deserialize;
use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcOffset};

use crate::json::input::{Content, from_base64};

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
    Canonical {
        #[serde(rename = "$numberLong")]
        unix_ms: String,
    },
}

/// Replaces a wrapper with the key that it stands for. Anything else stays as it is.
pub(super) fn unwrapped_key(key: Content) -> Content {
    let text = match wrapper(&key) {
        Some(Wrapper::Number(text) | Wrapper::Text(text)) => Some(text.into()),
        Some(Wrapper::Date(date)) => date_text(date).map(Bytes::from),
        Some(Wrapper::Binary { base64, subtype }) => binary(&base64, &subtype),
        None => None,
    };
    text.map_or(key, Content::Text)
}

/// Replaces a wrapper with its number. Anything else stays as it is.
pub(super) fn unwrapped_number(value: Content) -> Content {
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

/// RFC 3339, in UTC.
fn date_text(date: Date) -> Option<String> {
    let time = match date {
        Date::Relaxed(text) => OffsetDateTime::parse(&text, &Rfc3339).ok()?,
        Date::Canonical { unix_ms } => {
            OffsetDateTime::from_unix_timestamp_nanos(i128::from(unix_ms.parse::<i64>().ok()?) * 1_000_000).ok()?
        }
    };
    time.checked_to_offset(UtcOffset::UTC)?.format(&Rfc3339).ok()
}

/// The text of a UUID, which has subtype 4, or else the bytes.
fn binary(base64: &str, subtype: &str) -> Option<Bytes> {
    let bytes = from_base64("$binary", base64).ok()?;
    match Uuid::from_slice(&bytes) {
        Ok(uuid) if matches!(subtype, "04" | "4") => Some(uuid.to_string().into()),
        _ => Some(bytes),
    }
}

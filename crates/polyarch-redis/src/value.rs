//! Replies, and their encodings: RESP for Redis clients, and postcard between members and for native clients.

use std::borrow::Cow;
use std::fmt::{Display, Write as _};

use bytes::{BufMut, Bytes, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{ChannelMessage, ErrorReply, Float};

/// The deepest nesting that is decoded.
const DEPTH_MAX: usize = 32;

/// The reply to a Redis command. Variants are appended only.
///
/// Clients' bytes appear only where their length is announced, or escaped in an error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub enum Value {
    /// A word such as `OK`.
    Status(Cow<'static, str>),
    /// The command failed and had no effect.
    Error(ErrorReply),
    /// A count, a length, a time, or 0 or 1.
    Integer(i64),
    /// A key, a value or an element.
    Bulk(Bytes),
    /// Text that `redis-cli` prints without quotes.
    Text(String),
    /// No value.
    Null,
    /// No array. It differs from [`Value::Null`] only in RESP2.
    NullArray,
    /// Values in order.
    Array(Vec<Value>),
    /// Distinct values.
    Set(Vec<Value>),
    /// Keys, each followed by its value.
    Map(Vec<Value>),
    /// A page of a scan.
    Page {
        /// Keys, members, or fields each followed by its value.
        items: Vec<Bytes>,
        /// The [position](crate::Invocation::set_position) of the next page, or `None` at the end.
        next: Option<Bytes>,
    },
    /// A score. It is a string in RESP2.
    Double(Float),
    /// Elements, each followed by its score or value. RESP3 has an array for each pair.
    Pairs(Vec<Value>),
    /// Keys, each followed by its value. It is a map in RESP3, and RESP2 has an array for each pair.
    Entries(Vec<Value>),
    /// A command that [may block](crate::Invocation::allow_blocking) has found nothing.
    Blocked {
        /// How long the client wants to wait, or 0 for no limit.
        timeout_ms: u64,
        /// The argument list for later attempts. It is empty if they are the same as this one.
        retry: Vec<Bytes>,
    },
    /// A reply on its way to the client's node, which [takes the messages](Value::take_messages) and sends them.
    Published {
        /// What the client receives.
        reply: Box<Value>,
        /// The messages that the command published.
        messages: Vec<ChannelMessage>,
    },
    /// The reply of a script that flushed its database, on its way to the client's node, which audits the flush. It is
    /// sent from upgrade level 5 on.
    Flushed {
        /// The reply without this report.
        reply: Box<Value>,
        /// The number of the database.
        database: u8,
    },
}

impl Value {
    /// Success, without a result.
    pub const OK: Self = Self::status("OK");

    /// A [`Value::Status`].
    pub const fn status(word: &'static str) -> Self {
        Self::Status(Cow::Borrowed(word))
    }

    /// A [`Value::Bulk`] with this text.
    pub fn bulk(text: impl Display) -> Self {
        Self::Bulk(text.to_string().into())
    }

    /// A [`Value::Map`] with these entries.
    pub fn map(entries: impl IntoIterator<Item = (&'static str, Self)>) -> Self {
        Self::Map(entries.into_iter().flat_map(|(key, value)| [Self::Bulk(key.into()), value]).collect())
    }

    /// Reduces a [`Value::Flushed`] to its reply, and returns its database.
    pub fn take_flush(&mut self) -> Option<u8> {
        let Self::Flushed { reply, database } = self else { return None };
        let database = *database;
        *self = std::mem::replace(&mut **reply, Self::Null);
        Some(database)
    }

    pub(crate) fn count(count: impl Into<usize>) -> Self {
        Self::Integer(count.into() as i64)
    }

    /// Decodes the postcard form. Returns `None` if it is malformed.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        take_value(&mut bytes, DEPTH_MAX).filter(|_| bytes.is_empty())
    }
}

impl From<Option<Bytes>> for Value {
    fn from(value: Option<Bytes>) -> Self {
        value.map_or(Self::Null, Self::Bulk)
    }
}

/// A derived decoder would follow any nesting until the stack overflows.
fn take_value(input: &mut &[u8], depth_max: usize) -> Option<Value> {
    let items = |input: &mut &[u8]| -> Option<Vec<Value>> {
        let depth_max = depth_max.checked_sub(1)?;
        (0..take::<u32>(input)?).map(|_| take_value(input, depth_max)).collect()
    };
    Some(match take::<u32>(input)? {
        0 => Value::Status(take::<String>(input).filter(|word| !word.contains(char::is_control))?.into()),
        1 => Value::Error(take(input)?),
        2 => Value::Integer(take(input)?),
        3 => Value::Bulk(take(input)?),
        4 => Value::Text(take(input)?),
        5 => Value::Null,
        6 => Value::NullArray,
        7 => Value::Array(items(input)?),
        8 => Value::Set(items(input)?),
        9 => Value::Map(items(input)?),
        10 => Value::Page { items: take(input)?, next: take(input)? },
        11 => Value::Double(take(input)?),
        12 => Value::Pairs(items(input)?),
        13 => Value::Entries(items(input)?),
        14 => Value::Blocked { timeout_ms: take(input)?, retry: take(input)? },
        15 => {
            Value::Published { reply: Box::new(take_value(input, depth_max.checked_sub(1)?)?), messages: take(input)? }
        }
        16 => Value::Flushed { reply: Box::new(take_value(input, depth_max.checked_sub(1)?)?), database: take(input)? },
        _ => return None,
    })
}

fn take<T: DeserializeOwned>(input: &mut &[u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes(input).ok()?;
    *input = rest;
    Some(value)
}

/// Appends a reply in RESP2 or RESP3. `cursor_of` returns the cursor that stands for the position of a scan.
pub fn encode_resp(value: &Value, is_resp3: bool, cursor_of: &dyn Fn(Bytes) -> u64, output: &mut BytesMut) {
    match value {
        Value::Status(text) => line(output, "+", text.as_bytes()),
        Value::Error(error) => line(output, "-", error.text().replace(char::is_control, " ").as_bytes()),
        Value::Integer(number) => header(output, ':', number),
        Value::Bulk(bytes) => string(output, '$', "", bytes),
        Value::Text(text) if is_resp3 => string(output, '=', "txt:", text.as_bytes()),
        Value::Text(text) => string(output, '$', "", text.as_bytes()),
        Value::Double(number) if is_resp3 => header(output, ',', number),
        Value::Double(number) => string(output, '$', "", number.to_string().as_bytes()),
        Value::Null | Value::NullArray | Value::Blocked { .. } if is_resp3 => line(output, "_", b""),
        Value::Null => line(output, "$", b"-1"),
        Value::NullArray | Value::Blocked { .. } => line(output, "*", b"-1"),
        Value::Pairs(items) | Value::Entries(items) if is_resp3 == matches!(value, Value::Pairs(_)) => {
            header(output, '*', items.len().div_ceil(2));
            for pair in items.chunks(2) {
                header(output, '*', pair.len());
                pair.iter().for_each(|item| encode_resp(item, is_resp3, cursor_of, output));
            }
        }
        Value::Array(items) | Value::Set(items) | Value::Map(items) | Value::Pairs(items) | Value::Entries(items) => {
            match value {
                Value::Set(_) if is_resp3 => header(output, '~', items.len()),
                Value::Map(_) | Value::Entries(_) if is_resp3 => header(output, '%', items.len() / 2),
                _ => header(output, '*', items.len()),
            }
            items.iter().for_each(|item| encode_resp(item, is_resp3, cursor_of, output));
        }
        Value::Published { reply, .. } | Value::Flushed { reply, .. } => {
            encode_resp(reply, is_resp3, cursor_of, output);
        }
        Value::Page { items, next } => {
            header(output, '*', 2);
            string(output, '$', "", next.clone().map_or(0, cursor_of).to_string().as_bytes());
            header(output, '*', items.len());
            items.iter().for_each(|item| string(output, '$', "", item));
        }
    }
}

fn header(output: &mut BytesMut, kind: char, number: impl Display) {
    write!(output, "{kind}{number}\r\n").expect("the buffer grows as needed");
}

fn line(output: &mut BytesMut, prefix: &str, bytes: &[u8]) {
    output.put_slice(prefix.as_bytes());
    output.put_slice(bytes);
    output.put_slice(b"\r\n");
}

fn string(output: &mut BytesMut, kind: char, prefix: &str, bytes: &[u8]) {
    header(output, kind, prefix.len() + bytes.len());
    line(output, prefix, bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(value: &Value) -> Vec<u8> {
        let mut bytes = Vec::new();
        polyarch_crdt::append_encoded(value, &mut bytes);
        bytes
    }

    #[test]
    fn every_kind_of_value_has_frozen_bytes_that_decode_to_it() {
        let value = Value::Array(vec![
            Value::OK,
            Value::Error(ErrorReply::fixed("E")),
            Value::Integer(-1),
            Value::bulk("b"),
            Value::Text("t".to_owned()),
            Value::Set(vec![Value::Null]),
            Value::Map(vec![Value::NullArray]),
            Value::Page { items: vec!["i".into()], next: Some("n".into()) },
        ]);
        let bytes =
            b"\x07\x08\x00\x02OK\x01\x01E\x02\x01\x03\x01b\x04\x01t\x08\x01\x05\x09\x01\x06\x0a\x01\x01i\x01\x01n";
        assert_eq!(encoded(&value), bytes);
        assert_eq!(Value::decode(bytes), Some(value));
        assert!((0..bytes.len()).all(|len| Value::decode(&bytes[..len]).is_none()));
    }

    #[test]
    fn deep_nesting_trailing_bytes_and_line_breaks_in_a_status_are_rejected() {
        assert_eq!(Value::decode(&b"\x07\x01".repeat(1_000_000)), None);
        assert_eq!(Value::decode(b"\x05\x05"), None);
        assert_eq!(Value::decode(&encoded(&Value::status("OK\r\n+OK"))), None);
    }
}

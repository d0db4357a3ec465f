//! The JSON objects that `batch` and `import` read, and the value of `--context`.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use polyarch_client::{Action, Check, Dot, FieldEdit, Hlc, SealedContext, Supersede};
use polyarch_crdt::document::sums;
use serde::de::{Error as _, IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use super::redis::RedisPage;
use super::scanner::{cause_of, compact};
use crate::text::{parse_duration, quoted};

/// The most elements or siblings in one record, which is also the most that `get` returns for a set.
const LIST_ITEMS_MAX: usize = 250_000;

/// A value in the input, before the kind of its keyspace gives it a meaning.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// A JSON string, a cell of a table, or decoded base64.
    Text(Bytes),
    /// A string in a map or in a plain object, which is never the text of a document.
    String(Bytes),
    /// Any other JSON value, as compact text.
    Json(Bytes),
}

impl Content {
    pub(crate) fn of(json: &RawValue) -> Result<Self, String> {
        match json.get().starts_with('"') {
            false if json.get() == "null" => {
                Err("null is not a value; remove it, or replace it with a string".to_owned())
            }
            true => Ok(Self::Text(parse::<String>(json.get().as_bytes())?.into())),
            false => Ok(Self::Json(compact(json.get()).into())),
        }
    }

    pub(crate) fn into_bytes(self) -> Bytes {
        match self {
            Self::Text(bytes) | Self::String(bytes) | Self::Json(bytes) => bytes,
        }
    }

    /// The elements for a set: those of an array, or else the value itself.
    pub(crate) fn into_elements(self) -> Result<Vec<Bytes>, String> {
        match self {
            Self::Json(json) if json.starts_with(b"[") => {
                let List(elements) = parse::<List<&RawValue>>(&json)?;
                elements.into_iter().map(|element| Self::of(element).map(Self::into_bytes)).collect()
            }
            other => Ok(vec![other.into_bytes()]),
        }
    }

    /// The value as an integer. JSON's `5.0` is one. The text `5.000` is not, because it means 5,000 in some locales.
    pub(crate) fn integer(&self) -> Result<i128, String> {
        let (Self::Text(bytes) | Self::String(bytes) | Self::Json(bytes)) = self;
        let text = str::from_utf8(bytes).unwrap_or_default().trim();
        let digits = match (self, text.split_once('.')) {
            (Self::Json(_), Some((whole, fraction))) if fraction.bytes().all(|digit| digit == b'0') => whole,
            _ => text,
        };
        digits.parse().map_err(|_| format!("{} is not an integer; write digits without separators", quoted(bytes)))
    }
}

/// An array of at most [`LIST_ITEMS_MAX`] items. A short item takes far more memory than text.
#[derive(Debug, Serialize)]
pub(super) struct List<T>(pub(super) Vec<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for List<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(ListVisitor(PhantomData))
    }
}

struct ListVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for ListVisitor<T> {
    type Value = List<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<List<T>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = sequence.next_element()? {
            if items.len() == LIST_ITEMS_MAX {
                return Err(A::Error::custom(format_args!("the array exceeds the limit of {LIST_ITEMS_MAX} elements")));
            }
            items.push(item);
        }
        Ok(List(items))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Operation {
    Put,
    Delete,
    Patch,
    Add,
    Remove,
    Increment,
    Check,
    Expire,
    Persist,
}

/// One change in the input of `batch`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `op`, `keyspace` and `key`")]
pub(crate) struct BatchLine<'a> {
    op: Operation,
    keyspace: String,
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    key_base64: Option<String>,
    #[serde(borrow, default, deserialize_with = "even_null")]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
    #[serde(borrow)]
    patch: Option<&'a RawValue>,
    #[serde(borrow)]
    elements: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "even_null")]
    amount: Option<&'a RawValue>,
    field: Option<String>,
    context: Option<String>,
    #[serde(default)]
    replace: bool,
    #[serde(default)]
    nothing_seen: bool,
    #[serde(default)]
    if_absent: bool,
    #[serde(default, deserialize_with = "present")]
    if_unchanged: Option<Option<String>>,
    #[serde(borrow, default, deserialize_with = "present")]
    if_value: Option<&'a RawValue>,
    if_value_base64: Option<String>,
    #[serde(borrow)]
    ttl: Option<&'a RawValue>,
}

/// Distinguishes `null` from a missing field, so that a null condition cannot make a write unconditional.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// The meaning of one line of a batch.
#[derive(Debug)]
#[non_exhaustive]
pub struct BatchStep {
    /// The keyspace's name or id.
    pub keyspace: String,
    /// The key, of at least one byte.
    pub key: Bytes,
    /// `None` if the line has only conditions or a deadline.
    pub action: Option<Action>,
    /// The values that the action replaces.
    pub supersede: Supersede,
    /// The conditions on the key.
    pub checks: Vec<Check>,
    pub(crate) deadline: Option<Deadline>,
}

/// The new deadline of a key.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Deadline {
    After(Duration),
    Never,
}

impl BatchLine<'_> {
    /// Whether this is a `put` of a JSON array.
    pub(crate) fn puts_array(&self) -> bool {
        self.op == Operation::Put && self.value.is_some_and(|value| value.get().starts_with('['))
    }

    pub(crate) fn into_step(mut self) -> Result<BatchStep, String> {
        // A null operand is missing, but does not select the default amount.
        let nulls = [&mut self.value, &mut self.amount].map(|field| field.take_if(|json| json.get() == "null"));
        self.check_fields()?;
        let (checks, deadline) = (self.checks()?, self.deadline()?);
        let key = key_of(self.key, self.key_base64)?;
        let supersede = match (supersede(self.context.as_deref(), self.nothing_seen)?, self.replace) {
            (supersede, false) => supersede,
            (Supersede::Held, true) => Supersede::all(),
            (_, true) => return Err("the record has both `replace` and a context or `nothing_seen`".to_owned()),
        };
        let operand = self.patch.or(self.elements).or(self.amount).or(self.value);
        let is_default = operand.is_none() && self.value_base64.is_none() && nulls.iter().all(Option::is_none);
        let content = |field| content_of(field, operand, self.value_base64);
        let action = match self.op {
            Operation::Put => Some(Action::Put(content("value")?.into_bytes())),
            Operation::Delete => Some(Action::Delete),
            Operation::Patch => Some(Action::Patch(content("patch")?.into_bytes())),
            Operation::Add => Some(Action::Add(content("elements")?.into_elements()?)),
            Operation::Remove => Some(Action::Remove(content("elements")?.into_elements()?)),
            Operation::Increment if let Some(field) = &self.field => {
                if !field.starts_with('/') {
                    return Err("`field` must be a JSON Pointer, such as /stock".to_owned());
                }
                let amount = if is_default { "1".into() } else { content("amount")?.into_bytes() };
                Some(Action::SetFields(vec![FieldEdit { path: sums::totals_field(field), put: Some(amount) }]))
            }
            Operation::Increment if is_default => Some(Action::Increment(1)),
            Operation::Increment => {
                let amount = content("amount")?.integer()?;
                Some(Action::Increment(amount.try_into().map_err(|_| format!("the amount {amount} exceeds 64 bits"))?))
            }
            Operation::Check if checks.is_empty() => {
                return Err("a check needs `if_absent`, `if_unchanged` or `if_value`".to_owned());
            }
            Operation::Check | Operation::Expire | Operation::Persist => None,
        };
        Ok(BatchStep { keyspace: self.keyspace, key, action, supersede, checks, deadline })
    }

    fn checks(&self) -> Result<Vec<Check>, String> {
        let mut checks = Vec::from_iter(self.if_absent.then_some(Check::Absent));
        if let Some(context) = &self.if_unchanged {
            checks.push(Check::Unchanged(context_of(context.as_deref().unwrap_or("null"))?));
        }
        if self.if_value.is_some() || self.if_value_base64.is_some() {
            checks
                .push(Check::Value(content_of("if_value", self.if_value, self.if_value_base64.clone())?.into_bytes()));
        }
        Ok(checks)
    }

    fn deadline(&self) -> Result<Option<Deadline>, String> {
        match (self.ttl, self.op) {
            (Some(ttl), _) => {
                let ttl = parse_duration(&String::from_utf8_lossy(&Content::of(ttl)?.into_bytes()));
                ttl.map(|ttl| Some(Deadline::After(ttl))).map_err(|problem| format!("ttl: {problem}"))
            }
            (None, Operation::Expire) => Err("the record has no `ttl`".to_owned()),
            (None, Operation::Persist) => Ok(Some(Deadline::Never)),
            (None, _) => Ok(None),
        }
    }

    /// Rejects fields that the operation would ignore. `value` can stand for the operand of every operation.
    fn check_fields(&self) -> Result<(), String> {
        use Operation::{Add, Delete, Expire, Increment, Patch, Put, Remove};
        let has_operand = matches!(self.op, Put | Patch | Add | Remove | Increment);
        let operands = [
            ("value", self.value.is_some(), has_operand),
            ("value_base64", self.value_base64.is_some(), has_operand),
            ("patch", self.patch.is_some(), self.op == Patch),
            ("elements", self.elements.is_some(), matches!(self.op, Add | Remove)),
            ("amount", self.amount.is_some(), self.op == Increment),
        ];
        let options = [
            ("context", self.context.is_some(), matches!(self.op, Put | Delete | Patch)),
            ("replace", self.replace, matches!(self.op, Put | Delete | Patch)),
            ("field", self.field.is_some(), self.op == Increment),
            ("nothing_seen", self.nothing_seen, self.op == Put),
            ("ttl", self.ttl.is_some(), matches!(self.op, Put | Patch | Expire)),
        ];
        if let Some((name, ..)) = operands.iter().chain(&options).find(|(_, is_given, fits)| *is_given && !fits) {
            return Err(format!("unknown field `{name}` for this operation"));
        }
        match operands.iter().filter(|(_, is_given, _)| *is_given).collect::<Vec<_>>()[..] {
            [(first, ..), (second, ..), ..] => Err(format!("the record has both `{first}` and `{second}`")),
            _ => Ok(()),
        }
    }
}

/// A put or a delete in a batch.
#[derive(Debug, PartialEq, Eq)]
pub struct BatchChange {
    /// The keyspace's name or id.
    pub keyspace: String,
    /// The key, of at least one byte.
    pub key: Vec<u8>,
    /// The value, or `None` for a delete.
    pub value: Option<Vec<u8>>,
    /// The values that the change replaces.
    pub supersede: Supersede,
}

impl BatchChange {
    /// Parses a `put` or `delete` line of `batch`.
    ///
    /// # Errors
    /// A description of the problem, if the line is invalid or has another operation, a condition or a `ttl`.
    pub fn parse(line: &[u8]) -> Result<Self, String> {
        let BatchStep { keyspace, key, action, supersede, checks, deadline } =
            parse::<BatchLine<'_>>(line)?.into_step()?;
        let value = match action {
            _ if !checks.is_empty() || deadline.is_some() => {
                return Err("the line has a condition or a deadline".to_owned());
            }
            Some(Action::Put(value)) => Some(value.into()),
            Some(Action::Delete) => None,
            _ => return Err("the operation is neither `put` nor `delete`".to_owned()),
        };
        Ok(Self { keyspace, key: key.into(), value, supersede })
    }
}

/// One record in the input of `import`: a value, or siblings as `export` writes them.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `key` and `value`")]
pub(crate) struct ImportLine<'a> {
    #[serde(borrow, alias = "Key", alias = "KEY")]
    key: Option<&'a RawValue>,
    key_base64: Option<String>,
    #[serde(borrow, alias = "Value", alias = "VALUE")]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
    #[serde(borrow)]
    siblings: Option<List<ImportSibling<'a>>>,
    context: Option<String>,
    // `get --json` and `scan --json` print it.
    #[serde(rename = "token")]
    _token: Option<IgnoredAny>,
    // They print it for an `mv` key. A delete is no value.
    #[serde(rename = "deletes")]
    _deletes: Option<IgnoredAny>,
    // They print it for a document, whose only sibling has the latest values.
    conflicts: Option<IgnoredAny>,
    // They are no part of the document.
    #[serde(rename = "remnants")]
    _remnants: Option<IgnoredAny>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ImportSibling<'a> {
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
    gtid: Option<String>,
    hlc: Option<String>,
    /// The second name is that of a read over HTTP.
    #[serde(alias = "expires_ms")]
    deadline_ms: Option<u64>,
    #[serde(rename = "server_id")]
    _server_id: Option<IgnoredAny>,
}

/// A record as an input file has it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    Plain { key: Bytes, content: Content, context: Option<SealedContext> },
    Siblings(InputRecord),
    Redis(RedisPage),
}

/// An [`ImportRecord`] whose values can have deadlines.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct InputRecord {
    pub(crate) key: Bytes,
    pub(crate) values: Vec<InputValue>,
    pub(crate) context: Option<SealedContext>,
}

/// An [`ImportValue`] with its deadline.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct InputValue {
    pub(crate) value: Bytes,
    pub(crate) gtid: Option<Dot>,
    pub(crate) hlc: Option<Hlc>,
    /// In Unix milliseconds.
    pub(crate) deadline_ms: Option<u64>,
}

impl Entry {
    pub(crate) fn new(key: Bytes, content: Content) -> Self {
        Self::Plain { key, content, context: None }
    }

    pub(crate) fn key(&self) -> &Bytes {
        match self {
            Self::Plain { key, .. } | Self::Siblings(InputRecord { key, .. }) | Self::Redis(RedisPage { key, .. }) => {
                key
            }
        }
    }
}

impl ImportLine<'_> {
    /// The fields that mark an object as a record.
    pub(crate) const MAIN_FIELDS: [&'static str; 9] =
        ["key", "Key", "KEY", "key_base64", "value", "Value", "VALUE", "value_base64", "siblings"];
    /// The other fields that a record can have.
    pub(crate) const OTHER_FIELDS: [&'static str; 5] = ["context", "token", "deletes", "conflicts", "remnants"];

    pub(crate) fn into_entry(self) -> Result<Entry, String> {
        let key = key_of(self.key, self.key_base64)?;
        let context = self.context.map(|context| context_of(&context)).transpose()?;
        match self.siblings {
            None if self.conflicts.is_some() => Err("the record has `conflicts` but no siblings".to_owned()),
            None => Ok(Entry::Plain { key, content: content_of("value", self.value, self.value_base64)?, context }),
            Some(_) if self.value.is_some() || self.value_base64.is_some() => {
                Err("the record has both a value and siblings".to_owned())
            }
            Some(List(siblings)) if siblings.is_empty() => Err("the record has no siblings".to_owned()),
            Some(List(siblings)) => {
                let values = siblings.into_iter().map(InputValue::of).collect::<Result<_, _>>()?;
                Ok(Entry::Siblings(InputRecord { key, values, context }))
            }
        }
    }
}

/// A record to import.
#[derive(Debug, PartialEq, Eq)]
pub struct ImportRecord {
    /// The key, of at least one byte.
    pub key: Bytes,
    /// The values; at least one.
    pub values: Vec<ImportValue>,
    /// The context of the read that returned the record.
    pub context: Option<SealedContext>,
}

/// A value to import, with its metadata if it was exported.
#[derive(Debug, PartialEq, Eq)]
pub struct ImportValue {
    /// The value.
    pub value: Bytes,
    /// The GTID of the write set that wrote the value.
    pub gtid: Option<Dot>,
    /// The HLC timestamp of that write set.
    pub hlc: Option<Hlc>,
}

impl ImportRecord {
    /// Parses a line of `import`. A value that is not a JSON string becomes its compact JSON text. Deadlines are
    /// omitted.
    ///
    /// # Errors
    /// A description of the problem, if the line is invalid or is a Redis key.
    pub fn parse(line: &[u8]) -> Result<Self, String> {
        let InputRecord { key, values, context } = match parse::<ImportLine<'_>>(line)?.into_entry()? {
            Entry::Plain { key, content, context } => {
                InputRecord { key, values: vec![InputValue::plain(content.into_bytes())], context }
            }
            Entry::Siblings(record) => record,
            Entry::Redis(_) => return Err("the line is a Redis key".to_owned()),
        };
        let values = values.into_iter().map(|InputValue { value, gtid, hlc, .. }| ImportValue { value, gtid, hlc });
        Ok(Self { key, values: values.collect(), context })
    }
}

impl InputValue {
    pub(crate) fn plain(value: Bytes) -> Self {
        Self { value, gtid: None, hlc: None, deadline_ms: None }
    }

    fn of(sibling: ImportSibling<'_>) -> Result<Self, String> {
        let invalid = |text| format!("gtid: {} is not a GTID such as 3-9f2c01ab:42", quoted(text));
        Ok(Self {
            value: content_of("value", sibling.value, sibling.value_base64)?.into_bytes(),
            gtid: sibling.gtid.map(|text| text.parse().map_err(|_| invalid(text))).transpose()?,
            hlc: sibling.hlc.as_deref().map(hlc_of).transpose()?,
            deadline_ms: sibling.deadline_ms,
        })
    }
}

fn parse<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, String> {
    serde_json::from_slice(json).map_err(|error| match error.is_syntax() {
        true => format!("column {}: {}", error.column(), cause_of(&error)),
        false => cause_of(&error),
    })
}

/// Distinguishes a field that is null from one that is absent.
fn even_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

fn hlc_of(text: &str) -> Result<Hlc, String> {
    let problem = || format!("hlc: {} is not a timestamp such as 1764950400000.3", quoted(text));
    let (millis, counter) = text.split_once('.').ok_or_else(problem)?;
    let millis: u64 = millis.parse().map_err(|_| problem())?;
    let counter: u16 = counter.parse().map_err(|_| problem())?;
    match millis >> 48 {
        0 => Ok(Hlc::new(millis, counter)),
        _ => Err(problem()),
    }
}

/// Decodes the base64 text of a field.
pub(crate) fn from_base64(field: &str, text: &str) -> Result<Bytes, String> {
    BASE64.decode(text).map(Bytes::from).map_err(|error| format!("{field}: invalid base64: {error}"))
}

fn content_of(field: &str, json: Option<&RawValue>, base64: Option<String>) -> Result<Content, String> {
    match (json, base64) {
        (Some(json), None) => Content::of(json),
        (None, Some(base64)) => from_base64(&format!("{field}_base64"), &base64).map(Content::Text),
        (None, None) => Err(format!("the record has no `{field}`, or it is null")),
        (Some(_), Some(_)) => Err(format!("the record has both `{field}` and `{field}_base64`")),
    }
}

fn key_of(json: Option<&RawValue>, base64: Option<String>) -> Result<Bytes, String> {
    checked_key(content_of("key", json, base64)?)
}

/// Converts a string or a number to a key. A number keeps its spelling.
pub(crate) fn checked_key(content: Content) -> Result<Bytes, String> {
    match content {
        Content::Text(key) if key.is_empty() => Err("the key is empty; a key has at least one byte".to_owned()),
        Content::Json(json) if !matches!(json.first(), Some(b'-' | b'0'..=b'9')) => {
            Err(format!("the key {} is neither a string nor a number", quoted(json)))
        }
        key => Ok(key.into_bytes()),
    }
}

/// The length of an empty context: its version, the id of its key, and a MAC.
const CONTEXT_BYTES_MIN: usize = 21;

/// The values that a write replaces: those of a context, none, or by default those of a plain write.
fn supersede(context: Option<&str>, nothing_seen: bool) -> Result<Supersede, String> {
    match (context, nothing_seen) {
        (None, false) => Ok(Supersede::Held),
        (None, true) => Ok(Supersede::Nothing),
        (Some("*"), false) => Ok(Supersede::all()),
        (Some(context), false) => context_of(context).map(Supersede::Shown),
        (Some(_), true) => Err("the record has both a context and `nothing_seen`".to_owned()),
    }
}

/// Parses a context in base64. The error is a message for the user.
pub fn context_of(text: &str) -> Result<SealedContext, String> {
    match BASE64.decode(text) {
        Ok(bytes) if bytes.len() >= CONTEXT_BYTES_MIN => Ok(SealedContext::from_bytes(bytes)),
        _ => Err(invalid_context(text)),
    }
}

/// A script that passes on a missing context sends its language's word for null. That could mean "replace
/// all" or "replace nothing", so it is an error.
fn invalid_context(text: &str) -> String {
    match text {
        "" | "null" | "None" | "nil" | "undefined" => format!(
            "`{text}` is not a context. To replace nothing, use --nothing-seen (in a batch, \
             \"nothing_seen\": true). To replace all values, use the context `*`. As a condition, use --if-absent"
        ),
        _ => "invalid context; pass the value of \"context\" as `polyarch get --json` prints it".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_import_line_is_rejected_with_the_cause() {
        for (line, expected) in [
            (r#"{"key":"k"}"#, "has no `value`"),
            (r#"{"value":"v"}"#, "has no `key`"),
            (r#"{"key":"k","key_base64":"aw==","value":"v"}"#, "has both `key` and `key_base64`"),
            (r#"{"key_base64":"k","value":"v"}"#, "key_base64: "),
            (r#"{"key":"","value":"v"}"#, "the key is empty"),
            (r#"{"key":"k","siblings":[]}"#, "no siblings"),
            (r#"{"key":"k","value":"v","siblings":[{"value":"v"}]}"#, "both a value and siblings"),
            (r#"{"key":"k","valeu":"v"}"#, "unknown field `valeu`"),
            (r#"{"key":[],"value":7}"#, "neither a string nor a number"),
            (r#"{"key":"k","value":"v","context":"Y3R4"}"#, "invalid context"),
            (r#"{"key":"k","siblings":[{"value":"v","gtid":"3"}]}"#, "gtid: "),
            (r#"{"key":"k","siblings":[{"value":"v","hlc":"281474976710656.0"}]}"#, "is not a timestamp"),
            (r#"{"key":"k","siblings":[{"value":"v","hlc":"1764950400000"}]}"#, "is not a timestamp"),
            ("k v", "column 1: expected value"),
        ] {
            let error = ImportRecord::parse(line.as_bytes()).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }

    #[test]
    fn a_batch_line_is_a_put_or_a_delete() {
        let put = BatchChange::parse(br#"{"op":"put","keyspace":"s","key":"k","value_base64":"/w=="}"#).unwrap();
        let expected = BatchChange {
            keyspace: "s".to_owned(),
            key: b"k".to_vec(),
            value: Some(vec![0xff]),
            supersede: Supersede::Held,
        };
        assert_eq!(put, expected);
        let context = [1; CONTEXT_BYTES_MIN];
        let delete = format!(r#"{{"op":"delete","keyspace":"s","key":"k","context":"{}"}}"#, BASE64.encode(context));
        let delete = BatchChange::parse(delete.as_bytes()).unwrap();
        let shown = Supersede::Shown(SealedContext::from_bytes(context.to_vec()));
        assert_eq!(delete, BatchChange { value: None, supersede: shown, ..expected });
        for (line, expected) in [
            (r#"{"op":"delete","keyspace":"s","key":"k","value":"v"}"#, "unknown field `value`"),
            (r#"{"op":"add","keyspace":"s","key":"k","amount":1}"#, "unknown field `amount`"),
            (r#"{"op":"add","keyspace":"s","key":"k","value":"a","elements":[]}"#, "both `value` and `elements`"),
            (r#"{"op":"increment","keyspace":"s","key":"k","amount":1.5}"#, "`1.5` is not an integer"),
            (r#"{"op":"get","keyspace":"s","key":"k"}"#, "unknown variant `get`"),
            (r#"{"op":"put","key":"k","value":"v"}"#, "missing field `keyspace`"),
            (r#"{"op":"delete","keyspace":"s","key":""}"#, "the key is empty"),
            (r#"{"op":"put","keyspace":"s","key":"k","value":"v","context":"null"}"#, "`null` is not a context"),
            (r#"{"op":"put","keyspace":"s","key":"k","value":"v","context":"Y3R4","nothing_seen":true}"#, "both"),
        ] {
            let error = BatchChange::parse(line.as_bytes()).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }

    #[test]
    fn a_batch_line_can_replace_all_values() {
        let parse = |more: &str| {
            BatchChange::parse(format!(r#"{{"keyspace":"s","key":"k","replace":true,{more}}}"#).as_bytes())
        };
        for more in [r#""op":"put","value":"v""#, r#""op":"delete""#] {
            assert_eq!(parse(more).unwrap().supersede, Supersede::all());
        }
        assert!(parse(r#""op":"put","value":"v","nothing_seen":true"#).unwrap_err().contains("both"));
        assert!(parse(r#""op":"increment""#).unwrap_err().contains("unknown field `replace`"));
    }

    #[test]
    fn an_empty_context_is_accepted() {
        let key = polyarch_crdt::ClusterKey { id: 1, secret: [7; 32] };
        let sealed = polyarch_crdt::CausalContext::empty().seal(&key, &[b"k"]);
        let text = BASE64.encode(sealed.as_bytes());
        assert_eq!(supersede(Some(&text), false), Ok(Supersede::Shown(sealed)));
    }

    #[test]
    fn words_for_null_are_not_contexts() {
        for text in ["", "null", "None"] {
            let error = supersede(Some(text), false).unwrap_err();
            assert!(error.contains("--nothing-seen"), "{error}");
        }
        for text in ["Y3R4", "???", "bnVsbA=="] {
            let error = supersede(Some(text), false).unwrap_err();
            assert!(error.contains("as `polyarch get --json` prints it"), "{error}");
        }
    }
}

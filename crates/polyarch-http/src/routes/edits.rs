//! The JSON form of keys and changes in requests.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD as BASE64, URL_SAFE_NO_PAD};
use bytes::Bytes;
use polyarch_crdt::SealedContext;
use polyarch_crdt::document::{Directive, DocumentError, FieldEdit, sums};
use polyarch_model::api::Refusal;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::call::invalid;
use crate::problem::Problem;

/// A key and its keyspace.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyspaceKey {
    pub(super) keyspace: String,
    pub(super) key: Bytes,
}

impl KeyspaceKey {
    pub(super) fn of_path(call: &crate::call::Call) -> Result<Self, Problem> {
        Ok(Self { keyspace: call.keyspace()?, key: call.key() })
    }

    pub(super) fn of_json(keyspace: String, key: Option<String>, key_base64: Option<String>) -> Result<Self, Problem> {
        let key = bytes("key", key, key_base64)?.ok_or_else(|| Problem::malformed("give `key` or `key_base64`"))?;
        Ok(Self { keyspace, key })
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct KeyInput {
    keyspace: String,
    key: Option<String>,
    key_base64: Option<String>,
}

impl KeyInput {
    pub(super) fn parse(self) -> Result<KeyspaceKey, Problem> {
        KeyspaceKey::of_json(self.keyspace, self.key, self.key_base64)
    }
}

/// A change of one field of a document.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct FieldInput {
    /// A JSON Pointer. It names an element of a list by its id, as in `/items/~[id]"a"/qty`.
    path: String,
    /// JSON text. Without it the field is deleted.
    #[serde(default, deserialize_with = "value_text")]
    value: Option<String>,
    /// Instead of `value`: adds this number to a field that is declared as `@sum`. It needs no context.
    #[schema(value_type = Option<f64>)]
    add: Option<Box<RawValue>>,
    /// JSON text: the value that the program started from, with the defaults that the read did not have. A sum adds only
    /// the difference from its default, and an unchanged default yields to a concurrent value.
    default: Option<String>,
    /// JSON text by JSON Pointer: the defaults of the objects that contain `path`. If the write creates such an object, it
    /// also stores the other members of that default.
    object_defaults: Option<BTreeMap<String, String>>,
}

pub(super) fn field_edits(fields: Vec<FieldInput>) -> Result<Vec<FieldEdit>, Problem> {
    let mut edits = Vec::with_capacity(fields.len());
    for field in fields {
        if let Some(default) = &field.default {
            edits.push(Directive::Default { path: &field.path, text: default.as_bytes() }.into());
        }
        for (path, default) in field.object_defaults.iter().flatten() {
            edits.push(Directive::Default { path, text: default.as_bytes() }.into());
        }
        let edit: FieldEdit = field.try_into()?;
        if Directive::of(&edit).is_some() {
            return Err(Refusal::from(DocumentError::NotAPointer(edit.path.as_str().to_owned())).into());
        }
        edits.push(edit);
    }
    Ok(edits)
}

impl TryFrom<FieldInput> for FieldEdit {
    type Error = Problem;

    fn try_from(FieldInput { path, value, add, .. }: FieldInput) -> Result<Self, Problem> {
        match (value, add) {
            (Some(_), Some(_)) => Err(Problem::malformed("give either `value` or `add` for a field")),
            (None, Some(amount)) => {
                Ok(Self { path: sums::totals_field(&path), put: Some(amount.get().to_owned().into()) })
            }
            (value, None) => Ok(Self { path: path.as_str().into(), put: value.map(Bytes::from) }),
        }
    }
}

/// Adds the members that change a value to a struct, and `take_actions`. serde's `flatten` cannot reject unknown members.
macro_rules! with_value_actions {
    ($(#[$($attribute:tt)*])* struct $name:ident { $($own:tt)* }) => {
        $(#[$($attribute)*])*
        #[derive(serde::Deserialize, utoipa::ToSchema)]
        #[serde(deny_unknown_fields)]
        struct $name {
            $($own)*
            /// Puts this value. A document is JSON text.
            #[serde(default, deserialize_with = "edits::value_text")]
            value: Option<String>,
            value_base64: Option<String>,
            /// Puts this document, given as plain JSON. Null counts as omitted.
            #[schema(value_type = Value, required = false)]
            document: Option<Box<serde_json::value::RawValue>>,
            /// Deletes the key.
            #[serde(default)]
            delete: bool,
            /// Applies a JSON merge patch to a document.
            #[schema(value_type = Option<Object>)]
            patch: Option<Box<serde_json::value::RawValue>>,
            /// Changes these fields of a document.
            fields: Option<Vec<FieldInput>>,
        }

        impl $name {
            fn take_actions(&mut self) -> Result<Vec<Action>, Problem> {
                let fields = self.fields.take().map(edits::field_edits);
                let actions = [
                    edits::bytes("value", self.value.take(), self.value_base64.take())?.map(Action::Put),
                    self.document.take().map(|document| Action::Put(document.get().to_owned().into())),
                    self.delete.then_some(Action::Delete),
                    self.patch.take().map(|patch| Action::Patch(patch.get().to_owned().into())),
                    fields.transpose()?.map(Action::SetFields),
                ];
                Ok(actions.into_iter().flatten().collect())
            }
        }
    };
}
pub(super) use with_value_actions;

/// Reads a member `value`. Plain JSON is rejected there, because a string could then be a value or its JSON text.
pub(super) fn value_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    match Value::deserialize(deserializer)? {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text)),
        _ => Err(D::Error::custom(
            "`value` must be a string, which for a document or a field contains JSON text. To put a document as plain \
             JSON, send it as `document`",
        )),
    }
}

/// The bytes that are given as the member `name` or as `name_base64`.
pub(super) fn bytes(name: &str, text: Option<String>, base64: Option<String>) -> Result<Option<Bytes>, Problem> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(Problem::malformed(format!("give either `{name}` or `{name}_base64`"))),
        (None, Some(base64)) => Ok(Some(decode(&format!("{name}_base64"), &base64)?.into())),
        (text, None) => Ok(text.map(Bytes::from)),
    }
}

/// The elements of both lists, or `None` if neither is given.
pub(super) fn elements(
    name: &str,
    texts: Option<Vec<String>>,
    base64: Option<Vec<String>>,
) -> Result<Option<Vec<Bytes>>, Problem> {
    let is_given = texts.is_some() || base64.is_some();
    let decoded = base64.into_iter().flatten().map(|text| decode(name, &text).map(Bytes::from));
    is_given.then(|| texts.into_iter().flatten().map(|text| Ok(text.into())).chain(decoded).collect()).transpose()
}

pub(super) fn context(text: &str) -> Result<SealedContext, Problem> {
    decode("context", text).map(SealedContext::from_bytes)
}

/// The position in a member `after`.
pub(super) fn position(text: Option<&str>) -> Result<Option<Bytes>, Problem> {
    let position = text.filter(|text| !text.is_empty()).map(|text| URL_SAFE_NO_PAD.decode(text).map(Bytes::from));
    position.transpose().map_err(|_| invalid("after", "pass `next` of the previous page"))
}

pub(super) fn position_text(position: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(position)
}

fn decode(name: &str, text: &str) -> Result<Vec<u8>, Problem> {
    BASE64.decode(text).map_err(|_| invalid(name, "it is not base64"))
}

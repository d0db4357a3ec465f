//! The lean form of reads: each document once, and its context only if it is wanted.
//!
//! The parameters of `Accept` request it.

use std::borrow::Cow;

use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use polyarch_model::api::documents::RecordRead;
use serde::Serialize;

use super::json_text;
use super::scans::ListedKey;
use crate::call::Call;
use crate::json::{ConflictsObject, KeyText, RemnantObject};
use crate::problem::Problem;

/// The form in which a request wants its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Form {
    pub(super) is_lean: bool,
    pub(super) has_contexts: bool,
}

impl Form {
    pub(super) fn of(call: &Call) -> Result<Self, Problem> {
        Ok(Self::of_accept(call.header("Accept")?.unwrap_or_default()))
    }

    fn of_accept(accept: &str) -> Self {
        let has = |parameter| has_parameter(accept, parameter);
        let is_lean = has("form=lean");
        Self { is_lean, has_contexts: !(is_lean && has("context=false")) }
    }

    /// Whether a read is written by [`Items::push_document`].
    pub(super) fn applies_to(self, read: &RecordRead) -> bool {
        self.is_lean && read.conflicts.is_some()
    }
}

pub(super) fn has_parameter(accept: &str, parameter: &str) -> bool {
    accept.split([',', ';']).any(|part| part.trim().eq_ignore_ascii_case(parameter))
}

/// The text of an array of keys, without its brackets. (Rejected: `RawValue`, which would parse each document again.)
#[derive(Default)]
pub(super) struct Items {
    text: Vec<u8>,
    len: usize,
    types_of: Option<Box<TypesOf>>,
}

/// Returns the member `types` for the text of a document.
type TypesOf = dyn Fn(&[u8]) -> Vec<[String; 2]> + Send + Sync;

/// The members that most documents do not have.
#[derive(Serialize)]
struct Rare {
    #[serde(skip_serializing_if = "ConflictsObject::is_empty")]
    conflicts: ConflictsObject,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remnants: Vec<RemnantObject>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    types: Vec<[String; 2]>,
}

impl Items {
    /// With space for these documents.
    pub(super) fn for_documents<'a>(reads: impl Iterator<Item = &'a RecordRead>) -> Self {
        let bytes = |read: &RecordRead| {
            let context = read.view.context.as_ref().map_or(0, |context| context.as_bytes().len());
            read.view.siblings.first().map_or(0, |shown| shown.value.len()) + context / 3 * 4 + 128
        };
        Self { text: Vec::with_capacity(reads.map(bytes).sum()), ..Self::default() }
    }

    /// Names the keyspace of the next documents.
    pub(super) fn set_keyspace(&mut self, call: &Call, keyspace: &str) {
        self.types_of = call.connector().types_of_strings(keyspace).map(|types_of| Box::new(types_of) as _);
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Adds a key of a listing, of any kind.
    pub(super) fn push_listed(&mut self, key: &[u8], read: &RecordRead, form: Form) -> Result<(), Problem> {
        if form.applies_to(read) {
            self.push_document(key, read, form)
        } else {
            self.push(&ListedKey::of(key, Some(read), form))
        }
    }

    pub(super) fn push(&mut self, item: &impl Serialize) -> Result<(), Problem> {
        self.text.extend((self.len > 0).then_some(b','));
        self.len += 1;
        serde_json::to_writer(&mut self.text, item).map_err(Problem::internal)
    }

    /// Adds a document in the lean form. The node has printed it as JSON.
    pub(super) fn push_document(&mut self, key: &[u8], read: &RecordRead, form: Form) -> Result<(), Problem> {
        self.push(&KeyText::of(key))?;
        let text = &mut self.text;
        text.pop();
        if let Some(shown) = read.view.siblings.first() {
            text.extend_from_slice(br#","document":"#);
            text.extend_from_slice(&shown.value);
        }
        if let Some(context) = read.view.context.as_ref().filter(|_| form.has_contexts) {
            text.extend_from_slice(br#","context":""#);
            let start = text.len();
            text.resize(start + context.as_bytes().len().div_ceil(3) * 4, 0);
            BASE64.encode_slice(context.as_bytes(), &mut text[start..]).map_err(Problem::internal)?;
            text.push(b'"');
        }
        text.push(b'}');
        let types = self.types_of.as_ref().map(|types_of| types_of(&searched_text(read))).unwrap_or_default();
        if types.is_empty() && read.open_conflicts().is_empty() && read.remnants.is_empty() {
            return Ok(());
        }
        self.extend_last(&Rare {
            conflicts: ConflictsObject::of(read.open_conflicts()),
            remnants: RemnantObject::all_of(read),
            types,
        })
    }

    /// Adds the members of an object, which has at least one, to the last item.
    pub(super) fn extend_last(&mut self, members: &impl Serialize) -> Result<(), Problem> {
        self.text.pop();
        append_members(&mut self.text, members)
    }

    /// The only item, as a response.
    pub(super) fn into_single(self) -> Response {
        debug_assert_eq!(self.len, 1);
        json_text(self.text)
    }

    /// The text of an object with the member `items`, and the members of `rest` if it is given.
    pub(super) fn into_object(self, rest: Option<&impl Serialize>) -> Result<Vec<u8>, Problem> {
        let mut text = Vec::with_capacity(self.text.len() + 256);
        text.extend_from_slice(br#"{"items":["#);
        text.extend_from_slice(&self.text);
        text.push(b']');
        match rest {
            Some(rest) => append_members(&mut text, rest)?,
            None => text.push(b'}'),
        }
        Ok(text)
    }
}

/// The text that is searched for strings: the document, then `"path":value` for each value of a conflict or a remnant.
fn searched_text(read: &RecordRead) -> Cow<'_, [u8]> {
    let shown: &[u8] = read.view.siblings.first().map(|shown| &shown.value[..]).unwrap_or_default();
    let mut text = Cow::Borrowed(shown);
    let mut append = |path: &str, value: &[u8]| {
        let parts: [&[u8]; 4] = [b"\"", path.as_bytes(), b"\":", value];
        text.to_mut().extend(parts.concat());
    };
    for conflict in read.open_conflicts() {
        conflict.siblings.iter().for_each(|sibling| append(conflict.path.as_str(), &sibling.value));
    }
    for field in read.remnants.iter().flat_map(|remnant| remnant.values.fields().iter()) {
        field.siblings().iter().for_each(|sibling| append(field.path().as_str(), &sibling.value));
    }
    text
}

/// Continues an open object with the members of another, and closes it.
fn append_members(text: &mut Vec<u8>, members: &impl Serialize) -> Result<(), Problem> {
    let start = text.len();
    serde_json::to_writer(&mut *text, members).map_err(Problem::internal)?;
    debug_assert!(text[start..].starts_with(b"{\""));
    text[start] = b',';
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lean_form_can_omit_contexts() {
        for (accept, is_lean, has_contexts) in [
            ("", false, true),
            ("application/json; context=false", false, true),
            ("application/json;Form=Lean, */*;q=0.1", true, true),
            ("text/event-stream; form=lean; context=false", true, false),
        ] {
            assert_eq!(Form::of_accept(accept), Form { is_lean, has_contexts }, "{accept}");
        }
    }
}

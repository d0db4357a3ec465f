//! The writes that an undo reverts.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use bytes::Bytes;
use polyarch_crdt::document::{is_whole_object, member_path};
use polyarch_crdt::{Dot, FieldPath, Hlc};
use polyarch_model::model::write_set::Change;
use polyarch_redis::{HASH, Place};

use crate::cell::Form;
use crate::documents::value_path;

/// The writes to revert, and the filters of their changes. An empty filter accepts all.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Selection {
    /// The selected write sets.
    pub gtids: BTreeSet<Dot>,
    /// The timestamps of further selected write sets, in Unix milliseconds.
    pub period: Option<RangeInclusive<u64>>,
    /// Restricts the period to the write sets of this server.
    pub server_id: Option<u32>,
    /// Restricts the period to the write sets that have an entry by this login.
    pub author: Option<String>,
    /// Those write sets.
    pub(crate) authored: BTreeSet<Dot>,
    /// The names of the keyspaces.
    pub keyspaces: Vec<String>,
    /// The prefix of the keys.
    pub prefix: Bytes,
    /// The fields of documents and Redis hashes.
    pub fields: Vec<SelectedField>,
    /// Whether the user vouches that no other write has corrected the selected ones, or depends on them.
    pub trusts_other_writes: bool,
    /// Whether the keys of a certified transaction are reverted separately.
    pub splits_transactions: bool,
}

/// One `--field`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct SelectedField {
    /// The JSON Pointer of the field.
    pub path: FieldPath,
    /// In a pointer, `*` stands for any member or element. A plain name is literal.
    is_pointer: bool,
}

impl Selection {
    pub(crate) fn has_write(&self, dot: Dot, hlc: Hlc) -> bool {
        self.gtids.contains(&dot) || (self.has_time(hlc) && self.has_writer(dot))
    }

    pub(crate) fn has_time(&self, hlc: Hlc) -> bool {
        self.period.as_ref().is_some_and(|period| period.contains(&hlc.millis()))
    }

    fn has_writer(&self, dot: Dot) -> bool {
        self.server_id.is_none_or(|server_id| server_id == dot.origin.server_id)
            && (self.author.is_none() || self.authored.contains(&dot))
    }

    pub(crate) fn has_keyspace(&self, name: &str) -> bool {
        self.keyspaces.is_empty() || self.keyspaces.iter().any(|keyspace| keyspace == name)
    }

    pub(crate) fn has_field(&self, form: Form, change: &Change) -> bool {
        self.fields.is_empty() || self.fields.iter().any(|field| field.matches(form, change))
    }

    /// Whether a change writes a whole object or array of which only parts are selected.
    pub(crate) fn splits_object(&self, change: &Change) -> bool {
        self.fields.iter().any(|field| field.splits(change))
            && !self.fields.iter().any(|field| field.covers(change.field.as_str()))
    }
}

impl SelectedField {
    /// Parses a name or a JSON Pointer.
    pub fn new(text: &str) -> Self {
        let is_pointer = text.starts_with('/');
        let path = if is_pointer { text.to_owned() } else { member_path("", text) };
        Self { path: path.as_str().into(), is_pointer }
    }

    pub(crate) fn matches(&self, form: Form, change: &Change) -> bool {
        match form {
            Form::Doc => self.covers(value_path(&change.field)) || self.splits(change),
            Form::Redis => Place::parse(&change.key)
                .and_then(|place| place.element)
                .is_some_and(|(of, name)| of == HASH && self.covers(of.path_of(name).as_str())),
            _ => false,
        }
    }

    /// Whether a path is this field, or is below it.
    fn covers(&self, path: &str) -> bool {
        let mut names = path.split('/');
        self.path.as_str().split('/').all(|part| names.next().is_some_and(|name| self.accepts(part, name)))
    }

    /// Whether this field is inside the one value that a change writes.
    fn splits(&self, change: &Change) -> bool {
        let mut parts = self.path.as_str().split('/');
        if !change.field.as_str().split('/').all(|name| parts.next().is_some_and(|part| self.accepts(part, name))) {
            return false;
        }
        let Some(inner) = parts.next() else { return false };
        let Some(value) = change.effect.value() else { return false };
        is_whole_object(value) || (self.is_wildcard(inner) && value.starts_with(b"["))
    }

    fn accepts(&self, part: &str, name: &str) -> bool {
        part == name || self.is_wildcard(part)
    }

    fn is_wildcard(&self, part: &str) -> bool {
        self.is_pointer && part == "*"
    }
}

//! The requests of clients, and what clients can read at a site. A write is recognized by its *atom*, such as `a7`.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::Record;
use polyarch_crdt::document::{ArrayForm, FieldEdit};
use polyarch_model::api::Supersede;
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::{Commit, KeyExpiry};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::keyspace_schema::KeyspaceSchema;
use polyarch_model::api::redis::{Commands, DatabaseId};
use polyarch_model::cluster::catalog::{FieldRule, FieldRules, KeyspaceKind};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_protocol::{Input, RequestTag, Work};
use serde_json::json;

use crate::deadlines::forms;
use crate::redis::queues::invocation;
use crate::sites::{Setup, Site};

const KEYSPACE: &str = "documents";

/// What the keys of a history are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// Documents with a list, and no other declaration.
    Document,
    /// Such documents in the keyspace of a model.
    Model,
    /// Redis hashes, which writes add to.
    Hash,
    /// Redis strings, which writes overwrite.
    String,
}

/// What a request is about. A Redis key counts as [`Object::Key`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Object {
    Key,
    /// The element of the document's list with this id.
    Element(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    /// Begins a life, with an atom in a member.
    Create(&'static str),
    /// Writes an atom to a member.
    Edit(&'static str),
    Remove,
    /// States the lifetime, or that there is none.
    Renew,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    pub(super) verb: Verb,
    pub(super) object: Object,
    pub(super) ttl_ms: Option<u64>,
}

/// The atoms of a key at a site.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Read {
    /// Those that a read returns, and those that the ledger lists as their rivals.
    pub(super) shown: BTreeSet<usize>,
    pub(super) remnants: BTreeSet<usize>,
}

impl Subject {
    /// All subjects.
    pub const ALL: [Self; 4] = [Self::Document, Self::Model, Self::Hash, Self::String];

    pub(super) fn is_document(self) -> bool {
        matches!(self, Self::Document | Self::Model)
    }

    /// The requests that create the keyspace. Its first deadline makes the sweeper scan it.
    pub(super) fn setup(self) -> Vec<Setup> {
        let mut setup: Vec<Setup> = Vec::new();
        if self.is_document() {
            let rules = FieldRules { rules: vec![FieldRule::new("/items", "@list:id")] };
            setup.push(Box::new(|tag| Input::CreateKeyspace(tag, KEYSPACE.to_owned(), KeyspaceKind::Doc)));
            setup.push(Box::new(|tag| Input::SetFieldRules(tag, KEYSPACE.to_owned(), rules)));
        }
        if self == Self::Model {
            let mut wanted = Box::new(KeyspaceSchema::new(Some(KeyspaceKind::Doc)));
            wanted.model.objects = ["", "/items/*"].map(str::to_owned).into();
            let ensure = Command::Ensure { keyspace: KEYSPACE.to_owned(), wanted };
            setup.push(Box::new(|tag| Input::Administer(tag, ensure, 1_000)));
        }
        let first = Request { verb: Verb::Create("x"), object: Object::Key, ttl_ms: Some(100) };
        setup.push(Box::new(move |tag| self.input(tag, "first", first, 0)));
        setup
    }

    pub(super) fn input(self, tag: RequestTag, key: &str, request: Request, atom: usize) -> Input {
        if self.is_document() {
            return Input::commit(tag, request.commit(key, atom));
        }
        let expire = request.ttl_ms.map(|ttl_ms| format!("PEXPIRE {key} {ttl_ms}"));
        let lines = match (request.verb, request.ttl_ms) {
            (Verb::Remove, _) => vec![format!("DEL {key}")],
            (Verb::Renew, _) => vec![expire.unwrap_or_else(|| format!("PERSIST {key}"))],
            _ if self == Self::Hash => [format!("HSET {key} a{atom} x")].into_iter().chain(expire).collect(),
            (_, Some(ttl_ms)) => vec![format!("SET {key} a{atom} PX {ttl_ms}")],
            (_, None) => vec![format!("SET {key} a{atom}")],
        };
        let commands = Commands::in_database(DatabaseId::default(), lines.iter().map(|line| invocation(line)));
        Input::Submit(tag, Box::new(Work::Commands(commands.expect("they are few")).into()))
    }

    pub(super) fn read(self, site: &Site, key: &str) -> Read {
        if !self.is_document() {
            let shown = forms::read_redis(site, keyspace(site, "redis-0"), key, false).atoms;
            return Read { shown, remnants: BTreeSet::new() };
        }
        let record = site.record(keyspace(site, KEYSPACE), key.as_bytes());
        let visible = record.visible(site.time_ms());
        let split = site.replica().catalog().declarations(keyspace(site, KEYSPACE)).required.split(&visible);
        let remnants = split.remnants.iter().flat_map(|remnant| atoms(&remnant.values)).collect();
        Read { shown: atoms(&split.kept), remnants }
    }
}

impl Request {
    fn commit(self, key: &str, atom: usize) -> Commit {
        let value = json!(format!("a{atom}"));
        let in_element = |id: usize, rest: &str, put: Option<String>| {
            let path = ArrayForm::List("id".to_owned()).element("/items", &json!(id)) + rest;
            Action::SetFields(vec![FieldEdit { path: path.as_str().into(), put: put.map(Bytes::from) }])
        };
        let action = match (self.verb, self.object) {
            (Verb::Create(member), Object::Key) => Some(Action::Put(json!({ member: value }).to_string().into())),
            (Verb::Edit(member), Object::Key) => Some(Action::Patch(json!({ member: value }).to_string().into())),
            (Verb::Remove, Object::Key) => Some(Action::Delete),
            (Verb::Create(member), Object::Element(id)) => {
                Some(Action::Patch(json!({ "items": [{ "id": id, member: value }] }).to_string().into()))
            }
            (Verb::Edit(member), Object::Element(id)) => {
                Some(in_element(id, &format!("/{member}"), Some(value.to_string())))
            }
            (Verb::Remove, Object::Element(id)) => Some(in_element(id, "", None)),
            (Verb::Renew, _) => None,
        };
        let (keyspace, key) = (KEYSPACE.to_owned(), Bytes::copy_from_slice(key.as_bytes()));
        let mut commit = Commit::default();
        if let Some(action) = action {
            commit.edits.push(Edit {
                keyspace: keyspace.clone(),
                key: key.clone(),
                action,
                supersede: Supersede::Held,
            });
        }
        if self.verb == Verb::Renew || self.ttl_ms.is_some() {
            commit.expiries.push(KeyExpiry { keyspace, key, ttl_ms: self.ttl_ms });
        }
        commit
    }
}

/// The number of siblings that a site stores of a document.
pub(super) fn stored_siblings(site: &Site, key: &str) -> usize {
    site.record(keyspace(site, KEYSPACE), key.as_bytes()).fields().iter().map(|field| field.siblings().len()).sum()
}

fn keyspace(site: &Site, name: &str) -> KeyspaceId {
    site.replica().catalog().keyspace(name).expect("the setup has created it").0
}

fn atoms(record: &Record) -> BTreeSet<usize> {
    let values = record.fields().iter().filter(|field| field.path().as_str().starts_with('/'));
    values.flat_map(|field| forms::texts(&forms::joined(field.siblings()))).collect()
}

//! The requests of clients, and what clients and operators can read at a site.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::document::FieldEdit;
use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::register::{Kind, Register};
use polyarch_crdt::{AppliedSet, Dot, FieldPath, Record, SealedContext};
use polyarch_model::api::Supersede;
use polyarch_model::api::commit::{Commit, KeyExpiry};
use polyarch_model::api::controls::Login;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::ledger::{LedgerScope, Settled};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_protocol::{Input, RequestTag, Submission, Work, context_scope};
use polyarch_store::state::{ScanBudget, ScanRange};

use crate::sites::{Setup, Site};
use crate::world::CLUSTER;

pub(super) const KEYSPACE: &str = "registers";

/// A login, and the site that its client first reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Writer {
    pub(super) login: &'static str,
    pub(super) home: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    /// A put, with its lifetime if it has one.
    Put(Option<u64>),
    /// A put that keeps the deadline of the values that were read.
    Update,
    Delete,
    /// `None` removes the deadline.
    Renew(Option<u64>),
}

/// What a write asks to replace.
#[derive(Debug, Clone)]
pub(super) enum Basis {
    Plain,
    Replace,
    Read(Read),
}

#[derive(Debug, Clone)]
pub(super) struct Request {
    pub(super) writer: Writer,
    pub(super) verb: Verb,
    pub(super) basis: Basis,
}

/// A key at a site. A value is named by the dot of its write.
#[derive(Debug, Clone)]
pub(super) struct Read {
    /// The values that a client receives.
    pub(super) shown: BTreeSet<Dot>,
    /// Those, and the values that the ledger lists as their losers.
    pub(super) held: BTreeSet<Dot>,
    /// The latest deadline of the held values. `None` if the key is absent.
    pub(super) deadline_ms: Option<u64>,
    /// The session token.
    pub(super) applied: AppliedSet,
    context: SealedContext,
}

/// The requests that create the keyspace. Its first deadline makes the sweeper scan it.
pub(super) fn setup(kind: Kind) -> Vec<Setup> {
    let kind = if kind == Kind::Lww { KeyspaceKind::Lww } else { KeyspaceKind::Mv };
    let first = Request { writer: Writer { login: "setup", home: 0 }, verb: Verb::Put(Some(100)), basis: Basis::Plain };
    vec![
        Box::new(move |tag| Input::CreateKeyspace(tag, KEYSPACE.to_owned(), kind)),
        Box::new(move |tag| first.input(tag, "first")),
    ]
}

impl Verb {
    pub(super) fn has_value(self) -> bool {
        matches!(self, Self::Put(_) | Self::Update)
    }

    /// The deadline that it states at a time, which may be [`NEVER`].
    pub(super) fn deadline_ms(self, now_ms: u64) -> u64 {
        match self {
            Self::Put(Some(ttl_ms)) | Self::Renew(Some(ttl_ms)) => now_ms + ttl_ms,
            _ => NEVER,
        }
    }
}

impl Request {
    pub(super) fn read(&self) -> Option<&Read> {
        match &self.basis {
            Basis::Read(read) => Some(read),
            Basis::Plain | Basis::Replace => None,
        }
    }

    /// The request as a replica receives it. The tag makes its value unique.
    pub(super) fn input(&self, tag: RequestTag, key: &str) -> Input {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let value = Bytes::from(tag.request.to_string());
        let (action, lifetime) = match self.verb {
            Verb::Put(ttl_ms) => (Some(Action::Put(value)), ttl_ms.map(Some)),
            Verb::Update => {
                let edit = FieldEdit { path: FieldPath::opaque(), put: Some(value) };
                (Some(Action::SetFields(vec![edit])), None)
            }
            Verb::Delete => (Some(Action::Delete), None),
            Verb::Renew(ttl_ms) => (None, Some(ttl_ms)),
        };
        let supersede = match &self.basis {
            Basis::Plain => Supersede::Held,
            Basis::Replace => Supersede::all(),
            Basis::Read(read) => Supersede::Shown(read.context.clone()),
        };
        let mut commit = Commit::default();
        commit.edits.extend(action.map(|action| Edit {
            keyspace: KEYSPACE.to_owned(),
            key: key.clone(),
            action,
            supersede,
        }));
        commit.expiries.extend(lifetime.map(|ttl_ms| KeyExpiry { keyspace: KEYSPACE.to_owned(), key, ttl_ms }));
        let login = Login::new(self.writer.login.to_owned(), Vec::new(), false).with_home(self.writer.home as u32 + 1);
        let submission =
            Submission { work: Work::Commit(commit), login: Some(Arc::new(login)), seen: None, wait_ms: 0 };
        Input::Submit(tag, Box::new(submission))
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of site {}: {:?}", self.writer.login, self.writer.home, self.verb)?;
        match &self.basis {
            Basis::Plain => Ok(()),
            Basis::Replace => write!(f, " with replace"),
            Basis::Read(read) => write!(f, " with the context of {:?}", read.held),
        }
    }
}

impl Read {
    /// Reads a key, and seals its context as the node does.
    pub(super) fn at(site: &Site, kind: Kind, key: &str) -> Self {
        let record = record(site, key);
        let register = Register::at(&record, site.time_ms());
        let catalog = site.replica().catalog();
        let is_finished = catalog.schema().is_upgrade_finished();
        let context = if is_finished { register.full_context(kind) } else { register.context() };
        let secret = catalog.cluster_keys().sealing().expect("the cluster is initialized");
        Self {
            shown: register.shown(kind).map(|value| value.dot).collect(),
            held: register.values().map(|value| value.dot).collect(),
            deadline_ms: register.deadline_ms(Kind::Mv),
            applied: site.applied().clone(),
            context: context.seal(secret, &context_scope(&CLUSTER.to_bytes(), &record_key(site, key))),
        }
    }
}

/// Whether a site stores anything of a key.
pub(super) fn is_stored(site: &Site, key: &str) -> bool {
    record(site, key).fields().iter().any(|field| !field.siblings().is_empty())
}

/// The writes of a key that the ledger lists, in open and in resolved conflicts.
pub(super) fn listed(site: &Site, key: &str) -> BTreeSet<Dot> {
    let scope = LedgerScope::Key(record_key(site, key));
    let entries = |part, prefix: Vec<u8>| {
        let page = site.process().reader.scan(&ScanRange::prefix(part, &prefix), ScanBudget::UNLIMITED);
        page.expect("these disks do not fail").records
    };
    let mut listed = BTreeSet::new();
    if entries(KeyspaceId::OPEN, scope.open_prefix()).iter().any(|(_, entry)| !entry.is_deleted()) {
        listed.extend(record(site, key).contenders(site.time_ms()).unnamed().iter().map(|sibling| sibling.dot));
    }
    for (ledger_key, entry) in entries(KeyspaceId::SETTLED, scope.settled_prefix()) {
        let settled = Settled::read(&ledger_key, Record::clone(&entry)).expect("the store has written it");
        listed.extend(settled.fields().flat_map(|(_, siblings)| siblings).map(|sibling| sibling.dot));
    }
    listed
}

fn record_key(site: &Site, key: &str) -> RecordKey {
    let (keyspace, _) = site.replica().catalog().keyspace(KEYSPACE).expect("the setup has created it");
    RecordKey::new(keyspace, key.as_bytes())
}

fn record(site: &Site, key: &str) -> Record {
    site.record(record_key(site, key).keyspace(), key.as_bytes())
}

//! The forms of data. Each write adds an *atom* that can be recognized in any result: the text `a7`, or the amount 2⁷.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use polyarch_crdt::document::{self, FieldEdit, sums};
use polyarch_crdt::register::{Kind, Register};
use polyarch_crdt::{Dot, FieldPath, Hlc, Sibling, counter, expiry};
use polyarch_model::api::commit::{Commit, KeyExpiry};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::redis::{Commands, DatabaseId};
use polyarch_model::api::{Response, Supersede};
use polyarch_model::cluster::catalog::{FieldRule, FieldRules, KeyspaceKind};
use polyarch_model::model::keyspace::{KeyspaceId, element_key};
use polyarch_protocol::{Input, RequestTag, Work};
use polyarch_redis::Transaction;

use super::WRITES_MAX;
use crate::node::EPOCH_MS;
use crate::redis::queues::invocation;
use crate::sites::{Setup, Site};
use crate::world::Published;

pub(super) const FORMS: [Form; 16] = [
    Form::Lww,
    Form::Mv,
    Form::Fields,
    Form::Sum,
    Form::Set,
    Form::Counter,
    Form::Redis("SET K A"),
    Form::Redis("APPEND K A"),
    Form::Redis("INCRBY K N"),
    Form::Redis("INCRBYFLOAT K N"),
    Form::Redis("HSET K A x"),
    Form::Redis("HINCRBY K n N"),
    Form::Redis("SADD K A"),
    Form::Redis("RPUSH K A"),
    Form::Redis("ZADD K 0 A"),
    Form::Redis("XADD K * A x"),
];

/// How a key is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Lww,
    /// Puts that add a sibling.
    Mv,
    /// Patches that add a field to a document.
    Fields,
    Sum,
    Set,
    Counter,
    /// A command, with `K` for the key, `A` for the atom as text and `N` for it as a number.
    Redis(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Add {
        atom: usize,
        ttl_ms: Option<u64>,
    },
    /// `None` removes the deadline.
    Renew(Option<u64>),
}

/// What a site has of a key.
#[derive(Debug, Clone, Default)]
pub(crate) struct Contents {
    /// Those that a read returns, and those of the siblings that the ledger lists with them.
    pub(crate) atoms: BTreeSet<usize>,
    /// `None` if the key is absent.
    pub(super) deadline_ms: Option<u64>,
}

impl fmt::Display for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.atoms)?;
        match self.deadline_ms {
            None | Some(expiry::NEVER) => Ok(()),
            Some(deadline_ms) => write!(f, " until {:.1} s", (deadline_ms as f64 - EPOCH_MS as f64) / 1e3),
        }
    }
}

/// The requests that create the keyspaces.
pub(super) fn setup() -> Vec<Setup> {
    let kinds = [KeyspaceKind::Lww, KeyspaceKind::Mv, KeyspaceKind::Doc, KeyspaceKind::Set, KeyspaceKind::Counter];
    let create = |kind: KeyspaceKind| Box::new(move |tag| Input::CreateKeyspace(tag, kind.as_str().to_owned(), kind));
    let mut setup: Vec<Setup> = kinds.into_iter().map(|kind| create(kind) as Setup).collect();
    let rules = FieldRules { rules: vec![FieldRule::new("/n", "@sum")] };
    setup.push(Box::new(|tag| Input::SetFieldRules(tag, "doc".to_owned(), rules)));
    setup.push(Box::new(|tag| Form::Redis("SET K A").input(tag, "first", Request::Add { atom: 0, ttl_ms: None })));
    setup
}

pub(crate) fn write_of(response: Response) -> Option<(Dot, Hlc)> {
    match response {
        Response::Written(written) => written.dot.zip(written.hlc),
        Response::Replies(replies) => replies.written.dot.zip(replies.written.hlc),
        _ => None,
    }
}

impl Form {
    pub(super) fn can_expire(self) -> bool {
        !matches!(self, Self::Set | Self::Counter)
    }

    /// Whether a write replaces the values that its site returns. An `APPEND` copies only one of them.
    pub(super) fn overwrites(self) -> bool {
        matches!(self, Self::Lww | Self::Redis("SET K A" | "APPEND K A"))
    }

    /// Whether the lifetime of a write is that of its own atom, and not of the whole key.
    pub(super) fn has_own_lifetimes(self) -> bool {
        self == Self::Mv
    }

    pub(super) fn input(self, tag: RequestTag, key: &str, request: Request) -> Input {
        let Self::Redis(template) = self else { return Input::commit(tag, self.commit(key, request)) };
        let expire = |ttl_ms| format!("PEXPIRE {key} {ttl_ms}");
        let lines = match request {
            Request::Add { atom, ttl_ms } => {
                let word = |word| match word {
                    "K" => key.to_owned(),
                    "A" => format!("a{atom}"),
                    "N" => (1_i64 << atom).to_string(),
                    other => other.to_owned(),
                };
                let add = template.split(' ').map(word).collect::<Vec<_>>().join(" ");
                [add].into_iter().chain(ttl_ms.map(expire)).collect()
            }
            Request::Renew(ttl_ms) => vec![ttl_ms.map_or_else(|| format!("PERSIST {key}"), expire)],
        };
        let commands = Commands::in_database(DatabaseId::default(), lines.iter().map(|line| invocation(line)));
        Input::Submit(tag, Box::new(Work::Commands(commands.expect("they are few")).into()))
    }

    fn commit(self, key: &str, request: Request) -> Commit {
        let keyspace = self.keyspace_name().to_owned();
        let key = Bytes::copy_from_slice(key.as_bytes());
        let mut commit = Commit::default();
        let ttl_ms = match request {
            Request::Add { atom, ttl_ms } => {
                let supersede = if self == Self::Mv { Supersede::Nothing } else { Supersede::Held };
                commit.edits.push(Edit {
                    keyspace: keyspace.clone(),
                    key: key.clone(),
                    action: self.add(atom),
                    supersede,
                });
                ttl_ms.map(Some)
            }
            Request::Renew(ttl_ms) => Some(ttl_ms),
        };
        commit.expiries.extend(ttl_ms.map(|ttl_ms| KeyExpiry { keyspace, key, ttl_ms }));
        commit
    }

    fn add(self, atom: usize) -> Action {
        let amount = 1_i64 << atom;
        match self {
            Self::Fields => Action::Patch(format!(r#"{{"a{atom}": true}}"#).into()),
            Self::Sum => Action::SetFields(vec![FieldEdit {
                path: sums::totals_field("/n"),
                put: Some(amount.to_string().into()),
            }]),
            Self::Counter => Action::Increment(amount),
            Self::Lww | Self::Mv | Self::Set | Self::Redis(_) => Action::Put(format!("a{atom}").into()),
        }
    }

    fn keyspace_name(self) -> &'static str {
        match self {
            Self::Lww => "lww",
            Self::Mv => "mv",
            Self::Fields | Self::Sum => "doc",
            Self::Set => "set",
            Self::Counter => "counter",
            Self::Redis(_) => "redis-0",
        }
    }

    pub(super) fn keyspace(self, site: &Site) -> KeyspaceId {
        site.replica().catalog().keyspace(self.keyspace_name()).expect("the setup has created it").0
    }

    pub(super) fn read(self, site: &Site, key: &str) -> Contents {
        let keyspace = self.keyspace(site);
        if let Self::Redis(template) = self {
            return read_redis(site, keyspace, key, template.ends_with('N'));
        }
        let record = site.record(keyspace, key.as_bytes());
        let visible = record.visible(site.time_ms());
        let (folded, _) = sums::folded(&visible);
        let document = || document::show(&folded, |_, siblings| document::latest(siblings)).map(|shown| shown.value);
        let atoms = match self {
            Self::Fields => texts(&document().unwrap_or_default().to_string()),
            Self::Sum => bits(document().and_then(|document| document["n"].as_i64()).unwrap_or(0).into()),
            Self::Counter => bits(counter::value(&visible).unwrap_or(0)),
            Self::Set => {
                let element = |atom: &usize| element_key(key.as_bytes(), format!("a{atom}").as_bytes());
                (0..=WRITES_MAX).filter(|atom| !site.record(keyspace, &element(atom)).is_deleted()).collect()
            }
            Self::Lww | Self::Mv | Self::Redis(_) => texts(&joined(visible.siblings(&FieldPath::opaque()))),
        };
        let deadline_ms = match self {
            // That of all the atoms, also of the losers in `lww`.
            Self::Lww | Self::Mv => Register::at(&record, site.time_ms()).deadline_ms(Kind::Mv),
            _ => expiry::deadline(&record, site.time_ms()),
        };
        Contents { atoms, deadline_ms }
    }
}

pub(crate) fn read_redis(site: &Site, keyspace: KeyspaceId, key: &str, is_number: bool) -> Contents {
    let key = key.as_bytes();
    let read = Transaction::read_only(site.time_ms()).with(Published(&site.process().reader, keyspace), |database| {
        Ok((database.summary(key)?, database.explain(key)?, database.deadline(key)?))
    });
    let (summary, components, deadline_ms) = read.expect("these disks do not fail");
    let shown = joined(summary.record.siblings(&FieldPath::opaque()).get(..1).unwrap_or_default());
    let atoms = if is_number {
        bits(shown.trim_matches(|character: char| !character.is_ascii_digit()).parse().unwrap_or(0))
    } else {
        let strings = components.iter().filter(|component| component.path == FieldPath::opaque());
        texts(&strings.fold(shown, |text, component| text + " " + &joined(&component.siblings)))
    };
    Contents { atoms, deadline_ms }
}

pub(crate) fn joined(siblings: &[Sibling]) -> String {
    siblings.iter().map(|sibling| String::from_utf8_lossy(&sibling.value)).collect::<Vec<_>>().join(" ")
}

/// The atoms in a text.
pub(crate) fn texts(text: &str) -> BTreeSet<usize> {
    let number = |rest: &str| rest.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok();
    text.split('a').skip(1).filter_map(number).collect()
}

fn bits(number: i128) -> BTreeSet<usize> {
    (0..64).filter(|bit| number >> bit & 1 == 1).collect()
}

//! Three sites that exchange their writes only on request, and the writes and reads of the tests.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use polyarch_crdt::document::{self, Directive, FieldEdit, sums};
use polyarch_crdt::expiry::{self, NEVER};
use polyarch_crdt::register::{Kind, Register};
use polyarch_crdt::{ContextSource, Dot, FieldPath, Record, SealedContext};
use polyarch_lua::Interpreter;
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::Commit;
use polyarch_model::api::conflict::{ReviewAction, ReviewRequest};
use polyarch_model::api::edit::Action;
use polyarch_model::api::redis::{Commands, DatabaseId, Mode, Replies};
use polyarch_model::api::{Response, Supersede};
use polyarch_model::cluster::catalog::{FieldRule, KeyspaceKind};
use polyarch_model::cluster::level::Level;
use polyarch_model::model::write_set::WriteSet;
use polyarch_protocol::{Input, Work};
use polyarch_redis::{Invocation, Value as Reply};
use serde_json::{Value, json};

use crate::support::{self, Cluster, Node, commit_of, split, with_ttl};

pub(crate) const HOUR_MS: u64 = 3_600_000;
const FORMS: [(&str, &str); 5] =
    [("/stock", "@sum"), ("/tags", "@set"), ("/items", "@list:id"), ("/items/*/qty", "@sum"), ("/address", "@whole")];
const REQUIRED: [&str; 2] = ["/name", "/items/*/id"];

/// The data in a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Data {
    Lww,
    Mv,
    Doc,
    /// Documents with [`FORMS`] and [`REQUIRED`].
    Declared,
    Set,
    Counter,
    Redis,
}

/// Keys are named as `KEYSPACE/KEY`, and sites count from 0.
pub(crate) struct Sites {
    pub(crate) cluster: Cluster,
    pub(crate) data: Data,
}

/// What a client reads of a key.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Read {
    /// Empty if the key is absent. The conflicts of a document follow its JSON.
    pub(crate) value: String,
    pub(crate) deadline_ms: Option<u64>,
}

impl Data {
    /// The keyspace that gets all writes, and one like it for the oracle.
    pub(crate) fn keyspaces(self) -> [&'static str; 2] {
        if self == Self::Redis { ["redis-0", "redis-1"] } else { ["data", "oracle"] }
    }

    fn create(self, node: &mut Node, name: &str) {
        let kind = match self {
            Self::Lww => KeyspaceKind::Lww,
            Self::Mv => KeyspaceKind::Mv,
            Self::Doc | Self::Declared => KeyspaceKind::Doc,
            Self::Set => KeyspaceKind::Set,
            Self::Counter => KeyspaceKind::Counter,
            Self::Redis => {
                node.command(Command::CreateDatabase(DatabaseId::named(name).unwrap())).unwrap();
                return;
            }
        };
        node.create_keyspace(name, kind).unwrap();
        if self == Self::Declared {
            for (pattern, form) in FORMS {
                let assignment = FieldRule::new(pattern, form);
                node.command(Command::AssignRule { keyspace: name.into(), assignment }).unwrap();
            }
            node.command(Command::Require { keyspace: name.into(), members: REQUIRED.map(str::to_owned).into() })
                .unwrap();
        }
    }
}

impl Sites {
    /// At [`Level::FLOOR`], the sites write the stored forms of the previous release.
    pub(crate) fn new(data: Data, level: Level) -> Self {
        let mut cluster = Cluster::over((1..=3).map(Node::new).collect());
        cluster.nodes[0].handle(Input::Found(support::key(), level));
        cluster.nodes[0].settle();
        cluster.link(0, 1);
        cluster.link(0, 2);
        cluster.run_ms(2_000);
        cluster.unlink_all();
        cluster.heal();
        cluster.settle();
        for name in data.keyspaces() {
            data.create(&mut cluster.nodes[0], name);
        }
        for node in &mut cluster.nodes {
            node.replica.set_interpreter(Box::new(Interpreter::new(Duration::from_secs(300), Arc::default())));
        }
        cluster.settle();
        cluster.unlink_all();
        let mut sites = Self { cluster, data };
        sites.synchronize();
        sites
    }

    pub(crate) fn finish_upgrade(&mut self) {
        self.cluster.nodes[0].handle(Input::RaiseLevel(Level::NEWEST));
        self.cluster.nodes[0].settle();
        self.synchronize();
        assert!(self.cluster.nodes.iter().all(|node| node.replica.catalog().schema().is_upgrade_finished()));
    }

    pub(crate) fn declare(&mut self, pattern: &str, form: &str) {
        let assignment = FieldRule::new(pattern, form);
        self.cluster.nodes[0].command(Command::AssignRule { keyspace: "data".into(), assignment }).unwrap();
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.cluster.nodes[0].now.wall_ms
    }

    /// Gives the next write a later timestamp, and ends a time to live of 1 ms.
    pub(crate) fn advance(&mut self) {
        self.cluster.nodes.iter_mut().for_each(|node| node.advance(2));
    }

    /// Gives one site the write sets of another. Unlike a feed, salvage needs neither a link nor time.
    pub(crate) fn send(&mut self, from: usize, to: usize) {
        let mut write_sets = self.cluster.nodes[from].replica.storage().log_bytes();
        let receiver = &mut self.cluster.nodes[to];
        let applied = receiver.applied();
        write_sets.retain(|bytes| !applied.includes(WriteSet::peek_dot(bytes).unwrap()));
        receiver.handle(Input::Salvaged(write_sets));
        receiver.settle();
    }

    pub(crate) fn synchronize(&mut self) {
        for (from, to) in [(1, 0), (2, 0), (0, 1), (0, 2)] {
            self.send(from, to);
        }
        self.cluster.assert_equal();
    }

    /// Links the sites for long enough that the sweeper makes a pass.
    pub(crate) fn sweep(&mut self) {
        self.synchronize();
        self.cluster.live_ms(15_000);
        self.cluster.unlink_all();
        self.synchronize();
    }

    /// Runs a Redis command without its key, or a write of [`native`]. `None` if it is rejected or changes nothing.
    pub(crate) fn write(&mut self, site: usize, key: &str, operation: &str) -> Option<Dot> {
        let node = &mut self.cluster.nodes[site];
        if self.data == Data::Redis {
            return redis(node, key, operation).written.dot;
        }
        if operation == "convert" {
            return convert(node, key);
        }
        let commit = native(node, key, &operation.split(' ').collect::<Vec<_>>())?;
        let applied = node.applied();
        let written = node.commit(commit).ok()?;
        // The response to the delete of an absent key does not name its marker.
        let last = self.last_write(site);
        written.dot.or((!applied.includes(last.dot) && has_marker(&last)).then_some(last.dot))
    }

    pub(crate) fn last_write(&self, site: usize) -> WriteSet {
        WriteSet::decode(self.cluster.nodes[site].replica.storage().log_bytes().last().unwrap()).unwrap()
    }

    /// Whether a key has no value, not even a remnant.
    pub(crate) fn is_absent(&mut self, site: usize, key: &str) -> bool {
        if self.data == Data::Declared {
            return expiry::deadline(&self.cluster.nodes[site].record(key), self.now_ms()).is_none();
        }
        self.read(site, key).value.is_empty()
    }

    pub(crate) fn read(&mut self, site: usize, key: &str) -> Read {
        let node = &mut self.cluster.nodes[site];
        if self.data == Data::Redis {
            return read_redis(node, key);
        }
        let record = node.record(key);
        let now_ms = node.now.wall_ms;
        let (value, deadline_ms) = match self.data {
            Data::Lww => read_register(&record, Kind::Lww, now_ms),
            Data::Mv => read_register(&record, Kind::Mv, now_ms),
            Data::Doc | Data::Declared => (read_document(node, key), expiry::deadline(&record, now_ms)),
            _ => (node.shown(key).join(" "), None),
        };
        let deadline_ms = deadline_ms.filter(|ms| *ms != NEVER && !value.is_empty());
        Read { value, deadline_ms }
    }
}

pub(crate) fn has_marker(write_set: &WriteSet) -> bool {
    write_set.changes.iter().any(|change| change.is_delete() && change.effect.value().is_some())
}

/// The context that a node returns with a read.
pub(crate) fn context(node: &mut Node, key: &str) -> SealedContext {
    let stored = node.record(key);
    let record = &stored.visible(node.now.wall_ms);
    let expiry_dots = &stored.expiry_dots();
    let catalog = node.replica.catalog();
    let (id, definition) = catalog.keyspace(split(key).0).unwrap();
    if let Some(kind) = definition.kind.of_register() {
        let register = Register::at(&stored, node.now.wall_ms);
        let is_upgraded = catalog.schema().is_upgrade_finished();
        return node.seal(key, &if is_upgraded { register.full_context(kind) } else { register.context() });
    }
    let declarations = catalog.declarations(id);
    let split = &declarations.required.split(record);
    let source = ContextSource { declarations, record, split, expiry_dots };
    node.seal(key, &source.context(document::show(&split.kept, |_, siblings| document::latest(siblings))))
}

pub(crate) fn invoke(node: &mut Node, keyspace: &str, invocation: Invocation) -> Replies {
    let commands = Commands::of(Mode::Single, vec![(DatabaseId::named(keyspace).unwrap(), invocation)]);
    let request = node.submit(Work::Commands(commands).into());
    if node.replica.script_turn_due_ms().is_some() {
        node.handle(Input::ScriptTurn);
    }
    match node.answer(request) {
        Some(Ok(Response::Replies(replies))) => replies,
        other => panic!("unexpected response {other:?}"),
    }
}

fn redis(node: &mut Node, key: &str, operation: &str) -> Replies {
    let (keyspace, key) = split(key);
    let mut words: Vec<String> = operation.split(' ').map(str::to_owned).collect();
    words.insert(1, key.to_owned());
    invoke(node, keyspace, Invocation::new(words).unwrap())
}

fn native(node: &mut Node, key: &str, words: &[&str]) -> Option<Commit> {
    let bytes = |text: &str| Bytes::from(text.to_owned());
    let edit = |path, value| Action::SetFields(vec![FieldEdit { path, put: Some(bytes(value)) }]);
    let action = match *words {
        [] => return Some(Commit::default()),
        ["persist"] => return Some(with_ttl(Commit::default(), key, None)),
        [ref write @ .., "ttl", ttl] => return Some(with_ttl(native(node, key, write)?, key, Some(milliseconds(ttl)))),
        ["blind", ref write @ ..] => return Some(superseding(native(node, key, write)?, Supersede::Nothing)),
        ["replace", ref write @ ..] => return Some(superseding(native(node, key, write)?, Supersede::all())),
        ["seen", ref write @ ..] => {
            return Some(superseding(native(node, key, write)?, Supersede::Shown(context(node, key))));
        }
        ["save", value] => return native(node, key, &["seen", "put", value]),
        // It keeps the deadline.
        ["update", value] => return native(node, key, &["seen", "set", FieldPath::opaque().as_str(), value]),
        // A plain put of a document is rejected if it would discard a conflict, or the changes of a sum.
        ["put", document] if is_document(node, key) => {
            return Some(superseding(commit_of(key, Action::Put(bytes(document))), Supersede::all()));
        }
        [verb @ ("push" | "prepend" | "pull"), array, item] => return edit_array(node, key, verb, array, item),
        ["put", value] => Action::Put(bytes(value)),
        ["patch", patch] => Action::Patch(bytes(patch)),
        ["set", path, value] => edit(path.into(), value),
        ["delete"] => Action::Delete,
        ["add", element] => Action::Add(vec![bytes(element)]),
        ["remove", element] => Action::Remove(vec![bytes(element)]),
        ["increment", amount] => Action::Increment(amount.parse().unwrap()),
        ["increment", path, amount] => edit(sums::totals_field(path), amount),
        _ => panic!("unknown write {words:?}"),
    };
    Some(commit_of(key, action))
}

fn superseding(mut commit: Commit, supersede: Supersede) -> Commit {
    commit.edits[0].supersede = supersede;
    commit
}

fn is_document(node: &Node, key: &str) -> bool {
    node.replica.catalog().keyspace(split(key).0).unwrap().1.kind == KeyspaceKind::Doc
}

/// Reads a document, changes one of its arrays, and saves it with the context. `pull` also accepts the id of an item.
fn edit_array(node: &mut Node, key: &str, verb: &str, array: &str, item: &str) -> Option<Commit> {
    let mut document = shown(&kept(node, key))?;
    let mut items = document[array].as_array().cloned().unwrap_or_default();
    let item: Value = serde_json::from_str(item).unwrap();
    match verb {
        "push" => items.push(item),
        "prepend" => items.insert(0, item),
        _ => _ = items.remove(items.iter().position(|one| *one == item || one["id"] == item)?),
    }
    document[array] = json!(items);
    Some(superseding(commit_of(key, Action::Put(document::text(&document))), Supersede::Shown(context(node, key))))
}

fn convert(node: &mut Node, key: &str) -> Option<Dot> {
    let (keyspace, key) = split(key);
    let action = Action::SetFields(vec![Directive::Convert { is_forced: true }.into()]);
    let action = ReviewAction::Resolve { action, supersede: Supersede::Held };
    let review = ReviewRequest { keyspace: keyspace.to_owned(), key: key.to_owned().into(), action };
    let request = node.submit(Work::Review(review).into());
    node.written(request).unwrap().dot
}

fn milliseconds(ttl: &str) -> u64 {
    match ttl.strip_suffix('h') {
        Some(hours) => hours.parse::<u64>().unwrap() * HOUR_MS,
        None => ttl.trim_end_matches("ms").parse().unwrap(),
    }
}

/// The values of a document that reads return.
fn kept(node: &mut Node, key: &str) -> Record {
    let record = node.record(key);
    let catalog = node.replica.catalog();
    let (id, _) = catalog.keyspace(split(key).0).unwrap();
    catalog.declarations(id).required.split(&record.visible(node.now.wall_ms)).kept.into_owned()
}

fn shown(record: &Record) -> Option<Value> {
    document::show(record, |_, siblings| document::latest(siblings)).map(|shown| shown.value)
}

fn read_register(record: &Record, kind: Kind, now_ms: u64) -> (String, Option<u64>) {
    let register = Register::at(record, now_ms);
    (sorted(register.shown(kind).map(|one| &one.value)), register.deadline_ms(kind))
}

fn read_document(node: &mut Node, key: &str) -> String {
    let record = kept(node, key);
    let mut text = shown(&record).map(|value| value.to_string()).unwrap_or_default();
    for field in document::conflicting(&record) {
        text += &format!(" {}: {}", field.path().as_str(), sorted(field.siblings().iter().map(|one| &one.value)));
    }
    text
}

fn read_redis(node: &mut Node, key: &str) -> Read {
    let mut run = |operation| text(&redis(node, key, operation).values[0]);
    let value = match &*run("TYPE") {
        "none" => String::new(),
        "string" => run("GET"),
        "hash" => run("HGETALL"),
        "set" => run("SMEMBERS"),
        "zset" => run("ZRANGE 0 -1 WITHSCORES"),
        _ => run("LRANGE 0 -1"),
    };
    Read { value, deadline_ms: run("PEXPIRETIME").parse().ok() }
}

fn text(reply: &Reply) -> String {
    match reply {
        Reply::Status(status) => status.to_string(),
        Reply::Integer(number) => number.to_string(),
        Reply::Double(number) => number.to_string(),
        Reply::Bulk(bytes) => bytes.escape_ascii().to_string(),
        Reply::Array(items) | Reply::Set(items) | Reply::Map(items) | Reply::Pairs(items) => {
            items.iter().map(text).collect::<Vec<_>>().join(" ")
        }
        other => panic!("unexpected reply {other:?}"),
    }
}

fn sorted<'a>(values: impl IntoIterator<Item = &'a Bytes>) -> String {
    let texts: BTreeSet<_> = values.into_iter().map(|value| String::from_utf8_lossy(value)).collect();
    Vec::from_iter(texts).join(" ")
}

//! The benchmark cases. Each has a row with a short description in `docs/internals/profiling.md`.

use std::hint::black_box;
use std::iter;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::merge::{MergeRules, Merged};
use polyarch_crdt::{AppliedSet, ClusterKey, Dot, FieldChange, FieldPath, Hlc, Origin, Record, Sibling, document};
use polyarch_protocol::catalog::KeyspaceKind;
use polyarch_protocol::client::{
    ClientRequest, ClientResponse, Request, Response, Supersede, WriteChange, WriteRequest,
};
use polyarch_protocol::limits::wire;
use polyarch_protocol::peer::{ClusterId, Subscribe};
use polyarch_protocol::{
    ChainHead, ChainHeads, Change, Dependencies, Durability, Effect, Feed, FeedStep, Frontier, Input, KeyspaceId,
    Limits, Now, Output, RecordKey, Replica, ReplicaConfig, RequestTag, SettledFields, Timings, WriteSet,
};
use polyarch_store::log::{Log, LogConfig};
use polyarch_store::memtable::{Entry, Memtable};
use polyarch_store::state::{MemoryOpener, MemoryState};
use polyarch_store::{Store, StoreConfig};

use crate::null_directory::NullDirectory;
use crate::{Case, Run};

/// All cases. Rename a case when its work changes, because its count is no longer comparable with the old one.
pub const CASES: [Case; 10] = [
    Case { name: "record-apply", prepare: record_apply },
    Case { name: "write-set-apply", prepare: write_set_apply },
    Case { name: "write-set-encode", prepare: write_set_encode },
    Case { name: "write-set-decode", prepare: write_set_decode },
    Case { name: "log-append", prepare: log_append },
    Case { name: "memtable-put", prepare: memtable_put },
    Case { name: "memtable-get", prepare: memtable_get },
    Case { name: "document-show", prepare: document_show },
    Case { name: "feed-group", prepare: feed_group },
    Case { name: "client-write", prepare: client_write },
];

/// The origin of all write sets.
const ORIGIN: Origin = Origin::new(1, 0x9f2c_01ab);
const KEYSPACE: KeyspaceId = KeyspaceId { dot: Dot::new(ORIGIN, 1), index: 0 };
const NOW: Now = Now { wall_ms: 1_764_950_400_000, mono_ms: 10_000 };
/// The number of write sets that a busy node syncs, publishes and sends together.
const GROUP: usize = 16;

/// Replaces the value of a record that the writer has read.
fn record_apply() -> Run {
    let (path, value, mut seen) = (FieldPath::opaque(), value(), Vec::new());
    let (mut record, mut applied) = (Record::default(), AppliedSet::new());
    run(move || {
        let dot = Dot::new(ORIGIN, applied.seq(ORIGIN) + 1);
        let change = FieldChange { path: &path, supersedes: &seen, put: Some(&value) };
        let outcome = record.apply(dot, Hlc::new(NOW.wall_ms, 0), &change, &applied);
        applied.add(dot);
        seen = vec![dot];
        outcome
    })
}

/// Applies a write set to a store, including its digest, hash chain and conflict ledger.
fn write_set_apply() -> Run {
    let (mut store, mut frontier) = store();
    let mut write_set = write_set(1);
    let bytes = write_set.encode();
    run(move || {
        let summary = frontier.apply(&mut store, &write_set, &bytes).expect("memory is read");
        write_set.changes[0].supersedes = vec![write_set.dot];
        write_set.dot.seq += 1;
        summary
    })
}

fn write_set_encode() -> Run {
    let write_set = write_set(2);
    run(move || write_set.encode())
}

fn write_set_decode() -> Run {
    let bytes = write_set(2).encode();
    run(move || WriteSet::decode(&bytes).expect("it was encoded above"))
}

/// Appends a group of write sets to the log, and syncs it.
fn log_append() -> Run {
    let mut log = log();
    let (bytes, heads) = (write_set(2).encode(), ChainHeads::default());
    run(move || {
        for _ in 0..GROUP {
            log.append(&bytes, &heads).expect("there is room");
        }
        log.sync().expect("nothing fails")
    })
}

/// Publishes the records of a group, replacing older versions.
fn memtable_put() -> Run {
    let (memtable, entries) = memtable();
    run(move || {
        memtable.publish(
            &mut SettledFields::default(),
            entries.iter().step_by(entries.len() / GROUP).cloned().map(Into::into),
        );
    })
}

/// Reads a recently written record.
fn memtable_get() -> Run {
    let (memtable, entries) = memtable();
    let (key, _) = entries[entries.len() / 3].clone();
    run(move || memtable.get(&key))
}

/// Assembles a document of 20 fields. One field has concurrent values, which a rule merges.
fn document_show() -> Run {
    let mut record = Record::default();
    for field in 0..20 {
        put(&mut record, Dot::new(ORIGIN, 1), &format!("/part-{}/field-{field}", field % 4), &field.to_string().into());
    }
    put(&mut record, Dot::new(ORIGIN, 2), "/part-0/field-0", &Bytes::from_static(b"1"));
    let rule = Arc::clone(MergeRules::default().rule("max").expect("every node knows it"));
    run(move || {
        let merge = |path: &FieldPath, siblings: &[Sibling]| Merged::of(path, siblings, Some(&*rule)).into_value();
        document::show(&record, merge).map(|shown| document::text(&shown.value))
    })
}

/// Reads a group of write sets from the log as a feed does, and encodes the frame for a peer.
fn feed_group() -> Run {
    let (mut log, mut heads) = (log(), ChainHeads::default());
    for write_set in (1..=GROUP as u64).map(write_set) {
        let bytes = write_set.encode();
        log.append(&bytes, &heads).expect("there is room");
        heads.extend(write_set.dot, &bytes);
    }
    log.sync().expect("nothing fails");
    let (log, subscribe) = (log.reader(), Subscribe { subscription: 1, origins: vec![(ORIGIN, ChainHead::NONE)] });
    run(move || match Feed::new(subscribe.clone()).poll(&log, wire::FEED_GROUP_BYTES_MAX) {
        FeedStep::Group(group) => group.encode(),
        step => panic!("there is a group to send, and not {step:?}"),
    })
}

/// A client's write in a group of its own, from the request frame to the response frame.
fn client_write() -> Run {
    let mut replica = replica();
    let change =
        WriteChange { keyspace: "k".to_owned(), key: key(0).into(), put: Some(value()), supersede: Supersede::Held };
    let request = Request::Write(WriteRequest { changes: vec![change] });
    let frame = ClientRequest { id: 1, wait_ms: 1_000, token: None, request }.encode();
    run(move || {
        let ClientRequest { id, request, .. } = ClientRequest::decode(&frame).expect("it was encoded above");
        let response = match request {
            Request::Write(write) => answer(&mut replica, |tag| Input::Write(tag, write)),
            other => panic!("a write was encoded, and not {other:?}"),
        };
        ClientResponse { id, result: Ok(response) }.encode()
    })
}

/// Wraps `work` so that the optimizer cannot remove its result.
fn run<T>(mut work: impl FnMut() -> T + 'static) -> Run {
    Box::new(move || drop(black_box(work())))
}

/// Keys and values are as long as those of `polyarch bench`.
fn key(number: usize) -> String {
    format!("{number:016}")
}

fn value() -> Bytes {
    vec![b'v'; 100].into()
}

/// A typical write set, which replaces the previous value of its origin.
fn write_set(seq: u64) -> WriteSet {
    let before = (seq > 1).then(|| Dot::new(ORIGIN, seq - 1));
    let change = Change {
        keyspace: KEYSPACE,
        key: key(0).into(),
        field: FieldPath::opaque(),
        supersedes: before.into_iter().collect(),
        effect: Effect::Put(value()),
    };
    WriteSet {
        dot: Dot::new(ORIGIN, seq),
        hlc: Hlc::new(NOW.wall_ms, 0),
        dependencies: Dependencies::Changed(AppliedSet::new()),
        changes: vec![change],
    }
}

/// Adds a sibling to a field.
fn put(record: &mut Record, dot: Dot, path: &str, value: &Bytes) {
    let change = FieldChange { path: &path.into(), supersedes: &[], put: Some(value) };
    let _outcome = record.apply(dot, Hlc::new(NOW.wall_ms, 0), &change, &AppliedSet::new());
}

fn log() -> Log<NullDirectory> {
    Log::open(NullDirectory, LogConfig::default(), None).expect("nothing fails").0
}

/// A memtable with 1,024 records, over a state store that is never read.
fn memtable() -> (Memtable<()>, Vec<Entry>) {
    let mut record = Record::default();
    put(&mut record, Dot::new(ORIGIN, 1), "", &value());
    let record = Arc::new(record);
    let entry = |number| (RecordKey::new(KEYSPACE, key(number).as_bytes()), Arc::clone(&record));
    let entries: Vec<Entry> = (0..1_024).map(entry).collect();
    let memtable = Memtable::new(Arc::new(()));
    memtable.publish(&mut SettledFields::default(), entries.iter().cloned().map(Into::into));
    (memtable, entries)
}

/// The shipped store.
type MemoryStore = Store<NullDirectory, MemoryState>;

fn store() -> (MemoryStore, Frontier) {
    let opened = MemoryStore::open(NullDirectory, MemoryOpener::default(), &StoreConfig::default());
    let (store, frontier, _) = opened.expect("nothing fails");
    (store, frontier)
}

/// The only node of a cluster, with an `mv` keyspace called `k`.
fn replica() -> Replica<MemoryStore> {
    let config = ReplicaConfig {
        server_id: 1,
        boot_id: 7,
        cluster_id: ClusterId(9),
        name: "node-1".to_owned(),
        addresses: vec!["node-1:7400".to_owned()],
        durability: Durability::Sync,
        limits: Limits::default(),
        timings: Timings::default(),
        conflicts_per_million_max: 1_000,
        merge_rules: Vec::new(),
        coordination: Default::default(),
    };
    let (store, frontier) = store();
    let mut replica = Replica::open(config, store, frontier, NOW).expect("memory is read");
    replica.handle(Input::Found(ClusterKey { id: 1, secret: [7; 32] }), NOW);
    answer(&mut replica, |tag| Input::CreateKeyspace(tag, "k".to_owned(), KeyspaceKind::Mv));
    replica
}

/// Handles a request, syncs and polls the outputs, as a node's driver does.
fn answer(replica: &mut Replica<MemoryStore>, input: impl FnOnce(RequestTag) -> Input) -> Response {
    replica.handle(input(RequestTag { connection: 1, request: 1 }), NOW);
    let end = replica.storage_mut().sync().expect("nothing fails");
    replica.handle(Input::Durable(end), NOW);
    let answers = iter::from_fn(|| replica.poll_output(end)).filter_map(|output| match output {
        Output::Answer(_, result) => Some(result.expect("nothing speaks against it")),
        _ => None,
    });
    answers.last().expect("a request is answered")
}

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::register::Register;
use polyarch_crdt::{
    AppliedSet, CausalContext, ClusterKey, Dot, FieldPath, Hlc, Origin, Record, SealedContext, counter, document,
};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::event::Event;
use polyarch_model::api::{Refusal, Response, Supersede, Written};
use polyarch_model::cluster::catalog::{KeyspaceKind, MemberChange, MemberStatus};
use polyarch_model::cluster::level::Level;
use polyarch_model::cluster::topology::Topology;
use polyarch_model::frontier::Frontier;
use polyarch_model::limits::Limits;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey, elements_prefix};
use polyarch_model::model::write_set::{Change, Dependencies, Effect, WriteSet};
use polyarch_model::replication::digest_diff::{BucketKeys, BucketReader, BucketsWanted};
use polyarch_model::storage::Storage;
use polyarch_protocol::peer::{
    ClockReply, ClusterId, FeedGroup, Heartbeat, Hello, PeerMessage, PeerVersion, Subscribe,
};
use polyarch_protocol::{
    Durability, Feed, FeedStep, Input, LinkId, Now, Output, Replica, ReplicaConfig, RequestTag, Timings, context_scope,
};

use super::storage::MemoryStorage;

pub(crate) const CLUSTER: ClusterId = ClusterId(0x0c1a_5e77);
const WALL_MS: u64 = 1_700_000_000_000;

pub(crate) fn key() -> ClusterKey {
    ClusterKey { id: 1, secret: [7; 32] }
}

pub(crate) fn config(server_id: u32, boot: u128) -> ReplicaConfig {
    ReplicaConfig {
        server_id,
        boot_id: u128::from(server_id) << 64 | boot,
        cluster_id: CLUSTER,
        name: format!("node-{server_id}"),
        addresses: vec![format!("node-{server_id}:7400")],
        durability: Durability::Sync,
        limits: Limits::default(),
        timings: Timings::default(),
        conflicts_per_million_max: 1_000,
        merge_rules: Vec::new(),
        coordination: Default::default(),
    }
}

/// One replica with its storage, driven by the test. It syncs on request, or always.
pub(crate) struct Node {
    pub(crate) config: ReplicaConfig,
    pub(crate) replica: Replica<MemoryStorage>,
    pub(crate) now: Now,
    pub(crate) ticks: usize,
    pub(crate) syncs: bool,
    /// Whether background scans of its records succeed.
    pub(crate) scans: bool,
    /// Whether its voter ignores all messages.
    pub(crate) has_mute_voter: bool,
    /// The keyspace of each background scan.
    pub(crate) scanned: Vec<KeyspaceId>,
    pub(crate) feeds: BTreeMap<LinkId, Feed>,
    pub(crate) answers: BTreeMap<u64, Result<Response, Refusal>>,
    pub(crate) events: Vec<Event>,
    pub(crate) sent: Vec<(LinkId, PeerMessage)>,
    pub(crate) closed: Vec<(LinkId, String)>,
    /// How many groups were taken, per link.
    pub(crate) taken: BTreeMap<LinkId, usize>,
    /// The links on which a snapshot fetch was requested.
    pub(crate) fetches: Vec<LinkId>,
    heartbeats: Vec<(LinkId, Heartbeat)>,
    last_heartbeats: BTreeMap<LinkId, Heartbeat>,
    posted: usize,
    voter: super::voter::SoleVoter,
    boots: u128,
    requests: u64,
}

impl Node {
    pub(crate) fn new(server_id: u32) -> Self {
        Self::with(config(server_id, 1))
    }

    pub(crate) fn with(config: ReplicaConfig) -> Self {
        let now = Now { wall_ms: WALL_MS, mono_ms: 10_000 };
        let replica = Replica::open(config.clone(), MemoryStorage::default(), Frontier::default(), now)
            .expect("an empty storage opens");
        Self {
            config,
            replica,
            now,
            ticks: 0,
            syncs: true,
            scans: true,
            scanned: Vec::new(),
            feeds: BTreeMap::new(),
            answers: BTreeMap::new(),
            events: Vec::new(),
            sent: Vec::new(),
            closed: Vec::new(),
            taken: BTreeMap::new(),
            fetches: Vec::new(),
            heartbeats: Vec::new(),
            last_heartbeats: BTreeMap::new(),
            posted: 0,
            has_mute_voter: false,
            voter: Default::default(),
            boots: 1,
            requests: 0,
        }
    }

    /// A node that initialized its cluster, with an mv keyspace `m` and an lww keyspace `l`.
    pub(crate) fn founded(server_id: u32) -> Self {
        let mut node = Self::new(server_id);
        node.found();
        node
    }

    pub(crate) fn found(&mut self) {
        self.handle(Input::Found(key(), Level::NEWEST));
        self.create_keyspace("m", KeyspaceKind::Mv).expect("it is new");
        self.create_keyspace("l", KeyspaceKind::Lww).expect("it is new");
        self.settle();
    }

    pub(crate) fn handle(&mut self, input: Input) {
        self.replica.handle(input, self.now);
    }

    pub(crate) fn sync(&mut self) {
        let end = self.replica.storage_mut().sync();
        self.handle(Input::Durable(end));
    }

    /// Performs the outputs that are due. Returns whether there were any.
    pub(crate) fn settle(&mut self) -> bool {
        if self.syncs && self.replica.storage().staged_end() > self.replica.storage().durable_end() {
            self.sync();
        }
        self.perform()
    }

    /// Performs what is due, without a sync.
    pub(crate) fn perform(&mut self) -> bool {
        let mut any = false;
        while let Some(output) = self.replica.poll_output(self.replica.storage().durable_end()) {
            any = true;
            match output {
                Output::Answer(tag, result) => {
                    let twice = self.answers.insert(tag.request, result);
                    assert!(twice.is_none(), "a request is answered once");
                }
                Output::Send(link, message) => self.record_sent(link, message),
                Output::Serve(link, feed) => {
                    self.feeds.insert(link, feed);
                }
                Output::ServeMore(link, extension) => {
                    if let Some(feed) = self.feeds.get_mut(&link) {
                        feed.extend(extension);
                    }
                }
                // These tests poll every feed.
                Output::FeedMore(_) => {}
                Output::FetchSnapshot(link) => self.fetches.push(link),
                Output::ScanBuckets(wanted) => {
                    let keys = self.scans.then(|| self.keys_of(wanted));
                    self.handle(Input::BucketsScanned(keys));
                }
                Output::Voter(_) if self.has_mute_voter => {}
                Output::Voter(message) => {
                    for (group, response) in self.voter.respond(self.config.server_id, message) {
                        self.handle(Input::Voter(group, response));
                    }
                }
                Output::Scan(scan) => {
                    self.scanned.push(scan.keyspace());
                    let storage = self.replica.storage();
                    let scanned = scan.run(
                        |after, budget| {
                            polyarch_model::replication::snapshot::SnapshotRecords::records(
                                storage,
                                Some(after),
                                budget,
                            )
                            .ok()
                            .filter(|_| self.scans)
                        },
                        |key| Some(storage.all_records().get(key).cloned().unwrap_or_default().into()),
                    );
                    self.handle(Input::Scanned(scanned));
                }
                Output::GroupTaken(link) => *self.taken.entry(link).or_default() += 1,
                Output::CloseLink(link, reason) => {
                    self.feeds.remove(&link);
                    self.closed.push((link, reason));
                }
                Output::Event(event @ Event::WriteMalformed { .. }) => panic!("{event}"),
                Output::Event(event) => self.events.push(event),
            }
        }
        any
    }

    fn keys_of(&mut self, wanted: BucketsWanted) -> BucketKeys {
        let mut reader = BucketReader::new(wanted);
        assert_eq!(*reader.applied(), self.applied(), "these tests read at once");
        let keyspaces: Vec<KeyspaceId> = self.replica.catalog().keyspaces().map(|(id, ..)| id).collect();
        for keyspace in [vec![KeyspaceId::SYSTEM], keyspaces].concat() {
            let records = self.replica.storage_mut().keyspace_records(keyspace).expect("they are in memory");
            records.iter().for_each(|(key, record)| _ = reader.take(key, record));
        }
        reader.finish()
    }

    /// The messages that were sent since the last call.
    pub(crate) fn unposted(&mut self) -> Vec<(LinkId, PeerMessage)> {
        let new = self.sent[self.posted.min(self.sent.len())..].to_vec();
        self.posted = self.sent.len();
        new
    }

    /// Forgets what was sent and what happened so far.
    pub(crate) fn forget(&mut self) {
        self.forget_sent();
        self.events.clear();
    }

    /// Forgets what was sent.
    pub(crate) fn forget_sent(&mut self) {
        (self.posted, self.sent) = (0, Vec::new());
        self.heartbeats.clear();
    }

    pub(crate) fn advance(&mut self, ms: u64) {
        self.now.mono_ms += ms;
        self.now.wall_ms += ms;
    }

    /// `ms` pass, tick by tick.
    pub(crate) fn run_ms(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            self.advance(100);
            self.tick();
            self.settle();
        }
    }

    /// Ticks when the replica requests it, as a driver does.
    pub(crate) fn tick(&mut self) {
        if self.replica.tick_due_ms() <= self.now.mono_ms {
            self.ticks += 1;
            self.handle(Input::Tick);
        }
    }

    /// A power cut or, with all synced before, a restart: another process over what the disk has.
    pub(crate) fn crash(&mut self) {
        let (storage, frontier) = self.replica.storage().crash();
        self.reopen(storage, frontier);
    }

    /// Another process over the same disk, all of it synced: without the cost of reading the log again.
    pub(crate) fn restart(&mut self) {
        self.sync();
        self.perform();
        let (storage, frontier) = (std::mem::take(self.replica.storage_mut()), self.replica.frontier().clone());
        self.reopen(storage, frontier);
    }

    pub(crate) fn reopen(&mut self, storage: MemoryStorage, frontier: Frontier) {
        self.boots += 1;
        self.voter.restart();
        self.config.boot_id = config(self.config.server_id, self.boots).boot_id;
        self.replica = Replica::open(self.config.clone(), storage, frontier, self.now).expect("its storage reads");
        self.feeds.clear();
        self.fetches.clear();
    }

    fn tag(&mut self) -> RequestTag {
        self.requests += 1;
        RequestTag { connection: 1, request: self.requests }
    }

    /// Submits a request; its response arrives when it is due.
    pub(crate) fn ask(&mut self, input: impl FnOnce(RequestTag) -> Input) -> u64 {
        let tag = self.tag();
        self.handle(input(tag));
        tag.request
    }

    pub(crate) fn answer(&mut self, request: u64) -> Option<Result<Response, Refusal>> {
        self.settle();
        self.answers.get(&request).cloned()
    }

    pub(crate) fn write(&mut self, changes: Vec<Edit>) -> Result<Written, Refusal> {
        let request = self.ask(|tag| Input::Edit(tag, changes, None));
        self.written(request)
    }

    pub(crate) fn written(&mut self, request: u64) -> Result<Written, Refusal> {
        match self.answer(request).expect("a synced write is answered")? {
            Response::Written(written) => Ok(written),
            other => panic!("{other:?} to a write"),
        }
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) -> Result<Written, Refusal> {
        self.write(vec![change(key, Some(value), Supersede::Held)])
    }

    pub(crate) fn put_over(&mut self, key: &str, value: &str, supersede: Supersede) -> Result<Written, Refusal> {
        self.write(vec![change(key, Some(value), supersede)])
    }

    pub(crate) fn create_keyspace(&mut self, name: &str, kind: KeyspaceKind) -> Result<Written, Refusal> {
        let request = self.ask(|tag| Input::CreateKeyspace(tag, name.to_owned(), kind));
        self.written(request)
    }

    pub(crate) fn change_member(&mut self, server_id: u32, change: MemberChange) -> Result<Written, Refusal> {
        let request = self.ask(|tag| Input::ChangeMember(tag, server_id, change));
        self.written(request)
    }

    pub(crate) fn set_topology(&mut self, text: &str) -> Result<Written, Refusal> {
        let topology: Topology = text.parse().expect("it is one");
        let request = self.ask(|tag| Input::SetTopology(tag, topology));
        self.written(request)
    }

    /// A member's status, as this node knows it.
    pub(crate) fn sees(&self, server_id: u32) -> MemberStatus {
        self.replica.catalog().member(server_id).expect("it is a member").status
    }

    pub(crate) fn status(&mut self) -> polyarch_model::api::StatusView {
        let request = self.ask(Input::Status);
        match self.answer(request) {
            Some(Ok(Response::Status(status))) => *status,
            other => panic!("{other:?} to a question about status"),
        }
    }

    pub(crate) fn condition(&mut self) -> polyarch_model::api::health::ConditionView {
        let request = self.ask(Input::Condition);
        match self.answer(request) {
            Some(Ok(Response::Condition(condition))) => *condition,
            other => panic!("{other:?} to a question about its condition"),
        }
    }

    pub(crate) fn conflict_rates(&mut self) -> Vec<polyarch_model::api::conflict_rate::ConflictRateView> {
        let request = self.ask(Input::ConflictRates);
        match self.answer(request) {
            Some(Ok(Response::ConflictRates(rates))) => rates,
            other => panic!("{other:?} to a question about conflicts"),
        }
    }

    /// Resumes quarantined feeds, and returns their origins.
    pub(crate) fn retry(&mut self, origin: Option<Origin>) -> Result<Vec<Origin>, Refusal> {
        let request = self.ask(|tag| Input::RetryOrigin(tag, origin));
        match self.answer(request).expect("it is answered")? {
            Response::Retried(origins) => Ok(origins),
            other => panic!("{other:?} to a retry"),
        }
    }

    pub(crate) fn record(&mut self, key: &str) -> Record {
        let place = self.place(key).expect("the keyspace is known here");
        self.replica.storage_mut().record(&place).expect("it is in memory")
    }

    pub(crate) fn place(&self, key: &str) -> Option<RecordKey> {
        let (keyspace, key) = split(key);
        let (id, _) = self.replica.catalog().keyspace(keyspace)?;
        Some(RecordKey::new(id, key.as_bytes()))
    }

    /// The live values of a key as the keyspace's kind returns them, in order of their bytes.
    pub(crate) fn shown(&mut self, key: &str) -> Vec<String> {
        self.settle();
        let (_, definition) = self.replica.catalog().keyspace(split(key).0).expect("the keyspace is known here");
        let (kind, record) = (definition.kind, self.record(key));
        let register = Register::at(&record, self.now.wall_ms);
        let text = |value: &Bytes| String::from_utf8_lossy(value).into_owned();
        let mut values: Vec<String> = match kind {
            KeyspaceKind::Lww => register.winner().map(|s| text(&s.value)).into_iter().collect(),
            KeyspaceKind::Mv => register.values().map(|s| text(&s.value)).collect(),
            KeyspaceKind::Doc => {
                let shown = document::show(&record, |_, siblings| document::latest(siblings));
                shown.map(|shown| shown.value.to_string()).into_iter().collect()
            }
            KeyspaceKind::Set => self.elements(key),
            KeyspaceKind::Counter => counter::value(&record).map(|value| value.to_string()).into_iter().collect(),
        };
        values.sort();
        values
    }

    fn elements(&mut self, key: &str) -> Vec<String> {
        let (name, set) = split(key);
        let (id, _) = self.replica.catalog().keyspace(name).expect("the keyspace is known here");
        let prefix = elements_prefix(set.as_bytes());
        let records = self.replica.storage_mut().records(id, &prefix, usize::MAX).expect("they are in memory");
        let live = records.iter().filter(|(_, record)| !record.is_deleted());
        live.map(|(key, _)| String::from_utf8_lossy(&key.key()[prefix.len()..]).into_owned()).collect()
    }

    /// The context that a read of the key returns now.
    pub(crate) fn context(&mut self, key: &str) -> SealedContext {
        let record = self.record(key);
        let kind =
            self.replica.catalog().keyspace(split(key).0).and_then(|(_, definition)| definition.kind.of_register());
        match kind {
            Some(kind) => self.seal(key, &Register::at(&record, self.now.wall_ms).full_context(kind)),
            None => self.seal(key, &CausalContext::of(&record)),
        }
    }

    /// A context of exactly these dots, as some node may have sealed it.
    pub(crate) fn context_of(&mut self, key: &str, dots: &[Dot]) -> SealedContext {
        let mut record = Record::default();
        for dot in dots {
            let value = Bytes::new();
            let change = polyarch_crdt::FieldChange { path: &FieldPath::opaque(), supersedes: &[], put: Some(&value) };
            let _ = record.apply(*dot, Hlc::default(), &change, &AppliedSet::new());
        }
        self.seal(key, &CausalContext::of(&record))
    }

    pub(crate) fn seal(&self, key: &str, context: &CausalContext) -> SealedContext {
        let (place, cluster) = (self.place(key).expect("the keyspace is known here"), CLUSTER.to_bytes());
        let keys = self.replica.catalog().cluster_keys();
        context.seal(keys.sealing().expect("it has joined"), &context_scope(&cluster, &place))
    }

    /// The origin of this process's own writes: of the last write set of this server in its log.
    pub(crate) fn last_own(&self) -> WriteSet {
        let own = |w: &WriteSet| w.dot.origin.server_id == self.config.server_id;
        self.replica.storage().write_sets().into_iter().rfind(own).expect("it wrote")
    }

    // A peer that the test simulates.

    /// A link to a member that has sent its hello.
    pub(crate) fn meet(&mut self, link: u64, server_id: u32) {
        self.link_up(link, server_id, true);
        self.hello(link, server_id, u128::from(server_id));
    }

    pub(crate) fn link_up(&mut self, link: u64, server_id: u32, dialed: bool) {
        self.link_up_of(link, server_id, dialed, PeerVersion::NEWEST);
    }

    pub(crate) fn link_up_of(&mut self, link: u64, server_id: u32, dialed: bool, version: PeerVersion) {
        let (link, address) = (LinkId(link), format!("node-{server_id}:{link}"));
        self.handle(Input::LinkUp { link, server_id, dialed, version, address });
        self.settle();
    }

    pub(crate) fn hello(&mut self, link: u64, server_id: u32, boot_id: u128) {
        let hello = Hello { cluster_id: Some(CLUSTER), server_id, boot_id };
        self.receive(link, PeerMessage::Hello(hello));
    }

    pub(crate) fn receive(&mut self, link: u64, message: PeerMessage) {
        self.handle(Input::Message(LinkId(link), message));
        self.settle();
    }

    pub(crate) fn receive_applied(&mut self, link: u64, applied: &[Dot]) {
        let beat = heartbeat(applied, self.now.wall_ms);
        self.receive(link, PeerMessage::Heartbeat(beat));
    }

    /// The peer's reply to a clock probe, without any delay.
    pub(crate) fn receive_clock(&mut self, link: u64, clock_ms: u64) {
        self.receive(link, PeerMessage::ClockReply(ClockReply { probe: self.now.mono_ms, clock_ms }));
    }

    /// The newest subscription that was sent on a link.
    pub(crate) fn subscription(&self, link: u64) -> Option<&Subscribe> {
        self.sent.iter().rev().find_map(|(to, message)| match message {
            PeerMessage::Subscribe(subscribe) if to.0 == link => Some(subscribe),
            _ => None,
        })
    }

    /// The origins of the newest subscription on a link.
    pub(crate) fn fed_on(&self, link: u64) -> Vec<Origin> {
        self.subscription(link).map_or_else(Vec::new, |s| s.origins.iter().map(|(origin, _)| *origin).collect())
    }

    pub(crate) fn subscribes_sent(&self, link: u64) -> usize {
        let is_subscribe =
            |(to, message): &&(LinkId, PeerMessage)| to.0 == link && matches!(message, PeerMessage::Subscribe(_));
        self.sent.iter().filter(is_subscribe).count()
    }

    /// The heartbeats that name no base. A difference is completed as the peer would.
    pub(crate) fn heartbeats_sent(&self, link: u64) -> Vec<&Heartbeat> {
        self.heartbeats.iter().filter(|(to, _)| to.0 == link).map(|(_, beat)| beat).collect()
    }

    fn record_sent(&mut self, link: LinkId, message: PeerMessage) {
        let beat = match &message {
            PeerMessage::Heartbeat(beat) => Some(beat.clone()),
            PeerMessage::HeartbeatDelta(delta) => self.last_heartbeats.get(&link).map(|last| delta.apply(last)),
            _ => None,
        };
        if let Some(beat) = beat {
            self.last_heartbeats.insert(link, beat.clone());
            self.heartbeats.push((link, beat));
        }
        self.sent.push((link, message));
    }

    /// Feeds write sets on a link under its newest subscription.
    pub(crate) fn feed(&mut self, link: u64, write_sets: &[WriteSet]) {
        self.feed_bytes(link, write_sets.iter().map(WriteSet::encode).collect());
    }

    pub(crate) fn feed_bytes(&mut self, link: u64, write_sets: Vec<Bytes>) {
        let subscription = self.subscription(link).map_or(0, |s| s.subscription);
        self.handle(Input::FeedGroup { link: LinkId(link), subscription, write_sets });
        self.settle();
    }

    pub(crate) fn applied(&self) -> AppliedSet {
        self.replica.frontier().heads.applied().clone()
    }

    pub(crate) fn count(&self, is: impl Fn(&Event) -> bool) -> usize {
        self.events.iter().filter(|event| is(event)).count()
    }

    /// The names of the active alarms.
    pub(crate) fn alarms(&self) -> Vec<&'static str> {
        self.replica.alarms(self.now).iter().map(Event::name).collect()
    }

    /// All steps of this node's feed for a subscription.
    pub(crate) fn served(&self, subscribe: Subscribe, bytes_max: usize) -> Vec<FeedStep> {
        let mut feed = Feed::new(subscribe);
        let mut steps = Vec::new();
        loop {
            match feed.poll(self.replica.storage(), bytes_max) {
                FeedStep::Idle => return steps,
                FeedStep::Again => {}
                step => steps.push(step),
            }
            assert!(steps.len() < 1_000, "a feed comes to rest");
        }
    }
}

/// `k` of keyspace `m`, or `l/k` of keyspace `l`.
pub(crate) fn split(key: &str) -> (&str, &str) {
    key.split_once('/').unwrap_or(("m", key))
}

pub(crate) fn change(key: &str, put: Option<&str>, supersede: Supersede) -> Edit {
    let (keyspace, key) = split(key);
    Edit {
        keyspace: keyspace.to_owned(),
        key: Bytes::copy_from_slice(key.as_bytes()),
        action: put.map_or(Action::Delete, |value| Action::Put(Bytes::copy_from_slice(value.as_bytes()))),
        supersede,
    }
}

pub(crate) fn heartbeat(applied: &[Dot], clock_ms: u64) -> Heartbeat {
    Heartbeat { applied: applied.iter().copied().collect(), digest: None, clock_ms, paused: Vec::new() }
}

/// A write set of another server: it puts `value` at a key of its own, and depends on `needs`.
pub(crate) fn foreign(dot: Dot, needs: &[Dot], value: &str) -> WriteSet {
    let applied: AppliedSet = needs.iter().copied().collect();
    let dependencies = match dot.seq {
        1 => Dependencies::Whole { predecessor: None, applied },
        _ => Dependencies::Changed(applied),
    };
    let keyspace = KeyspaceId { dot: Dot::new(Origin::new(1, 1), 1), index: 0 };
    WriteSet {
        dot,
        hlc: Hlc::new(WALL_MS, 1),
        dependencies,
        changes: vec![Change {
            keyspace,
            key: format!("{dot}").into(),
            field: FieldPath::opaque(),
            supersedes: Vec::new(),
            effect: Effect::Put(Bytes::copy_from_slice(value.as_bytes())),
        }],
    }
}

//! Members and clients that have a valid certificate and send arbitrary input to a node.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, ClusterKey, Dot, FieldPath, SealedContext};
use polyarch_model::api;
use polyarch_model::api::admin::{Command, Release};
use polyarch_model::api::commit::{Check, Commit, Condition, Idempotency, KeyExpiry, WriteConcern};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::ranges::IdRequest;
use polyarch_model::api::users::UserUpdate;
use polyarch_model::api::{Admin, ClientRequest, Read, Refusal, Request, Response, Supersede, Write};
use polyarch_model::cluster::catalog::{KeyspaceKind, MemberChange, SystemRecord, base_key, member_key, topology_key};
use polyarch_model::cluster::level::Level;
use polyarch_model::cluster::ownership::{order_key, routing_key, sequence_key};
use polyarch_model::cluster::schema::{dropped_key, expiring_key, level_key, quiesce_key};
use polyarch_model::limits::Limits;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::range::{KeyRange, Owner, RoutingPolicy};
use polyarch_model::model::sequence::Sequence;
use polyarch_model::model::write_set::{Change, Dependencies, Effect, WriteSet};
use polyarch_model::replication::digest_diff::BucketReader;
use polyarch_model::replication::snapshot::SnapshotRequest;
use polyarch_model::storage::Storage;
use polyarch_protocol::call::{Call, CallBody, Report};
use polyarch_protocol::peer::{ClusterId, FeedGroup, Heartbeat, Hello, PeerMessage, PeerVersion};
use polyarch_protocol::{
    Durability, Feed, FeedStep, Input, LinkId, Now, Output, Replica, ReplicaConfig, RequestTag, Timings, Work,
};
use polyarch_store::files::simulated::SimulatedDisk;
use polyarch_store::state::{MemoryOpener, MemoryState, ScanBudget, ScanRange};
use polyarch_store::verify_parts;

use super::logs::{MemoryStore, check_digest, small_store};
use crate::script::{Script, WALL_MS};

const CLUSTER: ClusterId = ClusterId(9);
const ACTIONS_MAX: usize = 60;
/// The number of feed steps after each action.
const FEED_STEPS: usize = 50;
/// The maximum number of messages that these few actions may cause.
const SENT_MAX: usize = 3_000;
/// How long a request waits for other members. It ends before the node is checked.
const TIMEOUT_MS: u32 = 1_000;

/// An input is a script of links that open and close, raw messages on them, feeds and client requests.
///
/// The node must survive it. Its log is in causal order and matches its state, and it responds to each request once. It
/// still accepts writes unless a command disabled them, and reopens
/// with the same state.
pub fn hostile_members(data: &[u8]) {
    let mut script = Script::new(data);
    let mut node = Node::founded();
    for _ in 0..ACTIONS_MAX {
        if script.is_at_end() {
            break;
        }
        node.perform_action(&mut script);
        node.settle();
        node.serve();
    }
    node.check_survival();
}

/// The configuration of the replica.
pub(super) fn replica_config(cluster_id: ClusterId) -> ReplicaConfig {
    ReplicaConfig {
        server_id: 1,
        boot_id: 1 << 64 | 1,
        cluster_id,
        name: "node-1".to_owned(),
        addresses: vec!["node-1:7400".to_owned()],
        durability: Durability::Sync,
        limits: Limits::default(),
        timings: Timings::default(),
        conflicts_per_million_max: 1_000,
        merge_rules: Vec::new(),
        coordination: Default::default(),
    }
}

/// The production replica and store, driven directly.
struct Node {
    replica: Replica<MemoryStore>,
    disk: SimulatedDisk,
    state: MemoryState,
    now: Now,
    links: BTreeMap<LinkId, Link>,
    links_made: u64,
    requests: u64,
    answers: BTreeMap<u64, Result<Response, Refusal>>,
    sent: usize,
}

/// The other end of a link, as this node knows it.
struct Link {
    server_id: u32,
    /// The newest subscription that was sent on it.
    subscription: u64,
    feed: Option<Feed>,
}

impl Node {
    fn founded() -> Self {
        let (disk, state) = (SimulatedDisk::new(1, 512), MemoryState::new());
        let opened = MemoryStore::open(disk.clone(), MemoryOpener::new(state.clone()), &small_store());
        let (store, frontier, _) = opened.unwrap_or_else(|error| panic!("{error}"));
        let now = Now { wall_ms: WALL_MS, mono_ms: 10_000 };
        let replica = Replica::open(replica_config(CLUSTER), store, frontier, now).expect("memory is read");
        let (links, answers) = (BTreeMap::new(), BTreeMap::new());
        let mut node = Self { replica, disk, state, now, links, links_made: 0, requests: 0, answers, sent: 0 };
        node.handle(Input::Found(ClusterKey { id: 1, secret: [7; 32] }, Level::FLOOR));
        node.ask(|tag| Input::CreateKeyspace(tag, "m".to_owned(), KeyspaceKind::Mv));
        node.ask(|tag| Input::CreateKeyspace(tag, "l".to_owned(), KeyspaceKind::Lww));
        node.settle();
        node
    }

    fn perform_action(&mut self, script: &mut Script<'_>) {
        let link = script.pick(&self.links.keys().copied().collect::<Vec<_>>());
        match (script.below(16), link) {
            (0, _) | (_, None) => self.link_up(script),
            (1, Some(link)) => self.link_down(link),
            (2, Some(link)) => self.hello(link, script),
            (3 | 4, Some(link)) => self.said(link, &[b"P\x01", script.chunk(80)].concat()),
            (5, Some(link)) => self.claims(link, script),
            (6 | 7, Some(link)) => self.fed(link, script),
            (8, Some(link)) => self.fed_bytes(link, &[b"F\x01", script.chunk(100)].concat()),
            (9, Some(link)) => self.feed_system_record(link, script),
            (10, Some(link)) => self.requested(link, script.chunk(60)),
            (11, _) => self.writes(script),
            (12, _) => self.changes_member(script),
            (13, _) => self.run_ms(20 * u64::from(script.byte())),
            (14, Some(link)) => self.fetches(link, script),
            _ => {
                let salvaged = (0..script.below(3)).map(|_| self.next(script).encode()).collect();
                self.handle(Input::Salvaged(salvaged));
            }
        }
    }

    fn handle(&mut self, input: Input) {
        self.replica.handle(input, self.now);
    }

    fn ask(&mut self, input: impl FnOnce(RequestTag) -> Input) -> u64 {
        self.requests += 1;
        self.handle(input(RequestTag { connection: 1, request: self.requests }));
        self.requests
    }

    fn run_ms(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            self.now = Now { wall_ms: self.now.wall_ms + 100, mono_ms: self.now.mono_ms + 100 };
            self.handle(Input::Tick);
            self.settle();
        }
    }

    /// Syncs, and performs what is due.
    fn settle(&mut self) {
        let store = self.replica.storage_mut();
        if store.staged_end() > store.durable_end() {
            let end = store.sync().expect("the disk syncs");
            self.handle(Input::Durable(end));
        }
        let durable = self.replica.storage().durable_end();
        while let Some(output) = self.replica.poll_output(durable) {
            self.perform(output);
        }
    }

    fn perform(&mut self, output: Output) {
        match output {
            Output::Answer(tag, result) => {
                assert!(self.answers.insert(tag.request, result).is_none(), "a request is answered once");
            }
            Output::Send(link, message) => self.sends(link, &message),
            Output::Serve(link, feed) => {
                if let Some(link) = self.links.get_mut(&link) {
                    link.feed = Some(feed);
                }
            }
            Output::ServeMore(link, extension) => {
                if let Some(feed) = self.links.get_mut(&link).and_then(|link| link.feed.as_mut()) {
                    feed.extend(extension);
                }
            }
            Output::CloseLink(link, _) => _ = self.links.remove(&link),
            Output::ScanBuckets(wanted) => {
                let mut reader = BucketReader::new(wanted);
                let records = self.replica.storage().reader().scan(&ScanRange::everything(), ScanBudget::UNLIMITED);
                let page = records.expect("memory is read");
                page.records.iter().for_each(|(key, record)| _ = reader.take(key, record));
                self.handle(Input::BucketsScanned(Some(reader.finish())));
            }
            Output::Voter(_) => {}
            Output::Scan(scan) => {
                let reader = self.replica.storage().reader();
                let scanned = scan.run(
                    |after, budget| reader.scan(&ScanRange::everything().after(after.clone()), budget).ok(),
                    |key| reader.get(key).ok(),
                );
                self.handle(Input::Scanned(scanned));
            }
            Output::FetchSnapshot(_) => self.handle(Input::SnapshotFailed("there is none".to_owned())),
            Output::Event(event) => assert!(!event.to_string().is_empty()),
            Output::FeedMore(_) | Output::GroupTaken(_) => {}
        }
    }

    fn sends(&mut self, link: LinkId, message: &PeerMessage) {
        self.sent += 1;
        let Some(link) = self.links.get_mut(&link) else { return };
        assert_eq!(PeerMessage::decode(&message.encode()).as_ref(), Ok(message), "what is sent can be read");
        if let PeerMessage::Subscribe(subscribe) = message {
            link.subscription = subscribe.subscription;
        }
    }

    /// Serves every subscription, whatever it requested.
    fn serve(&mut self) {
        let log = self.replica.storage().log_reader();
        for link in self.links.values_mut() {
            let Some(feed) = &mut link.feed else { continue };
            for _ in 0..FEED_STEPS {
                match feed.poll(&log, 1_000) {
                    FeedStep::Idle => break,
                    FeedStep::Group(group) => assert_eq!(FeedGroup::decode(&group.encode().into()), Ok(group)),
                    FeedStep::Again | FeedStep::Refused(_) => {}
                }
            }
        }
    }

    fn link_up(&mut self, script: &mut Script<'_>) {
        self.links_made += 1;
        let (link, server_id) = (LinkId(self.links_made), 1 + script.below(5) as u32);
        let version = if script.one_in(8) { PeerVersion::Outdated } else { PeerVersion::NEWEST };
        self.links.insert(link, Link { server_id, subscription: 0, feed: None });
        let address = format!("node-{server_id}:{}", link.0);
        self.handle(Input::LinkUp { link, server_id, dialed: script.coin(), version, address });
        if !script.one_in(4) {
            self.hello(link, script);
        }
    }

    fn link_down(&mut self, link: LinkId) {
        self.links.remove(&link);
        self.handle(Input::LinkDown(link));
    }

    fn hello(&mut self, link: LinkId, script: &mut Script<'_>) {
        let Some(known) = self.links.get(&link) else { return };
        let server_id = if script.one_in(8) { script.any_number() as u32 } else { known.server_id };
        let cluster_id = [Some(CLUSTER), Some(CLUSTER), None, Some(ClusterId(1))][script.below(4)];
        let hello = Hello { cluster_id, server_id, boot_id: u128::from(script.byte()) };
        self.handle(Input::Message(link, PeerMessage::Hello(hello)));
    }

    /// Passes a frame of the control stream to the replica, as the stream's reader does.
    fn said(&mut self, link: LinkId, frame: &[u8]) {
        if !self.links.contains_key(&link) {
            return;
        }
        match PeerMessage::decode(frame) {
            Ok(message) => self.handle(Input::Message(link, message)),
            Err(error) => self.handle(Input::Unreadable(link, error)),
        }
    }

    fn claims(&mut self, link: LinkId, script: &mut Script<'_>) {
        let mut applied = script.applied();
        if script.coin() {
            applied.join(self.replica.frontier().heads.applied());
        }
        let digest =
            script.coin().then(|| self.replica.frontier().digest.total().wrapping_add(u128::from(script.byte() % 2)));
        let paused = (0..script.below(2)).map(|_| script.origin()).collect();
        let clock_ms = self.now.wall_ms.wrapping_add(script.any_number());
        self.handle(Input::Message(link, PeerMessage::Heartbeat(Heartbeat { applied, digest, clock_ms, paused })));
    }

    /// The next write set of another server, sometimes after a gap.
    fn next(&self, script: &mut Script<'_>) -> WriteSet {
        let origin = script.origin();
        let gap = u64::from(script.one_in(8));
        let dot = Dot::new(origin, self.replica.frontier().heads.applied().seq(origin).saturating_add(1 + gap));
        let applied: AppliedSet = script.applied().iter().filter(|of| of.origin != origin).collect();
        let dependencies = match dot.seq {
            1 => Dependencies::Whole { predecessor: script.coin().then(|| script.dot()), applied },
            _ => Dependencies::Changed(applied),
        };
        let keyspace = match script.pick(&self.replica.catalog().keyspaces().map(|(id, ..)| id).collect::<Vec<_>>()) {
            Some(keyspace) if !script.one_in(8) => keyspace,
            _ => KeyspaceId::SYSTEM,
        };
        let (key, supersedes) = (Bytes::copy_from_slice(&[b'a' + script.below(3) as u8]), script.dots(2));
        let effect = match script.below(3) {
            0 => Effect::Delete,
            _ => Effect::Put(Bytes::copy_from_slice(script.chunk(8))),
        };
        let changes = vec![Change { keyspace, key, field: FieldPath::opaque(), supersedes, effect }];
        WriteSet { dot, hlc: script.hlc(), dependencies, changes }
    }

    fn fed(&mut self, link: LinkId, script: &mut Script<'_>) {
        let write_sets = (0..=script.below(3)).map(|_| self.next(script).encode()).collect();
        let subscription = self.links.get(&link).map_or(0, |link| link.subscription);
        self.handle(Input::FeedGroup { link, subscription, write_sets });
    }

    fn fed_bytes(&mut self, link: LinkId, frame: &[u8]) {
        match FeedGroup::decode(&Bytes::copy_from_slice(frame)) {
            Ok(FeedGroup { subscription, write_sets }) => {
                self.handle(Input::FeedGroup { link, subscription, write_sets });
            }
            Err(error) => self.handle(Input::Unreadable(link, error)),
        }
    }

    /// Sends a record of the system keyspace in the next write set.
    fn feed_system_record(&mut self, link: LinkId, script: &mut Script<'_>) {
        let mut write_set = self.next(script);
        let value = Bytes::from([b"S\x01", script.chunk(40)].concat());
        let key = match SystemRecord::decode(&value) {
            Ok(SystemRecord::Member(member)) => member_key(member.server_id),
            Ok(SystemRecord::Topology(_)) => topology_key(),
            Ok(SystemRecord::Base(_)) => base_key(write_set.dot),
            Ok(SystemRecord::Level(_)) => level_key(),
            Ok(SystemRecord::Dropped(_)) => dropped_key(write_set.changes[0].keyspace),
            Ok(SystemRecord::Expiring) => expiring_key(write_set.changes[0].keyspace),
            Ok(SystemRecord::Quiesce(_)) => quiesce_key(write_set.dot),
            Ok(SystemRecord::Boundary(boundary)) => boundary.key(),
            Ok(SystemRecord::Revocation(revocation)) => revocation.record_key(),
            Ok(SystemRecord::User(record)) => record.part.key("app"),
            Ok(SystemRecord::RangeOrder(_)) => order_key(write_set.changes[0].keyspace),
            Ok(SystemRecord::Routing(_)) => routing_key(write_set.changes[0].keyspace),
            Ok(SystemRecord::Sequence(_)) => sequence_key(write_set.changes[0].keyspace),
            _ => Bytes::copy_from_slice(script.chunk(20)),
        };
        let (keyspace, field, supersedes) = (KeyspaceId::SYSTEM, FieldPath::opaque(), script.dots(1));
        write_set.changes = vec![Change { keyspace, key, field, supersedes, effect: Effect::Put(value) }];
        write_set.changes[0].supersedes.retain(|old| *old != write_set.dot);
        let claimed = PeerMessage::Heartbeat(Heartbeat {
            applied: [write_set.dot].into_iter().collect(),
            digest: None,
            clock_ms: self.now.wall_ms,
            paused: Vec::new(),
        });
        self.handle(Input::Message(link, claimed));
        self.settle();
        let subscription = self.links.get(&link).map_or(0, |link| link.subscription);
        self.handle(Input::FeedGroup { link, subscription, write_sets: vec![write_set.encode()] });
    }

    /// Passes a client's frame to the replica, as the service does. Bytes that are not a request are a script of
    /// coordination.
    fn requested(&mut self, link: LinkId, body: &[u8]) {
        let Ok(ClientRequest { mut request, .. }) = ClientRequest::decode(&[b"Q\x01", body].concat()) else {
            return self.coordinates(link, &mut Script::new(body));
        };
        request.timeout_ms_mut().into_iter().for_each(|timeout_ms| *timeout_ms = TIMEOUT_MS.min(*timeout_ms));
        self.ask(|tag| match request {
            Request::Write(Write::Batch(batch)) if batch.commit().is_none() => {
                Input::Edit(tag, batch.into_edits(), None)
            }
            Request::Write(Write::Batch(batch)) => Input::commit(tag, batch.into_commit()),
            Request::Admin(Admin::Command { command, timeout_ms }) => Input::Administer(tag, *command, timeout_ms),
            Request::Admin(Admin::ChangeUser { name, change }) => {
                Input::UpdateUser(tag, name, UserUpdate::Change(*change).into())
            }
            Request::Read(Read::Report(api::Report::Coordination)) => Input::Coordination(tag),
            Request::Read(Read::Report(api::Report::Ranges { keyspace })) => Input::Ranges(tag, keyspace),
            Request::Write(Write::NextIds(request)) => Input::Submit(tag, Box::new(Work::Ids(*request).into())),
            Request::Redis(request) => Input::Submit(tag, Box::new(Work::Commands(request).into())),
            Request::Write(Write::Review(review)) => Input::Review(tag, "client".to_owned(), *review),
            Request::Admin(Admin::CreateKeyspace { name, kind }) => Input::CreateKeyspace(tag, name, kind),
            Request::Read(Read::Report(api::Report::Status)) => Input::Status(tag),
            Request::Read(Read::Report(api::Report::Condition)) => Input::Condition(tag),
            Request::Read(Read::Report(api::Report::ConflictRates)) => Input::ConflictRates(tag),
            Request::Admin(Admin::CutLink { server_id }) => Input::CutLink(tag, server_id),
            Request::Admin(Admin::HealLink { server_id }) => Input::HealLink(tag, server_id),
            Request::Admin(Admin::SetTopology(topology)) => Input::SetTopology(tag, topology),
            Request::Admin(Admin::ChangeMember { server_id, change }) => Input::ChangeMember(tag, server_id, change),
            Request::Admin(Admin::RetryOrigin(origin)) => Input::RetryOrigin(tag, origin),
            // Reads do not pass through the replica.
            _ => Input::Digest(tag),
        });
    }

    /// A few commands, commits and calls.
    fn coordinates(&mut self, link: LinkId, script: &mut Script<'_>) {
        for _ in 0..script.below(5) {
            match script.below(4) {
                0 => {
                    _ = self
                        .ask(|tag| Input::Administer(tag, Command::FinishUpgrade { without: Vec::new() }, TIMEOUT_MS));
                }
                1 => _ = self.ask(|tag| Input::Administer(tag, command(script), TIMEOUT_MS)),
                2 => _ = self.ask(|tag| Input::Submit(tag, Box::new(work(script).into()))),
                _ => self.calls(link, script),
            }
        }
    }

    fn calls(&mut self, link: LinkId, script: &mut Script<'_>) {
        let keyspaces: Vec<_> = self.replica.catalog().keyspaces().map(|(id, ..)| id).collect();
        let keyspace = script.pick(&keyspaces).unwrap_or(KeyspaceId::SYSTEM);
        let body = match [Report::Nothing, Report::Node, Report::Keyspace(keyspace)].get(script.below(7)) {
            Some(report) => CallBody::Reach { set: script.applied(), report: *report },
            None => match script.below(4) {
                0 => CallBody::Reached(None),
                1 => CallBody::Forwarded(Bytes::copy_from_slice(script.chunk(20))),
                2 => CallBody::Forward(Bytes::copy_from_slice(script.chunk(30))),
                _ => CallBody::Forward(forwarded_group(script)),
            },
        };
        let (from, to, caller) = (script.below(5) as u32, script.below(3) as u32, replica_config(CLUSTER).boot_id);
        let call = Call { from, to, caller, id: script.any_number(), hops_left: script.below(2) as u16, body };
        self.said(link, &PeerMessage::Call(Box::new(call)).encode());
    }

    fn writes(&mut self, script: &mut Script<'_>) {
        let change = |script: &mut Script<'_>| Edit {
            keyspace: ["m", "l", "", "1-00000001:1.0"][script.below(4)].to_owned(),
            key: Bytes::copy_from_slice(&b"abc"[..script.below(4)]),
            action: if script.coin() { Action::Put(Bytes::copy_from_slice(script.chunk(8))) } else { Action::Delete },
            supersede: match script.below(4) {
                0 => Supersede::Nothing,
                1 => Supersede::Shown(SealedContext::from_bytes(script.chunk(30).to_vec())),
                _ => Supersede::Held,
            },
        };
        let changes = (0..=script.below(2)).map(|_| change(script)).collect();
        self.ask(|tag| Input::Edit(tag, changes, None));
    }

    fn changes_member(&mut self, script: &mut Script<'_>) {
        let server_id = 1 + script.below(5) as u32;
        let change = match script.below(4) {
            0 => MemberChange::Drain,
            1 => MemberChange::Remove { force: true },
            2 => MemberChange::Remove { force: false },
            _ => MemberChange::Rejoin,
        };
        self.ask(|tag| Input::ChangeMember(tag, server_id, change));
    }

    /// Reports the start or the end of a member's snapshot transfer, whatever it requested.
    fn fetches(&mut self, link: LinkId, script: &mut Script<'_>) {
        let asked = SnapshotRequest::decode(&[b"R\x01", script.chunk(30)].concat());
        self.handle(Input::SnapshotSent { link, begins: asked.is_ok() });
    }

    fn check_survival(mut self) {
        self.settle();
        // Let the temporary effects of duplicate server ids and removals expire.
        self.run_ms(20_000);
        assert!(self.sent < SENT_MAX, "{} messages", self.sent);
        assert_eq!(self.answers.len() as u64, self.requests, "each request is answered");
        self.is_writable();
        let store = self.replica.storage();
        check_digest(store, self.replica.frontier());
        let frontier = self.replica.frontier().clone();
        let Self { replica, disk, state, now, .. } = self;
        drop(replica);
        disk.crash();
        let (store, again, _) = MemoryStore::open(disk.clone(), MemoryOpener::new(state.clone()), &small_store())
            .unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(again, frontier, "it opens as it was");
        let report = verify_parts(&disk.into(), &mut MemoryOpener::new(state), 10).expect("the disk answers");
        assert!(report.is_clean(), "{report:?}");
        Replica::open(replica_config(CLUSTER), store, again, now).expect("memory is read");
    }

    fn is_writable(&mut self) {
        let status = |node: &Self| node.replica.catalog().member(1).map(|member| member.status);
        if status(self).is_some_and(|status| !status.takes_writes()) {
            self.ask(|tag| Input::ChangeMember(tag, 1, MemberChange::Rejoin));
            self.settle();
        }
        let (refused, catalog) = (self.replica.writes_refused(), self.replica.catalog());
        let owner = catalog.keyspace("m").and_then(|(id, _)| Some(catalog.ownership(id)?.owner(b"still writable")));
        let changes = vec![Edit {
            keyspace: "m".to_owned(),
            key: Bytes::from_static(b"still writable"),
            action: Action::Put(Bytes::from_static(b"v")),
            supersede: Supersede::Nothing,
        }];
        let asked = self.ask(|tag| Input::Edit(tag, changes, None));
        self.settle();
        match (self.answers.get(&asked), refused) {
            (Some(Ok(Response::Written(written))), None) => assert!(written.dot.is_some()),
            // Another member may have removed this one, and an absurd clock may have been set.
            (Some(Err(refusal)), Some(told)) => assert_eq!(*refusal, told),
            // The keyspace may have been redefined, or the key may have too many siblings from a member with the same
            // name.
            (Some(Err(Refusal::UnknownKeyspace(_) | Refusal::TooManySiblings { .. })), None) => {}
            (Some(Err(Refusal::Quiesced { .. })), None) => {}
            // The key may have no available owner, or belong to another member, which never responds.
            _ if !matches!(owner, None | Some(Owner::Anyone | Owner::Server(1))) => {}
            (answer, refused) => panic!("{answer:?} where {refused:?} is said of writes in {:?}", status(self)),
        }
    }
}

fn keyspace_name(script: &mut Script<'_>) -> String {
    ["m", "l", "n", "redis-0"][script.below(4)].to_owned()
}

fn command(script: &mut Script<'_>) -> Command {
    let keyspace = keyspace_name(script);
    match script.below(14) {
        0 => Command::Confirm { without: (0..script.below(2)).map(|_| script.below(5) as u32).collect() },
        1 => Command::Drop { keyspace },
        2 => Command::Truncate { keyspace },
        3 => Command::Rename { keyspace, name: keyspace_name(script) },
        4 => Command::Alter { keyspace, kind: KeyspaceKind::Mv, is_dry_run: script.coin() },
        5 => Command::Quiesce { keyspace: script.coin().then_some(keyspace), for_ms: script.any_number() },
        6 => Command::Release(Release::All),
        7 => Command::Barrier { keyspace: script.coin().then_some(keyspace) },
        8 => Command::Pin { keyspace, to: script.coin().then(|| server_id(script)) },
        9 => Command::MoveRange { keyspace, range: range(script), to: server_id(script), force: script.coin() },
        10 => {
            let ranges = (0..script.below(3)).map(|_| (range(script), server_id(script))).collect();
            Command::SetRanges { keyspace, ranges }
        }
        11 => {
            let policy = [RoutingPolicy::Route, RoutingPolicy::Refuse, RoutingPolicy::Prefer][script.below(3)];
            Command::SetPolicy { keyspace, policy }
        }
        12 => Command::SkipIds { keyspace, count: script.any_number() },
        _ => {
            let sequence = Sequence { increment: script.any_number(), span: script.any_number() };
            Command::Create { name: keyspace, kind: KeyspaceKind::Lww, sequence }
        }
    }
}

macro_rules! encoded {
    ($value:expr) => {{
        let mut bytes = Vec::new();
        polyarch_crdt::append_encoded(&$value, &mut bytes);
        Bytes::from(bytes)
    }};
}

fn server_id(script: &mut Script<'_>) -> u32 {
    1 + script.below(3) as u32
}

/// Any range that can be decoded, also one that no constructor returns.
fn range(script: &mut Script<'_>) -> KeyRange {
    let fields = (script.coin(), script.chunk(8), script.coin().then(|| script.chunk(8)));
    postcard::from_bytes(&encoded!(fields)).expect("these are the fields of a range")
}

fn work(script: &mut Script<'_>) -> Work {
    match script.below(8) {
        4.. => Work::Commands(super::redis::commands(script)),
        0 | 1 => Work::Commit(commit(script)),
        2 => {
            let mut request = IdRequest::new(keyspace_name(script), script.below(4) as u32);
            (request.is_snowflake, request.timeout_ms) = (script.coin(), TIMEOUT_MS);
            Work::Ids(request)
        }
        _ => {
            let (keyspace, range) = (keyspace_name(script), range(script));
            Work::Move { keyspace, range, to: server_id(script), timeout_ms: TIMEOUT_MS }
        }
    }
}

fn forwarded_group(script: &mut Script<'_>) -> Bytes {
    let after = if script.coin() { script.applied() } else { AppliedSet::new() };
    let requests: Vec<Bytes> =
        (0..=script.below(3)).map(|_| encoded!(("client", TIMEOUT_MS, TIMEOUT_MS / 2, work(script)))).collect();
    encoded!((after, requests))
}

fn commit(script: &mut Script<'_>) -> Commit {
    let (keyspace, key) = (keyspace_name(script), Bytes::from_static(b"a"));
    let (mut commit, action) = (Commit::default(), Action::Put(key.clone()));
    if script.coin() {
        commit.edits.push(Edit { keyspace: keyspace.clone(), key: key.clone(), action, supersede: Supersede::Held });
    }
    if script.coin() {
        commit.conditions.push(Condition { keyspace: keyspace.clone(), key: key.clone(), check: Check::Absent });
    }
    if script.coin() {
        commit.expiries.push(KeyExpiry { keyspace, key, ttl_ms: script.coin().then(|| script.any_number()) });
    }
    commit.concern = script.coin().then(|| WriteConcern::Members(script.below(3) as u32));
    commit.idempotency = script.coin().then(|| Idempotency {
        key: u128::from(WALL_MS.wrapping_add(script.any_number())) << 80,
        home: script.coin().then(|| server_id(script)),
        is_retry: script.coin(),
    });
    (commit.is_local, commit.timeout_ms) = (!script.one_in(4), TIMEOUT_MS);
    commit
}

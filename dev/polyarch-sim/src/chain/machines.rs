//! The hubs and shops, each with the root and its placements, and the links between them. Messages take no time.

use std::collections::{BTreeMap, VecDeque};

use polyarch_model::api::event::Event;
use polyarch_model::api::{Refusal, Response};
use polyarch_model::limits::Limits;
use polyarch_model::replication::snapshot::{SnapshotBegin, SnapshotId, SnapshotPart, SnapshotSource, SnapshotStep};
use polyarch_protocol::peer::{FeedGroup, PeerVersion};
use polyarch_protocol::{
    CoordinationConfig, Durability, Feed, FeedStep, Input, LinkId, Now, Output, Replica, ReplicaConfig, RequestTag,
    Timings,
};
use polyarch_store::{DonorRecords, StoreConfig};

use super::{HUBS, ROOT, SHOPS};
use crate::disk::{Devices, SimIncoming};
use crate::node::{EPOCH_MS, Node, Observed, Process, WallClock};
use crate::rng::Rng;
use crate::world::CLUSTER;

const TICK_MS: u64 = 100;
const FEED_GROUP_BYTES: usize = 4 << 10;
const INTACT: &str = "these disks do not fail";

/// A server id, and [`ROOT`] or the shop whose placement the replica holds.
pub(super) type Instance = (u32, u32);

struct End {
    peer: Instance,
    feed: Option<Feed>,
}

pub(super) struct Machines {
    nodes: BTreeMap<Instance, Node>,
    /// The instances that began empty, and have not caught up.
    loading: Vec<Instance>,
    pub(super) cut: Vec<u32>,
    rng: Rng,
    mono_ms: u64,
    ends: BTreeMap<(Instance, LinkId), End>,
    inputs: VecDeque<(Instance, Input)>,
    response: Option<Result<Response, Refusal>>,
    pub(super) events: Vec<(Instance, Event)>,
    /// How often a shop has replaced its root.
    pub(super) reloads: usize,
}

impl Machines {
    pub(super) fn new(rng: Rng) -> Self {
        let mut machines = Self {
            nodes: BTreeMap::new(),
            loading: Vec::new(),
            cut: Vec::new(),
            rng,
            mono_ms: 10_000,
            ends: BTreeMap::new(),
            inputs: VecDeque::new(),
            response: None,
            events: Vec::new(),
            reloads: 0,
        };
        for server_id in HUBS.into_iter().chain(SHOPS) {
            instances_of(server_id).into_iter().for_each(|instance| machines.erase(instance));
        }
        machines.loading.retain(|(server_id, _)| *server_id != HUBS[0]);
        machines
    }

    pub(super) fn now(&self) -> Now {
        Now { wall_ms: EPOCH_MS + self.mono_ms, mono_ms: self.mono_ms }
    }

    pub(super) fn is_running(&self, server_id: u32) -> bool {
        self.nodes[&(server_id, ROOT)].process.is_some()
    }

    pub(super) fn is_loading(&self, server_id: u32) -> bool {
        self.loading.iter().any(|(own, _)| *own == server_id)
    }

    pub(super) fn process(&self, instance: Instance) -> &Process {
        self.nodes[&instance].process.as_ref().expect("it runs")
    }

    fn replica(&mut self, instance: Instance) -> &mut Replica<Observed> {
        &mut self.nodes.get_mut(&instance).and_then(|node| node.process.as_mut()).expect("it runs").replica
    }

    /// Gives a stopped instance an empty disk.
    pub(super) fn erase(&mut self, instance: Instance) {
        let clock = WallClock { offset_ms: 0, step_ms: 1, frozen_ms: None, strobe: None, least_ms: 0, skipped_ms: 0 };
        let devices = Devices::new(self.rng.bits());
        let node = Node { server_id: instance.0, devices, clock, process: None, boot: 0, paused_until_us: 0 };
        self.nodes.insert(instance, node);
        self.loading.push(instance);
    }

    pub(super) fn start(&mut self, server_id: u32) {
        for instance @ (_, placement) in instances_of(server_id) {
            let config = ReplicaConfig {
                server_id,
                boot_id: u128::from(self.rng.bits()) << 64 | u128::from(self.rng.bits()),
                cluster_id: if placement == ROOT { CLUSTER } else { CLUSTER.of_placement(&placement_of(placement)) },
                name: format!("node-{server_id}"),
                addresses: HUBS.contains(&server_id).then(|| format!("hub-{server_id}:7400")).into_iter().collect(),
                durability: Durability::Sync,
                limits: Limits { base_epochs_min: 2, ..Limits::default() },
                timings: Timings::default(),
                conflicts_per_million_max: 0,
                merge_rules: Vec::new(),
                coordination: CoordinationConfig { sweep_interval_ms: 2_000, ..Default::default() },
            };
            let mut store = StoreConfig::default();
            store.log.segment_bytes = 64 << 10;
            store.log.allocate_bytes = 4 << 10;
            let now = self.now();
            self.nodes.get_mut(&instance).expect("it exists").start(config, &store, now).expect(INTACT);
            if self.loading.contains(&instance) {
                self.replica(instance).begin_loading();
            }
            if placement == ROOT && SHOPS.contains(&server_id) {
                self.replica(instance).note_restricted(server_id, Vec::new());
            }
        }
    }

    pub(super) fn stop(&mut self, server_id: u32) {
        self.unlink(server_id);
        for instance in instances_of(server_id) {
            let node = self.nodes.get_mut(&instance).expect("it exists");
            node.process = None;
            node.devices.kill();
        }
    }

    pub(super) fn unlink(&mut self, server_id: u32) {
        let ends = self.ends.extract_if(.., |(at, _), end| at.0 == server_id || end.peer.0 == server_id);
        self.inputs.extend(ends.map(|((at, link), _)| (at, Input::LinkDown(link))));
        self.settle();
    }

    /// Removes all of an instance's log, whoever is missing it.
    pub(super) fn prune(&mut self, instance: Instance) {
        let (storage, frontier) = self.replica(instance).storage_and_frontier();
        let store = &mut storage.store;
        store.close_segment(&frontier.heads).expect(INTACT);
        let end = store.sync().expect(INTACT);
        store.publish_staged();
        for _ in 0..2 {
            let done = store.begin_checkpoint_now(frontier).map(|job| job.run().expect(INTACT));
            let _summary = done.map(|done| store.finish_checkpoint(done));
        }
        store.remove_log_before(end).expect(INTACT);
        self.handle(instance, Input::Durable(end));
    }

    /// `None` if the request waits.
    pub(super) fn ask(
        &mut self,
        at: Instance,
        input: impl FnOnce(RequestTag) -> Input,
    ) -> Option<Result<Response, Refusal>> {
        let tag = RequestTag { connection: 1, request: self.rng.bits() };
        self.handle(at, input(tag));
        self.response.take()
    }

    pub(super) fn handle(&mut self, at: Instance, input: Input) {
        self.inputs.push_back((at, input));
        self.settle();
    }

    /// The links of a shop's root, each with its hub.
    pub(super) fn root_links(&self, shop: u32) -> Vec<(Instance, LinkId)> {
        self.ends.iter().filter(|(_, end)| end.peer == (shop, ROOT)).map(|(key, _)| *key).collect()
    }

    pub(super) fn pass(&mut self, duration_ms: u64) {
        for _ in 0..duration_ms / TICK_MS {
            self.mono_ms += TICK_MS;
            let running: Vec<Instance> = self.nodes.keys().copied().filter(|(id, _)| self.is_running(*id)).collect();
            for at in running {
                self.dial(at);
                if self.replica(at).tick_due_ms() <= self.mono_ms {
                    self.handle(at, Input::Tick);
                }
                if !self.replica(at).is_loading() {
                    self.loading.retain(|instance| *instance != at);
                }
                self.reload_if_due(at);
            }
        }
    }

    /// A real site fetches a snapshot before it restarts. This one loads afterwards.
    fn reload_if_due(&mut self, at: Instance) {
        let now = self.now();
        if self.replica(at).is_ahead_of_hubs(now) {
            self.stop(at.0);
            self.erase(at);
            self.start(at.0);
            self.reloads += 1;
        }
    }

    /// The hubs are every node's seeds. Nobody can dial a shop.
    fn dial(&mut self, at: Instance) {
        for hub in HUBS {
            let peer = (hub, at.1);
            let replica = self.replica(at);
            let is_wanted = replica.members_to_dial().any(|member| member.server_id == hub)
                || replica.wants_seeds()
                || !replica.has_link();
            let is_linked = self.ends.iter().any(|((own, _), end)| (*own, end.peer) == (at, peer));
            let is_cut = self.cut.contains(&hub) || self.cut.contains(&at.0);
            if !is_wanted || hub == at.0 || is_linked || is_cut || !self.is_running(hub) || self.rng.chance(500) {
                continue;
            }
            if at.1 == ROOT && SHOPS.contains(&at.0) {
                self.replica(peer).note_restricted(at.0, vec![placement_of(at.0)]);
            }
            let link = LinkId(self.rng.bits());
            for (own, other) in [(at, peer), (peer, at)] {
                self.ends.insert((own, link), End { peer: other, feed: None });
                let address = format!("node-{}", other.0);
                let version = PeerVersion::NEWEST;
                self.inputs
                    .push_back((own, Input::LinkUp { link, server_id: other.0, dialed: own == at, version, address }));
            }
            self.settle();
        }
    }

    /// Handles all inputs, and those that they cause.
    fn settle(&mut self) {
        let now = self.now();
        while let Some((at, input)) = self.inputs.pop_front() {
            let Some(process) = &mut self.nodes.get_mut(&at).expect("it exists").process else { continue };
            process.replica.handle(input, now);
            while process.is_staged() {
                process.durable_end = process.replica.storage_mut().store.sync().expect(INTACT);
                process.replica.handle(Input::Durable(process.durable_end), now);
            }
            process.replica.storage_mut().appended.clear();
            process.published = process.replica.durable_applied().clone();
            let outputs: Vec<_> = std::iter::from_fn(|| process.replica.poll_output(process.durable_end)).collect();
            outputs.into_iter().for_each(|output| self.perform(at, output));
        }
    }

    fn perform(&mut self, at: Instance, output: Output) {
        let process = self.process(at);
        match output {
            Output::Answer(_, result) => self.response = Some(result),
            Output::Send(link, message) => self.send(at, link, Input::Message(link, message)),
            Output::Serve(link, feed) => self.serve(at, link, Some(feed)),
            Output::FeedMore(link) => self.serve(at, link, None),
            Output::CloseLink(link, _) => {
                let ends = self.ends.extract_if(.., |(_, of), _| *of == link);
                self.inputs.extend(ends.map(|((at, _), _)| (at, Input::LinkDown(link))));
            }
            Output::FetchSnapshot(link) => match self.ends.get(&(at, link)) {
                Some(end) => self.transfer(end.peer, at),
                None => self.inputs.push_back((at, Input::SnapshotFailed("the link is lost".to_owned()))),
            },
            Output::ScanBuckets(wanted) => self.inputs.push_back((at, Input::BucketsScanned(process.keys_of(wanted)))),
            Output::Scan(scan) => self.inputs.push_back((at, Input::Scanned(process.scan(&scan)))),
            Output::Event(event) => self.events.push((at, event)),
            Output::GroupTaken(_) => {}
            Output::ServeMore(..) | Output::Voter(_) => unreachable!("the cluster is small, and has no voters"),
        }
    }

    fn send(&mut self, at: Instance, link: LinkId, input: Input) {
        self.inputs.extend(self.ends.get(&(at, link)).map(|end| (end.peer, input)));
    }

    /// Sends all that a link's feed has. `new` replaces the feed.
    fn serve(&mut self, at: Instance, link: LinkId, mut new: Option<Feed>) {
        let log = self.process(at).log.clone();
        while let Some(end) = self.ends.get_mut(&(at, link)) {
            end.feed = new.take().or(end.feed.take());
            match end.feed.as_mut().map(|feed| feed.poll(&log, FEED_GROUP_BYTES)) {
                Some(FeedStep::Group(FeedGroup { subscription, write_sets })) => {
                    self.send(at, link, Input::FeedGroup { link, subscription, write_sets });
                }
                Some(FeedStep::Refused(all)) => {
                    let messages = all.into_iter().map(polyarch_protocol::peer::PeerMessage::Refuse);
                    messages.for_each(|message| self.send(at, link, Input::Message(link, message)));
                }
                Some(FeedStep::Again) => {}
                Some(FeedStep::Idle) | None => return,
            }
        }
    }

    /// Fetches, merges and installs a snapshot.
    fn transfer(&mut self, from: Instance, to: Instance) {
        let id = SnapshotId(self.rng.bits().into());
        let cluster_id = if to.1 == ROOT { CLUSTER } else { CLUSTER.of_placement(&placement_of(to.1)) };
        let (storage, frontier) = self.replica(from).storage_and_frontier();
        storage.store.publish_staged();
        let pin = storage.store.pin(frontier).expect("all is synced");
        let begin = SnapshotBegin { id, cluster_id, donor: from.0, start: pin.start().outline() };
        let mut source = SnapshotSource::new(begin, pin.position());
        let files = self.process(to).replica.storage().store.snapshot_files().clone();
        let donor = self.process(from);
        let records = DonorRecords { records: &donor.reader, log: &donor.log, published_end: || donor.durable_end };
        let mut parts = std::iter::from_fn(|| match source.poll(&records) {
            SnapshotStep::Part(frame) => Some(bytes::Bytes::from(frame)),
            SnapshotStep::Done => None,
            other => panic!("the donor does not continue: {other:?}"),
        });
        let first = parts.next().filter(|frame| matches!(SnapshotPart::decode(frame), Ok(SnapshotPart::Begin(_))));
        let mut receiver = SimIncoming::begin(files, &first.expect("a snapshot has a beginning")).expect(INTACT);
        parts.for_each(|frame| receiver.push(&frame).expect(INTACT));
        let now = self.now();
        let replica = self.replica(to);
        let (storage, frontier) = replica.storage_and_frontier();
        let Ok(job) = storage.store.begin_join(receiver, frontier) else { panic!("a complete snapshot is not merged") };
        let adopted = storage.store.adopt(job.run(|_| true).expect(INTACT), frontier).expect(INTACT);
        replica.adopt(adopted, now).expect(INTACT);
        let store = &mut replica.storage_mut().store;
        store.publish_staged();
        drop(store.take_retired());
        let end = store.durable_end();
        self.nodes.get_mut(&to).and_then(|node| node.process.as_mut()).expect("it runs").durable_end = end;
        self.inputs.push_back((to, Input::Tick));
    }
}

pub(super) fn placement_of(shop: u32) -> String {
    format!("shop-{shop}")
}

pub(super) fn instances_of(server_id: u32) -> Vec<Instance> {
    let placements = SHOPS.into_iter().filter(|shop| HUBS.contains(&server_id) || *shop == server_id);
    [ROOT].into_iter().chain(placements).map(|placement| (server_id, placement)).collect()
}

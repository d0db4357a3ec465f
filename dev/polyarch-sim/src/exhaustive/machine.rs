//! Three nodes with the production replica, feeds, log, store and snapshots, and no delay between them. Each event runs
//! to completion and affects only the nodes that it names.
//!
//! A node's clock advances only with its own events, and its boot ids count only its own starts. A node's behaviour is
//! therefore independent of events on other nodes.

use std::collections::VecDeque;

use bytes::Bytes;
use polyarch_crdt::marker::Marker;
use polyarch_crdt::register::{Kind, Register};
use polyarch_crdt::{CausalContext, Dot, FieldPath, Hlc, SealedContext, SessionToken};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{Response, Supersede};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::limits::Limits;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::model::write_set::WriteSet;
use polyarch_protocol::peer::{FeedGroup, PeerMessage, PeerVersion};
use polyarch_protocol::{
    Durability, Feed, FeedStep, Input, LinkId, Output, ReplicaConfig, RequestTag, Timings, context_scope,
};
use polyarch_store::StoreConfig;

use super::event::{Context, Ending, Event, Feeding};
use super::fetches::Fetch;
use super::model::{Meant, Model, Writes, names, violation};
use super::order::Order;
use super::start::Start;
use super::{KEYS_MAX, NODES};
use crate::invariants::no_alarm_without_cause::{self, Causes};
use crate::invariants::{Checked, Violation};
use crate::node::{Node, Process, WallClock};
use crate::registers;
use crate::world::CLUSTER;

/// The time between two events of a node.
const EVENT_US: u64 = 1_000_000;
/// The fixed time of all wall clocks, long after all earlier writes. Timestamps therefore reflect the order of events
/// only as far as nodes receive each other's timestamps.
const WALL_MS: u64 = 2_000_000_000_000;

/// A client's read of a key on a node: the writes that its context names, and that context.
#[derive(Debug, Clone, Default)]
pub(super) struct Shown {
    pub(super) writes: Writes,
    context: Option<SealedContext>,
}

/// Three nodes and their expected state.
pub(super) struct Machine<'a> {
    pub(super) start: &'a Start,
    pub(super) nodes: Vec<Node>,
    now_us: [u64; NODES],
    links: u64,
    pub(super) fetches: [Fetch; NODES],
    /// The contents of a complete snapshot file that an ended process left.
    pub(super) left: [Option<(usize, Writes)>; NODES],
    pub(super) model: Model,
    /// The current and the previous read of each key on each node.
    shown: [[[Shown; 2]; KEYS_MAX]; NODES],
    /// The intended effect of the write in progress.
    meant: Option<Meant>,
    /// How many values were put on each node.
    values: [u8; NODES],
    /// Whether anything happened to the node's process since it started.
    pub(super) is_touched: [bool; NODES],
    /// The number of checkpoints that can still have an effect. The second prunes the absorb entries that the first had
    /// to keep.
    pub(super) checkpoints_due: [u8; NODES],
}

impl<'a> Machine<'a> {
    pub(super) fn new(start: &'a Start) -> Result<Self, Violation> {
        let mut machine = Self {
            start,
            nodes: start.images.iter().enumerate().map(|(at, image)| node_of(at, image)).collect(),
            now_us: [EVENT_US; NODES],
            links: 0,
            fetches: std::array::from_fn(|_| Fetch::No),
            left: [None; NODES],
            model: Model::default(),
            shown: Default::default(),
            meant: None,
            values: [0; NODES],
            is_touched: [false; NODES],
            checkpoints_due: [0; NODES],
        };
        for (bytes, meant) in &start.first {
            let write_set = WriteSet::decode(bytes).expect("a node has it in its log");
            machine.model.begin_with(write_set.dot, write_set.hlc, bytes.clone(), meant.clone());
        }
        for at in 0..NODES {
            machine.boot(at)?;
            machine.look(at)?;
        }
        Ok(machine)
    }

    /// The nodes after an ordering of events.
    pub(super) fn after(start: &'a Start, order: &Order) -> Result<Self, Violation> {
        let mut machine = Self::new(start)?;
        order.0.iter().try_for_each(|event| machine.happen(*event))?;
        Ok(machine)
    }

    /// Performs an event, and checks the nodes that it concerns.
    pub(super) fn happen(&mut self, event: Event) -> Checked {
        let touched = event.nodes();
        let concerned = (0..NODES).filter(|at| touched & 1 << at != 0);
        for at in concerned.clone() {
            self.now_us[at] += EVENT_US;
            // A donor that only reads stays unchanged, unless its scan remains in progress.
            self.is_touched[at] |= event.named()[0] == Some(at) || matches!(event, Event::Walk { .. });
        }
        match event {
            Event::Write { at, key, puts, context, is_synced } => self.write(at, key, puts, context, is_synced)?,
            Event::Feed { to, from, how } => self.feed(to, from, how).map(drop)?,
            Event::End { at, how } => self.end(at, how)?,
            Event::Checkpoint { at } => self.checkpoint(at)?,
            Event::Walk { to, from, keys } => self.begin_fetch(to, from, keys)?,
            Event::Merge { to, .. } => self.merge(to)?,
            Event::Join { to, .. } => self.join(to)?,
            Event::Snapshot { to, from } => {
                self.begin_fetch(to, from, 0)?;
                self.join(to)?;
            }
        }
        concerned.into_iter().try_for_each(|at| self.look(at))
    }

    pub(super) fn process(&mut self, at: usize) -> &mut Process {
        self.nodes[at].process.as_mut().expect("its process runs while nothing happens to it")
    }

    pub(super) fn clock_us(&self, at: usize) -> u64 {
        self.now_us[at]
    }

    /// Starts a process on the node's disk.
    fn boot(&mut self, at: usize) -> Checked {
        let server_id = self.nodes[at].server_id;
        let config = ReplicaConfig {
            server_id,
            boot_id: u128::from(server_id) << 64 | u128::from(self.nodes[at].boot + 1),
            cluster_id: CLUSTER,
            name: format!("node-{server_id}"),
            addresses: vec![format!("node-{server_id}:7400")],
            durability: Durability::Sync,
            limits: Limits::default(),
            timings: Timings::default(),
            conflicts_per_million_max: 1_000,
            merge_rules: Vec::new(),
            coordination: Default::default(),
        };
        let now = self.nodes[at].now(self.now_us[at]);
        let started = self.nodes[at].start(config, &store_config(), now);
        started.map_err(|error| violation(names::STARTS, at, format!("does not start: {error}")))?;
        self.is_touched[at] = false;
        self.check_applied(at)
    }

    pub(super) fn handle(&mut self, at: usize, input: Input) -> Checked {
        let now = self.nodes[at].now(self.now_us[at]);
        self.process(at).replica.handle(input, now);
        self.note_appended(at)
    }

    /// Records the write sets that the replica appended to its log.
    pub(super) fn note_appended(&mut self, at: usize) -> Checked {
        for (bytes, _) in std::mem::take(&mut self.process(at).replica.storage_mut().appended) {
            let write_set = WriteSet::decode(&bytes).map_err(|error| violation(names::PAYLOADS, at, error))?;
            let is_own = write_set.dot.origin.server_id == at as u32 + 1;
            let meant = self.meant.take_if(|_| is_own);
            self.model.appended(at, write_set.dot, write_set.hlc, &bytes, meant)?;
            self.checkpoints_due[at] = 2;
        }
        Ok(())
    }

    pub(super) fn is_staged(&self, at: usize) -> bool {
        self.model.nodes[at].staged != self.model.nodes[at].durable
    }

    /// Makes the staged write sets durable.
    pub(super) fn sync(&mut self, at: usize) -> Checked {
        let process = self.process(at);
        if !process.is_staged() {
            return Ok(());
        }
        let end = process.replica.storage_mut().store.sync();
        let end = end.map_err(|error| violation(names::ACCEPTED, at, error))?;
        (process.durable_end, process.published_end) = (end, end);
        self.model.synced(at);
        self.handle(at, Input::Durable(end))
    }

    /// The next output of a node's replica.
    pub(super) fn output(&mut self, at: usize) -> Option<Output> {
        let process = self.process(at);
        process.replica.poll_output(process.durable_end)
    }

    /// Performs the outputs of a node that has no link.
    pub(super) fn perform(&mut self, at: usize) -> Checked {
        while let Some(output) = self.output(at) {
            self.note_output(at, output)?;
        }
        Ok(())
    }

    fn note_output(&mut self, at: usize, output: Output) -> Checked {
        match output {
            Output::Answer(_, Ok(Response::Written(written))) => {
                let Some(dot) = written.dot else { return Ok(()) };
                self.model.acknowledged(at, dot)?;
                let token = SessionToken::from_bytes(&written.token).map_err(|e| violation(names::SESSION, at, e))?;
                let is_seen = self.process(at).replica.durable_applied().includes_all(&token.seen);
                match token.seen.includes(dot) && is_seen {
                    true => Ok(()),
                    false => {
                        Err(violation(names::SESSION, at, format!("gave another token for {dot}: {}", token.seen)))
                    }
                }
            }
            Output::Answer(_, Ok(other)) => Err(violation(names::ACCEPTED, at, format!("answers {other:?}"))),
            Output::Answer(_, Err(refusal)) => Err(violation(names::ACCEPTED, at, format!("refuses: {refusal}"))),
            Output::Event(event) => {
                let causes = Causes {
                    clocks_may_seem_off: false,
                    topology_set_at_once: |_: Dot| false,
                    was_removed: false,
                    had_twin: false,
                    disk_was_full: false,
                    // The log that a snapshot leaves has a gap.
                    logs_are_cut: true,
                };
                no_alarm_without_cause::check(at as u32 + 1, &event, &causes)
            }
            // Snapshots are fetched only by events of the ordering.
            Output::FetchSnapshot(_) => self.handle(at, Input::SnapshotFailed("not now".to_owned())),
            Output::CloseLink(_, reason) => Err(violation(names::ALARM, at, format!("closes a link: {reason}"))),
            _ => Ok(()),
        }
    }

    fn write(&mut self, at: usize, key: usize, puts: bool, context: Context, is_synced: bool) -> Checked {
        let mut names = self.context_of(at, key, context).writes;
        let is_lww = self.start.kind == KeyspaceKind::Lww;
        let supersede = match context {
            Context::Held if is_lww => Supersede::Held,
            // Cover both forms, with and without a context. They are equivalent if nothing is staged.
            Context::Held if puts || self.is_staged(at) => Supersede::all(),
            Context::Held => self.shown[at][key][0].context.clone().map_or_else(Supersede::all, Supersede::Shown),
            Context::Nothing => Supersede::Nothing,
            _ => self.context_of(at, key, context).context.map_or(Supersede::Nothing, Supersede::Shown),
        };
        // A put to an absent key also replaces its markers and losers.
        let staged = self.model.nodes[at].staged;
        if puts && self.model.values(staged, key) == 0 {
            names |= self.model.live(staged, key);
        }
        self.values[at] += 1;
        let value = puts.then(|| Bytes::from(vec![b'a' + at as u8, b'0' + self.values[at]]));
        let change = Edit {
            keyspace: self.start.keyspace.to_owned(),
            key: self.start.keys[key].key_bytes(),
            action: value.clone().map_or(Action::Delete, Action::Put),
            supersede,
        };
        let value = value.unwrap_or_else(|| self.marker(context, names).encode());
        self.meant = Some(Meant { key, value, names });
        let tag = RequestTag { connection: 1, request: u64::from(self.values[at]) };
        self.handle(at, Input::Edit(tag, vec![change], None))?;
        self.meant = None;
        // Outputs that need no sync are performed before it.
        self.perform(at)?;
        if is_synced {
            self.sync(at)?;
            self.perform(at)?;
        }
        Ok(())
    }

    /// The marker of a delete that replaces these writes.
    fn marker(&self, context: Context, names: Writes) -> Marker {
        let latest = self.model.siblings(names).iter().filter_map(registers::Shown::rank).max();
        match (self.start.kind, context, latest) {
            (KeyspaceKind::Lww, Context::Held, _) => Marker::Latest,
            (KeyspaceKind::Lww, _, Some(rank)) => Marker::Replacing(rank),
            _ => Marker::Listed,
        }
    }

    /// A write's context, with the writes that it names.
    pub(super) fn context_of(&self, at: usize, key: usize, context: Context) -> Shown {
        match context {
            Context::Held => {
                let writes = self.model.live(self.model.nodes[at].staged, key);
                Shown { writes, context: None }
            }
            Context::Nothing => Shown::default(),
            Context::Stale => self.shown[at][key][1].clone(),
            Context::ShownBy(other) => self.shown[other][key][0].clone(),
        }
    }

    /// Links two nodes while the first receives its missing write sets. Returns whether the sender rejected a part of
    /// the subscription.
    pub(super) fn feed(&mut self, to: usize, from: usize, how: Feeding) -> Result<bool, Violation> {
        let before = self.model.nodes[to].staged;
        self.links += 1;
        let link = LinkId(self.links);
        for (at, other) in [(to, from), (from, to)] {
            let address = format!("node-{}:7400", other + 1);
            let server_id = other as u32 + 1;
            let input = Input::LinkUp { link, server_id, dialed: at == to, version: PeerVersion::NEWEST, address };
            self.handle(at, input)?;
        }
        let mut is_refused = false;
        while let Some(mut feed) = self.talk(to, from)? {
            if !self.serve(to, from, link, &mut feed, how)? {
                break;
            }
            is_refused = true;
        }
        for at in [to, from] {
            self.handle(at, Input::LinkDown(link))?;
            self.perform(at)?;
        }
        if how != Feeding::Unsynced {
            self.sync(to)?;
            self.perform(to)?;
        }
        let gained = self.model.nodes[to].staged & !before;
        match how == Feeding::One && gained.count_ones() > 1 {
            true => Err(violation(names::ONCE, to, "applied more than the one write set that came")),
            false => Ok(is_refused),
        }
    }

    /// Exchanges messages between two linked nodes until one serves a feed to the other.
    fn talk(&mut self, to: usize, from: usize) -> Result<Option<Feed>, Violation> {
        let mut said: VecDeque<(usize, LinkId, PeerMessage)> = VecDeque::new();
        let mut feed = None;
        loop {
            for (at, other) in [(to, from), (from, to)] {
                while let Some(output) = self.output(at) {
                    match output {
                        Output::Send(link, message) => said.push_back((other, link, message)),
                        Output::Serve(_, serving) if at == from => feed = Some(serving),
                        output => self.note_output(at, output)?,
                    }
                }
            }
            let Some((at, link, message)) = said.pop_front() else { return Ok(feed) };
            let message = PeerMessage::decode(&message.encode()).map_err(|e| violation(names::ALARM, at, e))?;
            self.handle(at, Input::Message(link, message))?;
        }
    }

    /// Transfers a feed's write sets. Returns whether the feed rejected an origin, in which case more messages follow.
    fn serve(
        &mut self,
        to: usize,
        from: usize,
        link: LinkId,
        feed: &mut Feed,
        how: Feeding,
    ) -> Result<bool, Violation> {
        let group_bytes = if how == Feeding::One { 1 } else { usize::MAX };
        let mut is_refused = false;
        loop {
            match feed.poll(&self.process(from).log, group_bytes) {
                FeedStep::Group(group) => {
                    let group =
                        FeedGroup::decode(&group.encode().into()).map_err(|e| violation(names::ALARM, from, e))?;
                    let FeedGroup { subscription, write_sets } = group;
                    self.handle(to, Input::FeedGroup { link, subscription, write_sets })?;
                    if how == Feeding::One {
                        return Ok(false);
                    }
                }
                FeedStep::Refused(refuses) => {
                    for refuse in refuses {
                        self.handle(to, Input::Message(link, PeerMessage::Refuse(refuse)))?;
                    }
                    is_refused = true;
                }
                FeedStep::Again => {}
                FeedStep::Idle => break,
            }
        }
        if is_refused {
            // After a rejection, the receiver looks for other sources.
            self.handle(to, Input::Tick)?;
        }
        Ok(is_refused)
    }

    fn end(&mut self, at: usize, how: Ending) -> Checked {
        self.end_fetches(at);
        let held = self.model.nodes[at];
        if how == Ending::Killed {
            // Between the log's write and its sync.
            self.nodes[at].devices.files().stop_after(1);
            let _cut_short = self.process(at).replica.storage_mut().store.sync();
        }
        let node = &mut self.nodes[at];
        node.process = None;
        let left = match how {
            Ending::Cut => {
                node.devices.lose_unsynced();
                held.durable
            }
            Ending::Killed => {
                node.devices.kill();
                held.staged
            }
            Ending::SetBack => {
                node.devices.restore(&self.start.images[at], true);
                self.checkpoints_due[at] = 0;
                self.model.first
            }
        };
        self.model.ended(at, left);
        self.boot(at)?;
        self.perform(at)?;
        self.find_fetched(at)
    }

    fn checkpoint(&mut self, at: usize) -> Checked {
        let process = self.process(at);
        let frontier = process.replica.frontier().clone();
        let store = &mut process.replica.storage_mut().store;
        let job = store.begin_checkpoint_now(&frontier);
        let job = job.ok_or_else(|| violation(names::ACCEPTED, at, "begins no checkpoint with all synced"))?;
        let done = job.run().map_err(|error| violation(names::ACCEPTED, at, error))?;
        let _summary = store.finish_checkpoint(done);
        self.checkpoints_due[at] -= 1;
        Ok(())
    }

    /// Checks a node's applied-set, digest and keys.
    pub(super) fn look(&mut self, at: usize) -> Checked {
        self.check_applied(at)?;
        let digest = self.process(at).replica.frontier().digest.total();
        self.model.check_digest(at, digest)?;
        for key in 0..self.start.keys.len() {
            self.look_at_key(at, key)?;
        }
        Ok(())
    }

    /// Checks that the node reports exactly the expected applied-set.
    fn check_applied(&mut self, at: usize) -> Checked {
        let held = self.model.nodes[at];
        let process = self.nodes[at].process.as_ref().expect("it runs");
        let staged = process.replica.frontier().heads.applied();
        let is_right = |(bit, dot): (Writes, Dot)| staged.includes(dot) == (held.staged & bit != 0);
        let first = self.start.write_sets;
        let count = first + u64::from((held.staged & !self.model.first).count_ones());
        match staged.write_sets() == count && self.model.known().map(|(bit, known)| (bit, known.dot)).all(is_right) {
            true => Ok(()),
            false => {
                Err(violation(names::ACKED, at, format!("has applied {staged}, which is not what it should have")))
            }
        }
    }

    /// Reads a key as a client does, and remembers the result.
    fn look_at_key(&mut self, at: usize, key: usize) -> Checked {
        let place = &self.start.keys[key];
        let process = self.nodes[at].process.as_ref().expect("it runs");
        let record = process.reader.get(place).map_err(|error| violation(names::SHOWS, at, error))?;
        let siblings = record.siblings(&FieldPath::opaque());
        let shown: Vec<(Dot, Hlc, Bytes)> = siblings.iter().map(|s| (s.dot, s.hlc, s.value.clone())).collect();
        let writes = self.model.check_shown(at, key, self.model.nodes[at].durable, &shown)?;
        let register = Register::at(&record, WALL_MS);
        let greatest = registers::winner(&self.model.siblings(writes)).map(|value| value.dot);
        let winner = register.winner().map(|value| value.dot);
        if winner != greatest {
            return Err(violation(names::WINNER, at, format!("shows {winner:?} of {shown:?}")));
        }
        // The context of an absent key names nothing.
        let (writes, named) = if winner.is_some() { (writes, &shown[..]) } else { (0, &[][..]) };
        let [now, before] = &mut self.shown[at][key];
        if now.writes != writes || now.context.is_none() {
            let context =
                seal(process, place, &register.full_context(self.start.kind.of_register().unwrap_or(Kind::Mv)));
            check_context(at, process, place, &context, named)?;
            let next = Shown { writes, context: Some(context) };
            *before = std::mem::replace(now, next);
        }
        Ok(())
    }

    /// The writes that are durable on `from` and missing on `to`.
    pub(super) fn missing_writes(&self, to: usize, from: usize) -> Writes {
        self.model.nodes[from].durable & !self.model.nodes[to].staged
    }
}

/// Seals a context as the node's service does.
fn seal(process: &Process, place: &RecordKey, context: &CausalContext) -> SealedContext {
    let cluster = CLUSTER.to_bytes();
    let key = process.replica.catalog().cluster_keys().sealing().cloned();
    context.seal(&key.expect("the cluster was founded"), &context_scope(&cluster, place))
}

/// Checks that a context names the values that were returned with it.
fn check_context(
    at: usize,
    process: &Process,
    place: &RecordKey,
    context: &SealedContext,
    shown: &[(Dot, Hlc, Bytes)],
) -> Checked {
    let cluster = CLUSTER.to_bytes();
    let opened = context.open(process.replica.catalog().cluster_keys(), &context_scope(&cluster, place));
    let opened = opened.map_err(|error| violation(names::CONTEXT, at, error))?;
    match opened.iter().eq(shown.iter().map(|(dot, ..)| *dot)) {
        true => Ok(()),
        false => Err(violation(names::CONTEXT, at, format!("gives {opened:?} with {shown:?}"))),
    }
}

fn node_of(at: usize, image: &crate::disk::Image) -> Node {
    let mut devices = crate::disk::Devices::new(at as u64);
    devices.restore(image, true);
    Node {
        server_id: at as u32 + 1,
        devices,
        clock: WallClock {
            offset_ms: 0,
            step_ms: 1,
            frozen_ms: Some(WALL_MS),
            strobe: None,
            least_ms: u64::MAX,
            skipped_ms: 0,
        },
        process: None,
        boot: 0,
        paused_until_us: 0,
    }
}

fn store_config() -> StoreConfig {
    let mut config = StoreConfig::default();
    config.log.segment_bytes = 16 << 10;
    config.log.allocate_bytes = 1 << 10;
    config.log.tail_bytes_max = 4 << 10;
    config.log.mark_bytes = 256;
    config.log.marks_max = 16;
    crate::bugs::switch_in_store(&mut config);
    config
}

//! Dialling: of the members that the replica lists, and of seeds, by which a node finds members that it does not know.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use polyarch_model::limits::wire;
use polyarch_protocol::REMOVED_DIAL_INTERVAL_MS;
use polyarch_transport::{Alpn, CloseCode, Connection, Endpoint, Expect, first_success};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::Instrument;

use super::dial_log::DialLog;
use super::links::{DialConfig, Links};
use crate::channels::link::Targets;
use crate::random::random_u64;

/// While links are up, the configured addresses are dialled again after this multiple of the maximum backoff.
const SEEDS_PAUSE_TIMES: u32 = 3;
/// The time between dials from or to a removed node.
const REMOVED_DIAL_INTERVAL: Duration = Duration::from_millis(REMOVED_DIAL_INTERVAL_MS);
/// The most seeds of one round while a link is up. A dead member would otherwise make each node shake hands with all.
const SEEDS_PER_ROUND: usize = 8;

/// The configured peers of the root, or the other holders of a placement.
pub(crate) type Seeds = watch::Sender<Vec<Seed>>;

/// An address at which a member may be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Seed {
    pub(crate) address: String,
    /// Known for a holder. One that is no member yet may have created the same placement, and is dialled until it is one.
    pub(crate) server_id: Option<u32>,
}

impl Seed {
    /// Whether the seed is a known server that is not reachable, although it should be.
    fn is_missing(&self, targets: &Targets) -> bool {
        self.server_id
            .is_some_and(|id| ![&targets.seen, &targets.cut, &targets.removed].iter().any(|ids| ids.contains(&id)))
    }
}

impl Links {
    /// Keeps dialling the members that the replica lists. It also dials the configured addresses while there is no
    /// link, no member is known, or a member is unreachable.
    pub(crate) async fn dial(self: Arc<Self>) {
        let mut tasks = JoinSet::new();
        tasks.spawn(self.clone().dial_seeds().in_current_span());
        let mut dialled = BTreeSet::new();
        let mut targets = self.targets.clone();
        loop {
            let members: Vec<u32> = targets.borrow_and_update().dial.iter().map(|m| m.server_id).collect();
            for server_id in members {
                if dialled.insert(server_id) {
                    tasks.spawn(self.clone().dial_member(server_id).in_current_span());
                }
            }
            if targets.changed().await.is_err() {
                return;
            }
        }
    }

    /// Dials one member whenever it is listed and not linked. Of two members, the one with the smaller server id dials
    /// first, so that their dials rarely cross.
    async fn dial_member(self: Arc<Self>, server_id: u32) {
        let mut backoff = Backoff::new(&self.config);
        let mut targets = self.targets.clone();
        loop {
            let is_named = |targets: &Targets| targets.dial.iter().any(|member| member.server_id == server_id);
            if targets.wait_for(is_named).await.is_err() {
                return;
            }
            if server_id < self.server_id {
                sleep(self.config.backoff_min * 2).await;
            }
            let addresses = self.addresses_of(&targets.borrow(), server_id);
            if self.is_linked(server_id) {
                self.until(|linked| !linked.contains_key(&server_id)).await;
                continue;
            }
            if addresses.is_empty() {
                if targets.changed().await.is_err() {
                    return;
                }
                continue;
            }
            match self.connect(&addresses, Expect::Node(server_id)).await {
                Some(connection) => backoff.after_link(self.clone().run_dialed(connection, server_id).await),
                None => backoff.grow(),
            }
            backoff.wait().await;
            self.pause_if_removed().await;
        }
    }

    /// The addresses of a member that is to be dialled: those that it advertises, and then that of its last link.
    fn addresses_of(&self, targets: &Targets, server_id: u32) -> Vec<String> {
        let Some(member) = targets.dial.iter().find(|member| member.server_id == server_id) else { return Vec::new() };
        let mut addresses: Vec<String> = member.addresses.iter().take(wire::ADDRESSES_MAX).cloned().collect();
        let last = self.config.last_addresses.as_ref().and_then(|last| last.of(server_id));
        let last = last.map(|address| address.to_string()).filter(|address| !addresses.contains(address));
        addresses.extend(last);
        addresses
    }

    /// A removed node dials rarely, and only to learn whether it was readmitted.
    async fn pause_if_removed(&self) {
        let mut targets = self.targets.clone();
        let readmitted = targets.wait_for(|targets| !targets.is_removed);
        let _ = timeout(REMOVED_DIAL_INTERVAL, readmitted).await;
    }

    async fn dial_seeds(self: Arc<Self>) {
        let mut round = 0;
        let mut backoff = Backoff::new(&self.config);
        let mut running = JoinSet::new();
        // Addresses at which a removed node answered, and until when they are not dialled.
        let mut paused: BTreeMap<String, Instant> = BTreeMap::new();
        loop {
            self.until_seeds_are_wanted().await;
            paused.retain(|_, until| *until > Instant::now());
            let size_factor = self.targets.borrow().size_factor.max(1);
            let seeds = self.due_seeds(round, &paused);
            round += 1;
            match self.connect_seed(seeds).await {
                Some((connection, id, seed)) => {
                    if self.targets.borrow().removed.contains(&id) {
                        paused.insert(seed, Instant::now() + REMOVED_DIAL_INTERVAL);
                    }
                    // The peer may know no more than this node, so dialling continues while its link runs.
                    running.spawn(self.clone().run_dialed(connection, id).in_current_span());
                    // In a large cluster, it takes longer to learn whom that link reaches.
                    sleep(self.config.backoff_min * 2 * (size_factor - 1)).await;
                }
                None => {
                    backoff.grow();
                    // A dead member stays unreachable for a long time, while all others may be linked.
                    if !self.linked.lock().is_empty() {
                        let unlinked = self.until(BTreeMap::is_empty);
                        let _ = timeout(self.config.backoff_max * SEEDS_PAUSE_TIMES * size_factor, unlinked).await;
                    }
                }
            }
            while let Some(ended) = running.try_join_next() {
                backoff.after_link(ended.unwrap_or_default());
            }
            backoff.wait().await;
            self.pause_if_removed().await;
        }
    }

    /// Waits until there are seeds, and either no link or links that do not reach all members and holders.
    async fn until_seeds_are_wanted(&self) {
        let mut changed = self.changed.subscribe();
        let mut targets = self.targets.clone();
        let mut seeds = self.config.seeds.subscribe();
        loop {
            let is_wanted = {
                let (seeds, targets) = (seeds.borrow_and_update(), targets.borrow_and_update());
                let is_missing = targets.wants_seeds || seeds.iter().any(|seed| seed.is_missing(&targets));
                !seeds.is_empty() && (is_missing || self.linked.lock().is_empty())
            };
            if is_wanted {
                return;
            }
            // `self` has the senders of the other two channels.
            tokio::select! {
                _ = changed.changed() => {}
                _ = seeds.changed() => {}
                changed = targets.changed() => if changed.is_err() { std::future::pending().await },
            }
        }
    }

    /// The addresses to dial in a round.
    fn due_seeds(&self, round: usize, paused: &BTreeMap<String, Instant>) -> Vec<String> {
        let is_linked = !self.linked.lock().is_empty();
        let targets = self.targets.borrow().clone();
        let is_due = |seed: &&Seed| {
            !paused.contains_key(&seed.address) && (!is_linked || seed.server_id.is_none() || seed.is_missing(&targets))
        };
        let seeds: Vec<String> =
            self.config.seeds.borrow().iter().filter(is_due).map(|seed| seed.address.clone()).collect();
        if !is_linked || seeds.is_empty() {
            return seeds;
        }
        let rounds = seeds.len().div_ceil(SEEDS_PER_ROUND);
        seeds.into_iter().skip(round % rounds * SEEDS_PER_ROUND).take(SEEDS_PER_ROUND).collect()
    }

    /// Dials seeds until it finds a useful member. That excludes this node, whose address may be
    /// listed, members that are already reachable, and members whose link is cut.
    async fn connect_seed(&self, seeds: Vec<String>) -> Option<(Connection, u32, String)> {
        let dial = |seed: &String| {
            let (endpoint, targets, seed) = (self.endpoint.clone(), self.targets.clone(), seed.clone());
            let (server_id, dial_log) = (self.server_id, self.dial_log.clone());
            let linked: BTreeSet<u32> = self.linked.lock().keys().copied().collect();
            async move {
                let connection = connect(endpoint, &seed, Expect::AnyNode, &dial_log).await?;
                let is_wanted = |id: u32| {
                    let targets = targets.borrow();
                    let is_there = linked.contains(&id) || (!linked.is_empty() && targets.seen.contains(&id));
                    id != server_id && !is_there && !targets.cut.contains(&id)
                };
                match connection.identity().server_id() {
                    Some(id) if is_wanted(id) => Ok((connection, id, seed)),
                    _ => {
                        connection.close(CloseCode::NONE, "not needed");
                        Err(())
                    }
                }
            }
        };
        let dials: Vec<_> = seeds.iter().map(dial).collect();
        first_success(dials).await.ok()
    }

    async fn connect(&self, addresses: &[String], expect: Expect) -> Option<Connection> {
        let dial = |address: &String| {
            let (endpoint, address, dial_log) = (self.endpoint.clone(), address.clone(), self.dial_log.clone());
            async move { connect(endpoint, &address, expect, &dial_log).await }
        };
        first_success(addresses.iter().map(dial)).await.ok()
    }

    /// Runs a dialled link, unless the member has dialled meanwhile: replacing a link that is in use loses the data in
    /// flight. The two ends never each drop the link that the other relies on. An accepted link counts once its dialler
    /// has opened the control stream, and by then the dialler has decided to run it. If both ends have decided so, both
    /// keep the same link.
    async fn run_dialed(self: Arc<Self>, connection: Connection, server_id: u32) -> Duration {
        if self.is_linked(server_id) {
            connection.close(CloseCode::NONE, "the member is already linked");
            return Duration::ZERO;
        }
        self.run(connection, server_id, true).await
    }

    fn is_linked(&self, server_id: u32) -> bool {
        self.linked.lock().contains_key(&server_id)
    }

    /// Waits until the linked members satisfy `wanted`.
    async fn until(&self, wanted: impl Fn(&BTreeMap<u32, usize>) -> bool) {
        let mut changed = self.changed.subscribe();
        while !wanted(&self.linked.lock()) {
            if changed.changed().await.is_err() {
                return;
            }
        }
    }
}

async fn connect(endpoint: Endpoint, address: &str, expect: Expect, log: &DialLog) -> Result<Connection, ()> {
    endpoint.connect_host(address, expect, Alpn::Peer).await.map_err(|error| log.failed(address, &error))
}

/// Exponential backoff with jitter, between two bounds.
struct Backoff {
    next: Duration,
    min: Duration,
    max: Duration,
}

impl Backoff {
    fn new(config: &DialConfig) -> Self {
        Self { next: config.backoff_min, min: config.backoff_min, max: config.backoff_max }
    }

    fn grow(&mut self) {
        self.next = (self.next * 2).min(self.max);
    }

    /// A link that lasted a while resets the backoff; a link that was closed immediately increases it.
    fn after_link(&mut self, lived: Duration) {
        match lived > Duration::from_secs(1) {
            true => self.next = self.min,
            false => self.grow(),
        }
    }

    async fn wait(&self) {
        let jitter = random_u64() % 1_000;
        sleep(self.next.mul_f64(0.5 + jitter as f64 / 2_000.0)).await;
    }
}

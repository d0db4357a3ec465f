//! Redis pub/sub, outside the driver.
//!
//! Every message goes to every reachable member. (Rejected: sending only to members with subscribers, which loses the
//! messages that are published just after a `SUBSCRIBE`.)

mod arrivals;
mod event_patterns;
pub(crate) mod mailboxes;
mod streams;
pub(crate) mod subscriptions;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_crdt::Dot;
use polyarch_model::replication::pubsub::{Packet, PacketBody, Publication, SubscriptionQuery};
use polyarch_model::storage::Storage;
use polyarch_protocol::pubsub::PacketRoutes;
use polyarch_protocol::{LinkId, Replica};
use polyarch_redis::{ChannelMessage, KeyEvent};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, timeout, timeout_at};

use crate::random::random_u64;
use arrivals::Arrivals;
use streams::PacketQueue;
use subscriptions::{Subscriptions, fit_in_packet};

/// How long a query waits for other members.
const QUERY_TIME_MAX: Duration = Duration::from_secs(1);

/// A member's server id and its [count](Subscriptions::count).
type Answer = (u32, Option<Vec<(Bytes, u64)>>);

/// How far the node has applied the writes for which messages wait.
pub(crate) trait Progress: Send + Sync {
    fn is_applied(&self, dot: Dot) -> bool;

    /// Wakes when more is applied.
    fn advanced(&self) -> watch::Receiver<u64>;

    /// The total time for which stalls have postponed deadlines.
    fn postponed_ms(&self) -> u64;
}

/// Carries messages between a node's clients and its links.
pub(crate) struct Broker {
    pub(crate) subscriptions: Arc<Subscriptions>,
    /// Packets that found a full queue or no route, and messages that were overtaken.
    pub(crate) dropped: AtomicU64,
    server_id: u32,
    process: u64,
    progress: Arc<dyn Progress>,
    /// The number of this process's last message. The lock keeps the messages in that order on each link.
    published: Mutex<u64>,
    arrivals: Mutex<Arrivals>,
    /// Signals that a message waits for a write.
    holding: Notify,
    routes: watch::Sender<PacketRoutes>,
    queues: Mutex<HashMap<LinkId, PacketQueue>>,
    queries: Mutex<HashMap<u64, mpsc::Sender<Answer>>>,
}

impl Broker {
    pub(crate) fn new(server_id: u32, progress: Arc<dyn Progress>) -> Self {
        Self {
            subscriptions: Arc::default(),
            dropped: AtomicU64::new(0),
            server_id,
            process: random_u64(),
            progress,
            published: Mutex::new(0),
            arrivals: Mutex::default(),
            holding: Notify::new(),
            routes: watch::Sender::default(),
            queues: Mutex::default(),
            queries: Mutex::default(),
        }
    }

    pub(crate) fn follow_routes(&self, replica: &Replica<impl Storage>) {
        let changed = replica.packet_routes(&self.routes.borrow());
        if let Some(routes) = changed {
            self.routes.send_replace(routes);
        }
    }

    /// Sends a message to the subscribers of all members. `after` is the last write of the publisher's connection.
    pub(crate) fn publish(&self, message: ChannelMessage, after: Option<Dot>) {
        let members = self.routes.borrow().members();
        let mut number = self.published.lock();
        *number += 1;
        let publication = Publication { process: self.process, number: *number, after, message };
        if !members.is_empty() {
            self.send(members, PacketBody::Publication(publication.clone()));
        }
        self.accept(publication);
    }

    /// Delivers key events to this node's subscribers, after `publish` has made their writes visible. A message that
    /// waits for one of those writes follows its events.
    pub(crate) fn announce(&self, events: &[KeyEvent], publish: impl FnOnce()) {
        let _arrivals = (!events.is_empty()).then(|| self.arrivals.lock());
        publish();
        events.iter().for_each(|event| self.subscriptions.deliver_event(event));
    }

    /// Counts the subscribers of the members that answer in time. Returns `None` if there are too many names.
    pub(crate) async fn count(&self, query: SubscriptionQuery) -> Option<BTreeMap<Bytes, u64>> {
        if !fit_in_packet(query.names.iter()) {
            return None;
        }
        let mut totals = BTreeMap::from_iter(self.subscriptions.count(&query)?);
        let mut missing = self.routes.borrow().members();
        let mut answers = self.ask(missing.clone(), query);
        let until = Instant::now() + QUERY_TIME_MAX;
        while !missing.is_empty()
            && let Ok(Some((member, counts))) = timeout_at(until, answers.recv()).await
        {
            missing.retain(|other| *other != member);
            for (name, count) in counts? {
                let total = totals.entry(name).or_default();
                *total = total.saturating_add(count);
            }
            if !fit_in_packet(totals.keys()) {
                return None;
            }
        }
        Some(totals)
    }

    /// Delivers waiting messages when their writes are applied or their deadlines pass. Runs until it is cancelled.
    pub(crate) async fn deliver_held(self: Arc<Self>) {
        let mut advanced = self.progress.advanced();
        loop {
            let now = self.hold_clock();
            let deadline = self.release(&mut self.arrivals.lock(), now);
            match deadline {
                Some(until) => _ = timeout(until - now, advanced.changed()).await,
                None => self.holding.notified().await,
            }
        }
    }

    fn ask(&self, members: Vec<u32>, query: SubscriptionQuery) -> mpsc::Receiver<Answer> {
        let id = random_u64();
        let (sender, answers) = mpsc::channel(members.len().max(1));
        let mut queries = self.queries.lock();
        queries.retain(|_, sender| !sender.is_closed());
        queries.insert(id, sender);
        drop(queries);
        self.send(members, PacketBody::Query(id, query));
        answers
    }

    fn send(&self, to: Vec<u32>, body: PacketBody) {
        // While link states are spreading, a route can have a loop. No path without one is longer than this.
        let hops_left = u16::try_from(self.routes.borrow().members().len()).unwrap_or(u16::MAX);
        self.route(&mut Packet { from: self.server_id, to, hops_left, body }, None);
    }

    fn route(&self, packet: &mut Packet, from: Option<LinkId>) {
        let parts = self.routes.borrow().split(&packet.to, from);
        for (link, to) in parts {
            packet.to = to;
            let frame = packet.encode();
            let queues = self.queues.lock();
            if !link.and_then(|link| queues.get(&link)).is_some_and(|queue| queue.push(frame)) {
                self.count_drop();
            }
        }
    }

    fn receive(&self, mut packet: Packet, link: LinkId) {
        let is_recipient = packet.to.contains(&self.server_id);
        packet.to.retain(|member| *member != self.server_id);
        if packet.hops_left > 0 {
            packet.hops_left -= 1;
            self.route(&mut packet, Some(link));
        } else if !packet.to.is_empty() {
            self.count_drop();
        }
        if !is_recipient {
            return;
        }
        match packet.body {
            PacketBody::Publication(publication) => self.accept(publication),
            PacketBody::Query(id, query) => {
                let answer = self.subscriptions.count(&query).map(|counts| PacketBody::Answer(id, counts));
                self.send(vec![packet.from], answer.unwrap_or(PacketBody::TooMany(id)));
            }
            PacketBody::Answer(id, counts) => self.take_answer(id, (packet.from, Some(counts))),
            PacketBody::TooMany(id) => self.take_answer(id, (packet.from, None)),
        }
    }

    fn take_answer(&self, id: u64, answer: Answer) {
        if let Some(query) = self.queries.lock().get(&id) {
            // The query may have timed out.
            let _ = query.try_send(answer);
        }
    }

    fn accept(&self, publication: Publication) {
        let mut arrivals = self.arrivals.lock();
        let now = self.hold_clock();
        if !arrivals.push(publication, now) {
            self.count_drop();
        }
        if self.release(&mut arrivals, now).is_some() {
            self.holding.notify_one();
        }
    }

    /// A clock that stalls slow down, because a message waits for a write that the driver has to apply.
    fn hold_clock(&self) -> Instant {
        Instant::now() - Duration::from_millis(self.progress.postponed_ms())
    }

    fn release(&self, arrivals: &mut Arrivals, now: Instant) -> Option<Instant> {
        let is_applied = |dot| self.progress.is_applied(dot);
        arrivals.release(now, is_applied, |message| self.subscriptions.deliver(message))
    }

    fn count_drop(&self) {
        self.dropped.fetch_add(1, Ordering::Relaxed);
    }
}

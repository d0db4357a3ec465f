//! The channels and patterns to which a node's clients subscribe.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::task::Waker;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use polyarch_model::replication::pubsub::{NAME_BYTES_MAX, NAMES_MAX, SubscriptionKind, SubscriptionQuery};
use polyarch_redis::{
    Audience, COMPARISON_COST, ChannelMessage, EventChannel, EventFlags, KeyEvent, matches, search_cost,
};

use super::event_patterns::EventPatterns;
use super::mailboxes::{Mailboxes, ReceivedMessage};

/// What a subscription uses in addition to its name.
const SUBSCRIPTION_BYTES: usize = 256;
/// The most bytes of distinct patterns, by [`bytes_of`]. Each message is compared with all of them.
pub(crate) const PATTERN_BYTES_MAX: usize = 32 << 20;
/// The most comparisons that all patterns together can need for each byte of a channel.
pub(crate) const PATTERN_COMPARISONS_MAX: usize = 16 << 10;
/// The most comparisons of bytes for the pattern of a query.
const QUERY_STEPS_MAX: usize = 100_000_000;
const KINDS: [SubscriptionKind; 3] = [SubscriptionKind::Channel, SubscriptionKind::Pattern, SubscriptionKind::Shard];

#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    table: RwLock<Table>,
    mailboxes: Mutex<Mailboxes>,
    /// The bits of `notify-keyspace-events`.
    event_flags: AtomicU16,
    /// Whether the table has a channel or a pattern of key events.
    has_event_subscribers: AtomicBool,
}

#[derive(Debug, Default)]
struct Table {
    /// For each kind, the subscribers of each name.
    names: [BTreeMap<Bytes, BTreeSet<u64>>; 3],
    pattern_bytes: usize,
    /// The sum of the patterns' [`search_cost`].
    search_cost: usize,
    event_patterns: EventPatterns,
}

/// The subscriptions and unread messages of one client, from [`LocalConnection::subscriber`](crate::LocalConnection::subscriber).
#[derive(Debug)]
pub struct Subscriber {
    all: Arc<Subscriptions>,
    id: u64,
    names: [BTreeSet<Bytes>; 3],
    bytes: usize,
}

impl Subscriptions {
    pub(crate) fn subscriber(self: &Arc<Self>) -> Subscriber {
        Subscriber { all: self.clone(), id: self.mailboxes.lock().open(), names: Default::default(), bytes: 0 }
    }

    /// Makes every subscriber's [`Subscriber::unread`] return `None`.
    pub(crate) fn end_all(&self) {
        self.mailboxes.lock().close_all();
    }

    pub(crate) fn event_flags(&self) -> EventFlags {
        EventFlags::from_bits(self.event_flags.load(Ordering::SeqCst))
    }

    pub(crate) fn set_event_flags(&self, flags: EventFlags) {
        self.event_flags.store(flags.bits(), Ordering::SeqCst);
    }

    pub(crate) fn add_event_flags(&self, flags: EventFlags) {
        self.event_flags.fetch_or(flags.bits(), Ordering::SeqCst);
    }

    pub(super) fn deliver(&self, message: ChannelMessage) {
        let table = self.table.read();
        let matching = table.matching(&message).collect();
        self.push(message, matching);
    }

    pub(super) fn deliver_event(&self, event: &KeyEvent) {
        let table = self.table.read();
        let [channels, patterns, _] = &table.names;
        for message in event.messages(self.event_flags()) {
            let exact = channels.get(&message.channel).map(|ids| (None, ids));
            let matched = table.event_patterns.matching(&message.channel).into_iter();
            let matching =
                exact.into_iter().chain(matched.map(|pattern| (Some(pattern), &patterns[pattern]))).collect();
            self.push(message, matching);
        }
    }

    fn push(&self, message: ChannelMessage, matching: Vec<(Option<&Bytes>, &BTreeSet<u64>)>) {
        if !matching.is_empty() {
            let to = matching.into_iter().flat_map(|(pattern, ids)| ids.iter().map(move |id| (*id, pattern)));
            self.mailboxes.lock().push(message, to);
        }
    }

    /// Follows the first subscription to a name, or the end of the last one.
    fn follow_name(&self, table: &mut Table, kind: SubscriptionKind, name: &Bytes) {
        if EventChannel::literal_start(name).is_none() {
            return;
        }
        if table.names[SubscriptionKind::Pattern as usize].contains_key(name) {
            table.event_patterns.insert(name);
        } else if kind == SubscriptionKind::Pattern {
            table.event_patterns.remove(name);
        }
        let mut channels = table.names[SubscriptionKind::Channel as usize].range(Bytes::from(EventChannel::PREFIX)..);
        let has_channel = channels.next().is_some_and(|(channel, _)| channel.starts_with(EventChannel::PREFIX));
        self.has_event_subscribers.store(has_channel || !table.event_patterns.is_empty(), Ordering::SeqCst);
    }

    /// The names that have subscribers, each with their number. Returns `None` if they do not fit in a packet,
    /// or if the pattern could take too long.
    pub(super) fn count(&self, query: &SubscriptionQuery) -> Option<Vec<(Bytes, u64)>> {
        let table = self.table.read();
        let names = &table.names[query.kind as usize];
        if let Some(pattern) = &query.pattern {
            let bytes: usize = names.keys().map(Bytes::len).sum();
            let steps = (bytes.saturating_mul(search_cost(pattern)) / COMPARISON_COST)
                .saturating_add(names.len() * pattern.len());
            if steps > QUERY_STEPS_MAX {
                return None;
            }
        }
        let found: BTreeMap<_, _> = match &query.pattern {
            Some(pattern) => names.iter().filter(|(name, _)| matches(pattern, name)).take(NAMES_MAX + 1).collect(),
            None => query.names.iter().filter_map(|name| names.get_key_value(name)).collect(),
        };
        let counts = found.iter().map(|(name, ids)| (Bytes::clone(name), ids.len() as u64));
        fit_in_packet(found.keys().copied()).then(|| counts.collect())
    }
}

impl Audience for Subscriptions {
    fn receivers(&self, message: &ChannelMessage) -> usize {
        self.table.read().matching(message).map(|(_, ids)| ids.len()).sum()
    }

    fn steps_max(&self, message: &ChannelMessage) -> usize {
        let table = self.table.read();
        table.pattern_bytes / SUBSCRIPTION_BYTES + table.search_cost * message.channel.len() / COMPARISON_COST
    }

    fn key_events(&self) -> EventFlags {
        let has_subscribers = self.has_event_subscribers.load(Ordering::SeqCst);
        has_subscribers.then(|| self.event_flags()).filter(|flags| flags.announces_any()).unwrap_or_default()
    }
}

impl Table {
    /// The subscribers of a message's channel, and those of each pattern that matches it.
    fn matching<'a>(
        &'a self,
        message: &ChannelMessage,
    ) -> impl Iterator<Item = (Option<&'a Bytes>, &'a BTreeSet<u64>)> {
        let [channels, patterns, shards] = &self.names;
        let exact = if message.is_sharded { shards } else { channels };
        let patterns = patterns.iter().take_while(|_| !message.is_sharded);
        let patterns = patterns.filter(|(pattern, _)| matches(pattern, &message.channel));
        let exact = exact.get(&message.channel).map(|ids| (None, ids));
        exact.into_iter().chain(patterns.map(|(pattern, ids)| (Some(pattern), ids)))
    }
}

impl Subscriber {
    /// Adds subscriptions, and returns their total number of this kind after each. If the node would have too many
    /// patterns, adds none and returns `None`.
    pub(crate) fn subscribe(&mut self, kind: SubscriptionKind, names: &[Bytes]) -> Option<Vec<usize>> {
        let table = &mut *self.all.table.write();
        let all = &table.names[kind as usize];
        if kind == SubscriptionKind::Pattern {
            let new: BTreeSet<&Bytes> = names.iter().filter(|name| !all.contains_key(*name)).collect();
            let bytes = table.pattern_bytes + new.iter().map(|name| bytes_of(name)).sum::<usize>();
            let cost = table.search_cost + new.iter().map(|name| search_cost(name)).sum::<usize>();
            if bytes > PATTERN_BYTES_MAX || cost > PATTERN_COMPARISONS_MAX * COMPARISON_COST {
                return None;
            }
            table.pattern_bytes = bytes;
            table.search_cost = cost;
        }
        let own = &mut self.names[kind as usize];
        let mut counts = Vec::with_capacity(names.len());
        for name in names {
            if own.insert(name.clone()) {
                table.names[kind as usize].entry(name.clone()).or_default().insert(self.id);
                self.all.follow_name(table, kind, name);
                self.bytes += bytes_of(name);
            }
            counts.push(own.len());
        }
        Some(counts)
    }

    /// Ends a subscription, if it exists. Its unread messages remain.
    pub fn unsubscribe(&mut self, kind: SubscriptionKind, name: &Bytes) {
        if !self.names[kind as usize].remove(name) {
            return;
        }
        self.bytes -= bytes_of(name);
        let mut table = self.all.table.write();
        let ids = table.names[kind as usize].get_mut(name).expect("the table has each subscription");
        ids.remove(&self.id);
        if ids.is_empty() {
            table.names[kind as usize].remove(name);
            self.all.follow_name(&mut table, kind, name);
            if kind == SubscriptionKind::Pattern {
                table.pattern_bytes -= bytes_of(name);
                table.search_cost -= search_cost(name);
            }
        }
    }

    /// The subscriptions of one kind.
    pub fn names(&self, kind: SubscriptionKind) -> &BTreeSet<Bytes> {
        &self.names[kind as usize]
    }

    /// The memory of the subscriptions, which the caller must limit. It is 0 without any.
    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// The number of unread messages. It is `None` once there were too many: the subscriber then receives no more.
    pub fn unread(&self) -> Option<usize> {
        self.all.mailboxes.lock().unread(self.id)
    }

    /// About the size of the unread messages.
    pub fn unread_bytes(&self) -> usize {
        self.all.mailboxes.lock().unread_bytes(self.id)
    }

    /// Sets the task that is woken when [`unread`](Self::unread) becomes 1 or `None`.
    pub fn register(&self, waker: &Waker) {
        self.all.mailboxes.lock().register(self.id, waker);
    }

    pub(crate) fn pop(&self) -> Option<ReceivedMessage> {
        self.all.mailboxes.lock().pop(self.id)
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        for kind in KINDS {
            while let Some(name) = self.names(kind).first().cloned() {
                self.unsubscribe(kind, &name);
            }
        }
        self.all.mailboxes.lock().close(self.id);
    }
}

pub(super) fn fit_in_packet<'a>(names: impl ExactSizeIterator<Item = &'a Bytes>) -> bool {
    names.len() <= NAMES_MAX && names.map(Bytes::len).sum::<usize>() <= NAME_BYTES_MAX
}

fn bytes_of(name: &Bytes) -> usize {
    SUBSCRIPTION_BYTES + name.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_events_are_enabled_only_while_a_subscription_may_match_them() {
        let all = Arc::new(Subscriptions::default());
        let flags: EventFlags = "KEA".parse().unwrap();
        all.set_event_flags(flags);
        let mut subscriber = all.subscriber();
        subscriber.subscribe(SubscriptionKind::Pattern, &["news.*".into()]);
        for (kind, name) in [(SubscriptionKind::Pattern, "*"), (SubscriptionKind::Channel, "__keyevent@0__:del")] {
            assert_eq!(all.key_events(), EventFlags::default());
            subscriber.subscribe(kind, &[name.into()]);
            assert_eq!(all.key_events(), flags);
            subscriber.unsubscribe(kind, &name.into());
        }
        assert_eq!(all.key_events(), EventFlags::default());
    }

    #[test]
    fn a_node_takes_a_hundred_thousand_ordinary_patterns_and_frees_their_share() {
        let all = Arc::new(Subscriptions::default());
        let patterns = |users: std::ops::Range<u32>| -> Vec<Bytes> {
            users.flat_map(|user| ["events", "*"].map(|end| format!("chat:*:user:{user}:{end}").into())).collect()
        };
        let mut subscriber = all.subscriber();
        assert!(subscriber.subscribe(SubscriptionKind::Pattern, &patterns(0..50_000)).is_some());
        assert!(subscriber.subscribe(SubscriptionKind::Pattern, &patterns(50_000..70_000)).is_none());
        let message = ChannelMessage::new(false, "chat:a:user:10000:events".into(), Bytes::new()).unwrap();
        assert_eq!(all.receivers(&message), 2);
        drop(subscriber);
        let table = all.table.read();
        assert_eq!((table.pattern_bytes, table.search_cost), (0, 0));
    }
}

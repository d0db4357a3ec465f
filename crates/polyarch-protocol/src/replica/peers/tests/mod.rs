//! Unit tests of the handlers. Each decision is followed by a check of the invariants.

mod comparison;
mod feeds;
mod heartbeats;
mod links;

use polyarch_crdt::{AppliedSet, Dot};
use polyarch_model::api::CountersView;
use polyarch_model::api::event::Event;
use polyarch_model::frontier::Frontier;

use super::heartbeats::Heard;
use super::messages::Received;
use super::sessions::PeerSession;
use super::{Comparer, Feeder, Gossiper, Linker, Outbox};
use crate::replica::commit::Durable;
use crate::replica::fixture::{Fixture, at};
use crate::replica::members::Membership;
use crate::replica::{Now, Output};
use crate::replication::LinkId;
use crate::replication::peer::{Heartbeat, Hello, PeerMessage, PeerVersion};

/// The link to member 2.
const LINK: LinkId = LinkId(2);

/// Member 1 of three.
struct Node {
    fixture: Fixture,
    membership: Membership,
    frontier: Frontier,
    durable: Durable,
    counters: CountersView,
    is_too_full: bool,
}

/// A handler's result, and its outputs by kind.
struct Decided<T> {
    result: T,
    events: Vec<Event>,
    sent: Vec<(LinkId, PeerMessage)>,
    closed: Vec<LinkId>,
    others: Vec<Output>,
}

impl Node {
    fn new() -> Self {
        let frontier = Frontier::default();
        let durable = Durable { digest: Some(frontier.digest.total()), ..Durable::default() };
        Self {
            fixture: Fixture::new([]),
            membership: Membership::default(),
            frontier,
            durable,
            counters: CountersView::default(),
            is_too_full: false,
        }
    }

    /// With [`LINK`] established.
    fn linked() -> Self {
        let mut node = Self::new();
        node.link(LINK, 2, 7);
        node
    }

    fn linker<T>(&mut self, decide: impl FnOnce(&mut Linker<'_>) -> T) -> Decided<T> {
        let Fixture { config, catalog, peers, .. } = &mut self.fixture;
        let mut linker = Linker {
            state: peers,
            config,
            catalog,
            membership: &self.membership,
            durable: &self.durable,
            is_removed: false,
            outbox: Outbox::default(),
        };
        let result = decide(&mut linker);
        let outbox = linker.outbox;
        self.decided(result, outbox)
    }

    fn feeder<T>(&mut self, decide: impl FnOnce(&mut Feeder<'_>) -> T) -> Decided<T> {
        let Fixture { config, catalog, peers, .. } = &mut self.fixture;
        let mut feeder = Feeder {
            state: peers,
            counters: &mut self.counters,
            config,
            catalog,
            heads: &self.frontier.heads,
            open_origin: None,
            leading_origin: None,
            is_too_full: self.is_too_full,
            outbox: Outbox::default(),
        };
        let result = decide(&mut feeder);
        let outbox = feeder.outbox;
        self.decided(result, outbox)
    }

    fn gossiper<T>(&mut self, decide: impl FnOnce(&mut Gossiper<'_>) -> T) -> Decided<T> {
        let Fixture { config, catalog, peers, .. } = &mut self.fixture;
        let mut gossiper = Gossiper {
            state: peers,
            config,
            catalog,
            heads: &self.frontier.heads,
            durable: &self.durable,
            own_origins: [None; 2],
            has_failed: false,
            outbox: Outbox::default(),
        };
        let result = decide(&mut gossiper);
        let outbox = gossiper.outbox;
        self.decided(result, outbox)
    }

    fn comparer(&mut self, decide: impl FnOnce(&mut Comparer<'_>)) -> Decided<()> {
        let Fixture { catalog, peers, .. } = &mut self.fixture;
        let mut comparer = Comparer {
            state: &mut peers.differences,
            sessions: &mut peers.sessions,
            catalog,
            durable: &self.durable,
            digest: &self.frontier.digest,
            outbox: Outbox::default(),
        };
        decide(&mut comparer);
        let outbox = comparer.outbox;
        self.decided((), outbox)
    }

    fn decided<T>(&self, result: T, outbox: Outbox) -> Decided<T> {
        assert_eq!(self.fixture.peers.validate(), Ok(()));
        let mut decided =
            Decided { result, events: Vec::new(), sent: Vec::new(), closed: Vec::new(), others: Vec::new() };
        for output in outbox.into_outputs() {
            match output {
                Output::Event(event) => decided.events.push(event),
                Output::Send(link, message) => decided.sent.push((link, message)),
                Output::CloseLink(link, _) => decided.closed.push(link),
                other => decided.others.push(other),
            }
        }
        decided
    }

    fn open(&mut self, link: LinkId, server_id: u32, now: Now) -> Decided<()> {
        let session = PeerSession::new(server_id, true, PeerVersion::NEWEST, format!("host-{}", link.0));
        self.linker(|linker| linker.open(link, session, now))
    }

    fn receive(&mut self, link: LinkId, message: PeerMessage) -> Decided<Option<Received>> {
        self.linker(|linker| linker.receive(link, message, at(0)))
    }

    fn hello(&self, server_id: u32, boot_id: u128) -> PeerMessage {
        PeerMessage::Hello(Hello { cluster_id: Some(self.fixture.config.cluster_id), server_id, boot_id })
    }

    /// Runs a handshake, and returns the decisions of its last step.
    fn link(&mut self, link: LinkId, server_id: u32, boot_id: u128) -> Decided<()> {
        self.open(link, server_id, at(0));
        let hello = self.hello(server_id, boot_id);
        assert_eq!(self.receive(link, hello).result, Some(Received::Hello { boot_id }));
        self.linker(|linker| linker.admit(link, boot_id, at(0)))
    }

    /// Handles a heartbeat on [`LINK`], and sends those that are due, as the replica does.
    fn hear(&mut self, heartbeat: Heartbeat, now: Now) -> Decided<Heard> {
        self.gossiper(|gossiper| {
            let heard = gossiper.record(LINK, heartbeat, now).unwrap();
            gossiper.send_due(now);
            heard
        })
    }
}

fn set(dots: &[Dot]) -> AppliedSet {
    dots.iter().copied().collect()
}

fn heartbeat(applied: &[Dot], digest: Option<u128>) -> Heartbeat {
    Heartbeat { applied: set(applied), digest, clock_ms: 0, paused: Vec::new() }
}

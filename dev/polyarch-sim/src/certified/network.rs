//! Links between processes. Each has an ordered control stream and an ordered feed in both directions.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_protocol::peer::{FeedGroup, PeerMessage, PeerVersion};
use polyarch_protocol::{Feed, FeedStep, Input, LinkId};

use super::cluster::{Cluster, Event, server_id};

const FEED_GROUP_BYTES: usize = 4 << 10;
/// How long an end takes to notice that its link is lost.
const NOTICE_MS: (u64, u64) = (0, 1_500);
/// How long a link stalls.
const STALL_MS: (u64, u64) = (200, 3_000);

pub(super) enum Frame {
    Control(Vec<u8>),
    Feed(FeedGroup),
    Down,
}

#[derive(Default)]
pub(super) struct Network {
    /// The open ends, by machine.
    ends: BTreeMap<(usize, LinkId), End>,
    /// Each partition is the set of machines on one side.
    pub(super) partitions: BTreeMap<u64, BTreeSet<usize>>,
    /// Until when all feeds are delayed. Raft's messages are not.
    pub(super) feeds_stall_until_ms: u64,
}

struct End {
    peer: usize,
    /// Whether all that is sent from now on is lost.
    is_broken: bool,
    feed: Option<Feed>,
    /// When the last frames of the control stream and of the feed arrive.
    arrival_ms: [u64; 2],
}

impl Network {
    fn separates(&self, one: usize, other: usize) -> bool {
        self.partitions.values().any(|side| side.contains(&one) != side.contains(&other))
    }
}

impl Cluster {
    /// Makes one attempt to dial a member that the node has no link to.
    pub(super) fn dial(&mut self, at: usize) {
        let Some(process) = self.process(at) else { return };
        let mut wanted: Vec<usize> = match process.replica.catalog().members().count() < self.machines.len() {
            true => (0..self.machines.len()).filter(|other| *other != at).collect(),
            false => process.replica.members_to_dial().map(|member| member.server_id as usize - 1).collect(),
        };
        wanted.retain(|to| !self.network.ends.iter().any(|((of, _), end)| *of == at && end.peer == *to));
        let Some(&to) = self.rng.pick(&wanted) else { return };
        if self.process(to).is_none() || self.is_paused(to) || self.network.separates(at, to) {
            return;
        }
        let link = LinkId(self.next_id());
        for (end, peer) in [(at, to), (to, at)] {
            self.network.ends.insert((end, link), End { peer, is_broken: false, feed: None, arrival_ms: [0; 2] });
            let (server_id, dialed, version) = (server_id(peer), end == at, PeerVersion::NEWEST);
            self.push(end, Input::LinkUp { link, server_id, dialed, version, address: format!("node-{server_id}") });
        }
    }

    pub(super) fn send(&mut self, at: usize, link: LinkId, frame: Frame) {
        let Some(end) = self.network.ends.get_mut(&(at, link)).filter(|end| !end.is_broken) else { return };
        let is_feed = matches!(frame, Frame::Feed(_));
        let sent_ms = if is_feed { self.now_ms.max(self.network.feeds_stall_until_ms) } else { self.now_ms };
        let arrival_ms = &mut end.arrival_ms[usize::from(is_feed)];
        *arrival_ms = (sent_ms + self.rng.between((1, self.settings.delay_ms_max))).max(*arrival_ms);
        let (arrival_ms, peer) = (*arrival_ms, end.peer);
        self.schedule(arrival_ms, Event::Frame(peer, link, frame));
    }

    pub(super) fn receive(&mut self, at: usize, link: LinkId, frame: Frame) {
        if !self.network.ends.contains_key(&(at, link)) {
            return;
        }
        let input = match frame {
            Frame::Control(bytes) => Input::Message(link, PeerMessage::decode(&bytes).expect("a node encoded it")),
            Frame::Feed(FeedGroup { subscription, write_sets }) => Input::FeedGroup { link, subscription, write_sets },
            Frame::Down => {
                self.network.ends.remove(&(at, link));
                Input::LinkDown(link)
            }
        };
        self.push(at, input);
    }

    /// Sends all that a link's feed has. `new` replaces the feed.
    pub(super) fn serve(&mut self, at: usize, link: LinkId, mut new: Option<Feed>) {
        while let Some((end, process)) =
            self.network.ends.get_mut(&(at, link)).zip(self.machines[at].node.process.as_ref())
        {
            end.feed = new.take().or(end.feed.take());
            match end.feed.as_mut().map(|feed| feed.poll(&process.log, FEED_GROUP_BYTES)) {
                Some(FeedStep::Group(group)) => self.send(at, link, Frame::Feed(group)),
                Some(FeedStep::Refused(refusals)) => {
                    for refusal in refusals {
                        self.send(at, link, Frame::Control(PeerMessage::Refuse(refusal).encode()));
                    }
                }
                Some(FeedStep::Again) => {}
                Some(FeedStep::Idle) | None => return,
            }
        }
    }

    pub(super) fn close(&mut self, at: usize, link: LinkId) {
        self.send(at, link, Frame::Down);
        self.receive(at, link, Frame::Down);
    }

    /// Breaks the links that `is_affected` selects by their machines. Frames in flight arrive until an end notices.
    pub(super) fn break_links(&mut self, is_affected: impl Fn(usize, usize) -> bool) {
        let mut broken = Vec::new();
        for (&(at, link), end) in &mut self.network.ends {
            if is_affected(at, end.peer) && !std::mem::replace(&mut end.is_broken, true) {
                broken.push(Event::Frame(at, link, Frame::Down));
            }
        }
        broken.into_iter().for_each(|event| self.schedule_within(NOTICE_MS, event));
    }

    pub(super) fn drop_links_of(&mut self, at: usize) {
        self.network.ends.retain(|(of, _), _| *of != at);
        self.break_links(|_, peer| peer == at);
    }

    /// Delays all that one machine sends to another.
    pub(super) fn stall(&mut self, from: usize, to: usize) {
        let until_ms = self.now_ms + self.rng.between(STALL_MS);
        let ends = self.network.ends.iter_mut().filter(|((at, _), end)| *at == from && end.peer == to);
        ends.for_each(|(_, end)| end.arrival_ms = end.arrival_ms.map(|arrival_ms| arrival_ms.max(until_ms)));
    }

    /// Separates `side` from the other machines, and returns the partition's number.
    pub(super) fn partition(&mut self, side: BTreeSet<usize>) -> u64 {
        let (id, servers) = (self.next_id(), side.iter().map(|at| server_id(*at)).collect::<Vec<_>>());
        self.note(format_args!("FAULT partition {id} isolates {servers:?}"));
        self.break_links(|one, other| side.contains(&one) != side.contains(&other));
        self.network.partitions.insert(id, side);
        id
    }

    pub(super) fn heal(&mut self, partition: u64) {
        if self.network.partitions.remove(&partition).is_some() {
            self.note(format_args!("partition {partition} ends"));
        }
    }
}

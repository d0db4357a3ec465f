//! Three sites with the production replica and store, their links and the true time. Messages take no time, and a new link
//! takes a tick or more.

mod site;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use polyarch_crdt::{ClusterKey, expiry};
use polyarch_model::api::admin::Command;
use polyarch_model::api::{Refusal, Response};
use polyarch_model::cluster::level::Level;
use polyarch_model::model::write_set::WriteSet;
use polyarch_protocol::peer::{FeedGroup, PeerVersion};
use polyarch_protocol::{Feed, FeedStep, Input, LinkId, Output, RequestTag};
use polyarch_redis::Part;

pub(crate) use self::site::Site;
use crate::disk::Image;
use crate::invariants::{Checked, Violation, require};
use crate::node::EPOCH_MS;
use crate::rng::Rng;

/// The correction of a clock changes no deadline.
const ONLY_CLIENTS_SET_DEADLINES: &str = "only_clients_set_deadlines";
/// No request waits for an absent site.
const REQUESTS_WAIT_FOR_NOBODY: &str = "requests_wait_for_nobody";

pub(crate) const SITES: usize = 3;
const TICK_MS: u64 = 100;
/// Two nodes have compared their clocks when they have been linked for this long.
const COMPARED_MS: u64 = 3_000;
const FEED_GROUP_BYTES: usize = 4 << 10;

/// A request that prepares the cluster.
pub(crate) type Setup = Box<dyn FnOnce(RequestTag) -> Input>;

struct End {
    peer: usize,
    since_ms: u64,
    feed: Option<Feed>,
}

pub(crate) struct Sites {
    sites: Vec<Site>,
    rng: Rng,
    ends: BTreeMap<(usize, LinkId), End>,
    inputs: VecDeque<(usize, Input)>,
    response: Option<Result<Response, Refusal>>,
    /// Whether background scans run, without which the sweeper finds nothing.
    scans: bool,
    /// The least and the greatest error of all clocks whose nodes could not tell that they were wrong.
    pub(crate) undetected_errors_ms: (i64, i64),
    /// The latest time that all clocks have shown at once, by which a sweeper may have deleted values.
    pub(crate) swept_ms: u64,
}

impl Sites {
    pub(crate) fn new(mut rng: Rng, expiry_grace_ms: u64) -> Self {
        Self {
            sites: (1..=SITES as u32).map(|server_id| Site::new(server_id, rng.bits(), expiry_grace_ms)).collect(),
            rng,
            ends: BTreeMap::new(),
            inputs: VecDeque::new(),
            response: None,
            scans: true,
            undetected_errors_ms: (0, 0),
            swept_ms: 0,
        }
    }

    pub(crate) fn without_sweeps(self) -> Self {
        Self { scans: false, ..self }
    }

    /// Initializes the cluster at an upgrade level, and sends the requests of the setup to the first site.
    pub(crate) fn form(&mut self, level: Level, setup: Vec<Setup>) -> Checked {
        (0..SITES).try_for_each(|at| self.start(at))?;
        self.inputs.push_back((0, Input::Found(ClusterKey { id: 1, secret: [7; 32] }, level)));
        self.pass(4_000)?;
        for input in setup {
            self.ask(0, input)?.map_err(|refusal| Violation::new("script", refusal.to_string()))?;
        }
        self.pass(1_000)
    }

    pub(crate) fn get(&self, at: usize) -> &Site {
        &self.sites[at]
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = &Site> {
        self.sites.iter().filter(|site| site.is_running())
    }

    /// The number of links between the sites.
    pub(crate) fn links(&self) -> usize {
        self.ends.len() / 2
    }

    pub(crate) fn true_ms(&self) -> u64 {
        self.sites[0].true_ms
    }

    pub(crate) fn elapsed_ms(&self) -> u64 {
        self.true_ms() - EPOCH_MS
    }

    pub(crate) fn start(&mut self, at: usize) -> Checked {
        if !self.sites[at].is_running() {
            self.sites[at].start(u128::from(self.rng.bits()) << 64 | u128::from(self.rng.bits()))?;
        }
        self.settle()
    }

    /// Advances the time without a tick.
    pub(crate) fn pass_millisecond(&mut self) {
        for site in &mut self.sites {
            site.true_ms += 1;
            site.mono_ms += 1;
        }
    }

    pub(crate) fn stop(&mut self, at: usize) -> Checked {
        self.unlink(|one, other| at == one || at == other)?;
        self.sites[at].stop();
        Ok(())
    }

    pub(crate) fn restore(&mut self, at: usize, image: &Image) -> Checked {
        self.sites[at].node.devices.restore(image, true);
        self.start(at)
    }

    pub(crate) fn cut(&mut self, at: usize, is_cut: bool) -> Checked {
        self.sites[at].is_cut = is_cut;
        self.unlink(|one, other| is_cut && (at == one || at == other))
    }

    pub(crate) fn set_clock(&mut self, at: usize, error_ms: i64) -> Checked {
        self.sites[at].error_ms = error_ms;
        self.sites[at].note_step();
        self.inputs.push_back((at, Input::Tick));
        self.settle()
    }

    /// The true time and the wall clocks advance, and the monotonic clocks do not.
    pub(crate) fn pause_all(&mut self, duration_ms: u64) -> Checked {
        for site in &mut self.sites {
            site.true_ms += duration_ms;
            site.note_step();
        }
        self.inputs.extend((0..SITES).map(|at| (at, Input::Tick)));
        self.settle()
    }

    pub(crate) fn reset_timestamps(&mut self, at: usize) -> Checked {
        self.ask(at, |tag| Input::Administer(tag, Command::ResetTimestamps { force: true }, 1_000)).map(drop)
    }

    /// Sends a request that waits for no absent site.
    pub(crate) fn ask(
        &mut self,
        at: usize,
        input: impl FnOnce(RequestTag) -> Input,
    ) -> Result<Result<Response, Refusal>, Violation> {
        self.inputs.push_back((at, input(RequestTag { connection: 1, request: self.rng.bits() })));
        self.settle()?;
        self.response.take().ok_or_else(|| Violation::new(REQUESTS_WAIT_FOR_NOBODY, "a request waits"))
    }

    pub(crate) fn pass(&mut self, duration_ms: u64) -> Checked {
        for _ in 0..duration_ms / TICK_MS {
            for site in &mut self.sites {
                site.true_ms += TICK_MS;
                site.mono_ms += TICK_MS;
            }
            self.dial();
            self.settle()?;
            for (at, site) in self.sites.iter().enumerate() {
                if site.is_running() && site.replica().tick_due_ms() <= site.mono_ms {
                    self.inputs.push_back((at, Input::Tick));
                }
            }
            self.settle()?;
        }
        Ok(())
    }

    fn observe_clocks(&mut self) {
        for site in self.sites.iter_mut().filter(|site| site.is_running()) {
            site.greatest_ms = site.greatest_ms.max(site.time_ms());
            if site.is_behind() {
                site.behind_ms = site.mono_ms;
            }
        }
        let (mut least_ms, mut greatest_ms) = self.undetected_errors_ms;
        for site in self.running().filter(|site| !site.can_tell()) {
            least_ms = least_ms.min(site.error_ms);
            greatest_ms = greatest_ms.max(site.error_ms);
        }
        self.undetected_errors_ms = (least_ms, greatest_ms);
        self.swept_ms = self.sites.iter().map(|site| site.now().wall_ms).min().unwrap_or(0).max(self.swept_ms);
        for (&(at, _), end) in &self.ends {
            let site = &self.sites[at];
            let peer = &self.sites[end.peer];
            let since_ms = end.since_ms.max(site.steady_since_ms).max(peer.steady_since_ms);
            // Links and clocks must be steady for a whole interval of probes if no heartbeat has shown the step.
            let is_new_link = end.since_ms > site.steady_since_ms.max(peer.steady_since_ms);
            let wait_ms = if is_new_link { COMPARED_MS } else { 32_000 };
            let agrees = site.error_ms == peer.error_ms && !peer.is_behind();
            let compared_ms = (since_ms + wait_ms).max(peer.behind_ms + COMPARED_MS);
            let site = &mut self.sites[at];
            site.is_confirmed |= agrees && site.mono_ms >= compared_ms;
            if agrees && site.is_behind() {
                site.refuted_ms = site.last_write_ms();
            }
            site.linked_ms = site.mono_ms;
        }
    }

    fn dial(&mut self) {
        for (one, other) in [(0, 1), (0, 2), (1, 2)] {
            let is_reachable = |at: usize| self.sites[at].is_running() && !self.sites[at].is_cut;
            let is_linked = self.ends.iter().any(|((at, _), end)| (*at, end.peer) == (one, other));
            if is_linked || !is_reachable(one) || !is_reachable(other) || self.rng.chance(500) {
                continue;
            }
            let link = LinkId(self.rng.bits());
            for (at, peer) in [(one, other), (other, one)] {
                self.ends.insert((at, link), End { peer, since_ms: self.sites[at].mono_ms, feed: None });
                let server_id = self.sites[peer].node.server_id;
                let address = format!("node-{server_id}");
                let version = PeerVersion::NEWEST;
                self.inputs.push_back((at, Input::LinkUp { link, server_id, dialed: at == one, version, address }));
            }
        }
    }

    fn unlink(&mut self, is_affected: impl Fn(usize, usize) -> bool) -> Checked {
        let ends = self.ends.extract_if(.., |(at, _), end| is_affected(*at, end.peer));
        self.inputs.extend(ends.map(|((at, link), _)| (at, Input::LinkDown(link))));
        self.settle()
    }

    /// Handles all inputs, and those that they cause.
    fn settle(&mut self) -> Checked {
        self.observe_clocks();
        while let Some((at, input)) = self.inputs.pop_front() {
            let has_cause = matches!(input, Input::Submit(..) | Input::FeedGroup { .. });
            let now = self.sites[at].now();
            let Some(process) = &mut self.sites[at].node.process else { continue };
            process.replica.handle(input, now);
            while process.is_staged() {
                process.durable_end = process.replica.storage_mut().store.sync().expect("these disks do not fail");
                process.replica.handle(Input::Durable(process.durable_end), now);
            }
            process.published = process.replica.durable_applied().clone();
            let appended = std::mem::take(&mut process.replica.storage_mut().appended);
            let outputs: Vec<_> = std::iter::from_fn(|| process.replica.poll_output(process.durable_end)).collect();
            if !has_cause {
                appended.iter().try_for_each(|(bytes, _)| check_unrequested(bytes))?;
            }
            outputs.into_iter().for_each(|output| self.perform(at, output));
        }
        Ok(())
    }

    fn perform(&mut self, at: usize, output: Output) {
        let process = self.sites[at].process();
        match output {
            Output::Answer(_, result) => self.response = Some(result),
            Output::Send(link, message) => self.send(at, link, Input::Message(link, message)),
            Output::Serve(link, feed) => self.serve(at, link, Some(feed)),
            Output::FeedMore(link) => self.serve(at, link, None),
            Output::CloseLink(link, _) => {
                let ends = self.ends.extract_if(.., |(_, of), _| *of == link);
                self.inputs.extend(ends.map(|((at, _), _)| (at, Input::LinkDown(link))));
            }
            Output::ScanBuckets(wanted) => self.inputs.push_back((at, Input::BucketsScanned(process.keys_of(wanted)))),
            Output::Scan(scan) if self.scans => self.inputs.push_back((at, Input::Scanned(process.scan(&scan)))),
            Output::Scan(_) | Output::GroupTaken(_) | Output::Event(_) => {}
            Output::ServeMore(..) | Output::FetchSnapshot(_) | Output::Voter(_) => {
                unreachable!("the cluster is small, keeps its logs, and has no voters")
            }
        }
    }

    fn send(&mut self, at: usize, link: LinkId, input: Input) {
        self.inputs.extend(self.ends.get(&(at, link)).map(|end| (end.peer, input)));
    }

    /// Sends all that a link's feed has. `new` replaces the feed.
    fn serve(&mut self, at: usize, link: LinkId, mut new: Option<Feed>) {
        while let Some(end) = self.ends.get_mut(&(at, link)) {
            end.feed = new.take().or(end.feed.take());
            match end.feed.as_mut().map(|feed| feed.poll(&self.sites[at].process().log, FEED_GROUP_BYTES)) {
                Some(FeedStep::Group(FeedGroup { subscription, write_sets })) => {
                    self.send(at, link, Input::FeedGroup { link, subscription, write_sets });
                }
                Some(FeedStep::Again | FeedStep::Refused(_)) => {}
                Some(FeedStep::Idle) | None => return,
            }
        }
    }
}

/// Checks a write set that a site has written without a client's request.
fn check_unrequested(bytes: &Bytes) -> Checked {
    let write_set = WriteSet::decode(bytes).expect("a node has encoded it");
    let is_deadline = |path: &str| path == expiry::FIELD || path == Part::Ttl.path();
    let sets_deadline =
        write_set.changes.iter().any(|change| is_deadline(change.field.as_str()) && change.effect.value().is_some());
    require(ONLY_CLIENTS_SET_DEADLINES, !sets_deadline, || format!("{write_set:?}"))
}

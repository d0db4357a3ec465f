//! Collects the node's metrics over an in-process connection, and caches them briefly.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use polyarch_model::api::admin::CoordinationView;
use polyarch_model::api::conflict_rate::ConflictRateView;
use polyarch_model::api::disk::DiskView;
use polyarch_model::api::health::ConditionView;
use polyarch_model::api::{AlarmView, Report, Response, StatusView, WriteStop};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, OnceCell, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::families::Measured;
use super::text::Exposition;
use crate::access::admission::Client;
use crate::access::roles::Verb;
use crate::service::Service;
use crate::service::first_voters::FirstVoters;
use crate::service::local::LocalConnection;
use crate::service::principal::Principal;

/// How long collected metrics are cached, so that many scrapes cost the driver one request.
const FRESH: Duration = Duration::from_secs(1);
/// The time after which the driver counts as unresponsive.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// A node with a full disk stays ready for reads and deletes, unless it has fallen this far behind.
const FULL_LAG_MS_MAX: u64 = 3_000;

/// The sources of a node's metrics and health.
pub(crate) struct Monitor {
    pub(crate) root: Arc<Collector>,
    pub(crate) placements: watch::Receiver<Vec<Arc<Collector>>>,
    pub(crate) first_voters: Arc<FirstVoters>,
}

impl Monitor {
    /// Why a placement or an index keeps the node from being ready, if one does.
    pub(super) fn unready_part(&self) -> Option<String> {
        self.root.service.placements.unready().or_else(|| self.root.service.indexes.unready())
    }

    /// The metrics of the process, of the root, and of each placement whose driver responds.
    pub(super) async fn text<'a>(&self, of_root: &'a Collected) -> &'a str {
        let render = async || {
            let placements = self.placements.borrow().clone();
            let collected = join_all(placements.iter().map(|collector| collector.collect())).await;
            let mut text = Exposition::default();
            self.root.measure(&of_root.answers, &mut text);
            for (collector, collected) in placements.iter().zip(collected) {
                collected.inspect(|collected| collector.measure(&collected.answers, &mut text));
            }
            text.into_text()
        };
        of_root.text.get_or_init(render).await
    }
}

/// Collects the metrics of the root or of one placement.
pub(crate) struct Collector {
    service: Arc<Service>,
    /// One for each request, because a connection evaluates one report at a time and each may wait for a sync.
    connections: [LocalConnection; 6],
    /// The cluster's name.
    cluster: String,
    /// The number of alarms reported since the process started.
    alarms: Arc<AtomicU64>,
    latest: Mutex<Latest>,
}

/// The metrics and health derived from one set of the driver's responses.
pub(super) struct Collected {
    answers: Answers,
    /// For the root: the page that a scrape got.
    text: OnceCell<String>,
    /// Why clients cannot write, unless the reason is a full disk. That leaves reads and deletes, and often affects all
    /// nodes at the same time.
    pub(super) writes_refused: Option<String>,
}

#[derive(Default)]
struct Latest {
    /// Requests that timed out. They are awaited again rather than repeated, so that they do not pile up.
    asking: Option<JoinHandle<Option<Answers>>>,
    /// The cached result and its time. The result is `None` if the driver did not respond, which is cached equally
    /// long.
    collected: Option<(Instant, Option<Arc<Collected>>)>,
    /// The last successful result, of any age.
    answered: Option<Arc<Collected>>,
}

impl Collector {
    pub(crate) fn new(service: Arc<Service>, cluster: String, alarms: Arc<AtomicU64>) -> Self {
        // The collector is not subject to `[roles]`, and shares no limit with a client.
        let client = Principal::trusted(Arc::new(Client::new("metrics", Some(Verb::Read))), &service);
        let connections = [(); 6].map(|()| LocalConnection::open(service.clone(), client.clone(), &Handle::current()));
        Self { service, connections, cluster, alarms, latest: Mutex::default() }
    }

    pub(super) fn service(&self) -> &Service {
        &self.service
    }

    /// The node's current or cached state. During a long command, it is the state before that command. `None` if the
    /// driver does not respond.
    pub(super) async fn collect(&self) -> Option<Arc<Collected>> {
        // Concurrent callers wait for this lock, and then use the same result.
        let mut latest = self.latest.lock().await;
        if let Some((at, collected)) = &latest.collected
            && at.elapsed() < FRESH
        {
            return collected.clone();
        }
        let asking = latest.asking.get_or_insert_with(|| tokio::spawn(ask(self.connections.clone())));
        let answer = timeout(ANSWER_MAX, asking).await.ok();
        if answer.is_some() {
            latest.asking = None;
        }
        let collected = answer.and_then(Result::ok).flatten().map(|answers| {
            let is_stale = answers.status.feeds.iter().any(|feed| feed.behind_ms >= FULL_LAG_MS_MAX);
            let is_disk_full = answers.status.write_stop == Some(WriteStop::DiskFull);
            let refusal = answers.status.writes_refused.clone().filter(|_| is_stale || !is_disk_full);
            let unavailable = || self.service.view.availability.get().refusal().map(|refusal| refusal.to_string());
            let writes_refused = refusal.or_else(unavailable).or_else(|| self.service.access.certificates.rejection());
            Arc::new(Collected { answers, text: OnceCell::new(), writes_refused })
        });
        if collected.is_some() {
            latest.answered.clone_from(&collected);
        }
        let collected = collected.or_else(|| latest.answered.clone().filter(|_| self.is_busy()));
        latest.collected = Some((Instant::now(), collected.clone()));
        collected
    }

    /// Whether the driver runs a long task, which is not a failure.
    fn is_busy(&self) -> bool {
        let stalls = &self.service.view.stalls;
        stalls.own_stall().is_some() && !stalls.is_stuck()
    }

    /// Not cached, so that a rolling restart continues without delay.
    pub(super) fn is_voter_ready(&self) -> bool {
        self.service.view.is_voter_ready.load(Ordering::Relaxed)
    }

    /// Not cached either.
    pub(super) fn has_caught_up(&self) -> bool {
        self.service.view.has_caught_up.load(Ordering::Acquire)
    }

    fn measure(&self, answers: &Answers, text: &mut Exposition) {
        let measured = Measured {
            cluster: &self.cluster,
            status: &answers.status,
            condition: &answers.condition,
            conflict_rates: &answers.conflict_rates,
            alarms: &answers.alarms,
            coordination: &answers.coordination,
            certificates: &self.service.access.certificates.view(&self.service.view.published().catalog),
            gateway_expiries: &self.service.access.certificates.gateway_expiries(),
            disk: &answers.disk,
            dropped_log_lines: self.service.host.dropped_log_lines(),
            dropped_messages: self.service.redis.broker.dropped.load(Ordering::Relaxed),
            waiting_watches: self.service.live.waiting(),
            alarms_raised: self.alarms.load(Ordering::Relaxed),
            memtable_bytes: self.service.view.records.memtable_bytes(),
            request_bytes: self.service.scope.clients.request_bytes(),
            contested_reads: self.service.reads.contested.load(Ordering::Relaxed),
            rejections: &self.service.view.rejections.counts(),
            gateways: &self.service.meters.gateways,
            latencies: &self.service.meters.latencies,
        };
        text.placement = self.service.scope.placement.as_ref().map(ToString::to_string);
        measured.of_instance(text);
        super::indexes::register(&self.service.indexes.all_views(), text);
        if text.placement.is_none() {
            measured.of_process(text);
            let sites = if self.service.is_hub() { self.service.site_views() } else { Vec::new() };
            super::sites::register(&sites, text);
        }
    }
}

/// The driver's responses.
struct Answers {
    status: Box<StatusView>,
    condition: Box<ConditionView>,
    conflict_rates: Vec<ConflictRateView>,
    /// The active alarms.
    alarms: Vec<AlarmView>,
    coordination: Box<CoordinationView>,
    disk: Box<DiskView>,
}

/// Requests everything that the metrics show. `None` when the node has stopped, or its storage failed at that moment.
async fn ask(connections: [LocalConnection; 6]) -> Option<Answers> {
    let [a, b, c, d, e, disk] = &connections;
    let responses = tokio::try_join!(
        a.call(Report::Status),
        b.call(Report::Condition),
        c.call(Report::ConflictRates),
        // While a script holds up the driver, the response would come at once and omit the driver's alarms.
        async { d.call(Report::Condition).await.and(d.call(Report::Alarms).await) },
        e.call(Report::Coordination),
        disk.call(Report::Disk),
    );
    let (
        Response::Status(status),
        Response::Condition(condition),
        Response::ConflictRates(conflict_rates),
        Response::Alarms(mut alarms),
        Response::Coordination(coordination),
        Response::Disk(disk),
    ) = responses.ok()?
    else {
        return None;
    };
    alarms.retain(|alarm| alarm.holds);
    Some(Answers { status, condition, conflict_rates, alarms, coordination, disk })
}

//! What each login uses of a node, and its turns at scans.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use polyarch_model::api::event::Event;
use polyarch_model::api::logins::{LoginReport, LoginView};
use polyarch_model::cluster::catalog::Catalog;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::admission::{Client, Clients};

/// How long the alarm outlasts a login's last rejection.
const ALARM_TIME: Duration = Duration::from_secs(60);
const ALARMS_MAX: usize = 10;
/// The logins that a report has for each measure.
const REPORTED_MAX: usize = 100;
/// A login can write the share of this time at once. It is a sixteenth of an hour.
const BURST: Duration = Duration::from_secs(225);

/// What one login has used of the root or of a placement.
#[doc(hidden)]
pub struct LoginUsage {
    pub(crate) streams: AtomicUsize,
    /// Only a few of its scans queue for a core, so the logins take turns however many scans each has.
    scan_turns: Arc<Semaphore>,
    spare_turns: AtomicUsize,
    scan_micros: AtomicU64,
    written_bytes: AtomicU64,
    response_bytes: AtomicU64,
    rejections: AtomicU64,
    /// When the share of writes will have covered that many of the written bytes.
    repaid: Mutex<(Instant, u64)>,
    last_rejection: Mutex<Option<(Instant, &'static str)>>,
}

impl LoginUsage {
    pub(crate) fn new(scans_max: usize) -> Self {
        Self {
            streams: AtomicUsize::new(0),
            scan_turns: Arc::new(Semaphore::new(scans_max)),
            spare_turns: AtomicUsize::new(0),
            scan_micros: AtomicU64::new(0),
            written_bytes: AtomicU64::new(0),
            response_bytes: AtomicU64::new(0),
            rejections: AtomicU64::new(0),
            repaid: Mutex::new((Instant::now(), 0)),
            last_rejection: Mutex::default(),
        }
    }

    pub(crate) fn note_write(&self, bytes: usize) {
        self.written_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Counts an HTTP response.
    pub fn note_response(&self, bytes: usize) {
        self.response_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// How long the login must wait before its next write, if at all. `mib_per_hour` must be positive.
    pub fn write_delay(&self, mib_per_hour: u32, now: Instant) -> Option<Duration> {
        let (repaid_at, counted_bytes) = &mut *self.repaid.lock();
        let written_bytes = self.written_bytes.load(Relaxed);
        let new_mib = (written_bytes - *counted_bytes) as f64 / f64::from(1 << 20);
        *counted_bytes = written_bytes;
        *repaid_at = now.max(*repaid_at + Duration::from_secs_f64(3_600.0 * new_mib / f64::from(mib_per_hour)));
        (*repaid_at - now).checked_sub(BURST)
    }

    /// Whether forgetting the login would end an alarm, or renew its share of writes early.
    pub(crate) fn is_needed(&self) -> bool {
        self.exceeded_share().is_some() || self.repaid.lock().0 > Instant::now()
    }

    fn exceeded_share(&self) -> Option<&'static str> {
        self.last_rejection.lock().filter(|(at, _)| at.elapsed() < ALARM_TIME).map(|(_, share)| share)
    }

    fn view(&self, name: &str) -> LoginView {
        let mut view = LoginView::default();
        name.clone_into(&mut view.name);
        view.streams = self.streams.load(Relaxed) as u64;
        view.scan_ms = self.scan_micros.load(Relaxed) / 1_000;
        view.written_bytes = self.written_bytes.load(Relaxed);
        view.response_bytes = self.response_bytes.load(Relaxed);
        view.rejections = self.rejections.load(Relaxed);
        view
    }
}

/// The right to scan on one core. Its time counts for the client.
pub(crate) struct ScanTurn {
    client: Arc<Client>,
    began: Instant,
    _permits: [OwnedSemaphorePermit; 2],
}

impl ScanTurn {
    pub(crate) async fn take(client: &Arc<Client>, cores: &Arc<Semaphore>) -> Self {
        let turn = client.usage.scan_turns.clone().acquire_owned().await.expect("it is never closed");
        let core = cores.clone().acquire_owned().await.expect("it is never closed");
        Self { client: client.clone(), began: Instant::now(), _permits: [core, turn] }
    }
}

impl Drop for ScanTurn {
    fn drop(&mut self) {
        self.client.usage.scan_micros.fetch_add(self.began.elapsed().as_micros() as u64, Relaxed);
    }
}

/// The number of [`SpareTurn`]s in the process.
static SPARE_TURNS: AtomicUsize = AtomicUsize::new(0);

/// A further core for a running scan, within its login's share. It holds no permit, so it delays no other scan.
pub(crate) struct SpareTurn<'a> {
    usage: &'a LoginUsage,
    cores: &'a Semaphore,
    began: Instant,
}

impl<'a> SpareTurn<'a> {
    pub(crate) fn take(usage: &'a LoginUsage, cores: &'a Semaphore) -> Option<Self> {
        usage.spare_turns.fetch_add(1, Relaxed);
        SPARE_TURNS.fetch_add(1, Relaxed);
        Some(Self { usage, cores, began: Instant::now() }).filter(|turn| !turn.is_needed_elsewhere())
    }

    /// Whether other scans have left too few cores, of the node or of the share.
    pub(crate) fn is_needed_elsewhere(&self) -> bool {
        self.usage.spare_turns.load(Relaxed) > self.usage.scan_turns.available_permits()
            || SPARE_TURNS.load(Relaxed) > self.cores.available_permits()
    }
}

impl Drop for SpareTurn<'_> {
    fn drop(&mut self) {
        self.usage.spare_turns.fetch_sub(1, Relaxed);
        SPARE_TURNS.fetch_sub(1, Relaxed);
        self.usage.scan_micros.fetch_add(self.began.elapsed().as_micros() as u64, Relaxed);
    }
}

impl Client {
    /// Counts a request that has exceeded a share. Returns the alarm, if that is new.
    pub(crate) fn note_rejection(&self, share: &'static str) -> Option<Event> {
        self.usage.rejections.fetch_add(1, Relaxed);
        let last = self.usage.last_rejection.lock().replace((Instant::now(), share));
        last.is_none_or(|(at, _)| at.elapsed() >= ALARM_TIME).then(|| alarm(self, share))
    }
}

impl Clients {
    pub(crate) fn report(&self, catalog: &Catalog) -> LoginReport {
        let measures: [fn(&LoginView) -> u64; 5] = [
            |view| view.streams,
            |view| view.scan_ms,
            |view| view.written_bytes,
            |view| view.response_bytes,
            |view| view.rejections,
        ];
        let clients = self.all();
        // A certificate and a user can have the same name.
        let mut views: Vec<_> = clients.iter().map(|client| client.usage.view(&client.name)).enumerate().collect();
        let mut heaviest = BTreeMap::new();
        for measure in measures {
            views.sort_unstable_by_key(|(_, view)| Reverse(measure(view)));
            for (number, view) in views.iter().take(REPORTED_MAX).filter(|(_, view)| measure(view) > 0) {
                heaviest.insert((view.name.clone(), *number), view.clone());
            }
        }
        let mut report = LoginReport::default();
        report.logins = heaviest.into_values().collect();
        report.blocked = catalog.schema().blocked().iter().cloned().collect();
        report
    }

    /// An alarm for each of the logins that are limited the most.
    pub(crate) fn alarms(&self) -> Vec<Event> {
        let clients = self.all();
        let mut limited: Vec<_> =
            clients.iter().filter_map(|client| Some((client, client.usage.exceeded_share()?))).collect();
        limited.sort_by_cached_key(|(client, _)| Reverse(client.usage.rejections.load(Relaxed)));
        limited.into_iter().take(ALARMS_MAX).map(|(client, share)| alarm(client, share)).collect()
    }
}

fn alarm(client: &Client, share: &str) -> Event {
    Event::LoginLimited { login: client.name.clone(), share: share.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spare_turns_stay_within_the_share_and_yield_to_other_scans() {
        let usage = LoginUsage::new(2);
        let cores = Semaphore::new(1_000);
        let _running = usage.scan_turns.try_acquire().unwrap();
        let spare = SpareTurn::take(&usage, &cores).unwrap();
        assert!(SpareTurn::take(&usage, &cores).is_none());
        for (permits, count) in [(&*usage.scan_turns, 1), (&cores, 1_000)] {
            assert!(!spare.is_needed_elsewhere());
            let _others = permits.try_acquire_many(count).unwrap();
            assert!(spare.is_needed_elsewhere());
        }
    }

    #[test]
    fn writes_beyond_the_burst_wait_and_idle_time_saves_no_more_than_the_burst() {
        let usage = LoginUsage::new(1);
        let start = Instant::now();
        let delay = |seconds| usage.write_delay(3_600, start + Duration::from_secs(seconds)).map(|time| time.as_secs());
        for second in [0, 100_000] {
            assert_eq!(delay(second), None);
            usage.note_write(224 << 20);
            assert_eq!(delay(second), None);
            usage.note_write(11 << 20);
            assert_eq!([0, 4, 11].map(|later| delay(second + later)), [Some(10), Some(6), None]);
        }
    }

    #[tokio::test]
    async fn a_scan_does_not_wait_for_the_queue_of_another_login() {
        let cores = Arc::new(Semaphore::new(0));
        let order = Arc::new(Mutex::new(Vec::new()));
        let [heavy, light] = ["heavy", "light"].map(|name| Arc::new(Client::new(name, None)));
        let mut scans = tokio::task::JoinSet::new();
        for client in std::iter::repeat_n(heavy, 1_000).chain([light]) {
            let cores = cores.clone();
            let order = order.clone();
            scans.spawn(async move {
                let _turn = ScanTurn::take(&client, &cores).await;
                order.lock().push(client.name.clone());
            });
            tokio::task::yield_now().await;
        }
        cores.add_permits(1);
        scans.join_all().await;
        assert_eq!(order.lock().iter().position(|name| name == "light"), Some(crate::view::scans_max()));
    }
}

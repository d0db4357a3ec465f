//! A node's voter, on a paused runtime of its own. A pause of the node stops the runtime, and a kill drops it.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use polyarch_certify::{Host, VoterConfig};
use polyarch_crdt::Dot;
use polyarch_model::api::voter::{FromVoter, ToVoter};
use polyarch_store::files::Files;
use polyarch_store::files::simulated::SimulatedDisk;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;
use tokio::time::{Instant, advance, sleep};

use crate::Rng;

pub(super) struct Voter {
    runtime: Runtime,
    inbox: mpsc::UnboundedSender<ToVoter>,
    host: SimHost,
    /// The simulated time that the runtime's clock has reached.
    clock_ms: u64,
}

#[derive(Clone)]
struct SimHost {
    disk: SimulatedDisk,
    sync_ms_max: u64,
    shared: Arc<Mutex<Shared>>,
}

struct Shared {
    rng: Rng,
    sent: Vec<(Dot, FromVoter)>,
    /// When the running disk operation ends.
    busy_until: Option<Instant>,
}

impl SimHost {
    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("nothing panics with the lock")
    }

    async fn wait_for_disk(&self) {
        let delay = Duration::from_millis(self.shared().rng.below(self.sync_ms_max));
        self.shared().busy_until = Some(Instant::now() + delay);
        sleep(delay).await;
        self.shared().busy_until = None;
    }
}

impl Host for SimHost {
    type Files = SimulatedDisk;

    fn open_files(&self, create: bool) -> io::Result<Option<SimulatedDisk>> {
        Ok((create || !self.disk.list()?.is_empty()).then(|| self.disk.clone()))
    }

    async fn run_blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        self.wait_for_disk().await;
        Some(work())
    }

    fn send(&self, group: Dot, message: FromVoter) {
        self.shared().sent.push((group, message));
    }
}

impl Voter {
    pub(super) fn start(config: VoterConfig, disk: SimulatedDisk, sync_ms_max: u64, now_ms: u64) -> Self {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().expect("it needs no I/O");
        let shared = Shared { rng: Rng::new(config.seed), sent: Vec::new(), busy_until: None };
        let host = SimHost { disk, sync_ms_max, shared: Arc::new(Mutex::new(shared)) };
        let (inbox, messages) = mpsc::unbounded_channel();
        runtime.spawn(polyarch_certify::run(host.clone(), config, messages));
        Self { runtime, inbox, host, clock_ms: now_ms }
    }

    /// Whether [`Voter::run`] may be called, which is once per millisecond.
    pub(super) fn can_run(&self, now_ms: u64) -> bool {
        self.clock_ms <= now_ms
    }

    /// Delivers `messages` and runs for one millisecond. Returns what the voter sent, and when its disk is next done.
    pub(super) fn run(&mut self, now_ms: u64, messages: Vec<ToVoter>) -> (Vec<(Dot, FromVoter)>, Option<u64>) {
        let ended = self.runtime.block_on(async {
            advance(Duration::from_millis(now_ms - self.clock_ms)).await;
            // A voter that has panicked is reported by the panic hook.
            messages.into_iter().for_each(|message| _ = self.inbox.send(message));
            // A paused clock moves only when every task is idle.
            sleep(Duration::from_millis(1)).await;
            Instant::now()
        });
        self.clock_ms = now_ms + 1;
        let mut shared = self.host.shared();
        let mut sent = std::mem::take(&mut shared.sent);
        // Tokio wakes the receivers of one watch channel, such as the replication tasks, in a random order.
        sent.sort_by_key(|(_, message)| if let FromVoter::Send { to, .. } = message { *to } else { 0 });
        let left = shared.busy_until.map(|until| until.saturating_duration_since(ended));
        (sent, left.map(|left| self.clock_ms + left.as_millis() as u64))
    }
}

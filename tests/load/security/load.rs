//! Honest clients that write, read and record their latencies.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use polyarch_client::{Client, Profile};
use tokio::task::JoinSet;

/// Clients at each node.
const CLIENTS: usize = 3;
/// Few keys, so that the node's data does not grow.
const KEYS: u64 = 100;
const VALUE_BYTES: usize = 200;
/// The pause between two requests of a client, so that the latency measures the node and not a saturated machine.
const PAUSE: Duration = Duration::from_millis(2);
/// A brief disturbance on the machine affects one slice, whereas a slow node affects all slices.
const SLICE: Duration = Duration::from_millis(250);

/// The time and the latency of a response.
type Answer = (Instant, Duration);

/// The load runs on its own thread, so that the attacker's computations do not delay it.
pub(crate) struct Load {
    thread: JoinHandle<()>,
    answers: Arc<Mutex<Vec<Answer>>>,
    stop: Arc<AtomicBool>,
}

impl Load {
    /// Clients with this profile at the nodes of these addresses.
    pub(crate) fn start(profile: PathBuf, nodes: Vec<String>) -> Self {
        let (answers, stop) = (Arc::default(), Arc::default());
        let (noted, stops) = (Arc::clone(&answers), Arc::clone(&stop));
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a thread can have a runtime").block_on(work_at(&profile, &nodes, &noted, &stops));
        });
        Self { thread, answers, stop }
    }

    /// The median of the 99th percentiles of the slices between two moments.
    pub(crate) fn p99(&self, begin: Instant, end: Instant) -> Duration {
        let answers = self.answers.lock().expect("nobody panics with it");
        let of_slice = |from: Instant| {
            let within = answers.iter().filter(|(at, _)| (from..from + SLICE).contains(at));
            // A slice without responses counts as the maximum latency.
            rank(within.map(|(_, took)| *took).collect(), 99).unwrap_or(SLICE)
        };
        let slices = (end - begin).as_millis() / SLICE.as_millis();
        let slices = (0..slices as u32).map(|number| of_slice(begin + SLICE * number)).collect();
        rank(slices, 50).expect("it lasts longer than a slice")
    }

    /// Ends the load and returns the number of responses.
    pub(crate) fn finish(self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("no honest call fails");
        self.answers.lock().expect("nobody panics with it").len()
    }
}

async fn work_at(profile: &Path, nodes: &[String], answers: &Arc<Mutex<Vec<Answer>>>, stop: &Arc<AtomicBool>) {
    let mut tasks = JoinSet::new();
    for (at, address) in nodes.iter().enumerate() {
        let client = Client::connect(Profile::load(profile).expect("it was written")).expect("it needs no node yet");
        let client = client.only(&address.parse().expect("it is an address"));
        for number in 0..CLIENTS {
            tasks.spawn(work(client.clone(), format!("{at}.{number}"), answers.clone(), stop.clone()));
        }
    }
    tasks.join_all().await;
}

async fn work(client: Client, name: String, answers: Arc<Mutex<Vec<Answer>>>, stop: Arc<AtomicBool>) {
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        count += 1;
        let (key, value) = (format!("{name}.{}", count % KEYS), vec![count as u8; VALUE_BYTES]);
        let begun = Instant::now();
        client.put("k", key.clone(), value.clone()).await.expect("the node takes writes");
        let written = Instant::now();
        let read = client.get("k", key).await.expect("the node answers").expect("it was written");
        assert_eq!(read.siblings()[0].value, value, "a client reads what it wrote");
        answers
            .lock()
            .expect("nobody panics with it")
            .extend([(written, written - begun), (Instant::now(), written.elapsed())]);
        tokio::time::sleep(PAUSE).await;
    }
}

/// The given percentile of the values.
fn rank(mut values: Vec<Duration>, percent: usize) -> Option<Duration> {
    values.sort();
    values.get((values.len() * percent / 100).min(values.len().saturating_sub(1))).copied()
}

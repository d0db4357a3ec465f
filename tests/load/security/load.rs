//! Honest clients: they write and read, and note how long each answer took.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use polyarch_client::{Client, Profile};
use tokio::task::JoinSet;

/// Clients at each node.
const CLIENTS: usize = 3;
/// Few, so that what the node keeps of them does not grow.
const KEYS: u64 = 100;
const VALUE_BYTES: usize = 200;
/// Between two calls of a client: they measure the node, and not how many calls the machine can do.
const PAUSE: Duration = Duration::from_millis(2);
/// What else the machine does for a moment spoils one slice, what a node does all the time spoils all.
const SLICE: Duration = Duration::from_millis(250);

/// When an answer came, and how long it took.
type Answer = (Instant, Duration);

/// On a thread of its own, so that what an attacker computes beside it delays none of it.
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
            // With none, as long as it may be.
            rank(within.map(|(_, took)| *took).collect(), 99).unwrap_or(SLICE)
        };
        let slices = (end - begin).as_millis() / SLICE.as_millis();
        let slices = (0..slices as u32).map(|number| of_slice(begin + SLICE * number)).collect();
        rank(slices, 50).expect("it lasts longer than a slice")
    }

    /// Ends the load. Says how many answers there were.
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

/// The value that so many in a hundred are not above.
fn rank(mut values: Vec<Duration>, percent: usize) -> Option<Duration> {
    values.sort();
    values.get((values.len() * percent / 100).min(values.len().saturating_sub(1))).copied()
}

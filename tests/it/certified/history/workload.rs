//! Clients that read and append to lists, and the history of what they observed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use polyarch_client::{Client, Error, Transaction};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::certified::group::despite_elections;
use crate::coordination::ring::{ALL, WITHIN};
use crate::support::writers::Rng;

const KEYSPACE: &str = "accounts";
const WORKERS_PER_NODE: usize = 2;
const STEPS_MAX: u64 = 3;
/// The most appends that have begun and can still be acknowledged.
pub(super) const APPENDS_IN_FLIGHT_MAX: usize = ALL.len() * WORKERS_PER_NODE * STEPS_MAX as usize;
/// The number of keys in use at one time.
const WINDOW: u64 = 6;
/// The window moves by one key after this many appends, which keeps the lists short.
const APPENDS_PER_KEY: u64 = 24;
const PAUSE_MS_MAX: u64 = 120;
const TIMEOUT: Duration = Duration::from_secs(3);

/// A read of a list, and the element that is then appended to it, if any.
#[derive(Debug, Clone, Copy)]
struct Step {
    key: u64,
    append: Option<u64>,
}

/// Invocations and completions in real-time order, in the checker's format.
#[derive(Default)]
pub(super) struct History {
    operations: Vec<Value>,
    /// The key of each element whose transaction was acknowledged.
    acknowledged: BTreeMap<u64, u64>,
    /// The lists at the end.
    lists: BTreeMap<u64, Vec<u64>>,
}

#[derive(Default)]
struct Shared {
    history: Mutex<History>,
    next_element: AtomicU64,
    next_process: AtomicU64,
    is_stopped: AtomicBool,
}

#[derive(Default)]
pub(super) struct Workload {
    shared: Arc<Shared>,
    workers: JoinSet<()>,
}

impl Workload {
    pub(super) fn start(clients: &[Client], rng: &mut Rng) -> Self {
        let mut workload = Self::default();
        for client in clients.iter().flat_map(|client| [client; WORKERS_PER_NODE]) {
            workload.workers.spawn(work(client.with_timeout(TIMEOUT), workload.shared.clone(), Rng(rng.next())));
        }
        workload
    }

    pub(super) fn acknowledged_appends(&self) -> usize {
        self.shared.history.lock().unwrap().acknowledged.len()
    }

    /// Appends to the first list.
    pub(super) async fn append(&self, client: &Client) {
        self.append_around(client, async || {}).await;
    }

    /// Appends to the first list, and runs `between` after the transaction's read and before its commit.
    pub(super) async fn append_around(&self, client: &Client, between: impl AsyncFn()) {
        let process = self.shared.new_process();
        let steps = [Step { key: 0, append: Some(self.shared.new_element()) }];
        self.shared.record("invoke", process, &steps, &[]);
        let body = |tx| async {
            let reads = execute(tx, &steps).await;
            between().await;
            reads
        };
        let reads = client.with_timeout(WITHIN).transaction(body).await.expect("the append is acknowledged");
        self.shared.record("ok", process, &steps, &reads);
    }

    pub(super) async fn read(&self, client: &Client, key: u64) -> Vec<u64> {
        let (process, steps) = (self.shared.new_process(), [Step { key, append: None }]);
        self.shared.record("invoke", process, &steps, &[]);
        let read = despite_elections(async || get(client, key).await).await.expect("the node serves reads");
        self.shared.record("ok", process, &steps, &read);
        read.concat()
    }

    /// Stops the clients, and reads every list once more.
    pub(super) async fn finish(mut self, client: &Client) -> History {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
        std::mem::take(&mut self.workers).join_all().await;
        let mut lists = BTreeMap::new();
        for key in 0..self.shared.first_key() + WINDOW {
            lists.insert(key, self.read(client, key).await);
        }
        History { lists, ..std::mem::take(&mut *self.shared.history.lock().unwrap()) }
    }
}

impl Shared {
    fn new_process(&self) -> u64 {
        self.next_process.fetch_add(1, Ordering::Relaxed)
    }

    fn new_element(&self) -> u64 {
        self.next_element.fetch_add(1, Ordering::Relaxed)
    }

    fn first_key(&self) -> u64 {
        self.next_element.load(Ordering::Relaxed) / APPENDS_PER_KEY
    }

    fn step(&self, appends: bool, rng: &mut Rng) -> Step {
        let key = self.first_key() + rng.below(WINDOW);
        Step { key, append: appends.then(|| self.new_element()) }
    }

    /// `reads` has the list that each step read, or is empty.
    fn record(&self, kind: &str, process: u64, steps: &[Step], reads: &[Vec<u64>]) {
        let (mut history, mut value) = (self.history.lock().unwrap(), Vec::new());
        for (at, Step { key, append }) in steps.iter().enumerate() {
            value.push(json!(["r", key, reads.get(at)]));
            value.extend(append.map(|element| json!(["append", key, element])));
            history.acknowledged.extend(append.filter(|_| kind == "ok").map(|element| (element, *key)));
        }
        history.operations.push(json!({"type": kind, "process": process, "value": value}));
    }
}

async fn work(client: Client, shared: Arc<Shared>, mut rng: Rng) {
    let mut process = shared.new_process();
    while !shared.is_stopped.load(Ordering::Relaxed) {
        tokio::time::sleep(Duration::from_millis(rng.below(PAUSE_MS_MAX))).await;
        let is_get = rng.below(3) == 0;
        let count = if is_get { 1 } else { 1 + rng.below(STEPS_MAX) };
        let steps: Vec<_> = (0..count).map(|_| shared.step(!is_get && rng.below(3) > 0, &mut rng)).collect();
        shared.record("invoke", process, &steps, &[]);
        let result = match is_get {
            true => get(&client, steps[0].key).await,
            false => client.transaction(|tx| execute(tx, &steps)).await,
        };
        match result {
            Ok(reads) => shared.record("ok", process, &steps, &reads),
            Err(error) if error.is_outcome_unknown() => {
                shared.record("info", process, &steps, &[]);
                // The transaction can still take effect, so its process never ends.
                process = shared.new_process();
            }
            Err(error @ (Error::MultipleValues(_) | Error::Decode { .. })) => panic!("a list is invalid: {error}"),
            Err(_) => shared.record("fail", process, &steps, &[]),
        }
    }
}

async fn get(client: &Client, key: u64) -> Result<Vec<Vec<u64>>, Error> {
    let Some(record) = client.get(KEYSPACE, key.to_string()).await? else { return Ok(vec![Vec::new()]) };
    Ok(vec![serde_json::from_slice(record.single_value()?).expect("the value is a list")])
}

async fn execute(tx: Transaction, steps: &[Step]) -> Result<Vec<Vec<u64>>, Error> {
    let mut reads = Vec::new();
    for Step { key, append } in steps {
        let list: Vec<u64> = tx.get_json(KEYSPACE, key.to_string()).await?.unwrap_or_default();
        if let Some(element) = append {
            tx.put_json(KEYSPACE, key.to_string(), &[list.as_slice(), &[*element]].concat())?;
        }
        reads.push(list);
    }
    Ok(reads)
}

impl History {
    pub(super) fn to_json_lines(&self) -> String {
        self.operations.iter().map(|operation| operation.to_string() + "\n").collect()
    }

    pub(super) fn check(&self) -> adya::Report {
        let history = adya::History::from_json(&self.to_json_lines()).expect("the history is well-formed");
        let (models, timeout) = (vec!["strict-serializable".to_owned()], Duration::from_secs(10));
        adya::check(&history, adya::Workload::ListAppend, &adya::Opts { models, timeout, ..adya::Opts::default() })
    }

    /// The acknowledged elements that the final lists do not have.
    pub(super) fn lost_appends(&self) -> Vec<u64> {
        let lost = self.acknowledged.iter().filter(|(element, key)| !self.lists[key].contains(element));
        lost.map(|(element, _)| *element).collect()
    }

    pub(super) fn summary(&self) -> String {
        let [ok, failed, unknown] = ["ok", "fail", "info"]
            .map(|kind| self.operations.iter().filter(|operation| operation["type"] == kind).count());
        let (appends, keys) = (self.acknowledged.len(), self.lists.len());
        format!("{ok} operations succeeded, {failed} failed, {unknown} unknown; {appends} appends to {keys} lists")
    }
}

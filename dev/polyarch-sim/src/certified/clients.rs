//! The list-append workload. A key holds a list of unique numbers, and a transaction reads lists and appends to some.

use std::collections::BTreeMap;

use polyarch_crdt::{AppliedSet, CausalContext, FieldPath, Record, SessionToken};
use polyarch_model::api::commit::{Check, Commit, Condition};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{Refusal, Response, Supersede};
use polyarch_model::model::keyspace::RecordKey;
use polyarch_protocol::{Input, RequestTag, Submission, Work, context_scope};

use super::checks;
use super::cluster::{Cluster, Event, server_id};
use super::history::{History, Lists, Outcome};
use crate::invariants::{Checked, Violation, require};
use crate::node::Process;
use crate::world::CLUSTER;

pub(super) const KEYSPACE: &str = "lists";
const CLIENTS: usize = 4;
/// Transactions choose among this many keys. The window moves by one key after [`APPENDS_PER_KEY`] commits.
const KEYS: u64 = 4;
const APPENDS_PER_KEY: u64 = 12;
const TIMEOUT_MS: u64 = 2_000;
const PAUSE_MS: (u64, u64) = (0, 400);

#[derive(Default)]
pub(super) struct Clients {
    /// The running transaction of each client.
    running: BTreeMap<usize, Transaction>,
    pub(super) history: History,
    /// When each machine last acknowledged an append.
    pub(super) committed_ms: BTreeMap<usize, u64>,
    pub(super) are_stopping: bool,
    /// Whether the clients only make load, and their history will be discarded.
    pub(super) are_unchecked: bool,
    /// The first key of the history.
    first_key: u64,
}

struct Transaction {
    /// Its number in the history, which is also the value that it appends.
    id: u64,
    at: usize,
    keys: Vec<u64>,
    /// How many of the keys, from the first, it appends to. `None` if it only reads, without a commit.
    appends: Option<usize>,
    step: Step,
}

enum Step {
    Barrier,
    /// The node must apply this by the deadline.
    Token(AppliedSet, u64),
    Commit(Lists),
}

impl Clients {
    pub(super) fn are_idle(&self) -> bool {
        self.running.is_empty()
    }
}

impl Cluster {
    pub(super) fn start_clients(&mut self) {
        (0..CLIENTS).for_each(|client| self.schedule_within(PAUSE_MS, Event::Client(client)));
    }

    /// Discards the history of idle clients, and lets them continue on unused keys.
    pub(super) fn begin_history(&mut self) {
        let first_key = self.clients.first_key + self.counts.commits / APPENDS_PER_KEY + KEYS;
        self.clients = Clients { first_key, ..Clients::default() };
    }

    /// Begins a client's next transaction, or ends its wait for a token.
    pub(super) fn run_client(&mut self, client: usize) -> Checked {
        self.schedule_within(PAUSE_MS, Event::Client(client));
        if let Some(transaction) = self.clients.running.get(&client) {
            if matches!(transaction.step, Step::Token(_, deadline_ms) if deadline_ms <= self.now_ms) {
                self.finish(client, Outcome::Failed("behind".to_owned()));
            }
            return Ok(());
        }
        let at = self.rng.index(self.machines.len());
        let has_keyspace = self.process(at).is_some_and(|process| process.catalog.keyspace(KEYSPACE).is_some());
        if self.clients.are_stopping || !has_keyspace || self.is_paused(at) {
            return Ok(());
        }
        let (first, offset) = (self.clients.first_key + self.counts.commits / APPENDS_PER_KEY, self.rng.below(KEYS));
        let keys: Vec<u64> = (0..self.rng.between((1, 3))).map(|n| first + (offset + n) % KEYS).collect();
        let appends = self.rng.weighted(&[(None, 3), (Some(0), 1), (Some(1), 5), (Some(keys.len()), 2)]);
        // The conditions of a commit also protect reads that skipped the barrier.
        let is_stale = appends.is_some() && self.rng.chance(600);
        self.begin(client, at, keys, appends, is_stale)
    }

    /// Reads all keys, as a client that has no other transactions.
    pub(super) fn begin_final_read(&mut self, at: usize) -> Checked {
        let offsets = 0..self.counts.commits / APPENDS_PER_KEY + KEYS;
        self.begin(CLIENTS, at, offsets.map(|offset| self.clients.first_key + offset).collect(), None, false)
    }

    fn begin(&mut self, client: usize, at: usize, keys: Vec<u64>, appends: Option<usize>, is_stale: bool) -> Checked {
        let id = self.clients.history.invoke(&keys, appends.unwrap_or(0));
        self.note(format_args!("transaction {id} at node {} reads {keys:?}, appends {appends:?}", server_id(at)));
        self.clients.running.insert(client, Transaction { id, at, keys, appends, step: Step::Barrier });
        match is_stale {
            true => self.read(client)?,
            false => self.submit(client, Work::ReadBarrier { timeout_ms: TIMEOUT_MS as u32 }),
        }
        Ok(())
    }

    fn submit(&mut self, client: usize, work: Work) {
        let Transaction { id, at, .. } = self.clients.running[&client];
        let submission = Submission { seen: Some(AppliedSet::new()), ..work.into() };
        self.push(at, Input::Submit(RequestTag { connection: client as u64, request: id }, Box::new(submission)));
    }

    pub(super) fn take_response(&mut self, tag: RequestTag, result: Result<Response, Refusal>) -> Checked {
        let client = tag.connection as usize;
        let transaction = self.clients.running.get_mut(&client).filter(|transaction| transaction.id == tag.request);
        let transaction = transaction.expect("a request has one response");
        let at = transaction.at;
        match (&mut transaction.step, result) {
            (Step::Barrier, Ok(Response::Written(written))) => {
                let token = SessionToken::from_bytes(&written.token).expect("a node encoded it").seen;
                transaction.step = Step::Token(token, self.now_ms + TIMEOUT_MS);
                self.continue_reads_at(at)?;
            }
            (Step::Commit(lists), Ok(_)) => {
                if transaction.appends > Some(0) {
                    self.counts.commits += 1;
                    self.clients.committed_ms.insert(at, self.now_ms);
                }
                let lists = std::mem::take(lists);
                self.finish(client, Outcome::Ok(lists));
            }
            (Step::Commit(_), Err(Refusal::Undecided | Refusal::OutcomeUnknown { .. })) => {
                self.finish(client, Outcome::Unknown);
            }
            (_, Ok(response)) => unreachable!("unexpected response {response:?}"),
            (_, Err(refusal)) => self.finish(client, Outcome::Failed(format!("{refusal:?}"))),
        }
        Ok(())
    }

    /// Continues the transactions whose token the node has now applied.
    pub(super) fn continue_reads_at(&mut self, at: usize) -> Checked {
        let Some(process) = self.process(at) else { return Ok(()) };
        let is_ready = |transaction: &Transaction| {
            transaction.at == at
                && matches!(&transaction.step, Step::Token(token, _) if process.published.includes_all(token))
        };
        self.clients_with(is_ready).into_iter().try_for_each(|client| self.read(client))
    }

    fn clients_with(&self, is_selected: impl Fn(&Transaction) -> bool) -> Vec<usize> {
        self.clients.running.iter().filter(|(_, running)| is_selected(running)).map(|(client, _)| *client).collect()
    }

    /// Reads a transaction's keys on its node, and then commits if it has to.
    fn read(&mut self, client: usize) -> Checked {
        let transaction = self.clients.running.get_mut(&client).expect("it is running");
        let process = self.machines[transaction.at].node.process.as_ref().expect("a kill ends its transactions");
        let (mut commit, mut lists) = (Commit::default(), Lists::new());
        for (index, key) in transaction.keys.iter().enumerate() {
            let (list, condition) = read_list(process, *key, self.clients.are_unchecked)?;
            if Some(index) < transaction.appends {
                let value = serde_json::to_vec(&[&list[..], &[transaction.id]].concat()).expect("they are numbers");
                let (key, action) = (condition.key.clone(), Action::Put(value.into()));
                commit.edits.push(Edit { keyspace: KEYSPACE.to_owned(), key, action, supersede: Supersede::Held });
            }
            commit.conditions.push(condition);
            lists.insert(*key, list);
        }
        if transaction.appends.is_none() {
            self.counts.reads += 1;
            self.finish(client, Outcome::Ok(lists));
        } else {
            (transaction.step, commit.timeout_ms) = (Step::Commit(lists), TIMEOUT_MS as u32);
            self.submit(client, Work::Commit(commit));
        }
        Ok(())
    }

    pub(super) fn abandon_clients_of(&mut self, at: usize) {
        for client in self.clients_with(|transaction| transaction.at == at) {
            match self.clients.running[&client].step {
                Step::Commit(_) => self.finish(client, Outcome::Unknown),
                _ => self.finish(client, Outcome::Failed("disconnected".to_owned())),
            }
        }
    }

    fn finish(&mut self, client: usize, outcome: Outcome) {
        let Transaction { id, .. } = self.clients.running.remove(&client).expect("it is running");
        self.note(format_args!("transaction {id}: {outcome:?}"));
        self.counts.unknown += u64::from(outcome == Outcome::Unknown);
        self.counts.failed += u64::from(matches!(outcome, Outcome::Failed(_)));
        self.clients.history.complete(id, outcome);
    }
}

/// A key's published list, and the condition that it is unchanged.
fn read_list(process: &Process, key: u64, is_unchecked: bool) -> Result<(Vec<u64>, Condition), Violation> {
    let (keyspace, _) = process.catalog.keyspace(KEYSPACE).expect("clients wait for the keyspace");
    let name = key.to_string();
    let place = RecordKey::new(keyspace, name.as_bytes());
    let record = process.reader.get(&place).expect("it is in memory");
    let record: &Record = &record;
    let siblings = record.siblings(&FieldPath::opaque());
    require(checks::NO_CONFLICTS, is_unchecked || siblings.len() <= 1, || {
        format!("key {key} has siblings: {siblings:?}")
    })?;
    let (list, check) = match siblings.first() {
        None => (Vec::new(), Check::Absent),
        Some(sibling) => {
            let keys = process.catalog.cluster_keys();
            let (secret, cluster) = (keys.sealing().expect("the node has joined"), CLUSTER.to_bytes());
            let context = CausalContext::of(record).seal(secret, &context_scope(&cluster, &place));
            (serde_json::from_slice(&sibling.value).expect("a client wrote it"), Check::Unchanged(context))
        }
    };
    Ok((list, Condition { keyspace: KEYSPACE.to_owned(), key: name.into(), check }))
}

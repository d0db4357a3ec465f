//! The responses that the clients received, and their check for strict serializability.

use std::collections::BTreeMap;
use std::time::Duration;

use adya::{Opts, Valid, Workload};
use serde_json::{Value, json};

use super::checks::{ACKNOWLEDGED_IS_KEPT, REJECTED_IS_NOT_WRITTEN, STRICTLY_SERIALIZABLE};
use crate::invariants::{Checked, Violation, require};

/// The lists that a transaction read, by key.
pub(super) type Lists = BTreeMap<u64, Vec<u64>>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    Ok(Lists),
    /// An error that promises that nothing was written.
    Failed(String),
    Unknown,
}

#[derive(Default)]
pub(super) struct History {
    /// Indexed by their numbers.
    transactions: Vec<Transaction>,
    /// Invocations and completions in real-time order, in Jepsen's format.
    operations: Vec<Value>,
}

struct Transaction {
    reads: Vec<u64>,
    appends: Vec<u64>,
    outcome: Outcome,
}

impl History {
    /// Begins a transaction that appends its own number, which is returned, to the first `appends` keys.
    pub(super) fn invoke(&mut self, keys: &[u64], appends: usize) -> u64 {
        let id = self.transactions.len() as u64;
        let (reads, appends) = (keys.to_vec(), keys[..appends].to_vec());
        self.transactions.push(Transaction { reads, appends, outcome: Outcome::Unknown });
        self.record(id, "invoke");
        id
    }

    pub(super) fn complete(&mut self, id: u64, outcome: Outcome) {
        let kind = match outcome {
            Outcome::Ok(_) => "ok",
            Outcome::Failed(_) => "fail",
            Outcome::Unknown => "info",
        };
        self.transactions[id as usize].outcome = outcome;
        self.record(id, kind);
    }

    fn record(&mut self, id: u64, kind: &str) {
        let Transaction { reads, appends, outcome } = &self.transactions[id as usize];
        let list = |key| if let Outcome::Ok(lists) = outcome { lists.get(key) } else { None };
        let reads = reads.iter().map(|key| json!(["r", key, list(key)]));
        let steps: Vec<Value> = reads.chain(appends.iter().map(|key| json!(["append", key, id]))).collect();
        self.operations.push(json!({ "type": kind, "process": id, "value": steps }));
    }

    /// What the last transaction read, if it succeeded.
    pub(super) fn last_read(&self) -> Option<&Lists> {
        if let Outcome::Ok(lists) = &self.transactions.last()?.outcome { Some(lists) } else { None }
    }

    /// Checks the history so far with `adya`.
    pub(super) fn check_isolation(&self) -> Checked {
        let text = serde_json::to_string(&self.operations).expect("it is JSON");
        let history = adya::History::from_json(&text).expect("it has Jepsen's format");
        // The default limit of one second would make the result depend on the machine's load.
        let options = Opts { timeout: Duration::from_secs(3_600), ..Opts::default() };
        let report = adya::check(&history, Workload::ListAppend, &options);
        require(STRICTLY_SERIALIZABLE, report.valid == Valid::True, || {
            let first = report.anomalies.values().flatten().next().map(|anomaly| anomaly.explanation.as_str());
            format!("{}: {}", report.anomaly_types.join(", "), first.unwrap_or_default())
        })
    }

    /// Compares every outcome with the last transaction, which has read all keys.
    pub(super) fn check_outcomes(&self) -> Checked {
        let lists = self.last_read().expect("the final read succeeded");
        for (id, Transaction { appends, outcome, .. }) in (0..).zip(&self.transactions) {
            for key in appends {
                let (invariant, problem) = match (outcome, lists[key].contains(&id)) {
                    (Outcome::Ok(_), false) => (ACKNOWLEDGED_IS_KEPT, "lacks"),
                    (Outcome::Failed(_), true) => (REJECTED_IS_NOT_WRITTEN, "has"),
                    _ => continue,
                };
                return Err(Violation::new(invariant, format!("key {key} {problem} transaction {id}: {outcome:?}")));
            }
        }
        Ok(())
    }
}

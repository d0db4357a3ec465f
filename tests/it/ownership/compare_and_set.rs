//! A compare-and-set counter, checked for linearizability by `porcupine-rs`.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use polyarch_client::{Client, Error, Refusal, WriteConcern};
use porcupine_rs::{CheckResult, Model, Operation, check_operations_timeout};

use crate::coordination::ring::{ALL, WITHIN, ring};
use crate::ownership::load::Load;
use crate::ownership::ranges::{range_of, ring_with_owners};
use crate::support::Cluster;

const KEY: &str = "100";
/// A value is the count and the name of the operation that wrote it, so no value is written twice.
const START: &str = "0 start";

#[derive(Debug, Clone)]
enum Op {
    Succeeded {
        from: String,
        to: String,
    },
    Failed {
        from: String,
    },
    Unknown {
        from: String,
        to: String,
    },
    /// The read after all nodes have converged.
    Final(String),
}

#[derive(Debug, Clone)]
struct Register;

impl Model for Register {
    /// `None` after the final read. Unknown operations without effect are placed there, which keeps the search small.
    type State = Option<String>;
    type Op = Op;
    type Metadata = ();

    fn init() -> Self::State {
        Some(START.to_owned())
    }

    fn step(state: &Self::State, op: &Op) -> (bool, Self::State) {
        match (state, op) {
            (Some(value), Op::Succeeded { from, to } | Op::Unknown { from, to }) => (value == from, Some(to.clone())),
            (Some(value), Op::Failed { from }) => (value != from, state.clone()),
            (Some(value), Op::Final(read)) => (value == read, None),
            (None, op) => (matches!(op, Op::Unknown { .. }), None),
        }
    }
}

fn now() -> i64 {
    static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
    EPOCH.elapsed().as_nanos() as i64
}

fn operation(call_time: i64, op: Op) -> Operation<Register> {
    let return_time = if matches!(op, Op::Unknown { .. }) { i64::MAX } else { now() };
    Operation { client_id: None, call_time, return_time, op, metadata: None }
}

fn count(value: &str) -> usize {
    value.split(' ').next().unwrap().parse().unwrap()
}

async fn read(client: &Client) -> Result<String, Error> {
    let record = client.get("k", KEY).await?.expect("the key exists");
    Ok(String::from_utf8(record.values().next().unwrap().to_vec()).unwrap())
}

/// `None` if the write was rejected before its condition was checked.
async fn increment(client: &Client, name: &str, is_local: bool) -> Option<Operation<Register>> {
    let from = read(client).await.ok()?;
    let (to, call_time) = (format!("{} {name}", count(&from) + 1), now());
    let batch = client.batch().put("k", KEY, to.clone()).if_value("k", KEY, from.clone());
    let op = match if is_local { batch.local() } else { batch }.commit().await {
        Ok(_) => Op::Succeeded { from, to },
        Err(Error::Refused(Refusal::Changed { .. })) => Op::Failed { from },
        Err(Error::Refused(Refusal::Unreplicated { .. })) => Op::Unknown { from, to },
        Err(error) if error.is_outcome_unknown() => Op::Unknown { from, to },
        Err(_) => return None,
    };
    Some(operation(call_time, op))
}

/// Appends the final read, and returns the verdict and the final count.
async fn check(cluster: &Cluster, history: &mut Vec<Operation<Register>>) -> (CheckResult, usize) {
    cluster.converge();
    let (call_time, value) = (now(), read(&cluster.client_of(1)).await.unwrap());
    history.push(operation(call_time, Op::Final(value.clone())));
    (check_operations_timeout(history, WITHIN), count(&value))
}

/// The seeded bug: each node decides conditions itself, as it does for a key without an owner.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_checker_catches_conditions_that_are_not_decided_by_an_owner() {
    let cluster = ring("");
    cluster.client_of(1).put("k", KEY, START).await.unwrap();
    cluster.converge();
    cluster.partition();
    let mut history = Vec::new();
    for id in [1, 3] {
        let client = cluster.client_of(id).with_write_concern(WriteConcern::Members(2));
        history.extend(increment(&client, &id.to_string(), true).await);
    }
    cluster.end_partition();
    assert_eq!(check(&cluster, &mut history).await, (CheckResult::Illegal, 1));
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn a_counter_is_exact_under_moves_partitions_and_a_restored_disk() {
        let mut cluster = ring_with_owners().await;
        let admin = cluster.client_of(2);
        admin.put("k", KEY, START).await.unwrap();
        cluster.converge();
        let image = cluster.node(1).stop_and_take_image();
        cluster.node(1).serve();
        let client = |id| cluster.client_of(id).with_write_concern(WriteConcern::Members(2));
        let load = Load::start(ALL.map(|id| client(id).with_timeout(Duration::from_secs(2))), async |client, name| {
            let operation = increment(&client, &name, false).await;
            (matches!(operation, Some(Operation { op: Op::Succeeded { .. }, .. })), operation)
        });
        for to in [3, 4, 2, 1] {
            load.advance(20);
            admin.move_range("k", range_of(1), to).await.unwrap();
        }
        load.advance(20);

        // Both sides have an owner and two members. Only the old owner may decide conditions.
        cluster.partition();
        cluster.client_of(3).force_move_range("k", range_of(1), 3).await.unwrap();
        load.advance(20);
        let refused =
            cluster.client_of(3).with_timeout(Duration::from_secs(2)).batch().if_absent("k", KEY).commit().await;
        assert!(matches!(refused, Err(Error::Refused(Refusal::Unconfirmed { .. }))), "{refused:?}");
        cluster.heal_partition();
        admin.synchronize().await.unwrap();
        load.advance(20);
        admin.move_range("k", range_of(1), 1).await.unwrap();
        load.advance(20);

        // The owner returns with a disk on which it is the owner and the counter is 0.
        cluster.node(1).kill();
        let killed = now();
        cluster.node(1).restore_image(&image);
        cluster.node(1).serve();
        load.advance(40);

        let mut history: Vec<_> = load.finish().await.into_iter().flatten().collect();
        // A failed condition is a read of the owner's disk, and can have seen a write that was lost with that disk.
        let is_unknown = |operation: &&Operation<Register>| matches!(operation.op, Op::Unknown { .. });
        let in_flight = history.iter().filter(is_unknown).map(|operation| operation.call_time);
        let first_lost = in_flight.filter(|called| (killed - 2_000_000_000..killed).contains(called)).min();
        history.retain(|operation| {
            let saw_lost = first_lost.is_some_and(|lost| operation.return_time > lost && operation.call_time < killed);
            !(matches!(operation.op, Op::Failed { .. }) && saw_lost)
        });
        let (verdict, counted) = check(&cluster, &mut history).await;
        let succeeded = history.iter().filter(|operation| matches!(operation.op, Op::Succeeded { .. })).count();
        let unknown = history.iter().filter(is_unknown).count();
        println!("{} operations: {succeeded} succeeded, {unknown} unknown; the counter is {counted}", history.len());
        assert_eq!(verdict, CheckResult::Ok, "{history:#?}");
        assert!((succeeded..=succeeded + unknown).contains(&counted));
    }
}

//! The fault scenarios of `clients/scenarios.json`, with the Rust client.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use polyarch_client::{Client, Error, KeyspaceKind, Profile, Refusal, Session, Written};
use serde::Deserialize;
use tokio::runtime::Runtime;

use crate::support::{Cluster, EQUAL_MAX, eventually};
use crate::wan::links::{BRANCH, Link};
use crate::wan::relay::{Relay, Site};

const LAN: Link = Link { round_trip_ms: 0, kbit_per_second: 1_000_000, queue_ms: 10_000, ..BRANCH };
/// QUIC has no reset, so the client notices a dead or hung node only by its idle timeout.
const NOTICE_TIME: Duration = Duration::from_secs(4);
const KEY: &str = "key";

#[derive(Deserialize)]
struct Scenarios {
    scenarios: Vec<Scenario>,
}

#[derive(Deserialize)]
struct Scenario {
    name: String,
    clients: Vec<String>,
    nodes: Vec<u32>,
    timeout_ms: u64,
    steps: Vec<serde_json::Value>,
}

#[derive(Deserialize)]
#[serde(tag = "do", rename_all = "snake_case", deny_unknown_fields)]
enum Step {
    Increment { times: Option<usize> },
    Count { value: Option<i64>, error: Option<Vec<String>> },
    ResetSession,
    ServedBy { node: u32 },
    Replicated,
    Connections { max: usize },
    Idle { ms: u64 },
    Kill { node: u32 },
    Start { node: u32 },
    Pause { node: u32 },
    Resume { node: u32 },
    Cut { node: u32 },
    LoseResponse,
}

/// A cluster, and a session that reaches each listed node through a relay.
struct Run {
    client: Client,
    session: Session,
    relays: Vec<Relay>,
    cluster: Cluster,
    runtime: Runtime,
}

impl Run {
    fn start(scenario: &Scenario) -> Self {
        let runtime = Runtime::new().unwrap();
        let _entered = runtime.enter();
        let cluster = Cluster::start(3);
        for (name, kind) in [("counter", KeyspaceKind::Counter), ("lww", KeyspaceKind::Lww)] {
            runtime.block_on(cluster.client_of(1).create_keyspace(name, kind)).unwrap();
        }
        cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);
        let relays: Vec<Relay> = scenario.nodes.iter().map(|_| Relay::start(LAN)).collect();
        let expose = |(relay, node): (&Relay, &u32)| {
            relay.expose(cluster.address(*node).parse().unwrap(), Site::Near).to_string().parse().unwrap()
        };
        let mut profile = Profile::load(cluster.profile()).unwrap();
        profile.nodes = relays.iter().zip(&scenario.nodes).map(expose).collect();
        let client = Client::connect(profile).unwrap().with_timeout(Duration::from_millis(scenario.timeout_ms));
        let run = Self { session: client.session(), client, relays, cluster, runtime };
        // Under load, a later node can win the race of the first dials.
        run.await_service_by(scenario.nodes[0]);
        run
    }

    fn perform(&mut self, step: Step) {
        match step {
            Step::Increment { times } => {
                let calls = (0..times.unwrap_or(1)).map(|_| self.session.increment("counter", KEY, 1));
                self.runtime.block_on(join_all(calls)).into_iter().for_each(|result| drop(result.unwrap()));
            }
            Step::Count { value, error } => {
                match (self.runtime.block_on(self.session.counter("counter", KEY)), error) {
                    (Err(Error::Refused(Refusal::Behind { .. })), Some(errors)) => {
                        assert_eq!(errors, ["session-behind"]);
                    }
                    (count, _) => assert_eq!(count.unwrap(), Some(value.expect("the count must fail").into())),
                }
            }
            Step::ResetSession => self.session.reset(),
            Step::ServedBy { node } => self.await_service_by(node),
            Step::Replicated => drop(self.cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX)),
            Step::Connections { max } => assert!(self.relays.iter().map(Relay::senders).sum::<usize>() <= max),
            Step::Idle { ms } => std::thread::sleep(Duration::from_millis(ms)),
            Step::Kill { node } => {
                self.cluster.node(node).kill();
                std::thread::sleep(NOTICE_TIME);
            }
            Step::Start { node } => self.cluster.node(node).serve(),
            Step::Pause { node } => {
                self.cluster.node(node).pause();
                std::thread::sleep(NOTICE_TIME);
            }
            Step::Resume { node } => self.cluster.node(node).signal("CONT"),
            Step::Cut { node } => self.cluster.isolate(node),
            Step::LoseResponse => self.relays[0].set_down_towards(Site::Far),
        }
    }

    fn await_service_by(&self, node: u32) {
        eventually("a write at the node", EQUAL_MAX, || {
            let written = self.runtime.block_on(self.session.put("lww", KEY, "value")).unwrap();
            written.dot.filter(|dot| dot.origin.server_id == node)
        });
    }
}

#[test]
fn pipelined_writes_without_a_session_keep_their_order_across_a_return() {
    let scenario =
        Scenario { name: String::new(), clients: Vec::new(), nodes: vec![1, 2], timeout_ms: 60_000, steps: Vec::new() };
    let mut run = Run::start(&scenario);
    run.perform(Step::Kill { node: 1 });
    run.await_service_by(2);
    run.perform(Step::Start { node: 1 });
    let client = &run.client;
    let write = |number: u32| async move {
        match number % 2 {
            0 => client.put("lww", (number / 2).to_string(), "value").await.unwrap(),
            _ => client.delete("lww", (number / 2).to_string()).await.unwrap(),
        }
    };
    let is_at_node_1 = |written: &Written| written.dot.is_some_and(|dot| dot.origin.server_id == 1);
    // The window keeps calls in flight at all times.
    let mut writes = stream::iter(0..).map(write).buffered(7).enumerate();
    let returned = async {
        while let Some((number, written)) = writes.next().await {
            assert!(written.dot.is_some(), "write {number} is a delete that did not find its key");
            if is_at_node_1(&written) && number % 2 == 1 {
                break;
            }
        }
    };
    run.runtime.block_on(async { tokio::time::timeout(EQUAL_MAX * 2, returned).await }).expect("the client returns");
}

#[test]
fn the_rust_client_passes_the_scenarios_that_all_clients_share() {
    let Scenarios { mut scenarios } = serde_json::from_str(include_str!("../../clients/scenarios.json")).unwrap();
    scenarios.retain(|scenario| scenario.clients.iter().any(|client| client == "rust"));
    assert!(!scenarios.is_empty());
    for scenario in scenarios {
        let mut run = Run::start(&scenario);
        for step in scenario.steps {
            println!("{}: {step}", scenario.name);
            run.perform(serde_json::from_value(step).unwrap());
        }
    }
}

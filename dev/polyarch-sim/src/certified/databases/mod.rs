//! Scenarios for certified Redis databases. Pipelined connections at all nodes use a database before, during and after its
//! conversion.

pub mod checks;
mod clocks;
mod connections;
mod faults;
mod history;
mod model;
mod requests;
mod states;
mod times;

use polyarch_model::api::admin::Command;
use polyarch_model::api::redis::DatabaseId;

use super::cluster::Cluster;
use crate::bugs::Bug;
use crate::invariants::Checked;
pub(super) use connections::{Connections, FIRST_CONNECTION};
use faults::Fault;
use requests::Request;

/// The seeded bugs that these scenarios detect.
pub const BUGS: [Bug; 15] = [
    Bug { name: "answer-before-basis", what: "the leader responds to a batch without writes before it is confirmed" },
    Bug { name: "scan-ignores-proposals", what: "a scan at the leader reads only committed records" },
    Bug { name: "receipt-omits-earlier-replies", what: "a receipt lacks the replies of requests that wrote nothing" },
    Bug { name: "retry-without-receipt", what: "a repeated batch runs again" },
    Bug { name: "idle-retry-leaves-no-receipt", what: "a delayed copy runs after a retry that wrote nothing" },
    Bug { name: "outdated-batch-runs", what: "a delayed copy runs after a later batch has replaced its receipt" },
    Bug { name: "shared-keys-overlap", what: "a request does not see the earlier changes of its shared write set" },
    Bug { name: "watch-not-aborted", what: "a write of a watched key does not abort the transaction" },
    Bug { name: "expiry-not-recorded", what: "a command that finds a key expired leaves it for the next leader" },
    Bug { name: "deadline-from-hlc", what: "the leader's time follows any member whose clock is ahead" },
    Bug { name: "unconfirmed-clock-trusted", what: "a leader uses its own clock although no majority confirms it" },
    Bug { name: "session-not-replaced", what: "writes fail while the floor of the receipts is ahead of the clocks" },
    Bug { name: "plain-sweep-of-certified", what: "every node deletes the expired keys of a certified database" },
    Bug { name: "certify-without-barrier", what: "a conversion does not collect the writes of all members" },
    Bug { name: "index-survives-leadership", what: "an index keeps the proposals of a leadership that has ended" },
];

/// The seeds whose first faults are the most likely to expose one of [`BUGS`].
pub fn seeds_for(bug: Bug) -> impl Iterator<Item = u64> {
    let fault = match bug.name {
        "receipt-omits-earlier-replies" | "retry-without-receipt" => Fault::LostResponses,
        "idle-retry-leaves-no-receipt" | "outdated-batch-runs" => Fault::LateBatch,
        "deadline-from-hlc" => Fault::WrongClock,
        "session-not-replaced" => Fault::AllClocksWrong,
        "unconfirmed-clock-trusted" => Fault::WrongClockAtRestart,
        "answer-before-basis" | "index-survives-leadership" => Fault::IsolatedLeader,
        _ => Fault::NudgedClock,
    };
    let needs_writer = bug.name == "certify-without-barrier";
    (0..).filter(move |seed| if needs_writer { isolates_writer(*seed) } else { Fault::first_of(*seed) == fault })
}

/// Whether a seed's conversion begins with a node that is cut off and still writes.
fn isolates_writer(seed: u64) -> bool {
    seed % 3 == 1
}

const FAULTS: usize = 6;
const CONVERSION_FAULTS: usize = 3;

/// The database that becomes certified. Database 0 stays active-active.
fn database() -> DatabaseId {
    DatabaseId::try_from(1).expect("there are 16")
}

impl Cluster {
    pub(super) fn run_databases(&mut self, seed: u64) -> Checked {
        self.start_connections();
        self.convert(seed)?;
        let mut fault = Fault::first_of(seed);
        for _ in 0..FAULTS {
            self.run_within((200, 10 * self.settings.heartbeat_ms))?;
            self.check_history()?;
            self.inject_database_fault(fault)?;
            self.check_history()?;
            fault = Fault::draw(&mut self.rng);
        }
        self.run_within((0, 2_000))?;
        self.end_faults();
        self.connections.are_stopping = true;
        self.expect("every Redis request gets a response", |cluster| cluster.connections.are_idle())?;
        self.start_clients();
        self.recover()?;
        for at in 0..self.machines.len() {
            let id = self.send_alone(at, database(), |_| Request::read_all());
            self.expect("a final Redis read succeeds", |cluster| cluster.connections.history.has_replies(id))?;
        }
        self.check_history()?;
        self.expect("all nodes and voters catch up", Self::has_converged)
    }

    /// A request that still awaits its response counts as one with an unknown outcome.
    fn check_history(&self) -> Checked {
        self.connections.history.check(&states::committed(&self.observations))
    }

    /// No disk is restored meanwhile, because that can lose acknowledged writes of an active-active database.
    fn convert(&mut self, seed: u64) -> Checked {
        self.run_within((300, 1_500))?;
        if isolates_writer(seed) {
            self.isolate_writer_in_conversion()?;
        }
        for _ in 0..CONVERSION_FAULTS {
            if self.sees_certified(self.leader()) {
                break;
            }
            self.interrupt_conversion()?;
            self.run_within((300, 1_500))?;
        }
        self.command(&Command::CertifyDatabase(database()))?;
        self.expect("all nodes learn of the conversion", |cluster| {
            (0..cluster.machines.len()).all(|at| cluster.sees_certified(at))
        })
    }

    fn sees_certified(&self, at: usize) -> bool {
        self.process(at).is_some_and(|process| database().is_certified(&process.catalog))
    }
}

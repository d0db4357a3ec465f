//! `exhaust`: every order of a few events.

use std::process::ExitCode;
use std::time::Instant;

use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_sim::bugs::Bug;
use polyarch_sim::exhaustive::{Order, Scope, Search};
use polyarch_sim::run::capture_panics;

use super::processors;
use crate::parse_bug;

/// The kinds of events that can be excluded.
const WITHOUT: [&str; 6] = ["deletes", "ends", "unsynced", "set-back", "checkpoints", "snapshots"];

#[derive(clap::Args)]
pub(crate) struct ExhaustArguments {
    /// Maximum number of events in an ordering.
    #[arg(long, default_value_t = 4)]
    events: usize,
    /// Number of keys that clients write.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=2))]
    keys: u8,
    /// Use a keyspace of kind `lww`.
    #[arg(long)]
    lww: bool,
    /// Start with a value for each key on all nodes.
    #[arg(long)]
    values: bool,
    /// Event kinds to exclude, separated by commas.
    #[arg(long, value_delimiter = ',', value_parser = WITHOUT)]
    without: Vec<String>,
    /// Run only this ordering, written as a failure prints it.
    #[arg(long)]
    order: Option<Order>,
    /// Also run orderings that are equivalent to another.
    #[arg(long)]
    alike: bool,
    /// Number of threads [default: one per CPU].
    #[arg(long)]
    jobs: Option<usize>,
    /// A seeded bug to enable.
    #[arg(long, value_parser = parse_bug)]
    bug: Option<Bug>,
}

/// Runs the orderings and reports any violation.
pub(crate) fn exhaust(arguments: &ExhaustArguments) -> ExitCode {
    if arguments.bug.is_some() {
        // A panic is one way to detect the bug, and is included in the report.
        capture_panics();
    }
    let begun = Instant::now();
    let search = arguments.search();
    let outcome = match &arguments.order {
        Some(order) => search.run_order(order).map(|()| None),
        None => search.run().map(Some),
    };
    let broken = match outcome {
        Ok(found) => {
            let seconds = begun.elapsed().as_secs_f64();
            found.inspect(|found| println!("{found} in {seconds:.1} s")).and_then(|found| found.broken)
        }
        Err(violation) => {
            println!("it breaks {violation}");
            return ExitCode::FAILURE;
        }
    };
    match broken {
        None => ExitCode::SUCCESS,
        Some(broken) => {
            println!("{broken}");
            ExitCode::FAILURE
        }
    }
}

impl ExhaustArguments {
    fn search(&self) -> Search {
        let has = |what: &str| self.without.iter().all(|left_out| left_out != what);
        let scope = Scope {
            events: self.events,
            keys: self.keys.into(),
            kind: if self.lww { KeyspaceKind::Lww } else { KeyspaceKind::Mv },
            has_values: self.values,
            deletes: has("deletes"),
            ends: has("ends"),
            unsynced: has("unsynced"),
            set_back: has("set-back"),
            checkpoints: has("checkpoints"),
            snapshots: has("snapshots"),
        };
        let jobs = self.jobs.unwrap_or_else(processors);
        Search { scope, bug: self.bug, jobs, leaves_out_alike: !self.alike }
    }
}

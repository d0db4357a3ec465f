//! Counts how often each kind of event was selected and how often it occurred. Without this, a kind that never occurs
//! would find no bugs, and would go unnoticed.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};

use polyarch_protocol::Durability;

use crate::coordination::{self, Outcome};
use crate::formation::Formation;
use crate::ownership;
use crate::redis;
use crate::rules;
use crate::scenario::{ACTS, FAULTS, LogRemoval, SHAPES, Scenario};
use crate::workloads::WORKLOADS;
use crate::world::Report;

/// The number of seeds from which every kind must have occurred.
const SEEDS_MIN: u64 = 1_000;

/// A possible property of a scenario, or a kind of event in it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kind {
    /// The category, such as a fault or a topology.
    pub what: &'static str,
    /// The name within the category.
    pub name: String,
}

/// The counts of one kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Times {
    /// The number of seeds that selected the kind.
    pub drawn: u64,
    /// How often it occurred in those seeds.
    pub happened: u64,
}

/// The counts of every kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Coverage(BTreeMap<Kind, Times>);

impl Kind {
    fn new(what: &'static str, name: impl Debug) -> Self {
        Self { what, name: format!("{name:?}") }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.what, self.name)
    }
}

impl Default for Coverage {
    /// All kinds, with counts of zero.
    fn default() -> Self {
        let faults = FAULTS.iter().map(|(fault, _)| Kind::new("fault", fault));
        let acts = ACTS.iter().map(|(act, _)| Kind::new("act", act));
        let shapes = SHAPES.iter().map(|(shape, _)| Kind::new("topology", shape));
        let removals = [LogRemoval::Nothing, LogRemoval::WhatAllHave, LogRemoval::Cuts];
        let removals = removals.iter().map(|removal| Kind::new("logs", removal));
        let formations = Formation::ALL.iter().map(|formation| Kind::new("machines", formation));
        let workloads = WORKLOADS.iter().map(|(workload, _)| Kind::new("clients", workload));
        let worlds = [INTERVAL, LATE_JOIN, PAIRS, SLOW_LINKS].into_iter().map(of_world);
        let disks = [TORN, REORDERED, RECORDS_KEPT, RECORDS_LOST, SALVAGED].into_iter().map(of_disk);
        let kinds = faults.chain(acts).chain(shapes).chain(removals).chain(formations).chain(worlds).chain(disks);
        let kinds = kinds.chain(workloads);
        Self(kinds.map(|kind| (kind, Times::default())).collect())
    }
}

const INTERVAL: &str = "a node that acknowledges first";
const SLOW_LINKS: &str = "slow links";
const LATE_JOIN: &str = "a node that joins late";
const PAIRS: &str = "pairs that cannot talk";
const TORN: &str = "torn by a power cut";
const REORDERED: &str = "reordered by one";
const RECORDS_KEPT: &str = "repaired, its records kept";
const RECORDS_LOST: &str = "repaired without its records";
const SALVAGED: &str = "salvage applied";

fn of_world(name: &str) -> Kind {
    Kind { what: "world with", name: name.to_owned() }
}

fn of_disk(name: &str) -> Kind {
    Kind { what: "disk", name: name.to_owned() }
}

/// The kinds that a scenario selected, and how often each occurred.
pub(crate) fn counted(scenario: &Scenario, report: &Report) -> BTreeMap<Kind, Times> {
    let mut counted = BTreeMap::new();
    let mut add = |kind, happened: usize| {
        counted.insert(kind, Times { drawn: 1, happened: happened as u64 });
    };
    let times = |map: Option<&usize>| map.copied().unwrap_or(0);
    for (fault, _) in &scenario.fault_kinds {
        add(Kind::new("fault", fault), times(report.faults.get(fault)));
    }
    for (act, _) in &scenario.acts {
        add(Kind::new("act", act), times(report.acts.get(act)));
    }
    for (workload, _) in scenario.workloads.iter().filter(|_| scenario.is_replication()) {
        add(Kind::new("clients", workload), times(report.workloads.get(workload)));
    }
    for outcome in Outcome::ALL.iter().filter(|_| scenario.coordination.is_some()) {
        add(Kind::new("outcome", outcome), times(report.outcomes.get(outcome)));
    }
    for outcome in ownership::Outcome::ALL.iter().filter(|_| scenario.ownership.is_some()) {
        add(Kind::new("outcome", outcome), times(report.ownership_outcomes.get(outcome)));
    }
    for outcome in redis::Outcome::ALL.iter().filter(|_| scenario.redis.is_some()) {
        add(Kind::new("outcome", outcome), times(report.redis_outcomes.get(outcome)));
    }
    for outcome in rules::Outcome::ALL.iter().filter(|_| scenario.rules.is_some() && !scenario.has_documents) {
        add(Kind::new("outcome", outcome), times(report.rule_outcomes.get(outcome)));
    }
    add(Kind::new("machines", scenario.formation), 1);
    if scenario.formation == Formation::Drawn {
        add(Kind::new("topology", scenario.shape), 1);
    }
    if scenario.reach.is_some() {
        add(of_world(PAIRS), 1);
    }
    let repairs = |keeps: bool| times(report.repairs.get(&keeps));
    for (name, happened) in [
        (TORN, report.torn),
        (REORDERED, report.reordered),
        (RECORDS_KEPT, repairs(true)),
        (RECORDS_LOST, repairs(false)),
        (SALVAGED, report.salvages_applied),
    ] {
        // Only replication scenarios corrupt disks and have repairs.
        if happened > 0 || scenario.is_replication() {
            add(of_disk(name), happened);
        }
    }
    add(Kind::new("logs", scenario.log_removal), 1);
    if scenario.durability.contains(&Durability::Interval) {
        add(of_world(INTERVAL), 1);
    }
    if scenario.slow_links.is_some() {
        add(of_world(SLOW_LINKS), 1);
    }
    if scenario.joins_late_us.is_some() {
        add(of_world(LATE_JOIN), usize::from(report.joined_after > 0));
    }
    counted
}

impl Coverage {
    /// The kinds that must occur in a run that begins with this seed.
    pub fn required_from(seed: u64) -> Self {
        match seed {
            _ if coordination::SEEDS.contains(&seed) => Self::of_outcomes(&Outcome::ALL),
            _ if ownership::SEEDS.contains(&seed) => Self::of_outcomes(&ownership::Outcome::ALL),
            _ if redis::SEEDS.contains(&seed) => Self::of_outcomes(&redis::Outcome::ALL),
            _ if crate::documents::SEEDS.contains(&seed) => Self::of_outcomes(&[(); 0]),
            _ if crate::star::SEEDS.contains(&seed) => Self::of_outcomes(&[(); 0]),
            _ if rules::SEEDS.contains(&seed) => Self::of_outcomes(&rules::Outcome::ALL),
            _ => Self::default(),
        }
    }

    fn of_outcomes(outcomes: &[impl Debug]) -> Self {
        Self(outcomes.iter().map(|outcome| (Kind::new("outcome", outcome), Times::default())).collect())
    }

    /// How often an outcome occurred.
    pub fn times(&self, outcome: impl Debug) -> u64 {
        self.0.get(&Kind::new("outcome", outcome)).map_or(0, |times| times.happened)
    }

    /// Adds the counts of one seed.
    pub fn add(&mut self, counted: &BTreeMap<Kind, Times>) {
        for (kind, times) in counted {
            let sum = self.0.entry(kind.clone()).or_default();
            sum.drawn += times.drawn;
            sum.happened += times.happened;
        }
    }

    /// The kinds that never occurred. Empty if `seeds` is too few to tell.
    pub fn missing(&self, seeds: u64) -> Vec<&Kind> {
        let never = self.0.iter().filter(|(_, times)| times.happened == 0).map(|(kind, _)| kind);
        never.filter(|_| seeds >= SEEDS_MIN).collect()
    }

    /// How many kinds there are, and how many of them happened.
    pub fn count(&self) -> (usize, usize) {
        (self.0.len(), self.0.values().filter(|times| times.happened > 0).count())
    }

    /// The kind that occurred least often.
    pub fn rarest(&self) -> Option<(&Kind, Times)> {
        self.0.iter().min_by_key(|(_, times)| times.happened).map(|(kind, times)| (kind, *times))
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (all, happened) = self.count();
        write!(f, "{happened} of {all} kinds happened; times (seeds that drew it):")?;
        let mut what = "";
        for (kind, times) in &self.0 {
            match kind.what == what {
                true => write!(f, ", ")?,
                false => write!(f, "\n  {}: ", kind.what)?,
            }
            what = kind.what;
            write!(f, "{} {} ({})", kind.name, times.happened, times.drawn)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_kinds_are_reported_after_enough_seeds() {
        let mut coverage = Coverage::default();
        let (all, happened) = coverage.count();
        assert_eq!((happened, coverage.missing(SEEDS_MIN).len()), (0, all));
        let everything = coverage.0.keys().map(|kind| (kind.clone(), Times { drawn: 1, happened: 2 })).collect();
        coverage.add(&everything);
        assert_eq!((coverage.count(), coverage.missing(SEEDS_MIN).len()), ((all, all), 0));
        let unlucky = Kind::new("fault", "NeverHappens");
        coverage.add(&BTreeMap::from([(unlucky.clone(), Times { drawn: 1, happened: 0 })]));
        assert_eq!(coverage.missing(SEEDS_MIN), [&unlucky]);
        assert!(coverage.missing(SEEDS_MIN - 1).is_empty());
        assert_eq!(coverage.rarest().map(|(kind, _)| kind), Some(&unlucky));
    }
}

//! Random histories of one document with sums, sets, lists, whole objects and required fields.
//!
//! Three sites run the production algebra: drafts, contexts, expiry, sweeps and the join of records. Write sets are
//! delivered late, as after a cut. Sites exchange snapshots, restart from old states, pass a deadline at different times,
//! and change the declarations. Writers use current, old and foreign contexts. After each step, the changed site is
//! compared with a specification that keeps every value and every change of a sum as a fact.

mod checks;
mod facts;
mod intents;
mod schema;
mod site;
mod workload;
mod write;

use polyarch_crdt::seeded_bug;

use self::facts::History;
use self::site::Site;
use self::workload::{Action, Workload};
use self::write::Reader;
use crate::rng::Rng;

/// The seeded bugs that these histories detect.
pub const BUGS: [&str; 20] = [
    "accepts-remnant",
    "behind-is-deleted",
    "completes-from-any",
    "convert-on-write",
    "edits-the-deleted",
    "expiry-without-sums",
    "leaves-hide-whole",
    "leaves-stay-leaves",
    "mark-is-never-ahead",
    "move-everything",
    "no-first-zero",
    "no-marks",
    "object-vanishes",
    "own-remnant-leaks",
    "patch-skips-equal",
    "remnant-leaks",
    "sweep-early",
    "total-per-change",
    "totals-suffice",
    "values-unchecked",
];

const STEPS: usize = 60;

/// The description of a property that does not hold.
type Checked<T = ()> = Result<T, String>;

fn require(holds: bool, what: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(what()) }
}

/// Runs the history of a seed, and returns its number of writes.
///
/// # Errors
/// The steps, and the property that the last one violated.
pub fn run(seed: u64) -> Result<usize, String> {
    let mut cluster = Cluster { sites: (1..=3).map(Site::new).collect(), ..Cluster::default() };
    match cluster.wander(seed) {
        Ok(()) => Ok(cluster.history.events.len()),
        Err(violation) => Err(format!("seed {seed}:\n{}\n{violation}", cluster.trace.join("\n"))),
    }
}

#[derive(Default)]
struct Cluster {
    sites: Vec<Site>,
    /// Earlier states of all sites, for old contexts, snapshots and backups.
    past: Vec<Site>,
    history: History,
    trace: Vec<String>,
}

impl Cluster {
    fn wander(&mut self, seed: u64) -> Checked {
        let mut rng = Rng::stream(seed, "fields", &[]);
        let workload = Workload::draw(seed, &mut rng);
        self.step(0, &Action::Declare(workload.first_schema()), &Reader::Node, false)?;
        let first = self.sites[0].clone();
        self.sites.iter_mut().for_each(|site| site.join(&first));
        self.past.clone_from(&self.sites);
        for _ in 0..STEPS {
            let at = rng.index(self.sites.len());
            let action = workload.action(&mut rng);
            let reader = match rng.below(12) {
                0..6 => Reader::Context(Box::new(self.sites[at].clone())),
                6..8 => Reader::Node,
                8..10 => Reader::Context(Box::new(self.past[self.past.len().saturating_sub(1 + rng.index(8))].clone())),
                10 => Reader::Context(Box::new(self.past[rng.index(self.past.len())].clone())),
                _ => Reader::Nothing,
            };
            // A put would end the document's lifetime.
            self.step(at, &action, &reader, !workload.has_deadline && rng.chance(500))?;
        }
        self.check_end()
    }

    fn step(&mut self, at: usize, action: &Action, reader: &Reader, is_put: bool) -> Checked {
        let mut site = self.sites[at].clone();
        self.trace.push(format!("{} {action:?} {reader} put={is_put}", site.origin));
        match (action, reader) {
            (Action::Deliver(choice), _) => {
                let is_ready = |event: &&facts::Event| {
                    !site.applied.includes(event.dot) && site.applied.includes_all(&event.dependencies)
                };
                let ready: Vec<_> = self.history.events.iter().filter(is_ready).collect();
                ready.get(choice % ready.len().max(1)).into_iter().for_each(|event| site.apply(event));
            }
            (Action::Snapshot(age), _) => site.join(&self.past[self.past.len().saturating_sub(1 + age)]),
            (Action::Restart, Reader::Context(backup)) => site.restart_from(backup),
            (Action::Restart, _) => site.restart_from(&self.sites[at]),
            (Action::PassDeadline, _) => site.now_ms = site::DEADLINE_MS,
            _ => {
                let event = match action {
                    Action::Sweep => write::sweep(&self.history, &site, &|dot| self.is_stable(&site, dot)),
                    _ => write::event(&self.history, &site, action, reader, is_put)?,
                };
                if let Some(event) = event {
                    self.trace.push(format!("    {} {:?}", event.dot, event.writes));
                    site.apply(&event);
                    self.history.events.push(event);
                }
            }
        }
        site.follow_ended_lifetime();
        if site != self.sites[at] {
            checks::site(&self.history, &site)?;
            self.past.push(site.clone());
            self.sites[at] = site;
        }
        Ok(())
    }

    /// Whether a barrier has shown that every site has a write, and that this site has all concurrent ones.
    fn is_stable(&self, site: &Site, dot: polyarch_crdt::Dot) -> bool {
        let has_arrived = |event: &facts::Event| site.applied.includes(event.dot) || event.dependencies.includes(dot);
        let is_stable =
            self.sites.iter().all(|other| other.applied.includes(dot)) && self.history.events.iter().all(has_arrived);
        is_stable || seeded_bug("sweep-early")
    }

    /// Snapshots and write sets lead to the same values, and a deleted document leaves nothing after a sweep.
    fn check_end(&mut self) -> Checked {
        let mut merged = Site::new(9);
        self.sites.iter().for_each(|site| merged.join(site));
        let mut all = [self.sites.clone(), vec![Site::new(8), merged]].concat();
        for site in &mut all {
            let applied = site.applied.clone();
            self.history.events.iter().filter(|event| !applied.includes(event.dot)).for_each(|event| site.apply(event));
            site.record.drop_void_absorb(&site.applied);
        }
        let mut merged = all.pop().expect("it was added");
        require(all.iter().all(|site| site.record == merged.record), || "the sites diverge".to_owned())?;
        merged.follow_ended_lifetime();
        checks::site(&self.history, &merged)?;
        merged.now_ms = site::DEADLINE_MS;
        self.sites = vec![merged];
        for action in [Action::Delete, Action::Sweep, Action::Sweep] {
            self.step(0, &action, &Reader::Node, false)?;
        }
        let left = &self.sites[0].record;
        require(left.is_deleted(), || format!("a deleted document leaves {left:?}"))
    }
}

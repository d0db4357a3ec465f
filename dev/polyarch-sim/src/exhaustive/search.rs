//! The depth-first search through all orderings, on several threads.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use polyarch_model::cluster::catalog::KeyspaceKind;

use super::machine::Machine;
use super::order::Order;
use super::start::Start;
use crate::bugs::{self, Bug};
use crate::invariants::{Checked, Violation};
use crate::run::message;

/// The length of the prefixes by which orderings are distributed among threads.
const SHARED_EVENTS: usize = 2;

/// The events that may happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scope {
    /// The maximum number of events in an ordering.
    pub events: usize,
    /// Keys that clients write, 1 or 2.
    pub keys: usize,
    /// The kind of their keyspace.
    pub kind: KeyspaceKind,
    /// Each key has a value on all nodes in the beginning.
    pub has_values: bool,
    /// Clients delete.
    pub deletes: bool,
    /// Processes are killed, and power is cut.
    pub ends: bool,
    /// Writes and feeds may still be staged at the next event.
    pub unsynced: bool,
    /// Disks are restored to their initial image.
    pub set_back: bool,
    /// Nodes write checkpoints.
    pub checkpoints: bool,
    /// Snapshots are fetched.
    pub snapshots: bool,
}

/// A search of all orderings within a scope.
#[derive(Debug, Clone, Copy)]
pub struct Search {
    /// The events that may happen.
    pub scope: Scope,
    /// The bug that is enabled during the search.
    pub bug: Option<Bug>,
    /// The number of threads.
    pub jobs: usize,
    /// Whether equivalent orderings are run only once. Otherwise all are run, to test that they are equivalent.
    pub leaves_out_alike: bool,
}

/// The result of a search.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Found {
    /// The number of orderings that were run, by length.
    pub orders: Vec<u64>,
    /// Their total number, including renamings.
    pub renamed: u64,
    /// The shortest ordering that violated an invariant.
    pub broken: Option<Broken>,
}

/// An ordering that violated an invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broken {
    /// The ordering.
    pub order: Order,
    /// The violation.
    pub violation: Violation,
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lengths: Vec<String> =
            self.orders.iter().enumerate().map(|(events, n)| format!("{n} of {events}")).collect();
        let (all, renamed) = (self.orders.iter().sum::<u64>(), self.renamed);
        write!(f, "{all} orders of events run ({}), {renamed} with their renamings,", lengths.join(", "))
    }
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` breaks {}", self.order, self.violation)
    }
}

impl Search {
    /// Runs all orderings in the scope, shortest first, and stops after the first length that has a violation.
    ///
    /// # Errors
    /// If the initial cluster cannot be started.
    pub fn run(&self) -> Result<Found, Violation> {
        let start = Start::new(self.scope.kind, self.scope.keys, self.scope.has_values)?;
        let mut found = Found::default();
        for events in 0..=self.scope.events {
            let tally = self.run_length(&start, events);
            found.orders.push(tally.orders);
            found.renamed += tally.renamed;
            found.broken = tally.broken;
            if found.broken.is_some() {
                break;
            }
        }
        Ok(found)
    }

    /// Runs one ordering.
    ///
    /// # Errors
    /// If it violates an invariant.
    pub fn run_order(&self, order: &Order) -> Result<(), Violation> {
        let start = Start::new(self.scope.kind, self.scope.keys, self.scope.has_values)?;
        bugs::switch_on(self.bug);
        let outcome = run_to_end(&start, order);
        bugs::switch_on(None);
        outcome
    }

    /// Runs all orderings of exactly `events` events. Shorter ones are only traversed.
    fn run_length(&self, start: &Start, events: usize) -> Tally {
        let mut tally = Tally::default();
        let mut shared = vec![Order::default()];
        bugs::switch_on(self.bug);
        for begun in 0..events.min(SHARED_EVENTS) {
            shared = shared.iter().flat_map(|order| self.followers(start, order, events - begun, &mut tally)).collect();
        }
        bugs::switch_on(None);
        let (next, is_broken, tally) =
            (AtomicUsize::new(0), AtomicBool::new(tally.broken.is_some()), Mutex::new(tally));
        let work = || {
            bugs::switch_on(self.bug);
            let mut own = Tally::default();
            while let Some(order) = shared.get(next.fetch_add(1, Ordering::Relaxed)) {
                self.explore(start, order, events, &mut own, &is_broken);
            }
            bugs::switch_on(None);
            tally.lock().expect("no thread panics while it holds the lock").join(own);
        };
        thread::scope(|scope| (0..self.jobs.max(1)).for_each(|_| drop(scope.spawn(work))));
        tally.into_inner().expect("all threads have ended")
    }

    fn explore(&self, start: &Start, order: &Order, events: usize, tally: &mut Tally, is_broken: &AtomicBool) {
        if is_broken.load(Ordering::Relaxed) {
            return;
        }
        if order.0.len() == events {
            tally.orders += 1;
            tally.renamed += order.renamings();
            if let Err(violation) = run_to_end(start, order) {
                tally.note(order, violation);
            }
        } else {
            for longer in self.followers(start, order, events - order.0.len(), tally) {
                self.explore(start, &longer, events, tally, is_broken);
            }
        }
        is_broken.fetch_or(tally.broken.is_some(), Ordering::Relaxed);
    }

    /// The orderings with one more event, when `left` events remain.
    fn followers(&self, start: &Start, order: &Order, left: usize, tally: &mut Tally) -> Vec<Order> {
        let events = match guarded(|| Ok(Machine::after(start, order)?.next_events(&self.scope, left - 1))) {
            Ok(events) => events,
            Err(violation) => {
                tally.note(order, violation);
                return Vec::new();
            }
        };
        let longer = events.into_iter().map(|event| Order([order.0.as_slice(), &[event]].concat()));
        longer.filter(|longer| !self.leaves_out_alike || longer.is_least()).collect()
    }
}

/// The results for the orderings of one length.
#[derive(Debug, Default)]
struct Tally {
    orders: u64,
    renamed: u64,
    broken: Option<Broken>,
}

impl Tally {
    fn note(&mut self, order: &Order, violation: Violation) {
        if self.broken.as_ref().is_none_or(|other| *order < other.order) {
            self.broken = Some(Broken { order: order.clone(), violation });
        }
    }

    fn join(&mut self, other: Self) {
        self.orders += other.orders;
        self.renamed += other.renamed;
        if let Some(Broken { order, violation }) = other.broken {
            self.note(&order, violation);
        }
    }
}

/// Runs an ordering, and lets the nodes converge.
fn run_to_end(start: &Start, order: &Order) -> Checked {
    guarded(|| Machine::after(start, order)?.heal())
}

/// Converts a panic of the code under test into a violation.
fn guarded<T>(run: impl FnOnce() -> Result<T, Violation>) -> Result<T, Violation> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| Err(Violation::new("no_panic", message(&*panic))))
}

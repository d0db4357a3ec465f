//! A node raises an alarm only if its cause exists. The alarms about bugs and corrupt disks never have a cause, because
//! the simulated disks keep synced data. A lost topology needs two concurrent topology changes, a removal needs an
//! operator's command, a full disk needs a full disk, a peer's truncated log needs log truncation, and a duplicate
//! server id needs a second process. Network delay is no cause for a clock alarm.
//!
//! Source: operators ignore an alarm after a few false ones.

use polyarch_crdt::Dot;
use polyarch_model::api::event::Event;

use super::{Checked, Violation};

/// The invariant's name.
pub const NAME: &str = "no_alarm_without_cause";

/// The possible causes of alarms on the event's node.
#[derive(Debug)]
pub struct Causes<F> {
    /// Whether a write set changed the topology concurrently with another one.
    pub topology_set_at_once: F,
    /// Whether the node was ever removed.
    pub was_removed: bool,
    /// Whether any server ever had two processes.
    pub had_twin: bool,
    /// Whether two clocks ever differed by more than the limit, or a link cannot measure the difference.
    pub clocks_may_seem_off: bool,
    /// Whether the node's disk was full at some time since the node started.
    pub disk_was_full: bool,
    /// Whether nodes delete log that other members are missing.
    pub logs_are_cut: bool,
}

/// Checks an event that a node reported.
pub fn check(server_id: u32, event: &Event, causes: &Causes<impl Fn(Dot) -> bool>) -> Checked {
    let is_false = match event {
        Event::Fork { .. }
        | Event::Poisoned { .. }
        | Event::Unreadable { .. }
        | Event::WriteMalformed { .. }
        | Event::DigestMismatch { .. }
        | Event::BucketsDiffer { .. }
        | Event::KeysDiffer { .. }
        | Event::RecordsAltered { .. }
        | Event::DigestsEqual { .. }
        | Event::EpochClosed { .. } => true,
        Event::Twin { .. } => !causes.had_twin,
        Event::TopologyLost { dot, .. } => !(causes.topology_set_at_once)(*dot),
        Event::ToldRemoved { .. } => !causes.was_removed,
        Event::NotFed { .. } => !causes.logs_are_cut,
        Event::ClockOffset { .. } => !causes.clocks_may_seem_off,
        Event::DiskFull { .. } => !causes.disk_was_full,
        _ => false,
    };
    match is_false {
        true => Err(Violation::new(NAME, format!("node {server_id}: {event}"))),
        false => Ok(()),
    }
}

//! Measurements in a healthy cluster of a given topology under a constant load.

use polyarch_model::cluster::topology::Topology;
use polyarch_protocol::Input;

use super::meter::Meter;
use super::{Event, Phase, World};
use crate::client_history::{Asked, Key, Over};
use crate::invariants::{Checked, Violation};
use crate::scenario::Scenario;
use crate::topologies::{Cluster, Count, DELAY_US, IDLE_MS, VALUE_BYTES, WRITE_GAP_MS, WRITES};
use crate::trace::Sink;

/// Milliseconds between the starts of two nodes.
const START_GAP_MS: u64 = 100;
/// The time in which a cluster must converge, in tenths of a second.
const TIMEOUT_TENTHS: usize = 1_800;
/// Keys that are written in turn.
const KEYS: usize = 64;

impl World {
    /// Measures a cluster.
    ///
    /// # Errors
    /// If an invariant is violated, or the cluster does not converge.
    pub fn count(cluster: &Cluster) -> Result<Count, Violation> {
        let scenario = Scenario::counted(cluster.nodes, DELAY_US);
        let mut world = Self::of(scenario, 1, Sink::Nowhere);
        world.assemble(&cluster.topology())?;
        let links = world.links_up();
        // An epoch starts with a subscription, and each member reports its progress up to 5 s later. Both must be over
        // before the measurement.
        for at in 0..cluster.nodes {
            world.write_one(at, at)?;
        }
        world.settle("what each has written first", Self::is_equal)?;
        world.pass(6_000)?;
        world.meter = Some(Meter::default());
        world.pass(IDLE_MS)?;
        let idle = world.meter.replace(Meter::default()).unwrap_or_default();
        for turn in 0..WRITES {
            world.write_one(turn % cluster.nodes, turn)?;
            world.pass(WRITE_GAP_MS)?;
        }
        let under_load = world.meter.as_ref().map_or((0, 0), |meter| (meter.control_messages, meter.control_bytes));
        world.settle("what was counted", Self::is_equal)?;
        let meter = world.meter.take().unwrap_or_default();
        Ok(Count::of(
            cluster,
            &links,
            &ways(&meter),
            idle.control_messages,
            under_load,
            (meter.crossings, meter.feed_bytes),
        ))
    }

    /// Initializes the cluster with its topology, lets the other nodes join, and waits for the planned links.
    fn assemble(&mut self, topology: &Topology) -> Checked {
        self.after(0, Event::Start { at: 0 });
        self.after(100_000, Event::Review);
        self.settle("the founding", |world| world.phase == Phase::Scripted)?;
        // A custom topology can only name existing members.
        let first = match topology {
            Topology::Custom { .. } => Topology::Ring,
            other => other.clone(),
        };
        self.order(first);
        for at in 1..self.nodes.len() {
            self.after(at as u64 * START_GAP_MS * 1_000, Event::Start { at });
        }
        self.settle("all to join", |world| world.check_order().is_ok())?;
        self.order(topology.clone());
        self.pass(1_000)?;
        self.settle("the links", |world| world.check_order().is_ok() && world.is_equal())
    }

    fn order(&mut self, topology: Topology) {
        let tag = self.admin_tag();
        self.push_input(0, Input::SetTopology(tag, topology), None);
    }

    pub(super) fn settle(&mut self, what: &'static str, is_done: impl Fn(&Self) -> bool) -> Checked {
        for _ in 0..TIMEOUT_TENTHS {
            if is_done(self) {
                return Ok(());
            }
            self.pass(100)?;
        }
        self.check_order()?;
        Err(Violation::new("counts", format!("waits in vain for {what}")))
    }

    fn is_equal(&self) -> bool {
        let seen = |at: usize| self.history.node(at).durable().seen();
        (1..self.nodes.len()).all(|at| seen(at) == seen(0)) && self.clients[0].is_quiet()
    }

    /// Writes a value through a node, without waiting for the response.
    fn write_one(&mut self, at: usize, turn: usize) -> Checked {
        let key = Key::mv(format!("k{}", turn % KEYS));
        self.clients[0].home = at;
        self.send_request(0, Asked::write(key, Some("x".repeat(VALUE_BYTES)), Over::Held));
        Ok(())
    }
}

/// For each write set: its bytes, its hops to each other node, and the time until all nodes had it.
fn ways(meter: &Meter) -> Vec<(usize, Vec<u64>, u64)> {
    meter.written.values().map(|way| (way.bytes, way.hops().collect(), way.until_all_us())).collect()
}

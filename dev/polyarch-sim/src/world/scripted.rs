//! A world in which only scripted events happen.

use bytes::Bytes;
use polyarch_model::api::{Refusal, Response};
use polyarch_model::cluster::catalog::MemberChange;
use polyarch_model::cluster::topology::Topology;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_protocol::Input;

use super::faults::End;
use super::{Keyspace, Phase, World};
use crate::client_history::{Asked, Key, Over};
use crate::disk::Image;
use crate::invariants::{Checked, Violation};
use crate::scenario::Scenario;
use crate::trace::Sink;

/// The timeout of each step of a script.
const TIMEOUT_US: u64 = 20_000_000;

/// What a scripted write replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replace {
    /// Whatever the node holds.
    Held,
    /// Nothing.
    Nothing,
    /// The values of the key's last read.
    Shown,
}

impl World {
    /// An initialized cluster of `nodes` nodes, all linked.
    ///
    /// # Errors
    /// If an invariant is violated.
    pub fn scripted(nodes: usize, sink: Sink) -> Result<Self, Violation> {
        let mut world = Self::of(Scenario::scripted(nodes), 1, sink);
        world.begin();
        world.run_until(|world| world.phase == Phase::Scripted)?;
        world.pass(3_000)?;
        Ok(world)
    }

    /// Lets time pass.
    ///
    /// # Errors
    /// If an invariant is violated.
    pub fn pass(&mut self, milliseconds: u64) -> Checked {
        let until_us = self.now_us + milliseconds * 1_000;
        self.run_until(|world| world.now_us >= until_us)
    }

    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Checked {
        let until_us = self.now_us + TIMEOUT_US;
        while !is_done(self) {
            self.step()?;
            if self.now_us > until_us {
                return Err(Violation::new("script", "what it waits for does not happen"));
            }
        }
        Ok(())
    }

    /// Writes a key on a node and waits for the response. `None` deletes.
    ///
    /// # Errors
    /// If an invariant is violated.
    pub fn write(
        &mut self,
        at: usize,
        keyspace: &str,
        key: &str,
        put: Option<&str>,
        replace: Replace,
    ) -> Result<String, Violation> {
        let key = self.key(keyspace, key)?;
        let over = match (replace, self.client_history.with_context(&key).last()) {
            (Replace::Nothing, _) => Over::Nothing,
            (Replace::Shown, Some(read)) => Over::Shown(*read),
            _ => Over::Held,
        };
        Ok(match self.ask(at, Asked::write(key, put.map(str::to_owned), over))? {
            Ok(_) => "ok".to_owned(),
            Err(refusal) => refusal.to_string(),
        })
    }

    /// Reads the values of a key on a node, in order.
    ///
    /// # Errors
    /// If an invariant is violated.
    pub fn read_values(&mut self, at: usize, keyspace: &str, key: &str) -> Result<Vec<String>, Violation> {
        let key = self.key(keyspace, key)?;
        match self.ask(at, Asked::Get(key))? {
            Ok(Response::Record(read, _)) => {
                let values = read.view.siblings.iter().map(|s| String::from_utf8_lossy(&s.value).into_owned());
                Ok(values.collect())
            }
            Ok(_) => Ok(Vec::new()),
            Err(refusal) => Err(Violation::new("script", refusal.to_string())),
        }
    }

    /// Takes the network between two nodes down; both notice.
    ///
    /// # Errors
    /// If an invariant is violated.
    pub fn cut(&mut self, one: usize, two: usize) -> Checked {
        self.network.block(one, two);
        self.network.block(two, one);
        for link in self.network.ids() {
            self.time_out_link(link)?;
        }
        self.pass(500)
    }

    /// Restores the network between all nodes, and lets them converge.
    ///
    /// # Errors
    /// If an invariant is violated.
    pub fn restore_network(&mut self) -> Checked {
        self.network.unblock_all();
        self.pass(6_000)
    }

    /// Cuts a node's power and starts it again.
    ///
    /// # Errors
    /// If an invariant is violated.
    pub fn power_cut(&mut self, at: usize) -> Checked {
        self.stop(at, End::PowerCut)?;
        self.pass(3_000)
    }

    /// Sets a topology through a node.
    ///
    /// # Errors
    /// If an invariant is violated.
    pub fn order_topology(&mut self, at: usize, topology: Topology) -> Result<String, Violation> {
        let tag = self.admin_tag();
        self.push_input(at, Input::SetTopology(tag, topology), None);
        self.operators_answer()
    }

    /// Changes a member's status through a node.
    ///
    /// # Errors
    /// If an invariant is violated.
    pub fn order_change(&mut self, asked: usize, member: usize, change: MemberChange) -> Result<String, Violation> {
        self.change_member(asked, member as u32 + 1, change);
        self.operators_answer()
    }

    fn operators_answer(&mut self) -> Result<String, Violation> {
        self.operators.answered = None;
        self.run_until(|world| world.operators.answered.is_some())?;
        Ok(match self.operators.answered.take() {
            Some(Err(refusal)) => refusal.to_string(),
            _ => "ok".to_owned(),
        })
    }

    /// The links that are up, as pairs of node indices with the smaller first.
    pub fn links(&self) -> Vec<(usize, usize)> {
        let mut links: Vec<_> = self.links_up().iter().map(|(a, b)| (*a as usize - 1, *b as usize - 1)).collect();
        links.sort_unstable();
        links
    }

    /// What a node has durably applied and its digest, in hex.
    pub fn standing(&self, at: usize) -> (String, String) {
        let Some(process) = &self.nodes[at].process else { return ("down".into(), String::new()) };
        let digest = process.replica.frontier().digest.total();
        (process.published.to_string(), format!("{digest:032x}"))
    }

    /// What the disks hold.
    pub(crate) fn images(&self) -> Vec<Image> {
        self.nodes.iter().map(|node| node.devices.image()).collect()
    }

    /// The write sets in a node's log.
    pub(crate) fn log_of(&self, at: usize) -> Vec<Bytes> {
        self.history.node(at).order().iter().map(|written| written.bytes.clone()).collect()
    }

    /// The id of a keyspace.
    ///
    /// # Errors
    /// If no keyspace has that name.
    pub(crate) fn keyspace_id(&self, name: &str) -> Result<KeyspaceId, Violation> {
        self.keyspace(name).map(|keyspace| keyspace.id)
    }

    fn keyspace(&self, name: &str) -> Result<Keyspace, Violation> {
        let found = self.keyspaces.iter().find(|keyspace| keyspace.name == name);
        found.cloned().ok_or_else(|| Violation::new("script", format!("there is no keyspace {name}")))
    }

    fn key(&self, keyspace: &str, key: &str) -> Result<Key, Violation> {
        Ok(Key { keyspace: self.keyspace(keyspace)?.name, name: key.to_owned(), field: String::new() })
    }

    fn ask(&mut self, at: usize, asked: Asked) -> Result<Result<Response, Refusal>, Violation> {
        self.clients[0].home = at;
        self.clients[0].answered = None;
        self.send_request(0, asked);
        self.run_until(|world| world.clients[0].answered.is_some())?;
        Ok(self.clients[0].answered.take().unwrap_or(Err(Refusal::Stopping)))
    }
}

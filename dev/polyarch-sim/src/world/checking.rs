//! The input of the history checkers: the clients' history, and the final responses of each node.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::Dot;

use super::World;
use super::clients::in_words;
use crate::checkers::{CheckerInput, End, check, nodes_answer_alike};
use crate::client_history::{Answer, Asked, Key};
use crate::invariants::{Checked, Violation};

impl World {
    /// Passes on the result of an invariant, or ignores it if only the history checkers are enabled.
    pub(super) fn unless_history_only(&self, looked: Checked) -> Checked {
        if self.scenario.checks_only_history { Ok(()) } else { looked }
    }

    /// Whether all nodes report the same applied-set.
    pub(super) fn report_equal_applied_sets(&self) -> bool {
        let published = self.nodes[..self.members()].iter().map(|node| Some(&node.process.as_ref()?.published));
        let published: Vec<_> = published.collect();
        published.windows(2).all(|pair| pair[0].is_some() && pair[0] == pair[1])
    }

    /// Reads every key and checks every session on every node, and runs the history checkers.
    pub(super) fn run_checkers(&mut self) -> Checked {
        let keys: Vec<Key> = self.client_history.keys().cloned().collect();
        let ends = (0..self.members()).map(|at| self.all_answers(at, &keys)).collect::<Result<_, _>>()?;
        check(&CheckerInput {
            history: &self.client_history,
            ends,
            sessions: self.sessions_awaiting(),
            destroyed: self.destroyed(),
            clocks_agree: !self.clocks_were_far_off
                && self.scenario.clock_offset_ms + self.scenario.clock_step_ms <= super::faults::CLOCK_OFF_MAX_MS,
        })
    }

    fn all_answers(&mut self, at: usize, keys: &[Key]) -> Result<End, Violation> {
        let node = self.nodes[at].server_id;
        let (mut shown, mut counted) = (BTreeMap::new(), BTreeMap::new());
        for key in keys {
            let answer = self.read(at, key)?;
            match in_words(&Asked::Get(key.clone()), &answer).0 {
                Answer::Shown(values) => _ = shown.insert(key.clone(), values),
                Answer::Counted(number) => _ = counted.insert(key.clone(), number),
                _ => {
                    let what = format!("in the end node {node} does not show {key}: {answer:?}");
                    return Err(Violation::new(nodes_answer_alike::NAME, what));
                }
            }
        }
        Ok(End { node, shown, counted })
    }

    /// The write sets for which any node would make each client's session wait.
    fn sessions_awaiting(&self) -> BTreeMap<usize, BTreeSet<Dot>> {
        let running = || self.nodes[..self.members()].iter().filter_map(|node| node.process.as_ref());
        let awaited = |client: &super::clients::Client| {
            let missing = |process: &crate::node::Process| -> Vec<Dot> {
                let ends = client.token.since(&process.published);
                let all =
                    |end: Dot| (process.published.seq(end.origin) + 1..=end.seq).map(move |seq| (end.origin, seq));
                ends.iter().flat_map(all).map(|(origin, seq)| Dot::new(origin, seq)).collect()
            };
            running().flat_map(missing).collect()
        };
        self.clients.iter().map(awaited).enumerate().collect()
    }

    /// The write sets that were lost with disks, or in crashes of nodes that acknowledge before they sync, and were not
    /// recovered from another node.
    fn destroyed(&self) -> BTreeSet<Dot> {
        if self.scenario.checks_only_history {
            return BTreeSet::new();
        }
        let waiting = self.waiting_in_the_end();
        let applied = self.history.node(0).durable().seen();
        self.history.destroyed().chain(&waiting).copied().filter(|dot| !applied.includes(*dot)).collect()
    }
}

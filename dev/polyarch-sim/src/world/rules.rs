//! The part of a run that only [rule scenarios](crate::rules) have. Requests enter a process's queue directly.

use polyarch_model::api::Response;
use polyarch_protocol::RequestTag;

use super::{Drawn, World};
use crate::coordination::model::Answer;
use crate::invariants::Checked;
use crate::rules::documents_follow_rules;
use crate::rules::workload::{self, KEYS};

/// The connection of all requests of a rule scenario.
pub(super) const CONNECTION: u64 = u64::MAX - 3;

impl World {
    pub(super) fn rules_step(&mut self, client: usize) -> Checked {
        if self.rng.chance(self.scenario.switch_permille.max(50)) {
            self.clients[client].home = self.rng.index(self.members());
        }
        let at = self.clients[client].home;
        if self.nodes[at].process.is_none() {
            return Ok(());
        }
        self.requests_made += 1;
        self.report.operations += 1;
        let key = KEYS[self.rng.index(KEYS.len())];
        let tag = RequestTag { connection: CONNECTION, request: self.requests_made };
        let input = if self.scenario.has_documents {
            self.document_request(at, tag)
        } else {
            Some(workload::request(tag, key, &mut self.rng))
        };
        let Some(input) = input else { return Ok(()) };
        self.has_happened(Drawn::Step(self.step_of(client)), format!("client {client}, node {}: {input:?}", at + 1));
        self.push_input(at, input, None);
        self.check_rules(at, &[key])
    }

    pub(super) fn observe_rules_answer(&mut self, tag: RequestTag, answer: &Answer) {
        if let Ok(Response::Written(written)) = answer
            && let Some(dot) = written.dot
        {
            self.history.acked(dot);
            self.document_reads.acknowledge(tag, dot);
        }
    }

    /// Checks a node's rules, and the documents with these keys.
    pub(super) fn check_rules(&mut self, at: usize, keys: &[&str]) -> Checked {
        if self.scenario.rules.is_none() {
            return Ok(());
        }
        let now = self.nodes[at].now(self.now_us);
        let node = &self.nodes[at];
        let Some(process) = &node.process else { return Ok(()) };
        if process.has_failed || process.replica.has_failed() {
            return Ok(());
        }
        let staged = self.history.node(at).staged();
        documents_follow_rules::check_alarms(node.server_id, &process.replica.alarms(now), staged)?;
        for key in keys {
            for outcome in documents_follow_rules::check(node.server_id, process.replica.catalog(), staged, key)? {
                *self.report.rule_outcomes.entry(outcome).or_default() += 1;
            }
        }
        Ok(())
    }
}

//! The part of a run that only [document scenarios](crate::documents) have. It uses the connection of the rule scenarios.

use std::collections::BTreeMap;

use polyarch_crdt::Dot;
use polyarch_protocol::{Input, RequestTag};

use super::{CLUSTER, World};
use crate::documents::no_write_is_lost_silently::{self, Contested};
use crate::documents::workload::{self, KEYS, Read};
use crate::invariants::Checked;

/// The reads of the clients.
#[derive(Default)]
pub(super) struct Reads {
    earlier: Vec<Read>,
    by_request: BTreeMap<u64, Contested>,
    by_write: BTreeMap<Dot, Contested>,
}

impl Reads {
    pub(super) fn acknowledge(&mut self, tag: RequestTag, dot: Dot) {
        self.by_write.extend(self.by_request.remove(&tag.request).map(|contested| (dot, contested)));
    }
}

impl World {
    /// Some requests have the context of an earlier read, which can be of another node.
    pub(super) fn document_request(&mut self, at: usize, tag: RequestTag) -> Option<Input> {
        let catalog = &self.nodes[at].process.as_ref()?.catalog;
        if self.rng.chance(150) {
            return Some(workload::command(tag, &mut self.rng));
        }
        let key = KEYS[self.rng.index(KEYS.len())];
        let reads = &mut self.document_reads;
        reads.earlier.push(Read::of(CLUSTER.to_bytes(), catalog, self.history.node(at).published(), key)?);
        let age = if self.rng.chance(400) { self.rng.index(12) } else { 0 };
        let read = &reads.earlier[reads.earlier.len().saturating_sub(1 + age)];
        reads.by_request.insert(tag.request, read.contested.clone());
        Some(read.request(tag, &mut self.rng))
    }

    /// Checks a node's ledger at the end.
    pub(super) fn check_documents(&mut self, at: usize) -> Checked {
        if !self.scenario.has_documents {
            return Ok(());
        }
        let Some(ledger) = self.reported_conflicts(at)? else { return Ok(()) };
        let applied: Vec<_> = self.history.node(at).order().iter().collect();
        no_write_is_lost_silently::check(self.nodes[at].server_id, &applied, &self.document_reads.by_write, &ledger)?;
        self.reported_conflicts(0)?.map_or(Ok(()), |first| no_write_is_lost_silently::check_equal(&first, &ledger))
    }
}

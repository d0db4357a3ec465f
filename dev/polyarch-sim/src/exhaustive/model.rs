//! The expected state of each node, derived only from the text of `docs/reference/promises.md`: a value is visible
//! until a write that saw it replaces it.
//!
//! Sets of writes are bit sets, in the order in which the writes were created. An ordering has at most one write per
//! event. This module calls the code under test only to read a write set's dot and timestamp.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::{Dot, Hlc};

use super::NODES;
use crate::invariants::{Checked, Violation};
use crate::registers::{self, Shown};

/// A set of writes, one bit each.
pub(super) type Writes = u32;

/// A client's write.
#[derive(Debug)]
pub(super) struct Known {
    pub(super) dot: Dot,
    pub(super) hlc: Hlc,
    pub(super) bytes: Bytes,
    pub(super) meant: Meant,
    /// What its node had applied when it wrote it.
    saw: Writes,
}

/// What a client meant a write to do.
#[derive(Debug, Clone)]
pub(super) struct Meant {
    pub(super) key: usize,
    /// The value, or the marker of a delete.
    pub(super) value: Bytes,
    /// The writes that it replaces, which the client had read or the node held.
    pub(super) names: Writes,
}

/// What one node should have applied.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Held {
    /// Includes the writes that a power cut would lose.
    pub(super) staged: Writes,
    pub(super) durable: Writes,
}

/// All writes, and the nodes that should have them.
#[derive(Debug, Default)]
pub(super) struct Model {
    known: Vec<Known>,
    pub(super) nodes: [Held; NODES],
    /// Written before the first event: every disk has these.
    pub(super) first: Writes,
    acked: Writes,
    /// The acknowledged writes whose last copy was lost with a restored disk.
    lost: Writes,
    digests: BTreeMap<Writes, u128>,
}

/// The names from `crate::invariants` that this search checks too.
pub(super) mod names {
    pub(in super::super) use crate::invariants::acked_is_durable::NAME as ACKED;
    pub(in super::super) use crate::invariants::applied_once_and_in_order::NAME as ONCE;
    pub(in super::super) use crate::invariants::causal_order::NAME as CAUSAL;
    pub(in super::super) use crate::invariants::context_matches_values::NAME as CONTEXT;
    pub(in super::super) use crate::invariants::converges::NAME as CONVERGES;
    pub(in super::super) use crate::invariants::equal_applied_sets_equal_digests::NAME as DIGESTS;
    pub(in super::super) use crate::invariants::gtid_never_two_payloads::NAME as PAYLOADS;
    pub(in super::super) use crate::invariants::lww_winner_is_greatest::NAME as WINNER;
    pub(in super::super) use crate::invariants::no_alarm_without_cause::NAME as ALARM;
    pub(in super::super) use crate::invariants::node_always_starts::NAME as STARTS;
    pub(in super::super) use crate::invariants::nothing_leaves_before_durable::NAME as LEAVES;
    pub(in super::super) use crate::invariants::register_shows_unsuperseded::NAME as SHOWS;
    pub(in super::super) use crate::invariants::session_never_goes_back::NAME as SESSION;
    pub(in super::super) use crate::invariants::snapshots_can_be_joined::NAME as JOINED;
    pub(in super::super) use crate::invariants::stamps_follow_causality::NAME as STAMPS;
    /// Every node accepts every write.
    pub(in super::super) const ACCEPTED: &str = "every_write_is_accepted";
}

impl Model {
    /// The write of a dot.
    pub(super) fn find(&self, dot: Dot) -> Option<usize> {
        self.known.iter().position(|known| known.dot == dot)
    }

    pub(super) fn known(&self) -> impl Iterator<Item = (Writes, &Known)> {
        self.known.iter().enumerate().map(|(at, known)| (1 << at, known))
    }

    /// Adds what every node has in the beginning.
    pub(super) fn begin_with(&mut self, dot: Dot, hlc: Hlc, bytes: Bytes, meant: Meant) {
        let bit = 1 << self.known.len();
        self.known.push(Known { dot, hlc, bytes, meant, saw: self.first });
        self.first |= bit;
        self.acked |= bit;
        self.nodes = [Held { staged: self.first, durable: self.first }; NODES];
    }

    /// Records a write set that a node appended: a known one, or a new one of its own with the client's intent.
    pub(super) fn appended(&mut self, at: usize, dot: Dot, hlc: Hlc, bytes: &Bytes, meant: Option<Meant>) -> Checked {
        let staged = self.nodes[at].staged;
        let place = match (self.find(dot), meant) {
            (Some(place), _) => {
                let known = &self.known[place];
                if known.bytes != *bytes {
                    return Err(violation(names::PAYLOADS, at, format!("has another write set under {dot}")));
                }
                if known.saw & !staged != 0 {
                    return Err(violation(names::CAUSAL, at, format!("applied {dot} before what that depends on")));
                }
                place
            }
            (None, Some(meant)) => {
                let seen = self.known().filter(|(bit, _)| staged & bit != 0);
                if seen.map(|(_, known)| known.hlc).max().is_some_and(|last| last >= hlc) {
                    return Err(violation(names::STAMPS, at, format!("stamps {dot} no later than what it saw")));
                }
                self.known.push(Known { dot, hlc, bytes: bytes.clone(), meant, saw: staged });
                self.known.len() - 1
            }
            (None, None) => return Err(violation(names::PAYLOADS, at, format!("has {dot}, which nobody wrote"))),
        };
        if staged & 1 << place != 0 {
            return Err(violation(names::ONCE, at, format!("applied {dot} twice")));
        }
        self.nodes[at].staged |= 1 << place;
        Ok(())
    }

    /// Records that a node synced all its staged writes.
    pub(super) fn synced(&mut self, at: usize) {
        self.nodes[at].durable = self.nodes[at].staged;
    }

    /// Records that a write was acknowledged to its client.
    pub(super) fn acknowledged(&mut self, at: usize, dot: Dot) -> Checked {
        let bit = self.find(dot).map_or(0, |place| 1 << place);
        self.acked |= bit;
        match self.nodes[at].durable & bit != 0 {
            true => Ok(()),
            false => Err(violation(names::LEAVES, at, format!("acknowledged {dot}, which is not synced"))),
        }
    }

    /// Records that a process ended with `durable` on its disk.
    pub(super) fn ended(&mut self, at: usize, durable: Writes) {
        self.nodes[at] = Held { staged: durable, durable };
        let kept = self.nodes.iter().fold(0, |all, node| all | node.durable);
        self.lost = self.acked & !kept;
    }

    /// The expected values and markers of a key on a node that has applied these writes.
    pub(super) fn live(&self, applied: Writes, key: usize) -> Writes {
        let of_key = || self.known().filter(|(bit, known)| applied & bit != 0 && known.meant.key == key);
        let superseded = of_key().fold(0, |all, (_, known)| all | known.meant.names);
        of_key().fold(0, |all, (bit, _)| all | bit) & !superseded
    }

    /// Those of them that are values, and that no marker hides.
    pub(super) fn values(&self, applied: Writes, key: usize) -> Writes {
        let values = registers::values(&self.siblings(self.live(applied, key)));
        values.iter().filter_map(|value| self.find(value.dot)).fold(0, |all, place| all | 1 << place)
    }

    /// What some writes store.
    pub(super) fn siblings(&self, writes: Writes) -> Vec<Shown> {
        let known = self.known().filter(|(bit, _)| writes & bit != 0);
        known.map(|(_, known)| Shown { dot: known.dot, hlc: known.hlc, value: known.meant.value.clone() }).collect()
    }

    /// Checks the dots, timestamps and values of a key, which are in order of dots. Returns the corresponding writes.
    pub(super) fn check_shown(
        &self,
        at: usize,
        key: usize,
        applied: Writes,
        shown: &[(Dot, Hlc, Bytes)],
    ) -> Result<Writes, Violation> {
        let live = self.live(applied, key);
        let expected = || self.known().filter(|(bit, _)| live & bit != 0).map(|(_, known)| known);
        let is_known = |(dot, hlc, value): &(Dot, Hlc, Bytes)| {
            expected().any(|known| known.dot == *dot && known.hlc == *hlc && known.meant.value == *value)
        };
        let is_once = shown.windows(2).all(|pair| pair[0].0 < pair[1].0);
        match shown.len() == live.count_ones() as usize && is_once && shown.iter().all(is_known) {
            true => Ok(live),
            false => {
                let dots: Vec<Dot> = shown.iter().map(|(dot, ..)| *dot).collect();
                let expected: Vec<Dot> = expected().map(|known| known.dot).collect();
                Err(violation(names::SHOWS, at, format!("shows {dots:?} of key {key}, and should show {expected:?}")))
            }
        }
    }

    /// Checks that equal applied-sets have equal digests, across all nodes and times.
    pub(super) fn check_digest(&mut self, at: usize, digest: u128) -> Checked {
        match *self.digests.entry(self.nodes[at].staged).or_insert(digest) == digest {
            true => Ok(()),
            false => Err(violation(names::DIGESTS, at, "has another digest than was seen with the same applied")),
        }
    }

    /// Checks the final state after full replication: every node has every acknowledged write, unless its only copy was
    /// lost with a disk.
    pub(super) fn check_healed(&self) -> Checked {
        for (at, node) in self.nodes.iter().enumerate() {
            let missing = self.acked & !self.lost & !node.durable;
            if let Some((_, known)) = self.known().find(|(bit, _)| missing & bit != 0) {
                return Err(violation(names::ACKED, at, format!("has lost {}, which was acknowledged", known.dot)));
            }
            if node.durable != self.nodes[0].durable {
                return Err(violation(names::CONVERGES, at, "has not become equal with the first"));
            }
        }
        Ok(())
    }
}

pub(super) fn violation(invariant: &'static str, at: usize, what: impl std::fmt::Display) -> Violation {
    Violation::new(invariant, format!("node {} {what}", char::from(b'a' + at as u8)))
}

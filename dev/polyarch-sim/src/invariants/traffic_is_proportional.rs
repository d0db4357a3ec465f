//! Without faults, the bytes that a feed sends over a slow link stay in proportion to the write sets among them.
//!
//! A new subscription repeats what was in flight or in the causal delivery buffer. That is exempt once for each set of
//! origins while the subscriber keeps its links, because a node that looks for sources has to change its subscriptions.
//! Restarts and oscillation count.
//!
//! Source: a feed that is restarted before a group has crossed fills its link forever and delivers nothing.

use std::collections::BTreeSet;

use polyarch_crdt::{Dot, Origin};

use super::{Checked, Violation};

/// The invariant's name.
pub const NAME: &str = "traffic_is_proportional";

/// How many times the data may cross.
const CROSSINGS_MAX: u64 = 3;
/// Allows for a few more repetitions on a link that carries only a few write sets.
const SLACK_BYTES: u64 = 2_000;

/// The feed traffic in one direction of one link.
#[derive(Debug, Default)]
pub struct Traffic {
    write_sets: BTreeSet<Dot>,
    data_bytes: u64,
    sent_bytes: u64,
    /// The part of `sent_bytes` that belongs to the current subscription.
    subscription_bytes: u64,
    /// The subscriber's links and the origins, for each subscription so far.
    requested: BTreeSet<(Vec<u64>, BTreeSet<Origin>)>,
}

impl Traffic {
    /// Records a new subscription to these origins, by a node with these links.
    pub fn subscribe(&mut self, links: Vec<u64>, origins: BTreeSet<Origin>) {
        let replaced_bytes = std::mem::take(&mut self.subscription_bytes);
        if self.requested.insert((links, origins)) {
            self.sent_bytes -= replaced_bytes;
        }
    }

    /// Records a write set in a group whose transmission has begun. Each counts once.
    pub fn add_data(&mut self, dot: Dot, bytes: u64) {
        if self.write_sets.insert(dot) {
            self.data_bytes += bytes;
        }
    }

    /// Records bytes that a node has transmitted, and checks the total.
    pub fn check(&mut self, server_id: u32, link: u64, bytes: u64) -> Checked {
        self.sent_bytes += bytes;
        self.subscription_bytes += bytes;
        let Self { data_bytes, sent_bytes, .. } = *self;
        if sent_bytes <= CROSSINGS_MAX * data_bytes + SLACK_BYTES {
            return Ok(());
        }
        let what = format!("node {server_id} sent {sent_bytes} bytes on link {link} for {data_bytes} bytes of data");
        Err(Violation::new(NAME, what))
    }
}

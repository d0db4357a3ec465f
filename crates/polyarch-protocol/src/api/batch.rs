//! Batches: the form in which requests for certified Redis databases reach the leader.
//!
//! The client's node sends copies of a batch until one is answered. The leader runs some of its first requests in one step,
//! and responds with one *outcome* for each of those: an encoded `Result<Replies, Refusal>`.
//!
//! # Sessions
//!
//! A batch has a *session*, a *slot* and a number. Receipts are stored by session and slot, so the next batch of the
//! slot replaces them, and a copy with a lower number is rejected. A session's id begins with a time, and a node renews
//! the session every minute. The sweeper and the floor of idempotency keys therefore also delete these receipts and
//! reject late copies.
//!
//! Safety needs only the floor, so a session's time can be any time above it. If the leader rejects the session of a
//! batch that cannot have run, the node repeats the batch in a new session above the floor. A session that is ahead of
//! the clock lasts until the clock has passed it. (Rejected: registering each process through Raft, which needs a
//! second mechanism for the same purpose.)

use polyarch_model::api::redis::Commands;
use polyarch_model::codec;
use serde::{Deserialize, Serialize};

/// Identifies the keys that one connection watches. A later watch has a greater id, as far as clocks agree.
pub(crate) type WatchId = u128;

/// One copy of consecutive requests of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// `None` if running the requests twice does no harm.
    pub(crate) ticket: Option<Ticket>,
    /// Whether an earlier copy may have run, or may still run.
    pub(crate) is_repeat: bool,
    /// Each with the watch that it starts, extends or checks.
    #[serde(deserialize_with = "polyarch_model::api::redis::forms::batched_commands")]
    pub(crate) requests: Vec<(Commands, Option<WatchId>)>,
    /// Watches of any connection of the sender that the leader can discard.
    #[serde(deserialize_with = "codec::link_states")]
    pub(crate) ended_watches: Vec<WatchId>,
    /// The sender's server id, if the receipts must have the key events of the requests. It follows the forwarded request.
    #[serde(skip)]
    pub(crate) events_for: Option<u32>,
}

/// What all copies of a batch share. It names their receipts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ticket {
    /// Unique to the sender's process. Like a UUIDv7 it begins with a time, by which its receipts are swept.
    pub(crate) session: u128,
    /// The sender has one unanswered batch in a slot, whose receipts replace those of the previous one.
    pub(crate) slot: u32,
    /// Greater for each later batch.
    pub(crate) number: u64,
}

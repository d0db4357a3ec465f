//! The Raft group behind Polyarch's certified keyspaces.
//!
//! The replica certifies transactions and builds their write sets. This crate only makes those write sets durable on a
//! majority of the voters, in one order. Consensus comes from `openraft`. What is here are its adapters (log, state
//! machine and network) and the rule by which a voter that may have been restored from an old image rejoins.
//!
//! A node calls [`run`] once the cluster has a group, and exchanges the messages of [`polyarch_model::api::voter`] with it.
//!
//! **Architecture Invariant:** this crate reaches disks and peers only through its [`Host`], and draws all randomness
//! from [`VoterConfig::seed`]. On a paused single-threaded runtime it is deterministic.

mod contradiction;
mod error;
mod evidence;
mod format;
mod handover;
mod health;
mod inquiries;
mod instance;
mod journal;
mod leader;
mod log_store;
mod machine;
mod membership;
mod messages;
mod network;
mod parts;
mod peer;
mod pipeline;
mod purge;
#[cfg(test)]
mod released_formats;
mod restart;
mod sync_timer;
mod types;
mod voter;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use polyarch_crdt::Dot;
use polyarch_model::api::voter::{FromVoter, ToVoter};
use polyarch_store::files::Files;
use tokio::sync::mpsc;

pub use purge::copy_purged_log;

/// A voter's environment.
pub trait Host: Send + Sync + 'static {
    /// The directory of the Raft log.
    type Files: Files;

    /// Opens the directory of the Raft log. Returns `None` if it does not exist and is not to be created.
    ///
    /// # Errors
    /// If it cannot be opened or created.
    fn open_files(&self, create: bool) -> io::Result<Option<Self::Files>>;

    /// Runs disk I/O. Returns `None` if the process is stopping.
    fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Option<T>> + Send;

    /// Passes a message to the replica. Messages must keep their order.
    fn send(&self, group: Dot, message: FromVoter);

    /// Whether the replica is busy with one long task. The voter then votes, but does not stand for election.
    fn is_stalled(&self) -> bool {
        false
    }
}

/// Whom a voter that has a Raft log waits for after a start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RestartRule {
    /// A majority, unless a member has evidence of a restore. The default.
    Majority,
    /// All other voters.
    AllVoters,
    /// No other voter.
    TrustDisk,
}

/// A voter's settings.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct VoterConfig {
    /// This server.
    pub server_id: u32,
    /// A random number that is new for each process.
    pub seed: u64,
    /// The time between a leader's heartbeats, which must exceed the round-trip time between voters. An election starts
    /// after about 3 times this without a heartbeat. Default 500 ms.
    pub heartbeat: Duration,
    /// Whom the voter waits for after a restart.
    pub restart_rule: RestartRule,
    /// The Raft log is compacted to about this size when it has twice as much. Default 4 MiB.
    pub log_bytes: usize,
}

impl VoterConfig {
    /// The default of [`VoterConfig::heartbeat`], in milliseconds.
    pub const DEFAULT_HEARTBEAT_MS: u64 = 500;

    /// The default settings.
    pub fn new(server_id: u32, seed: u64) -> Self {
        Self {
            server_id,
            seed,
            heartbeat: Duration::from_millis(Self::DEFAULT_HEARTBEAT_MS),
            restart_rule: RestartRule::Majority,
            log_bytes: 4 << 20,
        }
    }

    /// How long a follower supports its leader without a heartbeat, and a leader leads without a majority's response.
    fn lease(&self) -> Duration {
        self.heartbeat * 13 / 5
    }
}

/// Runs a node's voter until `inbox` closes. Nothing is written to the Raft log after this returns.
pub async fn run<H: Host>(host: H, config: VoterConfig, inbox: mpsc::UnboundedReceiver<ToVoter>) {
    types::Runtime::scope(config.seed, voter::run(Arc::new(host), config, inbox)).await;
}

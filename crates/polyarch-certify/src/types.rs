//! The types with which `openraft` is instantiated.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EmptyNode;
use openraft::impls::leader_id_std;
use openraft::rt::deterministic_rng::DeterministicRng;
use openraft::type_config::alias::{EntryOf, LogIdOf, StoredMembershipOf, VoteOf};
use openraft_rt_tokio::TokioRuntime;
use polyarch_crdt::Dot;
use polyarch_model::api::voter::FromVoter;
use polyarch_model::cluster::certification::VoterSet;
use serde::{Deserialize, Serialize};

use crate::format;
use crate::machine::Machine;

pub(crate) type Runtime = DeterministicRng<TokioRuntime>;

openraft::declare_raft_types!(
    /// A node id is a server id. The response to an entry is whether it took effect. A term has one leader at most, on which
    /// the restart check relies.
    pub(crate) Types:
        D = Batch,
        R = bool,
        Node = EmptyNode,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = Runtime,
);

pub(crate) type Raft = openraft::Raft<Types, Machine>;
pub(crate) type Entry = EntryOf<Types>;
pub(crate) type LogId = LogIdOf<Types>;
pub(crate) type Vote = VoteOf<Types>;
pub(crate) type StoredMembership = StoredMembershipOf<Types>;

/// Passes a message to the replica.
pub(crate) type Outbox = Arc<dyn Fn(FromVoter) + Send + Sync>;

/// The content of a log entry: consecutive write sets of one leadership.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Batch {
    /// The write set that these must directly follow. They were certified against it, so in any other place they have no
    /// effect.
    pub(crate) after: Option<Dot>,
    pub(crate) write_sets: Vec<Bytes>,
}

impl Batch {
    pub(crate) fn bytes(&self) -> usize {
        self.write_sets.iter().map(Bytes::len).sum()
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} write sets after {:?}", self.write_sets.len(), self.after)
    }
}

/// Omits the values, which must not reach a log.
impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// What committed entries add up to. It is also the whole content of a Raft snapshot, because the replica has the data.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Summary {
    #[serde(with = "format")]
    pub(crate) log_id: Option<LogId>,
    #[serde(with = "format")]
    pub(crate) membership: StoredMembership,
    /// The last write set that took effect.
    pub(crate) last: Option<Dot>,
}

pub(crate) fn server_id(node_id: u64) -> u32 {
    u32::try_from(node_id).unwrap_or(u32::MAX)
}

pub(crate) fn voter_set(stored: &StoredMembership) -> VoterSet {
    let old = stored.membership().get_joint_config().first();
    let voters: BTreeSet<u32> = old.into_iter().flatten().copied().map(server_id).collect();
    let nodes: BTreeSet<u32> = stored.membership().nodes().map(|(id, _)| server_id(*id)).collect();
    let version = stored.log_id().map(|log_id| (log_id.leader_id.term, log_id.index));
    VoterSet { version, learners: &nodes - &voters, voters }
}

//! The members of an existing cluster that dial an empty node. Sites behind NAT are in nobody's `peers`, so only their
//! dials show that a cluster exists.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use polyarch_protocol::peer::ClusterId;

/// How long a site can take to dial again.
pub(super) const LISTENING: Duration = Duration::from_secs(6);
const LISTED_MAX: usize = 8;

/// The cluster of each member that has dialled.
#[derive(Debug, Clone, Default)]
pub(super) struct Callers(BTreeMap<u32, ClusterId>);

impl Callers {
    pub(super) fn note(&mut self, server_id: u32, cluster_id: ClusterId) {
        self.0.insert(server_id, cluster_id);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Their cluster, if all have the same.
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        let first = *self.0.values().next()?;
        self.0.values().all(|other| *other == first).then_some(first)
    }

    /// Why the node does not create a cluster, and what an operator can do.
    pub(super) fn advice(&self) -> Option<String> {
        let clusters: BTreeSet<String> = self.0.values().map(ClusterId::to_string).collect();
        let ids: Vec<String> = self.0.keys().take(LISTED_MAX).map(u32::to_string).collect();
        let members = ids.join(", ") + if self.0.len() > LISTED_MAX { " and more" } else { "" };
        match clusters.len() {
            0 => None,
            1 => Some(format!(
                "sites of an existing cluster dial this empty node (members {members}), so it creates no new cluster. \
                 Start a peer that has the data, or restore a backup. If all such copies are lost, run `polyarch start \
                 --from-sites` here, which loads the data from those sites"
            )),
            count => Some(format!(
                "sites of {count} different clusters dial this empty node (members {members}); stop those of the wrong \
                 cluster, and start this node again"
            )),
        }
    }
}

//! The settings with which a node creates its cluster: `[bootstrap]`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use polyarch_model::api::users::ANONYMOUS;
use polyarch_model::cluster::certification::VOTERS_MAX;
use polyarch_model::cluster::topology::Topology;
use polyarch_store::state::StateBackend;
use polyarch_transport::ClientName;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

/// `[bootstrap]`: how [`bootstrap`](crate::bootstrap) creates a cluster.
///
/// `polyarch start` initializes an empty data directory by this table: see
/// `docs/deployment/configuration.md#bootstrap`. All nodes can share the table.
///
/// The administrator and the topology are created together with the cluster, and the founder sets the voters once they
/// have joined. After that, these settings have no effect, so a restart never undoes `user password` or
/// `certify voters`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct BootstrapConfig {
    /// The server id of the only node that may create the cluster. Default: none, so every node joins.
    ///
    /// The founder creates the cluster only when every other address in `peers` responds as a different node that is
    /// empty too, and all `voters` are among those nodes. A founder that has lost its disk therefore rejoins, and waits
    /// if the members are down. In the founder's `peers`, write its own entry exactly as in `advertise`, or omit it.
    ///
    /// All nodes in the founder's `peers` must run `start` at the same time once. To create the cluster without some
    /// nodes, add those to `peers` later.
    ///
    /// If the founder loses its disk before it has set the voters, run `polyarch certify voters`. If the founder loses
    /// its disk before any node has received the data, empty all data directories.
    pub founder: Option<u32>,
    /// The server ids of the first voters. Default `[]`.
    pub voters: Vec<u32>,
    /// The first topology: `"mesh"`, `"ring"` or `"star"`. `polyarch topology set` changes it later. Default: `"mesh"`.
    #[serde(deserialize_with = "topology")]
    pub topology: Topology,
    /// The name of the first administrator, who has the role `admin`. Default `"admin"`.
    pub admin_user: String,
    /// The file whose only line is the password of the first administrator, with no spaces around it. Default: none, so
    /// no user is created.
    ///
    /// The file is read only when the cluster is created, and you can delete it afterwards. An invalid file therefore
    /// ends `start` only at that moment, and `config check` only warns about it.
    pub admin_password_file: Option<PathBuf>,
    /// The backend of a new data directory, also for `restore`, unless `storage.state_backend` is
    /// set. An existing directory keeps its backend. The image and the Debian unit set it to `"fjall"`. Default
    /// `"sled"`.
    ///
    /// It takes effect in [`NodeSettings::load`](crate::NodeSettings::load) and
    /// [`ConfigSource::load`](crate::ConfigSource::load).
    pub state_backend: StateBackend,
}

impl Default for BootstrapConfig {
    fn default() -> Self {
        Self {
            founder: None,
            voters: Vec::new(),
            topology: Topology::default(),
            admin_user: "admin".to_owned(),
            admin_password_file: None,
            state_backend: StateBackend::default(),
        }
    }
}

impl BootstrapConfig {
    /// The first setting with an invalid value, and a description of the problem.
    pub(super) fn problem(&self) -> Option<(&'static str, String)> {
        if self.founder == Some(0) {
            return Some(("bootstrap.founder", "is 0, but server ids start at 1".to_owned()));
        }
        let voters: BTreeSet<_> = self.voters.iter().collect();
        if voters.len() != self.voters.len() || voters.len() > VOTERS_MAX || voters.contains(&0) {
            return Some(("bootstrap.voters", format!("must be at most {VOTERS_MAX} different server ids")));
        }
        if self.admin_user.parse::<ClientName>().is_err() || self.admin_user == ANONYMOUS {
            let problem = format!("must be a user name: 1 to 63 characters of a-z0-9._-, and not `{ANONYMOUS}`");
            return Some(("bootstrap.admin_user", problem));
        }
        let backend = self.state_backend;
        if !backend.is_built() {
            return Some(("bootstrap.state_backend", format!("is \"{backend}\", which this binary does not include")));
        }
        None
    }
}

/// A new cluster has one member, so its topology can name no other.
fn topology<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Topology, D::Error> {
    match String::deserialize(deserializer)?.as_str() {
        "mesh" => Ok(Topology::Mesh),
        "ring" => Ok(Topology::Ring),
        "star" => Ok(Topology::Star { hubs: Vec::new() }),
        _ => Err(D::Error::custom("`bootstrap.topology` takes \"mesh\", \"ring\" or \"star\"")),
    }
}

//! The file that names the owner of a data directory.

use std::path::Path;

use polyarch_model::cluster::level::Level;
use polyarch_model::text::one_line;
use polyarch_protocol::peer::ClusterId;
use polyarch_store::files::{Directory, Files};
use serde::{Deserialize, Serialize};

use crate::error::StartError;

pub(crate) const IDENTITY_FILE: &str = "identity.toml";
/// The format of a directory that all releases can open.
const FIRST_FORMAT: u32 = 1;
/// The format of a directory whose cluster has finished its upgrade to this release.
const NEWEST_FORMAT: u32 = Level::NEWEST.data_format();

/// `identity.toml`: the node that owns a data directory. Written when the directory is initialized or restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeIdentity {
    /// Version of the directory's layout.
    pub format: u32,
    /// The cluster's name, as in its certificates.
    pub cluster: String,
    /// The cluster's id: 32 hexadecimal digits, generated at its initialization.
    pub cluster_id: String,
    /// This node's server id, as in its certificate.
    pub server_id: u32,
}

impl NodeIdentity {
    /// Reads the identity of a data directory; `None` when it has none yet.
    ///
    /// # Errors
    /// When the file exists and is invalid.
    pub fn read(directory: &Path) -> Result<Option<Self>, StartError> {
        let path = directory.join(IDENTITY_FILE);
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(StartError::Identity { path, problem: error.to_string() }),
        };
        Self::parse(&text).map(Some).map_err(|problem| StartError::Identity { path, problem })
    }

    /// Reads the text of the file.
    ///
    /// # Errors
    /// A description of the problem, if the text is invalid.
    pub fn parse(text: &str) -> Result<Self, String> {
        match toml::from_str::<Self>(text) {
            Ok(identity) if identity.format > NEWEST_FORMAT => Err(format!(
                "it has format version {}, but this binary supports up to version {NEWEST_FORMAT}",
                identity.format
            )),
            Ok(identity) if identity.format >= FIRST_FORMAT && identity.parsed_cluster_id().is_some() => Ok(identity),
            Ok(_) => Err("it contains invalid values".to_owned()),
            Err(error) => Err(one_line(error.message())),
        }
    }

    /// The cluster's id.
    pub fn parsed_cluster_id(&self) -> Option<ClusterId> {
        u128::from_str_radix(&self.cluster_id, 16).ok().map(ClusterId)
    }

    pub(crate) fn write(&self, directory: &Path) -> Result<(), StartError> {
        self.write_as(IDENTITY_FILE, directory)
    }

    pub(crate) fn write_as(&self, file: &str, directory: &Path) -> Result<(), StartError> {
        let problem = |problem: String| StartError::Identity { path: directory.join(file), problem };
        let text = toml::to_string(self).map_err(|error| problem(error.to_string()))?;
        let text = format!("# Identifies the node that owns this directory. Do not change or copy this file.\n{text}");
        let files = Directory::open(directory).map_err(|error| problem(error.to_string()))?;
        files.write_atomically(file, text.as_bytes()).map_err(|error| problem(error.to_string()))
    }
}

pub(crate) fn identity(cluster: String, cluster_id: ClusterId, server_id: u32) -> NodeIdentity {
    NodeIdentity { format: FIRST_FORMAT, cluster, cluster_id: cluster_id.to_string(), server_id }
}

//! The certificates, node configurations and client profiles of a cluster on this machine.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use polyarch_transport::certs::{CertificateOptions, create_ca, issue};
use polyarch_transport::{ClientName, ClusterName, Identity};
use serde::Serialize;

use crate::failure::Failure;

/// The default directory of `polyarch dev`, relative to the working directory.
pub(crate) const DEV_DIRECTORY: &str = "polyarch-dev";

/// The default name of a local cluster.
pub(crate) const CLUSTER_NAME: &str = "dev";

/// The clients: one with the role `admin`, one with the role `write`.
const CLIENTS: [&str; 2] = ["admin", "app"];
/// A node without a link dials all its peers together.
const PEERS_MAX: usize = 8;
/// A profile can list no more.
const PROFILE_NODES_MAX: usize = 64;

/// The layout of a local cluster: its directory, name, size and ports.
#[derive(Debug, Clone)]
pub(crate) struct ClusterFiles {
    pub(crate) directory: PathBuf,
    pub(crate) cluster: ClusterName,
    pub(crate) nodes: u32,
    /// The UDP port of node 1. The other nodes use the following ports.
    pub(crate) base_port: u16,
}

/// What `--json` prints about [`ClusterFiles`].
#[derive(Serialize)]
pub(crate) struct FilesObject {
    directory: String,
    profile: String,
    base_port: u16,
}

/// The profile of the client `admin` in a local cluster's directory.
pub(crate) fn profile_path(directory: &Path) -> PathBuf {
    directory.join("client.toml")
}

impl ClusterFiles {
    /// A layout with the default cluster name.
    pub(crate) fn new(directory: &Path, nodes: u32, base_port: u16) -> Self {
        let cluster = CLUSTER_NAME.parse().expect("the name is well formed");
        Self { directory: directory.to_owned(), cluster, nodes, base_port }
    }

    /// Writes all files. Without `options.overwrite`, nothing is written if the directory holds a cluster's files.
    pub(crate) fn write(&self, options: &CertificateOptions) -> Result<(), Failure> {
        let settings = self.settings();
        if let Some((path, _)) = settings.iter().find(|(path, _)| !options.overwrite && path.exists()) {
            let message = format!("{} already exists and was not changed", path.display());
            return Err(Failure::usage(message).hint("--overwrite replaces it, or choose another directory with --dir"));
        }
        self.write_certificates(options)?;
        settings.iter().try_for_each(|(path, text)| fs::write(path, text).map_err(|error| Failure::file(path, &error)))
    }

    pub(crate) fn object(&self) -> FilesObject {
        let profile = absolute(&profile_path(&self.directory));
        FilesObject { directory: absolute(&self.directory), profile, base_port: self.base_port }
    }

    /// The configuration file of a node.
    pub(crate) fn config(&self, server_id: u32) -> PathBuf {
        self.directory.join(format!("node-{server_id}.toml"))
    }

    /// The log file of a node.
    pub(crate) fn log(&self, server_id: u32) -> PathBuf {
        self.directory.join(format!("node-{server_id}.log"))
    }

    /// The data directory of a node.
    pub(crate) fn data(&self, server_id: u32) -> PathBuf {
        self.directory.join(data_dir(server_id))
    }

    /// The UDP address of a node.
    pub(crate) fn address(&self, server_id: u32) -> SocketAddr {
        let offset = u16::try_from(server_id - 1).expect("a local cluster has few nodes");
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.base_port + offset))
    }

    fn write_certificates(&self, options: &CertificateOptions) -> Result<(), Failure> {
        let cluster = &self.cluster;
        create_ca(&self.directory, cluster, options)?;
        let nodes = (1..=self.nodes).map(|server_id| Identity::Node { cluster: cluster.clone(), server_id });
        let clients = CLIENTS.map(|name| {
            let name: ClientName = name.parse().expect("both names are well formed");
            Identity::Client { cluster: cluster.clone(), name }
        });
        for identity in nodes.chain(clients) {
            issue(&self.directory, &identity, options)?;
        }
        Ok(())
    }

    /// The paths and contents of the configurations and profiles.
    fn settings(&self) -> Vec<(PathBuf, String)> {
        let nodes = (1..=self.nodes).map(|id| (self.config(id), self.node_config(id)));
        let path = |client| match client {
            "admin" => profile_path(&self.directory),
            other => self.directory.join(format!("client-{other}.toml")),
        };
        nodes.chain(CLIENTS.map(|name| (path(name), self.profile(name)))).collect()
    }

    fn node_config(&self, server_id: u32) -> String {
        // The founder has peers too, so that it creates no second cluster after the loss of its disk.
        let peers = self.addresses((1..=self.nodes).filter(|id| *id != server_id).take(PEERS_MAX));
        format!(
            "# Node {server_id} of a cluster on one machine. Paths are relative to this file.\n\
             data_dir = \"{}\"\n\
             listen = \"{}\"\n\
             peers = {peers}\n\
             ca = \"ca.pem\"\n\
             cert = \"node-{server_id}.pem\"\n\
             key = \"node-{server_id}.key\"\n\
             \n\
             [bootstrap]\n\
             founder = 1\n\
             \n\
             [roles]\n\
             admin = [\"admin\"]\n\
             write = [\"app\"]\n",
            data_dir(server_id),
            self.address(server_id),
        )
    }

    fn profile(&self, client: &str) -> String {
        format!(
            "# The client `{client}` of a cluster on one machine. Paths are relative to this file.\n\
             nodes = {}\n\
             ca = \"ca.pem\"\n\
             cert = \"client-{client}.pem\"\n\
             key = \"client-{client}.key\"\n",
            self.addresses((1..=self.nodes).take(PROFILE_NODES_MAX)),
        )
    }

    fn addresses(&self, server_ids: impl Iterator<Item = u32>) -> String {
        let quoted: Vec<String> = server_ids.map(|id| format!("\"{}\"", self.address(id))).collect();
        format!("[{}]", quoted.join(", "))
    }
}

/// Rejects a directory whose path JSON cannot represent.
pub(crate) fn check_json_path(directory: &Path) -> Result<(), Failure> {
    if std::path::absolute(directory).is_ok_and(|path| path.to_str().is_none()) {
        let failure = Failure::usage("--json cannot print the directory, because its path is not UTF-8");
        return Err(failure.hint("choose another one with --dir"));
    }
    Ok(())
}

/// A path for a reader in another working directory.
pub(crate) fn absolute(path: &Path) -> String {
    std::path::absolute(path).as_deref().unwrap_or(path).display().to_string()
}

fn data_dir(server_id: u32) -> String {
    format!("data/node-{server_id}")
}

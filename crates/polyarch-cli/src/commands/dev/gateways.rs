//! The Redis and HTTP gateways of a `polyarch dev` cluster.

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, SocketAddr, TcpListener};

use polyarch_node::{Gateway, NodeSettings};

use super::databases::Databases;
use crate::failure::Failure;
use crate::local_cluster::files::ClusterFiles;
use crate::terminal::note;

/// The pages that may call the API: those of development servers on this machine.
const LOCAL_ORIGINS: &str = r#"["http://localhost:*", "https://localhost:*", "http://127.0.0.1:*", "http://[::1]:*"]"#;

/// Adds the gateways to each node configuration that has no table for them, including those of older releases. A
/// table `[http]` without `allowed_origins` gets the local ones.
///
/// The TCP ports follow the base port: one for each node for Redis, then one for each node for HTTP. A gateway whose
/// port is taken is skipped, unless the gateways are required: its node then fails to start.
pub(super) fn enable(files: &ClusterFiles, are_required: bool) -> Result<(), Failure> {
    for server_id in 1..=files.nodes {
        let path = files.config(server_id);
        let old = fs::read_to_string(&path).unwrap_or_default();
        // The node reports a missing or invalid file when it starts.
        let Some(tables) = old.parse::<toml::Table>().ok().filter(|tables| !tables.is_empty()) else { continue };
        let mut new = old.clone();
        for (index, name) in (0..).zip(Gateway::ALL.iter().map(|gateway| gateway.as_str())) {
            let address = files.address(1 + index * files.nodes + server_id);
            if !tables.contains_key(name) && (are_required || is_free(address, name, server_id)) {
                new += &format!("\n[{name}]\nlisten = \"{address}\"\nanonymous_role = \"write\"\n");
            }
        }
        if tables.get("http").is_none_or(|http| http.get("allowed_origins").is_none()) {
            new = new.replacen("\n[http]\n", &format!("\n[http]\nallowed_origins = {LOCAL_ORIGINS}\n"), 1);
        }
        if new != old {
            let temporary = path.with_extension("toml.new");
            let replaced = fs::write(&temporary, new).and_then(|()| fs::rename(&temporary, &path));
            replaced.map_err(|error| Failure::file(&path, &error))?;
        }
    }
    Ok(())
}

fn is_free(address: SocketAddr, gateway: &str, server_id: u32) -> bool {
    let skipped =
        |error: &_| note(&format!("node {server_id} runs without [{gateway}]: cannot listen on {address}: {error}"));
    TcpListener::bind(address).inspect_err(skipped).is_ok()
}

/// The URLs of the nodes' gateways, as configured, by server id.
pub(super) struct Urls {
    pub(super) redis: BTreeMap<u32, String>,
    pub(super) http: BTreeMap<u32, String>,
}

impl Urls {
    pub(super) fn of(files: &ClusterFiles, listen: Option<IpAddr>) -> Result<Self, Failure> {
        // A wildcard address includes the configured one.
        let ip = listen.filter(|ip| !ip.is_unspecified());
        let moved = |address: SocketAddr| SocketAddr::new(ip.unwrap_or(address.ip()), address.port());
        let nodes: Vec<_> =
            (1..=files.nodes).map(|id| NodeSettings::load(&files.config(id))).collect::<Result<_, _>>()?;
        let urls = |gateway: Gateway| {
            let configs = (1..).zip(nodes.iter().map(|node| gateway.config(node)));
            let scheme = |tls| format!("{}{}", gateway.as_str(), if tls { "s" } else { "" });
            configs
                .filter_map(|(id, config)| Some((id, format!("{}://{}", scheme(config.tls), moved(config.listen?)))))
                .collect()
        };
        Ok(Self { redis: urls(Gateway::Redis), http: urls(Gateway::Http) })
    }

    /// One line for each gateway.
    pub(super) fn summary(&self) -> impl Iterator<Item = String> {
        let enabled =
            [("redis", &self.redis), ("console", &self.http)].into_iter().filter(|(_, urls)| !urls.is_empty());
        enabled.map(|(name, urls)| format!("  {name:9}  {}", Vec::from_iter(urls.values().cloned()).join("  ")))
    }

    /// One line for each certified database.
    pub(super) fn of_certified(&self, databases: &Databases) -> impl Iterator<Item = String> {
        let urls = databases
            .0
            .iter()
            .filter_map(|database| Some(format!("{}/{}", self.redis.values().next()?, database.index())));
        urls.map(|url| format!("  certified  {url}  (for locks and queues, at any node)"))
    }

    /// Commands to try, and how to log in to the console.
    pub(super) fn examples(&self, program: &str) -> String {
        let redis = self.redis.values().next().map(|url| format!("  redis-cli -u {url} incr visits\n"));
        let http = self.http.values().next().map(|url| {
            format!(
                "  curl {url}/v1/keyspaces/lww/keys/hello

The console is at {url}. To log in as an administrator, create a user:

  {program} user add me --role admin
  {program} user password me
"
            )
        });
        redis.into_iter().chain(http).collect()
    }
}

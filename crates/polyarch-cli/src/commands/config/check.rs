//! `polyarch config check`: find the mistakes in a node's files without starting it.

use std::net::{ToSocketAddrs, UdpSocket};
use std::path::PathBuf;

use clap::Args;
use polyarch_client::ClientName;
use polyarch_node::{Checked, Gateway, NodeSettings, Roles};

use crate::failure::Failure;
use crate::json::certificates::CheckedObject;
use crate::node_config::ConfigArguments;
use crate::terminal::Output;

/// Check a node's configuration, its certificates and the identity of its data directory
#[derive(Debug, Args)]
#[command(after_help = "\
Changes nothing, contacts no member, and works while the node runs. Run it as the node's user, so that it finds files \
that the node cannot read. An error has exit status 2. Warnings do not affect the exit status.

With --json: {\"cluster\", \"server_id\", \"initialized\", \"warnings\": [TEXT..]}

Example:
  sudo -u polyarch polyarch config check /etc/polyarch/node.toml")]
pub(crate) struct Check {
    /// The node's configuration file (TOML). POLYARCH_ environment variables override it, and can replace it
    file: Option<PathBuf>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Check {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let config = ConfigArguments { file: self.file.clone() };
        let mut unknown = Vec::new();
        let settings = config.load_with(|warning| unknown.push(warning))?;
        let Checked { credentials, identity, mut warnings, .. } = polyarch_node::check(&settings)?;
        warnings.extend(unknown);
        warnings.extend(address_warnings(&settings));
        warnings.extend(anonymous_warnings(&settings));
        warnings.extend(role_warnings(&settings.config.roles));
        let (holder, initialized, mut output) = (credentials.identity(), identity.is_some(), Output::stdout());
        if self.json {
            let (cluster, server_id) = (holder.cluster().as_str(), holder.server_id());
            output.json(&CheckedObject { cluster, server_id, initialized, warnings: &warnings })?;
            return output.flush();
        }
        warnings.iter().try_for_each(|warning| output.line(format_args!("warning: {warning}")))?;
        let state = if initialized { "initialized" } else { "not initialized yet" };
        let (file, directory) = (config.name(), settings.config.data_dir.display());
        output.line(format_args!("{file} is valid for {holder}; {directory} is {state}"))?;
        output.flush()
    }
}

/// These are not errors, because an address or a name may exist by the time that the node starts.
fn address_warnings(settings: &NodeSettings) -> Vec<String> {
    let (config, mut warnings) = (&settings.config, Vec::new());
    for (key, address) in [
        ("listen", Some(config.listen)),
        ("metrics.listen", config.metrics.listen),
        ("redis.listen", settings.redis.listen),
        ("http.listen", settings.http.listen),
    ] {
        let Some(mut address) = address else { continue };
        // The running node may have the port.
        address.set_port(0);
        if let Err(error) = UdpSocket::bind(address) {
            warnings.push(format!("`{key}`: this machine cannot listen on {}: {error}", address.ip()));
        }
    }
    for (key, addresses) in [("advertise", &config.advertised()), ("peers", &config.peers)] {
        let unresolved = addresses.iter().filter_map(|address| Some((address, address.to_socket_addrs().err()?)));
        warnings.extend(unresolved.map(|(address, error)| format!("`{key}`: cannot resolve {address:?}: {error}")));
    }
    warnings
}

fn anonymous_warnings(settings: &NodeSettings) -> impl Iterator<Item = String> {
    Gateway::ALL.iter().filter_map(|gateway| {
        let (name, config) = (gateway.as_str(), gateway.config(settings));
        let role = config.anonymous_role.filter(|_| config.is_exposed())?.as_str();
        Some(format!("`{name}.anonymous_role`: every host that can reach the gateway may {role} all keyspaces"))
    })
}

fn role_warnings(roles: &Roles) -> Vec<String> {
    let names = [&roles.admin, &roles.write, &roles.read].into_iter().flatten();
    let invalid = names.filter(|name| *name != "*" && name.parse::<ClientName>().is_err());
    invalid.map(|name| format!("`roles`: {name:?} matches no client, because it is not a valid client name")).collect()
}

//! `polyarch certs cluster`: issue every certificate and secret that a cluster needs.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use polyarch_client::NodeAddress;
use polyarch_transport::certs::{
    CertificateFiles, CertificateOptions, create_ca, create_password, issue_gateway, issue_holder,
};
use polyarch_transport::{
    ClientName, ClusterName, Credentials, Host, Identity, PlacementName, PlacementPattern, describe_all,
};
use toml::Value;

use super::list::List;
use super::{cluster_of, placements_in, written};
use crate::failure::Failure;
use crate::local_cluster::files::profile_path;
use crate::terminal::{Output, note};

const ADMIN: &str = "admin";
const PASSWORD_FILE: &str = "admin-password";
const HOSTS_DEFAULT: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Issue all certificates of a cluster, and a password for its first administrator
#[derive(Debug, Args)]
#[command(after_help = "\
Writes these files into one directory, and prints their paths:
  ca.pem, ca.key                  the CA; do not copy ca.key to the nodes
  node-ID.pem, node-ID.key        one pair for each node
  gateway.pem, gateway.key        for the Redis and HTTP gateways of all nodes
  client-NAME.pem, .key           for the client `admin` and each --client
  admin-password                  a random password for `bootstrap.admin_password_file`
  client.toml                     with --address: the profile of the client `admin`

Existing files are kept, so repeat the command to add nodes, clients or a region. --placement lists the placements that \
the new nodes may hold. If there is no new node and an existing certificate lacks one, the command fails.

Examples:
  polyarch certs cluster --cluster orders --host db.example.com,10.0.0.1
  polyarch certs cluster --cluster orders --first-server-id 101 --placement eu")]
pub(crate) struct Cluster {
    /// Cluster name: letters a-z, digits and `-`
    #[arg(long, value_name = "NAME")]
    cluster: ClusterName,
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    nodes: u32,
    /// Server id of the first node; the others have the following ids
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=4_000_000_000))]
    first_server_id: u32,
    /// Host names, wildcards and IP addresses by which clients reach the gateways, separated by commas [default:
    /// localhost,127.0.0.1,::1]
    #[arg(long = "host", value_name = "HOST")]
    hosts: Vec<List<Host>>,
    /// Names of further clients, separated by commas
    #[arg(long = "client", value_name = "NAME")]
    clients: Vec<List<ClientName>>,
    /// Addresses of the nodes for the profile client.toml, separated by commas
    #[arg(long = "address", value_name = "HOST:PORT")]
    addresses: Vec<List<NodeAddress>>,
    /// Directory of the CA and its certificates
    #[arg(long, default_value = "certs")]
    dir: PathBuf,
    /// Validity in days of all certificates but the CA's [default: 825]
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = clap::value_parser!(u32).range(1..))]
    days: Option<u32>,
}

impl Cluster {
    pub(super) fn run(&self, placements: &[PlacementPattern]) -> Result<(), Failure> {
        let authority = CertificateFiles::of_authority(&self.dir);
        let gateway = CertificateFiles::of_gateway(&self.dir, None);
        self.check_existing(&authority, &gateway)?;
        self.check_placements(placements)?;
        if !authority.certificate.exists() {
            written(&create_ca(&self.dir, &self.cluster, &CertificateOptions::default())?)?;
        }
        super::note_early_end(&self.dir, self.days);
        let options = CertificateOptions { validity_days: self.days, ..CertificateOptions::default() };
        for identity in self.identities() {
            if !CertificateFiles::of(&self.dir, &identity).certificate.exists() {
                let placements = if identity.is_node() { placements } else { &[] };
                written(&issue_holder(&self.dir, &identity, placements, &options)?)?;
            }
        }
        if !gateway.certificate.exists() {
            let defaults = HOSTS_DEFAULT.map(|host| host.parse().expect("the hosts are well formed"));
            let hosts = if self.hosts.is_empty() { defaults.to_vec() } else { List::join(&self.hosts) };
            written(&issue_gateway(&self.dir, None, &hosts, &options)?)?;
        }
        let password = self.dir.join(PASSWORD_FILE);
        if !password.exists() {
            create_password(&password)?;
            print(&password)?;
        }
        self.write_profile()?;
        note(&format!(
            "{} has all files of the cluster. Back up ca.key, and do not copy it to the nodes",
            self.dir.display()
        ));
        Ok(())
    }

    /// Checks that the files that are kept fit the request, before anything is written.
    fn check_existing(&self, authority: &CertificateFiles, gateway: &CertificateFiles) -> Result<(), Failure> {
        let members = self.identities().map(|identity| CertificateFiles::of(&self.dir, &identity));
        let members: Vec<_> = members.filter(|files| files.certificate.exists()).collect();
        if authority.certificate.exists() || !members.is_empty() || gateway.certificate.exists() {
            let found = cluster_of(&self.dir).map_err(|failure| failure.hint("restore it, or use another --dir"))?;
            if found != self.cluster {
                let message = format!("{} is the CA of cluster {found}", authority.certificate.display());
                return Err(Failure::usage(message).hint("give each cluster a directory of its own with --dir"));
            }
        }
        // The key of a node may have been moved to its machine.
        for files in members.iter().filter(|files| files.key.exists()) {
            let loaded = Credentials::load(&authority.certificate, &files.certificate, &files.key);
            loaded
                .map_err(|error| Failure::from(error).hint("remove the certificate and its key to issue new ones"))?;
        }
        if gateway.certificate.exists() {
            let covered = describe_all(&gateway.certificate)?.swap_remove(0).hosts;
            let hosts = List::join(&self.hosts);
            if let Some(host) = hosts.iter().find(|host| !covered.iter().any(|own| own.covers(host))) {
                return Err(Failure::usage(format_args!("{} is not valid for {host}", gateway.certificate.display()))
                    .hint("replace it with `polyarch certs gateway --overwrite --host HOSTS`"));
            }
        }
        Ok(())
    }

    /// `--placement` changes no existing certificate. That is an error unless the option applies to a new node.
    fn check_placements(&self, placements: &[PlacementPattern]) -> Result<(), Failure> {
        if placements.is_empty() {
            return Ok(());
        }
        let nodes = self.identities().filter(Identity::is_node);
        let files: Vec<PathBuf> = nodes.map(|node| CertificateFiles::of(&self.dir, &node).certificate).collect();
        let has_new_node = files.iter().any(|file| !file.exists());
        for file in files.iter().filter(|file| file.exists()) {
            let permitted = placements_in(file)?;
            let Some(missing) = placements.iter().find(|pattern| !includes(&permitted, pattern)) else { continue };
            let message = format!("{} exists and does not permit placement `{missing}`", file.display());
            if !has_new_node {
                return Err(Failure::usage(format_args!("{message}; nothing was changed"))
                    .hint("replace it with `polyarch certs node --overwrite --server-id ID --placement NAMES`"));
            }
            note(&message);
        }
        Ok(())
    }

    fn identities(&self) -> impl Iterator<Item = Identity> {
        let server_ids = self.first_server_id..self.first_server_id + self.nodes;
        let nodes = server_ids.map(|server_id| Identity::Node { cluster: self.cluster.clone(), server_id });
        let names = std::iter::once(ADMIN.parse().expect("the name is well formed")).chain(List::join(&self.clients));
        nodes.chain(names.map(|name| Identity::Client { cluster: self.cluster.clone(), name }))
    }

    fn write_profile(&self) -> Result<(), Failure> {
        if self.addresses.is_empty() {
            return Ok(());
        }
        let path = profile_path(&self.dir);
        let addresses = List::join(&self.addresses);
        let nodes = Value::from(addresses.iter().map(NodeAddress::as_str).collect::<Vec<_>>());
        let text =
            format!("nodes = {nodes}\nca = \"ca.pem\"\ncert = \"client-{ADMIN}.pem\"\nkey = \"client-{ADMIN}.key\"\n");
        if !path.exists() {
            fs::write(&path, text).map_err(|error| Failure::file(&path, &error))?;
            return print(&path);
        }
        if fs::read_to_string(&path).is_ok_and(|kept| kept != text) {
            note(&format!("{} exists and was kept; edit its `nodes` to change the addresses", path.display()));
        }
        Ok(())
    }
}

/// Whether a certificate with the `permitted` patterns has this pattern, or permits this name.
fn includes(permitted: &[PlacementPattern], pattern: &PlacementPattern) -> bool {
    let name = pattern.to_string().parse::<PlacementName>();
    permitted.contains(pattern) || name.is_ok_and(|name| permitted.iter().any(|own| own.matches(&name)))
}

fn print(path: &Path) -> Result<(), Failure> {
    let mut output = Output::stdout();
    output.line(path.display())?;
    output.flush()
}

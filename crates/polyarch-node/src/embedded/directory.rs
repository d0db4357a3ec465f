//! The files of an embedded node: `node.toml`, `client.toml`, `certs/` and `data/`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use polyarch_client::Profile;
use polyarch_store::files::{Directory, Files, is_system_entry};
use polyarch_store::{DirectoryLock, OpenError};
use polyarch_transport::certs::{CertificateOptions, create_ca, issue};
use polyarch_transport::{ClusterName, Identity};
use toml::de::DeTable;

use super::invitation::{Founding, Relation};
use super::{Invitation, setup_error};
use crate::config::NodeConfig;
use crate::config::settings::{self, NodeSettings};
use crate::directory::identity::NodeIdentity;
use crate::error::StartError;

pub(super) const PROFILE: &str = "client.toml";
const PROFILE_HEADER: &str = "# The node updates this file at each start, unless you remove this line.\n";
pub(super) const CONFIG: &str = "node.toml";
const CERTS: &str = "certs";
const DATA: &str = "data";
/// The random number with which this machine claims its invitation.
const CLAIM: &str = "claim";
/// The mark of the last invitation that it has used.
const REDEEMED: &str = "redeemed";
/// One of these exists until the data is initialized. Otherwise missing data is an error, not a new cluster.
const CREATING: &str = "creating";
const JOINING: &str = "joining";

/// A locked directory.
pub(super) struct NodeDirectory {
    path: PathBuf,
    pub(super) lock: DirectoryLock,
}

impl NodeDirectory {
    /// Creates the directory if it is missing. An existing one must be empty, or that of a node.
    pub(super) fn lock(path: &Path, is_joining: bool) -> Result<Self, StartError> {
        let failed = |error| file_error(path, &error);
        // The application may change its working directory later.
        let absolute = std::path::absolute(path).map_err(failed)?;
        let files = create_with_parents(&absolute).map_err(failed)?;
        let is_known = || path.join(CONFIG).exists() || marker(path).is_some();
        let is_ignored = |entry: fs::DirEntry| is_system_entry(&entry) || entry.file_name() == "LOCK";
        if !fs::read_dir(path).map_err(failed)?.all(|entry| entry.is_ok_and(is_ignored)) && !is_known() {
            return Err(StartError::NotVacant { directory: absolute, holds: format!("other files, and no {CONFIG}") });
        }
        let lock = DirectoryLock::acquire(path).map_err(OpenError::Locked)?;
        if !is_known() {
            files
                .create(if is_joining { JOINING } else { CREATING })
                .and_then(|_| files.sync_directory())
                .map_err(failed)?;
        }
        Ok(Self { path: absolute, lock })
    }

    /// Whether no node has run here. Its files may then be replaced.
    pub(super) fn is_new(&self) -> Result<bool, StartError> {
        Ok(marker(&self.path).is_some() && NodeIdentity::read(&self.path.join(DATA))?.is_none())
    }

    pub(super) fn mark_created(&self) -> Result<(), StartError> {
        let Some(marker) = marker(&self.path) else { return Ok(()) };
        let removed = Directory::open(&self.path).and_then(|files| files.remove(marker).and(files.sync_directory()));
        removed.map_err(|error| file_error(&self.path, &error))
    }

    /// Writes the configuration, and the certificates of a new cluster.
    pub(super) fn create(
        &self,
        listen: SocketAddr,
        advertise: &[String],
        invitation: Option<&Invitation>,
    ) -> Result<(), StartError> {
        let certs = self.path.join(CERTS);
        let server_id = invitation.map_or(1, Invitation::server_id);
        match invitation {
            Some(_) => {}
            None if marker(&self.path) == Some(JOINING) => {
                return Err(setup_error("this node has not joined its cluster yet; call `Node::join` again"));
            }
            None => create_certificates(&certs)?,
        }
        let peers = toml::Value::from(invitation.map_or(Vec::new(), |invitation| invitation.0.peers.clone()));
        let advertise = toml::Value::from(advertise.to_vec());
        let name = invitation.and_then(|invitation| invitation.0.sealed.as_ref()?.name.clone());
        let name = name.map(|name| format!("name = {}\n", toml::Value::from(name))).unwrap_or_default();
        let config = format!(
            "# The settings of this node. Paths are relative to this file.\n\
             {name}data_dir = \"{DATA}\"\n\
             listen = \"{listen}\"\n\
             advertise = {advertise}\n\
             peers = {peers}\n\
             ca = \"{CERTS}/ca.pem\"\n\
             cert = \"{CERTS}/node-{server_id}.pem\"\n\
             key = \"{CERTS}/node-{server_id}.key\"\n"
        );
        let founding = invitation.and_then(|invitation| invitation.0.founding.as_ref());
        write(&self.path, CONFIG, &(config + &founding.map(bootstrap_table).unwrap_or_default()))
    }

    /// Obtains the invited member's keys and stores them, unless an interrupted call has done so.
    pub(super) async fn redeem(&self, invitation: &Invitation) -> Result<(), StartError> {
        let certs = self.path.join(CERTS);
        let stem = format!("node-{}", invitation.server_id());
        if self.has_redeemed(invitation) {
            return Ok(());
        }
        let claim = fs::read_to_string(certs.join(CLAIM)).ok().and_then(|text| text.parse().ok());
        let claim: u128 = claim.unwrap_or_else(crate::random::random_u128);
        write(&certs, CLAIM, &claim.to_string())?;
        let keys = invitation.redeem(claim.to_be_bytes()).await?;
        write(&certs, "ca.pem", &invitation.0.ca)?;
        for (stem, [cert, key]) in keys.gateway.map(|pair| ("gateway", pair)).into_iter().chain([(&*stem, keys.node)]) {
            write(&certs, &format!("{stem}.key"), &key)?;
            write(&certs, &format!("{stem}.pem"), &cert)?;
        }
        write(&certs, REDEEMED, &invitation.mark())
    }

    fn has_redeemed(&self, invitation: &Invitation) -> bool {
        fs::read_to_string(self.path.join(CERTS).join(REDEEMED)).is_ok_and(|mark| mark == invitation.mark())
    }

    /// How this node is related to an invitation. Its certificates may have changed since it has used one.
    pub(super) fn relation_to(&self, invitation: &Invitation, config: &NodeConfig) -> Result<Relation, StartError> {
        if self.has_redeemed(invitation) { Ok(Relation::Invited) } else { invitation.relation(config) }
    }

    /// The error for an invitation of another node, which would start here and never replicate.
    pub(super) fn not_invited(&self) -> StartError {
        let holds = "another node than the invited one, which may have writes that no other member has".to_owned();
        StartError::NotVacant { directory: self.path.clone(), holds }
    }

    /// Takes the key of a later invitation for the same member, and keeps the data. A site starts even if that fails.
    pub(super) async fn redeem_again(&self, invitation: &Invitation) {
        let certs = self.path.join(CERTS);
        let is_own = invitation.0.sealed.is_some()
            && certs.join(format!("node-{}.pem", invitation.server_id())).exists()
            && fs::read_to_string(certs.join("ca.pem")).is_ok_and(|ca| ca == invitation.0.ca);
        if is_own && let Err(error) = self.redeem(invitation).await {
            tracing::warn!("this node keeps the key of another invitation, and tries again at its next start: {error}");
        }
    }

    /// Adds the HTTP API to the configuration: with TLS for the network if it has a certificate, and else for this host.
    pub(super) fn add_http(&self, port: u16) -> Result<(), StartError> {
        let http = if self.path.join(CERTS).join("gateway.pem").exists() {
            format!(
                "listen = \"0.0.0.0:{port}\"\ntls = true\ncert = \"{CERTS}/gateway.pem\"\nkey = \"{CERTS}/gateway.key\""
            )
        } else {
            format!("listen = \"127.0.0.1:{port}\"")
        };
        let text = settings::read(&self.path.join(CONFIG)).map_err(setup_error)?;
        write(&self.path, CONFIG, &format!("{text}\n[http]\n{http}\n"))
    }

    pub(super) fn settings(&self) -> Result<NodeSettings, StartError> {
        NodeSettings::load(&self.path.join(CONFIG)).map_err(setup_error)
    }

    /// Stores the addresses, and keeps the rest of the file as the user has written it.
    pub(super) fn store_addresses(&self, config: &NodeConfig) -> Result<(), StartError> {
        let mut text = settings::read(&self.path.join(CONFIG)).map_err(setup_error)?;
        let listen = toml::Value::from(config.listen.to_string());
        for (key, value) in [("listen", listen), ("advertise", config.advertise.clone().into())] {
            let span = DeTable::parse(&text).map_err(setup_error)?.get_ref().get(key).map(toml::Spanned::span);
            match span {
                Some(span) => text.replace_range(span, &value.to_string()),
                None => text.insert_str(0, &format!("{key} = {value}\n")),
            }
        }
        write(&self.path, CONFIG, &text)
    }

    /// Writes the profile with the node's present address, if the directory has an administrator's certificate.
    pub(super) fn update_profile(&self, config: &NodeConfig) -> Result<(), StartError> {
        let nodes = config.advertised().into_iter().filter_map(|address| address.parse().ok());
        let [ca, cert, key] =
            ["ca.pem", "client-admin.pem", "client-admin.key"].map(|name| Path::new(CERTS).join(name));
        let text = Profile::new(nodes, ca, &cert, key).to_toml();
        let text = format!("{PROFILE_HEADER}{text}");
        let stored = fs::read_to_string(self.path.join(PROFILE));
        if !self.path.join(cert).exists()
            || stored.is_ok_and(|stored| stored == text || !stored.starts_with(PROFILE_HEADER))
        {
            return Ok(());
        }
        write(&self.path, PROFILE, &text)
    }
}

/// An application has no operator who renews certificates, and its device can start with any date.
pub(super) fn lasting_certificate() -> CertificateOptions {
    CertificateOptions { validity_days: Some(200 * 365), overwrite: true, now: UNIX_EPOCH + Duration::from_hours(1) }
}

pub(super) fn file_error(path: &Path, error: &io::Error) -> StartError {
    setup_error(format!("cannot use {path:?}: {error}"))
}

fn bootstrap_table(founding: &Founding) -> String {
    let voters = toml::Value::from(founding.voters.clone());
    let topology = toml::Value::from(founding.topology.as_str());
    format!("\n[bootstrap]\nfounder = {}\nvoters = {voters}\ntopology = {topology}\n", founding.founder)
}

fn marker(directory: &Path) -> Option<&'static str> {
    [CREATING, JOINING].into_iter().find(|name| directory.join(name).exists())
}

/// Unlike `create_dir_all`, this makes each new directory durable.
fn create_with_parents(path: &Path) -> io::Result<Directory> {
    if let Some(parent) = path.parent().filter(|parent| !parent.exists()) {
        create_with_parents(parent)?;
    }
    Directory::open(path)
}

fn create_certificates(directory: &Path) -> Result<(), StartError> {
    let cluster: ClusterName = "embedded".parse().expect("the name is well formed");
    let name = "admin".parse().expect("the name is well formed");
    create_ca(directory, &cluster, &lasting_certificate()).map_err(setup_error)?;
    for identity in [Identity::Node { cluster: cluster.clone(), server_id: 1 }, Identity::Client { cluster, name }] {
        issue(directory, &identity, &lasting_certificate()).map_err(setup_error)?;
    }
    Ok(())
}

fn write(directory: &Path, name: &str, text: &str) -> Result<(), StartError> {
    let written = Directory::open(directory).and_then(|files| files.write_atomically(name, text.as_bytes()));
    written.map_err(|error| file_error(&directory.join(name), &error))
}

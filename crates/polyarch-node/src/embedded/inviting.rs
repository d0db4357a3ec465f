//! The issue of invitations, by the first embedded node or by an administrator. Both have the CA's key.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use polyarch_model::cluster::catalog::MemberStatus;
use polyarch_model::cluster::enrolment::InvitationName;
use polyarch_model::cluster::topology::Topology;
use polyarch_transport::certs::{CertificateFiles, CertificateOptions, issue};
use polyarch_transport::{ClusterName, Credentials, Identity};

use super::directory::{file_error, lasting_certificate};
use super::invitation::{Contents, Founding, Invitation, Keys, Sealed};
use super::setup_error;
use crate::error::StartError;
use crate::node::Node;

/// The most addresses in an invitation.
const PEERS_MAX: usize = 16;

/// An invitation whose keys are not encrypted yet.
#[doc(hidden)]
#[non_exhaustive]
pub struct InvitationDraft {
    /// The name for which a member derives the secret.
    pub name: InvitationName,
    pub site: Option<String>,
    pub placement: Option<String>,
    pub peers: Vec<String>,
    /// The address that the member advertises.
    pub address: Option<String>,
    directory: PathBuf,
    credentials: Credentials,
    keys: Keys,
}

impl InvitationDraft {
    /// The default validity of an invitation.
    pub const DAYS: u32 = 7;

    /// The lowest server id above those in use that has no certificate in the CA's directory.
    pub fn free_server_id(directory: &Path, cluster: &ClusterName, used: impl Iterator<Item = u32>) -> u32 {
        let is_free = |server_id: &u32| {
            !CertificateFiles::of(directory, &Identity::Node { cluster: cluster.clone(), server_id: *server_id })
                .certificate
                .exists()
        };
        let used: Vec<u32> = used.collect();
        let above = used.iter().max().and_then(|last| last.checked_add(1)).unwrap_or(1);
        (above..u32::MAX).chain(1..).filter(|id| !used.contains(id)).find(is_free).expect("most ids are free")
    }

    /// Reads the certificates and keys that the CA in `directory` has issued. Each key is beside its certificate.
    pub fn new(directory: &Path, node: &Path, gateway: Option<&Path>, replaces: bool) -> Result<Self, StartError> {
        let credentials =
            Credentials::load(CertificateFiles::of_authority(directory).certificate, node, node.with_extension("key"))?;
        let server_id = credentials.identity().server_id().unwrap_or_default();
        let name =
            InvitationName::new(server_id, replaces, &credentials.key_fingerprint().0, crate::random::random_u64());
        let keys = Keys { node: read_pair(node)?, gateway: gateway.map(read_pair).transpose()? };
        Ok(Self {
            name,
            site: None,
            placement: None,
            peers: Vec::new(),
            address: None,
            directory: directory.to_owned(),
            credentials,
            keys,
        })
    }

    /// The invitation is valid for some days from `now`.
    pub fn seal(mut self, secret: &[u8; 32], now: SystemTime, days: u32) -> Result<Invitation, StartError> {
        let name = self.name.to_string().parse().map_err(setup_error)?;
        let identity = Identity::Client { cluster: self.credentials.identity().cluster().clone(), name };
        let files =
            issue(&self.directory, &identity, &CertificateOptions { validity_days: Some(days), overwrite: true, now })
                .map_err(setup_error)?;
        let [cert, key] = read_pair(&files.certificate)?;
        for path in [&files.key, &files.certificate] {
            fs::remove_file(path).map_err(|error| file_error(path, &error))?;
        }
        self.peers.truncate(PEERS_MAX);
        let sealed = Sealed {
            name: self.site,
            placement: self.placement,
            authority_sha256: self.credentials.authority_sha256().to_owned(),
            key_sha256: self.credentials.key_fingerprint().to_string(),
            keys: self.keys.seal(secret),
        };
        let ca = read(&CertificateFiles::of_authority(&self.directory).certificate)?;
        Ok(Invitation(Contents {
            server_id: self.name.server_id,
            peers: self.peers,
            ca,
            cert,
            key,
            sealed: Some(sealed),
            address: self.address,
            founding: None,
        }))
    }

    /// The invitation to a cluster that `founder` has yet to create. It has the member's key, and does not expire.
    pub fn for_new_cluster(self, founder: u32, voters: &[u32], topology: &Topology) -> Result<Invitation, StartError> {
        let [cert, key] = self.keys.node;
        let founding = Founding {
            founder,
            voters: voters.to_vec(),
            topology: topology.to_string(),
            authority_sha256: self.credentials.authority_sha256().to_owned(),
        };
        Ok(Invitation(Contents {
            server_id: self.name.server_id,
            peers: self.peers,
            ca: read(&CertificateFiles::of_authority(&self.directory).certificate)?,
            cert,
            key,
            sealed: None,
            address: self.address,
            founding: Some(founding),
        }))
    }
}

impl Node {
    /// Returns the invitation with which one machine [joins](Node::join) within a week, with an unused server id. Any
    /// member that is running admits it.
    ///
    /// # Errors
    /// If this node has not created its cluster with [`Node::open`].
    pub fn invite_new(&self) -> Result<Invitation, StartError> {
        self.invitation(None)
    }

    /// Like [`Node::invite_new`], for the member `server_id`, as after the loss of its disk. The first node has the id 1.
    /// The join fails if that member is running, or was removed.
    ///
    /// # Errors
    /// As [`Node::invite_new`], and if the id is not valid for another member.
    pub fn invite(&self, server_id: u32) -> Result<Invitation, StartError> {
        self.invitation(Some(server_id))
    }

    fn invitation(&self, chosen: Option<u32>) -> Result<Invitation, StartError> {
        /// Two calls must not choose one id, or each write one file of a pair.
        static ISSUING: Mutex<()> = Mutex::new(());

        let config = &self.process.settings.config;
        let directory = config.ca.parent().unwrap_or(Path::new(""));
        if self.lock.is_none() || !CertificateFiles::of_authority(directory).key.exists() {
            return Err(setup_error("only the node that has created the cluster with `Node::open` can invite others"));
        }
        let _issuing = ISSUING.lock();
        let catalog = self.root.service.view.published().catalog;
        if catalog.restricted_sites().next().is_some() {
            return Err(setup_error("restricted sites could decrypt the invitation; use `polyarch certs node`"));
        }
        let cluster = self.process.endpoint.identity().cluster().clone();
        let used = catalog.members().map(|member| member.server_id);
        let server_id = chosen.unwrap_or_else(|| InvitationDraft::free_server_id(directory, &cluster, used));
        if server_id == 0 || server_id == self.server_id() {
            return Err(setup_error(format!("cannot invite the server id {server_id}; use an unused one above 1")));
        }
        let identity = Identity::Node { cluster, server_id };
        let files = CertificateFiles::of(directory, &identity);
        let issued = Credentials::load(&config.ca, &files.certificate, &files.key);
        if !issued.is_ok_and(|issued| !self.process.endpoint.credentials().is_revoked(issued.key_fingerprint())) {
            issue(directory, &identity, &lasting_certificate()).map_err(setup_error)?;
        }
        let mut draft = InvitationDraft::new(directory, &files.certificate, None, chosen.is_some())?;
        let others = catalog.members().filter(|member| {
            member.status == MemberStatus::Active && ![server_id, self.server_id()].contains(&member.server_id)
        });
        draft.peers =
            config.advertised().into_iter().chain(others.flat_map(|member| member.addresses.clone())).collect();
        let secret = draft.name.secret(&catalog).ok_or_else(|| setup_error("this node has no data yet"))?;
        // It is valid from 1970, like the other certificates.
        let today = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().div_ceil(24 * 60 * 60) as u32;
        draft.seal(&secret, lasting_certificate().now, today + InvitationDraft::DAYS)
    }
}

fn read_pair(certificate: &Path) -> Result<[String; 2], StartError> {
    Ok([read(certificate)?, read(&certificate.with_extension("key"))?])
}

fn read(path: &Path) -> Result<String, StartError> {
    fs::read_to_string(path).map_err(|error| file_error(path, &error))
}

//! Credentials that can be replaced while they are in use, and the keys that they reject.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::watch;

use crate::credentials::{Credentials, CredentialsError};
use crate::placement::PlacementName;
use crate::revocation::{KeyFingerprint, RevokedKeys};

/// The current credentials of a process. Clones share them, so one reload serves all of its listeners.
///
/// Each handshake uses the credentials of that moment. A reload does not affect open connections; a revocation ends them.
#[derive(Clone, Debug)]
pub struct ReloadableCredentials {
    current: watch::Sender<Credentials>,
    revoked: watch::Sender<RevokedKeys>,
    /// The last key of this process that an authenticated node has rejected as revoked.
    rejected: watch::Sender<Option<KeyFingerprint>>,
}

impl ReloadableCredentials {
    /// The credentials for a new handshake.
    pub fn current(&self) -> Credentials {
        self.current.borrow().clone()
    }

    /// Loads the files and uses them from now on. Blocks while it reads.
    ///
    /// # Errors
    ///
    /// If the files are invalid, are for another identity, or have a revoked key. The previous credentials stay in use.
    pub fn reload(&self, files: &CredentialFiles) -> Result<(), CredentialsError> {
        self.reload_keeping(files, &[])
    }

    /// [`reload`](Self::reload) for a node that is a member of these placements.
    ///
    /// # Errors
    ///
    /// As for that method, and if the new certificate omits one of them.
    pub fn reload_keeping(
        &self,
        files: &CredentialFiles,
        placements: &[PlacementName],
    ) -> Result<(), CredentialsError> {
        let (new, current, path) = (files.load()?, self.current(), files.certificate.clone());
        if new.identity() != current.identity() {
            let (found, wanted) = (new.identity().clone().into(), current.identity().clone().into());
            return Err(CredentialsError::OtherIdentity { path, found, wanted });
        }
        // A revoked process may still update its CA bundle.
        if new.key_fingerprint() != current.key_fingerprint() && self.is_revoked(new.key_fingerprint()) {
            return Err(CredentialsError::Revoked { path });
        }
        if let Some(omitted) = placements.iter().find(|placement| !new.permits(placement)) {
            return Err(CredentialsError::PlacementOmitted { path, placement: omitted.clone() });
        }
        self.current.send_replace(new);
        Ok(())
    }

    /// Completes when the current certificate permits any placement. Cancel safe.
    pub async fn permit_placements(&self) {
        // The channel stays open, because `self` has a sender.
        let _ = self.current.subscribe().wait_for(|current| !current.placements().is_empty()).await;
    }

    /// Replaces the set of revoked keys. Endpoints reject handshakes with these keys, and close open connections.
    pub fn set_revoked(&self, keys: BTreeSet<KeyFingerprint>) {
        if **self.revoked.borrow() != keys {
            self.revoked.send_replace(Arc::new(keys));
        }
    }

    /// Whether a key is revoked.
    pub fn is_revoked(&self, key: KeyFingerprint) -> bool {
        self.revoked.borrow().contains(&key)
    }

    /// Whether the current key is revoked. A process can lose its links before it receives its own revocation, so a
    /// node's rejection of the key counts too.
    pub fn is_current_revoked(&self) -> bool {
        let key = self.current.borrow().key_fingerprint();
        self.is_revoked(key) || *self.rejected.borrow() == Some(key)
    }

    pub(crate) fn note_rejected(&self, key: KeyFingerprint) {
        self.rejected.send_replace(Some(key));
    }

    /// Completes when a key is revoked. A listener closes the connections of that key then. Cancel safe.
    pub async fn revocation(&self, key: KeyFingerprint) {
        // The channel stays open, because `self` has a sender.
        let _ = self.revoked.subscribe().wait_for(|revoked| revoked.contains(&key)).await;
    }

    pub(crate) fn revoked(&self) -> RevokedKeys {
        Arc::clone(&self.revoked.borrow())
    }
}

impl From<Credentials> for ReloadableCredentials {
    fn from(credentials: Credentials) -> Self {
        Self { current: watch::Sender::new(credentials), revoked: Default::default(), rejected: Default::default() }
    }
}

/// The three PEM files of a node or client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CredentialFiles {
    /// The trusted CA certificates.
    pub authority: PathBuf,
    /// The certificate, followed by any intermediate CA certificates.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// A value that changes when one of the [`CredentialFiles`] is written, replaced, removed or given another mode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilesVersion(pub(crate) [Option<FileVersion>; 3]);

/// Inode, size, and the time of the last status change, which `cp -p` cannot preserve.
type FileVersion = (u64, u64, i64, i64);

impl CredentialFiles {
    /// Loads the files.
    ///
    /// # Errors
    ///
    /// As [`Credentials::load`].
    pub fn load(&self) -> Result<Credentials, CredentialsError> {
        Credentials::load(&self.authority, &self.certificate, &self.key)
    }

    /// The files' current version. It follows symbolic links, by which mounted secrets are replaced. Take it before
    /// loading the files, so that no change is missed.
    pub fn version(&self) -> FilesVersion {
        FilesVersion([&self.authority, &self.certificate, &self.key].map(|path| file_version(path)))
    }
}

/// A pipe has no version, because it can be read only once.
pub(crate) fn file_version(path: &Path) -> Option<FileVersion> {
    let file = fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
    Some((file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
}

//! The certificates of nodes, revocation, and the reload of a client's own files.

use std::sync::{Arc, Mutex, PoisonError};

use polyarch_model::api::admin::Command;
use polyarch_model::api::certificates::{CertificatesView, Revocation};
use polyarch_model::api::{Report, Response, Written};
use polyarch_transport::{
    CredentialFiles, Credentials, CredentialsError, FilesVersion, KeyFingerprint, ReloadableCredentials,
};

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;

/// # Operations: certificates
impl Client {
    /// Returns the node's certificates and the revocations that it has applied. The result is never `None`.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn certificates(&self) -> Result<Option<CertificatesView>, Error> {
        let view = |response| match response {
            Response::Certificates(view) => Some(*view),
            _ => None,
        };
        self.call(Report::Certificates, view).await.map(Some)
    }

    /// Permanently revokes all certificates of a key. Each member closes the key's connections when it applies this write.
    /// [`Written::dot`] is `None` if the key was already revoked. Needs the `admin` role.
    ///
    /// # Errors
    /// As for [`Client::get`]. It is safe to repeat.
    pub async fn revoke(&self, revocation: Revocation) -> Result<Written, Error> {
        self.administer(Command::Revoke(revocation), written).await
    }

    /// The fingerprint of this client's own key.
    pub fn key_fingerprint(&self) -> KeyFingerprint {
        self.nodes.dialler().key_fingerprint()
    }
}

/// The files of a profile, which are reloaded before a dial if they have changed.
pub(crate) struct ProfileFiles {
    files: CredentialFiles,
    loaded: Mutex<FilesVersion>,
}

impl ProfileFiles {
    pub(crate) fn load(files: CredentialFiles) -> Result<(Credentials, Arc<Self>), CredentialsError> {
        let loaded = Mutex::new(files.version());
        Ok((files.load()?, Arc::new(Self { files, loaded })))
    }

    /// If the files are invalid, as they can be during a replacement, the previous credentials stay in use.
    pub(crate) async fn refresh(self: Arc<Self>, credentials: ReloadableCredentials) {
        let refresh = move || {
            let (mut loaded, version) =
                (self.loaded.lock().unwrap_or_else(PoisonError::into_inner), self.files.version());
            if *loaded != version {
                match credentials.reload(&self.files) {
                    Ok(()) => *loaded = version,
                    Err(error) => tracing::warn!(%error, "cannot reload the certificates; using the previous ones"),
                }
            }
        };
        // An error means that the runtime is shutting down.
        let _ = tokio::task::spawn_blocking(refresh).await;
    }
}

//! Invitations: all that a new member needs, as one line of text.

use std::path::Path;
use std::str::FromStr;
use std::{fmt, fs};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use parking_lot::Mutex;
use polyarch_transport::certs::{CertificateFiles, issue};
use polyarch_transport::{Credentials, Identity};
use serde::{Deserialize, Serialize};

use super::directory::{file_error, lasting_certificate};
use super::setup_error;
use crate::config::NodeConfig;
use crate::error::StartError;
use crate::node::Node;

/// It has the version of the format.
const PREFIX: &str = "polyarch-invitation-1:";

/// The certificate and the private key of a new member, and an address of its cluster. From [`Node::invite`].
///
/// `to_string` and `parse` carry it to another machine. **Keep it secret:** it gives access to all data.
#[derive(Clone)]
pub struct Invitation(pub(super) Contents);

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Contents {
    server_id: u32,
    pub(super) peers: Vec<String>,
    pub(super) ca: String,
    pub(super) cert: String,
    pub(super) key: String,
}

/// The text is not an [`Invitation`].
#[derive(Debug, thiserror::Error)]
#[error("the text is not a complete invitation, which begins with `{PREFIX}`")]
#[non_exhaustive]
pub struct InvitationError;

impl Node {
    /// Returns the invitation with which another node [joins](Node::join) as the member `server_id`. Each node needs its
    /// own id, and the first one has 1.
    ///
    /// # Errors
    /// If this node has not created its cluster with [`Node::open`], or the id is not valid for another member.
    pub fn invite(&self, server_id: u32) -> Result<Invitation, StartError> {
        /// Two calls must not each write one file of a pair.
        static ISSUING: Mutex<()> = Mutex::new(());

        let config = &self.process.settings.config;
        let directory = config.ca.parent().unwrap_or(Path::new(""));
        if self.lock.is_none() || !CertificateFiles::of_authority(directory).key.exists() {
            return Err(setup_error("only the node that has created the cluster with `Node::open` can invite others"));
        }
        if server_id == 0 || server_id == self.server_id() {
            return Err(setup_error(format!("cannot invite the server id {server_id}; use an unused one above 1")));
        }
        let identity = Identity::Node { cluster: self.process.endpoint.identity().cluster().clone(), server_id };
        let files = CertificateFiles::of(directory, &identity);
        let _issuing = ISSUING.lock();
        let issued = Credentials::load(&config.ca, &files.certificate, &files.key);
        if !issued.is_ok_and(|issued| !self.process.endpoint.credentials().is_revoked(issued.key_fingerprint())) {
            issue(directory, &identity, &lasting_certificate()).map_err(setup_error)?;
        }
        let read = |path: &Path| fs::read_to_string(path).map_err(|error| file_error(path, &error));
        Ok(Invitation(Contents {
            server_id,
            peers: config.advertised(),
            ca: read(&config.ca)?,
            cert: read(&files.certificate)?,
            key: read(&files.key)?,
        }))
    }
}

impl Invitation {
    /// The server id of the new member.
    pub fn server_id(&self) -> u32 {
        self.0.server_id
    }

    /// Checks that an existing node is the invited one. Another would start, and never replicate.
    pub(super) fn check(&self, config: &NodeConfig) -> Result<(), StartError> {
        let found = Credentials::load_ignoring_dates(&config.ca, &config.cert, &config.key)?;
        let wanted = Credentials::from_pem(&self.0.ca, &self.0.cert, &self.0.key)?;
        let is_trusted = found.trusted_sha256().iter().any(|authority| authority == wanted.authority_sha256());
        if is_trusted && found.identity() == wanted.identity() {
            return Ok(());
        }
        let holds = "another node than the invited one".to_owned();
        Err(StartError::NotVacant { directory: config.data_dir.clone(), holds })
    }
}

impl fmt::Display for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", BASE64.encode(serde_json::to_vec(&self.0).expect("it has only text and a number")))
    }
}

impl FromStr for Invitation {
    type Err = InvitationError;

    /// Ignores white space and a byte order mark, which mail and editors add.
    fn from_str(text: &str) -> Result<Self, InvitationError> {
        let text: String = text.trim_start_matches('\u{feff}').split_whitespace().collect();
        let json = text.strip_prefix(PREFIX).and_then(|encoded| BASE64.decode(encoded).ok());
        json.and_then(|json| serde_json::from_slice(&json).ok()).map(Self).ok_or(InvitationError)
    }
}

impl fmt::Debug for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Invitation").field("server_id", &self.0.server_id).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invitation_can_be_wrapped_but_not_cut() {
        let json = r#"{"server_id":2,"peers":["shop:7401"],"ca":"a","cert":"b","key":"secret"}"#;
        let text = format!("polyarch-invitation-1:{}", BASE64.encode(json));
        let (start, end) = text.split_at(60);
        let invitation: Invitation = format!("\u{feff}{start}\r\n {end}\n").parse().unwrap();
        assert_eq!(invitation.to_string(), text);
        assert!(!format!("{invitation:?}").contains("secret"));
        assert!((0..text.len()).all(|len| text[..len].parse::<Invitation>().is_err()));
    }
}

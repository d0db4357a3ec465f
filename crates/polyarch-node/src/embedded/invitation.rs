//! Invitations: all that a new member needs, as one line of text.
//!
//! The member's keys are encrypted, and the cluster gives the secret only to the first machine that asks. That machine
//! logs in with a short-lived client certificate, so an invitation that was used or has expired admits nobody. The
//! invitations of a new cluster have plain keys, because no member exists yet that could give the secret.
//!
//! The line is `polyarch-invitation-`, the version, `:`, and the `Contents` as a JSON object in URL-safe base64 without
//! padding. An invitation has the lowest version that has all of its fields.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use polyarch_client::Client;
use polyarch_transport::{Credentials, CredentialsError};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::setup_error;
use crate::config::NodeConfig;
use crate::error::StartError;
use crate::migrate;

/// The version of the format follows it.
const PREFIX: &str = "polyarch-invitation-";

/// The permission for one machine to become a member, with the addresses of its cluster. From
/// [`Node::invite`](crate::Node::invite), `polyarch cluster` or `polyarch site invite`.
///
/// `to_string` and `parse` carry it to that machine. **Keep it secret** until it is used or has expired.
#[derive(Clone)]
pub struct Invitation(pub(super) Contents);

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Contents {
    /// The invited member.
    pub(super) server_id: u32,
    /// The addresses that it dials.
    pub(super) peers: Vec<String>,
    /// The CA in PEM, as `cert` and `key` are.
    pub(super) ca: String,
    /// The client certificate of the invitation. Without `sealed`, the member's own.
    pub(super) cert: String,
    pub(super) key: String,
    /// Since version 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sealed: Option<Sealed>,
    /// The address that the member advertises, since version 3. A site has no address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) address: Option<String>,
    /// The settings of `[bootstrap]`, since version 3. Only `polyarch cluster new` writes them, and never together with
    /// `sealed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) founding: Option<Founding>,
}

/// How the machines of a new cluster create it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Founding {
    pub(super) founder: u32,
    pub(super) voters: Vec<u32>,
    pub(super) topology: String,
    pub(super) authority_sha256: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Sealed {
    /// The node's display name.
    pub(super) name: Option<String>,
    /// The placement whose holders know the secret. Without one, all members do.
    pub(super) placement: Option<String>,
    pub(super) authority_sha256: String,
    /// The hash of the member's public key.
    pub(super) key_sha256: String,
    /// The encrypted [`Keys`], in base64.
    pub(super) keys: String,
}

/// Certificates, each with its private key.
#[derive(Serialize, Deserialize)]
pub(super) struct Keys {
    pub(super) node: [String; 2],
    pub(super) gateway: Option<[String; 2]>,
}

/// The text is not an [`Invitation`].
#[derive(Debug, thiserror::Error)]
#[error("the text is not a complete invitation, which begins with `{PREFIX}`")]
#[non_exhaustive]
pub struct InvitationError;

impl Invitation {
    /// The server id of the new member.
    pub fn server_id(&self) -> u32 {
        self.0.server_id
    }

    /// The address that the new member advertises, if the invitation has one.
    #[doc(hidden)]
    pub fn address(&self) -> Option<&str> {
        self.0.address.as_deref()
    }

    /// Where the member listens. For a host name, whose addresses can change, that is every address of its machine.
    pub(super) fn listen(&self) -> Option<SocketAddr> {
        let address = self.address()?;
        address.parse().ok().or_else(|| {
            let has_ipv6 = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
            let any: IpAddr = if has_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
            Some(SocketAddr::new(any, address.rsplit_once(':')?.1.parse().ok()?))
        })
    }

    /// Reserves the invitation for the machine that has chosen `claim`, and returns the member's keys.
    pub(super) async fn redeem(&self, claim: [u8; 16]) -> Result<Keys, StartError> {
        let Contents { peers, ca, cert, key, sealed, .. } = &self.0;
        let Some(sealed) = sealed else { return Ok(Keys { node: [cert.clone(), key.clone()], gateway: None }) };
        let credentials = Credentials::from_pem(ca, cert, key).map_err(|error| match error {
            CredentialsError::Expired { .. } => {
                setup_error("the invitation has expired by this machine's clock; ask for a new one")
            }
            error => error.into(),
        })?;
        let name = credentials.identity().client_name().map(ToString::to_string).unwrap_or_default();
        let client = Client::connect_with(peers.iter().filter_map(|peer| peer.parse().ok()), credentials)
            .map_err(setup_error)?;
        let secret =
            client.invitation_secret(name, sealed.placement.clone(), Some(claim)).await.map_err(|error| match error
                .refusal()
            {
                Some(refusal) if refusal.retry_advice() == polyarch_client::RetryAdvice::Never => setup_error(error),
                _ => StartError::NoMemberAnswers { tried: error.to_string() },
            })?;
        Keys::open(&sealed.keys, &secret).ok_or_else(|| setup_error("the invitation is damaged, or of another cluster"))
    }

    /// The text by which a directory remembers that it has used the invitation.
    pub(super) fn mark(&self) -> String {
        match &self.0.sealed {
            Some(sealed) => sealed.key_sha256.clone(),
            None => BASE64.encode(digest(&SHA256, self.0.key.as_bytes())),
        }
    }

    /// How an existing node is related to the invitation.
    pub(super) fn relation(&self, config: &NodeConfig) -> Result<Relation, StartError> {
        let found = Credentials::load_ignoring_dates(&config.ca, &config.credential_files().certificate, &config.key)?;
        let authority = match (&self.0.sealed, &self.0.founding) {
            (Some(sealed), _) => sealed.authority_sha256.clone(),
            // The file stays in use after its certificate has been renewed, and has expired.
            (_, Some(founding)) => founding.authority_sha256.clone(),
            _ => migrate::authority_of_invitation(&self.0.ca, &self.0.cert, &self.0.key)?,
        };
        if found.identity().server_id() != Some(self.0.server_id) {
            return Ok(Relation::OtherMember);
        }
        let is_trusted = found.authority_sha256() == authority || found.trusted_sha256().contains(&authority);
        Ok(if is_trusted { Relation::Invited } else { Relation::OtherAuthority })
    }
}

/// What an existing node is to an invitation that it has not used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    Invited,
    /// It is of another cluster, or the CA has been replaced.
    OtherAuthority,
    OtherMember,
}

impl Keys {
    pub(super) fn seal(&self, secret: &[u8; 32]) -> String {
        let mut bytes = serde_json::to_vec(self).expect("it has only text");
        cipher(secret).seal_in_place_append_tag(nonce(), Aad::empty(), &mut bytes).expect("it is short");
        BASE64.encode(bytes)
    }

    fn open(text: &str, secret: &[u8; 32]) -> Option<Self> {
        let mut bytes = BASE64.decode(text).ok()?;
        serde_json::from_slice(cipher(secret).open_in_place(nonce(), Aad::empty(), &mut bytes).ok()?).ok()
    }
}

fn cipher(secret: &[u8; 32]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, secret).expect("it has the length of a key"))
}

/// Each secret encrypts one message.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

impl fmt::Display for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let version = match (&self.0.address, &self.0.sealed) {
            (Some(_), _) => 3,
            (_, Some(_)) => 2,
            _ => 1,
        };
        write!(
            f,
            "{PREFIX}{version}:{}",
            BASE64.encode(serde_json::to_vec(&self.0).expect("it has only text and a number"))
        )
    }
}

impl FromStr for Invitation {
    type Err = InvitationError;

    /// Ignores white space and a byte order mark, which mail and editors add.
    fn from_str(text: &str) -> Result<Self, InvitationError> {
        let text: String = text.trim_start_matches('\u{feff}').split_whitespace().collect();
        let Some(("1" | "2" | "3", encoded)) = text.strip_prefix(PREFIX).and_then(|rest| rest.split_once(':')) else {
            return Err(InvitationError);
        };
        BASE64.decode(encoded).ok().and_then(|json| serde_json::from_slice(&json).ok()).map(Self).ok_or(InvitationError)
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

//! The invitations of releases, made usable at any later time.

use std::fs;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use polyarch::Invitation;
use polyarch_transport::certs::{CertificateOptions, renew};
use serde_json::{Value, json};

/// Gives an invitation the present address of its peer, and signs its certificate again with the CA in `authority`.
///
/// The certificate keeps its name and its key, and the encrypted keys stay as the release has written them.
pub(crate) fn refreshed(invitation: &str, peer: &str, authority: &Path) -> Invitation {
    invitation.parse::<Invitation>().expect("the unchanged text is valid");
    let (prefix, encoded) = invitation.trim_end().split_once(':').unwrap();
    let mut contents: Value = serde_json::from_slice(&BASE64.decode(encoded).unwrap()).unwrap();
    contents["peers"][0] = json!(peer);

    let certificate = authority.join("invited.pem");
    fs::write(&certificate, contents["cert"].as_str().unwrap()).unwrap();
    renew(authority, &certificate, &CertificateOptions::default()).unwrap();
    contents["cert"] = json!(fs::read_to_string(certificate).unwrap());
    format!("{prefix}:{}", BASE64.encode(contents.to_string())).parse().unwrap()
}

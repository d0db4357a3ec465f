//! What the files of earlier releases leave out.
//!
//! Every version of `identity.toml` has the same fields, and later invitations only add optional ones. Neither needs a
//! reader of its own.

use polyarch_transport::{Credentials, CredentialsError};

/// The fingerprint of the CA for an invitation of version 1, which has only the member's own credentials in PEM.
pub(crate) fn authority_of_invitation(ca: &str, cert: &str, key: &str) -> Result<String, CredentialsError> {
    let credentials = Credentials::from_pem(ca, cert, key)?;
    Ok(credentials.authority_sha256().to_owned())
}

//! The identifier by which certificates are revoked.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;

use crate::certificate::{self, CertificateNameError};
use crate::tls;

/// The SHA-256 hash of a public key (its DER `SubjectPublicKeyInfo`), written as 64 hexadecimal digits.
///
/// A revocation names the key, not the certificate's fingerprint. Anyone can change that fingerprint without the CA,
/// because each ECDSA signature has a second valid form.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyFingerprint(pub [u8; 32]);

/// The keys that handshakes reject.
pub(crate) type RevokedKeys = Arc<BTreeSet<KeyFingerprint>>;

/// A node that has dialled with a revoked key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RevokedDial {
    /// The server id in its certificate.
    pub server_id: u32,
    /// The key, which it has proved to have.
    pub key: KeyFingerprint,
    /// Where it has dialled from.
    pub address: SocketAddr,
}

/// The text is not a [`KeyFingerprint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected 64 hexadecimal digits")]
pub struct KeyFingerprintParseError;

impl KeyFingerprint {
    pub(crate) fn of_certificate(der: &[u8]) -> Result<Self, CertificateNameError> {
        let hash = tls::sha256(&certificate::public_key_of(der)?);
        Ok(Self(hash.try_into().expect("SHA-256 has 32 bytes")))
    }
}

impl fmt::Display for KeyFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for KeyFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for KeyFingerprint {
    type Err = KeyFingerprintParseError;

    /// Ignores colons, which OpenSSL prints between bytes.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits: Option<Vec<u32>> = text.chars().filter(|c| *c != ':').map(|c| c.to_digit(16)).collect();
        let digits = digits.filter(|digits| digits.len() == 64).ok_or(KeyFingerprintParseError)?;
        Ok(Self(std::array::from_fn(|at| (digits[2 * at] << 4 | digits[2 * at + 1]) as u8)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fingerprint_is_parsed_as_it_is_printed_here_and_by_openssl() {
        let key = KeyFingerprint([0xa5; 32]);
        assert_eq!(key.to_string().parse(), Ok(key));
        assert_eq!(["A5"; 32].join(":").parse(), Ok(key));
        for text in [String::new(), "a5".repeat(31), "a5".repeat(33), "g5".repeat(32)] {
            assert_eq!(text.parse::<KeyFingerprint>(), Err(KeyFingerprintParseError), "{text}");
        }
    }
}

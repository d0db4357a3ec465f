//! The verifier without a file and a node, for the fuzzer.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use ring::hmac;

use super::{JwtError, Verifier};

/// Signs a header and claims with HS256. A fuzzer cannot guess a signature, and would never reach the claims.
pub fn signed_jwt(secret: &[u8], header: &[u8], claims: &[u8]) -> String {
    let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), message.as_bytes());
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
}

/// The prefixes that a token grants, with these contents of `[http.jwt]` and of its key file. `None` if those are
/// invalid.
pub fn granted_prefixes(settings: &str, keys: &str, token: &[u8]) -> Option<Result<Vec<Bytes>, JwtError>> {
    let verifier = Verifier::with_reader(toml::from_str(settings).ok()?, &|_| Ok(keys.to_owned())).ok()?;
    let verify = || {
        Ok(verifier
            .verify(token, super::TokenClock::wall())?
            .account
            .grants
            .iter()
            .map(|grant| grant.prefix.clone())
            .collect())
    };
    let first: Result<Vec<Bytes>, JwtError> = verify();
    assert_eq!(first.clone().ok(), verify().ok(), "a remembered token has the same result");
    Some(first)
}

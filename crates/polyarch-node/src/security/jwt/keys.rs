//! The file with the issuer's keys: a JSON Web Key Set (RFC 7517), or a shared secret.

use std::fs;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey};
use serde_json::Value;
use tracing::info;

const FILE_BYTES_MAX: u64 = 1 << 20;
/// A token without a key id is tried with each key.
const KEYS_MAX: usize = 64;
/// Any holder of a token can guess a shorter secret offline.
const SECRET_BYTES_MIN: usize = 32;

/// The path of the keys.
#[derive(Clone)]
pub(super) enum KeyFile {
    Jwks(PathBuf),
    Secret(PathBuf),
}

pub(super) struct Key {
    pub(super) id: Option<String>,
    /// The key's type determines them, never a token.
    pub(super) algorithms: Vec<Algorithm>,
    pub(super) material: DecodingKey,
}

impl KeyFile {
    /// Follows symbolic links, by which mounted secrets are replaced. It blocks.
    pub(super) fn read(&self) -> Result<String, String> {
        let (Self::Jwks(path) | Self::Secret(path)) = self;
        // A pipe can be read only once.
        if fs::metadata(path).is_ok_and(|file| !file.is_file()) {
            return Err(self.error("it is not a regular file"));
        }
        polyarch_toml::read(path, FILE_BYTES_MAX).map_err(|error| self.error(&error.to_string()))
    }

    pub(super) fn parse(&self, text: &str) -> Result<Vec<Key>, String> {
        let keys = match self {
            Self::Jwks(_) => parse_jwks(text),
            Self::Secret(_) => parse_secret(text).map(|key| vec![key]),
        };
        keys.map_err(|problem| self.error(&problem))
    }

    /// It omits the path of a secret, which may be the secret by mistake.
    fn error(&self, problem: &str) -> String {
        match self {
            Self::Jwks(path) => format!("cannot use {}, which `http.jwt.jwks` names: {problem}", path.display()),
            Self::Secret(_) => format!("cannot use the file that `http.jwt.secret` names: {problem}"),
        }
    }
}

fn parse_secret(text: &str) -> Result<Key, String> {
    let secret = text.trim();
    // With a public key as the secret, anyone could sign tokens.
    if secret.contains("-----BEGIN") || secret.contains("\"kty\"") {
        return Err("it contains a key and not a secret; put keys into a JSON Web Key Set, and set `jwks`".to_owned());
    }
    if secret.contains(char::is_control) {
        return Err("it has more than one line, or a control character".to_owned());
    }
    let material = secret_key(secret.as_bytes())?;
    Ok(Key { id: None, algorithms: material.family().algorithms().to_vec(), material })
}

fn secret_key(secret: &[u8]) -> Result<DecodingKey, String> {
    if secret.len() < SECRET_BYTES_MIN {
        return Err(format!("the secret has {} bytes, and needs at least {SECRET_BYTES_MIN}", secret.len()));
    }
    DecodingKey::from_secret(secret).map_err(|error| error.to_string())
}

/// Skips the keys that cannot verify a signature, because providers also publish keys for other purposes.
fn parse_jwks(text: &str) -> Result<Vec<Key>, String> {
    let set: Value =
        serde_json::from_str(text).map_err(|error| format!("it is not JSON: {error}; {}", remedy(text)))?;
    let Some(listed) = set["keys"].as_array() else {
        return Err(format!("it is not a JSON Web Key Set, which has an array `keys`; {}", remedy(text)));
    };
    if listed.is_empty() {
        return Err(format!(
            "it has 0 keys, and must have 1 to {KEYS_MAX}; if the provider signs with a shared secret, as older \
             Supabase projects do, set `secret` instead of `jwks`"
        ));
    }
    if listed.len() > KEYS_MAX {
        return Err(format!("it has {} keys, and must have 1 to {KEYS_MAX}", listed.len()));
    }
    let mut keys = Vec::new();
    let mut skipped = Vec::new();
    for (index, jwk) in listed.iter().enumerate() {
        match parse_jwk(jwk) {
            Ok(key) => keys.push(key),
            Err(problem) => skipped.push(format!("keys[{index}]: {problem}")),
        }
    }
    if keys.is_empty() {
        return Err(format!("it has no usable key ({})", skipped.join("; ")));
    }
    if !skipped.is_empty() {
        info!("skipped keys of `http.jwt.jwks`: {}", skipped.join("; "));
    }
    Ok(keys)
}

/// The action for a file that was mistaken for a key set.
fn remedy(text: &str) -> &'static str {
    if text.contains("-----BEGIN") {
        "PEM is not supported, so download the provider's key set, which Firebase has at \
         https://www.googleapis.com/service_accounts/v1/jwk/securetoken@system.gserviceaccount.com"
    } else if text.contains("\"kty\"") {
        "list the keys as in {\"keys\": [KEY]}"
    } else {
        "download the URL that the issuer's /.well-known/openid-configuration has as `jwks_uri`"
    }
}

fn parse_jwk(jwk: &Value) -> Result<Key, String> {
    let may_verify = jwk["key_ops"].as_array().is_none_or(|operations| operations.contains(&"verify".into()));
    if !may_verify || jwk["use"].as_str().is_some_and(|purpose| purpose != "sig") {
        return Err("it is not for signatures".to_owned());
    }
    let (material, only) = match (jwk["kty"].as_str(), jwk["crv"].as_str()) {
        (Some("RSA"), _) => (rsa_key(jwk)?, None),
        (Some("EC"), Some("P-256")) => (ec_key(jwk, 32)?, Some(Algorithm::ES256)),
        (Some("EC"), Some("P-384")) => (ec_key(jwk, 48)?, Some(Algorithm::ES384)),
        (Some("OKP"), Some("Ed25519")) => (DecodingKey::from_ed_der(&padded(jwk, "x", 32)?), None),
        (Some("oct"), _) => (secret_key(&decoded(jwk, "k")?)?, None),
        _ => return Err("its type (`kty`) or curve (`crv`) is not supported".to_owned()),
    };
    let mut algorithms = only.map_or_else(|| material.family().algorithms().to_vec(), |only| vec![only]);
    if let Some(named) = jwk["alg"].as_str() {
        algorithms.retain(|algorithm| named.parse().ok() == Some(*algorithm));
    }
    if algorithms.is_empty() {
        return Err("its algorithm (`alg`) is not supported for its type".to_owned());
    }
    Ok(Key { id: jwk["kid"].as_str().map(str::to_owned), algorithms, material })
}

fn rsa_key(jwk: &Value) -> Result<DecodingKey, String> {
    let modulus = integer(jwk, "n")?;
    if !(256..=1_024).contains(&modulus.len()) {
        return Err("an RSA key must have 2048 to 8192 bits".to_owned());
    }
    Ok(DecodingKey::from_rsa_raw_components(&modulus, &integer(jwk, "e")?))
}

/// Despite its name, the constructor takes an uncompressed point.
fn ec_key(jwk: &Value, len: usize) -> Result<DecodingKey, String> {
    Ok(DecodingKey::from_ec_der(&[vec![4], padded(jwk, "x", len)?, padded(jwk, "y", len)?].concat()))
}

fn padded(jwk: &Value, name: &str, len: usize) -> Result<Vec<u8>, String> {
    let digits = integer(jwk, name)?;
    let zeros = len.checked_sub(digits.len()).ok_or_else(|| format!("its `{name}` is too long"))?;
    Ok([vec![0; zeros], digits].concat())
}

/// Some libraries add a leading zero to a number, and others drop those that belong to it.
fn integer(jwk: &Value, name: &str) -> Result<Vec<u8>, String> {
    Ok(decoded(jwk, name)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

fn decoded(jwk: &Value, name: &str) -> Result<Vec<u8>, String> {
    let bytes = jwk[name].as_str().and_then(|text| URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok());
    bytes.filter(|bytes| !bytes.is_empty()).ok_or_else(|| format!("its `{name}` is missing or not base64url"))
}

#[cfg(test)]
mod tests {
    use super::parse_jwks;

    #[test]
    fn the_error_for_a_wrong_file_names_the_right_one() {
        for (text, words) in [
            (r#"{"ff1d": "-----BEGIN CERTIFICATE-----"}"#, "v1/jwk/securetoken"),
            ("-----BEGIN PUBLIC KEY-----", "PEM is not supported"),
            (r#"{"keys": []}"#, "set `secret`"),
            (r#"{"kty": "RSA"}"#, "[KEY]"),
            (r#"{"jwks_uri": "https://login.example.com/keys"}"#, "`jwks_uri`"),
            ("<html>", "`jwks_uri`"),
        ] {
            let Err(problem) = parse_jwks(text) else { panic!("{text}") };
            assert!(problem.contains(words), "{problem}");
        }
    }
}

//! The verification of JSON Web Tokens, and the reload of their keys.

mod backend;
mod bearer;
mod claims;
mod clock;
mod error;
pub(crate) mod fuzzing;
mod keys;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, Validation};
use parking_lot::Mutex;
use polyarch_model::api::event::Event;
use serde::Deserialize;
use serde_json::Value;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::config::gateway::GatewayConfig;
use crate::config::jwt::{JwtConfig, Templates};
use crate::error::StartError;
use crate::security::certificates::Certificates;
pub(crate) use bearer::Bearer;
pub use bearer::JWT_NAME_PREFIX;
use claims::{check_audience, check_purpose, check_rejected, check_required};
pub(crate) use clock::TokenClock;
pub use error::JwtError;
use keys::{Key, KeyFile};

/// How often the file with the keys is read.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The most tokens whose valid signature is remembered.
const VERIFIED_MAX: usize = 16_384;
/// How long the alarm lasts after a token with an unknown key.
const UNKNOWN_KEY_ALARM: Duration = Duration::from_secs(600);

/// Verifies the tokens of the configured issuer.
pub(crate) struct Verifier {
    config: JwtConfig,
    templates: Templates,
    file: KeyFile,
    keys: ArcSwap<KeySet>,
}

/// One version of the file with the keys.
struct KeySet {
    text: String,
    keys: Vec<Key>,
    /// The hashes of the tokens that `decode` has accepted. A stream presents its token for each event.
    verified: Mutex<HashSet<blake3::Hash>>,
    /// When a token last named a key that the issuer may have added since this version.
    missed_at: Mutex<Option<Instant>>,
}

/// The library's own type cannot represent the algorithm `none`.
#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    #[serde(default)]
    typ: Value,
}

impl Verifier {
    /// Reads the keys. Returns `None` if the gateway is disabled or accepts no JWTs.
    pub(crate) fn load(http: &GatewayConfig) -> Result<Option<Self>, StartError> {
        http.listen.and(http.jwt.clone()).map(Self::new).transpose()
    }

    fn new(config: JwtConfig) -> Result<Self, StartError> {
        Self::with_reader(config, &KeyFile::read)
    }

    fn with_reader(config: JwtConfig, read: &dyn Fn(&KeyFile) -> Result<String, String>) -> Result<Self, StartError> {
        let invalid = |problem| StartError::Jwt { problem };
        let templates = config.templates().map_err(|problem| invalid(format!("`http.jwt` {problem}")))?;
        let file = config.jwks.clone().map(KeyFile::Jwks).or_else(|| config.secret.clone().map(KeyFile::Secret));
        let file = file.expect("valid settings name a file");
        let keys = read(&file).and_then(|text| KeySet::parse(&file, text)).map_err(invalid)?;
        backend::install();
        Ok(Self { config, templates, file, keys: ArcSwap::from_pointee(keys) })
    }

    pub(crate) fn verify(&self, token: &[u8], clock: TokenClock) -> Result<Bearer, JwtError> {
        let set = self.keys.load();
        let hash = blake3::hash(token);
        let is_verified = set.verified.lock().contains(&hash);
        let claims = if is_verified {
            jsonwebtoken::dangerous::insecure_decode_claims(token).map_err(|_| JwtError::Malformed)?
        } else {
            let claims = self.decode(token, &set)?;
            set.remember(hash);
            claims
        };
        Bearer::of(&claims, &self.templates, clock)
    }

    /// Checks the signature, the issuer, the audience, the purpose and the required claims, and returns the claims.
    fn decode(&self, token: &[u8], set: &KeySet) -> Result<Value, JwtError> {
        let header = Header::of(token).ok_or(JwtError::Malformed)?;
        let has_id = |key: &&Key| key.id.is_none() || header.kid.is_none() || key.id == header.kid;
        let keys: Vec<&Key> = set.keys.iter().filter(has_id).collect();
        if keys.is_empty() {
            if self.would_accept(&header, token) {
                *set.missed_at.lock() = Some(Instant::now());
            }
            return Err(JwtError::UnknownKey);
        }
        let accepted = || keys.iter().flat_map(|key| &key.algorithms);
        let Some(algorithm) = header.alg.parse().ok().filter(|named| accepted().any(|one| one == named)) else {
            let names: BTreeSet<String> = accepted().map(|algorithm| format!("{algorithm:?}")).collect();
            return Err(JwtError::Algorithm { accepted: Vec::from_iter(names).join(", ") });
        };
        let validation = signature_only(algorithm);
        for key in keys.iter().filter(|key| key.algorithms.contains(&algorithm)) {
            match jsonwebtoken::decode(token, &key.material, &validation) {
                Ok(decoded) => return self.accept(&header, decoded.claims),
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {}
                Err(_) => return Err(JwtError::Malformed),
            }
        }
        Err(JwtError::Signature)
    }

    fn accept(&self, header: &Header, claims: Value) -> Result<Value, JwtError> {
        if claims["iss"].as_str() != Some(self.config.issuer.as_str()) {
            return Err(JwtError::Issuer { expected: self.config.issuer.clone() });
        }
        check_audience(&claims, &self.config)?;
        check_purpose(&claims, &header.typ)?;
        self.templates.required.iter().try_for_each(|required| check_required(&claims, required))?;
        self.templates.rejected.iter().try_for_each(|rejected| check_rejected(&claims, rejected))?;
        Ok(claims)
    }

    /// Whether only the signature of a token is in doubt. Expired tokens and those of other services raise no alarm.
    fn would_accept(&self, header: &Header, token: &[u8]) -> bool {
        let Ok(claims) = jsonwebtoken::dangerous::insecure_decode_claims(token) else { return false };
        self.accept(header, claims).is_ok_and(|claims| TokenClock::wall().check(&claims).is_ok())
    }

    fn is_key_missing(&self, now: Instant) -> bool {
        self.keys.load().missed_at.lock().is_some_and(|at| now < at + UNKNOWN_KEY_ALARM)
    }

    /// Reloads a changed file, until the task is aborted. `certificates` has the alarms.
    pub(crate) async fn watch_file(self: Arc<Self>, certificates: Arc<Certificates>) {
        let mut previous = None;
        loop {
            sleep(CHECK_INTERVAL).await;
            certificates.set_jwt_key_missing(self.is_key_missing(Instant::now()));
            let file = self.file.clone();
            // An error means that the runtime is shutting down.
            let Ok(text) = spawn_blocking(move || file.read()).await else { return };
            // A file counts only after a whole interval without a change, so that none is used half-written.
            if previous.as_ref() == Some(&text) {
                let reloaded = text.and_then(|text| self.reload(text, &certificates));
                certificates.set_jwt_failure(reloaded.err());
            } else {
                previous = Some(text);
            }
        }
    }

    fn reload(&self, text: String, certificates: &Certificates) -> Result<(), String> {
        if text != self.keys.load().text {
            self.keys.store(Arc::new(KeySet::parse(&self.file, text)?));
            certificates.log(Event::Reloaded { what: "the keys of JWTs".to_owned() });
        }
        Ok(())
    }
}

impl KeySet {
    fn parse(file: &KeyFile, text: String) -> Result<Self, String> {
        Ok(Self { keys: file.parse(&text)?, text, verified: Mutex::default(), missed_at: Mutex::default() })
    }

    fn remember(&self, hash: blake3::Hash) {
        let mut verified = self.verified.lock();
        if verified.len() >= VERIFIED_MAX {
            verified.clear();
        }
        verified.insert(hash);
    }
}

impl Header {
    fn of(token: &[u8]) -> Option<Self> {
        let encoded = token.split(|byte| *byte == b'.').next()?;
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()
    }
}

/// The library accepts an array as `iss`, and only `aud` as the audience. `Bearer` checks the times at each use.
fn signature_only(algorithm: Algorithm) -> Validation {
    let mut validation = Validation::new(algorithm);
    validation.required_spec_claims.clear();
    validation.validate_aud = false;
    validation.validate_exp = false;
    validation
}

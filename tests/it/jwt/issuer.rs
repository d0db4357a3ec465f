//! An issuer of JWTs, and a cluster that trusts it. It signs without the library that verifies.

use std::fs;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::http::api::{Api, Sites, text};

pub(super) const ISSUER: &str = "https://login.example.com/";
pub(super) const SECRET: &str = "a secret of at least thirty-two bytes";
pub(super) const TEAM_GRANTS: &str = "write = ['doc*:{team}/', 'redis-0:{team}/']";

/// The file with an issuer's keys.
pub(super) struct KeyFile {
    pub(super) directory: TempDir,
    setting: &'static str,
}

impl KeyFile {
    /// The secret, with the final newline that `echo` writes.
    pub(super) fn secret() -> Self {
        Self::new("secret", format!("{SECRET}\n"))
    }

    pub(super) fn jwks(keys: &[Value]) -> Self {
        Self::new("jwks", jwks(keys))
    }

    pub(super) fn new(setting: &'static str, contents: impl AsRef<[u8]>) -> Self {
        let file = Self { directory: TempDir::with_prefix("polyarch-test-").unwrap(), setting };
        file.write(contents);
        file
    }

    pub(super) fn path(&self) -> PathBuf {
        self.directory.path().join("keys")
    }

    pub(super) fn write(&self, contents: impl AsRef<[u8]>) {
        fs::write(self.path(), contents).unwrap();
    }

    /// The table `[http.jwt]`, followed by `more` settings.
    pub(super) fn settings(&self, more: &str) -> String {
        let file = format!("{} = '{}'", self.setting, self.path().display());
        format!("[http.jwt]\nissuer = '{ISSUER}'\naudience = 'boards'\n{file}\n{more}")
    }

    pub(super) fn start(&self, nodes: u32, grants: &str) -> Sites {
        Sites::start(nodes, &self.settings(grants))
    }
}

pub(super) fn jwks(keys: &[Value]) -> String {
    json!({"keys": keys}).to_string()
}

pub(super) enum Signer {
    Mac(hmac::Algorithm, Vec<u8>),
    Ecdsa(Box<EcdsaKeyPair>),
    Ed25519(Box<Ed25519KeyPair>),
}

impl Signer {
    pub(super) fn secret(secret: impl AsRef<[u8]>) -> Self {
        Self::Mac(hmac::HMAC_SHA256, secret.as_ref().to_vec())
    }

    pub(super) fn p256() -> Self {
        Self::ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING)
    }

    pub(super) fn ecdsa(algorithm: &'static signature::EcdsaSigningAlgorithm) -> Self {
        let random = SystemRandom::new();
        let private = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        Self::Ecdsa(Box::new(EcdsaKeyPair::from_pkcs8(algorithm, private.as_ref(), &random).unwrap()))
    }

    pub(super) fn ed25519() -> Self {
        Self::Ed25519(Box::new(Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap()))
    }

    pub(super) fn jwk(&self, id: &str) -> Value {
        match self {
            Self::Mac(_, secret) => json!({"kty": "oct", "kid": id, "k": encoded(secret)}),
            Self::Ed25519(pair) => json!({"kty": "OKP", "kid": id, "crv": "Ed25519", "x": encoded(pair.public_key())}),
            Self::Ecdsa(pair) => {
                let point = &pair.public_key().as_ref()[1..];
                let (x, y) = point.split_at(point.len() / 2);
                json!({"kty": "EC", "kid": id, "crv": format!("P-{}", 8 * x.len()), "x": encoded(x), "y": encoded(y)})
            }
        }
    }

    pub(super) fn sign(&self, header: &Value, claims: &Value) -> String {
        let message = format!("{}.{}", encoded(header.to_string()), encoded(claims.to_string()));
        let bytes = message.as_bytes();
        let signature = match self {
            Self::Mac(algorithm, secret) => encoded(hmac::sign(&hmac::Key::new(*algorithm, secret), bytes)),
            Self::Ecdsa(pair) => encoded(pair.sign(&SystemRandom::new(), bytes).unwrap()),
            Self::Ed25519(pair) => encoded(pair.sign(bytes)),
        };
        format!("{message}.{signature}")
    }

    /// A token with the usual claims.
    pub(super) fn token(&self, algorithm: &str, id: &str) -> String {
        self.sign(&json!({"alg": algorithm, "kid": id}), &claims(json!({})))
    }
}

/// An RSA key as `jwk`, and as `tokens` one for each algorithm. `openssl dgst -sign` made them, and they expire in 3000.
pub(super) fn rsa() -> Value {
    serde_json::from_str(include_str!("rsa.json")).unwrap()
}

pub(super) fn encoded(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

pub(super) fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64()
}

/// Valid claims for Ada of team `red`, with changes. Null removes a claim.
pub(super) fn claims(changes: Value) -> Value {
    let mut claims = json!({"iss": ISSUER, "aud": "boards", "sub": "ada", "team": "red", "exp": now() as u64 + 3_600});
    let Value::Object(changes) = changes else { panic!("claims are an object") };
    claims.as_object_mut().unwrap().extend(changes);
    claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    claims
}

/// A token that is signed with [`SECRET`].
pub(super) fn token(changes: Value) -> String {
    Signer::secret(SECRET).sign(&json!({"alg": "HS256", "typ": "JWT"}), &claims(changes))
}

/// A client of node 1 with such a token.
pub(super) fn holder(sites: &Sites, changes: Value) -> Api {
    sites.guest(1).bearer(&token(changes))
}

/// `accepted`, or the `reason` of the token's rejection.
#[track_caller]
pub(super) fn verdict(sites: &Sites, token: &str) -> String {
    let reply = sites.guest(1).bearer(token).get("/me");
    if reply.status == 200 {
        return "accepted".to_owned();
    }
    text(&reply.fails(401, "unauthenticated").json()["reason"]).to_owned()
}

//! Access tokens: a fixed prefix and 256 random bits in hexadecimal. They cannot be guessed, so a fast hash suffices.

use polyarch_model::api::users::{Secret, Token};

use crate::config::derived::now;
use crate::random::random_u128;

/// Distinguishes tokens from passwords, and lets secret scanners find them.
const PREFIX: &str = "polyarch_";

pub(super) fn generate(label: String) -> (Token, Secret) {
    let text = format!("{PREFIX}{:032x}{:032x}", random_u128(), random_u128());
    (Token { hash: blake3::hash(text.as_bytes()).into(), label, created_ms: now().wall_ms }, text.into())
}

/// The hash under which a token is stored, or `None` if the secret does not have the form of a token.
pub(crate) fn hash(secret: &[u8]) -> Option<[u8; 32]> {
    (secret.strip_prefix(PREFIX.as_bytes())?.len() == 64).then(|| blake3::hash(secret).into())
}

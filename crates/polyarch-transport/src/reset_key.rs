//! The keys with which a restarted node ends the connections of its previous process (RFC 9000, section 10.3).
//!
//! A stateless reset is accepted only with the token that the previous process issued, and it is sent only for a
//! connection id that the node recognizes as its own. Both keys are therefore derived from the node's private key.

use std::sync::Arc;

use quinn::crypto::{CryptoError, HmacKey};
use quinn_proto::HashedConnectionIdGenerator;

/// A secret that is the same in every process that uses one private key.
#[derive(Clone)]
pub(crate) struct ResetKey([u8; blake3::KEY_LEN]);

impl ResetKey {
    pub(crate) fn derive(private_key: &[u8]) -> Self {
        Self(blake3::derive_key("polyarch QUIC stateless reset key v1", private_key))
    }

    pub(crate) fn endpoint_config(&self) -> quinn::EndpointConfig {
        let id_key = blake3::derive_key("polyarch QUIC connection id key v1", &self.0);
        let id_key = u64::from_le_bytes(*id_key.first_chunk().expect("a key has 32 bytes"));
        let mut config = quinn::EndpointConfig::new(Arc::new(self.clone()));
        config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(id_key)));
        config
    }
}

impl HmacKey for ResetKey {
    fn sign(&self, data: &[u8], signature_out: &mut [u8]) {
        signature_out.copy_from_slice(blake3::keyed_hash(&self.0, data).as_bytes());
    }

    fn signature_len(&self) -> usize {
        blake3::OUT_LEN
    }

    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), CryptoError> {
        // This comparison takes constant time.
        (blake3::keyed_hash(&self.0, data) == *signature).then_some(()).ok_or(CryptoError)
    }
}

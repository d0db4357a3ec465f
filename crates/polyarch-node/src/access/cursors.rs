//! The protection of the positions in the ledger and the log that clients receive.

use bytes::Bytes;

use crate::random::random_bytes;

/// A key of one process, so no other node accepts its cursors.
#[derive(Clone, Copy)]
pub(crate) struct CursorKey([u8; 32]);

impl CursorKey {
    pub(crate) fn random() -> Self {
        Self(random_bytes())
    }

    /// Deterministic authenticated encryption (SIV): the position's MAC is also the nonce of the key stream.
    pub(crate) fn seal(&self, position: &[u8]) -> Bytes {
        let mac = blake3::keyed_hash(&self.0, position);
        [mac.as_bytes(), &self.apply_key_stream(mac.as_bytes(), position)[..]].concat().into()
    }

    /// `None` if another key has sealed it, or it was changed.
    pub(crate) fn open(&self, sealed: &[u8]) -> Option<Bytes> {
        let (mac, encrypted) = sealed.split_first_chunk::<32>()?;
        let position = self.apply_key_stream(mac, encrypted);
        (blake3::keyed_hash(&self.0, &position) == *mac).then(|| position.into())
    }

    fn apply_key_stream(&self, nonce: &[u8; 32], bytes: &[u8]) -> Vec<u8> {
        let mut stream = vec![0; bytes.len()];
        let mut hasher = blake3::Hasher::new_derive_key("polyarch cursor");
        hasher.update(&self.0).update(nonce).finalize_xof().fill(&mut stream);
        stream.iter().zip(bytes).map(|(mask, byte)| mask ^ byte).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_hides_its_position_and_opens_only_unchanged_and_with_its_key() {
        let key = CursorKey([1; 32]);
        let sealed = key.seal(b"secret");
        assert!(!sealed.ends_with(b"secret"));
        assert_eq!(key.open(&sealed).unwrap(), "secret");
        assert_eq!(key.open(&sealed[..sealed.len() - 1]), None);
        assert_eq!(CursorKey([2; 32]).open(&sealed), None);
    }
}

//! The texts of scripts that members have exchanged, so that later requests carry only a hash.
//!
//! A sender only guesses what a recipient has. If the recipient is missing a text, it runs no request of that group and
//! responds with `ScriptMissing`, and the sender repeats the group with its texts. The hash is BLAKE3, because all users
//! share these texts, and the SHA-1 that names a script has collisions.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_model::api::redis::Commands;
use polyarch_redis::Invocation;

use super::Router;
use crate::api::forward::Work;

/// A shorter text is always sent.
const TEXT_BYTES_MIN: usize = 256;
/// The sent texts are discarded when they exceed this, and so are the received ones.
const TEXTS_BYTES_MAX: usize = 32 << 20;

type Hash = [u8; 32];

#[derive(Debug, Default)]
pub(super) struct ScriptTexts {
    /// The hash of each text, and its recipients. Comparing long texts is faster than hashing them.
    sent: BTreeMap<Bytes, (Hash, BTreeSet<u32>)>,
    sent_bytes: usize,
    received: BTreeMap<Hash, Bytes>,
    received_bytes: usize,
}

impl ScriptTexts {
    /// Replaces the texts that member `to` has got before, and records that it now gets the others.
    pub(super) fn abbreviate(&mut self, request: &mut Commands, to: u32) {
        for (_, invocation) in request.scripts_mut() {
            if let Some(hash) = long_text(invocation).and_then(|text| self.send(text, to)) {
                invocation.replace_script_text(hash);
            }
        }
    }

    /// Returns the hash if the member has got the text before.
    fn send(&mut self, text: &Bytes, to: u32) -> Option<Hash> {
        if let Some((hash, recipients)) = self.sent.get_mut(text) {
            let is_new = recipients.insert(to);
            return if is_new { None } else { Some(*hash) };
        }
        if self.sent_bytes + text.len() > TEXTS_BYTES_MAX {
            self.sent.clear();
            self.sent_bytes = 0;
        }
        self.sent_bytes += text.len();
        // The text can be a slice of a much larger buffer.
        self.sent.insert(Bytes::copy_from_slice(text), (hash_of(text), BTreeSet::from([to])));
        None
    }

    /// Replaces hashes with their texts, and keeps new texts if `keeps`. Returns false if a text is missing.
    fn restore(&mut self, request: &mut Commands, keeps: bool) -> bool {
        for (_, invocation) in request.scripts_mut() {
            if let Some(hash) = invocation.script_hash() {
                let Some(text) = self.received.get(&hash) else { return false };
                invocation.restore_script_text(text.clone());
            } else if keeps && let Some(text) = long_text(invocation) {
                self.keep(text);
            }
        }
        true
    }

    fn keep(&mut self, text: &Bytes) {
        let hash = hash_of(text);
        if self.received.contains_key(&hash) {
            return;
        }
        if self.received_bytes + text.len() > TEXTS_BYTES_MAX {
            self.received.clear();
            self.received_bytes = 0;
        }
        self.received_bytes += text.len();
        self.received.insert(hash, text.clone());
    }

    pub(super) fn validate(&self) -> Result<(), &'static str> {
        let sent_bytes: usize = self.sent.keys().map(Bytes::len).sum();
        let received_bytes: usize = self.received.values().map(Bytes::len).sum();
        if sent_bytes != self.sent_bytes || received_bytes != self.received_bytes {
            return Err("the bytes of the texts of scripts are miscounted");
        }
        Ok(())
    }
}

impl Router<'_> {
    /// Whether a stream's next message, which goes to member `to`, may have hashes instead of texts. Resets the stream's
    /// `needs_texts`.
    pub(super) fn may_abbreviate(&self, needs_texts: &mut bool, to: u32) -> bool {
        !std::mem::take(needs_texts) && self.exchanges_hashes(to)
    }

    /// Makes the scripts of a request from member `from` ready to run. Returns false if a text is missing.
    pub(super) fn restore_scripts(&mut self, work: &mut Work, from: u32) -> bool {
        let keeps = self.exchanges_hashes(from);
        let texts = &mut self.state.script_texts;
        match work {
            Work::Commands(request) => texts.restore(request, keeps),
            Work::Batch(batch) => batch.requests.iter_mut().all(|(request, _)| texts.restore(request, keeps)),
            _ => true,
        }
    }

    fn exchanges_hashes(&self, member: u32) -> bool {
        member != self.config.server_id
    }
}

fn long_text(invocation: &Invocation) -> Option<&Bytes> {
    invocation.script_text().filter(|text| text.len() >= TEXT_BYTES_MIN)
}

fn hash_of(text: &[u8]) -> Hash {
    *blake3::hash(text).as_bytes()
}

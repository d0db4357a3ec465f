//! The texts of the scripts that the clients of one node have sent.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use polyarch_redis::ScriptTexts;
use sha1_smol::{Digest, Sha1};

/// A user has two generations of this size.
const GENERATION_BYTES_MAX: usize = 32 << 20;
/// What a script counts in addition to its text.
const ENTRY_BYTES: usize = 128;

/// Scripts by their SHA-1. Users do not share them, because SHA-1 has collisions.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ScriptCache(Mutex<HashMap<String, Generations>>);

/// A script that is used moves to the young generation. When that is full, it replaces the old one.
#[derive(Debug, Default)]
struct Generations {
    /// Which of the successive users of one name the scripts belong to.
    owner: u32,
    young: HashMap<Digest, Bytes>,
    young_bytes: usize,
    old: HashMap<Digest, Bytes>,
}

impl ScriptCache {
    /// Calls `use_texts` with the scripts of one user. `owner` distinguishes it from removed users of that name.
    pub fn with_user<T>(&self, user: &str, owner: u32, use_texts: impl FnOnce(&mut dyn ScriptTexts) -> T) -> T {
        use_texts(&mut UserScripts { cache: self, user, owner })
    }

    /// The SHA-1 of a script, in hexadecimal.
    pub fn name_of(source: &[u8]) -> String {
        sha1(source).to_string()
    }

    pub(crate) fn remove(&self, source: &[u8]) {
        let digest = sha1(source);
        for scripts in self.0.lock().unwrap_or_else(PoisonError::into_inner).values_mut() {
            scripts.young.remove(&digest);
            scripts.old.remove(&digest);
        }
    }
}

/// Locks for each access, so that no hash is computed under the lock.
struct UserScripts<'a> {
    cache: &'a ScriptCache,
    user: &'a str,
    owner: u32,
}

impl UserScripts<'_> {
    fn locked<T>(&self, access: impl FnOnce(&mut Generations) -> T) -> T {
        let mut users = self.cache.0.lock().unwrap_or_else(PoisonError::into_inner);
        let scripts = users.entry(self.user.to_owned()).or_default();
        if scripts.owner != self.owner {
            *scripts = Generations { owner: self.owner, ..Generations::default() };
        }
        access(scripts)
    }
}

impl ScriptTexts for UserScripts<'_> {
    fn get(&mut self, name: &[u8]) -> Option<Bytes> {
        let name = str::from_utf8(name).ok().filter(|name| name.bytes().all(|digit| digit.is_ascii_hexdigit()))?;
        let digest = name.parse().ok()?;
        self.locked(|scripts| scripts.get(digest))
    }

    fn insert(&mut self, source: &[u8]) {
        let digest = sha1(source);
        self.locked(|scripts| {
            if scripts.get(digest).is_none() {
                scripts.insert(digest, Bytes::copy_from_slice(source));
            }
        });
    }

    fn clear(&mut self) {
        self.locked(std::mem::take);
    }
}

impl Generations {
    fn get(&mut self, digest: Digest) -> Option<Bytes> {
        if let Some(source) = self.old.remove(&digest) {
            self.insert(digest, source);
        }
        self.young.get(&digest).cloned()
    }

    fn insert(&mut self, digest: Digest, source: Bytes) {
        let bytes = ENTRY_BYTES + source.len();
        if self.young_bytes + bytes > GENERATION_BYTES_MAX {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += bytes;
        self.young.insert(digest, source);
    }
}

pub(crate) fn sha1(bytes: &[u8]) -> Digest {
    Sha1::from(bytes).digest()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_keeps_the_scripts_that_are_in_use() {
        let mut scripts = Generations::default();
        let source = Bytes::from(vec![0; 1 << 20]);
        for number in 0..200 {
            scripts.insert(sha1(&[number]), source.clone());
            assert!(scripts.get(sha1(&[0])).is_some());
            assert!(scripts.young.len() + scripts.old.len() <= 64);
        }
        assert_eq!(scripts.get(sha1(&[1])), None);
    }
}

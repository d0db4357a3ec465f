//! The contents of one simulated file: its cached bytes, its durable bytes and its dirty pages.

use std::collections::BTreeMap;

use super::SplitMix64;

/// The number of earlier versions of an unsynced page that a crash can choose from, in addition to the latest.
const PAGE_VERSIONS_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct FileState {
    /// The contents that processes see.
    pub(super) bytes: Vec<u8>,
    /// The contents after a power failure that loses all unsynced data.
    pub(super) durable: Vec<u8>,
    /// The pages that the next sync writes, each with its versions since the last sync.
    pub(super) dirty: BTreeMap<usize, Vec<Vec<u8>>>,
}

impl FileState {
    pub(super) fn write(&mut self, bytes: &[u8], offset: usize, page_bytes: usize) {
        if bytes.is_empty() {
            return;
        }
        let end = offset + bytes.len();
        for page in offset / page_bytes..end.div_ceil(page_bytes) {
            let before = page_of(&self.bytes, page, page_bytes).to_vec();
            match self.dirty.get_mut(&page) {
                None => drop(self.dirty.insert(page, Vec::new())),
                Some(versions) if versions.len() < PAGE_VERSIONS_MAX => versions.push(before),
                Some(_) => {}
            }
        }
        self.bytes.resize(self.bytes.len().max(end), 0);
        self.bytes[offset..end].copy_from_slice(bytes);
    }

    pub(super) fn sync(&mut self, page_bytes: usize) {
        self.durable.resize(self.bytes.len(), 0);
        for page in std::mem::take(&mut self.dirty).into_keys() {
            put_page(&mut self.durable, page, page_of(&self.bytes, page, page_bytes), page_bytes);
        }
    }

    /// Writes some pages and marks all of them as clean.
    pub(super) fn fail_sync(&mut self, random: &mut SplitMix64, page_bytes: usize) {
        let keep = random.below(5);
        for page in std::mem::take(&mut self.dirty).into_keys() {
            if random.is_below(keep, 4) {
                let content = page_of(&self.bytes, page, page_bytes);
                let len = self.durable.len().max(page * page_bytes + content.len());
                self.durable.resize(len, 0);
                put_page(&mut self.durable, page, content, page_bytes);
            }
        }
    }

    /// Returns, for each unsynced page in order, whether it survived.
    pub(super) fn crash(&mut self, random: &mut SplitMix64, keep: u64, page_bytes: usize) -> Vec<bool> {
        let mut kept = Vec::new();
        let grown = (self.bytes.len() - self.durable.len()) as u64;
        let len = self.durable.len()
            + match random.below(3) {
                0 => 0,
                1 => random.below(grown + 1) as usize,
                _ => grown as usize,
            };
        self.durable.resize(self.bytes.len(), 0);
        for (page, versions) in std::mem::take(&mut self.dirty) {
            let is_kept = random.is_below(keep, 4);
            kept.push(is_kept);
            if is_kept {
                let version = random.below(versions.len() as u64 + 1) as usize;
                let content = match versions.get(version) {
                    Some(version) => version,
                    None => page_of(&self.bytes, page, page_bytes),
                };
                put_page(&mut self.durable, page, content, page_bytes);
            }
        }
        self.durable.truncate(len);
        self.bytes = self.durable.clone();
        kept
    }
}

fn page_of(bytes: &[u8], page: usize, page_bytes: usize) -> &[u8] {
    let start = (page * page_bytes).min(bytes.len());
    &bytes[start..(start + page_bytes).min(bytes.len())]
}

fn put_page(bytes: &mut [u8], page: usize, content: &[u8], page_bytes: usize) {
    let start = page * page_bytes;
    bytes[start..start + content.len()].copy_from_slice(content);
}

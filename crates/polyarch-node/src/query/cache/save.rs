//! The writing of one keyspace's cache file, while its indexes change.
//!
//! The writer holds an index's lock for 4,096 entries at a time, and copies references to them. It then gets the chain
//! heads from the driver, which syncs the log first. The file lists the keys that have changed during the copy or are
//! still in the backlog, and a start indexes them again.

use std::io;

use polyarch_model::model::chain::ChainHeads;
use polyarch_query::IndexImage;
use polyarch_store::files::{Directory, Files};

use super::file::{CacheFile, Header, IndexHeader};
use super::file_name;
use crate::query::Indexes;
use crate::query::indexes::ReadyIndexes;
use crate::view::Found;

/// The file that is being written.
const UNFINISHED: &str = "unfinished";

pub(super) struct Save<'a> {
    pub(super) indexes: &'a Indexes,
    /// Returns the chain heads of all that is published, or `None` if the node has failed or is stopping.
    pub(super) heads: &'a dyn Fn() -> Option<ChainHeads>,
    pub(super) is_stopping: &'a dyn Fn() -> bool,
}

impl Save<'_> {
    /// Replaces the file. The error is [`io::ErrorKind::Interrupted`] if the node is stopping or an index was replaced.
    pub(super) fn run(&self, found: &Found, ready: &ReadyIndexes) -> io::Result<()> {
        let (header, images) = self.copy(found, ready).ok_or(io::ErrorKind::Interrupted)?;
        let directory = Directory::open(self.indexes.cache.directory.path())?;
        let written = self.write(&directory, &header, images);
        let replaced = written.and_then(|()| directory.rename(UNFINISHED, &file_name(found.keyspace)));
        // The next start removes it otherwise.
        replaced.inspect_err(|_| _ = directory.remove(UNFINISHED))
    }

    /// A key that is not stale had the same record and the same entries during the copy and at the heads.
    fn copy(&self, found: &Found, ready: &ReadyIndexes) -> Option<(Header, Vec<IndexImage>)> {
        let indexes = self.indexes;
        indexes.begin_copy(found)?;
        let mut headers = Vec::new();
        let mut images = Vec::new();
        for (paths, index) in &ready.indexes {
            let mut image = IndexImage::default();
            while image.copy_step(index) && !(self.is_stopping)() {}
            let (entries, memory_bytes) = image.size();
            headers.push(IndexHeader { paths: paths.clone(), entries, memory_bytes });
            images.push(image);
        }
        let heads = (self.heads)().filter(|_| !(self.is_stopping)());
        let stale_keys = indexes.end_copy(found, ready)?;
        let fingerprint = indexes.cache.fingerprint(found.keyspace, ready.rendering);
        let log_end = indexes.reads.view.published().position;
        Some((Header { fingerprint, heads: heads?, stale_keys, log_end, indexes: headers }, images))
    }

    fn write(&self, directory: &Directory, header: &Header, images: Vec<IndexImage>) -> io::Result<()> {
        let mut file = CacheFile::create(directory.create(UNFINISHED)?, header)?;
        for image in images {
            image.write_blocks(|block| {
                if (self.is_stopping)() { Err(io::ErrorKind::Interrupted.into()) } else { file.write_block(block) }
            })?;
        }
        file.sync()
    }
}

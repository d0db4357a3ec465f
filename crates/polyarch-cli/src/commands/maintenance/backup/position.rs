//! The position of a backup: all that a later increment needs of it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use polyarch_protocol::{ChainHeads, SnapshotPart};
use polyarch_store::BackupManifest;
use polyarch_store::files::{Directory, Files};
use serde::{Deserialize, Serialize};

use super::set::BackupSet;
use crate::commands::maintenance::archive;
use crate::failure::Failure;
use crate::terminal::read_bounded;

const FORMAT: u32 = 1;
const FILE_BYTES_MAX: usize = 64 << 20;

/// The chain heads at the end of a backup, by the id of the root and of each placement.
#[derive(Debug, Default)]
pub(super) struct Position(BTreeMap<String, ChainHeads>);

/// The file of `--write-position`.
#[derive(Serialize, Deserialize)]
struct PositionFile {
    format: u32,
    /// The last part of each backup, in Base64.
    heads: BTreeMap<String, String>,
}

impl Position {
    /// Reads a backup's directory or archive, or a position file. It reads only the ends of the backups.
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        if path.is_dir() {
            return Self::of(&BackupSet::at(path, path)?);
        }
        let read = Self::read_file(path).map_err(|error| Failure::file(path, &error));
        read.map_err(|failure| {
            failure
                .hint("--since needs a backup's directory, its uncompressed archive, or a file from --write-position")
        })
    }

    pub(super) fn of(set: &BackupSet) -> Result<Self, Failure> {
        let mut position = Self::default();
        for part in [&set.top].into_iter().chain(set.placements.values()) {
            position.add_directory(&part.directory).map_err(|error| Failure::file(&part.name, &error))?;
        }
        Ok(position)
    }

    pub(super) fn heads(&self, cluster_id: &str) -> Option<&ChainHeads> {
        self.0.get(cluster_id)
    }

    /// Replaces a regular file atomically, and writes to anything else directly.
    pub(super) fn write(self, path: &Path) -> io::Result<()> {
        let encode = |(cluster_id, heads)| (cluster_id, BASE64.encode(SnapshotPart::End(heads).encode()));
        let file = PositionFile { format: FORMAT, heads: self.0.into_iter().map(encode).collect() };
        let text = toml::to_string(&file).map_err(io::Error::other)?;
        let is_special = path.symlink_metadata().is_ok_and(|metadata| !metadata.is_file());
        match path.file_name().and_then(|name| name.to_str()).filter(|_| !is_special) {
            Some(name) => {
                let parent = Path::new(".").join(path).with_file_name("");
                Directory::existing(parent)?.write_atomically(name, text.as_bytes())
            }
            None => fs::write(path, text),
        }
    }

    fn add_directory(&mut self, directory: &Path) -> io::Result<()> {
        let manifest = BackupManifest::read(directory)?;
        let manifest = manifest.ok_or_else(|| io::Error::other("it is not a complete backup"))?;
        let file = File::open(directory.join(archive::SNAPSHOT))?;
        let heads = manifest.read_heads(&file, file.metadata()?.len())?;
        self.0.insert(manifest.cluster_id, heads);
        Ok(())
    }

    fn read_file(path: &Path) -> io::Result<Self> {
        let mut file = File::open(path)?;
        let start = archive::read_block(&mut file)?;
        if archive::is_header(&start) {
            let mut position = Self::default();
            for (manifest, end) in archive::manifests(&file)? {
                let heads = manifest.read_heads(&file, end)?;
                position.0.insert(manifest.cluster_id, heads);
            }
            return Ok(position);
        }
        let bytes = read_bounded(start.as_slice().chain(file), FILE_BYTES_MAX)?;
        bytes.and_then(|bytes| Self::parse(&bytes)).ok_or_else(|| io::Error::other("it has no position of a backup"))
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let file: PositionFile = toml::from_str(str::from_utf8(bytes).ok()?).ok()?;
        if file.format != FORMAT {
            return None;
        }
        let mut position = Self::default();
        for (cluster_id, part) in file.heads {
            let SnapshotPart::End(heads) = SnapshotPart::decode(&BASE64.decode(part).ok()?).ok()? else { return None };
            position.0.insert(cluster_id, heads);
        }
        Some(position)
    }
}

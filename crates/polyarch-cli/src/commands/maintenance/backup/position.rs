//! The position of a backup: all that a later increment needs of it.
//!
//! A position file is TOML with `format = 1` and the table `heads`, which maps the id of the root and of each placement
//! to the `End` part of its backup, in Base64. Since 0.9, that file and the `placements.toml` of an increment can have
//! the table `omitted`, which has the same form. It keeps the positions of earlier backups for the placements that this
//! backup omits.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::replication::snapshot::SnapshotPart;
use polyarch_store::BackupManifest;
use polyarch_store::files::{Directory, Files};
use serde::{Deserialize, Serialize};

use super::set::{BackupSet, LIST, PlacementList};
use crate::commands::maintenance::archive;
use crate::failure::Failure;
use crate::terminal::read_bounded;

const FORMAT: u32 = 1;
const FILE_BYTES_MAX: usize = 64 << 20;

/// The chain heads at the end of a backup, by the id of the root and of each placement.
#[derive(Debug, Default)]
pub(super) struct Position {
    heads: BTreeMap<String, ChainHeads>,
    /// Those of earlier backups, for the placements that this backup omits.
    omitted: BTreeMap<String, ChainHeads>,
}

/// The file of `--write-position`.
#[derive(Serialize, Deserialize)]
struct PositionFile {
    format: u32,
    /// The last part of each backup, in Base64.
    heads: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    omitted: BTreeMap<String, String>,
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
        position.add_omitted(set.list.as_ref()).map_err(|error| Failure::file(&set.top.name.join(LIST), &error))?;
        Ok(position)
    }

    pub(super) fn heads(&self, cluster_id: &str) -> Option<&ChainHeads> {
        self.heads.get(cluster_id).or_else(|| self.omitted.get(cluster_id))
    }

    /// Whether the backup has no part with this id, so that any heads are those of an earlier backup.
    pub(super) fn omits(&self, cluster_id: &str) -> bool {
        !self.heads.contains_key(cluster_id)
    }

    /// The heads that an increment with these parts passes on to the next one.
    pub(super) fn omitted_by(&self, cluster_ids: &[String]) -> BTreeMap<String, String> {
        encode(self.omitted.iter().chain(&self.heads).filter(|(cluster_id, _)| !cluster_ids.contains(cluster_id)))
    }

    /// Replaces a regular file atomically, and writes to anything else directly.
    pub(super) fn write(self, path: &Path) -> io::Result<()> {
        let file = PositionFile { format: FORMAT, heads: encode(&self.heads), omitted: encode(&self.omitted) };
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
        self.heads.insert(manifest.cluster_id, heads);
        Ok(())
    }

    fn add_omitted(&mut self, list: Option<&PlacementList>) -> io::Result<()> {
        if let Some(list) = list {
            self.omitted = decode(&list.omitted).ok_or_else(|| io::Error::other("it has an invalid position"))?;
        }
        Ok(())
    }

    fn read_file(path: &Path) -> io::Result<Self> {
        let mut file = File::open(path)?;
        let start = archive::read_block(&mut file)?;
        if archive::is_header(&start) {
            let mut position = Self::default();
            for (manifest, end) in archive::manifests(&file)? {
                let heads = manifest.read_heads(&file, end)?;
                position.heads.insert(manifest.cluster_id, heads);
            }
            position.add_omitted(archive::placement_list(&file)?.as_ref())?;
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
        Some(Self { heads: decode(&file.heads)?, omitted: decode(&file.omitted)? })
    }
}

fn encode<'a>(all: impl IntoIterator<Item = (&'a String, &'a ChainHeads)>) -> BTreeMap<String, String> {
    let text = |heads: &ChainHeads| BASE64.encode(SnapshotPart::End(heads.clone()).encode());
    all.into_iter().map(|(cluster_id, heads)| (cluster_id.clone(), text(heads))).collect()
}

fn decode(texts: &BTreeMap<String, String>) -> Option<BTreeMap<String, ChainHeads>> {
    let mut all = BTreeMap::new();
    for (cluster_id, text) in texts {
        let SnapshotPart::End(heads) = SnapshotPart::decode(&BASE64.decode(text).ok()?).ok()? else { return None };
        all.insert(cluster_id.clone(), heads);
    }
    Some(all)
}

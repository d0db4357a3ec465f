//! The directory that one `polyarch backup` writes: the backup of the root, and those of the placements.
//!
//! | path | contents |
//! |---|---|
//! | `.` | the backup of the root, or of the one placement that was selected |
//! | `placements/NAME` | the backup of a placement |
//! | `placements.toml` | the placements that the cluster had, and the positions of omitted ones; releases before 0.5 did not write it |

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use polyarch_client::PlacementName;
use polyarch_store::files::{Directory, Files};
use polyarch_store::{BackupManifest, root_subdirectory};
use serde::{Deserialize, Serialize};

use crate::failure::Failure;

pub(crate) const PLACEMENTS: &str = "placements";
pub(crate) const LIST: &str = "placements.toml";
pub(crate) const LIST_BYTES_MAX: usize = 1 << 20;

/// The backups in one directory or archive. None of them is verified.
#[derive(Debug, Clone)]
pub(crate) struct BackupSet {
    /// The root, or the only placement.
    pub(crate) top: Part,
    pub(crate) placements: BTreeMap<PlacementName, Part>,
    pub(crate) list: Option<PlacementList>,
}

/// The backup of the root or of one placement.
#[derive(Debug, Clone)]
pub(crate) struct Part {
    pub(crate) directory: PathBuf,
    /// Its name in messages, which is not that of a temporary directory.
    pub(crate) name: PathBuf,
}

/// `placements.toml`. It is not in the manifest, so that an older release can still restore the root.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct PlacementList {
    /// The placements that the backup was meant to cover.
    pub(crate) placements: Vec<String>,
    /// The placements that `--except-placement` left out.
    pub(crate) excepted: Vec<String>,
    /// Where earlier backups of the chain left the placements that this one omits, as in a position file.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) omitted: BTreeMap<String, String>,
}

impl BackupSet {
    /// Whether the directory has a backup, complete or not.
    pub(crate) fn is_in(directory: &Path) -> bool {
        BackupManifest::is_in(directory) || root_subdirectory(directory).is_some() || directory.join(LIST).exists()
    }

    /// Lists the backups in a directory, which messages call `name`.
    pub(crate) fn at(directory: &Path, name: &Path) -> Result<Self, Failure> {
        let part = |path: &Path| Part { directory: directory.join(path), name: name.join(path) };
        let top = if let Some(root) = root_subdirectory(directory) {
            part(root)
        } else {
            Part { directory: directory.to_owned(), name: name.to_owned() }
        };
        let parent = directory.join(PLACEMENTS);
        let mut placements = BTreeMap::new();
        for placement in placement_names(&parent).map_err(|error| Failure::file(&parent, &error))? {
            let path = Path::new(PLACEMENTS).join(placement.as_str());
            placements.insert(placement, part(&path));
        }
        let list = PlacementList::read(directory).map_err(|error| Failure::file(&name.join(LIST), &error))?;
        Ok(Self { top, placements, list })
    }

    /// The placements that the backup was meant to cover, and does not have.
    pub(crate) fn missing(&self) -> impl Iterator<Item = PlacementName> + '_ {
        let listed = self.list.iter().flat_map(|list| &list.placements).filter_map(|name| name.parse().ok());
        listed.filter(|name: &PlacementName| !self.placements.contains_key(name))
    }

    /// Whether the cluster no longer had the placement.
    pub(crate) fn shows_deletion(&self, placement: &PlacementName) -> bool {
        let is_unlisted = |list: &PlacementList| list.all().all(|listed| listed != *placement);
        !self.placements.contains_key(placement) && self.list.as_ref().is_some_and(is_unlisted)
    }

    /// Whether this is the root's part of a larger directory, which also has a backup of the placement.
    pub(crate) fn has_beside(&self, placement: &PlacementName) -> bool {
        let is_root_alone = self.list.is_none() && self.placements.is_empty();
        let beside = self.top.directory.join("..").join(PLACEMENTS).join(placement.as_str());
        is_root_alone && BackupManifest::is_in(&beside)
    }
}

impl PlacementList {
    pub(crate) fn write(&self, directory: &Path) -> Result<(), Failure> {
        let text = toml::to_string(self).map_err(io::Error::other);
        // A reader would reject the backup. Without the positions, the next increment is only larger.
        if text.as_ref().is_ok_and(|text| text.len() > LIST_BYTES_MAX) && !self.omitted.is_empty() {
            return Self { omitted: BTreeMap::new(), ..self.clone() }.write(directory);
        }
        let written = text.and_then(|text| Directory::existing(directory)?.write_atomically(LIST, text.as_bytes()));
        written.map_err(|error| Failure::file(&directory.join(LIST), &error))
    }

    /// All placements that the cluster had.
    pub(crate) fn all(&self) -> impl Iterator<Item = PlacementName> + '_ {
        self.placements.iter().chain(&self.excepted).filter_map(|name| name.parse().ok())
    }

    fn read(directory: &Path) -> io::Result<Option<Self>> {
        if !directory.join(LIST).exists() {
            return Ok(None);
        }
        let bytes = Directory::existing(directory)?.read_small(LIST, LIST_BYTES_MAX)?.unwrap_or_default();
        Self::parse(&bytes).map(Some)
    }

    pub(crate) fn parse(bytes: &[u8]) -> io::Result<Self> {
        toml::from_str(&String::from_utf8_lossy(bytes)).map_err(|_| io::Error::other("it is not a list of placements"))
    }
}

/// The failure of a command that has done everything except for these placements.
pub(crate) fn left_out(subject: &str, placements: &[PlacementName]) -> Failure {
    let names: Vec<&str> = placements.iter().map(PlacementName::as_str).collect();
    Failure::incomplete(format_args!("{subject} left out these placements: {}", names.join(", ")))
}

fn placement_names(parent: &Path) -> io::Result<Vec<PlacementName>> {
    let entries = match fs::read_dir(parent) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        names.extend(entry?.file_name().to_str().and_then(|name| name.parse::<PlacementName>().ok()));
    }
    Ok(names)
}

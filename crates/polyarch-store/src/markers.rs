//! The marker files, which record what the log and the state store must contain so that data loss is detected.
//!
//! | file | records | written |
//! |---|---|---|
//! | `checkpoint.toml` | the minimum position of the state store | after the flush of each checkpoint |
//! | `log.toml` | the latest segment with which the log can begin | before segments are removed |
//!
//! Each file is replaced atomically, and is synced before the event that it records may happen or be relied on. If the
//! log begins earlier than `log.toml` records, a removal was interrupted. Without that file, no segment was ever
//! removed.
//!
//! A third marker file, `repair/ready.toml`, exists while a repair installs its result: see [`is_unfinished`].

use std::io;
use std::path::Path;

use polyarch_model::storage::LogPosition;
use polyarch_model::text::one_line;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::files::{Files, exists};

/// The file that records the state store's position.
pub(crate) const CHECKPOINT: &str = "checkpoint.toml";
/// The file that records where the log begins.
pub(crate) const LOG_BEGINS: &str = "log.toml";
/// The directory in which a repair builds the new files.
pub(crate) const REPAIR: &str = "repair";
/// The file in [`REPAIR`] that marks the new files as complete and records how to install them.
pub(crate) const READY: &str = "ready.toml";
/// The empty file that a repair leaves in the data directory. The node that starts next removes it.
pub const REPAIRED_FILE: &str = "repaired";
const BYTES_MAX: usize = 4_096;
const VERSION: u32 = 1;

// Unknown fields are ignored, so that the version number of a newer format can be read.
#[derive(Serialize, Deserialize)]
struct CheckpointMark {
    version: u32,
    segment: u64,
    offset: u64,
}

#[derive(Serialize, Deserialize)]
struct LogBegins {
    version: u32,
    begins: u64,
}

/// Why `checkpoint.toml` or `log.toml` is unusable. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MarkError {
    /// The file cannot be read.
    #[error("cannot read {file}: {source}")]
    Io {
        /// The file.
        file: &'static str,
        /// The system error.
        source: io::Error,
    },
    /// Written by a newer version: upgrade this node.
    #[error("{file} has format version {version}, which this version of polyarch does not support; upgrade this node")]
    Version {
        /// The file.
        file: &'static str,
        /// Its version.
        version: u32,
    },
    /// The file is damaged.
    #[error(
        "{file} is damaged: {what}. The file is only used to detect {}. If the disk is otherwise healthy, {}",
        guards(file),
        remedy(file)
    )]
    Damaged {
        /// The file.
        file: &'static str,
        /// What is wrong with it.
        what: String,
    },
}

fn guards(file: &str) -> &'static str {
    match file {
        LOG_BEGINS => "missing log segments",
        _ => "a state store that rolled back",
    }
}

fn remedy(file: &str) -> &'static str {
    match file {
        LOG_BEGINS => {
            "write the two lines `version = 1` and `begins = N` into it, where N is the number of the first \
             segment in log/"
        }
        _ => "run `polyarch verify`; if that finds no other problem, remove the file and restart the node",
    }
}

/// The minimum position of the state store; `None` before the first checkpoint.
pub(crate) fn read_mark(data: &impl Files) -> Result<Option<LogPosition>, MarkError> {
    let mark: Option<CheckpointMark> = read(data, CHECKPOINT)?;
    Ok(mark.map(|mark| LogPosition { segment: mark.segment, offset: mark.offset }))
}

/// Durably records the state store's position.
pub(crate) fn write_mark(data: &impl Files, position: LogPosition) -> io::Result<()> {
    let LogPosition { segment, offset } = position;
    write(data, CHECKPOINT, &CheckpointMark { version: VERSION, segment, offset })
}

/// The latest segment with which the log can begin. Segment numbers start at 1, even if the file contains 0.
pub(crate) fn read_log_begins(data: &impl Files) -> Result<u64, MarkError> {
    let found: Option<LogBegins> = read(data, LOG_BEGINS)?;
    Ok(found.map_or(1, |found| found.begins.max(1)))
}

/// Durably records that all segments before this one may have been removed.
pub(crate) fn write_log_begins(data: &impl Files, begins: u64) -> io::Result<()> {
    write(data, LOG_BEGINS, &LogBegins { version: VERSION, begins })
}

/// Whether a repair of a data directory was interrupted after it began to change the directory.
pub(crate) fn is_unfinished(directory: &Path) -> io::Result<bool> {
    exists(&directory.join(REPAIR).join(READY))
}

#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

fn read<T: DeserializeOwned>(data: &impl Files, file: &'static str) -> Result<Option<T>, MarkError> {
    let damaged = |what: String| MarkError::Damaged { file, what };
    let bytes = match data.read_small(file, BYTES_MAX) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(damaged(error.to_string())),
        Err(source) => return Err(MarkError::Io { file, source }),
        Ok(None) => return Ok(None),
        Ok(Some(bytes)) => bytes,
    };
    let text = std::str::from_utf8(&bytes).map_err(|_| damaged("it is not text".into()))?;
    let parsed = |error: toml::de::Error| damaged(one_line(error.message()));
    match toml::from_str::<Versioned>(text).map_err(parsed)?.version {
        VERSION => toml::from_str(text).map(Some).map_err(parsed),
        version => Err(MarkError::Version { file, version }),
    }
}

fn write(data: &impl Files, file: &str, contents: &impl Serialize) -> io::Result<()> {
    let text = toml::to_string(contents).map_err(io::Error::other)?;
    data.write_atomically(file, text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::simulated::SimulatedDisk;

    #[test]
    fn the_texts_are_frozen() {
        let disk = SimulatedDisk::new(1, 512);
        assert_eq!((read_mark(&disk).unwrap(), read_log_begins(&disk).unwrap()), (None, 1));
        let position = LogPosition { segment: 7, offset: 4_711 };
        write_mark(&disk, position).unwrap();
        write_log_begins(&disk, 5).unwrap();
        let text = |name: &str| String::from_utf8(disk.contents(name).unwrap()).unwrap();
        assert_eq!(text("checkpoint.toml"), "version = 1\nsegment = 7\noffset = 4711\n");
        assert_eq!(text("log.toml"), "version = 1\nbegins = 5\n");
        assert_eq!((read_mark(&disk).unwrap(), read_log_begins(&disk).unwrap()), (Some(position), 5));
    }

    #[test]
    fn an_invalid_marker_is_reported_with_its_file_name() {
        let disk = SimulatedDisk::new(1, 512);
        let said = |text: &[u8]| {
            disk.damage("log.toml", |bytes| *bytes = text.to_vec());
            read_log_begins(&disk).unwrap_err().to_string()
        };
        assert!(said(b"version = 2\nwhatever = 1").starts_with("log.toml has format version 2"));
        for text in [&b""[..], b"version = 1", b"\xff", &[b'#'; 5_000]] {
            assert!(said(text).starts_with("log.toml is damaged"), "{}", said(text));
        }
    }
}

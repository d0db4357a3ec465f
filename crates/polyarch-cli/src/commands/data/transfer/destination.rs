//! The output of an export: standard output, a stream such as a pipe, or a regular file that is replaced atomically.

use std::fs::{self, File, Metadata};
use std::io::{self, BufWriter, ErrorKind, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::Serialize;
use tempfile::{NamedTempFile, TempPath};

use crate::failure::Failure;
use crate::terminal::{Output, PathOrStdio, broken, write_json};

/// The longest chain of symbolic links, as on Linux.
const LINKS_MAX: usize = 40;

pub(crate) struct Destination {
    writer: BufWriter<File>,
    /// The path as the user wrote it; `None` for standard output.
    name: Option<PathBuf>,
    /// Whether the output is standard output and a terminal, for which [`Output`] escapes the text.
    is_terminal: bool,
    /// The temporary file that `writer` fills, and the path to rename it to.
    replacement: Option<(TempPath, PathBuf)>,
}

impl Destination {
    pub(crate) fn open(place: PathOrStdio) -> Result<Self, Failure> {
        let stdout = File::from(io::stdout().as_fd().try_clone_to_owned().map_err(|error| broken(&error))?);
        match place {
            PathOrStdio::File(path) if !is_same_file(&path, &stdout) => {
                Self::open_path(&path).map_err(|error| Failure::file(&path, &error))
            }
            _ => Ok(Self {
                is_terminal: stdout.is_terminal(),
                writer: BufWriter::new(stdout),
                name: None,
                replacement: None,
            }),
        }
    }

    fn open_path(path: &Path) -> io::Result<Self> {
        let existing = match fs::metadata(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            metadata => Some(metadata?),
        };
        let name = Some(path.to_owned());
        let target = if existing.as_ref().is_none_or(Metadata::is_file) { follow_links(path)? } else { None };
        let Some(target) = target else {
            let stream = File::options().append(true).open(path)?;
            return Ok(Self { writer: BufWriter::new(stream), name, is_terminal: false, replacement: None });
        };
        let (file, temporary) = NamedTempFile::new_in(directory_of(&target))?.into_parts();
        if let Some(existing) = existing {
            file.set_permissions(existing.permissions())?;
        }
        Ok(Self { writer: BufWriter::new(file), name, is_terminal: false, replacement: Some((temporary, target)) })
    }

    pub(super) fn is_stdout(&self) -> bool {
        self.name.is_none()
    }

    /// Whether the output is a temporary file, which is removed if this value is dropped before [`Self::finish`].
    pub(super) fn is_temporary(&self) -> bool {
        self.replacement.is_some()
    }

    pub(crate) fn write(&mut self, object: &impl Serialize) -> Result<(), Failure> {
        if self.is_terminal {
            let mut output = Output::stdout();
            return output.json(object).and_then(|()| output.flush());
        }
        write_json(&mut self.writer, object).map_err(|error| self.failure(&error))
    }

    pub(super) fn write_line(&mut self, line: &str) -> Result<(), Failure> {
        if self.is_terminal {
            let mut output = Output::stdout();
            return output.csv_line(line).and_then(|()| output.flush());
        }
        writeln!(self.writer, "{line}").map_err(|error| self.failure(&error))
    }

    pub(crate) fn finish(mut self) -> Result<(), Failure> {
        self.complete().map_err(|error| self.failure(&error))
    }

    fn complete(&mut self) -> io::Result<()> {
        self.writer.flush()?;
        let Some((temporary, target)) = self.replacement.take() else { return Ok(()) };
        self.writer.get_ref().sync_all()?;
        Ok(temporary.persist(target)?)
    }

    fn failure(&self, error: &io::Error) -> Failure {
        match &self.name {
            Some(name) => Failure::file(name, error),
            None => broken(error),
        }
    }
}

fn is_same_file(path: &Path, file: &File) -> bool {
    let identity = |metadata: Metadata| (metadata.dev(), metadata.ino());
    fs::metadata(path).is_ok_and(|at_path| file.metadata().is_ok_and(|open| identity(open) == identity(at_path)))
}

/// The path at the end of a chain of symbolic links, which need not exist. `None` if the chain leads to an open file
/// descriptor, whose owner would not see a replaced file.
fn follow_links(path: &Path) -> io::Result<Option<PathBuf>> {
    let mut path = path.to_owned();
    for _ in 0..=LINKS_MAX {
        let directory = directory_of(&path).canonicalize()?;
        if directory == Path::new("/dev/fd") || (directory.starts_with("/proc") && directory.ends_with("fd")) {
            return Ok(None);
        }
        match path.is_symlink() {
            true => path = directory.join(path.read_link()?),
            false => return Ok(Some(path)),
        }
    }
    Err(io::Error::other("too many levels of symbolic links"))
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

//! The file in which discarded write sets are saved for an operator to inspect.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use polyarch_model::model::write_set::WriteSet;
use polyarch_store::LeftOut;

use crate::failure::Failure;
use crate::json::WriteSetObject;
use crate::terminal::write_json;

/// A private file of JSON lines that is being written. It gets its final name once it is complete.
pub(crate) struct DroppedWritesFile {
    path: PathBuf,
    unfinished: PathBuf,
    file: BufWriter<File>,
}

impl DroppedWritesFile {
    /// Begins a file that must not exist yet. The remains of an interrupted attempt are overwritten.
    pub(crate) fn create(path: &Path) -> Result<Self, Failure> {
        if path.exists() {
            return Err(Failure::file(path, &io::ErrorKind::AlreadyExists.into()));
        }
        let mut unfinished = path.as_os_str().to_owned();
        unfinished.push(".tmp");
        let unfinished = PathBuf::from(unfinished);
        let created = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&unfinished);
        let file = created.map_err(|error| Failure::file(&unfinished, &error))?;
        Ok(Self { path: path.to_owned(), unfinished, file: BufWriter::new(file) })
    }

    /// Removes the file, because no write set was discarded.
    pub(crate) fn remove(self) {
        // The file may not exist. If it stays, it only duplicates data that the node still has.
        let _ = fs::remove_file(&self.unfinished);
        let _ = fs::remove_file(&self.path);
    }
}

impl LeftOut for DroppedWritesFile {
    fn take(&mut self, write_set: &WriteSet) -> io::Result<()> {
        write_json(&mut self.file, &WriteSetObject::from(write_set))
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.flush()?;
        self.file.get_ref().sync_all()?;
        fs::rename(&self.unfinished, &self.path)?;
        let directory = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
    }
}

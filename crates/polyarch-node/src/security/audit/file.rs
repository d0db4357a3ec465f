//! A file of the audit trail and its predecessor, with one JSON object per line.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use polyarch_model::api::history::{AuditEntry, AuditPage, AuditQuery};

/// At this size the file replaces its predecessor.
pub(super) const FILE_BYTES_MAX: u64 = 8 << 20;

/// The file is opened for each entry, so that an operator can move it away.
pub(super) struct AuditFile {
    path: PathBuf,
    predecessor: PathBuf,
    is_unsynced: AtomicBool,
}

impl AuditFile {
    pub(super) fn new(data_dir: &Path, name: &str) -> Self {
        let path = data_dir.join(format!("{name}.jsonl"));
        let predecessor = data_dir.join(format!("{name}.1.jsonl"));
        Self { path, predecessor, is_unsynced: AtomicBool::new(false) }
    }

    pub(super) fn append(&self, entry: &AuditEntry) -> io::Result<()> {
        if fs::metadata(&self.path).is_ok_and(|metadata| metadata.len() >= FILE_BYTES_MAX) {
            fs::rename(&self.path, &self.predecessor)?;
        }
        let mut file = OpenOptions::new().create(true).read(true).append(true).mode(0o600).open(&self.path)?;
        let mut last = *b"\n";
        if let Some(offset) = file.metadata()?.len().checked_sub(1) {
            file.read_exact_at(&mut last, offset)?;
        }
        // A crash or a full disk can have truncated the last line.
        let start = if last == *b"\n" { "" } else { "\n" };
        file.write_all(format!("{start}{}\n", serde_json::to_string(entry)?).as_bytes())?;
        self.is_unsynced.store(true, Ordering::Release);
        Ok(())
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        if !self.is_unsynced.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let files = self.open_both()?;
        files.iter().try_for_each(File::sync_data)?;
        match self.path.parent() {
            Some(directory) if !files.is_empty() => File::open(directory)?.sync_all(),
            _ => Ok(()),
        }
    }

    /// The files that exist, older first.
    pub(super) fn open_both(&self) -> io::Result<Vec<File>> {
        let opened = [&self.predecessor, &self.path].into_iter().map(File::open);
        opened.filter(|file| !matches!(file, Err(error) if error.kind() == io::ErrorKind::NotFound)).collect()
    }
}

/// Adds the newest matching entries to a page. Damaged lines are skipped.
pub(super) fn search(files: Vec<File>, query: &AuditQuery, page: &mut AuditPage) -> io::Result<()> {
    let period = query.since_ms..=query.until_ms.unwrap_or(u64::MAX);
    let limit = query.limit.min(AuditQuery::LIMIT_MAX) as usize;
    let mut newest = VecDeque::new();
    for file in files {
        for line in BufReader::new(file.take(2 * FILE_BYTES_MAX)).split(b'\n') {
            let Ok(entry) = serde_json::from_slice::<AuditEntry>(&line?) else { continue };
            if period.contains(&entry.time_ms) && entry.action.starts_with(&query.action) {
                newest.push_back(entry);
            }
            if newest.len() > limit {
                newest.pop_front();
                page.has_more = true;
            }
        }
    }
    page.entries.extend(newest);
    Ok(())
}

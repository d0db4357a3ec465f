//! Separate files for long runs of the conflict ledger. sled stores a pointer to each run (as in WiscKey, Lu et al.
//! 2016).
//!
//! To insert one value, sled compresses and rewrites a hundred others, and it keeps all of them in memory. Runs never
//! change and are hardly ever read, so storing them in sled nearly doubles the ledger's cost.
//!
//! ```text
//! file      named by a random number: the concatenated values of one batch
//! pointer   3 | in postcard: the file's number, offset, length, XXH3 of the value
//! ```
//!
//! A file is durable before any pointer into it is, and is removed once a flush has durably removed the last pointer.
//! Runs are pruned roughly in arrival order, so that is usually enough. However, a snapshot merge writes runs in key
//! order, and a run with a timestamp far in the future stays long. When the files hold more pruned than live data, the
//! live runs of the *sparse* files are therefore moved. A run whose file is missing counts as pruned. After a damaged
//! state store rolls back, such a run was either pruned or moved, and a moved run is lost on this node.
//!
//! The files are `runs/NUMBER.runs` in the directory of the state store, and `NUMBER` has 16 hexadecimal digits. They
//! hold the values of the keyspace of resolved conflicts that have at least 1,024 bytes, including the version byte.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::io;

use polyarch_crdt::append_encoded;
use polyarch_model::model::keyspace::KeyspaceId;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::StateError;
use crate::files::{Files, LogFile};

/// The files' directory within that of the state store.
pub(super) const RUNS: &str = "runs";
/// The first byte of a pointer. No record or bundle begins with it.
const POINTER_VERSION: u8 = 3;
/// A shorter value is not worth a separate read.
const LONG_BYTES_MIN: usize = 1 << 10;
/// The most bytes that are moved after one flush, unless a single file has more.
const MOVED_BYTES_MAX: u64 = 64 << 20;
/// The bytes that are written at a time.
const BUFFER_BYTES: usize = 256 << 10;

/// The files of one state store. One thread writes and removes, any number read.
pub(super) struct RunFiles<F>(pub(super) F);

impl<F: Files> RunFiles<F> {
    /// A writer for one batch. It creates a file when it receives the first value.
    pub(super) fn writer(&self) -> RunWriter<'_, F> {
        RunWriter {
            files: &self.0,
            number: RandomState::new().hash_one(0),
            file: None,
            written_bytes: 0,
            buffer: Vec::new(),
        }
    }

    /// Reads a run; `None` if its file is missing.
    ///
    /// # Errors
    /// If the file cannot be read, or has other data at that offset. The damage may be limited to this run.
    pub(super) fn read(&self, pointer: &Pointer) -> Result<Option<Vec<u8>>, StateError> {
        let name = name_of(pointer.file);
        let remedy = "move that file away; this node then loses only the resolved conflicts in it";
        match self.read_unchecked(&name, pointer) {
            Ok(value) if xxh3_64(&value) == pointer.hash => Ok(Some(value)),
            Ok(_) => Err(StateError::Damaged(format!(
                "its file {RUNS}/{name} is corrupt at byte {}; {remedy}",
                pointer.offset
            ))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => {
                let what = format!("its file {RUNS}/{name}: {error}; if the error persists, {remedy}");
                Err(StateError::io("read")(io::Error::new(error.kind(), what)))
            }
        }
    }

    /// Durably copies runs into a new file, and returns their new pointers. An unreadable run stays in place, so that
    /// its readers get the error.
    pub(super) fn copy<K>(&self, runs: Vec<(K, Pointer)>) -> io::Result<Vec<(K, Vec<u8>)>> {
        let (mut writer, mut copied) = (self.writer(), Vec::new());
        for (key, pointer) in runs {
            let Ok(Some(value)) = self.read(&pointer) else { continue };
            copied.push((key, writer.append(&value)?));
        }
        writer.finish().map(|()| copied)
    }

    /// Removes the unused files. `used_bytes` has the referenced bytes of the others. Returns the sparse files if it is
    /// time to move their runs, as far as there is disk space for that.
    pub(super) fn remove_unused(&self, used_bytes: &BTreeMap<u64, u64>) -> io::Result<BTreeSet<u64>> {
        let mut files = Vec::new();
        for name in self.0.list()? {
            let Some(number) = number_of(&name) else { continue };
            match used_bytes.get(&number) {
                Some(used) => files.push((*used, self.0.open_to_read(&name)?.len()?, number)),
                None => self.0.remove(&name)?,
            }
        }
        let is_sparse = |used: u64, len: u64| len / 2 > used;
        if !is_sparse(files.iter().map(|(used, ..)| used).sum(), files.iter().map(|(_, len, _)| len).sum()) {
            return Ok(BTreeSet::new());
        }
        // The log needs space too, because it is written concurrently.
        let room = self.0.free_bytes().unwrap_or(u64::MAX) / 4;
        files.retain(|(used, len, _)| is_sparse(*used, *len));
        files.sort_unstable();
        let (mut sparse, mut moved_bytes) = (BTreeSet::new(), 0);
        for (used, _, number) in files {
            if moved_bytes >= MOVED_BYTES_MAX || moved_bytes + used > room {
                break;
            }
            moved_bytes += used;
            sparse.insert(number);
        }
        Ok(sparse)
    }

    fn read_unchecked(&self, name: &str, pointer: &Pointer) -> io::Result<Vec<u8>> {
        let file = self.0.open_to_read(name)?;
        let left = file.len()?.saturating_sub(pointer.offset);
        let mut value = vec![0; pointer.len.min(left.try_into().unwrap_or(usize::MAX))];
        file.read_at(&mut value, pointer.offset)?;
        Ok(value)
    }
}

/// The location of a value.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pointer {
    pub(super) file: u64,
    offset: u64,
    pub(super) len: usize,
    hash: u64,
}

impl Pointer {
    /// Returns `None` if the value is not a pointer.
    pub(super) fn of(value: &[u8]) -> Option<Self> {
        postcard::from_bytes(value.strip_prefix(&[POINTER_VERSION])?).ok()
    }
}

/// Writes one file.
pub(super) struct RunWriter<'a, F: Files> {
    files: &'a F,
    number: u64,
    file: Option<F::File>,
    written_bytes: u64,
    buffer: Vec<u8>,
}

impl<F: Files> RunWriter<'_, F> {
    /// Returns the run's encoded pointer, which is valid after [`RunWriter::write_out`].
    pub(super) fn append(&mut self, value: &[u8]) -> io::Result<Vec<u8>> {
        let offset = self.written_bytes + self.buffer.len() as u64;
        let mut pointer = vec![POINTER_VERSION];
        append_encoded(&Pointer { file: self.number, offset, len: value.len(), hash: xxh3_64(value) }, &mut pointer);
        self.buffer.extend_from_slice(value);
        if self.buffer.len() >= BUFFER_BYTES {
            self.write_out()?;
        }
        Ok(pointer)
    }

    /// Makes all appended runs readable.
    pub(super) fn write_out(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(self.files.create(&name_of(self.number))?),
        };
        file.write_at(&self.buffer, self.written_bytes)?;
        self.written_bytes += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Makes the file durable.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.write_out()?;
        self.file.map_or(Ok(()), |file| file.sync().and_then(|()| self.files.sync_directory()))
    }
}

/// Whether a value belongs in a file, given the bytes of its record's key.
pub(super) fn is_long_run(key: &[u8], value: &[u8]) -> bool {
    value.len() >= LONG_BYTES_MIN && is_of_a_run(key)
}

pub(super) fn is_of_a_run(key: &[u8]) -> bool {
    key.starts_with(&KeyspaceId::SETTLED.to_bytes())
}

fn name_of(number: u64) -> String {
    format!("{number:016x}.runs")
}

fn number_of(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_suffix(".runs")?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::simulated::SimulatedDisk;

    fn written(files: &RunFiles<SimulatedDisk>, values: &[Vec<u8>]) -> Vec<Pointer> {
        let mut writer = files.writer();
        let pointers = values.iter().map(|value| Pointer::of(&writer.append(value).unwrap()).unwrap()).collect();
        writer.finish().unwrap();
        pointers
    }

    #[test]
    fn a_finished_file_survives_a_power_failure_and_is_removed_when_unused() {
        let files = RunFiles(SimulatedDisk::new(1, 512));
        let values = [BUFFER_BYTES / 2, BUFFER_BYTES, LONG_BYTES_MIN].map(|len| vec![(len >> 10) as u8; len]);
        let (first, second) = (written(&files, &values), written(&files, &values));
        assert!(written(&files, &[]).is_empty() && files.0.list().unwrap().len() == 2);
        files.0.lose_unsynced();
        files.0.restart();
        files.0.create("notes.txt").unwrap();
        assert_eq!(
            files.remove_unused(&BTreeMap::from([(second[0].file, BUFFER_BYTES as u64)])).unwrap(),
            BTreeSet::new()
        );
        assert!(first.iter().all(|pointer| files.read(pointer).unwrap().is_none()));
        assert!(second.iter().map(|pointer| files.read(pointer).unwrap().unwrap()).eq(values));
        assert!(files.0.contents("notes.txt").is_some());
    }

    #[test]
    fn a_changed_or_truncated_file_is_damage() {
        let files = RunFiles(SimulatedDisk::new(1, 512));
        let pointers = written(&files, &[1, 2, 3].map(|byte| vec![byte; LONG_BYTES_MIN]));
        files.0.damage(&name_of(pointers[0].file), |bytes| {
            bytes[0] ^= 1;
            bytes.pop();
        });
        let is_damaged = |pointer| matches!(files.read(pointer), Err(StateError::Damaged(_)));
        assert_eq!(pointers.iter().map(is_damaged).collect::<Vec<_>>(), [true, false, true]);
    }
}

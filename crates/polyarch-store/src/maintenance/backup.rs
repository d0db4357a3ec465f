//! Backups: a snapshot of a node, stored in its own directory.
//!
//! | file | contents |
//! |---|---|
//! | `backup.snapshot` | the parts as the donor sent them, in the file format of [`SnapshotReceiver`] |
//! | `manifest.toml` | the backup's source and contents; written last, so it marks the backup as complete |
//! | `LOCK` | locked by the process that creates the backup; meaningless afterwards |
//! | `placements.toml`, `placements/` | the list and the backups of the cluster's placements, which the caller writes |
//!
//! The manifest's numbers come from reading the file back ([`BackupSurvey`]), both at the end of a backup and in
//! [`verify_backup`]. The manifest therefore describes what was actually written.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use polyarch_crdt::{AppliedSet, Dot, FieldPath, Hlc, Origin};
use polyarch_model::cluster::catalog::{RESTORE_KEY, RestoreMarks, stored_level};
use polyarch_model::cluster::level::Level;
use polyarch_model::cluster::schema::level_key;
use polyarch_model::model::chain::{ChainHead, ChainHeads};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::{WriteSet, WriteSetError};
use polyarch_model::replication::snapshot::{SnapshotBegin, SnapshotId, SnapshotPart};
use polyarch_model::storage::LogPosition;
use polyarch_model::text::one_line;
use serde::{Deserialize, Serialize};

use crate::files::{Directory, Files};
use crate::maintenance::verify::{Problem, VerifyError};
use crate::snapshot::{BACKUP, Frames, Sequence, SequenceError, SnapshotError, SnapshotReceiver};

/// The file that makes a directory a backup.
const MANIFEST: &str = "manifest.toml";
/// The format of a backup that all releases can restore.
const FIRST_FORMAT: u32 = 1;
/// The format of a backup of a cluster that has finished its upgrade to this release.
const FORMAT: u32 = Level::NEWEST.data_format();
/// The size limit of a manifest. Its longest part is a frontier of very many origins.
const MANIFEST_BYTES_MAX: usize = 64 << 20;
/// Bytes that are hashed at a time.
const HASH_BYTES: usize = 1 << 20;

/// `manifest.toml` of a backup. A manifest with an unknown key or an unknown `format` is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct BackupManifest {
    /// The data format, as far as the creator knew it. All formats have the same layout. 0.9.0 labels every later
    /// level as format 8, so a restore also uses [`BackupSurvey::format`].
    pub format: u32,
    /// The cluster's name, as in its certificates.
    pub cluster: String,
    /// The cluster's id, 32 hex digits.
    pub cluster_id: String,
    /// The server id of the node that was backed up.
    pub donor: u32,
    /// The version of polyarch on that node.
    pub version: String,
    /// When the backup was complete, UTC, as in RFC 3339.
    pub time: String,
    /// The number of records, excluding system records and the conflict ledger.
    pub records: u64,
    /// The number of write sets that were applied while the records were read. They follow the records.
    pub write_sets: u64,
    /// Bytes of `backup.snapshot`.
    pub bytes: u64,
    /// BLAKE3 of `backup.snapshot`, 64 hex digits.
    pub blake3: String,
    /// V: the last GTID of each origin that the node had applied when the backup began.
    pub began_with: Vec<String>,
    /// W: the last GTID of each origin in the backup.
    pub holds: Vec<String>,
    /// The position in the donor's log, `SEGMENT:OFFSET`, up to which the backup is complete. `None` if the donor did
    /// not report it.
    pub log_end: Option<String>,
    /// SHA-256 fingerprint of the CA certificate that the donor trusted, 64 hex digits. `None` if the program that
    /// created the backup did not record it.
    pub authority: Option<String>,
    /// Whether the backup has only the write sets after V, and no records. Releases before 0.5 reject the key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub incremental: bool,
}

/// The facts about a backup that only its creator knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupOrigin {
    /// The cluster's name, as in its certificates.
    pub cluster: String,
    /// SHA-256 fingerprint of the CA certificate that the donor and the creator trust, 64 hex digits.
    pub authority: String,
    /// The version of polyarch that the donor runs.
    pub version: String,
    /// The current time, UTC, as in RFC 3339.
    pub time: String,
}

/// A summary of the contents of a backup's file.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupSurvey {
    /// The data format, which follows from the system record `Level` in the file.
    pub format: u32,
    /// The first part of the snapshot.
    pub begin: SnapshotBegin,
    /// W: the chain heads at its end.
    pub end: ChainHeads,
    /// The number of records, excluding system records and the conflict ledger.
    pub records: u64,
    /// The number of distinct write sets after the records.
    pub write_sets: u64,
    /// The position in the donor's log at which the backup ends, if it is recorded.
    pub log_end: Option<LogPosition>,
    /// Bytes of the file.
    pub bytes: u64,
    /// BLAKE3 of the file, 64 hex digits.
    pub blake3: String,
    /// The greatest timestamp of V and of the write sets.
    pub hlc: Hlc,
    /// The marks of restores among the records and the write sets.
    pub restores: RestoreMarks,
}

/// Why a backup's file is unusable. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SurveyError {
    /// It cannot be read, or is damaged.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// There is no file.
    #[error("{BACKUP} is missing")]
    Missing,
    /// The file is truncated.
    #[error("the snapshot is truncated")]
    NotWhole,
    /// Its log contains an invalid write set.
    #[error("the backup's log contains an invalid write set: {0}")]
    WriteSet(#[from] WriteSetError),
    /// Its log does not continue from its records.
    #[error("the backup's log continues with {dot}, but its records are at seq {applied} of that origin")]
    Gap {
        /// The write set.
        dot: Dot,
        /// The last applied seq of its origin.
        applied: u64,
    },
    /// Its log does not match the chain heads at its end.
    #[error("the backup's records and log do not match its final history of {0}")]
    OtherEnd(Origin),
}

impl SurveyError {
    /// Whether the error is an I/O error, which is no evidence about the backup.
    pub fn is_unreadable(&self) -> bool {
        matches!(self, Self::Snapshot(SnapshotError::Io { .. }))
    }
}

impl BackupManifest {
    /// Whether the directory has a manifest, or the file of a backup that was not completed.
    pub fn is_in(directory: &Path) -> bool {
        directory.join(MANIFEST).is_file() || directory.join(BACKUP).is_file()
    }

    /// Reads the manifest of a backup; `None` if there is none, which means that the backup is incomplete.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if it has a newer format or is damaged; any other kind if it cannot be read.
    pub fn read(directory: &Path) -> io::Result<Option<Self>> {
        let Some(bytes) = Directory::existing(directory)?.read_small(MANIFEST, MANIFEST_BYTES_MAX)? else {
            return Ok(None);
        };
        let invalid = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
        let text = str::from_utf8(&bytes).map_err(|_| invalid("it is not text".to_owned()))?;
        Self::parse(text).map(Some).map_err(invalid)
    }

    /// Parses the text of a manifest.
    ///
    /// # Errors
    /// A description of the problem, if the manifest has a newer format or is damaged.
    pub fn parse(text: &str) -> Result<Self, String> {
        let parsed = |error: toml::de::Error| one_line(error.message());
        match toml::from_str::<Versioned>(text).map_err(parsed)?.format {
            FIRST_FORMAT..=FORMAT => toml::from_str(text).map_err(parsed),
            format => Err(format!("it has format version {format}, but this version of polyarch supports {FORMAT}")),
        }
    }

    /// Reads W with its hashes from the end of the backup's file, which is at the offset `end` of `file`. Nothing else
    /// is read or verified.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if the file does not end with the applied-set of this manifest.
    pub fn read_heads(&self, file: &fs::File, end: u64) -> io::Result<ChainHeads> {
        let invalid = || io::Error::new(io::ErrorKind::InvalidData, "the backup's file does not match its manifest");
        let mut heads = BTreeMap::new();
        for gtid in &self.holds {
            let dot: Dot = gtid.parse().map_err(|_| invalid())?;
            heads.insert(dot.origin, ChainHead { seq: dot.seq, ..ChainHead::NONE });
        }
        // Hashes have a fixed length, so the GTIDs determine the length of the last part.
        let mut part = SnapshotPart::End(heads.into()).encode();
        let start = end.checked_sub(part.len() as u64).ok_or_else(invalid)?;
        file.read_exact_at(&mut part, start)?;
        match SnapshotPart::decode(&part) {
            Ok(SnapshotPart::End(heads)) if gtids(heads.applied()) == self.holds => Ok(heads),
            _ => Err(invalid()),
        }
    }

    /// Completes a backup whose file was fully received: reads the file once, then writes and returns the manifest.
    ///
    /// # Errors
    /// If the file cannot be read or is not a valid backup, or the manifest cannot be written. The directory then
    /// contains an incomplete backup.
    fn complete(directory: &Path, origin: BackupOrigin) -> Result<Self, SurveyError> {
        let survey = BackupSurvey::of(directory)?;
        let files = Directory::existing(directory).map_err(SnapshotError::io("open the directory of"))?;
        let BackupOrigin { cluster, authority, version, time } = origin;
        let manifest = Self {
            format: survey.format,
            cluster,
            cluster_id: survey.begin.cluster_id.to_string(),
            donor: survey.begin.donor,
            version,
            time,
            records: survey.records,
            write_sets: survey.write_sets,
            bytes: survey.bytes,
            blake3: survey.blake3,
            began_with: gtids(survey.begin.start.heads.applied()),
            holds: gtids(survey.end.applied()),
            log_end: survey.log_end.map(|end| end.to_string()),
            authority: Some(authority),
            incremental: survey.begin.id == SnapshotId::INCREMENT,
        };
        let failed = SnapshotError::io("write the manifest of");
        let text = toml::to_string(&manifest).map_err(io::Error::other);
        let text = text.map(|text| {
            format!(
                "# A Polyarch backup. It contains the cluster key: protect it like a node's data directory.\n{text}"
            )
        });
        text.and_then(|text| files.write_atomically(MANIFEST, text.as_bytes())).map_err(failed)?;
        Ok(manifest)
    }

    /// The differences between the file's contents and this manifest.
    fn differences(&self, survey: &BackupSurvey) -> Vec<String> {
        let mut differences = Vec::new();
        let mut compare = |what: &str, said: String, found: String| {
            if said != found {
                differences.push(format!("the manifest has {what} {said}, but the file has {found}"));
            }
        };
        compare("cluster_id", self.cluster_id.clone(), survey.begin.cluster_id.to_string());
        compare("donor", self.donor.to_string(), survey.begin.donor.to_string());
        compare("records", self.records.to_string(), survey.records.to_string());
        compare("write_sets", self.write_sets.to_string(), survey.write_sets.to_string());
        compare("began_with", self.began_with.join(", "), gtids(survey.begin.start.heads.applied()).join(", "));
        compare("holds", self.holds.join(", "), gtids(survey.end.applied()).join(", "));
        if let Some(log_end) = &self.log_end {
            compare("log_end", log_end.clone(), survey.log_end.map_or("none".to_owned(), |end| end.to_string()));
        }
        compare("incremental", self.incremental.to_string(), (survey.begin.id == SnapshotId::INCREMENT).to_string());
        compare("bytes", self.bytes.to_string(), survey.bytes.to_string());
        compare("blake3", self.blake3.clone(), survey.blake3.clone());
        differences
    }
}

#[derive(Deserialize)]
struct Versioned {
    format: u32,
}

fn gtids(applied: &AppliedSet) -> Vec<String> {
    applied.iter().map(|dot| dot.to_string()).collect()
}

impl BackupSurvey {
    /// Reads and checks the entire file of a backup: the checksums, the order, each record and write set, and that the
    /// hash chains lead from its first chain heads to its last.
    ///
    /// # Errors
    /// When the file cannot be read, or is invalid.
    pub fn of(directory: &Path) -> Result<Self, SurveyError> {
        let files = Directory::existing(directory).map_err(SnapshotError::io("open the directory of"))?;
        let file = match files.open_to_read(BACKUP) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(SurveyError::Missing),
            file => file.map_err(SnapshotError::io("open"))?,
        };
        let bytes = crate::files::LogFile::len(&file).map_err(SnapshotError::io("find the length of"))?;
        let mut frames = Frames::new(file, Some(bytes))?;
        let Some(SnapshotPart::Begin(begin)) = frames.next()? else { return Err(SurveyError::NotWhole) };
        let mut walk = Walk { heads: begin.start.heads.clone(), hlc: begin.start.hlc, ..Walk::default() };
        let mut sequence = Sequence::new(begin);
        while let Some(part) = frames.next()? {
            sequence = sequence.followed_by(&part)?;
            match part {
                SnapshotPart::Log(write_sets) => write_sets.iter().try_for_each(|bytes| walk.extend(bytes))?,
                SnapshotPart::Records { records, .. } => {
                    let levels = records.iter().filter(|record| is_level(record.key.keyspace(), record.key.key()));
                    for sibling in levels.flat_map(|level| level.record.siblings(&FieldPath::opaque())) {
                        walk.level = walk.level.max(stored_level(&sibling.value));
                    }
                    let marks = records.iter().filter(|record| is_restore(record.key.keyspace(), record.key.key()));
                    for sibling in marks.flat_map(|mark| mark.record.siblings(&FieldPath::opaque())) {
                        walk.restores.add(sibling.dot);
                    }
                }
                _ => {}
            }
        }
        let Some(end) = sequence.end().cloned() else { return Err(SurveyError::NotWhole) };
        walk.check_end(&end)?;
        Ok(Self {
            format: walk.level.data_format(),
            begin: sequence.begin().clone(),
            end: ChainHeads::clone(&end),
            records: sequence.records(),
            write_sets: walk.write_sets,
            log_end: sequence.log_end(),
            bytes,
            blake3: hash(&directory.join(BACKUP)).map_err(SnapshotError::io("read"))?,
            hlc: walk.hlc,
            restores: walk.restores,
        })
    }
}

/// A scan of the write sets in a backup's log.
#[derive(Default)]
struct Walk {
    heads: ChainHeads,
    write_sets: u64,
    level: Level,
    hlc: Hlc,
    restores: RestoreMarks,
}

/// Whether a key is that of the record which finishes an upgrade.
fn is_level(keyspace: KeyspaceId, key: &[u8]) -> bool {
    keyspace == KeyspaceId::SYSTEM && key == level_key()
}

/// Whether a key is that of the record which marks a restore.
fn is_restore(keyspace: KeyspaceId, key: &[u8]) -> bool {
    keyspace == KeyspaceId::SYSTEM && key == RESTORE_KEY
}

impl Walk {
    /// Adds the next write set unless it is a duplicate. A resumed transfer repeats some.
    fn extend(&mut self, bytes: &[u8]) -> Result<(), SurveyError> {
        let WriteSet { dot, hlc, changes, .. } = WriteSet::decode(bytes)?;
        self.hlc = self.hlc.max(hlc);
        let levels = changes.iter().filter(|change| is_level(change.keyspace, &change.key));
        for value in levels.filter_map(|change| change.effect.value()) {
            self.level = self.level.max(stored_level(value));
        }
        if changes.iter().any(|change| is_restore(change.keyspace, &change.key)) {
            self.restores.add(dot);
        }
        let applied = self.heads.applied().seq(dot.origin);
        if dot.seq <= applied {
            return Ok(());
        }
        if dot.seq != applied + 1 {
            return Err(SurveyError::Gap { dot, applied });
        }
        self.heads.extend(dot, bytes);
        self.write_sets += 1;
        Ok(())
    }

    fn check_end(&self, end: &ChainHeads) -> Result<(), SurveyError> {
        let differs = |origin: &Origin| self.heads.head(*origin) != end.head(*origin);
        let origins = self.heads.iter().chain(end.iter()).map(|(origin, _)| origin);
        match { origins }.find(differs) {
            Some(origin) => Err(SurveyError::OtherEnd(origin)),
            None => Ok(()),
        }
    }
}

fn hash(path: &Path) -> io::Result<String> {
    let mut file = fs::File::open(path)?;
    let mut hasher = blake3::Hasher::new();
    let mut buffer = vec![0; HASH_BYTES];
    loop {
        match file.read(&mut buffer) {
            Ok(0) => return Ok(hasher.finalize().to_string()),
            Ok(read) => drop(hasher.update(&buffer[..read])),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// What [`verify_backup`] found.
#[derive(Debug, Clone, Default)]
pub struct BackupReport {
    /// The manifest, if it exists and can be parsed.
    pub manifest: Option<BackupManifest>,
    /// The contents of the file, if it is valid.
    pub survey: Option<BackupSurvey>,
    /// Whether the backup is incomplete. It is then unusable even if its file is valid.
    pub is_unfinished: bool,
    /// The problems, in the order in which they were found. Empty if there are none.
    pub problems: Vec<Problem>,
}

impl BackupReport {
    /// Whether nothing is wrong.
    pub fn is_clean(&self) -> bool {
        self.problems.is_empty()
    }

    fn add(&mut self, place: &str, what: impl std::fmt::Display) {
        self.problems.push(Problem { place: place.to_owned(), what: what.to_string() });
    }
}

/// Verifies a backup: the file's checksum, its contents, and that the manifest matches them. It changes nothing, so the
/// directory need not be writable.
///
/// # Errors
/// If the verification could not run. Problems of the backup are in the report.
pub fn verify_backup(directory: &Path) -> Result<BackupReport, VerifyError> {
    let unreadable = |file: &str, source| VerifyError::Unreadable { path: directory.join(file), source };
    let mut report = BackupReport::default();
    match BackupManifest::read(directory) {
        Ok(manifest) => report.manifest = manifest,
        Err(error) if error.kind() == io::ErrorKind::InvalidData => report.add(MANIFEST, error),
        Err(error) => return Err(unreadable(MANIFEST, error)),
    }
    report.is_unfinished = report.manifest.is_none() && report.problems.is_empty();
    if report.is_unfinished {
        report.add(MANIFEST, "it is missing: the backup is incomplete");
    }
    match BackupSurvey::of(directory) {
        Ok(survey) => {
            let differences = report.manifest.as_ref().map(|manifest| manifest.differences(&survey));
            differences.unwrap_or_default().into_iter().for_each(|difference| report.add(MANIFEST, difference));
            report.survey = Some(survey);
        }
        Err(SurveyError::Snapshot(SnapshotError::Io { source, .. })) => return Err(unreadable(BACKUP, source)),
        // The file has no end yet, and its last part can be incomplete.
        Err(_) if report.is_unfinished => {}
        Err(error) => report.add(BACKUP, error),
    }
    Ok(report)
}

/// The directory of a backup in progress. It is new, or contains an incomplete backup.
#[derive(Debug)]
pub struct BackupDirectory {
    path: PathBuf,
    files: Directory,
    _lock: crate::DirectoryLock,
}

/// Why a backup cannot be made in a directory. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupDirectoryError {
    /// It has a manifest.
    #[error("{} already contains a backup; use a new directory", .0.display())]
    Complete(PathBuf),
    /// It contains other files.
    #[error("{} contains other files; use a new directory", .0.display())]
    Foreign(PathBuf),
    /// It cannot be read or created.
    #[error("{}: {source}", path.display())]
    Io {
        /// The directory.
        path: PathBuf,
        /// The system error.
        source: io::Error,
    },
    /// Another process is creating a backup there.
    #[error(transparent)]
    Locked(#[from] crate::LockError),
}

impl BackupDirectory {
    /// Opens and locks the directory of a backup that is to be created or resumed. Creates the directory if necessary;
    /// its parent must exist.
    ///
    /// # Errors
    /// If it contains a complete backup, or other files.
    pub fn open(path: &Path) -> Result<Self, BackupDirectoryError> {
        let io = |source| BackupDirectoryError::Io { path: path.to_owned(), source };
        let files = Directory::open(path).map_err(io)?;
        if path.join(MANIFEST).exists() {
            return Err(BackupDirectoryError::Complete(path.to_owned()));
        }
        let own = [BACKUP, "LOCK", "manifest.toml.tmp", "placements", "placements.toml", "placements.toml.tmp"];
        for entry in fs::read_dir(path).map_err(io)? {
            let entry = entry.map_err(io)?;
            let is_own = own.iter().any(|own| entry.file_name() == **own);
            if !is_own && !crate::files::is_system_entry(&entry) {
                return Err(BackupDirectoryError::Foreign(path.to_owned()));
            }
        }
        let _lock = crate::DirectoryLock::acquire(path)?;
        Ok(Self { path: path.to_owned(), files, _lock })
    }

    /// Removes the directory of a backup that received no data. Any other directory stays.
    ///
    /// # Errors
    /// When it cannot be removed.
    pub fn remove_unbegun(path: &Path) -> io::Result<()> {
        if BackupManifest::is_in(path) {
            return Ok(());
        }
        match fs::remove_file(path.join("LOCK")) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        fs::remove_dir(path)
    }

    /// The received part of an incomplete backup. Reads the entire file.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn begun(&self) -> Result<Option<SnapshotReceiver<Directory>>, SnapshotError> {
        SnapshotReceiver::open_backup(self.files.clone())
    }

    /// Begins a backup with the first part of a snapshot, and replaces an incomplete one.
    ///
    /// # Errors
    /// As [`SnapshotReceiver::begin`].
    pub fn begin(&self, begin: &[u8]) -> Result<SnapshotReceiver<Directory>, SnapshotError> {
        SnapshotReceiver::begin_backup(self.files.clone(), begin)
    }

    /// Completes the backup once its file is fully received.
    ///
    /// # Errors
    /// If the file cannot be read or is not a valid backup, or the manifest cannot be written. The directory then
    /// contains an incomplete backup.
    pub fn complete(self, origin: BackupOrigin) -> Result<BackupManifest, SurveyError> {
        BackupManifest::complete(&self.path, origin)
    }
}

impl From<SequenceError> for SurveyError {
    fn from(error: SequenceError) -> Self {
        Self::Snapshot(error.into())
    }
}

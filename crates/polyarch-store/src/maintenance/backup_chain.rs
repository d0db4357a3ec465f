//! Chains of backups: a full backup and its increments, up to their end or to a stop point.
//!
//! The records of a full backup are of no single moment before its end, so a stop point can only be in the increments.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, Hlc};
use polyarch_model::frontier::Frontier;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::cluster_id::ClusterId;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::{WriteSet, WriteSetError};
use polyarch_model::replication::snapshot::SnapshotPart;

use super::backup::{BackupManifest, BackupReport, BackupSurvey, verify_backup};
use super::verify::VerifyError;
use crate::files::{Directory, Files, LogFile};
use crate::snapshot::merge::{JoinError, JoinProgress, Joined};
use crate::snapshot::{BACKUP, Frames, SnapshotError, SnapshotReceiver};
use crate::state::DiskState;
use crate::store::DiskStore;

/// A verified backup, full or incremental.
#[derive(Debug, Clone)]
pub struct BackupLink {
    directory: PathBuf,
    name: PathBuf,
    manifest: BackupManifest,
    survey: BackupSurvey,
}

/// A verified full backup with its increments, of the root or of one placement.
#[derive(Debug, Clone)]
pub struct BackupChain {
    full: BackupLink,
    increments: Vec<BackupLink>,
    /// The end of the last backup.
    heads: ChainHeads,
    /// The write sets before the stop point.
    kept: AppliedSet,
    stop_ms: Option<u64>,
    /// The omitted write sets that depend on no other omitted one. An origin has at most one.
    first_omitted: Vec<(Dot, Hlc)>,
}

/// Where a recovery stops. It also omits every write set that depends on an omitted one.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopPoint {
    /// Omits the write sets whose timestamp is after this time, in Unix milliseconds.
    Until(u64),
    /// Omits these write sets. Of those that follow the first of them in the chain, it keeps only older ones.
    Before(Vec<Dot>),
    /// Like `Before`. If one of them changes the catalog, it also keeps the concurrent write sets that do not, whatever
    /// their timestamps. A truncation or a drop removes those from the cluster too.
    Undo(Vec<Dot>),
}

/// Why backups cannot be used as a chain. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChainError {
    /// A directory cannot be read.
    #[error(transparent)]
    Verify(#[from] VerifyError),
    /// A backup's file cannot be read any more.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// A backup has changed since its verification.
    #[error("a backup contains an invalid write set: {0}")]
    WriteSet(#[from] WriteSetError),
    /// A backup is incomplete or corrupt.
    #[error("{} is not an intact backup: {problems}", backup.display())]
    Damaged {
        /// Its name.
        backup: PathBuf,
        /// The problems that verification found.
        problems: String,
    },
    /// The first backup is an increment.
    #[error("{} is an increment; pass its full backup first, and then each increment in order", .0.display())]
    NoFull(PathBuf),
    /// A later backup is a full one.
    #[error("{} is a full backup, but of several backups only the first can be; pass one chain", .0.display())]
    SecondFull(PathBuf),
    /// An increment has another cluster id.
    #[error("{} belongs to another cluster or placement than the backups before it", .0.display())]
    Foreign(PathBuf),
    /// An increment begins after the end of the backups before it.
    #[error(
        "the chain has a gap: {} continues from {missing}, which the backups before it are missing; pass every \
         increment, oldest first", backup.display()
    )]
    Gap {
        /// Its name.
        backup: PathBuf,
        /// A missing write set.
        missing: Dot,
    },
    /// An increment has other write sets with the same GTIDs.
    #[error("{} has another history up to {dot} than the backups before it", backup.display())]
    Fork {
        /// Its name.
        backup: PathBuf,
        /// The end of both histories.
        dot: Dot,
    },
    /// A restore lies between two backups, and has discarded write sets of the older one.
    #[error(
        "{} has {dot}, which the cluster discarded in a restore before {}; leave one of the two out",
        older.display(), newer.display()
    )]
    Discarded {
        /// The name of the backup from before the restore.
        older: PathBuf,
        /// The name of the backup from after the restore.
        newer: PathBuf,
        /// A discarded write set.
        dot: Dot,
    },
    /// The full backup has write sets that the stop point omits.
    #[error(
        "the stop point is before the end of the full backup {}, which was completed at {time}; use the chain of an \
         older full backup", backup.display()
    )]
    StopInFull {
        /// Its name.
        backup: PathBuf,
        /// The time in its manifest.
        time: String,
    },
}

impl BackupLink {
    /// Verifies the backup in `directory`. Errors call it `name`, which can be that of its archive.
    ///
    /// # Errors
    /// [`ChainError::Verify`] and [`ChainError::Damaged`].
    pub fn verify(directory: &Path, name: &Path) -> Result<Self, ChainError> {
        Self::of(directory, name, verify_backup(directory)?)
    }

    /// Like [`BackupLink::verify`], with the result of [`verify_backup`].
    ///
    /// # Errors
    /// [`ChainError::Damaged`].
    pub fn of(directory: &Path, name: &Path, report: BackupReport) -> Result<Self, ChainError> {
        let problems: Vec<String> = report.problems.iter().map(ToString::to_string).collect();
        match (report.manifest, report.survey) {
            (Some(mut manifest), Some(survey)) if problems.is_empty() => {
                // An older command line labels a backup with the newest format that it knows.
                manifest.format = manifest.format.max(survey.format);
                Ok(Self { directory: directory.to_owned(), name: name.to_owned(), manifest, survey })
            }
            _ => Err(ChainError::Damaged { backup: name.to_owned(), problems: problems.join("; ") }),
        }
    }

    /// Its name in messages.
    pub fn name(&self) -> &Path {
        &self.name
    }

    /// Its manifest, with the format that its contents need.
    pub fn manifest(&self) -> &BackupManifest {
        &self.manifest
    }

    /// Whether a write set is in this backup, or in those that it continues.
    pub fn includes(&self, dot: Dot) -> bool {
        self.survey.end.applied().includes(dot)
    }

    /// Fails if this backup follows a restore that has discarded a part of `other`.
    fn check_keeps(&self, other: &Self) -> Result<(), ChainError> {
        match self.survey.restores.discarded(other.survey.end.applied(), self.survey.end.applied()) {
            Some(dot) => Err(ChainError::Discarded { older: other.name.clone(), newer: self.name.clone(), dot }),
            None => Ok(()),
        }
    }

    /// Reads its records and write sets, a part at a time.
    ///
    /// # Errors
    /// If its file cannot be read, or has changed since its verification.
    pub fn parts(&self) -> Result<impl Iterator<Item = Result<SnapshotPart, SnapshotError>> + use<>, SnapshotError> {
        let file = Directory::existing(&self.directory).and_then(|files| files.open_to_read(BACKUP));
        let file = file.map_err(SnapshotError::io("open"))?;
        let bytes = LogFile::len(&file).map_err(SnapshotError::io("find the length of"))?;
        if bytes != self.survey.bytes {
            return Err(changed());
        }
        let mut frames = Frames::new(file, Some(bytes))?;
        Ok(std::iter::from_fn(move || frames.next().transpose()))
    }

    /// Reads its write sets, a part at a time.
    fn read<E: From<SnapshotError>>(&self, visit: &mut dyn FnMut(Vec<Bytes>) -> Result<(), E>) -> Result<(), E> {
        for part in self.parts()? {
            if let SnapshotPart::Log(write_sets) = part? {
                visit(write_sets)?;
            }
        }
        Ok(())
    }
}

impl BackupChain {
    /// Begins a chain.
    ///
    /// # Errors
    /// [`ChainError::NoFull`].
    pub fn new(full: BackupLink) -> Result<Self, ChainError> {
        if full.manifest.incremental {
            return Err(ChainError::NoFull(full.name));
        }
        let heads = full.survey.end.clone();
        Ok(Self {
            full,
            increments: Vec::new(),
            kept: heads.applied().clone(),
            heads,
            stop_ms: None,
            first_omitted: Vec::new(),
        })
    }

    /// Appends an increment, and removes any stop point. The increment may overlap the chain.
    ///
    /// # Errors
    /// If it does not continue the chain, which is then unchanged.
    pub fn push(&mut self, link: BackupLink) -> Result<(), ChainError> {
        if link.survey.begin.cluster_id != self.cluster_id() {
            return Err(ChainError::Foreign(link.name));
        }
        if !link.manifest.incremental {
            return Err(ChainError::SecondFull(link.name));
        }
        let start = &link.survey.begin.start.heads;
        let missing = start.applied().since(self.heads.applied()).iter().next();
        if let Some(missing) = missing {
            return Err(ChainError::Gap { backup: link.name, missing });
        }
        for earlier in self.links() {
            link.check_keeps(earlier)?;
            earlier.check_keeps(&link)?;
        }
        let mut heads = self.heads.clone();
        link.read::<ChainError>(&mut |write_sets| {
            for bytes in write_sets {
                let dot = WriteSet::peek_dot(&bytes)?;
                if dot.seq == heads.applied().seq(dot.origin) + 1 {
                    heads.extend(dot, &bytes);
                }
            }
            Ok(())
        })?;
        if let Some(dot) = heads.fork_from(&link.survey.end) {
            return Err(ChainError::Fork { backup: link.name, dot });
        }
        self.kept = heads.applied().clone();
        self.stop_ms = None;
        self.first_omitted.clear();
        self.heads = heads;
        self.increments.push(link);
        Ok(())
    }

    /// The full backup.
    pub fn full(&self) -> &BackupLink {
        &self.full
    }

    /// All backups, oldest first.
    pub fn links(&self) -> impl Iterator<Item = &BackupLink> {
        [&self.full].into_iter().chain(&self.increments)
    }

    /// The id of the cluster or placement.
    pub fn cluster_id(&self) -> ClusterId {
        self.full.survey.begin.cluster_id
    }

    /// The chain heads at the end of the last backup.
    pub fn heads(&self) -> &ChainHeads {
        &self.heads
    }

    /// The write sets before the stop point, or all of them.
    pub fn kept(&self) -> &AppliedSet {
        &self.kept
    }

    /// The time of the stop point in Unix milliseconds, if there is one. For named write sets, it is their earliest timestamp.
    pub fn stop_ms(&self) -> Option<u64> {
        self.stop_ms
    }

    /// The number of write sets after the stop point.
    pub fn omitted(&self) -> u64 {
        self.heads.applied().write_sets() - self.kept.write_sets()
    }

    /// The omitted write sets that depend on no other omitted one, with their timestamps.
    pub fn first_omitted(&self) -> &[(Dot, Hlc)] {
        &self.first_omitted
    }

    /// Sets the stop point, and returns the timestamp of the first omitted write set, if there is one.
    ///
    /// Timestamps only select write sets. The dependencies decide what else is omitted, so the result is causally
    /// complete with any clocks.
    ///
    /// # Errors
    /// [`ChainError::StopInFull`], or if a file cannot be read.
    pub fn stop_at(&mut self, stop: &StopPoint) -> Result<Option<Hlc>, ChainError> {
        let (mut until, named) = match stop {
            StopPoint::Until(unix_ms) => (Some(Hlc::new(*unix_ms, u16::MAX)), &[][..]),
            StopPoint::Before(dots) | StopPoint::Undo(dots) => (None, &dots[..]),
        };
        let mut kept = self.full.survey.end.applied().clone();
        if named.iter().any(|dot| kept.includes(*dot)) || until.is_some_and(|until| until < self.full.survey.hlc) {
            let backup = self.full.name.clone();
            return Err(ChainError::StopInFull { backup, time: self.full.manifest.time.clone() });
        }
        let mut first_omitted = Vec::new();
        let mut keeps_concurrent = false;
        self.read_after(kept.clone(), &mut |WriteSet { dot, hlc, dependencies, changes }| {
            let is_named = named.contains(&dot);
            let changes_catalog = changes.iter().any(|change| change.keyspace == KeyspaceId::SYSTEM);
            if is_named {
                until = Some(until.map_or(hlc, |until| until.min(hlc)));
                keeps_concurrent |= changes_catalog && matches!(stop, StopPoint::Undo(_));
            }
            let is_selected = until.is_none_or(|until| hlc <= until) || (keeps_concurrent && !changes_catalog);
            let is_ready = dot.seq == kept.seq(dot.origin) + 1 && kept.includes_all(dependencies.applied());
            if is_ready && !is_named && is_selected {
                kept.add(dot);
            } else if is_ready {
                first_omitted.push((dot, hlc));
            }
        })?;
        self.kept = kept;
        self.stop_ms = until.map(Hlc::millis);
        self.first_omitted = first_omitted;
        Ok(self.first_omitted.first().map(|(_, hlc)| *hlc))
    }

    /// Declares that the full backup was complete at this time, in Unix milliseconds. A clock that was once far ahead
    /// leaves timestamps in it that would otherwise reject every [`StopPoint::Until`].
    pub fn set_full_time(&mut self, unix_ms: u64) {
        self.full.survey.hlc = self.full.survey.hlc.min(Hlc::new(unix_ms, 0));
    }

    /// Passes the write sets after the stop point to `visit`, in causal order.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn read_omitted(&self, visit: &mut dyn FnMut(WriteSet)) -> Result<(), ChainError> {
        self.read_after(self.kept.clone(), visit)
    }

    /// Visits each write set of the increments once, except those in `passed`.
    fn read_after(&self, mut passed: AppliedSet, visit: &mut dyn FnMut(WriteSet)) -> Result<(), ChainError> {
        for link in &self.increments {
            link.read::<ChainError>(&mut |write_sets| {
                for bytes in write_sets {
                    let write_set = WriteSet::decode(&bytes)?;
                    if !passed.includes(write_set.dot) {
                        passed.reach(write_set.dot);
                        visit(write_set);
                    }
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Merges the chain up to its stop point for an empty, synced store, which must then [adopt](crate::Store::adopt) the
    /// result. It needs the memory of a snapshot merge.
    ///
    /// # Errors
    /// As [`JoinJob::run`](crate::JoinJob::run).
    pub fn merge(
        &self,
        store: &mut DiskStore,
        frontier: &Frontier,
        may_continue: &mut dyn FnMut(&JoinProgress) -> bool,
    ) -> Result<Joined<Directory, DiskState>, JoinError> {
        let files = Directory::existing(&self.full.directory).map_err(SnapshotError::io("open the directory of"))?;
        let snapshot = SnapshotReceiver::read_backup(files)?.ok_or_else(changed)?;
        let increment_bytes: u64 =
            self.increments.iter().map(|link| crate::DiskUsage::of(&link.directory).used_bytes).sum();
        let succession = store.succession_for(snapshot.progress().bytes + increment_bytes);
        let mut job = store.begin_join(snapshot, frontier).map_err(|_| changed())?;
        job.succession = succession;
        let mut progress = JoinProgress::new();
        let mut joined = job.run(|so_far| {
            progress = *so_far;
            may_continue(so_far)
        })?;
        for link in &self.increments {
            link.read::<JoinError>(&mut |mut write_sets| {
                write_sets.retain(|bytes| WriteSet::peek_dot(bytes).is_ok_and(|dot| self.kept.includes(dot)));
                joined.apply(&write_sets)?;
                progress.write_sets += write_sets.len() as u64;
                if may_continue(&progress) { Ok(()) } else { Err(JoinError::Stopped) }
            })?;
        }
        if joined.heads().applied() != &self.kept {
            return Err(changed().into());
        }
        Ok(joined)
    }
}

fn changed() -> SnapshotError {
    SnapshotError::io("read")(io::Error::other("the backup has changed since it was verified"))
}

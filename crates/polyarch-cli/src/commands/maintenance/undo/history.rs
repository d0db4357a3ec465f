//! The history that an undo replays: the records at its start, and all write sets since, from a chain of backups and
//! from one node's log.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, Write};

use bytes::Bytes;
use polyarch_client::{AppliedSet, ChainHeads, Client, Error, NodeAddress, Refusal, Session};
use polyarch_crdt::document::Declarations;
use polyarch_model::api::KeyspaceView;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::replication::snapshot::{SnapshotPart, SnapshotRecord};
use polyarch_model::replication::undo_filter::UndoFilter;
use polyarch_store::BackupChain;
use polyarch_undo::ReplayError;
use tokio::task::yield_now;

use crate::commands::data::declarations::{declarations_of, if_available};
use crate::failure::Failure;

pub(super) struct History {
    pub(super) log: NodeLog,
    chain: Option<BackupChain>,
    /// The write sets that precede the history.
    start: AppliedSet,
    /// The write sets that cannot be selected, because the records at the start may have their effects.
    pub(super) unselectable: AppliedSet,
    /// The time up to which write sets can be unselectable, in Unix milliseconds.
    pub(super) unselectable_until_ms: Option<u64>,
    /// Where the node's part begins, and what was requested of it.
    since: ChainHeads,
    filter: Option<UndoFilter>,
    /// The node's part of the history, as frames that follow their lengths. The file has no name.
    spool: File,
}

/// A position in the log of the node through which the undo reads and writes.
pub(super) struct NodeLog {
    pub(super) client: Session,
    node: NodeAddress,
    heads: ChainHeads,
}

impl NodeLog {
    /// The write sets that were read.
    pub(super) fn applied(&self) -> &AppliedSet {
        self.heads.applied()
    }

    /// Passes the write sets that the node has applied since the last call to `visit`, a part at a time.
    pub(super) async fn catch_up(
        &mut self,
        visit: &mut dyn FnMut(Vec<Bytes>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.heads = self.read(self.heads.clone(), None, visit).await?;
        Ok(())
    }

    /// Returns the end of the log.
    async fn read(
        &self,
        mut heads: ChainHeads,
        filter: Option<UndoFilter>,
        visit: &mut dyn FnMut(Vec<Bytes>) -> Result<(), Failure>,
    ) -> Result<ChainHeads, Failure> {
        let unreadable = |error| match error {
            Error::SnapshotGivenUp { node, reason } => {
                Failure::refused(format_args!("cannot read the log of {node}: {reason}"))
                    .hint("choose another node with --node; with --from-backup, pass every increment of the chain")
            }
            error => error.into(),
        };
        let opening = self.client.read_part_for_undo(&self.node, Some(heads.clone()), filter);
        let mut stream = opening.await.map_err(unreadable)?;
        while let Some(frame) = stream.next().await.map_err(unreadable)? {
            match SnapshotPart::decode(&frame).map_err(invalid)? {
                SnapshotPart::Log(write_sets) => visit(write_sets)?,
                SnapshotPart::End(end) => heads = end,
                _ => {}
            }
        }
        Ok(heads)
    }
}

impl History {
    /// Copies a part of the node's log from the end of `chain`, or else from its own start, into a temporary file.
    pub(super) async fn fetch(
        client: &Client,
        node: NodeAddress,
        log_start: ChainHeads,
        chain: Option<BackupChain>,
        filter: UndoFilter,
    ) -> Result<Self, Failure> {
        let client = client.session();
        let heads = chain.as_ref().map_or(log_start, |chain| chain.heads().clone());
        let mut history = Self {
            start: heads.applied().clone(),
            unselectable: heads.applied().clone(),
            unselectable_until_ms: None,
            since: heads.clone(),
            filter: None,
            log: NodeLog { client, node, heads },
            chain,
            spool: tempfile::tempfile().map_err(spool_failure)?,
        };
        let mut first_ms = None;
        let mut store = |write_sets: Vec<Bytes>| {
            if first_ms.is_none() {
                first_ms = Some(decode(&write_sets[0])?.hlc.millis());
            }
            append(&history.spool, write_sets)
        };
        history.log.heads = history.log.read(history.since.clone(), Some(filter), &mut store).await?;
        if history.chain.is_some() {
            history.survey_full_backup().await?;
        } else if !history.start.is_empty() {
            history.unselectable_until_ms = Some(first_ms.map_or(u64::MAX, |first_ms| first_ms.saturating_sub(1)));
        }
        Ok(history)
    }

    /// Replaces the copy with another part of the same write sets, or with all of them. A later one could be selected,
    /// and have keys that the filter is missing.
    pub(super) async fn fetch_again(&mut self, mut filter: Option<UndoFilter>) -> Result<(), Failure> {
        let end = self.log.applied();
        filter.iter_mut().for_each(|filter| filter.until = Some(end.clone()));
        let spool = tempfile::tempfile().map_err(spool_failure)?;
        let mut store = |mut write_sets: Vec<Bytes>| {
            write_sets.retain(|bytes| WriteSet::peek_dot(bytes).ok().is_none_or(|dot| end.includes(dot)));
            if write_sets.is_empty() { Ok(()) } else { append(&spool, write_sets) }
        };
        self.log.read(self.since.clone(), filter.clone(), &mut store).await?;
        self.spool = spool;
        self.filter = filter;
        Ok(())
    }

    /// The records of a full backup are of no single moment between its start and its end.
    async fn survey_full_backup(&mut self) -> Result<(), Failure> {
        let Some(chain) = &self.chain else { return Ok(()) };
        let mut latest_ms = 0;
        for part in chain.full().parts()? {
            match part? {
                SnapshotPart::Begin(begin) => {
                    self.start = begin.start.heads.applied().clone();
                    latest_ms = begin.start.hlc.millis();
                }
                SnapshotPart::Log(write_sets) => {
                    for bytes in write_sets {
                        latest_ms = latest_ms.max(decode(&bytes)?.hlc.millis());
                    }
                }
                SnapshotPart::End(heads) => self.unselectable = heads.applied().clone(),
                _ => yield_now().await,
            }
        }
        self.unselectable_until_ms = Some(latest_ms);
        Ok(())
    }
}

impl polyarch_undo::History for History {
    type Error = Failure;

    fn now_ms(&self) -> u64 {
        super::now_ms()
    }

    fn start(&self) -> &AppliedSet {
        &self.start
    }

    fn end(&self) -> &AppliedSet {
        self.log.applied()
    }

    fn is_complete(&self) -> bool {
        self.chain.is_some() || self.start.is_empty()
    }

    async fn keyspaces(&self) -> Result<Vec<KeyspaceView>, Failure> {
        Ok(self.log.client.keyspaces().await?)
    }

    async fn history_keyspaces(&self) -> Result<Vec<KeyspaceView>, Failure> {
        let mut found = Vec::new();
        for view in self.keyspaces().await? {
            let controls = if_available(self.log.client.controls(&view.id.to_string()).await)?;
            found.extend(controls.history_of.map(|_| view));
        }
        Ok(found)
    }

    async fn declarations(&self, keyspace: &str) -> Result<Declarations, Failure> {
        Ok(declarations_of(&self.log.client, keyspace).await?)
    }

    async fn read_backup(&self, visit: &mut dyn FnMut(SnapshotRecord) -> bool) -> Result<(), Failure> {
        let Some(chain) = &self.chain else { return Ok(()) };
        for part in chain.full().parts()? {
            if let SnapshotPart::Records { records, .. } = part?
                && !records.into_iter().all(&mut *visit)
            {
                break;
            }
            yield_now().await;
        }
        Ok(())
    }

    async fn read_records(&mut self, visit: &mut dyn FnMut(SnapshotRecord)) -> Result<(), Failure> {
        let mut stream = self.log.client.read_part_for_undo(&self.log.node, None, self.filter.clone()).await?;
        while let Some(frame) = stream.next().await? {
            if let SnapshotPart::Records { records, .. } = SnapshotPart::decode(&frame).map_err(invalid)? {
                records.into_iter().for_each(&mut *visit);
            }
        }
        drop(stream);
        let mut spool = &self.spool;
        spool.seek(io::SeekFrom::End(0)).map_err(spool_failure)?;
        self.log.catch_up(&mut |write_sets| append(spool, write_sets)).await
    }

    async fn read_log(&self, visit: &mut dyn FnMut(WriteSet)) -> Result<(), Failure> {
        let mut visit_part = |part: SnapshotPart| match part {
            SnapshotPart::Log(write_sets) => write_sets.iter().try_for_each(|bytes| decode(bytes).map(&mut *visit)),
            _ => Ok(()),
        };
        for link in self.chain.iter().flat_map(BackupChain::links) {
            for part in link.parts()? {
                visit_part(part?)?;
                yield_now().await;
            }
        }
        let mut spool = BufReader::new(&self.spool);
        spool.rewind().map_err(spool_failure)?;
        while let Some(frame) = next_frame(&mut spool).map_err(spool_failure)? {
            visit_part(SnapshotPart::decode(&frame).map_err(invalid)?)?;
            yield_now().await;
        }
        Ok(())
    }
}

impl From<ReplayError> for Failure {
    fn from(error: ReplayError) -> Self {
        let failure = Self::refused(&error);
        match error {
            ReplayError::UnknownKeyspace(name) => Error::Refused(Refusal::UnknownKeyspace(name)).into(),
            ReplayError::OldKeyspace(_) => failure.hint("pass a backup from before the mistake with --from-backup"),
            ReplayError::NameTaken(..) => {
                failure.hint("rename that keyspace first, or leave this one out with --keyspace")
            }
            _ => failure,
        }
    }
}

pub(super) fn decode(bytes: &[u8]) -> Result<WriteSet, Failure> {
    WriteSet::decode(bytes).map_err(invalid)
}

fn append(mut spool: &File, write_sets: Vec<Bytes>) -> Result<(), Failure> {
    let frame = SnapshotPart::Log(write_sets).encode();
    spool.write_all(&frame.len().to_ne_bytes()).and_then(|()| spool.write_all(&frame)).map_err(spool_failure)
}

fn next_frame(spool: &mut BufReader<&File>) -> io::Result<Option<Vec<u8>>> {
    if spool.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut length = [0; size_of::<usize>()];
    spool.read_exact(&mut length)?;
    let mut frame = vec![0; usize::from_ne_bytes(length)];
    spool.read_exact(&mut frame)?;
    Ok(Some(frame))
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
fn spool_failure(error: io::Error) -> Failure {
    Failure::system("keep a copy of the log in $TMPDIR", &error)
}

fn invalid(error: impl std::fmt::Display) -> Failure {
    Failure::refused(format_args!("the history cannot be read: {error}"))
}

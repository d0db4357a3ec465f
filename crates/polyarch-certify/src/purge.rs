//! Offline compaction of a Raft log, which leaves no write set that the replica has.

use std::io;

use polyarch_crdt::AppliedSet;
use polyarch_store::files::Files;

use crate::VoterConfig;
use crate::journal::{Record, Writer, log_config};
use crate::machine::stored_summary;

/// Copies the Raft log of a stopped voter into the empty directory `to`. The copy omits the entries up to the last write
/// set in `applied`, all of which the replica must have on disk.
///
/// (Rejected: appending the remaining entries to the same log. Each such record truncates the entries after it, so a crash
/// could lose some that were acknowledged.)
///
/// # Errors
/// If the log cannot be read, or the copy cannot be written.
pub fn copy_purged_log<F: Files>(from: F, to: F, config: &VoterConfig, applied: &AppliedSet) -> io::Result<()> {
    let log_config = log_config(config);
    let (_, contents) = Writer::open(from, log_config.clone())?;
    let mut header = contents.header.clone();
    if let Some(summary) = stored_summary(&contents, applied) {
        header.purged = header.purged.max(summary.log_id);
        header.snapshot = Some(summary);
    }
    let first = header.purged.map_or(0, |purged| purged.index + 1);
    let mut records = vec![Record::Header(header)];
    if !contents.evidence.is_empty() {
        records.push(Record::Evidence(contents.evidence));
    }
    records.extend(contents.entries.range(first..).map(|(_, entry)| Record::Entry(entry.clone())));
    let (mut writer, _) = Writer::open(to, log_config)?;
    writer.write(&records).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use openraft::testing::log_id;
    use polyarch_crdt::{Dot, Hlc, Origin};
    use polyarch_model::model::write_set::{Dependencies, WriteSet};
    use polyarch_store::files::simulated::SimulatedDisk;

    use super::*;
    use crate::journal::Header;
    use crate::types::{Batch, Entry, Types, Vote};

    fn dot(seq: u64) -> Dot {
        Dot::new(Origin::new(0, 1), seq)
    }

    fn entry(index: u64) -> Record {
        let dependencies = Dependencies::Changed(AppliedSet::new());
        let write_set = WriteSet { dot: dot(index + 1), hlc: Hlc::default(), dependencies, changes: Vec::new() };
        let batch = Batch { after: (index > 0).then(|| dot(index)), write_sets: vec![write_set.encode()] };
        Record::Entry(Entry { log_id: log_id::<Types>(1, 1, index), payload: EntryPayload::Normal(batch) })
    }

    #[test]
    fn the_copy_keeps_the_vote_and_the_entries_that_the_replica_is_missing() {
        let config = VoterConfig::new(1, 1);
        let from = SimulatedDisk::new(1, 512);
        let header = Header { vote: Some(Vote::new(7, 3)), is_verified: true, ..Header::default() };
        let records: Vec<Record> = [Record::Header(header)].into_iter().chain((0..5).map(entry)).collect();
        Writer::open(from.clone(), log_config(&config)).unwrap().0.write(&records).unwrap();
        for stored in 0..=5 {
            let to = SimulatedDisk::new(2, 512);
            let applied: AppliedSet = (stored > 0).then(|| dot(stored)).into_iter().collect();
            copy_purged_log(from.clone(), to.clone(), &config, &applied).unwrap();
            to.crash();
            to.restart();
            let (_, contents) = Writer::open(to, log_config(&config)).unwrap();
            assert!(contents.entries.keys().copied().eq(stored..5), "{stored}");
            assert_eq!(contents.last_log_id(), Some(log_id::<Types>(1, 1, 4)));
            assert_eq!((contents.header.vote, contents.header.is_verified), (Some(Vote::new(7, 3)), true));
            assert_eq!(contents.header.snapshot.and_then(|summary| summary.last), applied.iter().next());
        }
    }
}

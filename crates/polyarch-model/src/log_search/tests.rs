use polyarch_crdt::marker::Marker;
use polyarch_crdt::register::SWEPT_FIELD;
use polyarch_crdt::{AppliedSet, Hlc, Origin};

use super::*;
use crate::cluster::certification::{Leader, VoterSet};
use crate::model::chain::ChainHeads;
use crate::model::write_set::{Change, Dependencies, Effect};
use crate::storage::LogMark;

/// A log of which each read returns one write set. A position's offset is an index.
struct Log(Vec<Bytes>);

impl LogSource for Log {
    fn last_mark(&self, _: &dyn Fn(&ChainHeads) -> bool) -> Option<LogMark> {
        None
    }

    fn read(&self, from: LogPosition, _: usize) -> Result<LogBatch, LogReadError> {
        let write_sets: Vec<Bytes> = self.0.get(from.offset as usize).cloned().into_iter().collect();
        Ok(LogBatch { next: at(from.offset + write_sets.len() as u64), write_sets, joined: None })
    }
}

fn at(offset: u64) -> LogPosition {
    LogPosition { segment: 1, offset }
}

fn write(server_id: u32, seq: u64, millis: u64, keyspace: KeyspaceId, key: Bytes, value: Bytes) -> Bytes {
    let dependencies = match seq {
        1 => Dependencies::Whole { predecessor: None, applied: AppliedSet::new() },
        _ => Dependencies::Changed(AppliedSet::new()),
    };
    let change = Change { keyspace, key, field: "".into(), supersedes: Vec::new(), effect: Effect::Put(value) };
    let dot = Dot::new(Origin::new(server_id, 7), seq);
    WriteSet { dot, hlc: Hlc::new(millis, 0), dependencies, changes: vec![change] }.encode()
}

fn put(server_id: u32, seq: u64, millis: u64) -> Bytes {
    write(server_id, seq, millis, KeyspaceId::derived("k", "mv", 0), "key".into(), "value".into())
}

fn page(search: &mut LogSearch, log: &Log, start: u64, query: &LogQuery) -> LogPage {
    search.page(log, at(start), query, &Catalog::default(), &|_| vec![Bytes::new()]).unwrap()
}

#[test]
fn a_write_from_a_slow_clock_is_found_after_later_timestamps() {
    let log = Log(vec![put(1, 1, 500), put(1, 2, 900), put(2, 1, 200), put(2, 2, 301)]);
    let query = LogQuery { since_ms: 200, until_ms: Some(300), ..LogQuery::default() };
    let page = page(&mut LogSearch::new(at(4)), &log, 0, &query);
    assert_eq!(page.writes.iter().map(|write| write.server_id).collect::<Vec<_>>(), [Some(2)]);
}

#[test]
fn a_marker_is_a_delete_and_its_sweep_is_not_found() {
    let keyspace = KeyspaceId::derived("k", "mv", 0);
    let marker = write(1, 1, 100, keyspace, "key".into(), Marker::Listed.encode());
    let supersedes = vec![Dot::new(Origin::new(1, 7), 1)];
    let delete = |field: &str| Change {
        keyspace,
        key: "key".into(),
        field: field.into(),
        supersedes: supersedes.clone(),
        effect: Effect::Delete,
    };
    let sweep = WriteSet {
        dot: Dot::new(Origin::new(1, 7), 2),
        hlc: Hlc::new(200, 0),
        dependencies: Dependencies::Changed(AppliedSet::new()),
        changes: vec![delete(""), delete(SWEPT_FIELD)],
    };
    let page = page(&mut LogSearch::new(at(2)), &Log(vec![marker, sweep.encode()]), 0, &LogQuery::default());
    assert_eq!(page.writes.iter().map(|write| (write.gtid.seq, write.deletes)).collect::<Vec<_>>(), [(1, 1)]);
}

#[test]
fn a_search_ends_where_the_log_ended_and_reports_what_was_removed_meanwhile() {
    let log = Log((1..=100).map(|seq| put(1, seq, seq)).collect());
    let mut search = LogSearch::new(at(60));
    let first = page(&mut search, &log, 0, &LogQuery::default());
    assert_eq!((first.writes.len(), first.complete_since_ms), (PAGE_STEPS_MAX, Some(1)));
    assert!(!search.is_finished());
    let second = page(&mut search, &log, 50, &LogQuery::default());
    assert_eq!((second.writes.len(), second.complete_since_ms), (10, Some(51)));
    assert!(search.is_finished());
}

#[test]
fn a_certified_write_has_the_leader_that_began_its_epoch_before_the_period() {
    let group = Dot::new(Origin::new(1, 7), 1);
    let leader = SystemRecord::Leader(Leader { group, server_id: 3, term: 1, voters: VoterSet::default() });
    let log = Log(vec![write(0, 1, 100, KeyspaceId::SYSTEM, leader_key(), leader.encode()), put(0, 2, 200)]);
    let query = LogQuery { since_ms: 150, ..LogQuery::default() };
    assert_eq!(page(&mut LogSearch::new(at(2)), &log, 0, &query).writes[0].server_id, Some(3));
    assert_eq!(page(&mut LogSearch::new(at(2)), &log, 1, &query).writes[0].server_id, None);
}

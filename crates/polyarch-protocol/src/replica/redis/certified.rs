//! Redis commands, sweeps and copies in certified databases. They run at the leader, on the staged records with its
//! proposals on top, and return the changes to propose.

use bytes::Bytes;
use polyarch_model::api::Refusal;
use polyarch_model::api::redis::{Commands, DatabaseId, Mode};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;
use polyarch_redis::{CopyPage, CopyPosition, Flag, KeyEvent, Transaction, Value};

use super::source::{Staged, Usage};
use super::{Open, Opened, is_flush, take_events};
use crate::replica::{Now, Replica, StreamId};

/// The size of one write set of a copy.
const COPY_PAGE_BYTES: usize = 256 << 10;

/// What the leader does with a request.
pub(in crate::replica) enum Decision {
    Run(Effects),
    /// It runs again later, because it has to wait for an index or for a turn of scripts.
    Later,
    /// It runs again after these deletes of expired elements, which do not fit in its own write set.
    After(Vec<Change>),
}

/// The result of a request that has run.
#[derive(Default)]
pub(in crate::replica) struct Effects {
    pub(in crate::replica) values: Vec<Value>,
    pub(in crate::replica) changes: Vec<Change>,
    /// The keys that changed in the sense of `WATCH`.
    pub(in crate::replica) modified: Vec<(DatabaseId, Vec<Bytes>)>,
    /// `None` if they were not recorded.
    pub(in crate::replica) events: Option<Vec<KeyEvent>>,
}

impl<S: Storage> Replica<S> {
    /// Runs a request of a stream. The caller refreshes the indexes after it has proposed the changes.
    pub(in crate::replica) fn decide_commands(
        &mut self,
        stream: StreamId,
        request: &mut Commands,
        records_events: bool,
        now: Now,
    ) -> Result<Decision, Refusal> {
        if let Some((database, _)) = request.invocations().iter().find(|(one, _)| !one.is_certified(&self.catalog)) {
            // It was dropped after the client's node had routed the request.
            return Err(Refusal::Converting(database.keyspace().to_owned()));
        }
        let has_scripts = request.has(Flag::Script);
        if has_scripts && !self.scripting.start_request(stream) {
            return Ok(Decision::Later);
        }
        let mut opened = Opened::new();
        let decision = self.decide(request, records_events, &mut opened, now);
        if has_scripts {
            self.scripting.end_request();
        }
        // The gateway repeats a rejected `FLUSHALL` for each database.
        if let Some(refusal) = decision.as_ref().err().filter(|_| !only_flushes(request)) {
            self.report_limit_of(refusal, request, &opened);
        }
        decision
    }

    fn decide(
        &mut self,
        request: &mut Commands,
        records_events: bool,
        opened: &mut Opened,
        now: Now,
    ) -> Result<Decision, Refusal> {
        // A larger flush is a truncation, whose cost does not depend on the size.
        let delete_bytes = if only_flushes(request) { 2 * self.batch_bytes() } else { self.delete_bytes() };
        let could_build = self.indexes.can_build();
        let values = self.execute(request, delete_bytes, records_events, opened);
        if opened.iter().any(|open| open.transaction.is_incomplete()) {
            return self.decide_large_delete(request, opened);
        }
        let Some(values) = values? else {
            request.postponements += u8::from(could_build);
            return Ok(Decision::Later);
        };
        let mut usage = Usage::default();
        for Open { keyspace, transaction, .. } in opened.iter_mut() {
            let source = Staged::new(&mut self.storage, *keyspace, &mut usage)
                .with_proposals(self.coordination.proposals())
                .with_indexes(&mut self.indexes);
            transaction.with(source, |database| database.record_expiries())?;
        }
        let changes = self.redis_changes(opened, now)?;
        let modified = opened.iter().map(|open| (open.database, open.transaction.modified().to_vec())).collect();
        Ok(Decision::Run(Effects { values, changes, modified, events: take_events(opened) }))
    }

    /// Other clients would see a delete in batches, and a retry would repeat a part of it. Only expired elements, which no
    /// client sees, can be deleted ahead of their request.
    fn decide_large_delete(&mut self, request: &Commands, opened: &[Open]) -> Result<Decision, Refusal> {
        if let (Mode::Single, [only]) = (request.mode, request.invocations())
            && is_flush(only)
        {
            let changes = self.plan_catalog(|editor| editor.truncation(only.0.keyspace()))?;
            return Ok(Decision::Run(Effects { values: vec![Value::OK], changes, ..Effects::default() }));
        }
        for open in opened {
            let Some(keyspace) = open.keyspace else { continue };
            self.write_view().check_not_quiesced(keyspace)?;
            // Each step runs the request again, so the steps are large.
            let heads = open.transaction.expired_heads().cloned();
            let (changes, _) = self.garbage_within(self.delete_bytes() / 4, keyspace, heads)?;
            if !changes.is_empty() {
                return Ok(Decision::After(changes));
            }
        }
        Err(Refusal::CertifiedDeleteTooLarge)
    }

    /// The deletes of one batch of the garbage of these records, and whether that is all of it.
    pub(in crate::replica) fn certified_garbage(
        &mut self,
        keyspace: KeyspaceId,
        record_keys: impl Iterator<Item = Bytes>,
    ) -> Result<(Vec<Change>, bool), Refusal> {
        self.garbage_within(self.batch_bytes(), keyspace, record_keys)
    }

    fn garbage_within(
        &mut self,
        bytes_max: usize,
        keyspace: KeyspaceId,
        record_keys: impl Iterator<Item = Bytes>,
    ) -> Result<(Vec<Change>, bool), Refusal> {
        let mut transaction = self.redis_transaction(Some(keyspace), bytes_max);
        let mut usage = Usage::default();
        for record_key in record_keys {
            transaction.with(self.records_of(keyspace, &mut usage), |database| database.sweep_certified(record_key))?;
            if transaction.is_incomplete() {
                break;
            }
        }
        transaction.with(self.records_of(keyspace, &mut usage), |database| database.record_expiries())?;
        let changes = transaction.writes().map(|(key, write)| Change::of_field(keyspace, key.clone(), write));
        Ok((changes.collect(), !transaction.is_incomplete()))
    }

    /// The next page of the copy of `source` as it was at `at_ms`, for the leader's next write set.
    pub(in crate::replica) fn copy_page(
        &mut self,
        source: KeyspaceId,
        position: &CopyPosition,
        at_ms: u64,
    ) -> Result<CopyPage, Refusal> {
        let mut transaction = Transaction::new(self.next_certified_dot(), at_ms, 0);
        let mut usage = Usage::default();
        transaction.with(self.records_of(source, &mut usage), |database| database.copy_page(position, COPY_PAGE_BYTES))
    }
}

fn only_flushes(request: &Commands) -> bool {
    request.mode == Mode::Single && request.invocations().iter().all(is_flush)
}

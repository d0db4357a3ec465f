//! Client reads from the published state: single records, sets and scans.
//!
//! A read of one record runs on the network thread, because a switch of threads would take longer than the read. A read of
//! a key range ([`RangeRead`]) runs on a blocking thread, because even a short page may have to sort the memtable's keys or
//! skip many deleted records.
//!
//! Scans and reads of sets have a budget of records and bytes (`ScanBudget`). There is one blocking thread for each
//! core, and only the requesting connection waits for it.

pub(crate) mod log_search;
pub(crate) mod pager;
pub(crate) mod readable;
pub(crate) mod redis;
pub(crate) mod redis_source;
pub(crate) mod render;
mod reverse_scans;
mod scans;
mod stats;
pub(crate) mod survey;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_of_registers;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use polyarch_crdt::document::{self};
use polyarch_crdt::register::Register;
use polyarch_crdt::{Record, expiry};
use polyarch_model::api::causes::{ContentsError, RequestError};
use polyarch_model::api::commit::Lifetime;
use polyarch_model::api::edit::Explanation;
use polyarch_model::api::response_size::{RECORD_BYTES_MAX, VIEW_BYTES, bytes_of, check_fits};
use polyarch_model::api::{BucketScan, FieldRulesView, KeyspaceView, Read, RecordView, Refusal, Response, ScanRequest};
use polyarch_model::cluster::catalog::{Catalog, FieldRules, KeyspaceKind};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey, elements_prefix, split_element};
use polyarch_protocol::peer::ClusterId;
use polyarch_store::state::{ScanBudget, ScanRange, StoredRecord};

use crate::access::admission::Client;
use crate::access::permissions::Permissions;
use crate::access::usage::ScanTurn;
use crate::rules::check::RuleChecks;
use crate::rules::lua::ScanPermit;
use crate::rules::merge::Merging;
use crate::tasks::blocking;
use crate::view::{Found, LogReader, Published, View, buckets};
use readable::Readable;
use render::Renderer;
use stats::keyspace_stats;

/// The maximum number of a set's elements in one response.
const ELEMENTS_MAX: usize = 250_000;
/// The most that is read of a set. A stored element also has a keyspace id and siblings, so it is larger than in a response.
const SET_BUDGET: ScanBudget = ScanBudget::new(ELEMENTS_MAX + 1, 3 * RECORD_BYTES_MAX);

/// What every read needs: the published state, the log, and the merge rules.
pub(crate) struct Reads {
    pub(crate) view: Arc<View>,
    pub(crate) log: LogReader,
    pub(crate) merging: Arc<Merging>,
    pub(crate) cluster_id: ClusterId,
    /// The number of reads that found a field with siblings.
    pub(crate) contested: AtomicU64,
}

/// The outcome of [`Reads::read`].
pub(crate) enum Step {
    /// The response.
    Done(Response),
    /// The request reads a key range: pass it to [`Reads::read_range`].
    Range(RangeRead),
}

/// A read of many records.
pub(crate) enum RangeRead {
    Scan(ScanRequest),
    Buckets(BucketScan),
    Stats(String, Option<Bytes>),
    GetSet(KeyspaceId, Bytes),
    ExplainSet(KeyspaceId, Bytes),
    GetRedis(Found, Bytes),
    ExplainRedis(Found, Bytes),
    RedisLifetime(Found, Bytes),
}

impl Reads {
    pub(crate) fn new(view: Arc<View>, log: LogReader, merging: Arc<Merging>, cluster_id: ClusterId) -> Self {
        Self { view, log, merging, cluster_id, contested: AtomicU64::new(0) }
    }

    pub(crate) fn rule_checks(&self) -> RuleChecks<'_> {
        RuleChecks { view: &self.view, merging: &self.merging }
    }

    /// Waits for a core, after the scans that are already waiting.
    pub(crate) async fn scan_turn(&self, client: &Arc<Client>) -> ScanTurn {
        ScanTurn::take(client, &self.view.scans).await
    }

    /// Executes a read, unless it reads a key range.
    pub(crate) fn read(&self, read: Read) -> Result<Step, Refusal> {
        let done = |response| Step::Done(response);
        Ok(match read {
            Read::Get { keyspace, key, .. } => match self.view.resolve(&keyspace)? {
                Found { kind: KeyspaceKind::Set, keyspace, .. } => Step::Range(RangeRead::GetSet(keyspace, key)),
                found if found.keyspace.is_redis() => Step::Range(RangeRead::GetRedis(found, key)),
                found => Step::Done(self.get(&found, &key)?),
            },
            Read::Explain { keyspace, key } => match self.view.resolve(&keyspace)? {
                Found { kind: KeyspaceKind::Set, keyspace, .. } => Step::Range(RangeRead::ExplainSet(keyspace, key)),
                found if found.keyspace.is_redis() => Step::Range(RangeRead::ExplainRedis(found, key)),
                found => done(self.explain(&found, &key)?),
            },
            Read::FieldRules { keyspace } => done(self.field_rules(&keyspace)?),
            Read::Lifetime { keyspace, key } => match self.view.resolve(&keyspace)? {
                found if found.keyspace.is_redis() => Step::Range(RangeRead::RedisLifetime(found, key)),
                found => done(self.lifetime(&keyspace, &found, &key)?),
            },
            Read::KeyspaceStats { keyspace, after } => Step::Range(RangeRead::Stats(keyspace, after)),
            Read::Scan(scan) => Step::Range(RangeRead::Scan(scan)),
            Read::Buckets(scan) => Step::Range(RangeRead::Buckets(scan)),
            Read::Keyspaces => done(Response::Keyspaces(keyspaces(&self.view.published().catalog))),
            // The pipeline has other handlers for these.
            Read::Query(_) | Read::Watch(_) | Read::State(_) | Read::Report(_) => {
                return Err(RequestError::Unsupported.into());
            }
        })
    }

    /// Executes a range read on a blocking thread.
    pub(crate) async fn read_range(
        self: Arc<Self>,
        read: RangeRead,
        permissions: Permissions,
    ) -> Result<Response, Refusal> {
        let turn = self.scan_turn(&permissions.client).await;
        let reading = in_turn(turn, move || {
            let record = |view: RecordView| Response::Record(view.into(), self.view.published().token);
            match read {
                RangeRead::Scan(scan) if scan.is_reverse => {
                    self.reverse_scan(&scan, &permissions).map(without_remnants)
                }
                RangeRead::Scan(scan) => self.granted_scan(&scan, &permissions).map(without_remnants),
                RangeRead::Buckets(scan) => buckets::page(&self.view, &scan).map(Response::Buckets),
                RangeRead::Stats(keyspace, after) => keyspace_stats(&self.view, &keyspace, after.as_deref()),
                RangeRead::GetSet(keyspace, key) => self.get_set(keyspace, &key).map(record),
                RangeRead::ExplainSet(keyspace, key) => self.explain_set(keyspace, &key),
                RangeRead::GetRedis(found, key) => self.get_redis(&found, &key).map(record),
                RangeRead::ExplainRedis(found, key) => self.explain_redis(&found, &key),
                RangeRead::RedisLifetime(found, key) => self.redis_lifetime(&found, &key),
            }
        });
        reading.await
    }

    fn get(&self, found: &Found, key: &[u8]) -> Result<Response, Refusal> {
        let record_key = RecordKey::new(found.keyspace, key);
        let stored = match found.kind {
            KeyspaceKind::Doc => self.view.records.get_stored(&record_key),
            _ => self.view.records.get(&record_key).map(StoredRecord::Decoded),
        }?;
        // Read after the record, so that the token includes the record and matches the rules.
        let Published { token, catalog, .. } = self.view.published();
        let found = Found { catalog, ..*found };
        if let Some(read) = self.renderer(&found).in_place(&record_key, &stored, true) {
            return Ok(Response::Record(read, token));
        }
        let record = self.view.records.decode(&record_key, &stored)?;
        let record = Readable::new(found.kind, &record, self.view.time_for(&record));
        check_fits(record.bytes())?;
        if record.is_contested() {
            self.contested.fetch_add(1, Ordering::Relaxed);
        }
        Ok(Response::Record(self.renderer(&found).read(&record_key, &record), token))
    }

    /// All elements of a set, if they fit in a response.
    pub(crate) fn get_set(&self, keyspace: KeyspaceId, key: &[u8]) -> Result<RecordView, Refusal> {
        let range = ScanRange::prefix(keyspace, &elements_prefix(key));
        let elements = self.view.records.scan(&range, SET_BUDGET)?;
        let bytes: usize = elements.records.iter().map(|(key, _)| VIEW_BYTES + key.key().len()).sum();
        if elements.is_full() || bytes > RECORD_BYTES_MAX {
            return Err(ContentsError::SetTooLarge.into());
        }
        Ok(render::set(elements.records.iter().filter_map(element_of)))
    }

    fn explain_set(&self, keyspace: KeyspaceId, key: &[u8]) -> Result<Response, Refusal> {
        let fields = render::explained_set(self.get_set(keyspace, key)?);
        let token = self.view.published().token;
        Ok(Response::Explained(Box::new(Explanation { kind: KeyspaceKind::Set, fields, token })))
    }

    fn explain(&self, found: &Found, key: &[u8]) -> Result<Response, Refusal> {
        let record_key = RecordKey::new(found.keyspace, key);
        let record = self.view.records.get(&record_key)?;
        let record = self.view.visible(record);
        let Published { token, catalog, .. } = self.view.published();
        // Each value can occur twice: as a sibling, and in the result.
        check_fits(2 * bytes_of(&record))?;
        let found = Found { catalog, ..*found };
        let fields = self.renderer(&found).explained(&record);
        Ok(Response::Explained(Box::new(Explanation { kind: found.kind, fields, token })))
    }

    fn lifetime(&self, name: &str, found: &Found, key: &[u8]) -> Result<Response, Refusal> {
        let Found { keyspace, kind, .. } = *found;
        if matches!(kind, KeyspaceKind::Set | KeyspaceKind::Counter) {
            return Err(Refusal::WrongKind { keyspace: name.to_owned(), kind, action: "expiry".to_owned() });
        }
        let key = RecordKey::new(keyspace, key);
        let stored = self.view.records.get_stored(&key)?;
        let now_ms = self.view.expiry_clock();
        let required = &found.declarations().required;
        // Over HTTP, each read of a keyspace with lists asks for this. Most of its documents have no deadline.
        if stored.postcard().is_some_and(|bytes| document::InPlace::new(bytes, required).is_some()) {
            let lifetime = lifetime_at(Some(expiry::NEVER), now_ms);
            return Ok(Response::Lifetime { lifetime, token: self.view.published().token });
        }
        let record = self.view.records.decode(&key, &stored)?;
        let is_remnant = !required.is_empty() && required.split(&record.visible(now_ms)).kept.is_deleted();
        let deadline_ms = match kind.of_register() {
            Some(kind) => Register::at(&record, now_ms).deadline_ms(kind),
            None => expiry::inherited_deadline(&record, now_ms),
        };
        let lifetime = lifetime_at(deadline_ms.filter(|_| !is_remnant), now_ms);
        Ok(Response::Lifetime { lifetime, token: self.view.published().token })
    }

    fn field_rules(&self, keyspace: &str) -> Result<Response, Refusal> {
        let Found { keyspace, catalog, .. } = self.view.resolve(keyspace)?;
        let rules = FieldRules { rules: catalog.field_rules(keyspace).to_vec() };
        let names: BTreeSet<&str> = rules.rules.iter().map(|rule| rule.rule.as_str()).collect();
        let disagreements = names.iter().map(|name| ((*name).to_owned(), catalog.members_without(name)));
        let disagreements = disagreements.filter(|(_, members)| !members.is_empty()).collect();
        let known = self.merging.known(&catalog);
        let merged = self.merging.merged();
        let version = catalog.field_rules_version(keyspace);
        let view = FieldRulesView { version, hash: rules.hash(), rules, disagreements, known, merged };
        Ok(Response::FieldRules(Box::new(view)))
    }

    pub(crate) fn renderer<'a>(&'a self, found: &'a Found) -> Renderer<'a> {
        let Found { keyspace, kind, catalog } = found;
        Renderer { catalog, merging: &self.merging, cluster_id: self.cluster_id, keyspace: *keyspace, kind: *kind }
    }
}

/// Runs a scan on a blocking thread. A long run of a merge rule ends the turn early.
pub(crate) async fn in_turn<T: Send + 'static>(
    turn: ScanTurn,
    scan: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    let scanning = blocking(move || {
        let _permit = ScanPermit::hold(turn);
        scan()
    });
    scanning.await
}

pub(super) fn lifetime_at(deadline_ms: Option<u64>, now_ms: u64) -> Lifetime {
    match deadline_ms {
        None => Lifetime::Absent,
        Some(expiry::NEVER) => Lifetime::Unlimited,
        Some(deadline_ms) => Lifetime::Limited { deadline_ms, ttl_ms: deadline_ms.saturating_sub(now_ms) },
    }
}

/// The element of a set that a record stores.
fn element_of((key, record): &(RecordKey, Arc<Record>)) -> Option<(&[u8], &Record)> {
    split_element(key.key()).map(|(_, element)| (element, &**record))
}

fn keyspaces(catalog: &Catalog) -> Vec<KeyspaceView> {
    let view = |(id, definition, by_name): (_, &polyarch_model::cluster::catalog::KeyspaceDefinition, _)| {
        KeyspaceView { id, name: definition.name.clone(), kind: definition.kind, by_name }
    };
    catalog.keyspaces().map(view).collect()
}

/// Only the read of a single key returns remnants.
fn without_remnants(mut response: Response) -> Response {
    if let Response::Page((reads, _), _) = &mut response {
        reads.iter_mut().for_each(|(_, read)| read.remnants.clear());
    }
    response
}

//! Redis commands on the staged state. They run in the replica because their replies depend on that state.

mod certified;
mod edits;
mod evict;
mod index_cache;
mod limits;
mod names;
mod notifications;
mod scripts;
mod source;
mod sweep;
mod watches;

use bytes::Bytes;
use polyarch_crdt::{Dot, Origin};
use polyarch_model::api::causes::{RedisWatchError, RequestError};
use polyarch_model::api::redis::{Commands, DatabaseId, Mode, Replies};
use polyarch_model::api::{Refusal, Response, Written};
use polyarch_model::limits::wire;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::range::Owner;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;
use polyarch_redis::{Flag, Held, Invocation, KeyEvent, KeySpec, Part, Transaction, Value};
use smallvec::SmallVec;

use super::write::catalog::schema::redis_creation;
use super::{Now, Replica, Requester};
pub(super) use certified::{Decision, Effects};
pub(super) use evict::{Evicted, Victims};
pub use index_cache::INDEX_BYTES_DEFAULT;
pub(super) use index_cache::IndexCache;
pub(super) use limits::RequestLimits;
use notifications::Cause;
pub(super) use notifications::Notifier;
pub(super) use scripts::{Scripting, check_script_delay};
use source::{Staged, Usage};
pub(super) use watches::Watches;

/// The size of one batch of a large delete.
const BATCH_BYTES: usize = 1 << 20;

/// A certified request has a timeout, so after this many slices it builds the rest of an index at once.
const POSTPONEMENTS_MAX: u8 = 8;

/// The part of a request in one database.
struct Open {
    database: DatabaseId,
    /// `None` until the database's first write.
    keyspace: Option<KeyspaceId>,
    transaction: Transaction,
    /// The first key of the command at which the request failed.
    failed_key: Option<Bytes>,
}

type Opened = SmallVec<Open, 1>;

impl<S: Storage> Replica<S> {
    /// Runs new commands without routing if no key has an owner. Returns false if the request must be queued instead.
    pub(super) fn answer_unrouted_commands(&mut self, tag: Requester, request: &mut Commands, now: Now) -> bool {
        !self.routes_writes() && self.answer_commands(tag, request, now)
    }

    /// Runs commands that were routed to this node, and responds. Returns false instead if it only wrote one batch of a
    /// large delete, built a part of an index, or has no time for scripts. The request must then run again, before any
    /// later one of its connection.
    pub(super) fn answer_commands(&mut self, tag: Requester, request: &mut Commands, now: Now) -> bool {
        let has_scripts = request.has(Flag::Script);
        if has_scripts && !self.scripting.start_request(tag.stream()) {
            return false;
        }
        let result = match (request.mode, tag) {
            (Mode::Watch | Mode::WatchMore | Mode::Watched | Mode::Unwatch, Requester::Member { .. }) => {
                Err(RedisWatchError::Forwarded.into())
            }
            (Mode::Watch | Mode::WatchMore, Requester::Client(tag)) => {
                let now_ms = self.writes.wall_ms();
                self.with_watches(|this, watches| this.watch_keys(watches, tag.connection.into(), request, now_ms))
                    .map(|()| Some(self.no_replies()))
            }
            (Mode::Unwatch, Requester::Client(tag)) => {
                self.watches.remove(tag.connection.into());
                Ok(Some(self.no_replies()))
            }
            (Mode::Watched, Requester::Client(tag)) if !self.is_connection_watch_intact(tag.connection) => {
                Ok(Some(self.no_replies().with_aborted(true)))
            }
            (Mode::Single | Mode::Transaction | Mode::Watched, _) => {
                let mut opened = Opened::new();
                let result = self.run_commands(request, &mut opened, now);
                result.inspect_err(|refusal| self.report_limit_of(refusal, request, &opened))
            }
            _ => Err(RequestError::Unsupported.into()),
        };
        self.refresh_indexes(&[]);
        if has_scripts {
            self.scripting.end_request();
        }
        let Some(result) = result.transpose() else { return false };
        if let (Mode::Watched, Requester::Client(tag)) = (request.mode, tag) {
            self.watches.remove(tag.connection.into());
        }
        // An owner's decision must not be undone by a power failure.
        if self.catalog.has_ranges() && self.is_owners_decision(request) {
            self.answer_when_durable(tag, result.map(Response::Replies));
        } else {
            self.answer(tag, result.map(Response::Replies));
        }
        true
    }

    /// Whether clients can rely on the replies because this node is an owner. Scripts and watches can concern keys that
    /// the request does not name.
    fn is_owners_decision(&self, request: &Commands) -> bool {
        if request.mode == Mode::Watched || request.is_conditional() {
            return true;
        }
        let owns = |(database, key): (DatabaseId, &Bytes)| {
            let ownership = database.resolve(&self.catalog).ok().flatten().and_then(|id| self.catalog.ownership(id));
            ownership.is_some_and(|ownership| ownership.owner(key) == Owner::Server(self.config.server_id))
        };
        request.writes() && request.replies_depend_on_data() && request.keys().any(owns)
    }

    /// Calls `use_watches` with the watches of this node's connections, which see no change meanwhile.
    fn with_watches<T>(&mut self, use_watches: impl FnOnce(&mut Self, &mut Watches) -> T) -> T {
        let mut watches = std::mem::take(&mut self.watches);
        let result = use_watches(self, &mut watches);
        self.watches = watches;
        result
    }

    fn is_connection_watch_intact(&mut self, connection: u64) -> bool {
        self.with_watches(|this, watches| this.is_watch_intact(watches, connection.into(), this.writes.wall_ms()))
    }

    fn no_replies(&self) -> Replies {
        Replies::new(Vec::new(), self.nothing_written())
    }

    fn run_commands(
        &mut self,
        request: &mut Commands,
        opened: &mut Opened,
        now: Now,
    ) -> Result<Option<Replies>, Refusal> {
        if request.writes() {
            self.admission().check_change(request.only_deletes())?;
            // List positions and stream ids contain the origin, so the epoch must be open.
            self.dot_of_next_write(now);
        } else if let Some(reason) = self.faults.failure() {
            // The staged records can have writes that will never be durable.
            return Err(Refusal::WritesStopped(reason.to_owned()));
        }
        let is_batched = is_batched(request);
        let delete_bytes = if is_batched {
            self.batch_bytes() / request.invocations().len().clamp(1, 16)
        } else {
            self.delete_bytes()
        };
        let records_events = self.has_key_subscribers();
        let Some(values) = self.execute(request, delete_bytes, records_events, opened)? else { return Ok(None) };
        let is_complete = !opened.iter().any(|open| open.transaction.is_incomplete());
        if !is_complete && !is_batched {
            return Err(Refusal::DeleteTooLarge);
        }
        // Also checks an incomplete command, which must not delete anything if it would be rejected in the end.
        let mut changes = self.redis_changes(opened, now)?;
        if !is_complete {
            opened.iter_mut().for_each(|open| open.transaction.keep_separable_deletes());
            changes = self.redis_changes(opened, now)?;
        }
        opened.iter_mut().for_each(|open| open.transaction.release_records());
        // The last batch of a large delete has its events.
        let mut events = if is_complete { take_events(opened) } else { Some(Vec::new()) };
        if let Some(events) = events.take_if(|_| changes.is_empty()) {
            self.announce_unwritten(events);
        }
        let write = |this: &mut Self| {
            this.with_cause(events.map_or(Cause::Unknown, Cause::Commands), |this| this.write_unwatched(changes, now))
        };
        // The transaction that creates a database has indexes of its own.
        let written = if is_complete && opened.iter().all(|open| open.keyspace.is_some()) {
            self.commit_indexed(write)?
        } else {
            write(self)?
        };
        opened.iter().for_each(|open| self.watches.note_modified(open.database, open.transaction.modified()));
        Ok(is_complete.then(|| request.replies(values, written)))
    }

    /// Runs the commands of a request in one transaction for each database. Returns `None` if an index is not ready yet.
    fn execute(
        &mut self,
        request: &mut Commands,
        delete_bytes: usize,
        records_events: bool,
        opened: &mut Opened,
    ) -> Result<Option<Vec<Value>>, Refusal> {
        let is_batched = is_batched(request);
        let mut usage = Usage::of(request, self.redis_limits.time.clone());
        // A flush stores its position as it runs, so it cannot be repeated.
        usage.can_postpone = !request.invocations().iter().any(is_flush) && request.postponements < POSTPONEMENTS_MAX;
        let values = request.run_each(|database, invocation| {
            let at = opened.iter().position(|open| open.database == database).unwrap_or(opened.len());
            if at == opened.len() {
                let keyspace = database.resolve(&self.catalog)?;
                let mut transaction = self.redis_transaction(keyspace, delete_bytes);
                if records_events {
                    transaction.record_events(database.index());
                }
                opened.push(Open { database, keyspace, transaction, failed_key: None });
            }
            usage.held_elsewhere = held_outside(opened, database);
            let Open { keyspace, transaction, failed_key, .. } = &mut opened[at];
            usage.limits_reads = !is_batched || !invocation.writes();
            let source = Staged::new(&mut self.storage, *keyspace, &mut usage)
                .with_proposals(self.coordination.proposals())
                .with_indexes(&mut self.indexes);
            let result = self.scripting.run(transaction, source, invocation, &|call| {
                let ownership = keyspace.and_then(|id| self.catalog.ownership(id));
                scripts::check_owner(
                    ownership,
                    self.config.server_id,
                    |tenure| self.coordination.has_confirmed(tenure),
                    call,
                )
            });
            let reply = result.inspect_err(|_| *failed_key = invocation.keys().next().cloned())?;
            if transaction.take_script_flush() {
                return Ok(Value::Flushed { reply: Box::new(reply), database: database.index() });
            }
            Ok(reply)
        });
        let was_stopped = matches!(values, Err(Refusal::ScriptStopped(_)));
        // Building an index, as after a failover, must not use up a script's time. The index keeps its progress.
        let was_delayed = was_stopped && usage.has_built_index();
        if (usage.is_postponed || was_delayed) && !(was_stopped && self.scripting.was_killed()) {
            return Ok(None);
        }
        values.map(Some)
    }

    /// The records of a keyspace, without indexes.
    fn records_of<'a>(&'a mut self, keyspace: KeyspaceId, usage: &'a mut Usage) -> Staged<'a, S> {
        Staged::new(&mut self.storage, Some(keyspace), usage).with_proposals(self.coordination.proposals())
    }

    /// The size of the deletes in one batch.
    fn batch_bytes(&self) -> usize {
        BATCH_BYTES.min(self.redis_limits().write_set_bytes_max / 4)
    }

    /// The size of the deletes in an atomic request.
    fn delete_bytes(&self) -> usize {
        self.redis_limits().write_set_bytes_max
    }

    fn redis_transaction(&self, keyspace: Option<KeyspaceId>, delete_bytes: usize) -> Transaction {
        if keyspace.is_some_and(|keyspace| self.catalog.certification().certifies(keyspace)) {
            return Transaction::certified(self.next_certified_dot(), self.leader_time_ms(), delete_bytes.max(1))
                .with_audience(self.audience.clone());
        }
        let mut transaction = Transaction::new(self.next_dot(), self.writes.wall_ms(), delete_bytes.max(1))
            .with_histories(self.writes.next_timestamp_min())
            .with_audience(self.audience.clone());
        if self.write_view().keeps_expired() {
            transaction = transaction.keeping_expired();
        }
        if self.catalog.clocks().resets.get(&self.config.server_id) >= Some(&self.writes.next_timestamp_min()) {
            transaction = transaction.after_reset();
        }
        if self.catalog.schema().is_upgrade_finished() {
            transaction = transaction.flagging_scores();
        }
        if self.has_twin() {
            transaction = transaction.with_twin();
        }
        transaction
    }

    /// The dot of this process's next write set, with a placeholder for an origin that is not drawn yet.
    fn next_dot(&self) -> Dot {
        let origin = self.writes.open_origin().unwrap_or(Origin::RESERVED);
        Dot::new(origin, self.frontier.heads.applied().seq(origin) + 1)
    }

    /// The changes of a request, including the creation of its databases.
    fn redis_changes(&mut self, opened: &[Open], now: Now) -> Result<Vec<Change>, Refusal> {
        let mut changes = Vec::new();
        for Open { database, keyspace, transaction, .. } in opened {
            let keyspace = match keyspace {
                Some(keyspace) => *keyspace,
                None if transaction.writes().next().is_none() => continue,
                None => {
                    let keyspace = self.plan_catalog(|editor| editor.derive_redis_id(database.keyspace()))?;
                    changes.extend(redis_creation(keyspace, *database, self.writes.next_timestamp(now)));
                    keyspace
                }
            };
            self.append_changes(keyspace, transaction, &mut changes)?;
        }
        self.check_redis_changes(&changes)?;
        Ok(changes)
    }

    /// Appends the changes of a transaction, if its keys and values are within the limits.
    fn append_changes(
        &self,
        keyspace: KeyspaceId,
        transaction: &Transaction,
        changes: &mut Vec<Change>,
    ) -> Result<(), Refusal> {
        let is_undated = self.writes.time().is_lost() && !self.catalog.certification().certifies(keyspace);
        if is_undated && transaction.sets_deadline() {
            self.write_view().check_knows_time()?;
        }
        let before = changes.len();
        for (key, write) in transaction.writes() {
            let part = Part::of(&write.path);
            if let (Some(Part::Name), Some(name)) = (part, &write.put) {
                self.check_redis_put(key, name)?;
            }
            if let Some(value) = &write.put
                && part.is_some_and(Part::is_content)
            {
                self.check_redis_put(key, value)?;
            }
            // A request that sets a key with a lifetime and deletes it again leaves only its deadline.
            if write.put.is_some() && key.len() > wire::KEY_BYTES_MAX {
                names::check(&self.config.limits, key)?;
            }
            changes.push(Change::of_field(keyspace, key.clone(), write));
        }
        if changes.len() > before { self.write_view().check_not_quiesced(keyspace) } else { Ok(()) }
    }

    fn check_redis_put(&self, record_key: &[u8], value: &[u8]) -> Result<(), Refusal> {
        let limits = &self.config.limits;
        let name = names::check(limits, record_key)?;
        let value = if name.len() > value.len() { name } else { value };
        let max = self.redis_limits().value_bytes_max;
        if value.len() > max { Err(Refusal::ValueTooLong { len: value.len() as u64, max: max as u64 }) } else { Ok(()) }
    }

    /// Commits changes that abort no watch by themselves. For example, `SADD` of an existing member writes but modifies
    /// nothing.
    fn write_unwatched(&mut self, changes: Vec<Change>, now: Now) -> Result<Written, Refusal> {
        if changes.is_empty() {
            return Ok(self.nothing_written());
        }
        self.with_watches(|this, _| this.write_changes(now, |_, _| changes))
    }
}

/// The events of a request, if those of all its databases were recorded.
fn take_events(opened: &mut [Open]) -> Option<Vec<KeyEvent>> {
    let mut events = Vec::new();
    for open in opened {
        events.append(&mut open.transaction.take_events()?);
    }
    Some(events)
}

/// What a request holds in the other databases.
fn held_outside(opened: &[Open], database: DatabaseId) -> Held {
    let mut total = Held::default();
    for held in opened.iter().filter(|open| open.database != database).map(|open| open.transaction.held()) {
        total.records += held.records;
        total.bytes += held.bytes;
    }
    total
}

/// Whether a request gets the same replies if its deletes are committed ahead of it.
fn is_batched(request: &Commands) -> bool {
    match request.invocations() {
        _ if request.mode != Mode::Single => false,
        [(_, invocation)] => !invocation.has(Flag::Unbatched),
        all => all.len() <= DatabaseId::all().count() && all.iter().all(is_flush),
    }
}

fn is_flush((_, invocation): &(DatabaseId, Invocation)) -> bool {
    invocation.spec().keys == KeySpec::Database
}

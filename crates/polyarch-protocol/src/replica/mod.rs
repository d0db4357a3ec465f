//! One node's replica: every write, local or remote, enters by [`Replica::handle`] and leaves by
//! [`Replica::poll_output`].
//!
//! The replica is a state machine without a clock, a disk, a socket or a random source. It computes on the *staged*
//! state and releases only what is *durable*: each output carries the log position that must be synced before it is
//! performed.
//!
//! **Architecture Invariant:** [`Replica`]'s private `commit` is the only way into the log, for client and peer writes
//! alike.
//!
//! The replica consists of parts that own their state: the write path, peers, followers, membership, conflicts, coordination, and
//! the watches, indexes and scripts of Redis.
//!
//! A part that needs more than its own state has a handler, such as `Router`, `Sweeper` or `Certification`. The handler
//! borrows that state and the few other things that it reads. It never calls the replica: it returns decisions, and the
//! part's module `steps`, its only `impl Replica`, carries them out.
//!
//! Unit tests build a handler from `fixture.rs`. In debug builds and in the simulator, `Replica::validate` calls each
//! part's `validate` after every input.

mod alarms;
mod bases;
mod commit;
mod config;
mod conflicts;
mod coordination;
mod faults;
#[cfg(test)]
mod fixture;
mod followers;
mod introduction;
mod io;
mod members;
mod migrate;
mod outputs;
mod peers;
mod redis;
mod requester;
mod status;
mod ticks;
mod write;

use std::collections::VecDeque;
use std::sync::Arc;

use polyarch_crdt::{AppliedSet, Dot, seeded_bug};
use polyarch_model::api::controls::Login;
use polyarch_model::api::edit::Edit;
use polyarch_model::api::{CountersView, Response};
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::frontier::Frontier;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::sequence::Sequence;
use polyarch_model::replication::digest_diff::PeerDigest;
use polyarch_model::storage::{Storage, StorageError};

use crate::api::forward::{Submission, Work};
use commit::Durable;
pub use config::{CoordinationConfig, Durability, ReplicaConfig, Timings};
use conflicts::Conflicts;
pub use conflicts::FieldMerger;
use coordination::Coordination;
use faults::Faults;
pub use followers::PeerStream;
use followers::{Followers, Following};
pub use io::{BLOCKED_MS, Input, Now, Output, RequestTag};
use members::Membership;
pub use members::REMOVED_DIAL_INTERVAL_MS;
use outputs::OutputQueue;
use peers::Peers;
use peers::sessions::PeerSession;
pub use redis::INDEX_BYTES_DEFAULT;
use redis::{IndexCache, Notifier, RequestLimits, Scripting, Watches};
use requester::{Requester, StreamId};
use ticks::Ticks;
use write::WritePath;
use write::catalog::ranges::ranges_view;
pub use write::catalog::size_limit::size_limit_of;
pub use write::time::CorrectedTime;
pub use write::view::context_scope;

/// One node's state machine over its storage.
#[derive(Debug)]
pub struct Replica<S> {
    config: ReplicaConfig,
    storage: S,
    // The summary of the staged state. It always includes `durable`.
    frontier: Frontier,
    durable: Durable,
    writes: WritePath,
    catalog: Arc<Catalog>,
    membership: Membership,
    ticks: Ticks,
    peers: Peers,
    followers: Followers,
    following: Following,
    /// A known base in terms of which this node's applied-set could not be expressed.
    invalid_base: Option<Dot>,
    faults: Faults,
    counters: CountersView,
    conflicts: Conflicts,
    parsed: write::edits::ParsedWrites,
    /// The subscribers that `PUBLISH` counts in a transaction, and that receive key events.
    audience: Option<Arc<dyn polyarch_redis::Audience>>,
    coordination: Coordination,
    watches: Watches,
    indexes: IndexCache,
    scripting: Scripting,
    notifier: Notifier,
    redis_limits: RequestLimits,
    outputs: OutputQueue,
}

impl<S: Storage> Replica<S> {
    /// Opens a replica on recovered storage. `frontier` summarizes that storage, and all of it is durable.
    ///
    /// # Errors
    /// If the system keyspace cannot be read.
    pub fn open(mut config: ReplicaConfig, mut storage: S, frontier: Frontier, now: Now) -> Result<Self, StorageError> {
        config.limits = config.limits.within_wire();
        let durable = Durable {
            position: storage.staged_end(),
            applied: frontier.heads.applied().clone(),
            digest: Some(frontier.digest.total()),
            staged: VecDeque::new(),
        };
        let catalog = Arc::new(Catalog::load(&storage.keyspace_records(KeyspaceId::SYSTEM)?));
        let writes = WritePath::new(&frontier, &config, now);
        let peers = Peers::new(&config, &catalog.present(), &durable.applied);
        let mut replica = Self {
            coordination: Coordination::new(&config, &catalog),
            config,
            storage,
            frontier,
            durable,
            writes,
            catalog,
            membership: Membership::default(),
            ticks: Ticks::new(now),
            peers,
            followers: Followers::default(),
            following: Following::default(),
            invalid_base: None,
            faults: Faults::default(),
            counters: CountersView::default(),
            audience: None,
            conflicts: Conflicts::new(now),
            parsed: write::edits::ParsedWrites::default(),
            watches: Watches::default(),
            indexes: IndexCache::default(),
            scripting: Scripting::default(),
            notifier: Notifier::default(),
            redis_limits: RequestLimits::default(),
            outputs: OutputQueue::default(),
        };
        replica.note_drain();
        replica.follow_bases();
        replica.storage.share_bases(replica.catalog.bases());
        replica.report_time(now);
        Ok(replica)
    }

    /// Takes the documents of the next inputs, which another thread has parsed, and discards the earlier ones. They change
    /// no result.
    pub fn set_parsed(&mut self, writes: Vec<polyarch_crdt::document::ParsedWrite>) {
        self.parsed = write::edits::ParsedWrites::new(writes);
    }

    /// Handles one input. [`Replica::poll_output`] returns the resulting outputs.
    pub fn handle(&mut self, input: Input, now: Now) {
        self.ticks.note_input(now);
        self.writes.note_time(now);
        if input.is_activity() {
            self.ticks.note_activity();
        }
        let is_sync = matches!(input, Input::Durable(_));
        // The driver relies on nothing being staged after a sync.
        if !is_sync && !matches!(input, Input::StorageFailed(_)) {
            self.reach_floor(now);
        }
        if matches!(input, Input::Tick | Input::LinkUp { .. }) {
            self.finish_correction(now);
        }
        match input {
            Input::LinkUp { link, .. } if self.has_failed() => self.close_after_failure(link),
            Input::Found(key, level) => self.found(key, level, now),
            Input::MarkRestore => self.mark_restore(now),
            Input::RaiseLevel(level) => _ = self.raise_level(level, now),
            Input::Edit(tag, edits, login) => self.answer_edit(tag, edits, login, now),
            Input::Submit(tag, submission) => self.submit(tag, *submission, now),
            Input::StopRetries(connection) => self.stop_retries(connection, now),
            Input::Ranges(tag, keyspace) => {
                let result = ranges_view(&self.catalog, &keyspace, |id| self.coordination.routing.counts(id));
                self.answer(tag, result.map(|view| Response::Ranges(Box::new(view))));
            }
            Input::Administer(tag, command, timeout_ms) => self.administer(tag, command, timeout_ms, now),
            Input::UpdateUser(tag, name, update) => {
                let result = self.update_user(&name, *update, now);
                self.answer_when_durable(tag, result.map(Response::Written));
            }
            Input::Coordination(tag) => {
                let view = self.coordination_view();
                self.answer(tag, Ok(Response::Coordination(Box::new(view))));
            }
            Input::Scanned(scanned) => self.take_scan_result(scanned, now),
            Input::Voter(group, message) => self.take_from_voter(group, message, now),
            Input::HandOver => self.begin_handover(),
            Input::Stop => self.stop_coordination(),
            Input::Review(tag, client, request) => {
                self.submit(tag, Submission::by(client, Work::Review(request)), now);
            }
            Input::WithdrawRule(rule) => self.withdraw_rule(&rule),
            Input::SetFieldRules(tag, keyspace, rules) => {
                let result = self.change_catalog(now, |editor| editor.set_field_rules(&keyspace, rules));
                self.answer(tag, result.map(Response::Written));
            }
            Input::CreateKeyspace(tag, name, kind) => {
                let result = self.change_catalog(now, |editor| editor.create_keyspace(name, kind, Sequence::default()));
                self.answer(tag, result.map(Response::Written));
            }
            Input::Status(tag) => {
                let status = self.status(now);
                self.answer(tag, Ok(Response::Status(Box::new(status))));
            }
            Input::Condition(tag) => {
                let condition = self.condition();
                self.answer(tag, Ok(Response::Condition(Box::new(condition))));
            }
            Input::ConflictRates(tag) => {
                let rates = self.conflicts.rate_views(&self.catalog);
                self.answer(tag, Ok(Response::ConflictRates(rates)));
            }
            Input::RetryOrigin(tag, origin) => {
                let result = self.retry_origin(origin, now);
                self.answer(tag, result.map(Response::Retried));
            }
            Input::Digest(tag) => {
                // The digest covers the staged state, so the response waits until that is durable.
                let applied = self.frontier.heads.applied().clone();
                let digest = PeerDigest { applied, digest: self.frontier.digest.clone() };
                self.answer(tag, Ok(Response::Digest(Box::new(digest))));
            }
            Input::CutLink(tag, server_id) => self.cut_link(tag, server_id),
            Input::HealLink(tag, server_id) => self.heal_link(tag, server_id),
            Input::SetTopology(tag, topology) => {
                let result = self.set_topology(topology, now);
                self.answer(tag, result.map(Response::Written));
            }
            Input::ChangeMember(tag, server_id, change) => {
                let result = self.change_member(server_id, change, now);
                self.answer(tag, result.map(Response::Written));
            }
            Input::LinkUp { link, server_id, dialed, version, address } => {
                self.link_up(link, PeerSession::new(server_id, dialed, version, address), now);
            }
            Input::LinkDown(link) if self.followers.has_link(link) => self.end_follower(link),
            Input::Message(link, message) if self.followers.has_link(link) => self.follower_message(link, message, now),
            Input::Unreadable(link, error) if self.followers.has_link(link) => {
                self.close_follower(link, &error.to_string());
            }
            Input::FeedGroup { link, .. } if self.followers.has_link(link) => self.reject_write_sets(link, now),
            Input::LinkDown(link) => self.link_down(link, now),
            Input::Message(link, message) => self.message(link, message, now),
            Input::Unreadable(link, error) => self.unreadable(link, &error.to_string(), now),
            Input::FeedGroup { link, subscription, write_sets } => self.feed_group(link, subscription, write_sets, now),
            Input::FeedProgress(link) => self.peers.feed_progress(link, now),
            Input::SnapshotSent { link, begins } => self.peers.snapshot_sent(link, begins),
            Input::SnapshotHeld(from) => self.peers.snapshot_held(from),
            Input::SnapshotFailed(reason) => self.fetch_failed(reason, now),
            Input::SnapshotInterrupted(reason) => self.fetch_interrupted(reason, now),
            Input::Salvaged(write_sets) => self.apply_if_due(&write_sets, now),
            Input::BucketsScanned(keys) => self.take_scanned(keys),
            Input::Durable(position) => self.synced(position),
            Input::StorageFailed(reason) => self.fail(reason),
            Input::Blocked => self.review_relaying(Some("its disk or a long command has blocked it"), now),
            Input::ScriptTurn => self.start_script_turn(now),
            Input::Tick => {
                self.ticks.note_tick(now);
                self.indexes.tick();
                self.check_disk_space();
                self.reach_floor(now);
                self.compare_clocks();
                self.tick_time(now);
                self.tick_peers(now);
                self.tick_followers(now);
                self.publish_base_when_due(now);
                self.announce_rules(now);
                self.watch_conflicts(now);
                self.tick_coordination(now);
            }
        }
        if is_sync {
            self.advance_after_sync(now);
        } else {
            self.advance_coordination(now);
        }
        self.follow_catalog();
        self.advance_peers(now);
        debug_assert_eq!(self.validate(), Ok(()));
    }

    fn answer_edit(&mut self, tag: RequestTag, edits: Vec<Edit>, login: Option<Arc<Login>>, now: Now) {
        if self.routes_writes() {
            return self.submit(tag, Submission { login, ..Work::Commit(edits.into()).into() }, now);
        }
        let result = self.edit(edits, login.as_deref().unwrap_or(Login::NONE), now);
        if !seeded_bug("write-waits-for-a-peer") || self.peers.established().next().is_some() {
            self.answer(tag, result.map(Response::Written));
        }
    }

    /// This node's server id.
    pub fn server_id(&self) -> u32 {
        self.config.server_id
    }

    /// The storage, to be synced by the driver.
    pub fn storage(&self) -> &S {
        &self.storage
    }

    /// The storage, to be synced by the driver.
    pub fn storage_mut(&mut self) -> &mut S {
        &mut self.storage
    }

    /// The storage and its frontier, for a checkpoint.
    pub fn storage_and_frontier(&mut self) -> (&mut S, &Frontier) {
        (&mut self.storage, &self.frontier)
    }

    /// The summary of the staged state.
    pub fn frontier(&self) -> &Frontier {
        &self.frontier
    }

    /// The durable applied-set.
    pub fn durable_applied(&self) -> &AppliedSet {
        &self.durable.applied
    }

    /// The number of write sets that this process has written or received.
    pub fn applied_count(&self) -> u64 {
        self.counters.written + self.counters.received
    }

    /// The staged catalog. Each change creates a new value.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// Checks what must hold between two inputs. Debug builds call it after each input.
    fn validate(&self) -> Result<(), &'static str> {
        let applied = self.frontier.heads.applied();
        let is_synced = !self.has_failed() && self.durable.staged.is_empty();
        if is_synced && *applied != self.durable.applied {
            return Err("nothing is staged, but the durable applied-set differs");
        }
        if !is_synced && !applied.includes_all(&self.durable.applied) {
            return Err("durable is ahead of staged");
        }
        if self.is_too_full_to_replicate() && self.peers.is_fed() {
            return Err("the disk is full, but a peer feeds this node");
        }
        self.writes.validate(self.config.server_id)?;
        self.peers.validate()?;
        self.followers.validate()?;
        self.indexes.validate()?;
        self.scripting.validate()?;
        self.notifier.validate()?;
        self.coordination.validate()
    }
}

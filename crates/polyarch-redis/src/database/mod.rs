//! Transactions: commands that run on a private copy of the records that they touch.

mod certified;
pub(crate) mod copy;
pub(crate) mod edit;
pub(crate) mod elements;
pub(crate) mod evict;
mod hidden;
mod indexed;
pub(crate) mod inspect;
pub(crate) mod ranks;
pub(crate) mod source;
mod sweep;
pub(crate) mod ties;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::document::FieldWrite;
use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::{Dot, Hlc, Origin, lww};

use crate::commands::publish::{Audience, ChannelMessage};
use crate::database::elements::Elements;
use crate::database::source::{Aborted, Erased, Held, Source};
use crate::notifications::Recorder;
use crate::records::draft::Draft;
use crate::records::head::{Clock, Head};
use crate::records::part::Part;
use crate::records::timeline::{Timeline, Ttl};
use crate::{CollectionType, CommandError, ErrorReply, Flag, Indexes, Invocation, KeyType, Place, Value, glob};

/// The most records that are requested from a [`Source`] at a time.
pub(crate) const PAGE_RECORDS: usize = 512;

/// The most records that a transaction changes.
pub const RECORDS_MAX: usize = 2_000_000;

/// The uncommitted changes of commands to one keyspace.
#[derive(Debug)]
pub struct Transaction {
    dot: Dot,
    now_ms: u64,
    /// See [`Transaction::with_histories`].
    timestamp: Option<Hlc>,
    /// See [`Transaction::after_reset`].
    is_after_reset: bool,
    /// See [`Transaction::keeping_expired`].
    keeps_expired: bool,
    /// See [`Transaction::flagging_scores`].
    pub(crate) flags_scores: bool,
    /// See [`Transaction::with_twin`].
    has_twin: bool,
    /// Whether the running command may write.
    is_writing: bool,
    drafts: BTreeMap<Bytes, Draft>,
    modified: Vec<Bytes>,
    /// The size of `drafts` and `modified`.
    held_bytes: usize,
    /// The messages that the running command has published.
    pub(crate) messages: Vec<ChannelMessage>,
    /// Whether the running script has flushed the database.
    pub(crate) has_script_flushed: bool,
    pub(crate) audience: Option<Arc<dyn Audience>>,
    /// See [`Transaction::record_events`].
    pub(crate) recorder: Option<Box<Recorder>>,
    /// Bytes of write set that remain for deleting collections and databases.
    pub(crate) delete_bytes: usize,
    is_incomplete: bool,
    /// Whether the running command has stored a record.
    has_stored: bool,
    /// Whether its own changes may have moved the horizon of an index. Another attempt would then start that index again.
    has_replaced_index: bool,
    /// For a source that has no indexes.
    temporary_indexes: Indexes,
    /// The key after which the running command continues in its next batch.
    pub(crate) resume_after: Option<Bytes>,
    /// See [`Transaction::certified`].
    is_certified: bool,
    /// See [`Transaction::expired_heads`].
    expired: BTreeSet<Bytes>,
}

impl Transaction {
    /// A transaction at the time `now_ms`, which will be committed as `dot`. The origin of a process that has not
    /// written yet is [`Origin::RESERVED`]. Deletes of collections and databases stop after about `delete_bytes_max`.
    pub fn new(dot: Dot, now_ms: u64, delete_bytes_max: usize) -> Self {
        Self {
            dot,
            now_ms,
            timestamp: None,
            is_after_reset: false,
            keeps_expired: false,
            flags_scores: false,
            has_twin: false,
            is_writing: false,
            drafts: BTreeMap::new(),
            modified: Vec::new(),
            held_bytes: 0,
            messages: Vec::new(),
            has_script_flushed: false,
            audience: None,
            recorder: None,
            delete_bytes: delete_bytes_max,
            is_incomplete: false,
            has_stored: false,
            has_replaced_index: false,
            temporary_indexes: Indexes::default(),
            resume_after: None,
            is_certified: false,
            expired: BTreeSet::new(),
        }
    }

    /// Writes deadlines with their histories. `timestamp` is at most that of the commit.
    #[must_use]
    pub fn with_histories(self, timestamp: Hlc) -> Self {
        Self { timestamp: Some(timestamp), ..self }
    }

    /// For a server that has reset its timestamps, and has not reached the earlier ones again.
    #[must_use]
    pub fn after_reset(self) -> Self {
        Self { is_after_reset: true, ..self }
    }

    /// For one of two running processes with the same server id.
    #[must_use]
    pub fn with_twin(self) -> Self {
        Self { has_twin: true, ..self }
    }

    /// Makes writes leave the expired values that they find, for a renewal that may still arrive.
    #[must_use]
    pub fn keeping_expired(self) -> Self {
        Self { keeps_expired: true, ..self }
    }

    /// Makes `ZADD GT` and `ZADD LT` store their [rule](crate::ScoreRule) with each score. That needs upgrade level 10.
    #[must_use]
    pub fn flagging_scores(self) -> Self {
        Self { flags_scores: true, ..self }
    }

    /// Whether the commands have given a key a deadline, rather than removed one.
    pub fn sets_deadline(&self) -> bool {
        let mut stated = self.drafts.values().flat_map(|draft| draft.decoded::<Ttl>(Part::Ttl));
        stated.any(|(stored, ttl)| stored.dot == self.dot && ttl.deadline_ms != NEVER)
    }

    fn clock(&self) -> Clock {
        Clock { now_ms: self.now_ms, timestamp: self.timestamp, is_after_reset: self.is_after_reset }
    }

    /// A transaction that will not be committed.
    pub fn read_only(now_ms: u64) -> Self {
        Self::new(Dot::new(Origin::RESERVED, 1), now_ms, 0)
    }

    /// Runs a command. One that is [incomplete](Transaction::is_incomplete) can store its position in `invocation`.
    ///
    /// # Errors
    /// If the source fails. The transaction must then be discarded.
    pub fn run<S: Source>(&mut self, source: S, invocation: &mut Invocation) -> Result<Value, S::Error> {
        self.with(source, |database| database.run(invocation)).map(|reply| self.attach_messages(reply))
    }

    /// Whether a script has flushed the database since the last call.
    pub fn take_script_flush(&mut self) -> bool {
        std::mem::take(&mut self.has_script_flushed)
    }

    /// Calls `use_database` with the keyspace as this transaction sees it.
    ///
    /// # Errors
    /// If the source fails. The transaction must then be discarded.
    pub fn with<S: Source, T>(
        &mut self,
        source: S,
        use_database: impl FnOnce(&mut Database<'_>) -> Result<T, Aborted>,
    ) -> Result<T, S::Error> {
        let mut source = Erased { source, error: None };
        let result = use_database(&mut Database { source: &mut source, transaction: self, last_page: Vec::new() });
        result.map_err(|_| source.error.expect("only the source aborts a transaction"))
    }

    /// Whether a delete stopped at its limit. The replies are then invalid, and so are the writes until
    /// [`Transaction::keep_separable_deletes`] is called.
    pub fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }

    /// Reduces the writes to deletes after which the same command has less to do, and still gets the same reply.
    pub fn keep_separable_deletes(&mut self) {
        self.drafts.retain(|_, draft| draft.is_separable);
    }

    /// Frees the changed records, once the caller has taken the [writes](Self::writes). Their commit needs the memory.
    pub fn release_records(&mut self) {
        self.drafts.clear();
    }

    /// The keys that changed in the sense of `WATCH`.
    pub fn modified(&self) -> &[Bytes] {
        &self.modified
    }

    /// What the transaction holds in memory until its commit.
    pub fn held(&self) -> Held {
        Held { records: self.drafts.len(), bytes: self.held_bytes }
    }

    /// The record key and the size of each changed record, in key order.
    pub fn held_records(&self) -> impl Iterator<Item = (&Bytes, usize)> {
        self.drafts.iter().map(|(key, draft)| (key, key.len() + draft.record().encoded_bytes()))
    }

    fn hold(&mut self, record_key: Bytes, draft: Draft) {
        let key_bytes = record_key.len();
        self.held_bytes += key_bytes + draft.record().encoded_bytes();
        if let Some(replaced) = self.drafts.insert(record_key, draft) {
            self.held_bytes -= key_bytes + replaced.record().encoded_bytes();
        }
    }

    /// The changes, each with its record key.
    pub fn writes(&self) -> impl Iterator<Item = (&Bytes, FieldWrite)> {
        self.drafts.iter().flat_map(|(key, draft)| {
            let markers = if self.keeps_expired { draft.outlived() } else { Vec::new() };
            draft.writes().chain(markers).map(move |write| (key, write))
        })
    }
}

/// A keyspace's stored records, with the changes of a [`Transaction`] on top.
pub struct Database<'a> {
    source: &'a mut dyn Source<Error = Aborted>,
    pub(crate) transaction: &'a mut Transaction,
    /// The stored records that were last read for an index, in key order. The command is likely to need them.
    last_page: Vec<(Bytes, Draft)>,
}

/// Why a command ended early.
pub(crate) enum Failure {
    /// The command fails alone, before it has written anything.
    Reply(ErrorReply),
    Aborted(Aborted),
}

impl From<Aborted> for Failure {
    fn from(aborted: Aborted) -> Self {
        Self::Aborted(aborted)
    }
}

impl<E: Into<ErrorReply>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::Reply(error.into())
    }
}

pub(crate) type Outcome<T> = Result<T, Failure>;

impl Database<'_> {
    /// Runs a command, as [`Transaction::run`] does.
    ///
    /// **Architecture Invariant:** a command writes only if its row allows it, because that is what authorized and routed it.
    ///
    /// # Errors
    /// If the source fails.
    pub fn run(&mut self, invocation: &mut Invocation) -> Result<Value, Aborted> {
        self.transaction.has_stored = false;
        self.transaction.is_writing = invocation.writes();
        let outcome = (invocation.spec().run)(self, invocation.arguments());
        self.transaction.is_writing = false;
        assert!(
            invocation.writes() || !self.transaction.has_stored,
            "`{}` is a read but wrote",
            invocation.spec().name
        );
        self.transaction.record_command(invocation.arguments());
        // A command in a certified database never runs in batches.
        if let Some(position) = self.transaction.resume_after.take().filter(|_| !self.transaction.is_certified) {
            invocation.set_position(position);
        }
        match outcome {
            Ok(value) => Ok(value),
            // An error can repeat an argument.
            Err(Failure::Reply(error)) => self.reserve(error.text().len()).map(|()| Value::Error(error)),
            Err(Failure::Aborted(aborted)) => Err(aborted),
        }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.transaction.now_ms
    }

    /// Whether another process of this server can write at the same time of its clock.
    pub(crate) fn can_repeat_time(&self) -> bool {
        self.transaction.has_twin || self.transaction.timestamp.is_some_and(Hlc::is_undated)
    }

    pub(crate) fn dot(&self) -> Dot {
        self.transaction.dot
    }

    pub(crate) fn draft(&mut self, record_key: &[u8]) -> Result<Draft, Aborted> {
        self.source.check_held(self.transaction.held())?;
        match self.transaction.drafts.get(record_key) {
            Some(draft) => self.source.count_work(record_key.len()).map(|()| draft.clone()),
            None => self.stored(record_key),
        }
    }

    fn stored(&mut self, record_key: &[u8]) -> Result<Draft, Aborted> {
        let Ok(at) = self.last_page.binary_search_by(|(key, _)| key[..].cmp(record_key)) else {
            return Ok(Draft::new(self.source.get(record_key)?, self.transaction.dot));
        };
        let (_, draft) = &self.last_page[at];
        self.source.count_work(record_key.len() + draft.record().encoded_bytes())?;
        Ok(draft.clone())
    }

    pub(crate) fn store(&mut self, record_key: Bytes, mut draft: Draft) {
        self.transaction.has_stored = true;
        let Transaction { drafts, is_incomplete, .. } = &*self.transaction;
        // A command that refills an expired collection must not undo the deletes of its batch, or it would never end.
        if !(*is_incomplete && drafts.get(&record_key).is_some_and(|held| held.is_separable)) {
            draft.is_separable = false;
            draft.reveal();
            self.index_change(&record_key, &draft);
            self.transaction.hold(record_key, draft);
        }
    }

    /// Stores a part of a large delete, unless the limit for those is reached.
    pub(crate) fn store_separable(&mut self, record_key: Bytes, mut draft: Draft) -> ControlFlow<()> {
        let transaction = &mut *self.transaction;
        transaction.has_stored = true;
        transaction.is_incomplete |= transaction.delete_bytes == 0 || transaction.drafts.len() >= RECORDS_MAX;
        if transaction.is_incomplete {
            return ControlFlow::Break(());
        }
        transaction.delete_bytes = transaction.delete_bytes.saturating_sub(draft.write_bytes(&record_key));
        draft.is_separable = true;
        draft.reveal();
        self.index_change(&record_key, &draft);
        self.transaction.hold(record_key, draft);
        ControlFlow::Continue(())
    }

    /// Whether a key or an element matches a pattern, if there is one.
    pub(crate) fn is_match(&mut self, pattern: Option<&[u8]>, text: &[u8]) -> Result<bool, Aborted> {
        let Some(pattern) = pattern else { return Ok(true) };
        self.source.count_work(pattern.len().saturating_mul(text.len() + 1))?;
        Ok(glob::matches(pattern, text))
    }

    pub(crate) fn note_modified(&mut self, head: &Head) {
        let key = head.key();
        self.transaction.record_modified(&key);
        if self.transaction.modified.last() != Some(&key) {
            self.transaction.held_bytes += key.len();
            self.transaction.modified.push(key);
        }
    }

    /// Stores the head of a key that a command has modified.
    pub(crate) fn store_head(&mut self, head: Head) {
        self.note_modified(&head);
        self.store(head.record_key, head.draft);
    }

    /// Counts bytes towards the memory of the transaction.
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), Aborted> {
        self.source.reserve(bytes)
    }

    /// Runs a script's command. Its reply moves to the script's heap, so it does not stay reserved.
    pub(crate) fn run_for_script(&mut self, invocation: &mut Invocation) -> Result<Value, Aborted> {
        let before = self.source.reserved_total().map_or(0, |total| *total);
        let reply = self.run(invocation)?;
        self.transaction.has_script_flushed |= invocation.is_flush() && !matches!(reply, Value::Error(_));
        if let Some(total) = self.source.reserved_total().filter(|_| !invocation.has(Flag::Publishes)) {
            *total = before;
        }
        Ok(reply)
    }

    /// Counts work that takes about as long as reading `bytes` of a record.
    pub(crate) fn count_work(&mut self, bytes: usize) -> Result<(), Aborted> {
        self.source.count_work(bytes)
    }

    pub(crate) fn check_string(&mut self, len: usize) -> Result<(), Aborted> {
        self.source.check_string(len)
    }

    pub(crate) fn reserved(&mut self, bytes: Bytes) -> Result<Bytes, Aborted> {
        self.reserve(bytes.len()).map(|()| bytes)
    }

    pub(crate) fn reserved_option(&mut self, bytes: Option<Bytes>) -> Result<Option<Bytes>, Aborted> {
        self.reserve(bytes.as_ref().map_or(0, Bytes::len)).map(|()| bytes)
    }

    pub(crate) fn head(&mut self, key: &[u8]) -> Result<Head, Aborted> {
        self.head_for(key, None)
    }

    /// `renewal_ms` is the deadline that the key's contents are about to get.
    pub(crate) fn head_for(&mut self, key: &[u8], renewal_ms: Option<u64>) -> Result<Head, Aborted> {
        let record_key = Place::head(key);
        let draft = self.draft(&record_key)?;
        let mut head = self.interpret(record_key, draft)?;
        if let Some(deadline_ms) = head.timeline.early_ms().filter(|_| self.transaction.is_writing) {
            head = self.leave_ended(head, deadline_ms, renewal_ms)?;
        }
        self.note_if_expired(&head);
        Ok(head)
    }

    /// The head of a key that must be absent or of the given type.
    pub(crate) fn head_of(&mut self, key: &[u8], of: KeyType) -> Outcome<Head> {
        let head = self.head(key)?;
        if head.of.is_none_or(|held| held == of) { Ok(head) } else { Err(CommandError::WrongType.into()) }
    }

    /// The type is that of the latest string or marker. A marker counts only while it has a live element, since
    /// concurrent removals can empty a collection.
    pub(crate) fn interpret(&mut self, record_key: Bytes, draft: Draft) -> Result<Head, Aborted> {
        let timeline = Timeline::of(&draft, self.now_ms());
        self.interpret_with(record_key, draft, timeline)
    }

    fn interpret_with(&mut self, record_key: Bytes, mut draft: Draft, timeline: Timeline) -> Result<Head, Aborted> {
        let horizon = timeline.horizon();
        draft.hide(horizon);
        let latest = |part: Part| lww(draft.get(part)).map(|one| (one.hlc, one.dot));
        let mut of = draft.has_value().then_some(KeyType::String);
        let mut written = latest(Part::Value);
        for collection in draft.collections() {
            let marked = latest(Part::Marker(collection));
            if marked > written
                && draft.is_marked(collection, horizon)
                && self.has_elements(Elements { key: &record_key[1..], of: collection, horizon })?
            {
                of = Some(KeyType::Collection(collection));
                written = marked;
            }
        }
        Ok(Head::new(record_key, draft, timeline, of, self.transaction.clock()))
    }

    /// Like [`Database::head_of`], but without a scan if the head has no other type. An empty collection can then appear
    /// to exist.
    pub(crate) fn collection(&mut self, key: &[u8], of: CollectionType) -> Outcome<Head> {
        let record_key = Place::head(key);
        let draft = self.draft(&record_key)?;
        if draft.has_value() || draft.has(Part::Ended) || draft.collections().any(|other| other != of) {
            return self.head_of(key, KeyType::Collection(of));
        }
        let timeline = Timeline::of(&draft, self.now_ms());
        let of = draft.is_marked(of, timeline.horizon()).then_some(KeyType::Collection(of));
        let head = Head::new(record_key, draft, timeline, of, self.transaction.clock());
        self.note_if_expired(&head);
        Ok(head)
    }

    /// Visits the records with a prefix in key order. `expected` is about how many will be visited.
    pub(crate) fn scan(
        &mut self,
        prefix: &[u8],
        after: Option<Bytes>,
        expected: usize,
        mut visit: impl FnMut(&mut Self, Bytes, Draft) -> Result<ControlFlow<()>, Aborted>,
    ) -> Result<(), Aborted> {
        let mut after = after.filter(|after| **after >= *prefix);
        let (mut stored, mut has_more) = (Vec::new().into_iter().peekable(), true);
        let mut limit = expected.clamp(1, PAGE_RECORDS);
        loop {
            self.source.check_held(self.transaction.held())?;
            if has_more && stored.peek().is_none() {
                let page = self.source.scan(prefix, after.as_deref(), limit)?;
                (stored, has_more) = (page.records.into_iter().peekable(), page.has_more);
                limit = PAGE_RECORDS.min(limit * 8);
            }
            let start = after.as_deref().map_or(Bound::Included(prefix), Bound::Excluded);
            let changed = self.transaction.drafts.range::<[u8], _>((start, Bound::Unbounded)).next();
            let changed = changed.filter(|(key, _)| key.starts_with(prefix));
            let next = stored.next_if(|(key, _)| changed.is_none_or(|(changed, _)| key <= changed));
            let (key, draft) = match (next, changed) {
                (Some((key, record)), _) if changed.is_none_or(|(changed, _)| key < *changed) => {
                    (key, Draft::new(record, self.transaction.dot))
                }
                (_, Some((key, draft))) => self.source.count_work(key.len()).map(|()| (key.clone(), draft.clone()))?,
                _ => return Ok(()),
            };
            after = Some(key.clone());
            if visit(self, key, draft)?.is_break() {
                return Ok(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use polyarch_crdt::Record;

    use super::*;
    use crate::spec::{ONE, spec};
    use crate::{SET, SourcePage, Spec};

    struct Empty;

    impl Source for Empty {
        type Error = Infallible;

        fn get(&mut self, _: &[u8]) -> Result<Record, Infallible> {
            Ok(Record::default())
        }

        fn scan(&mut self, _: &[u8], _: Option<&[u8]>, _: usize) -> Result<SourcePage, Infallible> {
            Ok(SourcePage::default())
        }

        fn reserve(&mut self, _: usize) -> Result<(), Infallible> {
            Ok(())
        }
    }

    #[test]
    #[should_panic(expected = "`peek` is a read but wrote")]
    fn a_command_whose_row_says_that_it_reads_cannot_write() {
        static PEEK: Spec = spec("peek", 2, &[Flag::Read], ONE, |db, args| {
            db.put_elements(args.key(), SET, [Default::default()]).map(Value::Integer)
        });
        let mut invocation = PEEK.invoke(vec!["peek".into(), "k".into()]).unwrap();
        let _ = Transaction::read_only(0).run(Empty, &mut invocation);
    }
}

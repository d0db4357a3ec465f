//! Transactions: commands that run on a private copy of the records that they touch.

pub(crate) mod elements;
pub(crate) mod inspect;
mod sweep;

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use polyarch_crdt::document::FieldWrite;
use polyarch_crdt::{Dot, Hlc, Origin, Record, lww};

use crate::database::elements::Elements;
use crate::records::draft::{Draft, Part};
use crate::records::head::{Clock, Head};
use crate::records::timeline::Timeline;
use crate::{Command, CommandError, Operation, Place, Reply, Type, glob};

/// The most records that are requested from a [`Source`] at a time.
pub(crate) const PAGE_RECORDS: usize = 512;

/// The stored records of one keyspace.
pub trait Source {
    /// A failure that ends the whole transaction.
    type Error;

    /// The record with this key, or an empty one.
    ///
    /// # Errors
    /// If it cannot be read.
    fn get(&mut self, key: &[u8]) -> Result<Record, Self::Error>;

    /// Up to `limit` records with a prefix, in key order, starting after the key `after`.
    ///
    /// # Errors
    /// If they cannot be read.
    fn scan(&mut self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<SourcePage, Self::Error>;

    /// Accounts for one stored key or value that a command returns or copies.
    ///
    /// # Errors
    /// If the transaction would use too much memory.
    fn reserve(&mut self, bytes: usize) -> Result<(), Self::Error>;

    /// Accounts for work that reads no stored record, and takes about as long as reading `bytes` of one. By default it
    /// is unlimited.
    ///
    /// # Errors
    /// If the transaction would take too long.
    fn count_work(&mut self, _bytes: usize) -> Result<(), Self::Error> {
        Ok(())
    }
}

/// The result of [`Source::scan`].
#[derive(Debug, Default)]
pub struct SourcePage {
    /// The records with their keys.
    pub records: Vec<(Bytes, Record)>,
    /// Whether more records may follow.
    pub has_more: bool,
}

/// The uncommitted changes of commands to one keyspace.
#[derive(Debug)]
pub struct Transaction {
    dot: Dot,
    pub(crate) now_ms: u64,
    /// See [`Transaction::with_histories`].
    timestamp: Option<Hlc>,
    drafts: BTreeMap<Bytes, Draft>,
    modified: Vec<Bytes>,
    /// Bytes of write set that remain for deleting collections and databases.
    pub(crate) delete_bytes: usize,
    is_incomplete: bool,
}

impl Transaction {
    /// A transaction at the time `now_ms`, which will be committed as `dot`. The origin of a process that has not
    /// written yet is [`Origin::RESERVED`]. Deletes of collections and databases stop after about `delete_bytes_max`.
    pub fn new(dot: Dot, now_ms: u64, delete_bytes_max: usize) -> Self {
        let (drafts, modified) = Default::default();
        Self { dot, now_ms, timestamp: None, drafts, modified, delete_bytes: delete_bytes_max, is_incomplete: false }
    }

    /// Writes deadlines with their histories, which 0.3 does not know. `timestamp` is at most that of the commit.
    #[must_use]
    pub fn with_histories(self, timestamp: Hlc) -> Self {
        Self { timestamp: Some(timestamp), ..self }
    }

    fn clock(&self) -> Clock {
        Clock { now_ms: self.now_ms, timestamp: self.timestamp }
    }

    /// A transaction that will not be committed.
    pub fn read_only(now_ms: u64) -> Self {
        Self::new(Dot::new(Origin::RESERVED, 1), now_ms, 0)
    }

    /// The keyspace as this transaction sees it.
    pub fn on<S: Source>(&mut self, source: S) -> Database<'_, S> {
        Database { source, transaction: self }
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

    /// The keys that changed in the sense of `WATCH`.
    pub fn modified(&self) -> &[Bytes] {
        &self.modified
    }

    /// The changes, each with its record key.
    pub fn writes(&self) -> impl Iterator<Item = (&Bytes, FieldWrite)> {
        self.drafts.iter().flat_map(|(key, draft)| draft.writes().map(move |write| (key, write)))
    }
}

/// A keyspace's stored records, with the changes of a [`Transaction`] on top.
#[derive(Debug)]
pub struct Database<'a, S> {
    source: S,
    pub(crate) transaction: &'a mut Transaction,
}

/// Why a command ended early.
pub(crate) enum Failure<E> {
    Command(CommandError),
    Source(E),
}

impl<E> From<E> for Failure<E> {
    fn from(error: E) -> Self {
        Self::Source(error)
    }
}

pub(crate) type Outcome<T, S> = Result<T, Failure<<S as Source>::Error>>;

impl<S: Source> Database<'_, S> {
    /// Runs a command. A flush that is [incomplete](Transaction::is_incomplete) stores its position in `command`.
    ///
    /// # Errors
    /// If the source fails. The transaction must then be discarded.
    pub fn execute(&mut self, command: &mut Command) -> Result<Reply, S::Error> {
        let outcome = match command {
            Command::Key(key, operation) => self.operate(key, operation),
            Command::GetMany(keys) => self.get_many(keys),
            Command::SetMany(pairs) => self.set_many(pairs),
            Command::SetManyIfAbsent(pairs) => self.set_many_if_absent(pairs),
            Command::Delete(keys) => self.delete_keys(keys),
            Command::Exists(keys) => Ok(Reply::count(self.count_existing(keys.iter())?)),
            Command::Rename { keys: [from, to], if_absent } => self.rename(from, to, *if_absent),
            Command::Combine(operator, keys) => self.combine(*operator, keys),
            Command::Keys(filter) => self.list_keys(filter),
            Command::Count(filter) => self.count_keys(filter),
            Command::Scan(filter, page) => self.scan_keys(filter, page),
            Command::Flush { after } => self.flush(after),
        };
        match outcome {
            Ok(reply) => Ok(reply),
            Err(Failure::Command(error)) => Ok(Reply::Error(error)),
            Err(Failure::Source(error)) => Err(error),
        }
    }

    fn operate(&mut self, key: &[u8], operation: &Operation) -> Outcome<Reply, S> {
        let length = |value: Option<Bytes>| Reply::count(value.map_or(0, |value| value.len()));
        match operation {
            Operation::Type => Ok(Reply::Type(self.head(key)?.of)),
            Operation::TimeToLive => self.deadline_since(key, self.transaction.now_ms),
            Operation::Deadline => self.deadline_since(key, 0),
            Operation::Expire(expiry, condition) => self.expire(key, *expiry, *condition),
            Operation::Get => self.get(key, None),
            Operation::GetAndDelete => self.get_and_delete(key),
            Operation::GetAndExpire(expiry) => self.get(key, Some(*expiry)),
            Operation::GetRange(first, last) => self.get_range(key, *first, *last),
            Operation::Length => Ok(length(self.head_of(key, Type::String)?.string())),
            Operation::Set { value, expiry, if_exists, returns_old } => {
                self.set(key, value, *expiry, *if_exists, *returns_old)
            }
            Operation::Append(suffix) => self.append(key, suffix),
            Operation::Increment(amount) => self.increment(key, *amount),
            Operation::GetField(field) => self.get_field(key, field),
            Operation::GetFields(fields) => Ok(Reply::Values(self.get_elements(key, Type::Hash, fields)?)),
            Operation::FieldLength(field) => self.element(key, Type::Hash, field).map(length),
            Operation::GetHash { fields, values } => self.get_hash(key, *fields, *values),
            Operation::SetFields(pairs) => self.put_elements(key, Type::Hash, pairs.iter().cloned()),
            Operation::SetFieldIfAbsent(field, value) => match self.element(key, Type::Hash, field)? {
                Some(_) => Ok(Reply::Integer(0)),
                None => self.put_elements(key, Type::Hash, [(field.clone(), value.clone())]),
            },
            Operation::IncrementField(field, amount) => self.increment_field(key, field, *amount),
            Operation::RemoveFields(fields) => self.remove_elements(key, Type::Hash, fields),
            Operation::HasField(field) => Ok(Reply::count(self.element(key, Type::Hash, field)?.is_some())),
            Operation::CountFields => self.count_elements(key, Type::Hash),
            Operation::ScanFields(pattern, page) => self.scan_elements(key, Type::Hash, pattern.as_deref(), page),
            Operation::AddMembers(members) => {
                self.put_elements(key, Type::Set, members.iter().map(|member| (member.clone(), Bytes::new())))
            }
            Operation::RemoveMembers(members) => self.remove_elements(key, Type::Set, members),
            Operation::HasMember(member) => Ok(Reply::count(self.element(key, Type::Set, member)?.is_some())),
            Operation::HasMembers(members) => {
                Ok(Reply::Flags(self.get_elements(key, Type::Set, members)?.iter().map(Option::is_some).collect()))
            }
            Operation::CountMembers => self.count_elements(key, Type::Set),
            Operation::ScanMembers(pattern, page) => self.scan_elements(key, Type::Set, pattern.as_deref(), page),
        }
    }

    pub(crate) fn draft(&mut self, record_key: &[u8]) -> Result<Draft, S::Error> {
        match self.transaction.drafts.get(record_key) {
            Some(draft) => self.source.count_work(record_key.len()).map(|()| draft.clone()),
            None => Ok(Draft::new(self.source.get(record_key)?, self.transaction.dot)),
        }
    }

    pub(crate) fn store(&mut self, record_key: Bytes, mut draft: Draft) {
        let Transaction { drafts, is_incomplete, .. } = &mut *self.transaction;
        // A command that refills an expired collection must not undo the deletes of its batch, or it would never end.
        if !(*is_incomplete && drafts.get(&record_key).is_some_and(|held| held.is_separable)) {
            draft.is_separable = false;
            drafts.insert(record_key, draft);
        }
    }

    /// Stores a part of a large delete, unless the limit for those is reached.
    pub(crate) fn store_separable(&mut self, record_key: Bytes, mut draft: Draft) -> ControlFlow<()> {
        let transaction = &mut *self.transaction;
        transaction.is_incomplete |= transaction.delete_bytes == 0;
        if transaction.is_incomplete {
            return ControlFlow::Break(());
        }
        transaction.delete_bytes = transaction.delete_bytes.saturating_sub(draft.write_bytes(&record_key));
        draft.is_separable = true;
        transaction.drafts.insert(record_key, draft);
        ControlFlow::Continue(())
    }

    /// Whether a key or an element matches a pattern, if there is one.
    pub(crate) fn is_match(&mut self, pattern: Option<&[u8]>, text: &[u8]) -> Result<bool, S::Error> {
        let Some(pattern) = pattern else { return Ok(true) };
        self.source.count_work(pattern.len().saturating_mul(text.len() + 1))?;
        Ok(glob::matches(pattern, text))
    }

    pub(crate) fn note_modified(&mut self, head: &Head) {
        self.transaction.modified.push(head.key());
    }

    /// Stores the head of a key that a command has modified.
    pub(crate) fn store_head(&mut self, head: Head) {
        self.note_modified(&head);
        self.store(head.record_key, head.draft);
    }

    /// Counts bytes towards the memory of the transaction.
    pub(crate) fn reserved(&mut self, bytes: Bytes) -> Result<Bytes, S::Error> {
        self.source.reserve(bytes.len()).map(|()| bytes)
    }

    pub(crate) fn reserved_option(&mut self, bytes: Option<Bytes>) -> Result<Option<Bytes>, S::Error> {
        self.source.reserve(bytes.as_ref().map_or(0, Bytes::len)).map(|()| bytes)
    }

    pub(crate) fn head(&mut self, key: &[u8]) -> Result<Head, S::Error> {
        let record_key = Place::head(key);
        let draft = self.draft(&record_key)?;
        self.interpret(record_key, draft)
    }

    /// The head of a key that must be absent or of the given type.
    pub(crate) fn head_of(&mut self, key: &[u8], of: Type) -> Outcome<Head, S> {
        let head = self.head(key)?;
        if head.of.is_none_or(|held| held == of) { Ok(head) } else { Err(Failure::Command(CommandError::WrongType)) }
    }

    /// The type is that of the latest string or marker. A marker counts only while it has a live element, since
    /// concurrent removals can empty a collection.
    pub(crate) fn interpret(&mut self, record_key: Bytes, mut draft: Draft) -> Result<Head, S::Error> {
        let timeline = Timeline::of(&draft);
        let horizon = timeline.horizon();
        draft.hide(horizon);
        let latest = |of: Type| lww(draft.get(of.part())).map(|one| (one.hlc, one.dot));
        let (mut of, mut written) = (draft.has_value().then_some(Type::String), latest(Type::String));
        for collection in [Type::Hash, Type::Set] {
            if latest(collection) > written
                && self.has_elements(Elements { key: &record_key[1..], of: collection, horizon }, None)?
            {
                (of, written) = (Some(collection), latest(collection));
            }
        }
        Ok(Head::new(record_key, draft, timeline, of, self.transaction.clock()))
    }

    /// Deletes all that is stored of a key, including expired and hidden values. The caller stores the head.
    pub(crate) fn clear(&mut self, head: &mut Head) -> Result<(), S::Error> {
        self.delete_elements(head, 1)?;
        head.clear();
        Ok(())
    }

    /// `inseparable` is the number of visible elements of each type that are deleted only together with the head. With
    /// one, the key exists until the last batch.
    pub(crate) fn delete_elements(&mut self, head: &Head, inseparable: usize) -> Result<(), S::Error> {
        let horizon = head.timeline.horizon();
        for of in [Type::Hash, Type::Set].into_iter().filter(|of| head.draft.has(of.part())) {
            let mut deleted = 0;
            self.scan(&Place::element(&head.key(), of, b""), None, PAGE_RECORDS, |this, record_key, mut draft| {
                if draft.has_value() {
                    let is_visible = Some(draft.latest_write()) > horizon;
                    draft.reset();
                    deleted += usize::from(is_visible);
                    if deleted > inseparable || !is_visible {
                        return Ok(this.store_separable(record_key, draft));
                    }
                    this.store(record_key, draft);
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(())
    }

    /// Like [`Database::head_of`], but without a scan if the head has no other type. An empty collection can then appear
    /// to exist.
    pub(crate) fn collection(&mut self, key: &[u8], of: Type) -> Outcome<Head, S> {
        let record_key = Place::head(key);
        let draft = self.draft(&record_key)?;
        if draft.has_value() || draft.has(if of == Type::Hash { Part::Set } else { Part::Hash }) {
            return self.head_of(key, of);
        }
        let timeline = Timeline::of(&draft);
        let horizon = timeline.horizon();
        let of = draft.get(of.part()).iter().any(|marker| Some(marker.hlc) > horizon).then_some(of);
        Ok(Head::new(record_key, draft, timeline, of, self.transaction.clock()))
    }

    /// Visits the records with a prefix in key order. `expected` is about how many will be visited.
    pub(crate) fn scan(
        &mut self,
        prefix: &[u8],
        after: Option<Bytes>,
        expected: usize,
        mut visit: impl FnMut(&mut Self, Bytes, Draft) -> Result<ControlFlow<()>, S::Error>,
    ) -> Result<(), S::Error> {
        let mut after = after.filter(|after| **after >= *prefix);
        let (mut stored, mut has_more) = (Vec::new().into_iter().peekable(), true);
        let mut limit = expected.clamp(1, PAGE_RECORDS);
        loop {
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

//! One site's copy of a Redis database, with a clock.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use polyarch_crdt::document::FieldWrite;
use polyarch_crdt::{AppliedSet, Dot, FieldChange, Hlc, HlcClock, Origin, Record};
use polyarch_redis::{
    Command, HASH, Indexes, Invocation, Operation, Place, Reply, Source, SourcePage, Transaction, Type, Value,
    as_listed,
};

/// The key of all commands.
pub(crate) const KEY: &[u8] = b"k";
/// Timestamps that are further ahead do not advance a clock, as in a node of 0.7.
const AHEAD_MS_MAX: u64 = 3_600_000;

#[derive(Debug, Clone)]
pub(crate) struct WriteSet {
    pub(crate) dot: Dot,
    pub(crate) hlc: Hlc,
    pub(crate) needs: AppliedSet,
    changes: Vec<(Bytes, FieldWrite)>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Site {
    server_id: u32,
    restarts: u32,
    pub(crate) records: BTreeMap<Bytes, Record>,
    pub(crate) applied: AppliedSet,
    pub(crate) log: Vec<WriteSet>,
    clock: HlcClock,
    has_reset: bool,
    /// Whether its timestamps are undated.
    pub(crate) is_lost: bool,
    pub(crate) indexes: Indexes,
    /// The number of records that commands have read.
    pub(crate) reads: usize,
    /// Whether it writes the format of 0.3.
    pub(crate) is_released: bool,
    /// Whether it is the only member, so that its writes delete the expired values that they find.
    pub(crate) is_alone: bool,
}

impl Site {
    pub(crate) fn new(server_id: u32) -> Self {
        Self { server_id, ..Self::default() }
    }

    /// Continues as another origin, without indexes.
    pub(crate) fn restart(&mut self) {
        self.restarts += 1;
        self.indexes = Indexes::default();
    }

    /// Continues after the timestamp of a clock that showed `wall_ms`.
    pub(crate) fn advance_timestamps(&mut self, wall_ms: u64) {
        self.clock.tick(wall_ms);
    }

    pub(crate) fn reset_timestamps(&mut self) {
        self.clock = HlcClock::default();
        self.has_reset = true;
    }

    pub(crate) fn next_dot(&self) -> Dot {
        let origin = Origin::new(self.server_id, 1 + self.restarts);
        Dot::new(origin, self.applied.seq(origin) + 1)
    }

    /// Runs commands as one transaction. It is committed even if it changes nothing.
    pub(crate) fn run(&mut self, now_ms: u64, commands: Vec<Command>) -> Vec<Reply> {
        let mut transaction = self.transaction(now_ms);
        let execute = |command| transaction.run_typed(&mut *self, &command).unwrap();
        let replies = commands.into_iter().map(execute).collect();
        self.commit_indexed(&transaction, now_ms);
        replies
    }

    /// Like [`Site::run`], for one argument list.
    pub(crate) fn invoke(&mut self, now_ms: u64, mut invocation: Invocation) -> Value {
        let mut transaction = self.transaction(now_ms);
        let value = transaction.run(&mut *self, &mut invocation).unwrap();
        self.commit_indexed(&transaction, now_ms);
        value
    }

    pub(crate) fn transaction(&self, now_ms: u64) -> Transaction {
        let transaction = Transaction::new(self.next_dot(), now_ms, usize::MAX);
        if self.is_released {
            return transaction;
        }
        let transaction = if self.has_reset { transaction.after_reset() } else { transaction };
        let transaction = if self.is_alone { transaction } else { transaction.keeping_expired() };
        transaction.flagging_scores().with_histories(self.tick(&mut self.clock.clone(), now_ms))
    }

    fn tick(&self, clock: &mut HlcClock, now_ms: u64) -> Hlc {
        if self.is_lost { clock.tick_undated() } else { clock.tick(now_ms) }
    }

    /// Sweeps all records. The site must have every write that any site has made.
    pub(crate) fn sweep(&mut self, now_ms: u64, earliest_clock_ms: u64) {
        let mut transaction = Transaction::new(self.next_dot(), earliest_clock_ms, usize::MAX).keeping_expired();
        for (key, record) in &self.records {
            if Transaction::read_only(earliest_clock_ms)
                .with(&*self, |database| database.has_garbage(key, record))
                .unwrap()
            {
                transaction.with(&*self, |database| database.sweep(key.clone(), |_| true)).unwrap();
            }
        }
        self.commit(&transaction, now_ms);
    }

    pub(crate) fn commit(&mut self, transaction: &Transaction, now_ms: u64) {
        self.commit_changes(transaction.writes().map(|(key, write)| (key.clone(), write)).collect(), now_ms);
    }

    /// Commits a transaction that ran on the indexes, as the replica does.
    pub(crate) fn commit_indexed(&mut self, transaction: &Transaction, now_ms: u64) {
        let mut indexes = std::mem::take(&mut self.indexes);
        self.commit(transaction, now_ms);
        indexes.confirm();
        self.indexes = indexes;
        self.refresh_indexes();
    }

    pub(crate) fn commit_changes(&mut self, changes: Vec<(Bytes, FieldWrite)>, now_ms: u64) {
        let mut clock = self.clock.clone();
        let hlc = self.tick(&mut clock, now_ms);
        self.clock = clock;
        self.apply(&WriteSet { dot: self.next_dot(), hlc, needs: self.applied.clone(), changes }, now_ms);
    }

    pub(crate) fn apply(&mut self, write_set: &WriteSet, now_ms: u64) {
        for (key, FieldWrite { path, supersedes, put }) in &write_set.changes {
            let change = FieldChange { path, supersedes, put: put.as_ref() };
            let record = self.records.entry(key.clone()).or_default();
            let _ = record.apply(write_set.dot, write_set.hlc, &change, &self.applied);
            if record.is_empty() {
                self.records.remove(key);
            }
            self.indexes.note_change(key);
        }
        self.refresh_indexes();
        let _ = self.clock.observe(write_set.hlc, now_ms, AHEAD_MS_MAX);
        self.applied.reach(write_set.dot);
        self.log.push(write_set.clone());
    }

    /// Also compares the indexes of a small database with a scan.
    pub(crate) fn refresh_indexes(&mut self) {
        self.indexes.refresh(|key| Some(self.records.get(key).cloned().unwrap_or_default()));
        assert!(self.records.len() > 100 || self.indexes.agree_with(&*self).unwrap(), "{:?}", self.indexes);
    }

    pub(crate) fn pull(&mut self, other: &Self, now_ms: u64) {
        for write_set in &other.log {
            if !self.applied.includes(write_set.dot) {
                self.apply(write_set, now_ms);
            }
        }
    }

    pub(crate) fn read(&self, now_ms: u64, operation: Operation) -> Reply {
        Transaction::read_only(now_ms).run_typed(self, &Command::Key(KEY.into(), operation)).unwrap()
    }

    /// The string under the name "", or each hash field with its value, or each set member with an empty value.
    pub(crate) fn content(&self, now_ms: u64) -> BTreeMap<String, String> {
        let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        let members = Command::Combine(polyarch_redis::SetOperator::Union, vec![KEY.into()]);
        let reply = match self.read(now_ms, Operation::Type) {
            Reply::Type(Some(Type::Hash)) => self.read(now_ms, Operation::GetHash { fields: true, values: true }),
            Reply::Type(Some(Type::Set)) => Transaction::read_only(now_ms).run_typed(self, &members).unwrap(),
            _ => self.read(now_ms, Operation::Get),
        };
        match reply {
            Reply::Value(value) => value.iter().map(|value| (String::new(), text(value))).collect(),
            Reply::Map(items) => items.chunks(2).map(|pair| (text(&pair[0]), text(&pair[1]))).collect(),
            Reply::Set(members) => members.iter().map(|member| (text(member), String::new())).collect(),
            other => panic!("{other:?}"),
        }
    }

    /// Whether the conflict ledger lists the key's head or this hash field as open.
    pub(crate) fn is_in_ledger(&self, field: &str) -> bool {
        let keys = [Place::head(KEY), Place::element(KEY, HASH, field.as_bytes())];
        let mut records = keys.iter().filter_map(|key| self.records.get(key));
        records.any(|record| as_listed(record).contested().next().is_some())
    }
}

impl Source for &Site {
    type Error = Infallible;

    fn get(&mut self, key: &[u8]) -> Result<Record, Infallible> {
        Ok(self.records.get(key).cloned().unwrap_or_default())
    }

    fn scan(&mut self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<SourcePage, Infallible> {
        let mut rest = self.records.iter().filter(|(key, _)| key.starts_with(prefix) && Some(&key[..]) > after);
        let records = rest.by_ref().take(limit).map(|(key, record)| (key.clone(), record.clone())).collect();
        Ok(SourcePage { records, has_more: rest.next().is_some() })
    }

    fn reserve(&mut self, _: usize) -> Result<(), Infallible> {
        Ok(())
    }
}

/// The same records, with indexes.
impl Source for &mut Site {
    type Error = Infallible;

    fn get(&mut self, key: &[u8]) -> Result<Record, Infallible> {
        self.reads += 1;
        (&**self).get(key)
    }

    fn scan(&mut self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<SourcePage, Infallible> {
        let page = (&**self).scan(prefix, after, limit)?;
        self.reads += page.records.len();
        Ok(page)
    }

    fn reserve(&mut self, _: usize) -> Result<(), Infallible> {
        Ok(())
    }

    fn indexes(&mut self) -> Option<&mut Indexes> {
        Some(&mut self.indexes)
    }
}

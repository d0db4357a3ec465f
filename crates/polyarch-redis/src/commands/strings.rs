//! Commands on strings and counters.

use bytes::Bytes;
use polyarch_crdt::expiry::NEVER;

use crate::database::{Database, Failure, Outcome, Source};
use crate::records::head::Head;
use crate::{CommandError, Expiry, Reply, Type};

impl<S: Source> Database<'_, S> {
    pub(crate) fn get(&mut self, key: &[u8], expiry: Option<Expiry>) -> Outcome<Reply, S> {
        let head = self.head_of(key, Type::String)?;
        let value = self.reserved_option(head.string())?;
        if let Some(expiry) = expiry {
            self.change_deadline(head, expiry.deadline_ms(self.transaction.now_ms))?;
        }
        Ok(Reply::Value(value))
    }

    pub(crate) fn get_and_delete(&mut self, key: &[u8]) -> Outcome<Reply, S> {
        let head = self.head_of(key, Type::String)?;
        let value = self.reserved_option(head.string())?;
        self.delete(head)?;
        Ok(Reply::Value(value))
    }

    pub(crate) fn get_many(&mut self, keys: &[Bytes]) -> Outcome<Reply, S> {
        let values = keys.iter().map(|key| self.head(key).and_then(|head| self.reserved_option(head.string())));
        Ok(Reply::Values(values.collect::<Result<_, _>>()?))
    }

    pub(crate) fn get_range(&mut self, key: &[u8], first: i64, last: i64) -> Outcome<Reply, S> {
        let value = self.head_of(key, Type::String)?.string().unwrap_or_default();
        let len = value.len() as i64;
        let index = |at: i64| if at < 0 { (len + at).max(0) } else { at };
        let (start, end) = (index(first), index(last).min(len - 1));
        let is_empty = start > end || (first < 0 && first > last);
        let range = if is_empty { &[][..] } else { &value[start as usize..=end as usize] };
        Ok(Reply::Value(Some(self.reserved(Bytes::copy_from_slice(range))?)))
    }

    pub(crate) fn set(
        &mut self,
        key: &[u8],
        value: &Bytes,
        expiry: Option<Expiry>,
        if_exists: Option<bool>,
        returns_old: bool,
    ) -> Outcome<Reply, S> {
        let head = if returns_old { self.head_of(key, Type::String)? } else { self.head(key)? };
        let old = if returns_old { self.reserved_option(head.string())? } else { None };
        if if_exists.is_some_and(|exists| exists != head.of.is_some()) {
            return Ok(Reply::Value(old));
        }
        let deadline_ms = expiry.map_or(head.deadline_ms, |expiry| expiry.deadline_ms(self.transaction.now_ms));
        self.put_string(head, value.clone(), deadline_ms)?;
        Ok(if returns_old { Reply::Value(old) } else { Reply::Done })
    }

    pub(crate) fn set_many(&mut self, pairs: &[(Bytes, Bytes)]) -> Outcome<Reply, S> {
        for (key, value) in pairs {
            let head = self.head(key)?;
            self.put_string(head, value.clone(), NEVER)?;
        }
        Ok(Reply::Done)
    }

    pub(crate) fn set_many_if_absent(&mut self, pairs: &[(Bytes, Bytes)]) -> Outcome<Reply, S> {
        match self.count_existing(pairs.iter().map(|(key, _)| key))? {
            0 => self.set_many(pairs).map(|_| Reply::Integer(1)),
            _ => Ok(Reply::Integer(0)),
        }
    }

    pub(crate) fn append(&mut self, key: &[u8], suffix: &[u8]) -> Outcome<Reply, S> {
        let head = self.head_of(key, Type::String)?;
        let value = self.reserved([&head.string().unwrap_or_default(), suffix].concat().into())?;
        let (len, deadline_ms) = (value.len(), head.deadline_ms);
        self.put_string(head, value, deadline_ms)?;
        Ok(Reply::count(len))
    }

    pub(crate) fn increment(&mut self, key: &[u8], amount: i64) -> Outcome<Reply, S> {
        let mut head = self.head_of(key, Type::String)?;
        if head.of.is_none() {
            self.clear(&mut head)?;
        }
        let sum = head.draft.increment(amount, CommandError::NotInteger).map_err(Failure::Command)?;
        head.keep_deadline();
        self.store_head(head);
        Ok(Reply::Integer(sum))
    }

    pub(crate) fn put_string(&mut self, mut head: Head, value: Bytes, deadline_ms: u64) -> Result<(), S::Error> {
        if deadline_ms <= self.transaction.now_ms {
            return self.delete(head);
        }
        let history = (deadline_ms != NEVER).then(|| head.history());
        self.clear(&mut head)?;
        head.draft.set_value(value);
        head.of = Some(Type::String);
        if let Some(history) = history {
            head.set_deadline(deadline_ms, history);
        }
        self.store_head(head);
        Ok(())
    }
}

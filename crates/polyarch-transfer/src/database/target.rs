//! Writes the keys of a Redis database, a chunk of elements at a time.
//!
//! Each chunk is compared with the cluster first, and only missing elements are written. A repeated import therefore
//! completes an interrupted collection, and writes nothing else. The chunk that creates a key also sets its deadline.
//!
//! A client does not know the node's limits. The first write of a key therefore has its longest name and its longest
//! value, so that a key which is too large is rejected before anything has changed.

use bytes::Bytes;
use polyarch_client::redis::{Invocation, Value};
use polyarch_client::{Client, Error, Refusal};
use polyarch_model::limits::Limits;
use polyarch_redis::NAME_BYTES_MAX;

use super::elements::Elements;
use super::{Key, VALUE_BYTES_MAX, calls, chunks, sequence};
use crate::error::TransferError;
use crate::json::redis::{Element, Type};

pub(super) const CHUNK_BYTES: usize = 512 << 10;
/// What an element counts in addition to its length. It limits a chunk to 2,048 elements.
const ELEMENT_BYTES: usize = 256;

pub(crate) struct Target {
    /// A session.
    pub(crate) client: Client,
    pub(crate) replaces: bool,
    /// Whether an element that a client writes during the import must stay. That takes a command for each field.
    pub(crate) merges: bool,
    pub(crate) is_dry_run: bool,
}

/// The result of importing a key. That of a collection is the greatest of its chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    Unchanged,
    Put,
    /// The key has another type, value or deadline, or a field has another value.
    Skipped,
    TooLarge,
}

impl Target {
    pub(crate) async fn import(&self, key: &Key, of: Type, elements: Elements) -> Result<Outcome, TransferError> {
        let longest = elements.longest();
        let mut writer = KeyWriter { target: self, key, of, is_created: false };
        // Only a stream exists without elements.
        if elements.is_empty() && of != Type::Stream {
            return Ok(Outcome::Unchanged);
        }
        if writer.exceeds_limits(&longest) {
            return Ok(Outcome::TooLarge);
        }
        if matches!(of, Type::List | Type::Stream) {
            return Box::pin(sequence::import(self, key, of, elements)).await;
        }
        let bytes_of = |element: &Element| element_bytes(key, element);
        if let Some(all) = elements.in_memory().filter(|all| chunks(all, CHUNK_BYTES, bytes_of).count() == 1) {
            match writer.import(all).await {
                Err(error) if is_over_limits(&error) => {}
                outcome => return Ok(outcome?),
            }
        }
        let mut outcome = match writer.import(&longest).await {
            Err(error) if is_over_limits(&error) => return Ok(Outcome::TooLarge),
            outcome => outcome?,
        };
        for page in pages(elements)? {
            let page = page?;
            for chunk in chunks(&page, CHUNK_BYTES, bytes_of) {
                outcome = outcome.max(writer.import_in_parts(chunk).await?);
            }
        }
        Ok(outcome)
    }

    /// Whether the cluster has the key.
    pub(crate) async fn exists(&self, key: &Key) -> Result<bool, Error> {
        match self.run(key, vec![key.command("exists", [])]).await {
            Err(Error::Refused(Refusal::KeyTooLong { .. })) => Ok(false),
            result => Ok(result? == [Value::Integer(1)]),
        }
    }

    /// Whether an existing key counts as skipped for its deadline. A merge expects keys that applications have created
    /// again, with deadlines of their own.
    pub(super) fn keeps_other_deadline(&self, key: &Key, held_ttl: &Value) -> bool {
        !self.merges && key.has_other_deadline(held_ttl)
    }

    pub(super) async fn run(&self, key: &Key, commands: Vec<Invocation>) -> Result<Vec<Value>, Error> {
        calls::run(&self.client, key.database, commands).await
    }

    /// Runs commands that can create a collection, and sets its deadline in the same write. A merge leaves the deadline
    /// of an existing key alone, because an application may have created that key since the import read it.
    pub(super) async fn run_with_deadline(
        &self,
        key: &Key,
        mut commands: Vec<Invocation>,
    ) -> Result<Vec<Value>, Error> {
        let Some(expire) = key.expire() else { return self.run(key, commands).await };
        if !self.merges {
            commands.push(expire);
            return self.run(key, commands).await;
        }
        let script = calls::expire_if_created(&key.name, &commands, &expire);
        let mut replies = self.run(key, vec![script]).await?;
        match replies.pop() {
            Some(Value::Array(replies)) => Ok(replies),
            error => Ok(error.into_iter().collect()),
        }
    }
}

/// What an element counts towards [`CHUNK_BYTES`].
pub(super) fn element_bytes(key: &Key, (name, value): &Element) -> usize {
    ELEMENT_BYTES + key.name.len() + name.len() + value.len()
}

pub(super) fn pages(
    elements: Elements,
) -> Result<impl Iterator<Item = Result<Vec<Element>, TransferError>>, TransferError> {
    let unreadable = |error| TransferError::Local(format!("cannot read a large collection from $TMPDIR: {error}"));
    Ok(elements.into_pages().map_err(unreadable)?.map(move |page| page.map_err(unreadable)))
}

/// Whether the node rejected a write for its size, or for the size of an element.
pub(super) fn is_over_limits(error: &Error) -> bool {
    use Refusal::{ElementTooLong, KeyTooLong, TooManyChanges, ValueTooLong, WriteTooLong};
    matches!(
        error,
        Error::Refused(
            KeyTooLong { .. }
                | ElementTooLong { .. }
                | ValueTooLong { .. }
                | TooManyChanges { .. }
                | WriteTooLong { .. }
        )
    )
}

/// Writes a string, or a collection whose elements have names.
struct KeyWriter<'a> {
    target: &'a Target,
    key: &'a Key,
    of: Type,
    /// Whether an earlier chunk has created or replaced the key.
    is_created: bool,
}

impl KeyWriter<'_> {
    /// Halves a chunk until it is within the node's limits for one write.
    async fn import_in_parts(&mut self, chunk: &[Element]) -> Result<Outcome, Error> {
        let mut outcome = Outcome::Unchanged;
        let mut parts = vec![chunk];
        while let Some(part) = parts.pop() {
            match self.import(part).await {
                Err(error) if is_over_limits(&error) && part.len() > 1 => {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second, first]);
                }
                // The existing hash has the longest fields with other values, so the node has not checked them.
                Err(error) if is_over_limits(&error) && !self.is_created => return Ok(Outcome::TooLarge),
                result => outcome = outcome.max(result?),
            }
        }
        Ok(outcome)
    }

    async fn import(&mut self, chunk: &[Element]) -> Result<Outcome, Error> {
        if self.is_created {
            self.write(self.put_with_deadline(chunk)).await?;
        } else if self.target.replaces {
            self.replace(chunk).await?;
        } else if let Some(outcome) = self.merge(chunk).await? {
            return Ok(outcome);
        } else if !self.create(chunk).await? {
            return Ok(Outcome::Skipped);
        }
        // Applications can write between two chunks, so a merge compares each one.
        self.is_created = !self.target.merges;
        Ok(Outcome::Put)
    }

    /// The node applies its own limits. A dry run has to assume the defaults.
    fn exceeds_limits(&self, chunk: &[Element]) -> bool {
        let (key_max, value_max) = if self.target.is_dry_run {
            (Limits::default().redis_key_bytes_max(), VALUE_BYTES_MAX)
        } else {
            (NAME_BYTES_MAX, VALUE_BYTES_MAX)
        };
        self.key.name.len() > key_max || chunk.iter().any(|(name, value)| name.len().max(value.len()) > value_max)
    }

    /// Atomic, unless the old value is too large to delete in one write set.
    async fn replace(&self, chunk: &[Element]) -> Result<bool, Error> {
        match self.write([self.delete()].into_iter().chain(self.put_with_deadline(chunk)).collect()).await {
            Err(Error::Refused(Refusal::DeleteTooLarge)) => {
                // The node has not checked the fields that it would have deleted first. This write does.
                self.write(self.put(chunk)).await?;
                self.write(vec![self.delete()]).await?;
                self.write(self.put_with_deadline(chunk)).await
            }
            result => result,
        }
    }

    /// Adds the missing elements to an existing key. Returns `None` if the key is absent.
    async fn merge(&self, chunk: &[Element]) -> Result<Option<Outcome>, Error> {
        let read = match self.of {
            Type::Hash => self.key.command("hmget", names(chunk)),
            Type::Set => self.key.command("smismember", names(chunk)),
            Type::SortedSet => self.key.command("zmscore", names(chunk)),
            _ => self.key.command("get", []),
        };
        let replies = self.target.run(self.key, vec![self.key.command("pttl", []), read]).await?;
        let held = match &replies[..] {
            [Value::Integer(-2), _] => return Ok(None),
            [_, Value::Bulk(value)] => vec![Some(value.clone())],
            [_, Value::Array(values)] => values.iter().map(held_value).collect(),
            _ => return Ok(Some(Outcome::Skipped)),
        };
        let compared = || chunk.iter().zip(&held);
        let differs = compared().any(|((_, value), held)| held.as_ref().is_some_and(|held| held != value))
            || self.target.keeps_other_deadline(self.key, &replies[0]);
        let missing: Vec<Element> = compared().filter(|(_, held)| held.is_none()).map(|(one, _)| one.clone()).collect();
        let is_complete = missing.is_empty() || self.write(self.put(&missing)).await?;
        Ok(Some(match missing.is_empty() {
            _ if differs || !is_complete => Outcome::Skipped,
            true => Outcome::Unchanged,
            false => Outcome::Put,
        }))
    }

    /// Writes a key that was absent. Returns false if a concurrent write of the key prevented that.
    async fn create(&self, chunk: &[Element]) -> Result<bool, Error> {
        if self.target.is_dry_run || self.of == Type::String {
            return self.write(self.put(chunk)).await;
        }
        Ok(self.is_done(&self.target.run_with_deadline(self.key, self.put(chunk)).await?))
    }

    /// Every chunk repeats the deadline, or else the next chunk would recreate an expired key without one.
    fn put_with_deadline(&self, chunk: &[Element]) -> Vec<Invocation> {
        self.put(chunk).into_iter().chain(self.key.expire().filter(|_| self.of != Type::String)).collect()
    }

    fn put(&self, chunk: &[Element]) -> Vec<Invocation> {
        let elements = chunk.iter().cloned();
        let command = match self.of {
            Type::Hash if self.target.merges => {
                return elements.map(|(name, value)| self.key.command("hsetnx", [name, value])).collect();
            }
            Type::Hash => self.key.command("hset", elements.flat_map(|(name, value)| [name, value])),
            Type::Set => self.key.command("sadd", names(chunk)),
            Type::SortedSet => {
                let option = self.target.merges.then(|| Bytes::from("nx"));
                self.key.command("zadd", option.into_iter().chain(elements.flat_map(|(name, score)| [score, name])))
            }
            _ => {
                let mut arguments = vec![chunk[0].1.clone()];
                arguments.extend((!self.target.replaces).then(|| Bytes::from("nx")));
                arguments.extend(self.key.expiry().into_iter().flat_map(|(_, option, time)| [option.into(), time]));
                self.key.command("set", arguments)
            }
        };
        vec![command]
    }

    fn delete(&self) -> Invocation {
        self.key.command("del", [])
    }

    /// Returns false if a concurrent write of the key prevented this one.
    async fn write(&self, commands: Vec<Invocation>) -> Result<bool, Error> {
        Ok(self.target.is_dry_run || self.is_done(&self.target.run(self.key, commands).await?))
    }

    fn is_done(&self, replies: &[Value]) -> bool {
        let is_conditional = self.target.merges && self.of == Type::Hash;
        replies.iter().all(|reply| match reply {
            Value::Integer(0) => !is_conditional,
            reply => matches!(reply, Value::Status(_) | Value::Integer(_)),
        })
    }
}

/// The value of an element, from the reply to `HMGET`, `SMISMEMBER` or `ZMSCORE`.
fn held_value(reply: &Value) -> Option<Bytes> {
    match reply {
        Value::Bulk(value) => Some(value.clone()),
        Value::Integer(1) => Some(Bytes::new()),
        Value::Double(score) => Some(calls::text(score)),
        _ => None,
    }
}

fn names(elements: &[Element]) -> Vec<Bytes> {
    elements.iter().map(|(name, _)| name.clone()).collect()
}

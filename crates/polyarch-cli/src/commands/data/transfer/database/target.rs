//! Writes the keys of a Redis database, a chunk of elements at a time.
//!
//! Each chunk is compared with the cluster first, and only missing elements are written. A repeated import therefore
//! completes an interrupted collection, and writes nothing else. The chunk that creates a key also sets its deadline.
//!
//! A client does not know the node's limits. The first write of a key therefore has its longest name and its longest
//! value, so that a key which is too large is rejected before anything has changed.

use bytes::Bytes;
use polyarch_client::redis::{Command, ExpireIf, Expiry, Operation, Reply, Type};
use polyarch_client::{Client, Error, Refusal};
use polyarch_protocol::Limits;
use polyarch_protocol::limits::wire::KEY_BYTES_MAX;

use super::elements::Elements;
use super::{Key, VALUE_BYTES_MAX, chunks};
use crate::failure::Failure;
use crate::json::redis::Element;

const CHUNK_BYTES: usize = 512 << 10;
/// What an element counts in addition to its length. It limits a chunk to 2,048 elements.
const ELEMENT_BYTES: usize = 256;

pub(crate) struct Target {
    /// A session.
    pub(crate) client: Client,
    pub(crate) replaces: bool,
    pub(crate) is_dry_run: bool,
}

/// The result of importing a key. That of a collection is the greatest of its chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    Unchanged,
    Put,
    /// The key has another type or value, or a field has another value.
    Skipped,
    TooLarge,
}

impl Target {
    pub(crate) async fn import(&self, key: &Key, of: Type, elements: Elements) -> Result<Outcome, Failure> {
        let longest = elements.longest();
        let mut writer = KeyWriter { target: self, key, of, is_created: false };
        if elements.is_empty() {
            return Ok(Outcome::Unchanged);
        }
        if writer.exceeds_limits(&longest) {
            return Ok(Outcome::TooLarge);
        }
        let bytes_of = |(name, value): &Element| ELEMENT_BYTES + key.name.len() + name.len() + value.len();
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
        let unreadable = |error| Failure::system("read a large collection from $TMPDIR", &error);
        for page in elements.into_pages().map_err(unreadable)? {
            let page = page.map_err(unreadable)?;
            for chunk in chunks(&page, CHUNK_BYTES, bytes_of) {
                outcome = outcome.max(writer.import_in_parts(chunk).await?);
            }
        }
        Ok(outcome)
    }

    /// Whether the cluster has the key.
    pub(crate) async fn exists(&self, key: &Key) -> Result<bool, Error> {
        match self.client.redis(key.database, [Command::Exists(vec![key.name.clone()])]).await {
            Err(Error::Refused(Refusal::KeyTooLong { .. })) => Ok(false),
            result => Ok(result?.replies == [Reply::Integer(1)]),
        }
    }
}

/// Whether the node rejected a write for its size, or for the size of an element.
fn is_over_limits(error: &Error) -> bool {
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
        } else if !self.write(self.put_with_deadline(chunk)).await? {
            return Ok(Outcome::Skipped);
        }
        self.is_created = true;
        Ok(Outcome::Put)
    }

    /// The node applies its own limits. A dry run has to assume the defaults.
    fn exceeds_limits(&self, chunk: &[Element]) -> bool {
        let (key_max, value_max) = if self.target.is_dry_run {
            (Limits::default().key_bytes_max, Limits::default().value_bytes_max)
        } else {
            (KEY_BYTES_MAX / 2 - 2, VALUE_BYTES_MAX)
        };
        chunk.iter().any(|(name, value)| self.key.name.len() + name.len() > key_max || value.len() > value_max)
    }

    /// Atomic, unless the old value is too large to delete in one write set.
    async fn replace(&self, chunk: &[Element]) -> Result<bool, Error> {
        match self.write([self.delete()].into_iter().chain(self.put_with_deadline(chunk)).collect()).await {
            Err(Error::Refused(Refusal::DeleteTooLarge)) => {
                // The node has not checked the fields that it would have deleted first. This write does.
                self.write(vec![self.put(chunk)]).await?;
                self.write(vec![self.delete()]).await?;
                self.write(self.put_with_deadline(chunk)).await
            }
            result => result,
        }
    }

    /// Adds the missing elements to an existing key. Returns `None` if the key is absent.
    async fn merge(&self, chunk: &[Element]) -> Result<Option<Outcome>, Error> {
        let read = match self.of {
            Type::String => Operation::Get,
            Type::Hash => Operation::GetFields(names(chunk)),
            Type::Set => Operation::HasMembers(names(chunk)),
        };
        let held = match &self.run(vec![self.on_key(Operation::Type), self.on_key(read)]).await?[..] {
            [Reply::Type(None), _] => return Ok(None),
            [_, Reply::Value(value)] => vec![value.clone()],
            [_, Reply::Values(values)] => values.clone(),
            [_, Reply::Flags(flags)] => flags.iter().map(|is_member| is_member.then(Bytes::new)).collect(),
            _ => return Ok(Some(Outcome::Skipped)),
        };
        let compared = || chunk.iter().zip(&held);
        let differs = compared().any(|((_, value), held)| held.as_ref().is_some_and(|held| held != value));
        let missing: Vec<Element> = compared().filter(|(_, held)| held.is_none()).map(|(one, _)| one.clone()).collect();
        let is_complete = missing.is_empty() || self.write(vec![self.put(&missing)]).await?;
        Ok(Some(match missing.is_empty() {
            _ if differs || !is_complete => Outcome::Skipped,
            true => Outcome::Unchanged,
            false => Outcome::Put,
        }))
    }

    /// Every chunk repeats the deadline, or else the next chunk would recreate an expired key without one.
    fn put_with_deadline(&self, chunk: &[Element]) -> Vec<Command> {
        let expiry =
            Some(self.key.deadline.expiry()).filter(|expiry| self.of != Type::String && *expiry != Expiry::Never);
        let expire = expiry.map(|expiry| self.on_key(Operation::Expire(expiry, ExpireIf::default())));
        [self.put(chunk)].into_iter().chain(expire).collect()
    }

    fn put(&self, chunk: &[Element]) -> Command {
        self.on_key(match self.of {
            Type::String => Operation::Set {
                value: chunk[0].1.clone(),
                expiry: Some(self.key.deadline.expiry()),
                if_exists: (!self.target.replaces).then_some(false),
                returns_old: false,
            },
            Type::Hash => Operation::SetFields(chunk.to_vec()),
            Type::Set => Operation::AddMembers(names(chunk)),
        })
    }

    fn delete(&self) -> Command {
        Command::Delete(vec![self.key.name.clone()])
    }

    fn on_key(&self, operation: Operation) -> Command {
        Command::Key(self.key.name.clone(), operation)
    }

    /// Returns false if a concurrent write of the key prevented this one.
    async fn write(&self, commands: Vec<Command>) -> Result<bool, Error> {
        let is_done = |reply: &Reply| matches!(reply, Reply::Done | Reply::Integer(_));
        Ok(self.target.is_dry_run || self.run(commands).await?.iter().all(is_done))
    }

    async fn run(&self, commands: Vec<Command>) -> Result<Vec<Reply>, Error> {
        Ok(self.target.client.redis(self.key.database, commands).await?.replies)
    }
}

fn names(elements: &[Element]) -> Vec<Bytes> {
    elements.iter().map(|(name, _)| name.clone()).collect()
}

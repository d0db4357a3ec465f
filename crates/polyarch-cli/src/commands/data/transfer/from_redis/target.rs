//! Writes the keys of a Redis server, a chunk of elements at a time.
//!
//! Each chunk is compared with the cluster first, and only missing elements are written. A repeated import therefore
//! completes an interrupted collection, and writes nothing else. The chunk that creates a key also sets its deadline.

use bytes::Bytes;
use polyarch_client::redis::{Command, ExpireIf, Expiry, Operation, Reply, Type};
use polyarch_client::{Error, Refusal, Session};
use polyarch_protocol::Limits;
use polyarch_protocol::limits::wire::KEY_BYTES_MAX;

use super::reader::{Content, Element, Key, VALUE_BYTES_MAX};
use super::{Options, chunks};

const CHUNK_BYTES: usize = 512 << 10;
/// What an element counts in addition to its length. It limits a chunk to 2,048 elements.
const ELEMENT_BYTES: usize = 256;

pub(super) struct Target {
    pub(super) session: Session,
    pub(super) options: Options,
}

/// The result of importing a key. That of a collection is the greatest of its chunks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Unchanged,
    Put,
    /// The key has another type or value, or a field has another value.
    Skipped,
    TooLarge,
    Unsupported(String),
}

impl Target {
    pub(super) async fn import(&self, key: &Key, content: Content) -> Result<Outcome, Error> {
        let (of, mut page, mut rest) = match content {
            Content::Elements(of, first, rest) => (of, first, rest),
            Content::Unsupported(name) => return Ok(Outcome::Unsupported(name)),
            Content::TooLarge => return Ok(Outcome::TooLarge),
        };
        let (mut writer, mut outcome) = (KeyWriter { target: self, key, of, is_created: false }, Outcome::Unchanged);
        let bytes_of = |(name, value): &Element| ELEMENT_BYTES + key.name.len() + name.len() + value.len();
        loop {
            for chunk in chunks(&page, CHUNK_BYTES, bytes_of) {
                match writer.import(chunk).await {
                    Ok(Outcome::TooLarge)
                    | Err(Error::Refused(
                        Refusal::KeyTooLong { .. } | Refusal::ElementTooLong { .. } | Refusal::ValueTooLong { .. },
                    )) => return writer.abandon().await,
                    result => outcome = outcome.max(result?),
                }
            }
            let Some(pages) = &mut rest else { return Ok(outcome) };
            let Some(next) = pages.recv().await else { return Ok(outcome) };
            page = next;
        }
    }
}

struct KeyWriter<'a> {
    target: &'a Target,
    key: &'a Key,
    of: Type,
    /// Whether an earlier chunk has created or replaced the key.
    is_created: bool,
}

impl KeyWriter<'_> {
    async fn import(&mut self, chunk: &[Element]) -> Result<Outcome, Error> {
        if self.exceeds_limits(chunk) {
            return Ok(Outcome::TooLarge);
        }
        if self.is_created {
            self.write(self.put_with_deadline(chunk)).await?;
        } else if self.target.options.replaces {
            self.replace(chunk).await?;
        } else if let Some(outcome) = self.merge(chunk).await? {
            return Ok(outcome);
        } else if !self.write(self.put_with_deadline(chunk)).await? {
            return Ok(Outcome::Skipped);
        }
        self.is_created = true;
        Ok(Outcome::Put)
    }

    /// Removes the earlier chunks of a key that is too large, since a part of a collection would pass for all of it.
    async fn abandon(self) -> Result<Outcome, Error> {
        if self.is_created {
            self.write(vec![self.delete()]).await?;
        }
        Ok(Outcome::TooLarge)
    }

    /// The node applies its own limits. A dry run has to assume the defaults.
    fn exceeds_limits(&self, chunk: &[Element]) -> bool {
        let (key_max, value_max) = match self.target.options.is_dry_run {
            true => (Limits::default().key_bytes_max, Limits::default().value_bytes_max),
            false => (KEY_BYTES_MAX / 2 - 2, VALUE_BYTES_MAX),
        };
        chunk.iter().any(|(name, value)| self.key.name.len() + name.len() > key_max || value.len() > value_max)
    }

    /// Atomic, unless the old value is too large to delete in one write set.
    async fn replace(&self, chunk: &[Element]) -> Result<bool, Error> {
        match self.write([self.delete()].into_iter().chain(self.put_with_deadline(chunk)).collect()).await {
            Err(Error::Refused(Refusal::DeleteTooLarge)) => {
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
        let expiry = Some(self.key.expiry()).filter(|expiry| self.of != Type::String && *expiry != Expiry::Never);
        let expire = expiry.map(|expiry| self.on_key(Operation::Expire(expiry, ExpireIf::default())));
        [self.put(chunk)].into_iter().chain(expire).collect()
    }

    fn put(&self, chunk: &[Element]) -> Command {
        self.on_key(match self.of {
            Type::String => Operation::Set {
                value: chunk[0].1.clone(),
                expiry: Some(self.key.expiry()),
                if_exists: (!self.target.options.replaces).then_some(false),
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
        Ok(self.target.options.is_dry_run || self.run(commands).await?.iter().all(is_done))
    }

    async fn run(&self, commands: Vec<Command>) -> Result<Vec<Reply>, Error> {
        Ok(self.target.session.redis(self.key.database, commands).await?.replies)
    }
}

fn names(elements: &[Element]) -> Vec<Bytes> {
    elements.iter().map(|(name, _)| name.clone()).collect()
}

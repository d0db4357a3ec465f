//! Writes a list or a stream, in order.
//!
//! If the cluster has the first elements of the key, the rest are appended. A repeated import therefore completes an
//! interrupted key. Any other existing content makes the import skip the key.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use polyarch_client::redis::{Invocation, Value};
use polyarch_client::{Error, Refusal};
use polyarch_redis::NAME_BYTES_MAX;

use super::elements::Elements;
use super::export::{page_command, parse_page};
use super::stream::{self, Totals};
use super::target::{CHUNK_BYTES, Outcome, Target, element_bytes, is_over_limits, pages};
use super::{Key, chunks};
use crate::error::TransferError;
use crate::json::redis::{Element, Type};
use crate::json::redis_stream::StreamItem;

/// The most that a node adds to the name of an element, and to the value of a stream's item.
const STORED_OVERHEAD_BYTES: usize = 24;
/// After this time, the probe of an interrupted import disappears.
const PROBE_TTL_MS: &str = "10000";

pub(super) async fn import(target: &Target, key: &Key, of: Type, elements: Elements) -> Result<Outcome, TransferError> {
    let mut writer = Writer { target, key, of, is_new: true, has_written: false };
    let mut held = Held::default();
    let mut keeps_other_deadline = false;
    if !target.replaces {
        match &target.run(key, vec![key.command("type", []), key.command("pttl", [])]).await?[..] {
            [Value::Status(name), _] if name == "none" => {}
            [Value::Status(name), ttl] if name == of.as_str() => {
                keeps_other_deadline = target.keeps_other_deadline(key, ttl);
                writer.is_new = false;
                held.read_page(&writer).await?;
            }
            _ => return Ok(Outcome::Skipped),
        }
    }
    if writer.is_new
        && let Some(outcome) = writer.create(&elements).await?
    {
        return Ok(outcome);
    }
    let mut totals = Totals::default();
    let mut outcome = Outcome::Unchanged;
    for page in pages(elements)? {
        let Some(missing) = held.missing(&writer, without_counters(of, page?, &mut totals)).await? else {
            return Ok(Outcome::Skipped);
        };
        outcome = outcome.max(writer.append(&missing).await?);
        if outcome > Outcome::Put {
            return Ok(outcome);
        }
    }
    if held.next(&writer).await?.is_some() {
        return Ok(Outcome::Skipped);
    }
    totals.raise(held.totals.counters);
    if of == Type::Stream && (writer.is_new || totals.counters != held.totals.counters) {
        outcome = outcome.max(writer.append(&[StreamItem::Counters(totals.counters).pack()]).await?);
    }
    Ok(if keeps_other_deadline { outcome.max(Outcome::Skipped) } else { outcome })
}

/// The counters of a stream are written last, because they prevent the addition of its entries.
fn without_counters(of: Type, mut elements: Vec<Element>, totals: &mut Totals) -> Vec<Element> {
    if of == Type::Stream {
        elements.retain(|element| {
            let item = StreamItem::unpack(element);
            totals.add(&item);
            !matches!(item, StreamItem::Counters(_))
        });
    }
    elements
}

/// What the cluster has of the key, read a page at a time.
#[derive(Default)]
struct Held {
    /// The list elements or stream entries that have not been compared.
    values: VecDeque<Bytes>,
    position: Option<Bytes>,
    /// The names of the groups, consumers and pending entries, which follow all values.
    names: BTreeSet<Bytes>,
    groups: BTreeSet<Bytes>,
    totals: Totals,
}

impl Held {
    async fn read_page(&mut self, Writer { target, key, of, .. }: &Writer<'_>) -> Result<(), TransferError> {
        let read = page_command(&key.name, *of, self.position.take());
        let (elements, position) = parse_page(*of, target.run(key, vec![read]).await?)?;
        self.position = position;
        for element in without_counters(*of, elements, &mut self.totals) {
            if element.0.is_empty() {
                self.values.push_back(element.1);
            } else {
                self.groups.extend(group_name(&element));
                self.names.insert(element.0);
            }
        }
        Ok(())
    }

    async fn next(&mut self, writer: &Writer<'_>) -> Result<Option<Bytes>, TransferError> {
        while self.values.is_empty() && self.position.is_some() {
            self.read_page(writer).await?;
        }
        Ok(self.values.pop_front())
    }

    /// The next elements that are missing in the cluster. `None` if the cluster has other elements instead.
    async fn missing(
        &mut self,
        writer: &Writer<'_>,
        elements: Vec<Element>,
    ) -> Result<Option<Vec<Element>>, TransferError> {
        let mut missing = Vec::new();
        for element in elements {
            match self.next(writer).await? {
                Some(value) if value == element.1 => {}
                Some(_) => return Ok(None),
                None if self.names.contains(&element.0) => {}
                None if writer.of == Type::Stream && self.excludes(&element) => return Ok(None),
                None => missing.push(element),
            }
        }
        Ok(Some(missing))
    }

    /// Whether the stream has passed a missing entry, or has a group at another position.
    fn excludes(&self, missing: &Element) -> bool {
        match StreamItem::unpack(missing) {
            StreamItem::Entry { id, .. } => id <= self.totals.counters.last_id,
            StreamItem::Group { name, .. } => self.groups.contains(&name.0),
            _ => false,
        }
    }
}

fn group_name(element: &Element) -> Option<Bytes> {
    match (!element.0.is_empty()).then(|| StreamItem::unpack(element))? {
        StreamItem::Group { name, .. } => Some(name.0),
        _ => None,
    }
}

struct Writer<'a> {
    target: &'a Target,
    key: &'a Key,
    of: Type,
    /// Whether the import creates or replaces the key.
    is_new: bool,
    has_written: bool,
}

impl Writer<'_> {
    /// Writes a small key atomically. For a large one, it returns `None` when the elements can be appended.
    async fn create(&mut self, elements: &Elements) -> Result<Option<Outcome>, Error> {
        let is_small = |all: &&[Element]| chunks(all, CHUNK_BYTES, |one| element_bytes(self.key, one)).count() == 1;
        if let Some(all) = elements.in_memory().filter(is_small) {
            let mut totals = Totals::default();
            let mut all = without_counters(self.of, all.to_vec(), &mut totals);
            all.extend((self.of == Type::Stream).then(|| StreamItem::Counters(totals.counters).pack()));
            match self.write(&all).await {
                Err(error) if is_over_limits(&error) || matches!(error, Error::Refused(Refusal::DeleteTooLarge)) => {}
                outcome => return outcome.map(Some),
            }
        }
        self.probe(&elements.longest()).await
    }

    /// The longest element cannot be written first, so a string of its length tests the node's limit. That string also
    /// replaces an old value of any size.
    async fn probe(&self, longest: &[Element]) -> Result<Option<Outcome>, Error> {
        let Self { target, key, of, .. } = *self;
        let name_bytes = longest.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
        if key.name.len() + name_bytes + STORED_OVERHEAD_BYTES > NAME_BYTES_MAX {
            return Ok(Some(Outcome::TooLarge));
        }
        if target.is_dry_run {
            return Ok(Some(Outcome::Put));
        }
        // Applications would find a string instead of their key, and `GETDEL` could remove a write of theirs.
        if target.merges {
            return Ok(None);
        }
        let value_bytes = longest.iter().map(|(_, value)| value.len()).max().unwrap_or(0).max(name_bytes);
        let string = vec![b' '; value_bytes + if of == Type::Stream { STORED_OVERHEAD_BYTES } else { 0 }];
        let mut arguments = vec![Bytes::from(string), "px".into(), PROBE_TTL_MS.into()];
        arguments.extend((!target.replaces).then(|| Bytes::from("nx")));
        match target.run(key, vec![key.command("set", arguments)]).await {
            Ok(replies) if replies == [Value::OK] => {
                target.run(key, vec![key.command("getdel", [])]).await.map(|_| None)
            }
            Ok(_) => Ok(Some(Outcome::Skipped)),
            Err(error) if is_over_limits(&error) => Ok(Some(Outcome::TooLarge)),
            Err(error) => Err(error),
        }
    }

    /// Halves a chunk until it is within the node's limits, and stops at the first that fails.
    async fn append(&mut self, elements: &[Element]) -> Result<Outcome, Error> {
        let mut parts: Vec<_> = chunks(elements, CHUNK_BYTES, |one| element_bytes(self.key, one)).collect();
        parts.reverse();
        let mut outcome = Outcome::Unchanged;
        while let Some(part) = parts.pop().filter(|_| outcome <= Outcome::Put) {
            match self.write(part).await {
                Err(error) if is_over_limits(&error) && part.len() > 1 => {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second, first]);
                }
                Err(error) if is_over_limits(&error) && !self.is_new => return Ok(Outcome::TooLarge),
                result => outcome = outcome.max(result?),
            }
        }
        Ok(outcome)
    }

    async fn write(&mut self, chunk: &[Element]) -> Result<Outcome, Error> {
        if self.target.is_dry_run {
            return Ok(Outcome::Put);
        }
        // Every chunk has the deadline, or else the next chunk would recreate an expired key without one.
        let replies = if self.is_new {
            self.target.run_with_deadline(self.key, self.commands(chunk)).await?
        } else {
            self.target.run(self.key, self.commands(chunk)).await?
        };
        self.has_written = true;
        let is_list_gone = self.of == Type::List && replies == [Value::Integer(0)];
        if is_list_gone || replies.iter().any(|reply| matches!(reply, Value::Error(_) | Value::Null)) {
            return Ok(Outcome::Skipped);
        }
        // `XCLAIM` returns nothing for a pending entry that is no longer in the stream.
        let has_effect = replies.iter().any(|reply| *reply != Value::Array(Vec::new()));
        Ok(if has_effect { Outcome::Put } else { Outcome::Unchanged })
    }

    fn commands(&self, chunk: &[Element]) -> Vec<Invocation> {
        let is_first = self.is_new && !self.has_written;
        let mut commands = Vec::new();
        if is_first && self.target.replaces {
            commands.push(self.key.command("del", []));
        }
        if self.of == Type::List {
            // If an existing key expires meanwhile, its tail must not return without a deadline.
            let push = if self.is_new { "rpush" } else { "rpushx" };
            commands.push(self.key.command(push, chunk.iter().map(|(_, value)| value.clone())));
        } else {
            if is_first {
                commands.extend(stream::create(self.key));
            }
            commands.extend(chunk.iter().map(|item| stream::command(self.key, StreamItem::unpack(item))));
        }
        commands
    }
}

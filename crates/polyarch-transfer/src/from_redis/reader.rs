//! Reads all keys of a Redis server. It requests the sizes before the values, so that memory is bounded on both sides.

use std::time::Instant;

use bytes::Bytes;
use polyarch_client::redis::DatabaseId;
use redis::{Cmd, ErrorKind, FromRedisValue, RedisResult, Value, cmd, from_redis_value};
use tokio::sync::mpsc::{self, Receiver, Sender};

use super::server::{Address, Server, Survey};
use super::stream_reader::StreamReader;
use crate::database::elements::Elements;
use crate::database::export::elements_of;
use crate::database::{Deadline, Key, VALUE_BYTES_MAX, chunks};
use crate::error::TransferError;
use crate::json::redis::{Element, Type};

/// About how many keys or elements, and how many bytes, one round trip reads.
const PAGE_ITEMS: usize = 1_000;
const PAGE_BYTES: usize = 4 << 20;
/// The assumed size of an element if the server rejects `MEMORY USAGE`.
const ELEMENT_BYTES_GUESS: usize = 16 << 10;

/// The output of the reading thread.
pub(super) enum Message {
    Start(Survey),
    Keys(Vec<SourceKey>),
    End(Result<(), TransferError>),
}

pub(super) struct SourceKey {
    pub(super) key: Key,
    pub(super) content: Content,
}

pub(super) enum Content {
    Elements(Type, Box<Elements>),
    /// Another type, by name.
    Unsupported(String),
    TooLarge,
}

/// Not `spawn_blocking`: after a signal, the runtime would wait for a server that may not respond.
pub(super) fn spawn(address: Address) -> Receiver<Message> {
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        let ended = read_all(&address, &sender).map_err(|error| address.failure(&error));
        // Sending fails if the import has already stopped.
        let _ = send(&sender, Message::End(ended));
    });
    receiver
}

fn read_all(address: &Address, sender: &Sender<Message>) -> RedisResult<()> {
    let (mut server, survey) = address.connect()?;
    send(sender, Message::Start(survey.clone()))?;
    survey
        .databases
        .into_iter()
        .try_for_each(|database| Reader { server: &mut server, database, sender }.read_database())
}

fn send(sender: &Sender<Message>, message: Message) -> RedisResult<()> {
    sender.blocking_send(message).map_err(|_| (ErrorKind::Client, "the import has stopped").into())
}

struct Reader<'a> {
    server: &'a mut Server,
    database: DatabaseId,
    sender: &'a Sender<Message>,
}

/// A key whose type and approximate size are known.
struct Measured {
    name: Bytes,
    of: Type,
    bytes: usize,
    page_elements: usize,
}

impl Reader<'_> {
    fn read_database(&mut self) -> RedisResult<()> {
        self.server.select(self.database)?;
        let mut cursor = 0;
        loop {
            let (next, names) = scan_page(self.server.call(cmd("SCAN").arg(cursor).arg("COUNT").arg(PAGE_ITEMS))?)?;
            let typed = self.read_types(names)?;
            let measured = self.measure(typed)?;
            chunks(&measured, PAGE_BYTES, |key| key.bytes).try_for_each(|keys| self.read_values(keys))?;
            if next == 0 {
                return Ok(());
            }
            cursor = next;
        }
    }

    fn read_types(&mut self, names: Vec<Bytes>) -> RedisResult<Vec<(Bytes, Type)>> {
        let replies = self.server.pipeline(names.iter().map(|name| [on_key("TYPE", name)]))?;
        let mut typed = Vec::new();
        for (name, [reply]) in names.into_iter().zip(replies) {
            let found: String = parse(reply)?;
            match Type::named(&found) {
                Some(of) => typed.push((name, of)),
                None if found == "none" => {}
                None => self.leave_out(name, Content::Unsupported(found))?,
            }
        }
        Ok(typed)
    }

    fn measure(&mut self, keys: Vec<(Bytes, Type)>) -> RedisResult<Vec<Measured>> {
        let length_command = |of| match of {
            Type::String => "STRLEN",
            Type::Hash => "HLEN",
            Type::Set => "SCARD",
            Type::List => "LLEN",
            Type::SortedSet => "ZCARD",
            Type::Stream => "XLEN",
        };
        let commands = keys.iter().map(|(name, of)| [on_key(length_command(*of), name), on_key("MEMORY USAGE", name)]);
        let (replies, mut measured) = (self.server.pipeline(commands)?, Vec::new());
        for ((name, of), [length, memory]) in keys.into_iter().zip(replies) {
            let Some(length) = unless_deleted(length)? else { continue };
            let length: usize = from_redis_value(length)?;
            let bytes = match of {
                Type::String if length > VALUE_BYTES_MAX => {
                    self.leave_out(name, Content::TooLarge)?;
                    continue;
                }
                Type::String => length,
                _ => parse(memory).unwrap_or(length.saturating_mul(ELEMENT_BYTES_GUESS)),
            };
            let page_elements = (PAGE_BYTES.saturating_mul(length) / bytes.max(1)).clamp(1, PAGE_ITEMS);
            measured.push(Measured { name, of, bytes, page_elements });
        }
        Ok(measured)
    }

    fn read_values(&mut self, keys: &[Measured]) -> RedisResult<()> {
        let replies = self.server.pipeline(keys.iter().map(|key| [key.read_command(0), on_key("PTTL", &key.name)]))?;
        let (now, mut batch, mut unfinished) = (Instant::now(), Vec::new(), Vec::new());
        for (measured, [page, ttl_ms]) in keys.iter().zip(replies) {
            // PTTL returns -1 for a key without a deadline, and -2 for an absent key.
            let (Some(page), ttl_ms @ -1..) = (unless_deleted(page)?, parse::<i64>(ttl_ms)?) else { continue };
            let deadline = if ttl_ms >= 0 { Deadline::After { ttl_ms, read: now } } else { Deadline::Never };
            let key = Key { database: self.database, name: measured.name.clone(), deadline };
            let mut elements = Box::default();
            match measured.add_page(0, page, &mut elements)? {
                0 if measured.of != Type::Stream => {
                    batch.push(SourceKey { key, content: Content::Elements(measured.of, elements) });
                }
                cursor => unfinished.push((measured, key, cursor, elements)),
            }
        }
        send(self.sender, Message::Keys(batch))?;
        for (measured, key, cursor, mut elements) in unfinished {
            if self.read_rest(measured, cursor, &mut elements)? {
                let content = Content::Elements(measured.of, elements);
                send(self.sender, Message::Keys(vec![SourceKey { key, content }]))?;
            }
        }
        Ok(())
    }

    /// Returns false if the key was deleted meanwhile, since a part of a collection would pass for all of it.
    fn read_rest(&mut self, key: &Measured, mut cursor: u64, elements: &mut Elements) -> RedisResult<bool> {
        if key.of == Type::Stream {
            let read = StreamReader { server: self.server, key: &key.name, elements }.read(key.page_elements);
            // The commands of streams fail for an absent key.
            if read.is_err() && !self.still_exists(key)? {
                return Ok(false);
            }
            read?;
        }
        while cursor != 0 {
            let Some(page) = unless_deleted(self.server.call(&key.read_command(cursor)))? else { return Ok(false) };
            cursor = key.add_page(cursor, page, elements)?;
        }
        // The scan of an absent key ends like a complete one.
        self.still_exists(key)
    }

    fn still_exists(&mut self, key: &Measured) -> RedisResult<bool> {
        Ok(parse::<String>(self.server.call(&on_key("TYPE", &key.name)))? == key.of.as_str())
    }

    fn leave_out(&self, name: Bytes, content: Content) -> RedisResult<()> {
        let key = Key { database: self.database, name, deadline: Deadline::Never };
        send(self.sender, Message::Keys(vec![SourceKey { key, content }]))
    }
}

impl Measured {
    fn read_command(&self, cursor: u64) -> Cmd {
        let mut scan = match self.of {
            Type::String => return on_key("GET", &self.name),
            Type::Hash => on_key("HSCAN", &self.name),
            Type::Set => on_key("SSCAN", &self.name),
            Type::SortedSet => on_key("ZSCAN", &self.name),
            Type::List => {
                return on_key("LRANGE", &self.name).arg(cursor).arg(cursor + self.page_elements as u64).clone();
            }
            // A stream needs several commands, so this one only checks the type.
            Type::Stream => return on_key("XLEN", &self.name),
        };
        scan.arg(cursor).arg("COUNT").arg(self.page_elements);
        scan
    }

    /// Adds the elements of a reply, and returns the next cursor.
    fn add_page(&self, cursor: u64, reply: Value, elements: &mut Elements) -> RedisResult<u64> {
        let (next, page) = self.elements(cursor, reply)?;
        buffer(elements, page).map(|()| next)
    }

    /// The next cursor and the elements in a reply to [`Measured::read_command`]. The cursor of a list is an index.
    fn elements(&self, cursor: u64, reply: Value) -> RedisResult<(u64, Vec<Element>)> {
        let unnamed = |value: Vec<u8>| (Bytes::new(), Bytes::from(value));
        match self.of {
            Type::String => Ok((0, vec![unnamed(from_redis_value(reply)?)])),
            Type::Stream => Ok((0, Vec::new())),
            Type::List => {
                let values: Vec<Vec<u8>> = from_redis_value(reply)?;
                let next = if values.len() > self.page_elements { cursor + values.len() as u64 } else { 0 };
                Ok((next, values.into_iter().map(unnamed).collect()))
            }
            Type::Hash | Type::Set | Type::SortedSet => {
                let (next, items) = scan_page(reply)?;
                Ok((next, elements_of(self.of, items).ok_or((ErrorKind::Client, "a score is not a number"))?))
            }
        }
    }
}

pub(super) fn buffer(elements: &mut Elements, page: Vec<Element>) -> RedisResult<()> {
    let buffered = elements.extend(page);
    Ok(buffered
        .map_err(|error| (ErrorKind::Client, "cannot buffer a large collection in $TMPDIR", error.to_string()))?)
}

pub(super) fn on_key(words: &str, key: &[u8]) -> Cmd {
    let mut command = Cmd::new();
    words.split(' ').fold(&mut command, Cmd::arg).arg(key);
    command
}

fn parse<T: FromRedisValue>(reply: RedisResult<Value>) -> RedisResult<T> {
    Ok(from_redis_value(reply?)?)
}

fn scan_page(reply: Value) -> RedisResult<(u64, Vec<Bytes>)> {
    let (cursor, items): (u64, Vec<Vec<u8>>) = from_redis_value(reply)?;
    Ok((cursor, items.into_iter().map(Bytes::from).collect()))
}

/// `None` if the key was deleted since its type was read, even if a key of another type has its name now.
fn unless_deleted(reply: RedisResult<Value>) -> RedisResult<Option<Value>> {
    match reply {
        Ok(Value::Nil) => Ok(None),
        Err(error) if error.code() == Some("WRONGTYPE") => Ok(None),
        reply => reply.map(Some),
    }
}

//! Translation of arguments into typed commands, and of their results into replies.
//!
//! Client libraries match on the error texts of Redis, so those are kept.

pub(crate) mod keys;
pub(crate) mod scans;
pub(crate) mod strings;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use polyarch_protocol::redis::DatabaseId;
use polyarch_redis::{Command, CommandError, Expiry, Operation, Reply, Type, parse_integer};

use crate::cursors::Cursors;
use crate::value::{Error, Value};

/// The arguments of a request whose arity was checked. Index 0 is the command's name.
pub(crate) struct Arguments<'a> {
    pub(crate) name: &'static str,
    pub(crate) all: &'a [Bytes],
    pub(crate) cursors: &'a Cursors,
}

/// A command for the node.
pub(crate) struct Translated {
    command: Command,
    shape: Shape,
    is_for_all_databases: bool,
}

/// How a command's result becomes the reply.
#[derive(Debug)]
pub(crate) enum Shape {
    Unchanged,
    Ok,
    /// A time in milliseconds is rounded to seconds.
    Seconds,
    /// A page of a hash has only the fields.
    WithoutValues,
    /// The result is the type of a collection that is scanned with invalid options. Redis checks the key first.
    InvalidScan(Type, Error),
}

/// The unit of a time argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Time {
    Seconds,
    Milliseconds,
    UnixSeconds,
    UnixMilliseconds,
}

impl Arguments<'_> {
    pub(crate) fn at(&self, index: usize) -> Bytes {
        self.all[index].clone()
    }

    pub(crate) fn rest(&self, first: usize) -> Vec<Bytes> {
        self.all[first..].to_vec()
    }

    pub(crate) fn pairs(&self, first: usize) -> Result<Vec<(Bytes, Bytes)>, Error> {
        match self.all[first..].as_chunks() {
            (pairs, []) => Ok(pairs.iter().map(|[key, value]| (key.clone(), value.clone())).collect()),
            _ => Err(Error::arity(self.name)),
        }
    }

    pub(crate) fn integer(&self, index: usize) -> Result<i64, Error> {
        Ok(parse_integer(&self.all[index]).ok_or(CommandError::NotInteger)?)
    }

    /// An option's name in lower case. It is empty if the argument is missing or cannot be a name.
    pub(crate) fn keyword(&self, index: usize) -> String {
        let short = self.all.get(index).filter(|word| word.len() <= 32);
        short.and_then(|word| str::from_utf8(word).ok()).unwrap_or_default().to_ascii_lowercase()
    }

    /// An operation on the first argument.
    pub(crate) fn on_key(&self, operation: Operation) -> Translated {
        Command::Key(self.at(1), operation).into()
    }

    /// A time that is at least `min`, and whose deadline fits in 64 bits.
    fn expiry(&self, index: usize, time: Time, min: i64) -> Result<Expiry, Error> {
        let unit_ms = if matches!(time, Time::Seconds | Time::UnixSeconds) { 1_000 } else { 1 };
        let ms =
            Some(self.integer(index)?).filter(|number| *number >= min).and_then(|number| number.checked_mul(unit_ms));
        let expiry = match time {
            Time::UnixSeconds | Time::UnixMilliseconds => ms.map(Expiry::At),
            _ => ms.filter(|ms| ms.checked_add(unix_time().as_millis() as i64).is_some()).map(Expiry::In),
        };
        expiry.ok_or_else(|| Error::new(format_args!("invalid expire time in '{}' command", self.name)))
    }
}

impl From<Command> for Translated {
    fn from(command: Command) -> Self {
        Self { command, shape: Shape::Unchanged, is_for_all_databases: false }
    }
}

impl Translated {
    pub(crate) fn shaped(self, shape: Shape) -> Self {
        Self { shape, ..self }
    }

    pub(crate) fn in_all_databases(self) -> Self {
        Self { is_for_all_databases: true, ..self }
    }

    /// Appends the command to a request. The reply is made from the result of the last command that was appended.
    pub(crate) fn append_to(self, commands: &mut Vec<(DatabaseId, Command)>, selected: DatabaseId) -> Shape {
        match self.is_for_all_databases {
            true => commands.extend(DatabaseId::all().map(|database| (database, self.command.clone()))),
            false => commands.push((selected, self.command)),
        }
        self.shape
    }
}

impl Shape {
    pub(crate) fn apply(self, reply: Reply, cursors: &Cursors) -> Value {
        let bulks = |items: Vec<Bytes>| items.into_iter().map(Value::Bulk).collect();
        let page = |cursor: u64, items| Value::Array(vec![Value::bulk(cursor), Value::Array(bulks(items))]);
        match (self, reply) {
            (_, Reply::Error(error)) => Value::Error(error.into()),
            (Self::Ok, _) | (_, Reply::Done) => Value::OK,
            (Self::Seconds, Reply::Integer(ms @ 0..)) => Value::Integer(ms.saturating_add(500) / 1_000),
            (Self::InvalidScan(..), Reply::Type(None)) => page(0, Vec::new()),
            (Self::InvalidScan(expected, error), Reply::Type(Some(of))) => {
                Value::Error(if of == expected { error } else { CommandError::WrongType.into() })
            }
            (Self::WithoutValues, Reply::Page { items, next }) => {
                Self::Unchanged.apply(Reply::Page { items: items.into_iter().step_by(2).collect(), next }, cursors)
            }
            (_, Reply::Integer(number)) => Value::Integer(number),
            (_, Reply::Value(value)) => value.into(),
            (_, Reply::Values(values)) => Value::Array(values.into_iter().map(Value::from).collect()),
            (_, Reply::Flags(flags)) => {
                Value::Array(flags.into_iter().map(|flag| Value::Integer(flag.into())).collect())
            }
            (_, Reply::List(items)) => Value::Array(bulks(items)),
            (_, Reply::Set(items)) => Value::Set(bulks(items)),
            (_, Reply::Map(items)) => Value::Map(bulks(items)),
            (_, Reply::Page { items, next }) => page(next.map_or(0, |position| cursors.issue(position)), items),
            (_, Reply::Type(of)) => Value::Status(of.map_or("none", Type::as_str)),
        }
    }
}

pub(crate) fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

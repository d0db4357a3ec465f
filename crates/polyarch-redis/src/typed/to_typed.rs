//! The typed form of an argument list. A property test uses it to check the conversion in the other direction.

use bytes::Bytes;

use crate::commands::expiry::Time;
use crate::commands::keys::check_flush_options;
use crate::commands::listings::{Filter, ScanOptions, TypeFilter};
use crate::commands::strings::{Set, getex_expiry, negated};
use crate::{
    Arguments, Command, CommandError, ErrorReply, ExpireIf, Expiry, Invocation, KeyFilter, Operation, Page, Reply,
    SetOperator, Type, Value,
};

/// How the reply to a typed command becomes that to its argument list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplyShape {
    /// It has the same content.
    Unchanged,
    /// A count becomes `OK`.
    Ok,
    /// A time in milliseconds is rounded to seconds.
    Seconds,
    /// A page of a hash has only the fields.
    WithoutValues,
    /// The reply is the type of a collection that is scanned with invalid options. Redis checks the key first.
    InvalidScan(Type, ErrorReply),
    /// The arguments are invalid, and the typed command does nothing.
    Invalid(ErrorReply),
}

/// The typed command with the same effect at the time `now_ms`. Returns `None` if release 0.3 does not have the command.
pub fn to_typed(invocation: &Invocation, now_ms: u64) -> Option<(Command, ReplyShape)> {
    let args = invocation.arguments();
    let mut shape = match args.name {
        "hmset" => ReplyShape::Ok,
        "ttl" | "expiretime" => ReplyShape::Seconds,
        _ => ReplyShape::Unchanged,
    };
    match command(args, now_ms, &mut shape) {
        Ok(command) => Some((command?, shape)),
        Err(error) => Some((Command::Exists(Vec::new()), ReplyShape::Invalid(error))),
    }
}

fn command(args: Arguments<'_>, now_ms: u64, shape: &mut ReplyShape) -> Result<Option<Command>, ErrorReply> {
    let keys = || args.rest(1).to_vec();
    Ok(Some(match args.name {
        "mget" => Command::GetMany(keys()),
        "mset" => Command::SetMany(args.pairs(1)?.collect()),
        "msetnx" | "setnx" => Command::SetManyIfAbsent(args.pairs(1)?.collect()),
        "del" | "unlink" => Command::Delete(keys()),
        "exists" | "touch" => Command::Exists(keys()),
        "rename" | "renamenx" => Command::Rename { keys: [args.at(1), args.at(2)], if_absent: args.name == "renamenx" },
        "sinter" => Command::Combine(SetOperator::Intersection, keys()),
        "sunion" | "smembers" => Command::Combine(SetOperator::Union, keys()),
        "sdiff" => Command::Combine(SetOperator::Difference, keys()),
        "keys" => Command::Keys(key_filter(args, Filter { pattern: Some(args.at(1)), of: TypeFilter::Any })),
        "dbsize" => Command::Count(key_filter(args, Filter::default())),
        "scan" => {
            let ScanOptions { filter, count, .. } = ScanOptions::parse(args, 2)?;
            Command::Scan(key_filter(args, filter).into(), Page { after: args.context.position.clone(), count })
        }
        "hscan" => Command::Key(args.at(1), scan_elements(args, Type::Hash, shape)),
        "sscan" => Command::Key(args.at(1), scan_elements(args, Type::Set, shape)),
        "flushdb" => check_flush_options(args).map(|()| Command::Flush { after: args.context.position.clone() })?,
        _ => return Ok(operation(args, now_ms)?.map(|operation| Command::Key(args.at(1), operation))),
    }))
}

fn operation(args: Arguments<'_>, now_ms: u64) -> Result<Option<Operation>, ErrorReply> {
    let elements = || args.rest(2).to_vec();
    let set = |Set { value, expiry, if_exists, returns_old }| Operation::Set { value, expiry, if_exists, returns_old };
    let expire = |time: Time| {
        let condition = ExpireIf::parse(args)?;
        time.parse(args, 2, i64::MIN, now_ms).map(|expiry| Operation::Expire(expiry, condition))
    };
    Ok(Some(match args.name {
        "type" => Operation::Type,
        "ttl" | "pttl" => Operation::TimeToLive,
        "expiretime" | "pexpiretime" => Operation::Deadline,
        "expire" => expire(Time::Seconds)?,
        "pexpire" => expire(Time::Milliseconds)?,
        "expireat" => expire(Time::UnixSeconds)?,
        "pexpireat" => expire(Time::UnixMilliseconds)?,
        "persist" => Operation::Expire(Expiry::Never, ExpireIf::default()),
        "get" => Operation::Get,
        "getdel" => Operation::GetAndDelete,
        "getex" => getex_expiry(args, now_ms)?.map_or(Operation::Get, Operation::GetAndExpire),
        "getrange" => Operation::GetRange(args.integer(2)?, args.integer(3)?),
        "strlen" => Operation::Length,
        "set" => set(Set::parse(args, now_ms)?),
        "setex" => set(Set::with_time(args, Time::Seconds, now_ms)?),
        "psetex" => set(Set::with_time(args, Time::Milliseconds, now_ms)?),
        "getset" => set(Set::returning_old(args)),
        "append" => Operation::Append(args.at(2)),
        "incr" => Operation::Increment(1),
        "decr" => Operation::Increment(-1),
        "incrby" => Operation::Increment(args.integer(2)?),
        "decrby" => Operation::Increment(negated(args)?),
        "hget" => Operation::GetField(args.at(2)),
        "hmget" => Operation::GetFields(elements()),
        "hstrlen" => Operation::FieldLength(args.at(2)),
        "hgetall" => Operation::GetHash { fields: true, values: true },
        "hkeys" => Operation::GetHash { fields: true, values: false },
        "hvals" => Operation::GetHash { fields: false, values: true },
        "hset" | "hmset" => Operation::SetFields(args.pairs(2)?.collect()),
        "hsetnx" => Operation::SetFieldIfAbsent(args.at(2), args.at(3)),
        "hincrby" => Operation::IncrementField(args.at(2), args.integer(3)?),
        "hdel" => Operation::RemoveFields(elements()),
        "hexists" => Operation::HasField(args.at(2)),
        "hlen" => Operation::CountFields,
        "sadd" => Operation::AddMembers(elements()),
        "srem" => Operation::RemoveMembers(elements()),
        "sismember" => Operation::HasMember(args.at(2)),
        "smismember" => Operation::HasMembers(elements()),
        "scard" => Operation::CountMembers,
        _ => return Ok(None),
    }))
}

fn scan_elements(args: Arguments<'_>, of: Type, shape: &mut ReplyShape) -> Operation {
    match ScanOptions::parse(args, 3) {
        Ok(ScanOptions { filter, count, omits_values }) => {
            if omits_values {
                *shape = ReplyShape::WithoutValues;
            }
            let scan = if of == Type::Hash { Operation::ScanFields } else { Operation::ScanMembers };
            scan(filter.pattern, Page { after: args.context.position.clone(), count })
        }
        Err(error) => {
            *shape = ReplyShape::InvalidScan(of, error);
            Operation::Type
        }
    }
}

fn key_filter(args: Arguments<'_>, Filter { pattern, of }: Filter) -> KeyFilter {
    let prefixes = args.context.prefixes.clone();
    match of {
        TypeFilter::Any => KeyFilter { pattern, of: None, prefixes },
        TypeFilter::Only(of) if let Some(of) = Type::named(of.name()) => KeyFilter { pattern, of: Some(of), prefixes },
        // No key has the type, and none has one of no prefixes.
        _ => KeyFilter { pattern, of: None, prefixes: Some(Vec::new()) },
    }
}

impl ReplyShape {
    /// The reply to the argument list.
    pub fn apply(&self, reply: Reply) -> Value {
        let bulks = |items: Vec<Bytes>| items.into_iter().map(Value::Bulk).collect();
        match (self, reply) {
            (Self::Invalid(error), _) => Value::Error(error.clone()),
            (_, Reply::Error(error)) => Value::Error(error.into()),
            (Self::Ok, _) | (_, Reply::Done) => Value::OK,
            (Self::Seconds, Reply::Integer(ms @ 0..)) => Value::Integer(Time::Seconds.round(ms)),
            (Self::InvalidScan(..), Reply::Type(None)) => Value::Page { items: Vec::new(), next: None },
            (Self::InvalidScan(expected, error), Reply::Type(Some(of))) => {
                Value::Error(if of == *expected { error.clone() } else { CommandError::WrongType.into() })
            }
            (Self::WithoutValues, Reply::Page { items, next }) => {
                Value::Page { items: items.into_iter().step_by(2).collect(), next }
            }
            (_, Reply::Integer(number)) => Value::Integer(number),
            (_, Reply::Value(value)) => value.into(),
            (_, Reply::Values(values)) => Value::Array(values.into_iter().map(Value::from).collect()),
            (_, Reply::Flags(flags)) => Value::Array(flags.into_iter().map(Value::count).collect()),
            (_, Reply::List(items)) => Value::Array(bulks(items)),
            (_, Reply::Set(items)) => Value::Set(bulks(items)),
            (_, Reply::Map(items)) => Value::Map(bulks(items)),
            (_, Reply::Page { items, next }) => Value::Page { items, next },
            (_, Reply::Type(of)) => Value::status(of.map_or("none", Type::as_str)),
        }
    }
}

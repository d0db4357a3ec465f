//! Commands on strings and counters.

use bytes::Bytes;
use polyarch_crdt::expiry::NEVER;

use crate::Flag::{self, Conditional, Read, ReturnsEach, ReturnsOne, Write};
use crate::commands::expiry::Time;
use crate::commands::keys::count_existing;
use crate::database::{Database, Outcome};
use crate::spec::{ALL, ONE, PAIRS, spec};
use crate::{Arguments, CommandError, ErrorReply, Expiry, KeyType, Spec, Value};

pub(super) const COMMANDS: &[Spec] = &[
    spec("append", 3, &[Write], ONE, append),
    spec("decr", 2, &[Write], ONE, |db, args| increment(db, args, -1)),
    spec("decrby", 3, &[Write], ONE, |db, args| increment(db, args, negated(args)?)),
    spec("get", 2, &[Read, ReturnsOne], ONE, |db, args| get(db, args, None)),
    spec("getdel", 2, &[Write, Conditional, ReturnsOne], ONE, get_and_delete),
    spec("getex", -2, &[Write, ReturnsOne], ONE, get_and_expire).with_flags(getex_flags),
    spec("getrange", 4, &[Read, ReturnsOne], ONE, get_range),
    spec("getset", 3, &[Write, ReturnsOne], ONE, |db, args| set(db, args, Set::returning_old(args))),
    spec("incr", 2, &[Write], ONE, |db, args| increment(db, args, 1)),
    spec("incrby", 3, &[Write], ONE, |db, args| increment(db, args, args.integer(2)?)),
    spec("mget", -2, &[Read, ReturnsEach], ALL, get_many),
    spec("mset", -3, &[Write], PAIRS, set_many),
    spec("msetnx", -3, &[Write, Conditional], PAIRS, set_many_if_absent),
    spec("psetex", 4, &[Write], ONE, |db, args| set(db, args, Set::with_time(args, Time::Milliseconds, db.now_ms())?)),
    spec("set", -3, &[Write], ONE, |db, args| set(db, args, Set::parse(args, db.now_ms())?)).with_flags(set_flags),
    spec("setex", 4, &[Write], ONE, |db, args| set(db, args, Set::with_time(args, Time::Seconds, db.now_ms())?)),
    spec("setnx", 3, &[Write, Conditional], ONE, set_many_if_absent),
    spec("setrange", 4, &[Write], ONE, set_range),
    spec("strlen", 2, &[Read], ONE, length),
    spec("substr", 4, &[Read, ReturnsOne], ONE, get_range),
];

/// The longest string of Redis. The limit for values is lower, and rejects the whole request.
const STRING_BYTES_MAX: usize = 512 << 20;

/// The options of `SET` and `GETEX`. An option can be repeated, but not contradicted.
#[derive(Default)]
struct Options {
    if_exists: Option<bool>,
    returns_old: bool,
    /// With the index of the number.
    time: Option<(Time, usize)>,
    /// `KEEPTTL` or `PERSIST`.
    has_ttl_flag: bool,
}

impl Options {
    fn parse(args: Arguments<'_>, first: usize, ttl_flag: &str) -> Result<Self, ErrorReply> {
        let mut options = Self::default();
        let mut indices = first..args.all.len();
        while let Some(index) = indices.next() {
            match args.keyword(index).as_str() {
                "nx" if options.if_exists != Some(true) => options.if_exists = Some(false),
                "xx" if options.if_exists != Some(false) => options.if_exists = Some(true),
                "get" => options.returns_old = true,
                word if word == ttl_flag && options.time.is_none() => options.has_ttl_flag = true,
                word => {
                    let is_allowed =
                        |time: &Time| !options.has_ttl_flag && options.time.is_none_or(|(held, _)| held == *time);
                    options.time =
                        Some(time_named(word).filter(is_allowed).zip(indices.next()).ok_or(ErrorReply::SYNTAX)?);
                }
            }
        }
        Ok(options)
    }

    fn expiry(&self, args: Arguments<'_>, now_ms: u64) -> Result<Option<Expiry>, ErrorReply> {
        self.time.map(|(time, index)| time.parse(args, index, 1, now_ms)).transpose()
    }
}

fn time_named(option: &str) -> Option<Time> {
    match option {
        "ex" => Some(Time::Seconds),
        "px" => Some(Time::Milliseconds),
        "exat" => Some(Time::UnixSeconds),
        "pxat" => Some(Time::UnixMilliseconds),
        _ => None,
    }
}

/// The arguments of `SET` or one of its variants.
pub(crate) struct Set {
    pub(crate) value: Bytes,
    /// `None` keeps the key's deadline.
    pub(crate) expiry: Option<Expiry>,
    pub(crate) if_exists: Option<bool>,
    pub(crate) returns_old: bool,
}

impl Set {
    pub(crate) fn parse(args: Arguments<'_>, now_ms: u64) -> Result<Self, ErrorReply> {
        let options @ Options { if_exists, returns_old, .. } = Options::parse(args, 3, "keepttl")?;
        let expiry = options.expiry(args, now_ms)?.or((!options.has_ttl_flag).then_some(Expiry::Never));
        Ok(Self { value: args.at(2), expiry, if_exists, returns_old })
    }

    pub(crate) fn with_time(args: Arguments<'_>, time: Time, now_ms: u64) -> Result<Self, ErrorReply> {
        let expiry = Some(time.parse(args, 2, 1, now_ms)?);
        Ok(Self { value: args.at(3), expiry, if_exists: None, returns_old: false })
    }

    pub(crate) fn returning_old(args: Arguments<'_>) -> Self {
        Self { value: args.at(2), expiry: Some(Expiry::Never), if_exists: None, returns_old: true }
    }
}

fn set_flags(args: Arguments<'_>) -> &'static [Flag] {
    let is_conditional = args.has_option(3, "nx") || args.has_option(3, "xx");
    match (is_conditional, args.has_option(3, "get")) {
        (false, false) => &[Write],
        (false, true) => &[Write, ReturnsOne],
        (true, false) => &[Write, Conditional],
        (true, true) => &[Write, Conditional, ReturnsOne],
    }
}

fn set(db: &mut Database<'_>, args: Arguments<'_>, set: Set) -> Outcome<Value> {
    let Set { value, expiry, if_exists, returns_old } = set;
    let head = if returns_old { db.head_of(args.key(), KeyType::String)? } else { db.head(args.key())? };
    let old = if returns_old { db.reserved_option(head.string())? } else { None };
    if if_exists.is_some_and(|exists| exists != head.of.is_some()) {
        return Ok(old.into());
    }
    let deadline_ms = expiry.map_or(head.continued_deadline_ms(), |expiry| expiry.deadline_ms(db.now_ms()));
    if if_exists == Some(false) {
        db.put_string_if_absent(head, value, deadline_ms)?;
    } else {
        db.put_string(head, value, deadline_ms)?;
    }
    Ok(if returns_old { old.into() } else { Value::OK })
}

fn set_many(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    for (key, value) in args.pairs(1)? {
        let head = db.head(&key)?;
        db.put_string(head, value, NEVER)?;
    }
    Ok(Value::OK)
}

fn set_many_if_absent(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    match count_existing(db, args.pairs(1)?.map(|(key, _)| key))? {
        0 => set_many(db, args).map(|_| Value::Integer(1)),
        _ => Ok(Value::Integer(0)),
    }
}

fn get(db: &mut Database<'_>, args: Arguments<'_>, expiry: Option<Expiry>) -> Outcome<Value> {
    let head = db.head_of(args.key(), KeyType::String)?;
    let value = db.reserved_option(head.string())?;
    if let Some(expiry) = expiry {
        db.change_deadline(head, expiry.deadline_ms(db.now_ms()))?;
    }
    Ok(value.into())
}

/// Without an option, `GETEX` is `GET`.
fn getex_flags(args: Arguments<'_>) -> &'static [Flag] {
    if args.all.len() == 2 { &[Read, ReturnsOne] } else { &[Write, ReturnsOne] }
}

pub(crate) fn getex_expiry(args: Arguments<'_>, now_ms: u64) -> Result<Option<Expiry>, ErrorReply> {
    let options @ Options { if_exists: None, returns_old: false, .. } = Options::parse(args, 2, "persist")? else {
        return Err(ErrorReply::SYNTAX);
    };
    Ok(options.expiry(args, now_ms)?.or(options.has_ttl_flag.then_some(Expiry::Never)))
}

fn get_and_expire(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    get(db, args, getex_expiry(args, db.now_ms())?)
}

fn get_and_delete(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let head = db.head_of(args.key(), KeyType::String)?;
    let value = db.reserved_option(head.string())?;
    db.delete(head)?;
    Ok(value.into())
}

fn get_many(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let mut values = Vec::new();
    for key in args.rest(1) {
        let value = db.head(key)?.string();
        values.push(db.reserved_option(value)?.into());
    }
    Ok(Value::Array(values))
}

fn get_range(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let first = args.integer(2)?;
    let last = args.integer(3)?;
    let value = db.head_of(args.key(), KeyType::String)?.string().unwrap_or_default();
    let len = value.len() as i64;
    let index = |at: i64| if at < 0 { (len + at).max(0) } else { at };
    let start = index(first);
    let end = index(last).min(len - 1);
    let is_empty = start > end || (first < 0 && first > last);
    let range = if is_empty { &[][..] } else { &value[start as usize..=end as usize] };
    Ok(Value::Bulk(db.reserved(Bytes::copy_from_slice(range))?))
}

fn length(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    Ok(Value::count(db.head_of(args.key(), KeyType::String)?.string().unwrap_or_default().len()))
}

fn append(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let head = db.head_of(args.key(), KeyType::String)?;
    let value = db.reserved([head.string().unwrap_or_default(), args.at(2)].concat().into())?;
    let len = value.len();
    let deadline_ms = head.continued_deadline_ms();
    db.put_string(head, value, deadline_ms)?;
    Ok(Value::count(len))
}

fn set_range(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let offset = usize::try_from(args.integer(2)?).map_err(|_| ErrorReply::fixed("ERR offset is out of range"))?;
    let patch = &args.all[3];
    let head = db.head_of(args.key(), KeyType::String)?;
    let old = head.string().unwrap_or_default();
    if patch.is_empty() {
        return Ok(Value::count(old.len()));
    }
    let end = offset.saturating_add(patch.len());
    if end > STRING_BYTES_MAX {
        return Err(ErrorReply::fixed("ERR string exceeds maximum allowed size (proto-max-bulk-len)").into());
    }
    let len = end.max(old.len());
    db.check_string(len)?;
    db.reserve(len)?;
    let mut value = old.to_vec();
    value.resize(len, 0);
    value[offset..end].copy_from_slice(patch);
    let deadline_ms = head.continued_deadline_ms();
    db.put_string(head, value.into(), deadline_ms)?;
    Ok(Value::count(len))
}

/// The amount that `DECRBY` adds.
pub(crate) fn negated(args: Arguments<'_>) -> Result<i64, ErrorReply> {
    args.integer(2)?.checked_neg().ok_or(ErrorReply::fixed("ERR decrement would overflow"))
}

fn increment(db: &mut Database<'_>, args: Arguments<'_>, amount: i64) -> Outcome<Value> {
    let mut head = db.head_of(args.key(), KeyType::String)?;
    if head.of.is_none() {
        db.clear(&mut head)?;
    }
    let sum = head.draft.increment(amount, CommandError::NotInteger)?;
    head.keep_deadline();
    db.store_head(head);
    Ok(Value::Integer(sum))
}

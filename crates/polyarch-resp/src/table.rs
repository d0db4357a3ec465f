//! The table of all commands.

use bytes::Bytes;
use polyarch_redis::{Command, ExpireIf, Expiry, KeyFilter, Operation as Op, SetOperator, Type};

use crate::session::server::{self, Client};
use crate::translate::{Arguments, Shape, Time, Translated, keys, scans, strings};
use crate::value::{Error, Value, echoed};

pub(crate) struct Spec {
    pub(crate) name: &'static str,
    /// The number of arguments including the name, or the negative minimum.
    pub(crate) arity: i64,
    pub(crate) handler: Handler,
}

#[derive(Clone, Copy)]
pub(crate) enum Handler {
    Read(KeyPositions, Translate),
    Write(KeyPositions, Translate),
    /// The gateway replies by itself.
    Local(fn(&mut Client, &Arguments<'_>) -> Result<Value, Error>),
    /// The command runs when all earlier ones of its connection have replies, unless it is part of a transaction.
    Control(Control),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Control {
    Auth,
    Hello,
    Quit,
    Reset,
    Multi,
    Exec,
    Discard,
    Watch,
    Unwatch,
    Wait,
    Token,
    After,
    Explain,
}

type Translate = fn(&Arguments<'_>) -> Result<Translated, Error>;

/// The first key, the last key and the step, as `COMMAND` reports them.
pub(crate) type KeyPositions = [i64; 3];

pub(crate) const NONE: KeyPositions = [0, 0, 0];
const ONE: KeyPositions = [1, 1, 1];
const TWO: KeyPositions = [1, 2, 1];
const ALL: KeyPositions = [1, -1, 1];
const PAIRS: KeyPositions = [1, -1, 2];

/// Sorted by name.
pub(crate) static COMMANDS: &[Spec] = {
    use self::Control::*;
    use Handler::{Control, Local, Read, Write};
    &[
        spec("append", 3, write(|a| Ok(a.on_key(Op::Append(a.at(2)))))),
        spec("auth", -2, Control(Auth)),
        spec("client", -2, Local(server::client)),
        spec("command", -1, Local(server::command)),
        spec("config", -2, Local(server::config)),
        spec("dbsize", 1, Read(NONE, |_| Ok(Command::Count(KeyFilter::default()).into()))),
        spec("decr", 2, write(|a| Ok(a.on_key(Op::Increment(-1))))),
        spec("decrby", 3, write(strings::decrement)),
        spec("del", -2, Write(ALL, |a| Ok(Command::Delete(a.rest(1)).into()))),
        spec("discard", 1, Control(Discard)),
        spec("echo", 2, Local(|_, a| Ok(Value::Bulk(a.at(1))))),
        spec("exec", 1, Control(Exec)),
        spec("exists", -2, Read(ALL, |a| Ok(Command::Exists(a.rest(1)).into()))),
        spec("expire", -3, write(|a| keys::expire(a, Time::Seconds))),
        spec("expireat", -3, write(|a| keys::expire(a, Time::UnixSeconds))),
        spec("expiretime", 2, read(|a| Ok(a.on_key(Op::Deadline).shaped(Shape::Seconds)))),
        spec("flushall", -1, Write(NONE, |a| Ok(keys::flush(a)?.in_all_databases()))),
        spec("flushdb", -1, Write(NONE, keys::flush)),
        spec("get", 2, read(|a| Ok(a.on_key(Op::Get)))),
        spec("getdel", 2, write(|a| Ok(a.on_key(Op::GetAndDelete)))),
        spec("getex", -2, write(strings::get_and_expire)),
        spec("getrange", 4, read(|a| Ok(a.on_key(Op::GetRange(a.integer(2)?, a.integer(3)?))))),
        spec("getset", 3, write(strings::get_and_set)),
        spec("hdel", -3, write(|a| Ok(a.on_key(Op::RemoveFields(a.rest(2)))))),
        spec("hello", -1, Control(Hello)),
        spec("hexists", 3, read(|a| Ok(a.on_key(Op::HasField(a.at(2)))))),
        spec("hget", 3, read(|a| Ok(a.on_key(Op::GetField(a.at(2)))))),
        spec("hgetall", 2, read(|a| Ok(a.on_key(Op::GetHash { fields: true, values: true })))),
        spec("hincrby", 4, write(|a| Ok(a.on_key(Op::IncrementField(a.at(2), a.integer(3)?))))),
        spec("hkeys", 2, read(|a| Ok(a.on_key(Op::GetHash { fields: true, values: false })))),
        spec("hlen", 2, read(|a| Ok(a.on_key(Op::CountFields)))),
        spec("hmget", -3, read(|a| Ok(a.on_key(Op::GetFields(a.rest(2)))))),
        spec("hmset", -4, write(|a| Ok(a.on_key(Op::SetFields(a.pairs(2)?)).shaped(Shape::Ok)))),
        spec("hscan", -3, read(|a| scans::elements(a, Type::Hash))),
        spec("hset", -4, write(|a| Ok(a.on_key(Op::SetFields(a.pairs(2)?))))),
        spec("hsetnx", 4, write(|a| Ok(a.on_key(Op::SetFieldIfAbsent(a.at(2), a.at(3)))))),
        spec("hstrlen", 3, read(|a| Ok(a.on_key(Op::FieldLength(a.at(2)))))),
        spec("hvals", 2, read(|a| Ok(a.on_key(Op::GetHash { fields: false, values: true })))),
        spec("incr", 2, write(|a| Ok(a.on_key(Op::Increment(1))))),
        spec("incrby", 3, write(|a| Ok(a.on_key(Op::Increment(a.integer(2)?))))),
        spec("info", -1, Local(server::info)),
        spec("keys", 2, Read(NONE, scans::all_keys)),
        spec("mget", -2, Read(ALL, |a| Ok(Command::GetMany(a.rest(1)).into()))),
        spec("mset", -3, Write(PAIRS, |a| Ok(Command::SetMany(a.pairs(1)?).into()))),
        spec("msetnx", -3, Write(PAIRS, |a| Ok(Command::SetManyIfAbsent(a.pairs(1)?).into()))),
        spec("multi", 1, Control(Multi)),
        spec("persist", 2, write(|a| Ok(a.on_key(Op::Expire(Expiry::Never, ExpireIf::default()))))),
        spec("pexpire", -3, write(|a| keys::expire(a, Time::Milliseconds))),
        spec("pexpireat", -3, write(|a| keys::expire(a, Time::UnixMilliseconds))),
        spec("pexpiretime", 2, read(|a| Ok(a.on_key(Op::Deadline)))),
        spec("ping", -1, Local(server::ping)),
        spec("polyarch.after", 3, Control(After)),
        spec("polyarch.explain", 2, Control(Explain)),
        spec("polyarch.token", 1, Control(Token)),
        spec("psetex", 4, write(|a| strings::set_with_time(a, Time::Milliseconds))),
        spec("pttl", 2, read(|a| Ok(a.on_key(Op::TimeToLive)))),
        spec("quit", -1, Control(Quit)),
        spec("rename", 3, Write(TWO, |a| Ok(Command::Rename { keys: [a.at(1), a.at(2)], if_absent: false }.into()))),
        spec("renamenx", 3, Write(TWO, |a| Ok(Command::Rename { keys: [a.at(1), a.at(2)], if_absent: true }.into()))),
        spec("reset", 1, Control(Reset)),
        spec("role", 1, Local(server::role)),
        spec("sadd", -3, write(|a| Ok(a.on_key(Op::AddMembers(a.rest(2)))))),
        spec("scan", -2, Read(NONE, scans::keys)),
        spec("scard", 2, read(|a| Ok(a.on_key(Op::CountMembers)))),
        spec("sdiff", -2, Read(ALL, |a| Ok(Command::Combine(SetOperator::Difference, a.rest(1)).into()))),
        spec("select", 2, Local(server::select)),
        spec("set", -3, write(strings::set)),
        spec("setex", 4, write(|a| strings::set_with_time(a, Time::Seconds))),
        spec("setnx", 3, write(|a| Ok(Command::SetManyIfAbsent(a.pairs(1)?).into()))),
        spec("sinter", -2, Read(ALL, |a| Ok(Command::Combine(SetOperator::Intersection, a.rest(1)).into()))),
        spec("sismember", 3, read(|a| Ok(a.on_key(Op::HasMember(a.at(2)))))),
        spec("smembers", 2, read(|a| Ok(Command::Combine(SetOperator::Union, a.rest(1)).into()))),
        spec("smismember", -3, read(|a| Ok(a.on_key(Op::HasMembers(a.rest(2)))))),
        spec("srem", -3, write(|a| Ok(a.on_key(Op::RemoveMembers(a.rest(2)))))),
        spec("sscan", -3, read(|a| scans::elements(a, Type::Set))),
        spec("strlen", 2, read(|a| Ok(a.on_key(Op::Length)))),
        spec("sunion", -2, Read(ALL, |a| Ok(Command::Combine(SetOperator::Union, a.rest(1)).into()))),
        spec("time", 1, Local(server::time)),
        spec("touch", -2, Read(ALL, |a| Ok(Command::Exists(a.rest(1)).into()))),
        spec("ttl", 2, read(|a| Ok(a.on_key(Op::TimeToLive).shaped(Shape::Seconds)))),
        spec("type", 2, read(|a| Ok(a.on_key(Op::Type)))),
        spec("unlink", -2, Write(ALL, |a| Ok(Command::Delete(a.rest(1)).into()))),
        spec("unwatch", 1, Control(Unwatch)),
        spec("wait", 3, Control(Wait)),
        spec("waitaof", 4, Control(Wait)),
        spec("watch", -2, Control(Watch)),
    ]
};

impl Spec {
    pub(crate) fn named(name: &[u8]) -> Option<&'static Self> {
        let at = COMMANDS.binary_search_by(|spec| spec.name.bytes().cmp(name.iter().map(u8::to_ascii_lowercase)));
        at.ok().map(|at| &COMMANDS[at])
    }

    /// The command of a request, if the request has a valid number of arguments.
    pub(crate) fn of(request: &[Bytes]) -> Result<&'static Self, Error> {
        let unknown = || {
            Error::new(format_args!(
                "unknown command '{}'. COMMAND LIST shows what Polyarch supports",
                echoed(&request[0])
            ))
        };
        let (spec, len) = (Self::named(&request[0]).ok_or_else(unknown)?, request.len() as i64);
        if len == spec.arity || (spec.arity < 0 && len >= -spec.arity) {
            Ok(spec)
        } else {
            Err(Error::arity(spec.name))
        }
    }
}

const fn spec(name: &'static str, arity: i64, handler: Handler) -> Spec {
    Spec { name, arity, handler }
}

const fn read(translate: Translate) -> Handler {
    Handler::Read(ONE, translate)
}

const fn write(translate: Translate) -> Handler {
    Handler::Write(ONE, translate)
}

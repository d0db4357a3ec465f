//! Runs typed commands on the table.
//!
//! Arities are not checked, because a typed command can have an empty list.

use bytes::Bytes;

use crate::Flag::{Range, Read};
use crate::commands::listings::{ScanOptions, check_options, count_keys, list_keys};
use crate::spec::spec;
use crate::{
    Command, CommandError, ExpireIf, Expiry, Invocation, KeyFilter, KeySpec, Operation, Page, Reply, SetOperator,
    Source, Spec, Transaction, Type, Value, command_named,
};

/// A longer lifetime could overflow when the time is added. It ends at the latest deadline instead.
const LIFETIME_MS_MAX: i64 = i64::MAX - (1 << 48);

/// `KEYS` and `DBSIZE` with the options of `SCAN`, which only their typed forms have.
static LIST_KEYS: Spec = spec("scan", -1, &[Read, Range], KeySpec::Readable, |db, args| {
    list_keys(db, args, &ScanOptions::parse(args, 1)?.filter)
})
.with_limits(|args| check_options(args, 1));
static COUNT_KEYS: Spec = spec("scan", -1, &[Read, Range], KeySpec::Readable, |db, args| {
    count_keys(db, args, &ScanOptions::parse(args, 1)?.filter)
})
.with_limits(|args| check_options(args, 1));

const LIST_KEYS_NAME: &str = "list keys";
const COUNT_KEYS_NAME: &str = "count keys";

/// The row of an argument list that only a typed command has.
pub(crate) fn filtered_listing(name: &[u8]) -> Option<&'static Spec> {
    let rows = [(LIST_KEYS_NAME, &LIST_KEYS), (COUNT_KEYS_NAME, &COUNT_KEYS)];
    rows.into_iter().find(|(known, _)| known.as_bytes() == name).map(|(_, spec)| spec)
}

impl Transaction {
    /// Runs a typed command.
    ///
    /// # Errors
    /// If the source fails. The transaction must then be discarded.
    pub fn run_typed<S: Source>(&mut self, source: S, command: &Command) -> Result<Reply, S::Error> {
        self.run(source, &mut command.to_invocation()).map(|value| command.typed_reply(value))
    }
}

impl Command {
    /// The argument list with the same effect.
    pub fn to_invocation(&self) -> Invocation {
        let mut invocation = match self {
            Self::Key(key, operation) => {
                let (name, rest) = operation.to_arguments();
                invoke(name, [key.clone()].into_iter().chain(rest))
            }
            Self::GetMany(keys) => invoke("mget", keys.clone()),
            Self::SetMany(pairs) => invoke("mset", flat(pairs)),
            Self::SetManyIfAbsent(pairs) => invoke("msetnx", flat(pairs)),
            Self::Delete(keys) => invoke("del", keys.clone()),
            Self::Exists(keys) => invoke("exists", keys.clone()),
            Self::Rename { keys, if_absent } => invoke(if *if_absent { "renamenx" } else { "rename" }, keys.clone()),
            Self::Combine(SetOperator::Intersection, keys) => invoke("sinter", keys.clone()),
            Self::Combine(SetOperator::Union, keys) => invoke("sunion", keys.clone()),
            Self::Combine(SetOperator::Difference, keys) => invoke("sdiff", keys.clone()),
            Self::Keys(KeyFilter { pattern, of: None, .. }) => invoke("keys", [pattern.clone().unwrap_or("*".into())]),
            Self::Count(KeyFilter { pattern: None, of: None, .. }) => invoke("dbsize", []),
            Self::Keys(filter) => invoke(LIST_KEYS_NAME, filter_options(filter)),
            Self::Count(filter) => invoke(COUNT_KEYS_NAME, filter_options(filter)),
            Self::Scan(filter, page) => invoke("scan", [page_options(None, page), filter_options(filter)].concat()),
            Self::Flush { .. } => invoke("flushdb", []),
        };
        if let Self::Scan(_, Page { after, .. })
        | Self::Key(
            _,
            Operation::ScanFields(_, Page { after, .. }) | Operation::ScanMembers(_, Page { after, .. }),
        )
        | Self::Flush { after } = self
        {
            invocation.context.position = after.clone();
        }
        invocation.context.prefixes = match self {
            Self::Keys(filter) | Self::Count(filter) => filter.prefixes.clone(),
            Self::Scan(filter, _) => filter.prefixes.clone(),
            _ => None,
        };
        invocation
    }

    /// The reply if the command's list is empty. Its argument list would be too short to be sent.
    pub fn reply_without_items(&self) -> Option<Reply> {
        use Operation::{AddMembers, GetFields, HasMembers, RemoveFields, RemoveMembers, SetFields};
        let (is_empty, reply) = match self {
            Self::GetMany(items) | Self::Key(_, GetFields(items)) => (items.is_empty(), Reply::Values(Vec::new())),
            Self::Key(_, HasMembers(items)) => (items.is_empty(), Reply::Flags(Vec::new())),
            Self::Combine(_, keys) => (keys.is_empty(), Reply::Set(Vec::new())),
            Self::SetMany(pairs) => (pairs.is_empty(), Reply::Done),
            Self::SetManyIfAbsent(pairs) => (pairs.is_empty(), Reply::Integer(1)),
            Self::Key(_, SetFields(pairs)) => (pairs.is_empty(), Reply::Integer(0)),
            Self::Delete(items)
            | Self::Exists(items)
            | Self::Key(_, RemoveFields(items) | AddMembers(items) | RemoveMembers(items)) => {
                (items.is_empty(), Reply::Integer(0))
            }
            _ => return None,
        };
        is_empty.then_some(reply)
    }

    /// The typed replies to commands, from the values of those that have no [reply without items](Self::reply_without_items).
    pub fn typed_replies(commands: &[Self], values: Vec<Value>) -> Vec<Reply> {
        let mut values = values.into_iter();
        let reply =
            |command: &Self| command.reply_without_items().or_else(|| Some(command.typed_reply(values.next()?)));
        commands.iter().map_while(reply).collect()
    }

    /// The typed form of the reply to this command's argument list. What has no typed form is a wrong type.
    pub fn typed_reply(&self, value: Value) -> Reply {
        use CommandError::{FieldNotInteger, NoSuchKey, NotInteger, Overflow, WrongType};
        let bytes = |value| if let Value::Bulk(bytes) = value { Some(bytes) } else { None };
        let list = |items: Vec<Value>| items.into_iter().filter_map(bytes).collect();
        match (self, value) {
            (Self::Key(_, Operation::Type), Value::Status(name)) if name == "none" => Reply::Type(None),
            (Self::Key(_, Operation::Type), Value::Status(name)) => {
                Type::named(&name).map_or(Reply::Error(WrongType), |of| Reply::Type(Some(of)))
            }
            (Self::GetMany(_) | Self::Key(_, Operation::GetFields(_)), Value::Array(items)) => {
                Reply::Values(items.into_iter().map(bytes).collect())
            }
            (Self::Key(_, Operation::HasMembers(_)), Value::Array(items)) => {
                Reply::Flags(items.iter().map(|item| *item == Value::Integer(1)).collect())
            }
            (Self::Key(_, Operation::GetHash { fields: false, values: false }), Value::Array(_)) => {
                Reply::List(Vec::new())
            }
            (_, Value::Status(_)) => Reply::Done,
            (_, Value::Integer(number)) => Reply::Integer(number),
            (_, value @ (Value::Bulk(_) | Value::Null)) => Reply::Value(bytes(value)),
            (_, Value::Array(items)) => Reply::List(list(items)),
            (_, Value::Set(items)) => Reply::Set(list(items)),
            (_, Value::Map(items)) => Reply::Map(list(items)),
            (_, Value::Page { items, next }) => Reply::Page { items, next },
            (_, other) => {
                let mut errors = [NotInteger, FieldNotInteger, Overflow, NoSuchKey].into_iter();
                Reply::Error(errors.find(|error| other == Value::Error((*error).into())).unwrap_or(WrongType))
            }
        }
    }
}

impl Type {
    pub(super) fn named(name: &str) -> Option<Self> {
        [Self::String, Self::Hash, Self::Set].into_iter().find(|of| of.as_str() == name)
    }
}

impl Operation {
    /// The command's name, and its arguments after the key.
    fn to_arguments(&self) -> (&'static str, Vec<Bytes>) {
        match self {
            Self::Type => ("type", vec![]),
            Self::TimeToLive => ("pttl", vec![]),
            Self::Deadline => ("pexpiretime", vec![]),
            Self::Expire(expiry, condition) => expire(*expiry, *condition),
            Self::Get => ("get", vec![]),
            Self::GetAndDelete => ("getdel", vec![]),
            Self::GetAndExpire(Expiry::Never) => ("getex", vec!["persist".into()]),
            Self::GetAndExpire(expiry) => ("getex", time_option(*expiry)),
            Self::GetRange(first, last) => ("getrange", vec![number(*first), number(*last)]),
            Self::Length => ("strlen", vec![]),
            Self::Set { value, expiry, if_exists, returns_old } => {
                let mut arguments = vec![value.clone()];
                arguments.extend(expiry.map_or_else(|| vec!["keepttl".into()], time_option));
                arguments.extend(either(*if_exists, "xx", "nx"));
                arguments.extend(returns_old.then(|| "get".into()));
                ("set", arguments)
            }
            Self::Append(suffix) => ("append", vec![suffix.clone()]),
            Self::Increment(amount) => ("incrby", vec![number(*amount)]),
            Self::GetField(field) => ("hget", vec![field.clone()]),
            Self::GetFields(fields) => ("hmget", fields.clone()),
            Self::FieldLength(field) => ("hstrlen", vec![field.clone()]),
            Self::GetHash { fields: true, values: true } => ("hgetall", vec![]),
            Self::GetHash { values, .. } => (if *values { "hvals" } else { "hkeys" }, vec![]),
            Self::SetFields(pairs) => ("hset", flat(pairs).collect()),
            Self::SetFieldIfAbsent(field, value) => ("hsetnx", vec![field.clone(), value.clone()]),
            Self::IncrementField(field, amount) => ("hincrby", vec![field.clone(), number(*amount)]),
            Self::RemoveFields(fields) => ("hdel", fields.clone()),
            Self::HasField(field) => ("hexists", vec![field.clone()]),
            Self::CountFields => ("hlen", vec![]),
            Self::ScanFields(pattern, page) => ("hscan", page_options(pattern.as_ref(), page)),
            Self::AddMembers(members) => ("sadd", members.clone()),
            Self::RemoveMembers(members) => ("srem", members.clone()),
            Self::HasMember(member) => ("sismember", vec![member.clone()]),
            Self::HasMembers(members) => ("smismember", members.clone()),
            Self::CountMembers => ("scard", vec![]),
            Self::ScanMembers(pattern, page) => ("sscan", page_options(pattern.as_ref(), page)),
        }
    }
}

fn invoke(name: &'static str, arguments: impl IntoIterator<Item = Bytes>) -> Invocation {
    let spec = command_named(name.as_bytes()).or_else(|| filtered_listing(name.as_bytes()));
    let arguments = [name.into()].into_iter().chain(arguments).collect();
    Invocation::unchecked(spec.expect("released commands stay in the table"), arguments)
}

/// Redis rejects `NX` with a comparison, and has no conditions for `PERSIST`.
fn expire(expiry: Expiry, ExpireIf { has_deadline, is_later }: ExpireIf) -> (&'static str, Vec<Bytes>) {
    let needs_no_deadline = has_deadline == Some(false);
    let never_holds = match expiry {
        Expiry::Never => needs_no_deadline || is_later == Some(false),
        Expiry::In(_) | Expiry::At(_) => needs_no_deadline && is_later == Some(true),
    };
    let (name, ms) = match expiry {
        _ if never_holds => return ("pexpireat", vec![number(0), "gt".into()]),
        Expiry::Never => return ("persist", vec![]),
        Expiry::In(ms @ ..=LIFETIME_MS_MAX) => ("pexpire", ms),
        Expiry::In(_) => ("pexpireat", i64::MAX),
        Expiry::At(ms) => ("pexpireat", ms),
    };
    let comparison = either(is_later.filter(|_| !needs_no_deadline), "gt", "lt");
    (name, [number(ms)].into_iter().chain(either(has_deadline, "xx", "nx")).chain(comparison).collect())
}

/// `SET` and `GETEX` take only positive times, so any other becomes the earliest deadline.
fn time_option(expiry: Expiry) -> Vec<Bytes> {
    match expiry {
        Expiry::Never => vec![],
        Expiry::In(ms @ 1..=LIFETIME_MS_MAX) => vec!["px".into(), number(ms)],
        Expiry::In(ms) => vec!["pxat".into(), number(if ms > 0 { i64::MAX } else { 1 })],
        Expiry::At(ms) => vec!["pxat".into(), number(ms.max(1))],
    }
}

/// The cursor and the options of a scan.
fn page_options(pattern: Option<&Bytes>, page: &Page) -> Vec<Bytes> {
    let mut options = vec!["0".into(), "count".into(), number(page.count.max(1).into())];
    options.extend(pattern.into_iter().flat_map(|pattern| ["match".into(), pattern.clone()]));
    options
}

fn filter_options(filter: &KeyFilter) -> Vec<Bytes> {
    let pattern = filter.pattern.iter().flat_map(|pattern| ["match".into(), pattern.clone()]);
    pattern.chain(filter.of.iter().flat_map(|of| ["type".into(), of.as_str().into()])).collect()
}

fn either(choice: Option<bool>, if_true: &'static str, if_false: &'static str) -> Option<Bytes> {
    choice.map(|choice| if choice { if_true } else { if_false }.into())
}

fn flat(pairs: &[(Bytes, Bytes)]) -> impl Iterator<Item = Bytes> {
    pairs.iter().flat_map(|(key, value)| [key.clone(), value.clone()])
}

fn number(number: i64) -> Bytes {
    number.to_string().into()
}

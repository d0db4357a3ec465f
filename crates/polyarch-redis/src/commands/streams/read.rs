//! `XREAD` and `XREADGROUP`.

use bytes::Bytes;

use super::budget::{Budget, DELIVERIES_MAX};
use super::clamped_count;
use super::group::Group;
use super::stream::{Ids, Stream};
use crate::Flag::{self, Blocks, Conditional, Range, Read, WakesAll, Write};
use crate::database::{Database, Outcome};
use crate::index::By;
use crate::records::stream::{Cursor, Delivery};
use crate::records::stream_id::Id;
use crate::{Aborted, Arguments, ErrorReply, Value, parse_integer};

pub(super) const AWAITS: &[Flag] = &[Read, Range, Blocks, WakesAll];
pub(super) const GROUP_AWAITS: &[Flag] = &[Write, Conditional, Range, Blocks, WakesAll];

const NO_GROUP_CONTEXT: &str = " in XREADGROUP with GROUP option";
const NEEDS_GROUP: ErrorReply = ErrorReply::fixed(
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
);
const NEEDS_NO_GROUP: ErrorReply = ErrorReply::fixed(
    "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
     specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.",
);

pub(super) fn flags(args: Arguments<'_>) -> &'static [Flag] {
    match (args.name, args.has_option(1, "block")) {
        ("xread", true) => AWAITS,
        ("xread", false) => &[Read, Range],
        (_, true) => GROUP_AWAITS,
        (_, false) => &[Write, Conditional, Range],
    }
}

#[derive(Default)]
struct Request<'a> {
    count: Option<usize>,
    timeout_ms: Option<u64>,
    /// With the consumer.
    group: Option<(&'a Bytes, &'a Bytes)>,
    skips_pending: bool,
    keys: &'a [Bytes],
    ids: &'a [Bytes],
}

impl<'a> Request<'a> {
    fn parse(args: Arguments<'a>, now_ms: u64) -> Result<Self, ErrorReply> {
        let mut request = Self::default();
        let mut index = 1;
        loop {
            let option = args.keyword(index);
            match (option.as_str(), args.all.get(index + 1..).unwrap_or_default()) {
                ("group", [_, _, ..]) | ("noack", _) if args.name == "xread" => return Err(only_for_groups(&option)),
                ("block", [timeout, ..]) => request.timeout_ms = Some(parse_timeout(timeout, now_ms)?),
                ("count", [_, ..]) => request.count = Some(clamped_count(args, index + 1)?).filter(|count| *count > 0),
                ("group", [group, consumer, ..]) => request.group = Some((group, consumer)),
                ("noack", _) => request.skips_pending = true,
                ("streams", rest) if rest.len() % 2 == 1 => return Err(unbalanced(args.name)),
                ("streams", rest @ [_, ..]) => {
                    let (keys, ids) = rest.split_at(rest.len() / 2);
                    return Ok(Self { keys, ids, ..request });
                }
                _ => return Err(ErrorReply::SYNTAX),
            }
            index += match option.as_str() {
                "noack" => 1,
                "group" => 3,
                _ => 2,
            };
        }
    }

    fn reply(&self, args: Arguments<'_>, found: Vec<Value>, retry: Vec<Bytes>) -> Value {
        if !found.is_empty() {
            return Value::Entries(found);
        }
        self.timeout_ms.map_or(Value::NullArray, |timeout_ms| args.block(timeout_ms, retry, Value::NullArray))
    }
}

pub(super) fn read(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let request = Request::parse(args, db.now_ms())?;
    let mut found = Vec::new();
    let mut budget = Budget::default();
    // Later attempts must not resolve `$` again.
    let mut retry = args.all[..args.all.len() - request.ids.len()].to_vec();
    for (key, id) in request.keys.iter().zip(request.ids) {
        let stream = Stream::open(db, key)?;
        let after = match &id[..] {
            b">" => return Err(NEEDS_GROUP.into()),
            b"$" => stream.metadata(db)?.last,
            b"+" => stream.ends(db, &Ids::entries())?.and_then(|(_, last)| last.previous()).unwrap_or(Id::MIN),
            text => Id::parse(text)?,
        };
        retry.push(db.reserved(after.to_string().into())?);
        let key = db.reserved(key.clone())?;
        let mut entries = Vec::new();
        for rank in stream.ranks_after(db, &Ids::entries(), after)?.take(request.count.unwrap_or(usize::MAX)) {
            if budget.is_spent() {
                break;
            }
            let id = stream.id_at(db, By::Element, rank)?;
            entries.push(budget.spend(stream.reply(db, id)?));
        }
        if !entries.is_empty() {
            found.extend([Value::Bulk(key), Value::Array(entries)]);
        }
    }
    Ok(request.reply(args, found, retry))
}

pub(super) fn read_group(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let request = Request::parse(args, db.now_ms())?;
    let (name, consumer) = request.group.ok_or(ErrorReply::fixed("ERR Missing GROUP option for XREADGROUP"))?;
    // An error for a later stream must precede the writes to the first.
    if request.keys.len() > 1 {
        for (key, id) in request.keys.iter().zip(request.ids) {
            let mut stream = Stream::open(db, key)?;
            Group::open(db, &mut stream, name, NO_GROUP_CONTEXT)?;
            parse_history_start(id)?;
        }
    }
    let count = request.count.unwrap_or(usize::MAX).min(DELIVERIES_MAX.div_ceil(request.keys.len()));
    let mut found = Vec::new();
    let mut budget = Budget::default();
    for (key, id) in request.keys.iter().zip(request.ids) {
        let mut stream = Stream::open(db, key)?;
        let mut group = Group::open(db, &mut stream, name, NO_GROUP_CONTEXT)?;
        let history_start = parse_history_start(id)?;
        let entries = match history_start {
            Some(after) => deliver_again(db, &mut group, consumer, after, count, &mut budget)?,
            None => deliver_new(db, &mut group, consumer, request.skips_pending, count, &mut budget)?,
        };
        if history_start.is_some() || !entries.is_empty() {
            found.extend([Value::Bulk(db.reserved(key.clone())?), Value::Array(entries)]);
        }
    }
    Ok(request.reply(args, found, Vec::new()))
}

fn deliver_new(
    db: &mut Database<'_>,
    group: &mut Group<'_>,
    consumer: &Bytes,
    skips_pending: bool,
    count: usize,
    budget: &mut Budget,
) -> Result<Vec<Value>, Aborted> {
    let delivery = Delivery { at_ms: db.now_ms(), count: 1, consumer: consumer.clone() };
    let mut entries = Vec::new();
    let next = group.next_entries(db, count)?;
    for &(_, Cursor { id, .. }) in &next {
        if budget.is_spent() {
            break;
        }
        entries.push(budget.spend(group.stream.reply(db, id)?));
        if !skips_pending {
            group.set_delivery(db, id, &delivery)?;
        }
    }
    if !entries.is_empty() {
        group.advance(db, &next[..entries.len()])?;
    }
    group.note_seen(db, consumer, !skips_pending && !entries.is_empty())?;
    Ok(entries)
}

fn deliver_again(
    db: &mut Database<'_>,
    group: &mut Group<'_>,
    consumer: &[u8],
    after: Id,
    count: usize,
    budget: &mut Budget,
) -> Result<Vec<Value>, Aborted> {
    let pending = group.pending(Some(consumer));
    let mut entries = Vec::new();
    for rank in group.stream.ranks_after(db, &pending, after)?.take(count) {
        // An empty history would mean that nothing is pending.
        if budget.is_spent() && !entries.is_empty() {
            break;
        }
        let id = group.stream.id_at(db, pending.by, rank)?;
        entries.push(budget.spend(group.stream.reply(db, id)?));
        if group.stream.has_entry(db, id)?
            && let Some(old) = group.delivery(db, id)?
        {
            let delivery = Delivery { at_ms: db.now_ms(), count: old.count.saturating_add(1), ..old };
            group.set_delivery(db, id, &delivery)?;
        }
    }
    group.note_seen(db, consumer, false)?;
    Ok(entries)
}

/// The id after which a consumer reads its pending entries, or `None` if it asks for new ones.
fn parse_history_start(text: &[u8]) -> Result<Option<Id>, ErrorReply> {
    match text {
        b">" => Ok(None),
        b"$" => Err(NEEDS_NO_GROUP),
        _ => Id::parse(text).map(Some),
    }
}

fn parse_timeout(ms: &[u8], now_ms: u64) -> Result<u64, ErrorReply> {
    match parse_integer(ms) {
        None => Err(ErrorReply::fixed("ERR timeout is not an integer or out of range")),
        Some(..0) => Err(ErrorReply::fixed("ERR timeout is negative")),
        Some(ms) if ms.checked_add_unsigned(now_ms).is_none() => Err(ErrorReply::fixed("ERR timeout is out of range")),
        Some(ms) => Ok(ms.unsigned_abs()),
    }
}

fn only_for_groups(option: &str) -> ErrorReply {
    let option = option.to_uppercase();
    ErrorReply::new(format_args!("The {option} option is only supported by XREADGROUP. You called XREAD instead."))
}

fn unbalanced(command: &str) -> ErrorReply {
    let symbol = if command == "xread" { '$' } else { '>' };
    ErrorReply::new(format_args!(
        "Unbalanced '{command}' list of streams: for each stream key an ID or '{symbol}' must be specified."
    ))
}

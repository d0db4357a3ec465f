//! `XACK` and `XPENDING`.

use std::collections::BTreeMap;

use super::group::Group;
use super::stream::{Stream, id_reply};
use super::{clamped_count, elapsed_ms, parse_ids};
use crate::database::{Database, Outcome};
use crate::index::By;
use crate::records::stream::split_name;
use crate::records::stream_id::Id;
use crate::{Aborted, Arguments, ErrorReply, Value};

pub(super) fn acknowledge(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let mut stream = Stream::open(db, args.key())?;
    let mut acknowledged = 0;
    if let Some(group) = Group::find(db, &mut stream, &args.all[2])? {
        for id in parse_ids(args.rest(3))? {
            acknowledged += i64::from(group.remove_delivery(db, id)?);
        }
    }
    Ok(Value::Integer(acknowledged))
}

/// The arguments of the long form of `XPENDING`.
struct Filter<'a> {
    idle_ms_min: i64,
    count: usize,
    first: Id,
    last: Id,
    consumer: Option<&'a [u8]>,
}

impl<'a> Filter<'a> {
    fn parse(args: Arguments<'a>) -> Result<Self, ErrorReply> {
        if !(6..=9).contains(&args.all.len()) {
            return Err(ErrorReply::SYNTAX);
        }
        let (idle_ms_min, index) = if args.keyword(3) == "idle" { (args.integer(4)?, 5) } else { (0, 3) };
        let [first, last, _, rest @ ..] = args.rest(index) else { return Err(ErrorReply::SYNTAX) };
        Ok(Self {
            idle_ms_min,
            count: clamped_count(args, index + 2)?,
            first: Id::parse_start(first)?,
            last: Id::parse_end(last)?,
            consumer: rest.first().map(|name| &name[..]),
        })
    }
}

pub(super) fn list(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let filter = (args.all.len() > 3).then(|| Filter::parse(args)).transpose()?;
    let mut stream = Stream::open(db, args.key())?;
    let group = Group::open(db, &mut stream, &args.all[2], "")?;
    let Some(filter) = filter else { return Ok(Value::Array(summary(db, &group)?)) };
    let pending = group.pending(filter.consumer);
    let mut rows = Vec::new();
    for rank in group.stream.ranks_between(db, &pending, filter.first, filter.last)? {
        if rows.len() == filter.count {
            break;
        }
        let id = group.stream.id_at(db, pending.by, rank)?;
        let delivery = group.delivery(db, id)?.unwrap_or_default();
        let idle_ms = elapsed_ms(delivery.at_ms, db.now_ms());
        if idle_ms >= filter.idle_ms_min {
            let consumer = Value::Bulk(db.reserved(delivery.consumer)?);
            let row = vec![id_reply(db, id)?, consumer, Value::Integer(idle_ms), Value::Integer(delivery.count)];
            rows.push(Value::Array(row));
        }
    }
    Ok(Value::Array(rows))
}

fn summary(db: &mut Database<'_>, group: &Group<'_>) -> Result<Vec<Value>, Aborted> {
    let pending = group.pending(None);
    let Some((first, last)) = group.stream.ends(db, &pending)? else {
        return Ok(vec![Value::Integer(0), Value::Null, Value::Null, Value::NullArray]);
    };
    let mut counts = BTreeMap::new();
    let mut rank = db.order(&group.stream.head, By::SortKey)?.rank(&pending.prefix);
    while let Some(key) = db.at_rank(&group.stream.head, By::SortKey, rank)?
        && let Some((consumer, _)) = key.strip_prefix(&pending.prefix[..]).and_then(split_name)
    {
        let ranks = group.stream.ranks(db, &group.pending(Some(consumer)))?;
        db.reserve(key.len())?;
        counts.insert(key.slice_ref(consumer), ranks.len());
        rank = ranks.end;
    }
    let total: usize = counts.values().sum();
    let rows = counts.into_iter().map(|(name, count)| Value::Array(vec![Value::Bulk(name), Value::bulk(count)]));
    Ok(vec![Value::count(total), first.into(), last.into(), Value::Array(rows.collect())])
}

//! `XINFO`.

use super::group::Group;
use super::stream::{Ids, Stream, id_reply};
use super::trim::BLOCK_ENTRIES;
use super::{Subcommand, elapsed_ms, help, no_such_group, subcommand, subcommand_syntax};
use crate::database::{Database, Outcome};
use crate::index::By;
use crate::records::stream::{Consumer, Kind, Progress};
use crate::{Aborted, Arguments, CommandError, ErrorReply, Value};

const SUBCOMMANDS: &[Subcommand] = &[
    ("consumers", 4, " key group"),
    ("groups", 3, " key"),
    ("help", 2, ""),
    ("stream", -3, " key [FULL [COUNT count]]"),
];

const DEFAULT_COUNT: usize = 10;
/// About the size of a field's name with a number or an id.
const FIELD_BYTES: usize = 64;

type Field = (&'static str, Value);

#[derive(Clone, Copy)]
enum Detail {
    Brief,
    /// With up to this many items in each list of entries.
    Full(usize),
}

pub(super) fn run(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let subcommand = subcommand(args, SUBCOMMANDS)?;
    if subcommand == "help" {
        return Ok(help(args, SUBCOMMANDS));
    }
    let mut stream = Stream::open(db, &args.all[2])?;
    if !stream.exists {
        return Err(CommandError::NoSuchKey.into());
    }
    Ok(match subcommand {
        "stream" => describe(db, &mut stream, parse_detail(args)?)?,
        "groups" => groups(db, &mut stream, Detail::Brief)?,
        _ => {
            let group = Group::find(db, &mut stream, &args.all[3])?.ok_or_else(|| no_such_group(args))?;
            consumers(db, &group, Detail::Brief)?
        }
    })
}

fn parse_detail(args: Arguments<'_>) -> Result<Detail, ErrorReply> {
    match (args.all.len(), args.keyword(3).as_str(), args.keyword(4).as_str()) {
        (3, ..) => Ok(Detail::Brief),
        (4, "full", _) => Ok(Detail::Full(DEFAULT_COUNT)),
        (6, "full", "count") => match args.integer(5)? {
            0 => Ok(Detail::Full(usize::MAX)),
            count => Ok(Detail::Full(usize::try_from(count).unwrap_or(DEFAULT_COUNT))),
        },
        _ => Err(subcommand_syntax(args)),
    }
}

fn describe(db: &mut Database<'_>, stream: &mut Stream, detail: Detail) -> Result<Value, Aborted> {
    let counters = stream.counters(db)?;
    // There is no radix tree, but clients expect its fields.
    let blocks = stream.len.div_ceil(BLOCK_ENTRIES);
    let mut fields = vec![
        ("length", Value::count(stream.len)),
        ("radix-tree-keys", Value::count(blocks)),
        ("radix-tree-nodes", Value::count(blocks + 1)),
        ("last-generated-id", counters.metadata.last.into()),
        ("max-deleted-entry-id", counters.metadata.deleted_max.into()),
        ("entries-added", Value::Integer(counters.added)),
        ("recorded-first-entry-id", counters.first.unwrap_or_default().into()),
    ];
    if let Detail::Full(count) = detail {
        let ranks = stream.ranks(db, &Ids::entries())?;
        fields.push(("entries", stream.replies(db, ranks.take(count))?));
        fields.push(("groups", groups(db, stream, detail)?));
    } else {
        fields.push(("groups", count_elements(db, stream, &Kind::Group.prefix())?));
        let (first, last) = stream.ends(db, &Ids::entries())?.unzip();
        for (name, id) in [("first-entry", first), ("last-entry", last)] {
            fields.push((name, id.map_or(Ok(Value::Null), |id| stream.reply(db, id))?));
        }
    }
    reserved_map(db, fields)
}

fn groups(db: &mut Database<'_>, stream: &mut Stream, detail: Detail) -> Result<Value, Aborted> {
    let mut rows = Vec::new();
    for name in stream.names(db, &Kind::Group.prefix())? {
        let Some(group) = Group::find(db, stream, &name)? else { continue };
        let mut fields = vec![("name", Value::Bulk(name.clone()))];
        if let Detail::Full(count) = detail {
            fields.extend(progress(db, &group)?);
            fields.extend(pending(db, &group, None, count)?);
            fields.push(("consumers", consumers(db, &group, detail)?));
        } else {
            fields.push(("consumers", count_elements(db, group.stream, &group.consumer_element(b""))?));
            fields.push(("pending", count_elements(db, group.stream, &group.pending(None).prefix)?));
            fields.extend(progress(db, &group)?);
        }
        rows.push(reserved_map(db, fields)?);
    }
    Ok(Value::Array(rows))
}

/// The lag is counted in the index, because the counters miss concurrent additions. It is nil where Redis has none.
fn progress(db: &mut Database<'_>, group: &Group<'_>) -> Result<[Field; 3], Aborted> {
    let Progress { last, read, .. } = group.progress;
    let counters = group.stream.counters(db)?;
    let has_lag = (read.is_some() && !counters.has_gap_from(last)) || counters.added_until(last).is_some();
    Ok([
        ("last-delivered-id", last.into()),
        ("entries-read", read.map_or(Value::Null, Value::Integer)),
        ("lag", if has_lag { Value::count(group.lag(db)?) } else { Value::Null }),
    ])
}

fn consumers(db: &mut Database<'_>, group: &Group<'_>, detail: Detail) -> Result<Value, Aborted> {
    let mut rows = Vec::new();
    for name in group.stream.names(db, &group.consumer_element(b""))? {
        let Consumer { seen_ms, active_ms } = group.consumer(db, &name)?.unwrap_or_default();
        let mut fields = vec![("name", Value::Bulk(name.clone()))];
        if let Detail::Full(count) = detail {
            fields.push(("seen-time", Value::Integer(seen_ms as i64)));
            fields.push(("active-time", Value::Integer(active_ms.map_or(-1, |ms| ms as i64))));
            fields.extend(pending(db, group, Some(&name), count)?);
        } else {
            fields.push(("pending", Value::count(group.stream.ranks(db, &group.pending(Some(&name)))?.len())));
            fields.push(("idle", Value::Integer(elapsed_ms(seen_ms, db.now_ms()))));
            fields.push(("inactive", Value::Integer(active_ms.map_or(-1, |ms| elapsed_ms(ms, db.now_ms())))));
        }
        rows.push(reserved_map(db, fields)?);
    }
    Ok(Value::Array(rows))
}

fn pending(
    db: &mut Database<'_>,
    group: &Group<'_>,
    consumer: Option<&[u8]>,
    count: usize,
) -> Result<[Field; 2], Aborted> {
    let pending = group.pending(consumer);
    let ranks = group.stream.ranks(db, &pending)?;
    let mut rows = Vec::new();
    for rank in ranks.clone().take(count) {
        let id = group.stream.id_at(db, pending.by, rank)?;
        let delivery = group.delivery(db, id)?.unwrap_or_default();
        let mut row = vec![id_reply(db, id)?];
        if consumer.is_none() {
            row.push(Value::Bulk(db.reserved(delivery.consumer)?));
        }
        row.extend([delivery.at_ms as i64, delivery.count].map(Value::Integer));
        rows.push(Value::Array(row));
    }
    Ok([("pel-count", Value::count(ranks.len())), ("pending", Value::Array(rows))])
}

fn count_elements(db: &mut Database<'_>, stream: &Stream, prefix: &[u8]) -> Result<Value, Aborted> {
    Ok(Value::count(db.order(&stream.head, By::Element)?.with_prefix(prefix).len()))
}

fn reserved_map(db: &mut Database<'_>, fields: Vec<Field>) -> Result<Value, Aborted> {
    db.reserve(fields.len() * FIELD_BYTES).map(|()| Value::map(fields))
}

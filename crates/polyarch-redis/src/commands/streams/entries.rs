//! Commands that add, list and delete entries.

use super::stream::{Ids, Stream};
use super::trim::{Trim, remove_oldest};
use super::{clamped_count, parse_ids};
use crate::database::{Database, Failure, Outcome};
use crate::records::stream::{Entry, Metadata};
use crate::records::stream_id::Id;
use crate::{Arguments, CommandError, ErrorReply, STREAM, Value};

const EXHAUSTED: ErrorReply =
    ErrorReply::fixed("ERR The stream has exhausted the last possible ID, unable to add more items");
const NOT_LATER: ErrorReply =
    ErrorReply::fixed("ERR The ID specified in XADD is equal or smaller than the target stream top item");

/// If a stream's last id is further ahead of the clock, the node can be restored before its clock reaches that id.
const AHEAD_MS_MAX: u64 = 5_000;

/// The id argument of `XADD`.
#[derive(Clone, Copy, PartialEq)]
enum NewId {
    Generated,
    InMillisecond(u64),
    Exact(Id),
}

impl NewId {
    fn parse(text: &[u8]) -> Result<Self, ErrorReply> {
        match text {
            b"*" => Ok(Self::Generated),
            [ms @ .., b'-', b'*'] if !ms.contains(&b'-') => Ok(Self::InMillisecond(Id::parse(ms)?.ms)),
            _ => Id::parse(text).map(Self::Exact),
        }
    }

    fn after(self, last: Id, db: &Database<'_>) -> Result<Id, ErrorReply> {
        let next = last.next().ok_or(EXHAUSTED)?;
        let origin = db.dot().origin;
        let generate = |ms| last.generate_next(ms, origin.server_id);
        let is_far_ahead = last.ms > db.now_ms().saturating_add(AHEAD_MS_MAX);
        match self {
            Self::Generated if origin.server_id != 0 && (db.can_repeat_time() || is_far_ahead) => {
                last.generate_next_of(db.now_ms(), origin).ok_or(EXHAUSTED)
            }
            Self::Generated => generate(db.now_ms()).ok_or(EXHAUSTED),
            Self::InMillisecond(ms) => generate(ms).filter(|id| id.ms == ms).ok_or(NOT_LATER),
            Self::Exact(id) if id >= next => Ok(id),
            Self::Exact(_) => Err(NOT_LATER),
        }
    }
}

/// The arguments of `XADD`.
struct Addition {
    trim: Trim,
    creates: bool,
    id: NewId,
    first_field: usize,
}

impl Addition {
    fn parse(args: Arguments<'_>) -> Result<Self, ErrorReply> {
        let mut trim = Trim::default();
        let mut creates = true;
        let mut index = trim.parse(args, 2)?;
        while args.keyword(index) == "nomkstream" {
            creates = false;
            index = trim.parse(args, index + 1)?;
        }
        let id = args.all.get(index).map_or(Ok(NewId::Generated), |text| NewId::parse(text))?;
        trim.check(false)?;
        let fields = args.all.len().saturating_sub(index + 1);
        if fields == 0 || fields % 2 == 1 {
            return Err(ErrorReply::arity(args.name));
        }
        if id == NewId::Exact(Id::MIN) {
            return Err(ErrorReply::fixed("ERR The ID specified in XADD must be greater than 0-0"));
        }
        Ok(Self { trim, creates, id, first_field: index + 1 })
    }
}

/// If the trim takes several batches, the entry is committed with the last.
pub(super) fn add(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let addition = Addition::parse(args)?;
    let mut stream = Stream::open(db, args.key())?;
    if !stream.exists && !addition.creates {
        return Ok(Value::Null);
    }
    let metadata = stream.metadata(db)?;
    let id = addition.id.after(metadata.last, db)?;
    let excess = addition.trim.excess(db, &stream, metadata, Some(id))?;
    stream.create_if_absent(db)?;
    let mut removed = remove_oldest(db, &stream, excess, args)?;
    if excess > stream.len {
        removed = removed.saturating_add(1);
    } else {
        let value = Entry::encode(db.dot(), args.rest(addition.first_field));
        stream.mark(db);
        db.put_element(&stream.head, STREAM, &Entry::element(id), value)?;
    }
    if removed > 0 {
        stream.set_metadata(db, Metadata { last: id, ..metadata.after_removing(removed) })?;
    }
    db.note_modified(&stream.head);
    Ok(id.into())
}

pub(super) fn range(db: &mut Database<'_>, args: Arguments<'_>, is_reversed: bool) -> Outcome<Value> {
    let first = Id::parse_start(&args.all[if is_reversed { 3 } else { 2 }])?;
    let last = Id::parse_end(&args.all[if is_reversed { 2 } else { 3 }])?;
    let mut count = usize::MAX;
    for index in (4..args.all.len()).step_by(2) {
        if args.keyword(index) != "count" || index + 1 == args.all.len() {
            return Err(ErrorReply::SYNTAX.into());
        }
        count = clamped_count(args, index + 1)?;
    }
    let stream = Stream::open(db, args.key())?;
    if stream.exists && count == 0 {
        return Ok(Value::NullArray);
    }
    let ranks = stream.ranks_between(db, &Ids::entries(), first, last)?;
    Ok(if is_reversed {
        stream.replies(db, ranks.rev().take(count))?
    } else {
        stream.replies(db, ranks.take(count))?
    })
}

pub(super) fn delete(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let mut stream = Stream::open(db, args.key())?;
    if !stream.exists {
        return Ok(Value::Integer(0));
    }
    let mut metadata = stream.metadata(db)?;
    let mut deleted = 0;
    for id in parse_ids(args.rest(2))? {
        if db.remove_element(&stream.head, &Entry::element(id))?.is_some() {
            metadata.deleted_max = metadata.deleted_max.max(id);
            deleted += 1;
        }
    }
    if deleted > 0 {
        stream.set_metadata(db, metadata.after_removing(deleted))?;
        db.note_modified(&stream.head);
    }
    Ok(Value::Integer(deleted))
}

pub(super) fn set_id(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let last = Id::parse(&args.all[2])?;
    let (added, deleted_max) = parse_counters(args, last)?;
    let mut stream = Stream::open(db, args.key())?;
    if !stream.exists {
        return Err(CommandError::NoSuchKey.into());
    }
    let old = stream.metadata(db)?;
    let removed = added.map_or(old.removed, |added| added - stream.len as i64);
    if last < old.deleted_max {
        return Err(too_small("ID", "current max_deleted_entry_id"));
    }
    if stream.ends(db, &Ids::entries())?.is_some_and(|(_, top)| last < top) {
        return Err(too_small("ID", "the target stream top item"));
    }
    if removed < 0 {
        return Err(too_small("entries_added", "the target stream length"));
    }
    stream.set_metadata(db, Metadata { last, removed, deleted_max: deleted_max.unwrap_or(old.deleted_max) })?;
    Ok(Value::OK)
}

/// The options `ENTRIESADDED` and `MAXDELETEDID`.
fn parse_counters(args: Arguments<'_>, last: Id) -> Outcome<(Option<i64>, Option<Id>)> {
    let mut added = None;
    let mut deleted_max = None;
    for index in (3..args.all.len()).step_by(2) {
        match (args.keyword(index).as_str(), args.all.get(index + 1)) {
            ("entriesadded", Some(_)) => added = Some(args.integer(index + 1)?),
            ("maxdeletedid", Some(text)) => deleted_max = Some(Id::parse(text)?).filter(|id| *id != Id::MIN),
            _ => return Err(ErrorReply::SYNTAX.into()),
        }
        if added.is_some_and(i64::is_negative) {
            return Err(ErrorReply::fixed("ERR entries_added must be positive").into());
        }
        if deleted_max > Some(last) {
            return Err(too_small("ID", "the provided max_deleted_entry_id"));
        }
    }
    Ok((added, deleted_max))
}

fn too_small(argument: &str, bound: &str) -> Failure {
    ErrorReply::new(format_args!("The {argument} specified in XSETID is smaller than {bound}")).into()
}

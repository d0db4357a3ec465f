//! Commands on lists.

mod ends;
mod search;

use bytes::Bytes;
use polyarch_crdt::position::End::{Left, Right};

use crate::Flag::{self, Blocks, Conditional, Range, Read, ReturnsOne, Unbatched, Write};
use crate::database::ranks::rank_range;
use crate::database::{Database, Outcome};
use crate::index::By;
use crate::records::head::Head;
use crate::spec::{ALL_BUT_LAST, ONE, TWO, counted, spec};
use crate::{Aborted, Arguments, CommandError, ErrorReply, LIST, Spec, Value};

const TAKES_ONE: &[Flag] = &[Write, Conditional, ReturnsOne];
const TAKES_MANY: &[Flag] = &[Write, Conditional, Range];
const AWAITS_ONE: &[Flag] = &[Write, Conditional, ReturnsOne, Blocks];

pub(super) const COMMANDS: &[Spec] = &[
    spec("blmove", 6, AWAITS_ONE, TWO, |db, args| ends::blocking_move(db, args, ends::parse_ends(args)?)),
    spec("blmpop", -5, &[Write, Conditional, Range, Blocks], counted(2), ends::blocking_pop_many),
    spec("blpop", -3, AWAITS_ONE, ALL_BUT_LAST, |db, args| ends::blocking_pop(db, args, Left)),
    spec("brpop", -3, AWAITS_ONE, ALL_BUT_LAST, |db, args| ends::blocking_pop(db, args, Right)),
    spec("brpoplpush", 4, AWAITS_ONE, TWO, |db, args| ends::blocking_move(db, args, [Right, Left])),
    spec("lindex", 3, &[Read, ReturnsOne], ONE, get),
    spec("linsert", 5, &[Write, Unbatched], ONE, search::insert),
    spec("llen", 2, &[Read], ONE, |db, args| Ok(Value::count(List::open(db, args.key())?.len))),
    spec("lmove", 5, TAKES_ONE, TWO, |db, args| ends::move_one(db, args, ends::parse_ends(args)?).map(Value::from)),
    spec("lmpop", -4, TAKES_MANY, counted(1), |db, args| Ok(ends::pop_many(db, args, 1)?.unwrap_or(Value::NullArray))),
    spec("lpop", -2, TAKES_ONE, ONE, |db, args| ends::pop(db, args, Left)).with_flags(pop_flags),
    spec("lpos", -3, &[Read, Range], ONE, search::find),
    spec("lpush", -3, &[Write], ONE, |db, args| ends::push(db, args.key(), Left, args.rest(2))),
    spec("lpushx", -3, &[Write], ONE, |db, args| ends::push_if_exists(db, args, Left)),
    spec("lrange", 4, &[Read, Range], ONE, range),
    spec("lrem", 4, &[Write, Unbatched], ONE, search::remove),
    spec("lset", 4, &[Write], ONE, set),
    spec("ltrim", 4, &[Write], ONE, trim),
    spec("rpop", -2, TAKES_ONE, ONE, |db, args| ends::pop(db, args, Right)).with_flags(pop_flags),
    spec("rpoplpush", 3, TAKES_ONE, TWO, |db, args| ends::move_one(db, args, [Right, Left]).map(Value::from)),
    spec("rpush", -3, &[Write], ONE, |db, args| ends::push(db, args.key(), Right, args.rest(2))),
    spec("rpushx", -3, &[Write], ONE, |db, args| ends::push_if_exists(db, args, Right)),
];

fn pop_flags(args: Arguments<'_>) -> &'static [Flag] {
    if args.all.len() > 2 { TAKES_MANY } else { TAKES_ONE }
}

/// A list as a command finds it. An absent key is an empty list.
struct List {
    head: Head,
    len: usize,
}

impl List {
    fn open(db: &mut Database<'_>, key: &[u8]) -> Outcome<Self> {
        let head = db.collection(key, LIST)?;
        let len = db.order(&head, By::Element)?.len();
        Ok(Self { head, len })
    }

    /// The rank of an index, which counts from the end if it is negative.
    fn rank_of(&self, index: i64) -> Option<usize> {
        let rank = if index < 0 { index + self.len as i64 } else { index };
        usize::try_from(rank).ok().filter(|rank| *rank < self.len)
    }

    fn position(&self, db: &mut Database<'_>, rank: usize) -> Result<Bytes, Aborted> {
        Ok(db.at_rank(&self.head, By::Element, rank)?.unwrap_or_default())
    }

    fn value(&self, db: &mut Database<'_>, rank: usize) -> Result<Bytes, Aborted> {
        let position = self.position(db, rank)?;
        Ok(db.element_of(&self.head, &position)?.unwrap_or_default())
    }

    fn reply(&self, db: &mut Database<'_>, rank: usize) -> Result<Value, Aborted> {
        let value = self.value(db, rank)?;
        db.reserved(value).map(Value::Bulk)
    }
}

fn get(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let list = List::open(db, args.key())?;
    if list.len > 0
        && let Some(rank) = list.rank_of(args.integer(2)?)
    {
        return Ok(list.reply(db, rank)?);
    }
    Ok(Value::Null)
}

fn range(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let first = args.integer(2)?;
    let last = args.integer(3)?;
    let list = List::open(db, args.key())?;
    let values = rank_range(first, last, list.len).map(|rank| list.reply(db, rank));
    Ok(Value::Array(values.collect::<Result<_, _>>()?))
}

fn set(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let list = List::open(db, args.key())?;
    if list.len == 0 {
        return Err(CommandError::NoSuchKey.into());
    }
    let rank = list.rank_of(args.integer(2)?).ok_or(ErrorReply::fixed("ERR index out of range"))?;
    let position = list.position(db, rank)?;
    db.put_elements(args.key(), LIST, [(position, args.at(3))])?;
    Ok(Value::OK)
}

fn trim(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let first = args.integer(2)?;
    let last = args.integer(3)?;
    let List { head, len } = List::open(db, args.key())?;
    let kept = rank_range(first, last, len);
    if len > 0 {
        db.note_modified(&head);
    }
    db.trim(head, By::Element, [0..kept.start, kept.end..len], args)?;
    Ok(Value::OK)
}

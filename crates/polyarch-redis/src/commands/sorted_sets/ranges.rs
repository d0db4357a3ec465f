//! Ranges of ranks, scores and members.

use std::ops::Range;

use bytes::Bytes;

use super::Direction::{self, Ascending, Descending};
use super::{Scored, at_ranks, replace, reply};
use crate::database::ranks::rank_range;
use crate::database::{Database, Outcome};
use crate::index::By;
use crate::records::head::Head;
use crate::types::sorted_set::sort_key;
use crate::{Aborted, Arguments, ErrorReply, SORTED_SET, Value};

/// What the bounds of a range are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    Rank,
    Score,
    /// Members. Redis defines the result only for equal scores, and Polyarch ignores the scores.
    Lex,
}

impl Unit {
    fn by(self) -> By {
        if self == Self::Lex { By::Element } else { By::SortKey }
    }
}

/// A position between two members.
enum Cut<'a> {
    Start,
    End,
    BeforeScore(f64),
    AfterScore(f64),
    BeforeMember(&'a [u8]),
    AfterMember(&'a [u8]),
}

impl<'a> Cut<'a> {
    fn of_score(bound: &'a [u8], is_upper: bool) -> Result<Self, ErrorReply> {
        let exclusive = bound.strip_prefix(b"(");
        // Unlike a score, a bound can be empty, start with spaces or overflow.
        let score = match exclusive.unwrap_or(bound) {
            b"" => Some(0.0),
            text => str::from_utf8(text.trim_ascii_start()).ok().and_then(|text| text.parse::<f64>().ok()),
        };
        let score = score.filter(|score| !score.is_nan()).ok_or(ErrorReply::fixed("ERR min or max is not a float"))?;
        Ok(if exclusive.is_some() == is_upper { Self::BeforeScore(score) } else { Self::AfterScore(score) })
    }

    fn of_member(bound: &'a [u8], is_upper: bool) -> Result<Self, ErrorReply> {
        match (bound, is_upper) {
            (b"-", _) => Ok(Self::Start),
            (b"+", _) => Ok(Self::End),
            ([b'[', member @ ..], false) | ([b'(', member @ ..], true) => Ok(Self::BeforeMember(member)),
            ([b'[' | b'(', member @ ..], _) => Ok(Self::AfterMember(member)),
            _ => Err(ErrorReply::fixed("ERR min or max not valid string range item")),
        }
    }

    /// The number of members before the cut.
    fn rank(&self, db: &mut Database<'_>, head: &Head, by: By) -> Result<usize, Aborted> {
        let order = db.order(head, by)?;
        Ok(match *self {
            Self::Start => 0,
            Self::End => order.len(),
            Self::BeforeScore(score) => order.rank(&sort_key(score, b"")),
            Self::AfterScore(score) => order.with_prefix(&sort_key(score, b"")).end,
            Self::BeforeMember(member) | Self::AfterMember(member) => {
                let key = Bytes::from(head.elements(SORTED_SET).stored_name(member).into_owned());
                let is_counted = matches!(self, Self::AfterMember(_)) && order.rank_after(&key) > order.rank(&key);
                db.rank_of_member(head, by, &key, member)? + usize::from(is_counted)
            }
        })
    }
}

/// The options of `ZRANGE` and its variants.
struct Query {
    /// The index of the key. The bounds follow it.
    key: usize,
    unit: Unit,
    direction: Direction,
    offset: i64,
    count: i64,
    has_scores: bool,
}

impl Query {
    /// `fixed` is what the name of the command determines.
    fn parse(args: Arguments<'_>, key: usize, fixed: Option<(Unit, Direction)>) -> Result<Self, ErrorReply> {
        let (unit, direction) = fixed.unwrap_or((Unit::Rank, Ascending));
        let mut query = Self { key, unit, direction, offset: 0, count: -1, has_scores: false };
        let mut index = key + 3;
        while index < args.all.len() {
            match args.keyword(index).as_str() {
                "withscores" if args.name != "zrangestore" => query.has_scores = true,
                "limit" if index + 2 < args.all.len() => {
                    query.offset = args.integer(index + 1)?;
                    query.count = args.integer(index + 2)?;
                    index += 2;
                }
                "rev" if fixed.is_none() && query.direction == Ascending => query.direction = Descending,
                "byscore" if fixed.is_none() && query.unit == Unit::Rank => query.unit = Unit::Score,
                "bylex" if fixed.is_none() && query.unit == Unit::Rank => query.unit = Unit::Lex,
                _ => return Err(ErrorReply::SYNTAX),
            }
            index += 1;
        }
        match query.unit {
            Unit::Rank if query.count != -1 => Err(ErrorReply::fixed(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            )),
            Unit::Lex if query.has_scores => {
                Err(ErrorReply::fixed("ERR syntax error, WITHSCORES not supported in combination with BYLEX"))
            }
            Unit::Rank => Ok(Self { offset: 0, ..query }),
            Unit::Score | Unit::Lex => Ok(query),
        }
    }

    fn run(&self, db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Vec<Scored>> {
        let (head, ranks) = locate(db, args, self.key, self.unit, self.direction)?;
        // A negative offset skips all members, and a negative count takes all.
        let [offset, count] = [self.offset, self.count].map(|number| usize::try_from(number).unwrap_or(usize::MAX));
        let limited = (offset..ranks.len()).take(count).map(|at| ranks.start + self.direction.rank(at, ranks.len()));
        Ok(at_ranks(db, &head, self.unit.by(), limited)?)
    }
}

pub(super) fn list(db: &mut Database<'_>, args: Arguments<'_>, fixed: Option<(Unit, Direction)>) -> Outcome<Value> {
    let query = Query::parse(args, 1, fixed)?;
    Ok(reply(query.run(db, args)?, query.has_scores))
}

pub(super) fn store(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let members = Query::parse(args, 2, None)?.run(db, args)?;
    replace(db, args.key(), members)
}

pub(super) fn count(db: &mut Database<'_>, args: Arguments<'_>, unit: Unit) -> Outcome<Value> {
    locate(db, args, 1, unit, Ascending).map(|(_, ranks)| Value::count(ranks.len()))
}

pub(super) fn remove(db: &mut Database<'_>, args: Arguments<'_>, unit: Unit) -> Outcome<Value> {
    let (head, ranks) = locate(db, args, 1, unit, Ascending)?;
    let ranges = db.index_ranks(&head, unit.by(), ranks)?;
    Ok(Value::Integer(db.trim(head, unit.by(), ranges, args)?))
}

/// The ascending ranks between the two bounds that follow the argument `key`.
fn locate(
    db: &mut Database<'_>,
    args: Arguments<'_>,
    key: usize,
    unit: Unit,
    direction: Direction,
) -> Outcome<(Head, Range<usize>)> {
    let (lower, upper) = if direction == Ascending { (key + 1, key + 2) } else { (key + 2, key + 1) };
    if unit == Unit::Rank {
        let ascending = |index| args.integer(index).map(|rank| if direction == Ascending { rank } else { -1 - rank });
        let first = ascending(lower)?;
        let last = ascending(upper)?;
        let head = db.collection(&args.all[key], SORTED_SET)?;
        let len = db.order(&head, By::SortKey)?.len();
        return Ok((head, rank_range(first, last, len)));
    }
    let parse = if unit == Unit::Score { Cut::of_score } else { Cut::of_member };
    let start = parse(&args.all[lower], false)?;
    let end = parse(&args.all[upper], true)?;
    let head = db.collection(&args.all[key], SORTED_SET)?;
    let ranks = start.rank(db, &head, unit.by())?..end.rank(db, &head, unit.by())?;
    Ok((head, ranks))
}

//! Commands that look for a value in a list.

use std::ops::Range;

use super::List;
use super::ends::{push, rank_from};
use polyarch_crdt::position::{self, End};

use crate::database::{Database, Outcome};
use crate::index::{By, Order, fingerprint};
use crate::{Aborted, Arguments, ErrorReply, LIST, Value};

const ZERO_RANK: ErrorReply = ErrorReply::fixed(
    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from \
     the end of the list",
);

/// The matches that a command wants.
struct Search {
    from: End,
    skipped: u64,
    count: usize,
    examined_max: usize,
}

impl Search {
    const FIRST: Self = Self { from: End::Left, skipped: 0, count: 1, examined_max: usize::MAX };

    /// Reads only the values whose fingerprints match.
    fn ranks(mut self, db: &mut Database<'_>, list: &List, value: &[u8]) -> Result<Vec<usize>, Aborted> {
        let wanted = fingerprint(value);
        let mut ranks = Vec::new();
        let mut distances = 0..list.len.min(self.examined_max);
        let mut candidates_max = self.count.saturating_add(self.skipped as usize);
        while !distances.is_empty() {
            let candidates = self.candidates(db.order(&list.head, By::Element)?, wanted, &distances, candidates_max);
            distances.start = candidates.get(candidates_max - 1).map_or(distances.end, |last| last + 1);
            db.count_work(distances.start * size_of_val(&wanted))?;
            // Each round passes over the earlier elements again, so there must be few.
            candidates_max = candidates_max.saturating_mul(2);
            for rank in candidates.into_iter().map(|distance| rank_from(self.from, distance, list.len)) {
                if list.value(db, rank)? != value {
                    continue;
                }
                if self.skipped > 0 {
                    self.skipped -= 1;
                    continue;
                }
                db.reserve(0)?;
                ranks.push(rank);
                if ranks.len() == self.count {
                    return Ok(ranks);
                }
            }
        }
        Ok(ranks)
    }

    /// The first `max` of these distances whose elements have a fingerprint.
    fn candidates(&self, order: &Order, wanted: u32, distances: &Range<usize>, max: usize) -> Vec<usize> {
        let mut fingerprints = order.fingerprints();
        let from_end = std::iter::from_fn(|| match self.from {
            End::Left => fingerprints.next(),
            End::Right => fingerprints.next_back(),
        });
        let examined = from_end.enumerate().take(distances.end).skip(distances.start);
        examined.filter(|(_, found)| *found == wanted).map(|(distance, _)| distance).take(max).collect()
    }
}

fn end_of_sign(number: i64) -> End {
    if number < 0 { End::Right } else { End::Left }
}

fn unlimited_if_zero(limit: usize) -> usize {
    if limit == 0 { usize::MAX } else { limit }
}

pub(super) fn find(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let mut search = Search::FIRST;
    let mut returns_array = false;
    for index in (4..=args.all.len()).step_by(2) {
        match args.keyword(index - 1).as_str() {
            _ if index == args.all.len() => return Err(ErrorReply::SYNTAX.into()),
            "rank" => {
                let rank = args.negatable(index)?;
                search.from = end_of_sign(rank);
                search.skipped = rank.unsigned_abs().checked_sub(1).ok_or(ZERO_RANK)?;
            }
            "count" => {
                search.count = unlimited_if_zero(args.at_least(index, 0, "ERR COUNT can't be negative")?);
                returns_array = true;
            }
            "maxlen" => {
                search.examined_max = unlimited_if_zero(args.at_least(index, 0, "ERR MAXLEN can't be negative")?);
            }
            _ => return Err(ErrorReply::SYNTAX.into()),
        }
    }
    let list = List::open(db, args.key())?;
    let mut ranks = search.ranks(db, &list, &args.all[2])?.into_iter().map(Value::count);
    Ok(if returns_array { Value::Array(ranks.collect()) } else { ranks.next().unwrap_or(Value::Null) })
}

pub(super) fn remove(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let signed = args.integer(2)?;
    let count = unlimited_if_zero(signed.unsigned_abs() as usize);
    let list = List::open(db, args.key())?;
    let ranks = Search { from: end_of_sign(signed), count, ..Search::FIRST }.ranks(db, &list, &args.all[3])?;
    let positions: Vec<_> = ranks.into_iter().map(|rank| list.position(db, rank)).collect::<Result<_, _>>()?;
    db.remove_elements(args.key(), LIST, &positions).map(Value::Integer)
}

pub(super) fn insert(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let offset = args.choice(2, &[("before", 0), ("after", 1)])?;
    let list = List::open(db, args.key())?;
    if list.len == 0 {
        return Ok(Value::Integer(0));
    }
    let Some(pivot) = Search::FIRST.ranks(db, &list, &args.all[3])?.pop() else { return Ok(Value::Integer(-1)) };
    let rank = pivot + offset;
    if rank == 0 || rank == list.len {
        return push(db, args.key(), if rank == 0 { End::Left } else { End::Right }, args.rest(4));
    }
    let position = position::between(&list.position(db, rank - 1)?, &list.position(db, rank)?, db.dot());
    db.put_elements(args.key(), LIST, [(position, args.at(4))])?;
    Ok(Value::count(list.len + 1))
}

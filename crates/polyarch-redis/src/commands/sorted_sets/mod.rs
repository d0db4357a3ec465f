//! Commands on sorted sets.

mod add;
mod combine;
mod pops;
mod ranges;

use bytes::Bytes;

use crate::Flag::{self, Blocks, Conditional, Range, Read, ReturnsOne, Write};
use crate::SetOperator::{Difference, Intersection, Union};
use crate::commands::sets::STORES;
use crate::database::ties::Tie;
use crate::database::{Database, Outcome};
use crate::index::By;
use crate::records::head::Head;
use crate::spec::{ALL_BUT_LAST, ONE, TWO, counted, spec};
use crate::types::sorted_set::{score_of, score_text, sort_key, split_sort_key};
use crate::{Aborted, Arguments, ErrorReply, KeySpec, SORTED_SET, Spec, Value};
use Direction::{Ascending, Descending};
use ranges::Unit::{Lex, Rank, Score};

const LISTS: &[Flag] = &[Read, Range];
const TAKES_ONE: &[Flag] = &[Write, Conditional, ReturnsOne];
const TAKES_MANY: &[Flag] = &[Write, Conditional, Range];
const AWAITS_ONE: &[Flag] = &[Write, Conditional, ReturnsOne, Blocks];
const TARGET_AND_COUNTED: KeySpec = KeySpec::Counted { count: 2, has_target: true };

pub(super) const COMMANDS: &[Spec] = &[
    spec("bzmpop", -5, &[Write, Conditional, Range, Blocks], counted(2), pops::blocking_pop_many),
    spec("bzpopmax", -3, AWAITS_ONE, ALL_BUT_LAST, |db, args| pops::blocking_pop(db, args, Descending)),
    spec("bzpopmin", -3, AWAITS_ONE, ALL_BUT_LAST, |db, args| pops::blocking_pop(db, args, Ascending)),
    spec("zadd", -4, &[Write], ONE, add::add).with_flags(add::flags),
    spec("zcard", 2, &[Read], ONE, length),
    spec("zcount", 4, &[Read], ONE, |db, args| ranges::count(db, args, Score)),
    spec("zdiff", -3, LISTS, counted(1), |db, args| combine::list(db, args, Difference)),
    spec("zdiffstore", -4, STORES, TARGET_AND_COUNTED, |db, args| combine::store(db, args, Difference)),
    spec("zincrby", 4, &[Write], ONE, add::increment),
    spec("zinter", -3, LISTS, counted(1), |db, args| combine::list(db, args, Intersection)),
    spec("zintercard", -3, LISTS, counted(1), combine::count),
    spec("zinterstore", -4, STORES, TARGET_AND_COUNTED, |db, args| combine::store(db, args, Intersection)),
    spec("zlexcount", 4, &[Read], ONE, |db, args| ranges::count(db, args, Lex)),
    spec("zmpop", -4, TAKES_MANY, counted(1), pops::pop_many),
    spec("zmscore", -3, &[Read], ONE, |db, args| scores(db, args).map(Value::Array)),
    spec("zpopmax", -2, TAKES_ONE, ONE, |db, args| pops::pop(db, args, Descending)).with_flags(pop_flags),
    spec("zpopmin", -2, TAKES_ONE, ONE, |db, args| pops::pop(db, args, Ascending)).with_flags(pop_flags),
    spec("zrange", -4, LISTS, ONE, |db, args| ranges::list(db, args, None)),
    spec("zrangebylex", -4, LISTS, ONE, |db, args| ranges::list(db, args, Some((Lex, Ascending)))),
    spec("zrangebyscore", -4, LISTS, ONE, |db, args| ranges::list(db, args, Some((Score, Ascending)))),
    spec("zrangestore", -5, STORES, TWO, ranges::store),
    spec("zrank", -3, &[Read], ONE, |db, args| rank(db, args, Ascending)),
    spec("zrem", -3, &[Write, Conditional], ONE, remove),
    spec("zremrangebylex", 4, &[Write], ONE, |db, args| ranges::remove(db, args, Lex)),
    spec("zremrangebyrank", 4, &[Write], ONE, |db, args| ranges::remove(db, args, Rank)),
    spec("zremrangebyscore", 4, &[Write], ONE, |db, args| ranges::remove(db, args, Score)),
    spec("zrevrange", -4, LISTS, ONE, |db, args| ranges::list(db, args, Some((Rank, Descending)))),
    spec("zrevrangebylex", -4, LISTS, ONE, |db, args| ranges::list(db, args, Some((Lex, Descending)))),
    spec("zrevrangebyscore", -4, LISTS, ONE, |db, args| ranges::list(db, args, Some((Score, Descending)))),
    spec("zrevrank", -3, &[Read], ONE, |db, args| rank(db, args, Descending)),
    spec("zscore", 3, &[Read], ONE, |db, args| Ok(scores(db, args)?.remove(0))),
    spec("zunion", -3, LISTS, counted(1), |db, args| combine::list(db, args, Union)),
    spec("zunionstore", -4, STORES, TARGET_AND_COUNTED, |db, args| combine::store(db, args, Union)),
];

/// What a score can add to a reply.
const SCORE_BYTES: usize = 32;

/// A member with its score.
type Scored = (Bytes, f64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    Ascending,
    Descending,
}

impl Direction {
    /// Converts between ranks in this direction and ascending ranks.
    fn rank(self, rank: usize, len: usize) -> usize {
        if self == Ascending { rank } else { len.saturating_sub(rank + 1) }
    }
}

fn pop_flags(args: Arguments<'_>) -> &'static [Flag] {
    if args.all.len() > 2 { TAKES_MANY } else { TAKES_ONE }
}

fn length(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let head = db.collection(args.key(), SORTED_SET)?;
    Ok(Value::count(db.order(&head, By::Element)?.len()))
}

/// Job schedulers claim a member by removing it, so only one client should succeed.
fn remove(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    db.remove_elements(args.key(), SORTED_SET, args.rest(2)).map(Value::Integer)
}

fn scores(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Vec<Value>> {
    let values = db.get_elements(args.key(), SORTED_SET, args.rest(2))?;
    Ok(values.into_iter().map(|text| text.map_or(Value::Null, |text| Value::Double(score_of(&text).into()))).collect())
}

fn rank(db: &mut Database<'_>, args: Arguments<'_>, direction: Direction) -> Outcome<Value> {
    let has_score = match args.all.len() {
        3 => false,
        4 => args.choice(3, &[("withscore", true)])?,
        _ => return Err(ErrorReply::arity(args.name).into()),
    };
    let head = db.collection(args.key(), SORTED_SET)?;
    let Some(score) = score(db, &head, &args.all[2])? else {
        return Ok(if has_score { Value::NullArray } else { Value::Null });
    };
    let key = sort_key(score, &head.elements(SORTED_SET).stored_name(&args.all[2]));
    let ascending = db.rank_of_member(&head, By::SortKey, &key.into(), &args.all[2])?;
    let rank = Value::count(direction.rank(ascending, db.order(&head, By::SortKey)?.len()));
    Ok(if has_score { Value::Array(vec![rank, Value::Double(score.into())]) } else { rank })
}

fn score(db: &mut Database<'_>, head: &Head, member: &[u8]) -> Result<Option<f64>, Aborted> {
    Ok(db.element_of(head, member)?.as_deref().map(score_of))
}

/// The members that have these ranks.
fn at_ranks(
    db: &mut Database<'_>,
    head: &Head,
    by: By,
    ranks: impl Iterator<Item = usize>,
) -> Result<Vec<Scored>, Aborted> {
    let mut members = Vec::new();
    let mut tie = Tie::default();
    let elements = head.elements(SORTED_SET);
    for rank in ranks {
        let Some(key) = db.member_at_rank(head, by, rank, &mut tie)? else { break };
        let (stored_name, score) = match by {
            By::SortKey => split_sort_key(key),
            By::Element => {
                let value = db.element_draft(head, &elements.record_key(&key))?.value();
                (key, score_of(&value.unwrap_or_default()))
            }
        };
        let member = db.whole_name(elements, stored_name)?;
        db.reserve(member.len() + SCORE_BYTES)?;
        members.push((member, score));
    }
    Ok(members)
}

fn pair((member, score): Scored) -> [Value; 2] {
    [Value::Bulk(member), Value::Double(score.into())]
}

fn reply(members: Vec<Scored>, has_scores: bool) -> Value {
    if has_scores {
        Value::Pairs(members.into_iter().flat_map(pair).collect())
    } else {
        Value::Array(members.into_iter().map(|(member, _)| Value::Bulk(member)).collect())
    }
}

/// Replaces a key of any type.
fn replace(db: &mut Database<'_>, key: &[u8], members: impl IntoIterator<Item = Scored>) -> Outcome<Value> {
    let elements = members.into_iter().map(|(member, score)| (member, score_text(score)));
    db.replace_with_elements(key, SORTED_SET, elements.collect()).map(Value::Integer)
}

//! Unions, intersections and differences of sorted sets and sets.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{self, Break, Continue};

use bytes::Bytes;

use super::{SCORE_BYTES, Scored, replace, reply};
use crate::SetOperator::{self, Difference, Intersection, Union};
use crate::commands::sets::{check_set_count, parse_limit};
use crate::database::{Database, Outcome, PAGE_RECORDS};
use crate::records::head::Head;
use crate::types::sorted_set::{normalized, score_of};
use crate::{Aborted, Arguments, CollectionType, ErrorReply, KeyType, Part, SET, SORTED_SET, Value};

type Aggregate = fn(f64, f64) -> f64;

const SUM: Aggregate = |one, other| one + other;
const AGGREGATES: [(&str, Aggregate); 3] = [("sum", SUM), ("min", f64::min), ("max", f64::max)];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Output {
    List,
    Store,
    Count,
}

struct Input {
    head: Head,
    of: CollectionType,
    len: i64,
    weight: f64,
}

impl Input {
    fn open(db: &mut Database<'_>, key: &[u8]) -> Outcome<Self> {
        let mut head = db.head(key)?;
        // Frees an expired or hidden string.
        head.draft.remove(Part::Value);
        let of = if head.of == Some(KeyType::Collection(SET)) { SET } else { SORTED_SET };
        Ok(Self { head, of, len: db.count_elements(key, of)?, weight: 1.0 })
    }

    fn weighted_score(&self, value: &[u8]) -> f64 {
        if self.of == SET { self.weight } else { self.weight * score_of(value) }
    }
}

struct Combination {
    operator: SetOperator,
    inputs: Vec<Input>,
    aggregate: Aggregate,
    has_scores: bool,
    limit: usize,
}

impl Combination {
    fn open(db: &mut Database<'_>, args: Arguments<'_>, operator: SetOperator, output: Output) -> Outcome<Self> {
        let first = if output == Output::Store { 3 } else { 2 };
        let Ok(len @ 1..) = usize::try_from(args.integer(first - 1)?) else {
            let name = args.name;
            return Err(ErrorReply::new(format_args!("at least 1 input key is needed for '{name}' command")).into());
        };
        let keys = args.rest(first).get(..len).ok_or(ErrorReply::SYNTAX)?;
        check_set_count(len).map_err(ErrorReply::new)?;
        let inputs = keys.iter().map(|key| Input::open(db, key)).collect::<Outcome<_>>()?;
        let mut combination = Self { operator, inputs, aggregate: SUM, has_scores: false, limit: usize::MAX };
        let mut index = first + len;
        while index < args.all.len() {
            index += 1 + combination.parse_option(args, index, output)?;
        }
        // An intersection scans only its first input. Redis adds scores in this order too, which decides the rounding.
        if operator != Difference {
            combination.inputs.sort_by_key(|input| input.len);
        }
        Ok(combination)
    }

    /// Returns the number of the option's arguments.
    fn parse_option(&mut self, args: Arguments<'_>, index: usize, output: Output) -> Result<usize, ErrorReply> {
        let aggregates = self.operator != Difference && output != Output::Count;
        let rest = args.rest(index + 1).len();
        match args.keyword(index).as_str() {
            "weights" if aggregates && rest >= self.inputs.len() => {
                for (input, index) in self.inputs.iter_mut().zip(index + 1..) {
                    input.weight = args.float(index).or(Err(ErrorReply::fixed("ERR weight value is not a float")))?;
                }
                Ok(self.inputs.len())
            }
            "aggregate" if aggregates => {
                self.aggregate = args.choice(index + 1, &AGGREGATES)?;
                Ok(1)
            }
            "withscores" if output == Output::List => {
                self.has_scores = true;
                Ok(0)
            }
            "limit" if output == Output::Count && rest > 0 => {
                self.limit = parse_limit(args, index + 1)?;
                Ok(1)
            }
            _ => Err(ErrorReply::SYNTAX),
        }
    }

    /// Visits the members of the result. A union visits a member once for each input that has it.
    fn visit(
        &self,
        db: &mut Database<'_>,
        mut visit: impl FnMut(&mut Database<'_>, Scored) -> Result<ControlFlow<()>, Aborted>,
    ) -> Result<(), Aborted> {
        let (scanned, probed) = self.inputs.split_at(if self.operator == Union { self.inputs.len() } else { 1 });
        let probed: Vec<&Input> = probed.iter().filter(|input| input.len > 0).collect();
        for input in scanned.iter().filter(|input| input.len > 0) {
            db.visit_elements(input.head.elements(input.of), None, PAGE_RECORDS, |db, member, draft| {
                let mut score = normalized(input.weighted_score(&draft.value().unwrap_or_default()));
                for other in &probed {
                    match (db.element_of(&other.head, &member)?, self.operator) {
                        (Some(value), Intersection) => score = self.aggregated(score, other.weighted_score(&value)),
                        (None, Difference) => {}
                        _ => return Ok(Continue(())),
                    }
                }
                visit(db, (member, score))
            })?;
        }
        Ok(())
    }

    fn aggregated(&self, one: f64, other: f64) -> f64 {
        normalized((self.aggregate)(one, other))
    }

    fn members(&self, db: &mut Database<'_>) -> Result<BTreeMap<Bytes, f64>, Aborted> {
        let mut members = BTreeMap::new();
        self.visit(db, |db, (member, score)| {
            if let Some(held) = members.get_mut(&member) {
                *held = self.aggregated(*held, score);
            } else {
                db.reserve(member.len() + SCORE_BYTES)?;
                members.insert(member, score);
            }
            Ok(Continue(()))
        })?;
        Ok(members)
    }
}

pub(super) fn list(db: &mut Database<'_>, args: Arguments<'_>, operator: SetOperator) -> Outcome<Value> {
    let combination = Combination::open(db, args, operator, Output::List)?;
    let mut members: Vec<Scored> = combination.members(db)?.into_iter().collect();
    members.sort_by(|(_, one), (_, other)| one.total_cmp(other));
    Ok(reply(members, combination.has_scores))
}

pub(super) fn store(db: &mut Database<'_>, args: Arguments<'_>, operator: SetOperator) -> Outcome<Value> {
    let members = Combination::open(db, args, operator, Output::Store)?.members(db)?;
    replace(db, args.key(), members)
}

pub(super) fn count(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let combination = Combination::open(db, args, Intersection, Output::Count)?;
    let mut count = 0;
    combination.visit(db, |_, _| {
        count += 1;
        Ok(if count < combination.limit { Continue(()) } else { Break(()) })
    })?;
    Ok(Value::count(count))
}

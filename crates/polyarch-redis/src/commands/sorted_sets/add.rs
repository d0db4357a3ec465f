//! `ZADD` and `ZINCRBY`.

use super::score;
use crate::Flag::{self, Conditional, Write};
use crate::commands::floats::increment_element_to;
use crate::database::{Database, Outcome};
use crate::types::sorted_set::{score_of, score_text};
use crate::{Arguments, ErrorReply, SORTED_SET, ScoreRule, Value};

#[derive(Default)]
struct Options {
    if_absent: bool,
    if_present: bool,
    if_greater: bool,
    if_less: bool,
    counts_changes: bool,
    increments: bool,
}

impl Options {
    /// Also returns the index of the first score.
    fn parse(args: Arguments<'_>) -> (Self, usize) {
        let mut options = Self::default();
        let mut index = 2;
        loop {
            match args.keyword(index).as_str() {
                "nx" => options.if_absent = true,
                "xx" => options.if_present = true,
                "gt" => options.if_greater = true,
                "lt" => options.if_less = true,
                "ch" => options.counts_changes = true,
                "incr" => options.increments = true,
                _ => return (options, index),
            }
            index += 1;
        }
    }

    /// `rest` is the number of arguments after the options.
    fn check(&self, rest: usize) -> Result<(), ErrorReply> {
        if rest == 0 || rest % 2 == 1 {
            Err(ErrorReply::SYNTAX)
        } else if self.if_absent && self.if_present {
            Err(ErrorReply::fixed("ERR XX and NX options at the same time are not compatible"))
        } else if u8::from(self.if_absent) + u8::from(self.if_greater) + u8::from(self.if_less) > 1 {
            Err(ErrorReply::fixed("ERR GT, LT, and/or NX options at the same time are not compatible"))
        } else if self.increments && rest > 2 {
            Err(ErrorReply::fixed("ERR INCR option supports a single increment-element pair"))
        } else {
            Ok(())
        }
    }

    fn rule(&self) -> Option<ScoreRule> {
        if self.if_greater { Some(ScoreRule::Greatest) } else { self.if_less.then_some(ScoreRule::Least) }
    }

    fn allows(&self, old: Option<f64>, new: f64) -> bool {
        let Some(old) = old else { return !self.if_present };
        !(self.if_absent || (self.if_greater && new <= old) || (self.if_less && new >= old))
    }
}

pub(super) fn flags(args: Arguments<'_>) -> &'static [Flag] {
    let (Options { if_absent, if_present, if_greater, if_less, .. }, _) = Options::parse(args);
    if if_absent || if_present || if_greater || if_less { &[Write, Conditional] } else { &[Write] }
}

/// An unchanged score is written again, so that the member survives a concurrent removal.
pub(super) fn add(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let (options, first) = Options::parse(args);
    options.check(args.all.len() - first)?;
    if options.increments {
        return increment_if(db, args, first, &options);
    }
    let scores: Vec<f64> = (first..args.all.len()).step_by(2).map(|at| args.float(at)).collect::<Result<_, _>>()?;
    let open = if options.if_present { Database::collection } else { Database::collection_to_extend };
    let mut head = open(db, args.key(), SORTED_SET)?;
    if options.if_present && head.of.is_none() {
        return Ok(Value::Integer(0));
    }
    let rule = options.rule().filter(|_| db.transaction.flags_scores);
    let mut is_written = false;
    let mut added = 0;
    let mut changed = 0;
    for (new, member) in scores.into_iter().zip(args.rest(first + 1).iter().step_by(2)) {
        let record_key = db.element_key(head.elements(SORTED_SET), member)?;
        let mut draft = db.element_draft(&head, &record_key)?;
        let old = draft.value().as_deref().map(score_of);
        if options.allows(old, new) {
            draft.delete_hidden_increments();
            draft.set_value(score_text(new));
            if let Some(rule) = rule {
                draft.flag_score(rule);
            }
            db.store_element(head.elements(SORTED_SET), member, record_key, draft)?;
            is_written = true;
            added += i64::from(old.is_none());
            changed += i64::from(old != Some(new));
        }
    }
    if changed > 0 {
        db.note_modified(&head);
    }
    if is_written {
        head.mark_as(SORTED_SET);
        db.store(head.record_key, head.draft);
    }
    Ok(Value::Integer(if options.counts_changes { changed } else { added }))
}

pub(super) fn increment(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    increment_if(db, args, 2, &Options::default())
}

/// `first` is the index of the amount.
fn increment_if(db: &mut Database<'_>, args: Arguments<'_>, first: usize, options: &Options) -> Outcome<Value> {
    let amount = args.float(first)?;
    let member = &args.all[first + 1];
    let head = db.collection(args.key(), SORTED_SET)?;
    let old = score(db, &head, member)?;
    let new = old.unwrap_or_default() + amount;
    if !options.allows(old, new) {
        return Ok(Value::Null);
    }
    if new.is_nan() {
        return Err(ErrorReply::fixed("ERR resulting score is not a number (NaN)").into());
    }
    increment_element_to(db, args.key(), SORTED_SET, member, score_text(new))?;
    Ok(Value::Double(new.into()))
}

//! The rule check: whether the result of a merge rule depends on more than the set of its writes.
//!
//! Every deterministic rule converges, because it runs on reads. But a client can write back a merged value before its
//! node has received all concurrent writes. That changes nothing if a rule `m` satisfies, for siblings `S` and `T`:
//!
//! - `m(S)` is the same each time, and for every order of `S`;
//! - `m(S with copies) = m(S)`;
//! - `m({m(S)} ∪ T) = m(S ∪ T)`, where `m(S)` is the selected write, or else has the server and time of the latest in `S`.
//!
//! [`check`] searches for values that violate one of these. It tries simple values first, so that a counterexample is
//! easy to understand.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde_json::{Value, json};

use super::{Candidate, FieldMerge, is_valid_result};
use crate::document::normalized;
use crate::{Dot, Hlc, Origin};

/// The number of random sets that are tried in addition to all small ones.
const RANDOM_SETS: usize = 2_000;
/// The most sample values that are tried.
pub const SAMPLES_MAX: usize = 24;
/// The samples with which every property is tried first.
const FIRST_SAMPLES: usize = 6;
/// The seed of the random sets.
const SEED: u64 = 0x9e37_79b9_7f4a_7c15;

/// A property that a rule does not have.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Breach {
    /// The rule returned different results for the same input.
    #[error(
        "it is not deterministic: for {} it returns first {} and then {}. Nodes would never converge",
        listed(.of), shown(.first), shown(.then)
    )]
    Differs {
        /// The input values.
        of: Vec<Value>,
        /// The first result.
        first: Option<Value>,
        /// The second result.
        then: Option<Value>,
    },
    /// The result depends on the order of the values.
    #[error(
        "it is not commutative: for {} it returns {}, but for the order {} it returns {}. The result depends on \
         the order of the GTIDs",
        listed(.of), shown(.gives), listed(.reordered), shown(.then)
    )]
    Order {
        /// The input values.
        of: Vec<Value>,
        /// The result.
        gives: Option<Value>,
        /// The same values in another order.
        reordered: Vec<Value>,
        /// The result for that order.
        then: Option<Value>,
    },
    /// The result depends on how often a value occurs.
    #[error(
        "it is not idempotent: for {} it returns {}, but with {} repeated it returns {}. The result depends on \
         how often a value was written",
        listed(.of), shown(.gives), .twice, shown(.then)
    )]
    Copies {
        /// The input values.
        of: Vec<Value>,
        /// The result.
        gives: Option<Value>,
        /// The repeated value.
        twice: Value,
        /// The result with the repetition.
        then: Option<Value>,
    },
    /// The result depends on the groups in which the values arrive.
    #[error(
        "it is not associative: for {} it returns {}, and for that result with {} it returns {}, but for all values \
         together it returns {}. The result can depend on who wrote a merged value back in between",
        listed(.of), .gives, listed(.with), shown(.then), shown(.at_once)
    )]
    Groups {
        /// The values that were merged first.
        of: Vec<Value>,
        /// Their result.
        gives: Value,
        /// The values that arrived later.
        with: Vec<Value>,
        /// The result of merging the first result with the later values.
        then: Option<Value>,
        /// The result of merging all values together.
        at_once: Option<Value>,
    },
    /// The rule returns a non-empty object.
    #[error(
        "for {} it returns the object {}; an object's members are separate fields, so return an array or a string",
        listed(.of), short(.gives)
    )]
    Object {
        /// The input values.
        of: Vec<Value>,
        /// The result.
        gives: Value,
    },
    /// The rule panics on some values.
    #[error("it panics on {}; a rule must accept any JSON value", listed(.of))]
    Panics {
        /// The input values.
        of: Vec<Value>,
    },
}

/// A breach, with the writes that show it.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Counterexample {
    /// The property that the rule does not have.
    pub breach: Box<Breach>,
    /// The concurrent writes, in order of time.
    pub writes: Vec<Candidate>,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let write = |one: &Candidate| {
            format!("server {} wrote {} at time {}", one.server_id(), short(&one.value), one.hlc.millis())
        };
        let writes: Vec<String> = self.writes.iter().map(write).collect();
        write!(f, "{}. In this case, {}", self.breach, writes.join(", "))
    }
}

/// Searches for a counterexample, with values of all types and with `samples` of the data that the rule is for. The
/// same rule and samples give the same result.
///
/// # Errors
/// The simplest case that was found.
pub fn check(rule: &dyn FieldMerge, path: &str, samples: &[Value]) -> Result<(), Box<Breach>> {
    search(rule, path, samples).map_err(|counterexample| counterexample.breach)
}

/// Like [`check`], but the error also has the servers and timestamps of the writes.
///
/// # Errors
/// The simplest case that was found.
pub fn search(rule: &dyn FieldMerge, path: &str, samples: &[Value]) -> Result<(), Counterexample> {
    let pool = joined(&simple_values(), &samples_beyond(&simple_values(), samples));
    let checked = Checked { rule, path };
    checked.pairs(&pool)?;
    checked.triples(&pool)?;
    checked.random_sets(&pool, RANDOM_SETS)
}

/// Like [`search`], for a rule that is slower and may merge nothing but `samples`. It tries those first and most often.
///
/// # Errors
/// The first case that was found.
pub fn search_samples_first(rule: &dyn FieldMerge, path: &str, samples: &[Value]) -> Result<(), Counterexample> {
    let samples = samples_beyond(&[], samples);
    let pool = joined(&samples, &simple_values());
    let checked = Checked { rule, path };
    // The caller can end the search of an expensive rule before all pairs are tried.
    if samples.len() > FIRST_SAMPLES {
        checked.pairs(&samples[..FIRST_SAMPLES])?;
        checked.triples(&samples[..FIRST_SAMPLES])?;
    }
    checked.pairs(&pool)?;
    checked.triples(&joined(&samples, &[json!(1), json!("a"), json!(null)]))?;
    checked.triples(&simple_values())?;
    if samples.len() > 1 {
        checked.random_sets(&samples, RANDOM_SETS / 10)?;
    }
    checked.random_sets(&pool, RANDOM_SETS / 10)
}

/// The first distinct samples that are not `known`.
fn samples_beyond(known: &[Value], samples: &[Value]) -> Vec<Value> {
    // A rule never has to distinguish `20` from `20.0`.
    let samples: Vec<Value> = samples.iter().cloned().map(normalized).collect();
    joined(known, &samples).into_iter().skip(known.len()).take(SAMPLES_MAX).collect()
}

/// The distinct values of both lists, in order.
fn joined(first: &[Value], second: &[Value]) -> Vec<Value> {
    let mut all = Vec::new();
    for value in first.iter().chain(second) {
        if !all.contains(value) {
            all.push(value.clone());
        }
    }
    all
}

/// Easily understood values first, then the edge cases that rules overlook. A non-empty object is never a field's
/// value.
fn simple_values() -> Vec<Value> {
    vec![
        json!(1),
        json!(2),
        json!(4),
        json!("a"),
        json!("b"),
        json!("ab"),
        json!(true),
        json!(false),
        json!(["a"]),
        json!(["b", "a"]),
        json!(null),
        json!(0),
        json!(-1),
        json!(1.5),
        json!(""),
        json!([]),
        json!({}),
        json!(u64::MAX),
        json!(1e300),
        json!("é".repeat(1_000)),
    ]
}

/// Siblings with these values, written one after another by different servers.
pub fn candidates<'a>(values: impl IntoIterator<Item = &'a Value>) -> Vec<Candidate> {
    let candidate = |(value, at): (&Value, u32)| Candidate {
        value: value.clone(),
        dot: Dot::new(Origin::new(at, at), 1),
        hlc: Hlc::new(u64::from(at), 0),
    };
    values.into_iter().zip(1..).map(candidate).collect()
}

struct Checked<'a> {
    rule: &'a dyn FieldMerge,
    path: &'a str,
}

impl Checked<'_> {
    fn pairs(&self, pool: &[Value]) -> Result<(), Counterexample> {
        for (second, two) in pool.iter().enumerate() {
            for one in &pool[..second] {
                case([one, two], |writes| self.alone(writes))?;
            }
        }
        Ok(())
    }

    fn triples(&self, pool: &[Value]) -> Result<(), Counterexample> {
        for (third, three) in pool.iter().enumerate() {
            for (second, two) in pool[..third].iter().enumerate() {
                for one in &pool[..second] {
                    case([one, two, three], |writes| self.in_groups(writes))?;
                }
            }
        }
        Ok(())
    }

    fn random_sets(&self, pool: &[Value], count: usize) -> Result<(), Counterexample> {
        let mut random = SEED;
        for _ in 0..count {
            let len = 3 + sample(&mut random, 3);
            let sampled: Vec<&Value> = (0..len).map(|_| &pool[sample(&mut random, pool.len())]).collect();
            case(sampled, |writes| self.alone(writes).and_then(|()| self.in_groups(writes)))?;
        }
        Ok(())
    }

    /// The merged value of siblings. Equal siblings give their common value without calling the rule.
    fn merge(&self, of: &[Candidate]) -> Result<Option<Value>, Box<Breach>> {
        if of.windows(2).all(|pair| pair[0].value == pair[1].value) {
            return Ok(of.first().map(|only| only.value.clone()));
        }
        let merged = catch_unwind(AssertUnwindSafe(|| self.rule.merge(self.path, of)))
            .map_err(|_| Box::new(Breach::Panics { of: values(of) }))?;
        match merged {
            Some(gives) if !is_valid_result(&gives, of) => Err(Box::new(Breach::Object { of: values(of), gives })),
            merged => Ok(merged),
        }
    }

    /// Checks the properties of a single set of siblings.
    fn alone(&self, of: &[Candidate]) -> Result<(), Box<Breach>> {
        let gives = self.merge(of)?;
        let again = self.merge(of)?;
        if again != gives {
            return Err(Box::new(Breach::Differs { of: values(of), first: gives, then: again }));
        }
        for turn in 1..of.len() {
            let mut reordered = of.to_vec();
            reordered.rotate_left(turn);
            let then = self.merge(&reordered)?;
            if then != gives {
                let reordered = values(&reordered);
                return Err(Box::new(Breach::Order { of: values(of), gives, reordered, then }));
            }
        }
        for (at, twice) in of.iter().enumerate() {
            let mut copied = of.to_vec();
            copied.insert(at, twice.clone());
            let then = self.merge(&copied)?;
            if then != gives {
                let twice = twice.value.clone();
                return Err(Box::new(Breach::Copies { of: values(of), gives, twice, then }));
            }
        }
        Ok(())
    }

    /// Checks the result when some siblings are merged before the others arrive.
    fn in_groups(&self, all: &[Candidate]) -> Result<(), Box<Breach>> {
        let at_once = self.merge(all)?;
        for first in 2..all.len() {
            for turn in 0..all.len() {
                let mut all = all.to_vec();
                all.rotate_left(turn);
                let (of, with) = all.split_at(first);
                // Unmerged siblings are still present when the others arrive.
                let Some(gives) = self.merge(of)? else { continue };
                let then = self.merge_again(&gives, of, with, at_once.as_ref())?;
                if then != at_once {
                    let (of, with) = (values(of), values(with));
                    return Err(Box::new(Breach::Groups { of, gives, with, then, at_once }));
                }
            }
        }
        Ok(())
    }

    /// Merges `gives`, the result for `of`, with further siblings. A rule returns a value and not its write, so each
    /// write that it can stand for is tried. Returns `expected` if any gives that, and otherwise the first result.
    fn merge_again(
        &self,
        gives: &Value,
        of: &[Candidate],
        with: &[Candidate],
        expected: Option<&Value>,
    ) -> Result<Option<Value>, Box<Breach>> {
        let selected = of.iter().filter(|one| one.value == *gives);
        let latest = of.iter().max_by_key(|one| (one.hlc, one.dot));
        let mut first = None;
        for write in selected.chain(latest) {
            let merged = Candidate { value: gives.clone(), ..*write };
            let mut both: Vec<Candidate> = with.iter().cloned().chain([merged]).collect();
            both.sort_by_key(|one| one.dot);
            let then = self.merge(&both)?;
            if then.as_ref() == expected {
                return Ok(then);
            }
            first.get_or_insert(then);
        }
        Ok(first.flatten())
    }
}

/// Runs a test on writes of these values.
fn case<'a>(
    values: impl IntoIterator<Item = &'a Value>,
    test: impl FnOnce(&[Candidate]) -> Result<(), Box<Breach>>,
) -> Result<(), Counterexample> {
    let writes = candidates(values);
    test(&writes).map_err(|breach| Counterexample { breach, writes })
}

/// The next number below `end` (Marsaglia's xorshift, 2003).
fn sample(random: &mut u64, end: usize) -> usize {
    *random ^= *random << 13;
    *random ^= *random >> 7;
    *random ^= *random << 17;
    (*random % end as u64) as usize
}

fn values(of: &[Candidate]) -> Vec<Value> {
    of.iter().map(|candidate| candidate.value.clone()).collect()
}

fn shown(value: &Option<Value>) -> String {
    value.as_ref().map_or_else(|| "no value".to_owned(), short)
}

/// Values for a message, as in `1, 2 and 4`.
pub fn listed(values: &[Value]) -> String {
    let texts: Vec<String> = values.iter().map(short).collect();
    match texts.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, rest)) => format!("{} and {last}", rest.join(", ")),
        None => "nothing".to_owned(),
    }
}

/// A value's text, truncated for a message.
fn short(value: &Value) -> String {
    let text = value.to_string();
    match text.char_indices().nth(60) {
        Some((at, _)) => format!("{}...", &text[..at]),
        None => text,
    }
}

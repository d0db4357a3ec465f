//! Conditions as people write them, such as `/total>=100 and /stage one-of new,paid`. The command line, guards, HTTP and
//! the console share this grammar.
//!
//! - `terms` divides a text into keywords, parentheses and comparisons, and `comparison` reads one comparison.
//! - `clause` joins the terms.
//! - `ambiguity` rejects a text that could be a mistake, whatever the data. `respelling` makes a stored one clear.
//!
//! **Architecture Invariant:** a text that was once valid keeps its reading, because guards are stored as text and nodes
//! of the previous release read them too. A new rule goes to `ambiguity`, which can only reject.

mod ambiguity;
mod clause;
mod comparison;
mod respelling;
mod terms;

use std::ptr;
use std::str::FromStr;

pub(crate) use self::clause::{Clause, Leaf, conditions, leaves};
pub(crate) use self::comparison::Comparison;
pub use self::comparison::{json_or_string, split_quoted_path};
use self::terms::Term;
pub(crate) use self::terms::is_expression;
use super::Condition;

/// How often the end of one comparison of a query is sought before a path. A guard has no such limit, and few bytes.
const ATTEMPTS_MAX: usize = 32;

/// Conditions that were read from text. The default has none, and matches every document.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Expression(Vec<Clause>);

/// One argument of a command line: a complete text, or a lone `and`, `or`, `(`, `)` or `PATH has`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Argument(Vec<Term>);

/// The conditions of an expression in which some values are strings instead of other JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StringReading {
    /// The changed comparisons, with their values in quotes.
    pub texts: Vec<String>,
    /// All conditions.
    pub conditions: Vec<Condition>,
}

impl Expression {
    /// Joins the arguments of a command line. Each text counts as if it were in parentheses.
    ///
    /// # Errors
    /// If the lone keywords or parentheses are misplaced.
    pub fn of_arguments(arguments: &[Argument]) -> Result<Self, String> {
        if arguments.is_empty() {
            return Ok(Self::default());
        }
        let terms: Vec<Term> = arguments.iter().flat_map(|argument| argument.0.clone()).collect();
        ambiguity::check(&terms, None)?;
        clause::join(&terms).map(Self)
    }

    /// The conditions as clients send them.
    pub fn conditions(&self) -> Vec<Condition> {
        self.conditions_with(&[])
    }

    /// Each comparison, with the complete path also inside `has`.
    pub fn comparisons(&self) -> Vec<&Condition> {
        leaves(&self.0).into_iter().map(|leaf| &leaf.condition).collect()
    }

    /// One reading for each value that could be meant as a string, and then one for all of them.
    pub fn string_readings(&self) -> Vec<StringReading> {
        let changes: Vec<(&Leaf, Leaf)> =
            leaves(&self.0).into_iter().filter_map(|leaf| Some((leaf, leaf.with_strings()?))).collect();
        let together = (changes.len() > 1).then_some(&changes[..]);
        let reading = |changes: &[(&Leaf, Leaf)]| StringReading {
            texts: changes.iter().map(|(_, new)| new.text.clone()).collect(),
            conditions: self.conditions_with(changes),
        };
        changes.chunks(1).chain(together).map(reading).collect()
    }

    fn of_text(text: &str, terms: &[Term]) -> Result<Self, String> {
        ambiguity::check_text(text, terms, None)?;
        clause::join(terms).map(Self)
    }

    fn conditions_with(&self, changes: &[(&Leaf, Leaf)]) -> Vec<Condition> {
        conditions(&self.0, "", &|leaf, path| {
            let change = changes.iter().find(|(old, _)| ptr::eq(*old, leaf));
            Condition { path, ..change.map_or(leaf, |(_, new)| new).condition.clone() }
        })
    }
}

impl FromStr for Expression {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::of_text(text, &terms::split(text, ATTEMPTS_MAX)?)
    }
}

impl FromStr for Argument {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(term) = Term::lone(text) {
            return Ok(Self(vec![term]));
        }
        let mut terms = terms::split(text, ATTEMPTS_MAX)?;
        Expression::of_text(text, &terms)?;
        if terms.len() > 1 {
            terms.insert(0, Term::Open);
            terms.push(Term::Close);
        }
        Ok(Self(terms))
    }
}

/// Reads a text that can be stored already, and so can be ambiguous.
pub(crate) fn read(text: &str) -> Result<Vec<Clause>, String> {
    clause::join(&terms::split(text, usize::MAX)?)
}

/// Rejects an ambiguous text. In its values, `placeholder` counts as a letter.
pub(crate) fn check(text: &str, placeholder: &str) -> Result<(), String> {
    ambiguity::check_text(text, &terms::split(text, usize::MAX)?, Some(placeholder))
}

/// A text with the same reading that passes [`check`], unless it has `none-of []`.
pub(crate) fn respell(text: &str, placeholder: &str) -> Result<String, String> {
    respelling::clear_text(&terms::split(text, usize::MAX)?, placeholder)
}

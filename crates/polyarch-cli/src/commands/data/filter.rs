//! The conditions and paths of `find`, and of the other commands that select documents.

use polyarch_client::Filter;
pub(super) use polyarch_crdt::query::Argument;
use polyarch_crdt::query::{Condition, Expression, QueryPath};

use crate::failure::Failure;

pub(super) const ZONE_HINT: &str = "a condition names its own zone, as in '/paid=2026-03[Europe/Paris]'";

pub(super) fn parse_argument(text: &str) -> Result<Argument, String> {
    match text {
        "comma" | "semicolon" => Err(format!("a style follows an equals sign, as in --csv={text}")),
        _ => text.parse(),
    }
}

pub(super) fn expression_of(arguments: &[Argument]) -> Result<Expression, Failure> {
    Expression::of_arguments(arguments).map_err(Failure::usage)
}

pub(super) fn filter_of(conditions: Vec<Condition>) -> Filter {
    conditions.into_iter().fold(Filter::new(), |filter, one| filter.condition(&one.path, one.operator, one.value))
}

/// Checks the path of a sort, a total or an index.
pub(super) fn parse_path(text: &str) -> Result<String, String> {
    QueryPath::parse(text).map(|_| text.to_owned()).map_err(|error| error.to_string())
}

//! The conditions and paths of `find` and `watch --where`.

use polyarch_client::Filter;
use polyarch_crdt::query::QueryPath;
pub(crate) use polyarch_crdt::query::{WrittenCondition as Condition, json_or_string, split_quoted_path};

pub(super) fn with_condition(filter: Filter, written: &Condition) -> Filter {
    let condition = written.condition();
    filter.condition(&condition.path, condition.operator, condition.value)
}

/// Checks the path of a sort, a total or an index.
pub(super) fn parse_path(text: &str) -> Result<String, String> {
    QueryPath::parse(text).map(|_| text.to_owned()).map_err(|error| error.to_string())
}

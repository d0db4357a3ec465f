//! The queries that begin on the task of their connection, as the read of one key does. The way to a blocking thread and
//! back would cost more than their work.

use bytes::Bytes;
use polyarch_crdt::document::ValueType;
use polyarch_crdt::query::{Condition, Operator};
use polyarch_model::api::query::Query;
use polyarch_model::model::index::INDEX_PATHS_MAX;

use crate::view::Found;

/// The size of each value, of the cursor, of the defaults and of the fields.
const BYTES_MAX: usize = 256;

/// Whether a query only gives a value for each path of an index, which then has its results in order.
pub(super) fn is_lookup(found: &Found, query: &Query, granted: &[Bytes]) -> bool {
    let Query { conditions, options, .. } = query;
    let is_short = conditions.len() <= INDEX_PATHS_MAX
        && query.after.as_ref().is_none_or(|after| after.len() <= BYTES_MAX)
        && options.fields.iter().map(|path| 1 + path.len()).sum::<usize>() <= BYTES_MAX
        && options.defaults.iter().map(|(path, value)| 1 + path.len() + value.len()).sum::<usize>() <= BYTES_MAX;
    // The entries of other keys could be many.
    let has_all_keys = granted.first().is_some_and(Bytes::is_empty) && query.start.is_empty() && query.end.is_none();
    if !is_short || !has_all_keys || query.is_aggregate() || query.sort.is_some() {
        return false;
    }
    // The value of a time can be a period.
    let is_equality = |Condition { path, operator, value, .. }: &Condition| {
        *operator == Operator::Equal
            && value.as_ref().is_some_and(|value| value.len() <= BYTES_MAX)
            && found.declarations().types.at(path) != Some(ValueType::Time)
    };
    let has_all_paths = |paths: &Vec<String>| {
        paths.len() == conditions.len() && paths.iter().all(|path| conditions.iter().any(|one| one.path == *path))
    };
    found.catalog.indexes(found.keyspace).iter().any(has_all_paths)
        && conditions.iter().all(is_equality)
        && !super::workers::has_lua(found)
}

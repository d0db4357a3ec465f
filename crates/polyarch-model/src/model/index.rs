//! The paths of an index.

use polyarch_crdt::query::{QueryError, QueryPath};
use serde::{Deserialize, Serialize};

/// The most paths of an index.
pub const INDEX_PATHS_MAX: usize = 4;

/// Why an index cannot be added or removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum IndexError {
    /// It has no path, or too many.
    #[error("an index has 1 to {max} paths, not {len}")]
    PathCount {
        /// The number of its paths.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// One of its paths is invalid.
    #[error(transparent)]
    Path(#[from] QueryError),
    /// Several of its paths have `*`.
    #[error("at most one path of an index can have `*`")]
    SeveralWildcards,
    /// It has a path twice.
    #[error("an index has each path once")]
    RepeatedPath,
    /// The keyspace has no space for another.
    #[error("a keyspace can have at most {max} indexes; remove one")]
    TooMany {
        /// The limit.
        max: usize,
    },
    /// The index to remove does not exist.
    #[error("the keyspace has no index with these paths in this order; `polyarch index list` lists them")]
    Unknown,
}

/// Parses the paths of an index.
///
/// # Errors
/// If no index can have them.
pub fn index_paths(paths: &[String]) -> Result<Vec<QueryPath>, IndexError> {
    if !(1..=INDEX_PATHS_MAX).contains(&paths.len()) {
        return Err(IndexError::PathCount { len: paths.len(), max: INDEX_PATHS_MAX });
    }
    let parsed: Result<Vec<QueryPath>, _> = paths.iter().map(|path| QueryPath::parse(path)).collect();
    let parsed = parsed?;
    if parsed.iter().filter(|path| path.has_wildcard()).count() > 1 {
        return Err(IndexError::SeveralWildcards);
    }
    if paths.iter().enumerate().any(|(at, path)| paths[..at].contains(path)) {
        return Err(IndexError::RepeatedPath);
    }
    Ok(parsed)
}

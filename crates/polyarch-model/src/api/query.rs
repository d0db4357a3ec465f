//! Queries of documents by their content, and the indexes that serve them.

use bytes::Bytes;
pub use polyarch_crdt::query::{Condition, Operator};
use serde::{Deserialize, Serialize};

use crate::api::documents::RecordRead;
pub use crate::api::query_fault::QueryFault;
pub use crate::api::query_warning::{QueryWarning, WarningCause};
pub use crate::api::report::{Aggregate, Measured, ReportError, ReportRequest, ReportRow};
use crate::codec;

/// The most documents of a page.
pub const PAGE_DOCUMENTS_MAX: u32 = 1_000;
/// The most documents that a query can skip.
pub const SKIP_MAX: u32 = 100_000;
/// The most indexes that can be added to a keyspace.
pub const INDEXES_MAX: usize = 32;

/// A request for the next page of a query.
///
/// A node works on one request for about a second at most. A page can therefore be short or empty before the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Query {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// All of them must hold.
    #[serde(deserialize_with = "codec::changes")]
    pub conditions: Vec<Condition>,
    /// Only keys that begin with this.
    pub prefix: Bytes,
    /// Only keys from this one on.
    pub start: Bytes,
    /// Only keys before this one.
    pub end: Option<Bytes>,
    /// The path whose values order the documents, without `*`. Keys order ties, and all documents if there is no path.
    /// A `-` before the path reverses its order.
    pub sort: Option<String>,
    /// Whether the order is descending.
    pub is_reverse: bool,
    /// The most documents of the page, from 1 to [`PAGE_DOCUMENTS_MAX`].
    pub limit: u32,
    /// Whether the documents have their contexts, which a write of them needs.
    pub has_contexts: bool,
    /// Asks for totals instead of documents.
    pub totals: Option<Totals>,
    /// [`QueryPage::next`] of the previous page. Without `sort` and `totals`, it is a key.
    pub after: Option<Bytes>,
    /// Whether a certified keyspace is read without contacting the leader.
    pub is_stale: bool,
    /// The options.
    pub options: QueryOptions,
    /// Asks for a report instead of documents or totals.
    pub report: Option<Box<ReportRequest>>,
}

/// Further parts of a [`Query`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueryOptions {
    /// The paths that order the ties of [`Query::sort`], in its notation.
    #[serde(deserialize_with = "codec::changes")]
    pub then_by: Vec<String>,
    /// How many of the first results are left out, up to [`SKIP_MAX`]. A cursor continues behind them.
    pub skip: u32,
    /// If there are any, the documents have only these paths, and no contexts.
    #[serde(deserialize_with = "codec::changes")]
    pub fields: Vec<String>,
    /// Paths, with the JSON text that conditions and totals use if an object does not have that member.
    #[serde(deserialize_with = "codec::changes")]
    pub defaults: Vec<(String, Bytes)>,
}

impl Query {
    /// The first page of all documents, with their contexts.
    pub fn new(keyspace: impl Into<String>) -> Self {
        Self {
            keyspace: keyspace.into(),
            conditions: Vec::new(),
            prefix: Bytes::new(),
            start: Bytes::new(),
            end: None,
            sort: None,
            is_reverse: false,
            limit: PAGE_DOCUMENTS_MAX,
            has_contexts: true,
            totals: None,
            after: None,
            is_stale: false,
            options: QueryOptions::default(),
            report: None,
        }
    }

    /// Adds a path that orders the ties of the earlier ones.
    pub fn add_sort(&mut self, path: String) {
        match self.sort {
            None => self.sort = Some(path),
            Some(_) => self.options.then_by.push(path),
        }
    }

    /// Whether it asks for totals or a report.
    pub fn is_aggregate(&self) -> bool {
        self.totals.is_some() || self.report.is_some()
    }
}

/// What a query adds up in addition to the count of its documents. As in a report, only the elements under a `*` that
/// meet the conditions are grouped and added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Totals {
    /// The path whose numbers are added.
    pub sum: Option<String>,
    /// The path whose values divide the documents into groups.
    pub by: Option<String>,
}

impl Totals {
    /// The count, with this sum and these groups.
    pub fn new(sum: Option<String>, by: Option<String>) -> Self {
        Self { sum, by }
    }
}

/// The response to a [`Query`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueryPage {
    /// The documents with their keys, in the query's order.
    #[serde(deserialize_with = "codec::large_items")]
    pub documents: Vec<(Bytes, RecordRead)>,
    /// On the last page of a query for totals: the totals of all pages, in the order of their groups. Without
    /// [`Totals::by`] there is exactly one.
    #[serde(deserialize_with = "codec::large_items")]
    pub totals: Vec<GroupTotal>,
    /// The position of the next page, which is valid on every node; `None` at the end.
    pub next: Option<Bytes>,
    /// The paths of the index that was used, if any.
    pub index: Option<Vec<String>>,
    /// The number of records that were read for this page.
    pub examined: u64,
    /// A session token for reads that must include this page.
    pub token: Bytes,
    /// What this request could not compare or add.
    #[serde(deserialize_with = "crate::codec::changes")]
    pub warnings: Vec<QueryWarning>,
    /// On the last page of a report: its rows.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub rows: Vec<ReportRow>,
}

/// The stored documents with a value that does not fit the type of its path.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Misfits {
    /// Their number on one node.
    pub count: u64,
    /// The keys of the first few.
    pub keys: Vec<Bytes>,
}

impl Misfits {
    /// The most keys that are named.
    pub const KEYS_MAX: u32 = 5;
}

/// The totals of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupTotal {
    /// The JSON text of the group's value. `None` if its documents have none, or there are no groups.
    pub group: Option<Bytes>,
    /// The number of documents.
    pub count: u64,
    /// The exact sum as a decimal number, if it was requested.
    pub sum: Option<String>,
}

/// The indexes of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IndexReport {
    /// The defined indexes.
    #[serde(deserialize_with = "codec::large_items")]
    pub indexes: Vec<IndexView>,
    /// In a report of all keyspaces: the missing indexes for which queries have scanned, with the most expensive first.
    #[serde(deserialize_with = "codec::large_items")]
    pub suggestions: Vec<IndexSuggestion>,
}

/// An index on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IndexView {
    /// The keyspace's name, or its id if another keyspace has the name.
    pub keyspace: String,
    /// The indexed paths.
    #[serde(deserialize_with = "codec::changes")]
    pub paths: Vec<String>,
    /// Whether queries use it.
    pub state: IndexState,
    /// Its entries, unless the client may not read all keys. A document has several under `*`.
    pub entries: Option<u64>,
    /// Its approximate memory use in bytes, under the same condition.
    pub bytes: Option<u64>,
}

/// Whether a node's queries use an index. Variants are appended only.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum IndexState {
    /// The node is reading the keyspace. Queries scan meanwhile.
    #[default]
    Building,
    /// Queries use it.
    Ready,
    /// It exceeded the node's memory limit for indexes.
    Dropped,
}

impl IndexState {
    /// Its name in output.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Building => "building",
            Self::Ready => "ready",
            Self::Dropped => "dropped",
        }
    }
}

/// An index that would have spared a node long scans since it started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IndexSuggestion {
    /// As in [`IndexView`].
    pub keyspace: String,
    /// The paths to index.
    #[serde(deserialize_with = "codec::changes")]
    pub paths: Vec<String>,
    /// The number of requests that scanned.
    pub requests: u64,
    /// The records that they read.
    pub examined: u64,
}

/// The shell command that adds an index.
pub fn index_command(keyspace: &str, paths: &[String]) -> String {
    format!("polyarch index add{}", shell_words(std::iter::once(keyspace).chain(paths.iter().map(String::as_str))))
}

/// The arguments of a shell command, each after a space.
pub(super) fn shell_words<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    let mut command = String::new();
    for word in words {
        let is_plain = |c: char| c.is_alphanumeric() || matches!(c, '/' | '_' | '-' | '.' | ':' | '=');
        if !word.is_empty() && word.chars().all(is_plain) {
            command += &format!(" {word}");
        } else {
            command += &format!(" '{}'", crate::text::one_line(word).replace('\'', r"'\''"));
        }
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::index::index_paths;

    fn owned(paths: &[&str]) -> Vec<String> {
        paths.iter().map(|path| (*path).to_owned()).collect()
    }

    #[test]
    fn an_index_has_up_to_four_distinct_paths_and_one_wildcard() {
        assert!(index_paths(&owned(&["/a", "/b/*/c/*", "/d", "/e"])).is_ok());
        for paths in [&[][..], &["a"], &["/a", "/a"], &["/a/*", "/b/*"], &["/**"], &["/a", "/b", "/c", "/d", "/e"]] {
            assert!(index_paths(&owned(paths)).is_err(), "{paths:?}");
        }
    }

    #[test]
    fn the_command_quotes_what_a_shell_would_expand() {
        let command = index_command("orders", &owned(&["/customer", "/tags/*", "/it's $(x)"]));
        assert_eq!(command, r"polyarch index add orders /customer '/tags/*' '/it'\''s $(x)'");
    }
}

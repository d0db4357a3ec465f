//! The metrics of the indexes of document keyspaces.

use polyarch_model::api::query::IndexView;

use super::text::Exposition;

/// Indexes.
///
/// The label `paths` has the paths of an index of documents, separated by spaces. A space within a path is `~20`.
pub(super) fn register(indexes: &[IndexView], text: &mut Exposition) {
    let labels = |index: &IndexView| [index.keyspace.clone(), paths(index)];
    let with_state = |index: &IndexView| [index.keyspace.clone(), paths(index), index.state.as_str().to_owned()];
    text.gauge(
        "polyarch_index_state",
        "Always 1, with the state `building`, `ready` or `dropped`. Queries use only ready indexes.",
    )
    .by_all(["keyspace", "paths", "state"], indexes.iter().map(|index| (with_state(index), 1)));
    text.gauge("polyarch_index_entries", "Entries of the index. A document has several under `*`.")
        .by_all(["keyspace", "paths"], indexes.iter().map(|index| (labels(index), index.entries.unwrap_or(0))));
    text.gauge(
        "polyarch_index_bytes",
        "Approximate memory use of the index. If the sum exceeds `indexes.memory_mib`, the node drops an index.",
    )
    .by_all(["keyspace", "paths"], indexes.iter().map(|index| (labels(index), index.bytes.unwrap_or(0))));
}

/// No JSON Pointer has `~20`, so two indexes never have the same labels.
fn paths(index: &IndexView) -> String {
    let paths: Vec<String> = index.paths.iter().map(|path| path.replace(' ', "~20")).collect();
    paths.join(" ")
}

//! The metrics of the indexes of document keyspaces.

use polyarch_protocol::query::IndexView;

use super::text::{Exposition, Labels};

pub(super) fn register(indexes: &[IndexView], text: &mut Exposition) {
    let with_state = |index: &IndexView| [labels(index), vec![("state", index.state.as_str().to_owned())]].concat();
    text.gauge("polyarch_index_state", "The state of the index on this node; always 1.")
        .register(indexes.iter().map(|index| (with_state(index), 1)));
    text.gauge("polyarch_index_entries", "Entries of the index.")
        .register(indexes.iter().map(|index| (labels(index), index.entries.unwrap_or(0))));
    text.gauge("polyarch_index_bytes", "Approximate memory use of the index.")
        .register(indexes.iter().map(|index| (labels(index), index.bytes.unwrap_or(0))));
}

/// Spaces separate the paths. No JSON Pointer has `~20`, so two indexes never have the same labels.
fn labels(index: &IndexView) -> Labels {
    let paths: Vec<String> = index.paths.iter().map(|path| path.replace(' ', "~20")).collect();
    vec![("keyspace", index.keyspace.clone()), ("paths", paths.join(" "))]
}

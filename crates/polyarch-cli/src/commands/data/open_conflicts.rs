//! Notes on the open conflicts of documents, which their text does not show.

use futures_util::future::join_all;
use polyarch_client::{Client, ConflictQuery, ConflictState, KeyspaceKind, Record, Remnant};
use polyarch_crdt::document;

use crate::terminal::{counted, escaped, note, shortened};

/// The most fields that a note names.
const FIELDS_NAMED_MAX: usize = 5;
/// The longest remnant that a note quotes completely.
const REMNANT_CHARS_MAX: usize = 200;
const PAGE_CONFLICTS: u32 = 1_000;

/// Notes the conflicts of a document that was printed.
pub(super) fn note_read(record: &Record) {
    if let Some(fields) = fields_of(record) {
        note(&format!("concurrent values in {fields}; the latest is printed, and --json shows all of them"));
    }
}

/// Notes the parts of a document that a read has omitted.
pub(in crate::commands) fn note_remnants(remnants: &[Remnant]) {
    for remnant in remnants.iter().take(FIELDS_NAMED_MAX) {
        let path = escaped(remnant.path.as_str().as_bytes());
        note(&format!(
            "{} is omitted because the required field {} is missing; its remnant is {}",
            if path.is_empty() { "the document" } else { &path },
            escaped(remnant.missing.as_str().as_bytes()),
            shortened(escaped(&document::text(&remnant.value())), REMNANT_CHARS_MAX)
        ));
    }
    if remnants.len() > FIELDS_NAMED_MAX {
        note(&format!("--json shows {}", counted((remnants.len() - FIELDS_NAMED_MAX) as u64, "more remnant")));
    }
}

/// Notes the conflicts that a document still has after a write. The write has succeeded, so a failed read is no error.
pub(super) async fn note_unresolved(session: &Client, keyspace: &str, key: &[u8]) {
    let record = session.with_stale_reads().get(keyspace, key).await.ok().flatten();
    if let Some(fields) = record.as_ref().and_then(fields_of) {
        note(&format!(
            "`{keyspace}/{}` still has concurrent values in {fields}; `polyarch conflicts resolve` resolves them",
            escaped(key)
        ));
    }
}

/// Like [`note_unresolved`], for keys in keyspaces of any kind.
pub(super) async fn note_unresolved_among(session: &Client, keys: &[(&str, &[u8])]) {
    if keys.is_empty() {
        return;
    }
    let keyspaces = session.keyspaces().await.unwrap_or_default();
    let has_documents = |name: &str| {
        let mut documents = keyspaces.iter().filter(|view| view.kind == KeyspaceKind::Doc);
        documents.any(|view| (view.by_name && view.name == name) || view.id.to_string() == name)
    };
    let documents = keys.iter().filter(|(keyspace, _)| has_documents(keyspace));
    join_all(documents.map(|(keyspace, key)| note_unresolved(session, keyspace, key))).await;
}

/// The key and the field of an open conflict whose field `is_relevant`. It only serves a warning, so a failed read is no
/// error.
pub(super) async fn first_open(client: &Client, keyspace: &str, is_relevant: impl Fn(&str) -> bool) -> Option<String> {
    let mut query = ConflictQuery {
        keyspace: Some(keyspace.to_owned()),
        ..ConflictQuery::in_states(&[ConflictState::Open, ConflictState::Claimed], PAGE_CONFLICTS)
    };
    loop {
        let page = client.conflicts(query.clone()).await.ok()?;
        if let Some(found) = page.conflicts.iter().find(|one| !one.is_remnant() && is_relevant(one.field.as_str())) {
            let place = format!("`{}` {}", escaped(&found.key), escaped(found.field.as_str().as_bytes()));
            return Some(place.trim_end().to_owned());
        }
        query.after = Some(page.next?);
    }
}

/// The conflicting fields, if there are any.
fn fields_of(record: &Record) -> Option<String> {
    let conflicts = record.conflicts();
    let name = |path: &str| if path.is_empty() { "the whole document".to_owned() } else { escaped(path.as_bytes()) };
    let mut names: Vec<String> = conflicts.iter().take(FIELDS_NAMED_MAX).map(|open| name(open.path.as_str())).collect();
    if conflicts.len() > FIELDS_NAMED_MAX {
        names.push(format!("and {} more", conflicts.len() - FIELDS_NAMED_MAX));
    }
    (!names.is_empty()).then(|| names.join(", "))
}

//! The conflicts that remain open after a write with a context.
//!
//! Such a write skips the fields that equal its read, so writing back a conflicting value resolves nothing.

use bytes::Bytes;
use polyarch_model::api::conflict::ReviewAction;
use polyarch_model::api::{Request, Supersede, Write, Written};
use serde::Serialize;
use utoipa::ToSchema;

use super::edits::KeyspaceKey;
use super::reads;
use crate::call::Call;
use crate::json::KeyText;

/// A document that still has open conflicts. `/v1/conflicts/{conflict}/resolve` resolves them.
#[derive(Serialize, ToSchema)]
pub(super) struct Unresolved {
    keyspace: String,
    #[serde(flatten)]
    key: KeyText,
    /// The JSON Pointers of the conflicting fields.
    fields: Vec<String>,
}

/// The documents that a request changes with a context.
pub(super) fn documents_of(call: &Call, request: &Request) -> Vec<KeyspaceKey> {
    let mut places: Vec<KeyspaceKey> = Vec::new();
    let mut add = |keyspace: &str, key: &Bytes, supersede: &Supersede| {
        if matches!(supersede, Supersede::Shown(_))
            && !supersede.is_all()
            && call.connector().has_mergeable_documents(keyspace)
        {
            places.push(KeyspaceKey { keyspace: keyspace.to_owned(), key: key.clone() });
        }
    };
    match request {
        Request::Write(Write::Batch(batch)) => {
            batch.edits().iter().for_each(|edit| add(&edit.keyspace, &edit.key, &edit.supersede));
        }
        Request::Write(Write::Review(review)) if let ReviewAction::Resolve { supersede, .. } = &review.action => {
            add(&review.keyspace, &review.key, supersede);
        }
        _ => {}
    }
    places.sort_unstable();
    places.dedup();
    places
}

/// Reads the documents after their write. The write has succeeded, so a failed read is no error.
pub(super) async fn find(call: &Call, places: Vec<KeyspaceKey>, written: &Written) -> Vec<Unresolved> {
    let mut unresolved = Vec::new();
    // A read would delay the response until the owner's write has arrived here.
    if written.dot.is_some_and(|dot| dot.origin.server_id != call.connector().server_id()) {
        return unresolved;
    }
    let token = call.client.token.lock().take();
    for place in places {
        let Ok(read) = reads::get(call, &place, true).await else { break };
        let fields: Vec<String> = read.open_conflicts().iter().map(|open| open.path.as_str().to_owned()).collect();
        if !fields.is_empty() {
            unresolved.push(Unresolved { keyspace: place.keyspace, key: KeyText::of(&place.key), fields });
        }
    }
    *call.client.token.lock() = token;
    unresolved
}

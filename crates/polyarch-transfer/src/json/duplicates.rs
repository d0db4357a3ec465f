//! The node's check for duplicate member names, run early so that the error can name the input line.

use polyarch_crdt::document::duplicate_name;
use polyarch_model::limits::wire;

use crate::text::quoted;

/// Fails if an object in `json` has two members with one name. Invalid and oversized text passes: other checks reject it.
pub fn check_unique_names(json: &[u8]) -> Result<(), String> {
    if json.len() <= wire::WRITE_SET_BYTES_MAX
        && let Some(name) = duplicate_name(json)
    {
        return Err(format!("an object in the document has several fields named {}", quoted(name)));
    }
    Ok(())
}

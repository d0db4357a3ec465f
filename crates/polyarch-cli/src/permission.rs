//! Reports that a command omits if its user has only grants.

use polyarch_client::{Error, Refusal};

/// Whether the node rejected a request because the client is missing a role or a grant.
pub(crate) fn is_forbidden(error: &Error) -> bool {
    matches!(error.refusal(), Some(Refusal::Forbidden { .. }))
}

/// The response, or `None` if the client is not permitted to request it.
pub(crate) fn if_permitted<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if is_forbidden(&error) => Ok(None),
        result => result.map(Some),
    }
}

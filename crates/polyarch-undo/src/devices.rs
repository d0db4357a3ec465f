//! The marks of the offline store. A device reads from its mark which uploads were applied, so an undo must not revert one.

use polyarch_model::model::write_set::Change;

const UUID_BYTES: usize = 36;

/// Whether a change puts `NUMBER UUID` or `NUMBER void` at the key `USER/UUID`.
pub(crate) fn is_mark(change: &Change) -> bool {
    let Some(value) = change.effect.value().filter(|_| change.field.as_str().is_empty()) else { return false };
    let Some(space) = value.iter().position(|byte| !byte.is_ascii_digit()).filter(|at| *at > 0) else { return false };
    let is_outcome = value[space..].strip_prefix(b" ").is_some_and(|outcome| outcome == b"void" || is_uuid(outcome));
    let mut parts = change.key.rsplit(|byte| *byte == b'/');
    is_outcome && parts.next().is_some_and(is_uuid) && parts.next().is_some()
}

fn is_uuid(text: &[u8]) -> bool {
    let fits =
        |(at, byte): (usize, &u8)| if [8, 13, 18, 23].contains(&at) { *byte == b'-' } else { byte.is_ascii_hexdigit() };
    text.len() == UUID_BYTES && text.iter().enumerate().all(fits)
}

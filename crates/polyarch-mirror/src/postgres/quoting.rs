//! Text in statements that take no parameters.

use crate::error::MirrorError;

pub(super) const NAME_BYTES_MAX: usize = 63;

/// PostgreSQL shortens a long name silently, so that two names could become one.
pub(super) fn identifier(name: &str) -> Result<String, MirrorError> {
    if name.len() > NAME_BYTES_MAX {
        return Err(MirrorError::LongName(name.to_owned()));
    }
    Ok(format!("\"{}\"", name.replace('"', "\"\"")))
}

/// The prefix makes it independent of `standard_conforming_strings`.
pub(super) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

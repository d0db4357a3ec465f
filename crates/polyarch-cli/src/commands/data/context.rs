//! Contexts on the command line.

use std::fs::File;
use std::path::Path;

use polyarch_client::SealedContext;
use polyarch_transfer::json::context_of;

use crate::failure::Failure;
use crate::terminal::read_bounded;

/// Longest file for `@FILE`. A context fits in a frame, and base64 adds a third.
const FILE_BYTES_MAX: usize = 24 << 20;

/// Parses the value of `flag`: a context in base64, or `@FILE`.
pub(in crate::commands) fn parse_context(flag: &str, text: &str) -> Result<SealedContext, Failure> {
    let from_file = text.strip_prefix('@').map(|path| read(flag, Path::new(path))).transpose()?;
    let text = from_file.as_deref().map_or(text, str::trim);
    context_of(text).map_err(|problem| Failure::usage(format_args!("{flag}: {problem}")))
}

fn read(flag: &str, path: &Path) -> Result<String, Failure> {
    let bytes = File::open(path).and_then(|file| read_bounded(file, FILE_BYTES_MAX));
    let invalid = |problem: &str| Failure::usage(format_args!("{flag}: {} {problem}", path.display()));
    let too_long = || invalid(&format!("is longer than the limit of {FILE_BYTES_MAX} bytes"));
    let bytes = bytes.map_err(|error| Failure::file(path, &error))?.ok_or_else(too_long)?;
    let text = String::from_utf8(bytes).map_err(|_| invalid("is not UTF-8"))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

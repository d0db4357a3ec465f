//! The product's source as text. This is not a parser: it relies on rustfmt.

use std::fs;
use std::path::{Path, PathBuf};

/// The root of the repository.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// A file without its unit tests, by its path from the root.
pub(crate) fn file(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    text.split("\n#[cfg(test)]\nmod tests").next().unwrap_or_default().to_owned()
}

/// The Rust files of a folder, ordered by name and joined.
pub(crate) fn folder(path: &str) -> String {
    let entries = fs::read_dir(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"));
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "rs"));
    paths.sort();
    paths.iter().map(file).collect::<Vec<_>>().join("\n")
}

/// The text after `start`, up to `end`.
pub(crate) fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

/// The paragraphs of the doc comment of the item whose first line has the byte at `offset`.
pub(crate) fn doc_comment(source: &str, offset: usize) -> Vec<String> {
    let above = source[..offset].rsplit_once('\n').map_or("", |(above, _)| above);
    let attached = above.rsplit('\n').map(str::trim).take_while(|line| line.starts_with("//") || line.starts_with('#'));
    let mut lines: Vec<&str> = attached.filter_map(|line| line.strip_prefix("///")).map(str::trim).collect();
    lines.reverse();
    lines.split(|line| line.is_empty()).filter(|lines| !lines.is_empty()).map(|lines| lines.join(" ")).collect()
}

/// The contents of the string literals in code that has no escaped quotes.
pub(crate) fn literals(code: &str) -> impl Iterator<Item = String> {
    let unwrapped = |literal: &str| {
        let mut lines = literal.split("\\\n");
        let first = lines.next().unwrap_or_default().to_owned();
        lines.fold(first, |text, line| text + line.trim_start())
    };
    code.split('"').skip(1).step_by(2).map(unwrapped)
}

//! Repository paths that Markdown files give in backticks must exist.

use crate::tree::{RepositoryFile, files};
use crate::{assert_clean, assert_objects};

/// A path that starts with one of these folders is relative to the repository root. `certs/` is not listed, because
/// the files in it are generated.
const ROOT_FOLDERS: &[&str] =
    &[".cargo/", ".ci/", ".config/", "benches/", "crates/", "deploy/", "dev/", "docs/", "examples/", "src/", "tests/"];

/// Extensions that only repository files have. Other names, such as `log.toml`, can be files of a running node.
const SOURCE_EXTENSIONS: &[&str] = &[".rs", ".md", ".sh"];

/// The words inside inline code spans, with their line numbers. Fenced blocks are skipped.
fn code_words(text: &str) -> Vec<(usize, &str)> {
    let mut in_fence = false;
    let mut words = Vec::new();
    for (index, line) in text.lines().enumerate() {
        if line.trim_start().starts_with("```") {
            in_fence = !in_fence;
        } else if !in_fence {
            let spans = line.split('`').skip(1).step_by(2);
            words.extend(spans.flat_map(str::split_whitespace).map(|word| (index + 1, word)));
        }
    }
    words
}

/// The path in a word, without `./`, `#heading` or `:line`. Globs, URLs and paths with a placeholder such as `VERSION`
/// name no single file.
fn literal_path(word: &str) -> Option<&str> {
    let path = word.trim_start_matches("./").split(['#', ':']).next()?;
    let is_plain = path.chars().all(|c| c.is_ascii_alphanumeric() || "._-/".contains(c));
    let has_placeholder = path.split('/').any(|part| !part.is_empty() && part.chars().all(|c| c.is_ascii_uppercase()));
    (is_plain && !has_placeholder).then_some(path)
}

/// Whether `path` refers to the repository and matches no file or folder in it.
fn is_missing(path: &str, files: &[RepositoryFile]) -> bool {
    let components = format!("/{}/", path.trim_end_matches('/'));
    let mut existing = files.iter().map(|file| format!("/{}/", file.path));
    if ROOT_FOLDERS.iter().any(|folder| path.starts_with(folder)) {
        return !existing.any(|file| file.starts_with(&components));
    }
    // Any other source path is relative to a crate or folder that the surrounding text names.
    let is_source = path.contains("/src/")
        || SOURCE_EXTENSIONS.iter().any(|extension| path.ends_with(extension) && path != *extension);
    is_source && !existing.any(|file| file.contains(&components))
}

fn check_paths(files: &[RepositoryFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for document in files.iter().filter(|file| file.has_extension("md")) {
        for (line, word) in code_words(&document.text()) {
            if let Some(path) = literal_path(word).filter(|path| is_missing(path, files)) {
                violations.push(format!("{}:{line}: `{path}` is not in the repository", document.path));
            }
        }
    }
    violations
}

#[test]
fn every_repository_path_in_backticks_exists() {
    assert_clean(&check_paths(&files()));
}

/// Checks a page in a repository that has one other file.
fn check_page(text: &str) -> Vec<String> {
    check_paths(&[
        RepositoryFile::example("docs/a.md", text),
        RepositoryFile::example("crates/x/tests/it/views.rs", ""),
    ])
}

#[test]
fn a_wrong_path_is_reported_with_its_line() {
    for wrong in [
        "crates/x/tests/views.rs",
        "crates/x/test",
        "crates/y/",
        "tests/it/views.rs",
        "docs/README.md",
        "x/src/plan/",
        "it/gone.rs",
        "iews.rs",
    ] {
        assert_objects(&check_page(&format!("# A\nSee `x` and `{wrong}`.")), &format!("docs/a.md:2: `{wrong}`"));
    }
    assert_objects(&check_page("`./benches/gone.sh --rounds 3`"), "`benches/gone.sh`");
    assert_objects(&check_page("`docs/b.md#heading`"), "`docs/b.md`");
}

#[test]
fn existing_files_and_folders_are_accepted() {
    for path in ["crates/x/tests/it/views.rs:7", "crates/x/tests", "crates/", "it/views.rs", "views.rs", "docs/a.md#b"]
    {
        assert_clean(&check_page(&format!("`{path}`")));
    }
}

#[test]
fn text_that_is_no_repository_path_is_ignored() {
    for text in [
        "`state/0001/` `log.toml` `polyarch-client/2` `/dev/null` `.rs`",
        "`crates/*/Cargo.toml` `tests/fixtures/VERSION` `https://example.org/a.md`",
        "crates/gone.rs outside of backticks",
        "```\n`crates/gone.rs`\n```",
    ] {
        assert_clean(&check_page(text));
    }
}

//! Exported types can grow without breaking the programs that use them.
//!
//! An exported enum, or struct with public fields, must be `#[non_exhaustive]`. The exceptions are the types that were
//! released without it. Those keep exactly their variants and fields.
//!
//! A type counts as exported if a public declaration of a stable crate or of another exported type has its name. Types
//! of the same name in several crates all count, except [`NAMESAKE`].

use std::collections::BTreeSet;

use crate::code::{CodeLine, shipped_lines};
use crate::tree::{RepositoryFile, files, read};
use crate::{assert_clean, assert_objects};

/// The sources of the crates whose API is stable.
const STABLE: [&str; 4] =
    ["src/", "crates/polyarch-client/src/", "crates/polyarch-node/src/", "crates/polyarch-cli/src/"];
/// One line for each released exhaustive type, as [`PublicType::shape`] prints it.
const RELEASED: &str = "tests/released/fixtures/0.9.0/exhaustive-types.txt";
/// The file and the name of an internal type that shares its name with a type of the client.
const NAMESAKE: (&str, &str) = ("crates/polyarch-crdt/src/query/path.rs", "Document");

struct PublicType {
    place: String,
    name: String,
    is_exhaustive: bool,
    /// The variants with their named fields, or the public fields.
    members: Vec<String>,
    /// The type names in those members.
    mentions: BTreeSet<String>,
}

impl PublicType {
    /// Parses the type whose declaration starts at `lines[at]`.
    fn parse(lines: &[CodeLine], at: usize) -> Option<Self> {
        let first = lines[at].code.trim();
        let is_enum = first.starts_with("pub enum ");
        let rest = first.strip_prefix("pub enum ").or_else(|| first.strip_prefix("pub struct "))?;
        let body = declaration(&lines[at..]);
        let is_public = |line: &&str| is_enum || line.starts_with("pub ");
        let public: Vec<&str> = body[1..].iter().copied().filter(is_public).collect();
        let mut members: Vec<String> = public.iter().filter_map(|line| member_name(line)).collect();
        let mut mentions: BTreeSet<String> = public.iter().flat_map(|line| member_types(line)).collect();
        if let Some((_, field)) = rest.split_once("(pub ") {
            members.push("0".to_owned());
            mentions.extend(type_names(field));
        }
        let is_attribute = |code: &&str| !code.ends_with(['}', ';']);
        let mut attributes = lines[..at].iter().rev().map(|line| line.code.trim()).take_while(is_attribute);
        Some(Self {
            place: lines[at].place.clone(),
            name: words(rest).next()?.to_owned(),
            is_exhaustive: !members.is_empty() && !attributes.any(|code| code == "#[non_exhaustive]"),
            members,
            mentions,
        })
    }

    fn shape(&self) -> String {
        format!("{}: {}", self.name, self.members.join(" "))
    }
}

/// The trimmed lines of the item that starts `lines`, up to its closing brace or semicolon, without attributes.
fn declaration(lines: &[CodeLine]) -> Vec<&str> {
    let indent = |code: &str| code.len() - code.trim_start().len();
    let is_last = |line: &CodeLine| indent(&line.code) == indent(&lines[0].code) && line.code.ends_with(['}', ';']);
    let last = lines.iter().position(is_last).unwrap_or_default();
    let mut is_in_attribute = false;
    let mut kept = Vec::new();
    for code in lines[..=last].iter().map(|line| line.code.trim()) {
        is_in_attribute |= code.starts_with("#[");
        if !is_in_attribute {
            kept.push(code);
        }
        is_in_attribute &= !code.ends_with(']');
    }
    kept
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|character: char| !character.is_alphanumeric() && character != '_').filter(|word| !word.is_empty())
}

fn type_names(code: &str) -> impl Iterator<Item = String> {
    words(code).filter(|word| word.starts_with(char::is_uppercase)).map(str::to_owned)
}

fn member_name(line: &str) -> Option<String> {
    words(line).find(|word| *word != "pub").map(str::to_owned)
}

fn member_types(line: &str) -> impl Iterator<Item = String> {
    type_names(line.split_once([':', '(', '{']).map_or("", |(_, types)| types))
}

/// The type names in the public re-exports, aliases, signatures and type declarations of the stable crates.
fn named_by_stable_crates(lines: &[CodeLine]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut is_in_declaration = false;
    for line in lines.iter().filter(|line| STABLE.iter().any(|source| line.place.starts_with(source))) {
        let code = line.code.trim();
        is_in_declaration |= code.starts_with("pub ");
        if is_in_declaration {
            names.extend(type_names(&code.replace("Output =", "")));
        }
        let opens_body = code.ends_with('{') && !code.starts_with("pub use ");
        let is_field = code.starts_with("pub ") && code.ends_with(',');
        is_in_declaration &= !(opens_body || is_field || code.ends_with([';', '}']));
    }
    names
}

fn exported_types(files: &[RepositoryFile]) -> Vec<PublicType> {
    let is_product = |path: &str| path.starts_with("src/") || (path.starts_with("crates/") && path.contains("/src/"));
    let lines = shipped_lines(files.iter().filter(|file| is_product(&file.path)));
    let mut others: Vec<_> = (0..lines.len()).filter_map(|at| PublicType::parse(&lines, at)).collect();
    others.retain(|other| !(other.place.starts_with(NAMESAKE.0) && other.name == NAMESAKE.1));
    let mut names = named_by_stable_crates(&lines);
    let mut exported = Vec::new();
    while let Some(index) = others.iter().position(|other| names.contains(&other.name)) {
        let found = others.remove(index);
        names.extend(found.mentions.iter().cloned());
        exported.push(found);
    }
    exported
}

fn check(files: &[RepositoryFile], released: &str) -> Vec<String> {
    let exhaustive: Vec<_> = exported_types(files).into_iter().filter(|found| found.is_exhaustive).collect();
    let mut violations = Vec::new();
    for found in exhaustive.iter().filter(|found| !released.lines().any(|line| line == found.shape())) {
        violations.push(format!(
            "{}: `{}` is exported, and is not in {RELEASED}. Make a new type #[non_exhaustive]. A change of a released one needs an upgrade step in the changelog",
            found.place,
            found.shape()
        ));
    }
    let is_exported = |name: &str| exhaustive.iter().any(|found| found.name == name);
    for (name, _) in released.lines().filter_map(|line| line.split_once(':')).filter(|(name, _)| !is_exported(name)) {
        violations.push(format!("{RELEASED}: `{name}` must stay exported and exhaustive"));
    }
    violations
}

#[test]
fn new_exported_types_are_non_exhaustive_and_released_ones_are_unchanged() {
    assert_clean(&check(&files(), &read(RELEASED)));
}

#[test]
fn the_newest_release_has_the_exhaustive_types_of_the_earlier_ones() {
    let newest = read(RELEASED);
    for version in ["0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0"] {
        for shape in read(&format!("tests/released/fixtures/{version}/exhaustive-types.txt")).lines() {
            assert!(newest.lines().any(|line| line == shape), "{version}: {shape}");
        }
    }
}

fn objections(facade: &str, types: &str, released: &str) -> Vec<String> {
    check(
        &[RepositoryFile::example("src/lib.rs", facade), RepositoryFile::example("crates/x/src/a.rs", types)],
        released,
    )
}

#[test]
fn an_exhaustive_type_is_found_however_it_is_exported() {
    let mode = "#[derive(Debug)]\npub enum Mode {\n    Fast,\n}";
    let point = "pub struct Point {\n    pub x: u32,\n}";
    let holder = format!("#[non_exhaustive]\npub struct Holder {{\n    pub mode: Mode,\n}}\n\n{mode}");
    assert_objects(&objections(mode, "", ""), "Mode");
    assert_objects(&objections("pub use x::{\n    Point,\n};", point, ""), "Point");
    assert_objects(&objections("pub use x::Id;", "pub struct Id(pub u32);", ""), "Id");
    assert_objects(&objections("pub fn mode(\n) -> x::Mode {\n}", mode, ""), "Mode");
    assert_objects(&objections("pub use x::Holder;", &holder, ""), "Mode");
}

#[test]
fn internal_opaque_and_non_exhaustive_types_are_accepted() {
    assert_clean(&objections("use x::Mode;", "pub enum Mode {\n    Fast,\n}", ""));
    assert_clean(&objections("pub use x::Key;", "pub struct Key {\n    bytes: Vec<u8>,\n}", ""));
    assert_clean(&objections("#[non_exhaustive]\n#[derive(Debug)]\npub enum Mode {\n    Fast,\n}", "", ""));
}

#[test]
fn a_change_of_a_released_type_is_found() {
    let mode = "pub enum Mode {\n    #[error(\n        \"fast\"\n    )]\n    Fast,\n    Slow,\n}";
    assert_clean(&objections(mode, "", "Mode: Fast Slow"));
    assert_objects(&objections(mode, "", "Mode: Fast"), "Slow");
    assert_objects(&objections(&format!("#[non_exhaustive]\n{mode}"), "", "Mode: Fast Slow"), "must stay");
}

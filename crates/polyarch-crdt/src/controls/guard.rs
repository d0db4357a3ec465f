//! Guards: the changes of a document that only some logins may make.

use serde::{Deserialize, Serialize};

use super::conditions::{self, ANY, parse_path};
use super::difference::overlaps;
use crate::FieldPath;
use crate::query::QueryPath;
use crate::query::text::{Clause, Leaf, leaves};

/// The most items in each list of a guard, and the most bytes of all.
const ITEMS_MAX: usize = 64;
const BYTES_MAX: usize = 16 << 10;
/// The most conditions of `when`, and of `becomes`.
const CONDITIONS_MAX: usize = 128;

/// A restriction of writes, as a schema file states it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Guard {
    /// The conditions on the document before the write. Their paths are protected too.
    pub when: Vec<String>,
    /// The protected paths. Without any, the guard covers the document.
    pub protect: Vec<String>,
    /// The conditions on the document after the write.
    pub becomes: Vec<String>,
    /// The groups that are exempt.
    pub except: Vec<String>,
    /// The paths that may change although they would be protected.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<String>,
    /// The kinds of write to which it applies: `create`, `update` and `delete`. Without any, it applies to all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub on: Vec<String>,
    /// A path such as `/items/*`. The guard then applies to each element, for which that `*` stands in its other paths.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub each: Option<String>,
}

/// A valid guard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParsedGuard {
    pub(super) definition: Guard,
    pub(super) when: Vec<Clause>,
    pub(super) becomes: Vec<Clause>,
    /// The paths of `protect`.
    pub(super) stated: Vec<QueryPath>,
    /// The same with those that the conditions add.
    pub(super) protected: Vec<QueryPath>,
    pub(super) allowed: Vec<QueryPath>,
    pub(super) on: Vec<WriteKind>,
    pub(super) each: Option<QueryPath>,
}

/// What a write does to a document or an element.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WriteKind {
    Create,
    Update,
    Delete,
}

impl Guard {
    /// Its settings by name, in the order in which they are printed.
    pub fn settings(&self) -> [(&'static str, &[String]); 7] {
        [
            ("each", self.each.as_slice()),
            ("on", &self.on),
            ("when", &self.when),
            ("protect", &self.protect),
            ("allow", &self.allow),
            ("becomes", &self.becomes),
            ("except", &self.except),
        ]
    }

    /// Checks the texts of its conditions as a query would. A text that one of the `stored` guards has is exempt.
    ///
    /// # Errors
    /// The first text that is ambiguous, with a spelling that is not.
    pub fn check_new_conditions(&self, stored: &[&Self]) -> Result<(), String> {
        let is_new = |text: &&String| !stored.iter().any(|guard| guard.condition_texts().any(|own| own == *text));
        self.condition_texts().filter(is_new).try_for_each(|text| conditions::check_is_clear(text))
    }

    /// The same guard, with quotes in the texts that a new guard could not have.
    #[must_use]
    pub fn with_clear_conditions(self) -> Self {
        let respelled = |texts: &[String]| texts.iter().map(|text| conditions::respell(text)).collect();
        Self { when: respelled(&self.when), becomes: respelled(&self.becomes), ..self }
    }

    /// # Errors
    /// The first invalid item, or the limit that the guard exceeds.
    pub fn parse(&self) -> Result<ParsedGuard, String> {
        let lists = self.settings().map(|(_, items)| items);
        let bytes: usize = lists.into_iter().flatten().map(String::len).sum();
        if bytes > BYTES_MAX || lists.iter().any(|list| list.len() > ITEMS_MAX) {
            return Err(format!("a guard can have {ITEMS_MAX} items in each list, and {BYTES_MAX} bytes in all"));
        }
        let when = parse_clauses(&self.when)?;
        let becomes = parse_clauses(&self.becomes)?;
        let each = self.each.as_deref().map(parse_each).transpose()?;
        let stated = parse_paths(&self.protect)?;
        let mut protected = stated.clone();
        if protected.is_empty() {
            protected.push(parse_path(self.each.as_deref().unwrap_or_default())?);
        }
        // A forbidden state must not be reached by writing its unprotected part last.
        let results: Vec<QueryPath> = leaves(&becomes).into_iter().map(|leaf| leaf.path.clone()).collect();
        if results.iter().any(|result| protected.iter().any(|path| overlaps(path, &result.as_str().into()))) {
            // They are first, because an error names the first changed path.
            protected.splice(..0, results);
        }
        protected.extend(leaves(&when).into_iter().map(|leaf| leaf.path.clone()));
        let allowed = parse_paths(&self.allow)?;
        let on = parse_kinds(&self.on)?;
        Ok(ParsedGuard { definition: self.clone(), when, becomes, stated, protected, allowed, on, each })
    }

    fn condition_texts(&self) -> impl Iterator<Item = &String> {
        self.when.iter().chain(&self.becomes)
    }
}

impl ParsedGuard {
    /// The guard as it was stated.
    pub fn definition(&self) -> &Guard {
        &self.definition
    }

    /// The paths that its conditions read.
    pub fn read_paths(&self) -> Vec<&str> {
        let mut paths: Vec<&str> = self.leaves().map(|leaf| leaf.path.as_str()).collect();
        paths.sort_unstable();
        paths.dedup();
        paths
    }

    /// Whether a condition depends on a stored field.
    pub fn reads(&self, field: &FieldPath) -> bool {
        self.leaves().any(|leaf| overlaps(&leaf.path, field))
    }

    pub(super) fn leaves(&self) -> impl Iterator<Item = &Leaf> {
        leaves(&self.when).into_iter().chain(leaves(&self.becomes))
    }

    /// Whether `allow` covers all values at a path.
    pub(super) fn allows(&self, path: &QueryPath) -> bool {
        let covers = |allowed: &QueryPath| {
            let mut names = allowed.names().iter().zip(path.names());
            allowed.names().len() <= path.names().len() && names.all(|(own, other)| own == ANY || own == other)
        };
        self.allowed.iter().any(covers)
    }
}

fn parse_clauses(texts: &[String]) -> Result<Vec<Clause>, String> {
    let mut clauses = Vec::new();
    for text in texts {
        clauses.extend(conditions::parse(text)?);
    }
    if leaves(&clauses).len() > CONDITIONS_MAX {
        return Err(format!("`when` and `becomes` can each have {CONDITIONS_MAX} conditions"));
    }
    Ok(clauses)
}

fn parse_paths(texts: &[String]) -> Result<Vec<QueryPath>, String> {
    texts.iter().map(|text| parse_path(text)).collect()
}

fn parse_each(text: &str) -> Result<QueryPath, String> {
    let path = parse_path(text)?;
    match path.names().split_last() {
        Some((last, above)) if last == ANY && above.iter().all(|name| name != ANY) => Ok(path),
        _ => Err(format!("`each` needs a path with one `*`, at its end, such as \"/items/*\"; found {text:?}")),
    }
}

fn parse_kinds(texts: &[String]) -> Result<Vec<WriteKind>, String> {
    if texts.is_empty() {
        return Ok(vec![WriteKind::Create, WriteKind::Update, WriteKind::Delete]);
    }
    let mut kinds = Vec::new();
    for text in texts {
        kinds.push(match text.as_str() {
            "create" => WriteKind::Create,
            "update" => WriteKind::Update,
            "delete" => WriteKind::Delete,
            _ => return Err(format!("`on` can have \"create\", \"update\" and \"delete\"; found {text:?}")),
        });
    }
    kinds.sort_unstable();
    kinds.dedup();
    Ok(kinds)
}

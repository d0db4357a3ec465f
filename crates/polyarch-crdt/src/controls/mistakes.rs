//! The mistakes that make a guard protect less than its author thinks.

use serde_json::Value;

use super::conditions::{ANY, filter};
use super::guard::{ParsedGuard, WriteKind};
use crate::document::{self, Declarations, Form, member_path, printable};
use crate::query::text::{self, Clause, Leaf, leaves};
use crate::query::{Condition, Operator, QueryPath, Test, successor};

/// Each value without a document costs a scan.
const PROBED_VALUES_MAX: usize = 16;

/// A path or a value of a guard that some stored document should have.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Probe {
    /// The condition on the path.
    pub path: Condition,
    /// The warning if no document meets it.
    pub warning: String,
    /// Whether the spelling of the path deserves that warning even in an empty keyspace.
    pub is_suspect: bool,
    /// The conditions on its values, with their warnings.
    pub values: Vec<(Condition, String)>,
}

impl ParsedGuard {
    /// # Errors
    /// The first condition that does not fit the type of its path.
    pub fn check_types(&self, declarations: &Declarations) -> Result<(), String> {
        let mut fixed = self.leaves().filter(|leaf| !leaf.is_personal());
        fixed.try_for_each(|leaf| filter(&leaf.condition, declarations).map(drop))
    }

    /// # Errors
    /// The reason why the guard, or one of its parts, can never apply.
    pub fn check_can_apply(&self, declarations: &Declarations) -> Result<(), String> {
        self.check_types(declarations)?;
        self.check_kinds()?;
        self.paths().into_iter().try_for_each(|path| check_path(path, declarations))?;
        let root = self.protected.iter().filter(|path| path.names().is_empty());
        if let Some(path) = self.stated.iter().chain(root).chain(&self.each).find(|path| self.allows(path)) {
            return Err(format!("`allow` covers all of {:?}, so the guard does not protect it", path.as_str()));
        }
        check_satisfiable(&self.when, self.each.as_ref(), declarations)?;
        check_satisfiable(&self.becomes, self.each.as_ref(), declarations)
    }

    /// The mistakes that need no document to be seen.
    pub fn warnings(&self, declarations: &Declarations) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.check_can_apply(declarations).err());
        warnings.extend(self.definition.check_new_conditions(&[]).err());
        for leaf in self.leaves().filter(|leaf| leaf.condition.orders_untyped_text(declarations)) {
            warnings.push(format!("{:?} orders text by its characters; declare the type of its path", leaf.text));
        }
        let is_protected = |elements: &str| self.stated.iter().any(|path| path.elements() == Some(elements));
        for clause in self.when.iter().chain(&self.becomes).filter(|_| self.each.is_none()) {
            if let Clause::Leaf(leaf) = clause
                && let Some(elements) = leaf.path.elements().filter(|elements| is_protected(elements))
            {
                warnings.push(format!(
                    "{:?} is about any element; for the changed one, add each = {elements:?}, or else write `has`",
                    leaf.text
                ));
            }
        }
        warnings
    }

    /// The conditions of the stored documents whose changes it can reject for some login. `None` if it applies only to
    /// new documents.
    pub fn coverage(&self) -> Option<Vec<Condition>> {
        let Some(each) = &self.each else {
            return (self.on != [WriteKind::Create]).then(|| conditions(&self.when, ""));
        };
        let is_inside = |clause: &Clause| {
            leaves(std::slice::from_ref(clause)).iter().all(|leaf| leaf.path.names().starts_with(each.names()))
        };
        let (inside, outside): (Vec<Clause>, Vec<Clause>) = self.when.iter().cloned().partition(is_inside);
        let mut all = conditions(&outside, "");
        if !inside.is_empty() {
            all.push(Condition::element(each.as_str(), &conditions(&inside, each.as_str())));
        } else if !self.on.contains(&WriteKind::Create) {
            all.push(exists(each.as_str()));
        }
        Some(all)
    }

    /// One probe for each path.
    pub fn probes(&self) -> Vec<Probe> {
        let probe = |path: &QueryPath| {
            let is_suspect = path.names().iter().any(|name| is_suspect_name(name));
            let hint = if is_suspect {
                "; a path has the form /pay/amount or /items/*/price, and each has its own string"
            } else if path.names().len() > 1 && !path.has_wildcard() {
                "; the elements of an array need a `*`, as in /items/*/price"
            } else {
                ""
            };
            let values = self.leaves().filter(|leaf| leaf.path == *path).flat_map(value_probes).collect();
            let warning = format!("no document has `{}`{hint}", printable(path.as_str()));
            Probe { path: exists(path.as_str()), warning, is_suspect, values }
        };
        self.paths().into_iter().map(probe).collect()
    }

    /// The distinct paths that it names.
    fn paths(&self) -> Vec<&QueryPath> {
        let named = self.stated.iter().chain(&self.allowed).chain(&self.each);
        let mut paths: Vec<&QueryPath> = self.leaves().map(|leaf| &leaf.path).chain(named).collect();
        paths.sort_by_key(|path| path.as_str());
        paths.dedup();
        paths
    }

    fn check_kinds(&self) -> Result<(), String> {
        let has_when = match &self.each {
            Some(each) => self.when.iter().any(|clause| needs_element(clause, each)),
            None => !self.when.is_empty(),
        };
        if self.on == [WriteKind::Create] && has_when {
            return Err("`when` never holds before a creation; state the condition in `becomes`".to_owned());
        }
        // The document remains after the delete of an element.
        let has_becomes = self.each.is_none() && !self.becomes.is_empty();
        if self.on == [WriteKind::Delete] && (has_becomes || !self.stated.is_empty() || !self.allowed.is_empty()) {
            return Err(
                "a delete removes everything, so `protect`, `allow` and `becomes` need other kinds in `on`".to_owned()
            );
        }
        Ok(())
    }
}

/// Whether a condition cannot hold without the element of `each`.
fn needs_element(clause: &Clause, each: &QueryPath) -> bool {
    match clause {
        Clause::Leaf(leaf) => is_bound(&leaf.path, Some(each)),
        Clause::Any(groups) => groups.iter().all(|group| group.iter().any(|one| needs_element(one, each))),
        Clause::Element(..) => false,
    }
}

fn is_bound(path: &QueryPath, elements: Option<&QueryPath>) -> bool {
    elements.is_some_and(|above| path.names().starts_with(above.names()))
}

fn check_path(path: &QueryPath, declarations: &Declarations) -> Result<(), String> {
    let never = |cause: String| Err(format!("the path {:?} can match no field: {cause}", path.as_str()));
    let mut outer = String::new();
    for name in path.names() {
        if name.is_empty() {
            return never("it has an empty name".to_owned());
        }
        if name.ends_with(" has") || name.ends_with(" has ") || name.contains(" has (") {
            return never("write a condition on an element as in \"/items has (/sku=tea and /qty>1)\"".to_owned());
        }
        if let Some(declared) = declarations.types.at(&outer) {
            return never(format!("`{}` has the type {declared}", printable(&outer)));
        }
        let is_element = name == ANY || name.parse::<usize>().is_ok();
        if matches!(declarations.form(&outer), Some(Form::Array(_))) && !is_element {
            return never(format!("`{0}` is an array, whose elements are `{0}/*`", printable(&outer)));
        }
        outer = member_path(&outer, name);
    }
    Ok(())
}

/// Looks for a value of each single path that meets all equalities and ranges on it.
fn check_satisfiable(
    clauses: &[Clause],
    elements: Option<&QueryPath>,
    declarations: &Declarations,
) -> Result<(), String> {
    let depth = |path: &QueryPath| elements.filter(|_| is_bound(path, elements)).map_or(0, |above| above.names().len());
    let mut tests: Vec<(&Leaf, Test)> = Vec::new();
    for clause in clauses {
        match clause {
            Clause::Leaf(leaf) if leaf.is_personal() => {}
            Clause::Leaf(leaf) if leaf.path.names()[depth(&leaf.path)..].iter().any(|name| name == ANY) => {}
            Clause::Leaf(leaf) => {
                let own = filter(&leaf.condition, declarations)?;
                tests.extend(own.tests().iter().map(|(_, test)| (leaf, test.clone())));
            }
            Clause::Any(groups) => {
                groups.iter().try_for_each(|group| check_satisfiable(group, elements, declarations))?;
            }
            Clause::Element(path, inner) => check_satisfiable(inner, Some(path), declarations)?,
        }
    }
    for (leaf, test) in &tests {
        let related: Vec<_> = tests.iter().filter(|(other, _)| other.path == leaf.path).collect();
        let start = |(_, other): &&(&Leaf, Test)| match other {
            Test::Within(range) => vec![range.start.clone(), successor(&range.start)],
            _ => Vec::new(),
        };
        let candidates = match test {
            Test::OneOf(keys) => keys.clone(),
            Test::Within(_) => related.iter().flat_map(start).collect(),
            _ => continue,
        };
        // A start of a range is the key of no value, so only sets and ranges can decide about it.
        let passes = |key: &Vec<u8>, other: &Test| match (test, other) {
            (Test::Within(_), Test::OneOf(_) | Test::During(_) | Test::Contains(..)) => true,
            _ => other.decide(key) != Some(false),
        };
        if !candidates.iter().any(|key| related.iter().all(|(_, other)| passes(key, other))) {
            let texts: Vec<String> = related.iter().map(|(one, _)| format!("{:?}", one.text)).collect();
            return Err(format!(
                "no value meets {}; all conditions of a list must hold, so write alternatives with `one-of` or `or`",
                texts.join(" and ")
            ));
        }
    }
    Ok(())
}

fn values_of(leaf: &Leaf) -> Vec<Value> {
    match (leaf.condition.operator, leaf.condition.value.as_deref().map(document::read)) {
        (Operator::OneOf | Operator::NoneOf, Some(Value::Array(values))) => values,
        (_, value) => Vec::from_iter(value),
    }
}

fn is_suspect_name(name: &str) -> bool {
    let signs = ['.', ',', ';', '[', ']', '(', ')', '{', '$', '=', '<', '>', '!', '\'', '"', '*', '&', '|'];
    name.is_empty() || name != name.trim() || (name != ANY && name.contains(signs))
}

fn value_probes(leaf: &Leaf) -> Vec<(Condition, String)> {
    let path = leaf.path.as_str();
    if leaf.is_personal() {
        let shown = printable(path);
        let warning = format!("no document has a string at `{shown}`; the elements of an array are `{shown}/*`");
        return vec![(Condition::new(path, Operator::StartsWith, &Value::from("")), warning)];
    }
    let (operator, relation) = match leaf.condition.operator {
        Operator::Equal | Operator::NotEqual | Operator::OneOf | Operator::NoneOf => (Operator::Equal, "the value"),
        Operator::StartsWith => (Operator::StartsWith, "a value that starts with"),
        Operator::Contains => (Operator::Contains, "a value that contains"),
        _ => return Vec::new(),
    };
    let probe = |value: Value| {
        (Condition::new(path, operator, &value), format!("no document has {relation} {value} at `{}`", printable(path)))
    };
    values_of(leaf).into_iter().filter(|value| !value.is_null()).take(PROBED_VALUES_MAX).map(probe).collect()
}

/// The conditions of a query, with paths that begin at `base`. One on the subject holds for some login.
fn conditions(clauses: &[Clause], base: &str) -> Vec<Condition> {
    text::conditions(clauses, base, &|leaf, path| match leaf.condition.operator {
        Operator::NoneOf if leaf.is_personal() => exists(""),
        _ if leaf.is_personal() => exists(&path),
        _ => Condition { path, ..leaf.condition.clone() },
    })
}

fn exists(path: &str) -> Condition {
    Condition::of_text(path, Operator::Exists, None)
}

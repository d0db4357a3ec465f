//! The structure that `or`, `has` and parentheses give to comparisons.

use std::slice::Iter;

use super::terms::Term;
use super::{Comparison, split_quoted_path};
use crate::query::{Condition, QueryPath};

/// It bounds the recursion for the lone parentheses of a command line. A node accepts fewer levels.
const DEPTH_MAX: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Clause {
    Leaf(Leaf),
    /// All clauses of one group hold.
    Any(Vec<Vec<Clause>>),
    /// All clauses hold for one value at the path, which ends with `*`. Their own paths begin with it.
    Element(QueryPath, Vec<Clause>),
}

/// A comparison of one path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Leaf {
    pub(crate) path: QueryPath,
    pub(crate) condition: Condition,
    /// As it was written.
    pub(crate) text: String,
}

impl Leaf {
    /// `base` is the path of the element at which the condition's path begins.
    fn parse(text: &str, base: &str) -> Result<Self, String> {
        let mut condition = Comparison::parse(text)?.condition();
        condition.path.insert_str(0, base);
        Ok(Self { path: parse_path(&condition.path)?, condition, text: text.to_owned() })
    }

    /// The comparison with strings instead of the values that were read as other JSON, if it has such values.
    pub(super) fn with_strings(&self) -> Option<Self> {
        let comparison = Comparison::split(&self.text).ok()?;
        let json = comparison.json_of_strings()?;
        let text = comparison.text_with(&json);
        let condition = Condition { value: Some(json.into()), ..self.condition.clone() };
        Some(Self { path: self.path.clone(), condition, text })
    }
}

/// The clauses of some terms, all of which must hold.
pub(super) fn join(terms: &[Term]) -> Result<Vec<Clause>, String> {
    alternatives(&mut terms.iter(), "", 0)
}

/// All comparisons in some clauses.
pub(crate) fn leaves(clauses: &[Clause]) -> Vec<&Leaf> {
    let mut all = Vec::new();
    for clause in clauses {
        match clause {
            Clause::Leaf(leaf) => all.push(leaf),
            Clause::Any(groups) => all.extend(groups.iter().flat_map(|group| leaves(group))),
            Clause::Element(_, inner) => all.extend(leaves(inner)),
        }
    }
    all
}

/// The conditions of a query, with paths that begin at `base`. `of_leaf` receives such a path with each leaf.
pub(crate) fn conditions(
    clauses: &[Clause],
    base: &str,
    of_leaf: &dyn Fn(&Leaf, String) -> Condition,
) -> Vec<Condition> {
    let relative = |path: &QueryPath| path.as_str().strip_prefix(base).unwrap_or(path.as_str()).to_owned();
    let condition = |clause: &Clause| match clause {
        Clause::Leaf(leaf) => of_leaf(leaf, relative(&leaf.path)),
        Clause::Any(groups) => {
            Condition::any_of(&Vec::from_iter(groups.iter().map(|group| conditions(group, base, of_leaf))))
        }
        Clause::Element(path, inner) => Condition::element(relative(path), &conditions(inner, path.as_str(), of_leaf)),
    };
    clauses.iter().map(condition).collect()
}

/// Reads up to the closing parenthesis, or at depth 0 to the end.
fn alternatives(terms: &mut Iter<'_, Term>, base: &str, depth: usize) -> Result<Vec<Clause>, String> {
    if depth > DEPTH_MAX {
        return Err("the parentheses are nested too deeply".to_owned());
    }
    let mut groups = Vec::new();
    let mut group = Vec::new();
    loop {
        match terms.next() {
            Some(Term::Comparison(text)) => group.push(Clause::Leaf(Leaf::parse(text, base)?)),
            Some(Term::And) => {}
            Some(Term::Or) => groups.push(std::mem::take(&mut group)),
            Some(Term::Open) => group.extend(alternatives(terms, base, depth + 1)?),
            Some(Term::Has(array)) => {
                if terms.next() != Some(&Term::Open) {
                    return Err("`has` needs conditions in parentheses, as in '/items has (/sku=a /qty=2)'".to_owned());
                }
                let elements = elements_of(base, array)?;
                let inner = alternatives(terms, elements.as_str(), depth + 1)?;
                group.push(Clause::Element(elements, inner));
            }
            Some(Term::Close) if depth > 0 => break,
            None if depth == 0 => break,
            Some(Term::Close) | None => return Err("the parentheses do not match".to_owned()),
        }
    }
    if group.is_empty() || groups.iter().any(Vec::is_empty) {
        return Err("a condition is missing beside `or`, or inside parentheses".to_owned());
    }
    if groups.is_empty() {
        return Ok(group);
    }
    groups.push(group);
    Ok(vec![Clause::Any(groups)])
}

fn elements_of(base: &str, array: &str) -> Result<QueryPath, String> {
    let array = split_quoted_path(array)?.0.unwrap_or_else(|| array.to_owned());
    parse_path(&array)?;
    parse_path(&format!("{base}{}/*", array.strip_suffix("/*").unwrap_or(&array)))
}

fn parse_path(text: &str) -> Result<QueryPath, String> {
    QueryPath::parse(text).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::text::{check, read, respell};

    fn outline(clauses: &[Clause]) -> String {
        let one = |clause: &Clause| match clause {
            Clause::Leaf(Leaf { condition, .. }) => {
                format!(
                    "{}:{}",
                    condition.path,
                    String::from_utf8_lossy(condition.value.as_deref().unwrap_or_default())
                )
            }
            Clause::Any(groups) => format!("({})", Vec::from_iter(groups.iter().map(|one| outline(one))).join(" | ")),
            Clause::Element(_, inner) => format!("[{}]", outline(inner)),
        };
        Vec::from_iter(clauses.iter().map(one)).join(" ")
    }

    #[test]
    fn keywords_and_parentheses_divide_conditions_but_not_ordinary_values() {
        for (text, expected) in [
            ("/a=1 and /b=2 or /c exists", "(/a:1 /b:2 | /c:)"),
            ("/a=1 AND (/b one-of x, y OR /c=3)", r#"/a:1 (/b:["x","y"] | /c:3)"#),
            ("/l has ( /sku=a b /n>1 )", r#"[/l/*/sku:"a b" /l/*/n:1]"#),
            (r#"/l/* has (""=a or /u starts-with /api)"#, r#"[(/l/*:"a" | /l/*/u:"/api")]"#),
            (r#"/l has (/m has (/a="x) or /b"))"#, r#"[[/l/*/m/*/a:"x) or /b"]]"#),
            (r#"/a one-of ["x","y or /z"]"#, r#"/a:["x","y or /z"]"#),
            ("/a=Tom and Jerry (1940)", r#"/a:"Tom and Jerry (1940)""#),
        ] {
            assert_eq!(outline(&read(text).unwrap()), expected, "{text}");
        }
    }

    #[test]
    fn an_ambiguous_text_that_a_guard_has_stored_keeps_its_reading() {
        for (text, expected) in [
            ("/a=it has (/no) end", r#"/a:"it has (/no) end""#),
            ("/l has (/a='x' /b={sub}) or (/c exists) /d=1", r#"([/l/*/a:"'x'" /l/*/b:"{sub}"] | /c: /d:1)"#),
            ("/a!=", r#"/a:"""#),
            ("/a!=x /b=y", r#"/a:"x /b=y""#),
            ("/a exists /b=1", "/a exists /b:1"),
            ("/a^='x'", r#"/a^:"'x'""#),
            (r#"/a none-of "x, y",(z),"#, r#"/a:["\"x","y\"","(z)",""]"#),
            ("and /a=1 and and /b=2)", r#"/a:"1 and" /b:"2)""#),
            (r#""/l" exists /m has (/a=1)"#, "[/l/*/a:1]"),
        ] {
            assert_eq!(outline(&read(text).unwrap()), expected, "{text}");
            assert!(check(text, "{sub}").is_err(), "{text}");
            let clear = respell(text, "{sub}").unwrap();
            assert_eq!(
                (outline(&read(&clear).unwrap()), check(&clear, "{sub}")),
                (expected.to_owned(), Ok(())),
                "{clear}"
            );
        }
    }

    #[test]
    fn an_incomplete_expression_is_rejected() {
        for text in
            ["(/a=1", "(/a=1))", "()", "/a=1 or /b", "/l has (/a=1", "/l has sale", "(((((/a=1)))))", "(or /a=1)"]
        {
            assert!(read(text).is_err(), "{text}");
        }
    }
}

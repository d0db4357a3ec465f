//! Conditions with `or` and parentheses, and the order of their documents.

use clap::Args;
use polyarch_client::{Filter, Find};
use polyarch_crdt::document;
use polyarch_crdt::query::Operator;
use serde_json::Value;

use super::filter::{Condition, parse_path, with_condition};
use crate::failure::Failure;

/// More than a node accepts. It bounds the recursion.
const DEPTH_MAX: usize = 16;
pub(super) const ZONE_HINT: &str = "a condition names its own zone, as in '/paid=2026-03[Europe/Paris]'";

/// One argument of an expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Term {
    Condition(Condition),
    And,
    Or,
    /// The path of an array, before the conditions on one of its elements.
    Has(String),
    Open,
    Close,
}

impl Term {
    /// Whether its value ends like a period with a zone.
    pub(super) fn has_zone(&self) -> bool {
        matches!(self, Self::Condition(written) if written.text().ends_with("]\""))
    }

    /// Whether it is a `!=` or a `none-of` on this path. Inside `has`, it has only the end of the path.
    pub(super) fn negates(&self, path: &str) -> bool {
        let Self::Condition(written) = self else { return false };
        let condition = written.condition();
        matches!(condition.operator, Operator::NotEqual | Operator::NoneOf) && path.ends_with(&condition.path)
    }

    /// The path and the values of a `none-of`.
    fn exclusion(&self) -> Option<(String, Vec<Value>)> {
        let Self::Condition(written) = self else { return None };
        let condition = written.condition();
        let json = condition.value.filter(|_| condition.operator == Operator::NoneOf)?;
        Some((condition.path, serde_json::from_slice(&json).ok()?))
    }

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match text {
            "and" | "AND" => Ok(Self::And),
            "or" | "OR" => Ok(Self::Or),
            "(" => Ok(Self::Open),
            ")" => Ok(Self::Close),
            "comma" | "semicolon" => Err(format!("a style follows an equals sign, as in --csv={text}")),
            _ if text.starts_with('(') => Err("pass each parenthesis as its own argument".to_owned()),
            _ => match (Condition::parse(text), text.strip_suffix(" has")) {
                (Err(_), Some(path)) => parse_path(path).map(Self::Has),
                (Ok(_), _)
                    if [" or /", " OR /", " and /"].iter().any(|word| text.contains(word)) && !text.ends_with('"') =>
                {
                    Err("pass each condition and `or` as its own argument, or the value as a JSON string".to_owned())
                }
                (condition, _) => condition.and_then(|one| check_is_meant(text, one)).map(Self::Condition),
            },
        }
    }
}

/// Rejects the punctuation of SQL. As a part of the value, it would make a `!=` or a `none-of` match every document.
fn check_is_meant(text: &str, written: Condition) -> Result<Condition, String> {
    let condition = written.condition();
    let Some(json) = condition.value.as_deref().filter(|json| !text.as_bytes().ends_with(json)) else {
        return Ok(written);
    };
    let value = document::read(json);
    let is_list = matches!(condition.operator, Operator::OneOf | Operator::NoneOf);
    let items = value.as_array().filter(|_| is_list).map_or(std::slice::from_ref(&value), Vec::as_slice);
    let texts: Vec<&str> = items.iter().filter_map(Value::as_str).collect();
    let is_quoted = |text: &&str| text.len() > 1 && text.starts_with('\'') && text.ends_with('\'');
    let has_items = |text: &&str| text.split(',').skip(1).any(|rest| !rest.starts_with(' '));
    let cause = if texts.iter().any(is_quoted) {
        "a value needs no single quotes"
    } else if is_list && text.ends_with([')', '}']) && texts.first().is_some_and(|first| first.starts_with(['(', '{']))
    {
        "a list needs no parentheses, as in '/stage none-of new,paid'"
    } else if condition.operator == Operator::NotEqual && texts.iter().any(has_items) {
        "`!=` takes one value, and a list needs `none-of`, as in '/stage none-of new,paid'"
    } else {
        return Ok(written);
    };
    Err(format!("{cause}. If the value has these characters, write it as JSON, in double quotes"))
}

pub(super) fn filter_of(terms: &[Term]) -> Result<Filter, Failure> {
    if terms.is_empty() {
        return Ok(Filter::new());
    }
    alternatives(&mut terms.iter(), 0).map(joined).map_err(Failure::usage)
}

/// The paths that the conditions read. For `has`, that is the whole array.
pub(super) fn paths_of(terms: &[Term]) -> Vec<String> {
    let mut paths = Vec::new();
    let mut terms = terms.iter();
    while let Some(term) = terms.next() {
        match term {
            Term::Condition(written) => paths.push(written.condition().path),
            Term::Has(path) => {
                paths.push(path.clone());
                // Skips its parentheses, whose errors `filter_of` reports.
                terms.next();
                let _ = alternatives(&mut terms, 1);
            }
            _ => {}
        }
    }
    paths
}

/// The paths that a condition wants to be absent, except inside `has`.
pub(super) fn absent_paths(terms: &[Term]) -> Vec<String> {
    let wants_absence = |path: &String| {
        terms.iter().any(|term| match term {
            Term::Condition(written) => {
                written.condition().operator == Operator::Absent && written.condition().path == *path
            }
            _ => false,
        })
    };
    paths_of(terms).into_iter().filter(wants_absence).collect()
}

/// The complete path and the values of each `none-of`.
pub(super) fn exclusions(terms: &[Term]) -> Vec<(String, Vec<Value>)> {
    let mut lists = Vec::new();
    // What each open parenthesis adds to the paths inside it.
    let mut prefixes: Vec<String> = Vec::new();
    let mut next_prefix = String::new();
    for term in terms {
        match term {
            Term::Has(path) => next_prefix = format!("{path}/*"),
            Term::Open => prefixes.push(std::mem::take(&mut next_prefix)),
            Term::Close => _ = prefixes.pop(),
            _ => lists.extend(term.exclusion().map(|(path, values)| (prefixes.concat() + &path, values))),
        }
    }
    lists
}

/// Reads up to the closing parenthesis, or at depth 0 to the end.
fn alternatives(terms: &mut std::slice::Iter<'_, Term>, depth: usize) -> Result<Vec<Filter>, &'static str> {
    if depth > DEPTH_MAX {
        return Err("the parentheses are nested too deeply");
    }
    let mut all = Vec::new();
    let mut group = Filter::new();
    loop {
        group = match terms.next() {
            Some(Term::Condition(condition)) => with_condition(group, condition),
            Some(Term::And) => group,
            Some(Term::Open) => group.any_of(alternatives(terms, depth + 1)?),
            Some(Term::Has(path)) => match terms.next() {
                Some(Term::Open) => group.element(path, joined(alternatives(terms, depth + 1)?)),
                _ => return Err("`has` needs conditions in parentheses, as in '/items has' '(' /sku=a /qty=2 ')'"),
            },
            _ if group == Filter::new() => return Err("a condition is missing beside `or`, or inside parentheses"),
            Some(Term::Or) => {
                all.push(group);
                Filter::new()
            }
            end if end.is_some() != (depth > 0) => return Err("the parentheses do not match"),
            _ => {
                all.push(group);
                return Ok(all);
            }
        };
    }
}

fn joined(mut alternatives: Vec<Filter>) -> Filter {
    if alternatives.len() == 1 { alternatives.remove(0) } else { Filter::new().any_of(alternatives) }
}

#[derive(Debug, Args)]
#[group(id = "order", multiple = true)]
pub(super) struct OrderArguments {
    /// Order by the values at these paths instead of the key. A - makes one descending, as in /stage,-/created
    #[arg(long, value_name = "PATH", value_parser = Paths::parse, allow_hyphen_values = true)]
    sort: Vec<Paths>,
    /// Reverse the order
    #[arg(long)]
    reverse: bool,
    /// Only this many of the first documents
    #[arg(long, value_name = "N")]
    pub(super) limit: Option<u64>,
}

impl OrderArguments {
    pub(super) fn is_given(&self) -> bool {
        !self.sort.is_empty() || self.reverse || self.limit.is_some()
    }

    pub(super) fn apply(&self, find: Find) -> Find {
        let find = Paths::all(&self.sort).into_iter().fold(find, Find::then_sort).limit(self.limit.unwrap_or(u64::MAX));
        if self.reverse { find.reverse() } else { find }
    }
}

/// Paths between commas. A comma that no path follows is part of a name.
#[derive(Debug, Clone)]
pub(super) struct Paths(Vec<String>);

impl Paths {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut paths: Vec<String> = Vec::new();
        for part in text.split(',') {
            match paths.last_mut() {
                Some(last) if !part.trim_start_matches([' ', '-']).starts_with('/') => last.extend([",", part]),
                _ => paths.push(part.trim_start().to_owned()),
            }
        }
        paths.iter().try_for_each(|path| parse_path(path.strip_prefix('-').unwrap_or(path)).map(drop))?;
        Ok(Self(paths))
    }

    pub(super) fn all(lists: &[Self]) -> Vec<&str> {
        lists.iter().flat_map(|paths| &paths.0).map(String::as_str).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Option<Filter> {
        filter_of(&text.split('|').map(Term::parse).collect::<Result<Vec<_>, _>>().ok()?).ok()
    }

    #[test]
    fn or_divides_groups_and_parentheses_nest_them() {
        let [a, b, c] = ["a", "b", "c"].map(|name| move || Filter::new().equal(name, 1));
        assert_eq!(parsed("/a=1|/b=1|or|/c=1"), Some(Filter::new().any_of([a().equal("b", 1), c()])));
        assert_eq!(parsed("/a=1|and|(|/b=1|or|/c=1|)"), Some(a().any_of([b(), c()])));
        assert_eq!(parsed("/a=1|/l has|(|/b=1|)"), Some(a().element("l", b())));
        for text in ["/a=1|or", "or|/a=1", "(|/a=1", "/a=1|)", "(|)", "/l has|/b=1", "/a=1 or /b=1"] {
            assert_eq!(parsed(text), None, "{text}");
        }
    }

    #[test]
    fn the_punctuation_of_sql_is_no_part_of_a_value() {
        for text in [
            "/a!='x'",
            "/a='x'",
            "/a none-of ('x','y')",
            "/a none-of (1,2)",
            "/a one-of 'x','y'",
            "/a!=x,y",
            r#"/a!="x","y""#,
        ] {
            assert!(Term::parse(text).unwrap_err().contains("double quotes"), "{text}");
        }
        for text in
            [r#"/a!="'x'""#, r#"/a none-of ["(x","y)"]"#, "/a!=Lee, Ada", "/a=x,y", "/a!=O'Hara", "/a one-of x (1)"]
        {
            assert!(Term::parse(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn a_comma_divides_paths_and_can_be_in_a_name() {
        assert_eq!(Paths::parse("/last, first,-/b,/c").unwrap().0, ["/last, first", "-/b", "/c"]);
    }

    #[test]
    fn conditions_on_an_element_read_its_array() {
        let terms = ["/items has", "(", "/n=1", ")", "or", "/stage=new"].map(|text| Term::parse(text).unwrap());
        assert_eq!(paths_of(&terms), ["/items", "/stage"]);
    }
}

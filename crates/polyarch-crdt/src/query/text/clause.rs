//! The conditions of a guard. One text can have the `or`, `and`, `has` and parentheses of a query.

use serde_json::Value;

use crate::document::Declarations;
use crate::query::{Condition, Filter, Parser, QueryPath, WrittenCondition, split_quoted_path};

pub(crate) const ANY: &str = "*";
/// In the value of a condition, the subject of the login.
const SUBJECT: &str = "{sub}";
const DEPTH_MAX: usize = 4;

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

impl Clause {
    /// The clauses of a text, all of which must hold.
    pub(crate) fn parse(text: &str) -> Result<Vec<Self>, String> {
        let mut rest = text.trim();
        if !is_expression(rest) {
            return Ok(vec![Self::Leaf(Leaf::parse(rest, "")?)]);
        }
        let clauses = alternatives(&mut rest, "", 0)?;
        if rest.is_empty() { Ok(clauses) } else { Err("the parentheses do not match".to_owned()) }
    }

    /// Whether it reads a path in these elements.
    pub(crate) fn is_about(&self, elements: &QueryPath) -> bool {
        leaves(std::slice::from_ref(self)).iter().any(|leaf| leaf.path.names().starts_with(elements.names()))
    }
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

impl Leaf {
    /// `base` is the path of the element at which the condition's path begins.
    fn parse(text: &str, base: &str) -> Result<Self, String> {
        let ends_quoted = text.ends_with('"') || text.ends_with("\"]");
        if [" or /", " OR /", " and /", " AND /"].iter().any(|word| text.contains(word)) && !ends_quoted {
            return Err("its quotes do not match".to_owned());
        }
        let mut condition = WrittenCondition::parse(text)?.condition();
        let value = String::from_utf8_lossy(condition.value.as_deref().unwrap_or_default());
        let is_claim = |rest: &str| rest.starts_with(char::is_alphabetic) && !rest.starts_with(&SUBJECT[1..]);
        if value.split('{').skip(1).any(is_claim) {
            return Err("the only placeholder is {sub}".to_owned());
        }
        condition.path.insert_str(0, base);
        Ok(Self { path: parse_path(&condition.path)?, condition, text: text.to_owned() })
    }

    /// Whether the condition names the subject.
    pub(crate) fn is_personal(&self) -> bool {
        self.with_subject("").is_some()
    }

    /// `None` if the condition does not name the subject. The placeholder is always inside a JSON string.
    pub(crate) fn with_subject(&self, subject: &str) -> Option<Condition> {
        let text = str::from_utf8(self.condition.value.as_ref()?).ok().filter(|text| text.contains(SUBJECT))?;
        let quoted = Value::from(subject).to_string();
        let value = text.replace(SUBJECT, &quoted[1..quoted.len() - 1]);
        Some(Condition { value: Some(value.into()), ..self.condition.clone() })
    }
}

pub(crate) fn parse_path(text: &str) -> Result<QueryPath, String> {
    if text.contains(SUBJECT) || text.ends_with('/') {
        return Err(format!("the path {text:?} would match no field; remove its final `/` or its {SUBJECT}"));
    }
    QueryPath::parse(text).map_err(|error| error.to_string())
}

pub(crate) fn filter(condition: &Condition, declarations: &Declarations) -> Result<Filter, String> {
    let parsed = Parser::new(declarations, &[]).and_then(|mut parser| parser.filter(std::slice::from_ref(condition)));
    parsed.map_err(|error| error.to_string())
}

/// Whether a text has more than one comparison, or parentheses.
pub(crate) fn is_expression(text: &str) -> bool {
    let text = text.trim();
    text.starts_with('(') || term_len(text, false) < text.len()
}

/// Reads up to a closing parenthesis, or to the end.
fn alternatives(rest: &mut &str, base: &str, depth: usize) -> Result<Vec<Clause>, String> {
    let mut groups = Vec::new();
    let mut group = Vec::new();
    loop {
        *rest = rest.trim_start();
        if rest.is_empty() || rest.starts_with(')') {
            break;
        }
        if let Some(after) = after_keyword(rest, "or") {
            groups.push(std::mem::take(&mut group));
            *rest = after;
        } else if let Some(after) = after_keyword(rest, "and") {
            *rest = after;
        } else if rest.starts_with('(') {
            group.extend(parenthesized(rest, base, depth)?);
        } else {
            let (term, after) = rest.split_at(term_len(rest, depth > 0));
            *rest = after;
            group.push(match term.trim_end().strip_suffix(" has").filter(|_| after.starts_with('(')) {
                Some(array) => {
                    let elements = elements_of(base, array.trim_end())?;
                    let inner = parenthesized(rest, elements.as_str(), depth)?;
                    Clause::Element(elements, inner)
                }
                None => Clause::Leaf(Leaf::parse(term.trim_end(), base)?),
            });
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

fn parenthesized(rest: &mut &str, base: &str, depth: usize) -> Result<Vec<Clause>, String> {
    if depth == DEPTH_MAX {
        return Err(format!("parentheses can be nested {DEPTH_MAX} deep"));
    }
    *rest = &rest[1..];
    let clauses = alternatives(rest, base, depth + 1)?;
    *rest = rest.strip_prefix(')').ok_or("the parentheses do not match")?;
    Ok(clauses)
}

fn elements_of(base: &str, array: &str) -> Result<QueryPath, String> {
    let array = split_quoted_path(array)?.0.unwrap_or_else(|| array.to_owned());
    parse_path(&array)?;
    parse_path(&format!("{base}{}/*", array.strip_suffix("/*").unwrap_or(&array)))
}

/// The length of the comparison at the start of a text, or of a path and its `has`. JSON strings can contain anything.
fn term_len(text: &str, is_nested: bool) -> usize {
    let mut is_quoted = false;
    let mut is_escaped = false;
    // Before its operator, a term is a path.
    let mut has_operator = false;
    let mut is_comparison = |end: usize| {
        has_operator = has_operator || WrittenCondition::parse(text[..end].trim_end()).is_ok();
        has_operator
    };
    for (at, character) in text.char_indices() {
        if is_quoted {
            is_quoted = is_escaped || character != '"';
            is_escaped = !is_escaped && character == '\\';
            continue;
        }
        is_quoted = character == '"';
        let is_end = match character {
            ')' => is_nested,
            '(' => text[..at].trim_end().ends_with(" has") && starts_term(&text[at..]) && !is_comparison(at),
            _ if character.is_whitespace() && !text[..at].ends_with(char::is_whitespace) => {
                let after = text[at..].trim_start();
                let has_keyword = ["or", "and"].iter().any(|word| after_keyword(after, word).is_some());
                has_keyword || (is_nested && starts_term(after) && is_comparison(at))
            }
            _ => false,
        };
        if is_end {
            return at;
        }
    }
    text.len()
}

/// The rest of a text that begins with a keyword and a further term.
fn after_keyword<'a>(text: &'a str, keyword: &str) -> Option<&'a str> {
    let (word, rest) = text.split_at_checked(keyword.len())?;
    let is_word =
        word.eq_ignore_ascii_case(keyword) && rest.starts_with(|next: char| next.is_whitespace() || next == '(');
    (is_word && starts_term(rest)).then_some(rest)
}

fn starts_term(text: &str) -> bool {
    let text = text.trim_start_matches(|character: char| character.is_whitespace() || character == '(');
    ["/", "\"/", "\"\""].iter().any(|start| text.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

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
            ("/a=it has (/no) end", r#"/a:"it has (/no) end""#),
        ] {
            assert_eq!(outline(&Clause::parse(text).unwrap()), expected, "{text}");
        }
    }

    #[test]
    fn an_incomplete_expression_is_rejected() {
        for text in
            ["(/a=1", "(/a=1))", "()", "/a=1 or /b", "/l has (/a=1", "/l has sale", "(((((/a=1)))))", "(or /a=1)"]
        {
            assert!(Clause::parse(text).is_err(), "{text}");
        }
    }
}

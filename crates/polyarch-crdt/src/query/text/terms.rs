//! The division of a text into keywords, parentheses and comparisons.

use super::Comparison;
use crate::query::parser::DEPTH_MAX;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Term {
    Comparison(String),
    And,
    Or,
    /// The path of an array, before the conditions on one of its elements.
    Has(String),
    Open,
    Close,
}

impl Term {
    /// The term of an argument that is no complete condition.
    pub(super) fn lone(text: &str) -> Option<Self> {
        match text.trim() {
            "(" => Some(Self::Open),
            ")" => Some(Self::Close),
            word if word.eq_ignore_ascii_case("and") => Some(Self::And),
            word if word.eq_ignore_ascii_case("or") => Some(Self::Or),
            text if is_expression(text) || Comparison::split(text).is_ok() => None,
            text => Self::has(text),
        }
    }

    fn has(text: &str) -> Option<Self> {
        text.strip_suffix(" has").map(|array| Self::Has(array.trim_end().to_owned()))
    }
}

/// Inside parentheses, a path ends the comparison before it if that is complete. Each attempt to find that out reads the
/// comparison again. After `attempts_max`, only a keyword or a parenthesis ends it.
pub(super) fn split(text: &str, attempts_max: usize) -> Result<Vec<Term>, String> {
    let mut terms = Vec::new();
    let mut rest = text.trim();
    let mut depth = 0;
    while !rest.is_empty() {
        let (term, after) = first_term(rest, depth > 0, attempts_max);
        match term {
            Term::Open if depth == DEPTH_MAX => return Err(format!("parentheses can be nested {DEPTH_MAX} deep")),
            Term::Open => depth += 1,
            Term::Close => depth = depth.saturating_sub(1),
            _ => {}
        }
        terms.push(term);
        rest = after.trim_start();
    }
    Ok(terms)
}

/// Whether a text has more than one comparison, or parentheses.
pub(crate) fn is_expression(text: &str) -> bool {
    let text = text.trim();
    text.starts_with('(') || term_len(text, false, usize::MAX) < text.len()
}

fn first_term(text: &str, is_nested: bool, attempts_max: usize) -> (Term, &str) {
    if let Some(rest) = text.strip_prefix('(') {
        (Term::Open, rest)
    } else if let Some(rest) = text.strip_prefix(')') {
        (Term::Close, rest)
    } else if let Some(rest) = after_keyword(text, "or") {
        (Term::Or, rest)
    } else if let Some(rest) = after_keyword(text, "and") {
        (Term::And, rest)
    } else {
        let (term, rest) = text.split_at(term_len(text, is_nested, attempts_max));
        let term = term.trim_end();
        let has = Term::has(term).filter(|_| rest.starts_with('('));
        (has.unwrap_or_else(|| Term::Comparison(term.to_owned())), rest)
    }
}

/// The length of the comparison at the start of a text, or of a path and its `has`. JSON strings can contain anything.
fn term_len(text: &str, is_nested: bool, attempts_max: usize) -> usize {
    let mut is_quoted = false;
    let mut is_escaped = false;
    // Before its operator, a term is a path.
    let mut has_operator = false;
    let mut attempts = 0;
    let mut is_comparison = |end: usize| {
        attempts += 1;
        has_operator = has_operator || (attempts <= attempts_max && Comparison::parse(text[..end].trim_end()).is_ok());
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

pub(super) fn starts_term(text: &str) -> bool {
    let text = text.trim_start_matches(|character: char| character.is_whitespace() || character == '(');
    ["/", "\"/", "\"\""].iter().any(|start| text.starts_with(start))
}

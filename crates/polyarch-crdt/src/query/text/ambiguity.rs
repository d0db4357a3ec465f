//! The texts that have a reading, but are more probably a mistake, such as the `/stage!=` of an unset shell variable.
//!
//! A path or a value that is written as JSON is meant as it is, so each error offers that spelling.

use serde_json::Value;

use super::comparison::{SUFFIXES, is_json};
use super::terms::{Term, starts_term};
use super::{Comparison, split_quoted_path};
use crate::document::printable;
use crate::query::{Condition, Operator};

const QUOTATION_MARKS: &str = "\"'`´‘’‚‛“”„‟«»‹›「」『』＂＇′″";
const BRACKETS: &str = "()[]{}<>（）［］｛｝【】";
/// What people write between values or conditions.
const SEPARATORS: &str = ",;|&，；、،؛";
/// The punctuation of names, addresses and times. Other signs of ASCII mark lists, variables, patterns or escapes.
const WORD_SIGNS: &str = "-_.'@:+#";
/// Files and copied text can have these: the byte order mark, spaces without width, and marks of direction.
const INVISIBLE: &str = "\u{feff}\u{200b}\u{2060}\u{200e}\u{200f}\u{202a}\u{202b}\u{202c}\u{202d}\u{202e}";

/// Checks a text with its terms. In a value, `placeholder` counts as a letter.
pub(super) fn check_text(text: &str, terms: &[Term], placeholder: Option<&str>) -> Result<(), String> {
    check(terms, placeholder)?;
    // Without its final space, a part of a string would select more.
    if let Some(Term::Comparison(last)) = terms.last()
        && text.trim_end_matches(['\r', '\n']).ends_with(' ')
        && let Ok(comparison) = Comparison::split(last)
        && matches!(comparison.operator, Operator::StartsWith | Operator::Contains)
        && !comparison.value.starts_with('"')
    {
        let spaced = shown_json(&format!("{} ", comparison.value));
        return Err(format!(
            "a space follows the value `{}`; remove it, or write {spaced}",
            printable(comparison.value)
        ));
    }
    Ok(())
}

/// The same for terms that can come from several texts.
pub(super) fn check(terms: &[Term], placeholder: Option<&str>) -> Result<(), String> {
    if terms.is_empty() {
        return Err("the condition is empty".to_owned());
    }
    for (at, term) in terms.iter().enumerate() {
        match term {
            Term::Comparison(text) => check_comparison(text, placeholder)?,
            Term::Has(array) => check_array(array)?,
            Term::And => {
                let has_left = matches!(terms[..at].last(), Some(Term::Comparison(_) | Term::Close));
                let has_right = matches!(terms.get(at + 1), Some(Term::Comparison(_) | Term::Has(_) | Term::Open));
                if !has_left || !has_right {
                    return Err("a condition is missing beside `and`".to_owned());
                }
            }
            Term::Or | Term::Open | Term::Close => {}
        }
    }
    Ok(())
}

pub(super) fn check_comparison(text: &str, placeholder: Option<&str>) -> Result<(), String> {
    // Without its value, an operator such as `none-of` has lost the space after it too.
    let padded = format!("{text} ");
    let comparison = match Comparison::split(text).or_else(|error| Comparison::split(&padded).or(Err(error))) {
        Ok(comparison) => comparison,
        Err(error) => return Err(lone_path_error(text).unwrap_or_else(|| error.to_owned())),
    };
    if !comparison.is_path_quoted {
        check_path(&comparison.path).map_err(|error| short_operator_error(&comparison).unwrap_or(error))?;
    }
    check_value(&comparison, placeholder)
}

pub(super) fn check_array(array: &str) -> Result<(), String> {
    match split_quoted_path(array)? {
        (None, path) => check_path(path),
        (Some(_), "") => Ok(()),
        (Some(_), _) => Err(format!("`{}` is not one path; join conditions with `and` or `or`", printable(array))),
    }
}

/// Checks a path without quotes.
pub(super) fn check_path(path: &str) -> Result<(), String> {
    if let Some(error) = path.split_whitespace().find(|word| word.starts_with("!/")).and_then(lone_path_error) {
        return Err(error);
    }
    let has_operator = SUFFIXES.iter().any(|(operator, _)| path.contains(&format!("{operator} ")));
    let cause = if has_control(path) {
        "has a control character".to_owned()
    } else if has_further_term(path) && path.contains(" has ") {
        "has a condition on an element without parentheses, unlike `/items has (/qty>1)`".to_owned()
    } else if has_further_term(path) || has_operator {
        let first = printable(path.split_whitespace().next().unwrap_or_default());
        format!(
            "looks like several conditions; give each an operator, as in `{first} exists`, and join them with `and`"
        )
    } else if path.ends_with(['^', '@', '!']) || matches!(last_word(path).as_deref(), Some("is" | "not")) {
        "ends with a word or a sign that is no part of an operator".to_owned()
    } else if path.starts_with('/') && (path.ends_with('/') || path.contains("//")) {
        "has an empty name".to_owned()
    } else {
        return Ok(());
    };
    Err(format!("the path `{}` {cause}. For a field of that name, write {}", printable(path), shown_json(path)))
}

/// The long form of `/phone` or `!/phone`.
fn lone_path_error(text: &str) -> Option<String> {
    let (path, operator) = text.strip_prefix('!').map_or((text, "exists"), |path| (path, "absent"));
    let is_path = path.starts_with('/') && !path.contains(char::is_whitespace) && !path.contains(['=', '<', '>']);
    let (text, path) = (printable(text), printable(path));
    is_path.then(|| format!("`{text}` has no operator; write `{path} {operator}`, or a comparison such as `{path}=1`"))
}

/// The long form of `^=` or `@=`.
fn short_operator_error(comparison: &Comparison<'_>) -> Option<String> {
    let (path, sign, operator) = [('^', "starts-with"), ('@', "one-of")]
        .into_iter()
        .find_map(|(sign, operator)| Some((comparison.path.strip_suffix(sign)?.trim_end(), sign, operator)))?;
    let long = printable(&format!("{path} {operator} {}", comparison.value));
    let name = shown_json(&comparison.path);
    (comparison.spelling == "=").then(|| format!("`{sign}=` is no operator; write `{long}`, or the path as {name}"))
}

fn check_value(comparison: &Comparison<'_>, placeholder: Option<&str>) -> Result<(), String> {
    let value = comparison.value;
    let Some(json) = comparison.json() else { return Ok(()) };
    let path = printable(&comparison.path);
    if comparison.operator == Operator::NoneOf && (value == r#""""# || serde_json::from_str::<[u8; 0]>(value).is_ok()) {
        let exact = visible(&comparison.text_with(r#"[""]"#));
        return Err(format!("the list of `{path} none-of` is empty. For the empty string, write {exact}"));
    }
    // A value that is read as JSON keeps its text.
    if json == value {
        return Ok(());
    }
    let (bare, json) = if comparison.takes_list() {
        (comparison.items().filter(|item| !is_json(item)).collect(), comparison.json_of_items())
    } else {
        (vec![value], json)
    };
    for text in bare {
        let letters = placeholder.map_or_else(|| text.to_owned(), |placeholder| text.replace(placeholder, "x"));
        let Some(cause) = ambiguity(&letters, comparison) else { continue };
        let exact = visible(&comparison.text_with(&json));
        if text.is_empty() {
            return Err(format!("the condition on `{path}` has an empty value. For the empty string, write {exact}"));
        }
        // Such a value or item does not end where its writer meant it to, so its JSON would mislead.
        if !has_matching_parentheses(value) || (comparison.takes_list() && text.starts_with(any_of(QUOTATION_MARKS))) {
            return Err(format!(
                "the value `{}` {cause}. Write a value with such signs in double quotes",
                printable(text)
            ));
        }
        return Err(format!("the value `{}` {cause}. For exactly that text, write {exact}", printable(text)));
    }
    Ok(())
}

/// Why a value, or an item of a list, needs quotes.
fn ambiguity(text: &str, comparison: &Comparison<'_>) -> Option<String> {
    let has_space = text.contains(char::is_whitespace);
    let is_item = comparison.takes_list();
    let is_only_item = is_item && !comparison.value.contains(',');
    let cause = if text.is_empty() {
        "is empty"
    } else if Condition::new("", Operator::Equal, &text.into()).names_zone() {
        return None;
    } else if has_control(text) {
        "has a control character"
    } else if text.starts_with(any_of(QUOTATION_MARKS)) {
        r#"begins with a quotation mark; only JSON has those, as in "a b" or ["a, b","c"]"#
    } else if let Some(error) =
        text.split_whitespace().skip(1).find(|word| word.starts_with("!/")).and_then(lone_path_error)
    {
        return Some(format!("looks like several conditions, and {error}"));
    } else if (has_space && text.contains(['=', '<', '>'])) || has_further_term(text) || has_second_comparison(text) {
        "looks like several conditions; join them with `and` or `or`, and begin each path with `/`"
    } else if ends_with_conjunction(text) {
        "ends as if a condition followed; only `and` and `or` join conditions"
    } else if is_item && text.starts_with(any_of(BRACKETS)) {
        r#"begins with a bracket; a list is new,paid or the JSON array ["new","paid"]"#
    } else if !has_matching_parentheses(text) {
        "has parentheses that do not match"
    } else if (is_item && (text.contains([';', '|']) || text.to_lowercase().contains(" or ")))
        || (is_only_item && (has_space || text.contains('/')))
    {
        "looks like several values; separate them with commas"
    } else if !comparison.spelling.ends_with(' ') && text.starts_with(['=', '<', '>']) {
        "begins with the sign of an operator; the operators are =, !=, <, <=, > and >="
    } else if matches!(comparison.operator, Operator::NotEqual | Operator::NoneOf) && !is_word(text) {
        "has a space or a sign, and a mistake after `!=` or `none-of` selects every document; exclude several values \
         as in `/stage none-of new,paid`"
    } else {
        return None;
    };
    Some(cause.to_owned())
}

fn is_word(text: &str) -> bool {
    let is_sign = |character: char| character.is_ascii_punctuation() && !WORD_SIGNS.contains(character);
    let has_sign = text.contains(is_sign) || text.contains(any_of(SEPARATORS)) || text.contains(any_of(BRACKETS));
    !has_sign && !text.contains(char::is_whitespace) && !text.ends_with(any_of(QUOTATION_MARKS))
}

/// Whether another condition could begin after a space or a separator.
fn has_further_term(text: &str) -> bool {
    let words = text.split(|character: char| character.is_whitespace() || SEPARATORS.contains(character));
    words.skip(1).any(|word| starts_term(word.trim_start_matches('!')))
}

/// Whether a keyword and an operator follow, as when the `/` of a path is missing.
fn has_second_comparison(text: &str) -> bool {
    let has_keyword = text.split_whitespace().any(|word| matches!(&*word.to_lowercase(), "and" | "or"));
    has_keyword && Comparison::split(text).is_ok()
}

/// Inside parentheses, what stands before the next path becomes a part of the value.
fn ends_with_conjunction(text: &str) -> bool {
    matches!(last_word(text).as_deref(), Some("and" | "or" | "not" | "!")) || text.ends_with(any_of(SEPARATORS))
}

/// The last of several words, in lower case.
fn last_word(text: &str) -> Option<String> {
    text.rsplit_once(char::is_whitespace).map(|(_, word)| word.to_lowercase())
}

fn has_matching_parentheses(text: &str) -> bool {
    text.matches('(').count() == text.matches(')').count()
}

fn has_control(text: &str) -> bool {
    text.contains(is_invisible)
}

fn is_invisible(character: char) -> bool {
    character.is_control() || INVISIBLE.contains(character)
}

fn any_of(characters: &str) -> impl Fn(char) -> bool {
    move |character| characters.contains(character)
}

fn shown_json(text: &str) -> String {
    visible(&Value::from(text).to_string())
}

/// Escapes what serde_json leaves invisible in a string.
fn visible(json: &str) -> String {
    let escaped = |character: char| {
        if is_invisible(character) { format!("\\u{:04x}", u32::from(character)) } else { character.to_string() }
    };
    json.chars().map(escaped).collect()
}

//! What the conditions of a guard have in addition to those of a query: the subject of the login.

use serde_json::Value;

use crate::document::Declarations;
use crate::query::text::{self, Clause, Leaf, leaves};
use crate::query::{Condition, Filter, Parser, QueryPath};

pub(super) const ANY: &str = "*";
/// In the value of a condition, the subject of the login.
const SUBJECT: &str = "{sub}";

/// The clauses of a text, which can be ambiguous if it is stored already.
pub(super) fn parse(text: &str) -> Result<Vec<Clause>, String> {
    let invalid = |cause: String| format!("the condition {text:?} is invalid: {cause}");
    // A query would get the error of its checks.
    let clauses = text::read(text).map_err(|cause| invalid(text::check(text, SUBJECT).err().unwrap_or(cause)))?;
    leaves(&clauses).into_iter().try_for_each(check_leaf).map_err(invalid)?;
    Ok(clauses)
}

/// Rejects a text that a query would reject as ambiguous.
pub(super) fn check_is_clear(text: &str) -> Result<(), String> {
    text::check(text, SUBJECT).map_err(|cause| format!("the condition {text:?} is ambiguous: {cause}"))
}

/// An ambiguous text in a clear spelling, and any other text as it is.
pub(super) fn respell(text: &str) -> String {
    let respelled = check_is_clear(text).is_err().then(|| text::respell(text, SUBJECT));
    respelled.and_then(Result::ok).unwrap_or_else(|| text.to_owned())
}

pub(super) fn parse_path(text: &str) -> Result<QueryPath, String> {
    if text.contains(SUBJECT) || text.ends_with('/') {
        return Err(format!("the path {text:?} would match no field; remove its final `/` or its {SUBJECT}"));
    }
    QueryPath::parse(text).map_err(|error| error.to_string())
}

pub(super) fn filter(condition: &Condition, declarations: &Declarations) -> Result<Filter, String> {
    let parsed = Parser::new(declarations, &[]).and_then(|mut parser| parser.filter(std::slice::from_ref(condition)));
    parsed.map_err(|error| error.to_string())
}

impl Clause {
    /// Whether it reads a path in these elements.
    pub(super) fn is_about(&self, elements: &QueryPath) -> bool {
        leaves(std::slice::from_ref(self)).iter().any(|leaf| leaf.path.names().starts_with(elements.names()))
    }
}

impl Leaf {
    /// Whether the condition names the subject.
    pub(super) fn is_personal(&self) -> bool {
        self.with_subject("").is_some()
    }

    /// `None` if the condition does not name the subject. The placeholder is always inside a JSON string.
    pub(super) fn with_subject(&self, subject: &str) -> Option<Condition> {
        let text = str::from_utf8(self.condition.value.as_ref()?).ok().filter(|text| text.contains(SUBJECT))?;
        let quoted = Value::from(subject).to_string();
        let value = text.replace(SUBJECT, &quoted[1..quoted.len() - 1]);
        Some(Condition { value: Some(value.into()), ..self.condition.clone() })
    }
}

fn check_leaf(leaf: &Leaf) -> Result<(), String> {
    // A node of release 0.9 could not read such a guard.
    let ends_quoted = leaf.text.ends_with('"') || leaf.text.ends_with("\"]");
    if [" or /", " OR /", " and /", " AND /"].iter().any(|word| leaf.text.contains(word)) && !ends_quoted {
        return Err(r"its quotes do not match, or a `/` after `and` or `or` inside them must be `\/`".to_owned());
    }
    let value = String::from_utf8_lossy(leaf.condition.value.as_deref().unwrap_or_default());
    let is_claim = |rest: &str| rest.starts_with(char::is_alphabetic) && !rest.starts_with(&SUBJECT[1..]);
    if value.split('{').skip(1).any(is_claim) {
        return Err("the only placeholder is {sub}".to_owned());
    }
    parse_path(&leaf.condition.path).map(drop)
}

//! A clear spelling of a stored text that is ambiguous.

use serde_json::Value;

use super::ambiguity::{check_array, check_comparison, check_path};
use super::terms::Term;
use super::{Comparison, split_quoted_path};

/// A text with the reading of some valid terms. Only their ambiguous paths and values change.
pub(super) fn clear_text(terms: &[Term], placeholder: &str) -> Result<String, String> {
    let mut text = String::new();
    let mut follows_condition = false;
    for term in terms.iter().filter(|term| **term != Term::And) {
        if follows_condition && !matches!(term, Term::Or | Term::Close) {
            text += " and ";
        }
        text += &match term {
            Term::Comparison(written) => clear_comparison(written, placeholder)?,
            Term::Has(array) if check_array(array).is_ok() => format!("{array} has "),
            Term::Has(array) => {
                format!("{} has ", Value::from(split_quoted_path(array)?.0.unwrap_or_else(|| array.clone())))
            }
            Term::And => " and ".to_owned(),
            Term::Or => " or ".to_owned(),
            Term::Open => "(".to_owned(),
            Term::Close => ")".to_owned(),
        };
        follows_condition = matches!(term, Term::Comparison(_) | Term::Close);
    }
    Ok(text)
}

fn clear_comparison(written: &str, placeholder: &str) -> Result<String, String> {
    if check_comparison(written, Some(placeholder)).is_ok() {
        return Ok(written.to_owned());
    }
    let mut comparison = Comparison::split(written)?;
    comparison.is_path_quoted |= check_path(&comparison.path).is_err();
    Ok(comparison.text())
}

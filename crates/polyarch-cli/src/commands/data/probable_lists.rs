//! The warning about a `none-of` whose values are not separated by commas, and which therefore spares no document.

use polyarch_client::{Error, Filter, Session};
use polyarch_crdt::document;
use polyarch_crdt::query::json_or_string;

use super::expression::{Term, WRONG_SEPARATORS};
use crate::terminal::quoted;

/// The most words of a value that are tried as the values of a list.
const WORDS_MAX: usize = 100;

/// A warning for each value that no document has, if some have one of its words.
pub(super) async fn list_warnings(
    session: &Session,
    keyspace: &str,
    conditions: &[Term],
) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    for (path, value) in conditions.iter().filter_map(Term::possible_list) {
        if has_match(session, keyspace, Filter::new().equal(&path, value.as_str())).await? {
            continue;
        }
        let words = value.split(WRONG_SEPARATORS).filter(|word| !word.is_empty()).take(WORDS_MAX);
        let values = words.map(|word| document::read(json_or_string(word).as_bytes()));
        if has_match(session, keyspace, Filter::new().one_of(&path, values)).await? {
            warnings.push(format!("`none-of` has the one value {}; commas separate several", quoted(value.as_bytes())));
        }
    }
    Ok(warnings)
}

pub(super) async fn has_match(session: &Session, keyspace: &str, filter: Filter) -> Result<bool, Error> {
    Ok(session.find(keyspace, filter).limit(1).next().await?.is_some())
}

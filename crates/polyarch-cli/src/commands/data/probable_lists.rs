//! The warnings about a `none-of` that spares too few documents, because its list is empty or lacks commas.

use polyarch_client::{Error, Filter, Session};
use polyarch_crdt::document;
use polyarch_crdt::query::json_or_string;
use serde_json::Value;

use super::expression::{Term, exclusions};
use crate::terminal::quoted;

/// What people write between the values of a list, instead of commas.
const WRONG_SEPARATORS: [char; 6] = [' ', ';', '|', '\t', '\r', '\n'];
/// The most words that are tried as the values of a list.
const WORDS_MAX: usize = 100;

/// Each check can read the whole keyspace, so a list gets at most two.
pub(super) async fn list_warnings(
    session: &Session,
    keyspace: &str,
    conditions: &[Term],
) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    for (path, values) in exclusions(conditions) {
        let has_one_of =
            async |values: Vec<Value>| has_match(session, keyspace, Filter::new().one_of(&path, values)).await;
        if values == [""] {
            if !has_one_of(values).await? {
                warnings.push("`none-of` has only an empty value, which no document has".to_owned());
            }
            continue;
        }
        let joined: Vec<&str> =
            values.iter().filter_map(Value::as_str).filter(|text| text.contains(WRONG_SEPARATORS)).collect();
        let words = joined.iter().flat_map(|text| text.split(WRONG_SEPARATORS)).filter(|word| !word.is_empty());
        let words = words.map(|word| document::read(json_or_string(word).as_bytes()));
        let unlisted: Vec<Value> = words.filter(|word| !values.contains(word)).take(WORDS_MAX).collect();
        if unlisted.is_empty() || has_one_of(joined.iter().copied().map(Value::from).collect()).await? {
            continue;
        }
        if has_one_of(unlisted).await? {
            warnings.push(format!(
                "`none-of` takes {} as one value; commas separate several",
                quoted(joined[0].as_bytes())
            ));
        }
    }
    Ok(warnings)
}

pub(super) async fn has_match(session: &Session, keyspace: &str, filter: Filter) -> Result<bool, Error> {
    Ok(session.find(keyspace, filter).limit(1).next().await?.is_some())
}

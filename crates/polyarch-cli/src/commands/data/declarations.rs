//! The declared forms and the required fields of a keyspace, as commands read and use them.

use polyarch_client::{Client, Error, FieldPath};
use polyarch_crdt::document::{Declarations, DocumentError, elements};
use polyarch_model::cluster::catalog::FieldSettings;

use crate::permission::is_forbidden;

/// The response, or its default if the user is not permitted to send it.
pub(crate) fn if_available<T: Default>(result: Result<T, Error>) -> Result<T, Error> {
    match result {
        Err(error) if is_forbidden(&error) => Ok(T::default()),
        result => result,
    }
}

/// The declarations of a document keyspace.
pub(crate) async fn declarations_of(client: &Client, keyspace: &str) -> Result<Declarations, Error> {
    let rules = if_available(client.field_rules(keyspace).await.map(|view| view.rules))?;
    let mut declarations = FieldSettings::from(rules).declarations();
    declarations.required = if_available(client.required(keyspace).await)?.into_iter().collect();
    Ok(declarations)
}

/// Checks a JSON Pointer that can name elements of sets and lists, as in `/items/~[id]"a"/qty`.
pub(crate) fn check_field(path: &FieldPath) -> Result<(), DocumentError> {
    let plain = path.as_str().split('/').map(|part| if elements::parse(part).is_some() { "element" } else { part });
    let plain = FieldPath::from(&*plain.collect::<Vec<_>>().join("/"));
    plain.check_pointer().or_else(|_| path.check_pointer())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_can_name_an_element() {
        for path in ["", "/a~1b", r#"/items/~[id]"a"/qty"#, "/tags/~[]"] {
            assert_eq!(check_field(&path.into()), Ok(()), "{path}");
        }
        for path in ["a", "/a~2", "~[]", "/items/~[id"] {
            assert!(check_field(&path.into()).is_err(), "{path}");
        }
    }
}

//! Two results of merges that serde alone rejects: a map that has vanished, because concurrent writers together removed
//! all its entries, and a sum in a string, which a node returns as a number.

use bigdecimal::BigDecimal;
use polyarch_crdt::document::member_path;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::{Map, Value};
use serde_path_to_error::{Error, Path, Segment};

/// Deserializes a document. A missing field that `T` has as a map is empty.
pub(super) fn from_json<T: DeserializeOwned>(mut document: Value) -> Result<T, serde_json::Error> {
    loop {
        match serde_path_to_error::deserialize(&document) {
            Ok(value) => return Ok(value),
            Err(error) => add_map::<T>(&mut document, &error)
                .or_else(|| quote_number::<T>(&mut document, &error))
                .ok_or_else(|| with_path(error))?,
        }
    }
}

fn with_path(error: Error<serde_json::Error>) -> serde_json::Error {
    if error.path().iter().len() == 0 {
        return error.into_inner();
    }
    serde_json::Error::custom(format!("{} in `{}`", error.inner(), error.path().to_string().escape_debug()))
}

fn add_map<T: DeserializeOwned>(document: &mut Value, error: &Error<serde_json::Error>) -> Option<()> {
    let message = error.inner().to_string();
    let name = message.strip_prefix("missing field `")?.strip_suffix('`')?;
    // Only the error for another type shows which one `T` expects.
    let was_missing = object_at(document, error.path())?.insert(name.to_owned(), true.into()).is_none();
    let is_map = T::deserialize(&*document).err()?.to_string().ends_with("boolean `true`, expected a map");
    object_at(document, error.path())?.insert(name.to_owned(), Map::new().into());
    (was_missing && is_map).then_some(())
}

/// Turns the rejected number into a string, if `T` parses a number from a string there.
fn quote_number<T: DeserializeOwned>(document: &mut Value, error: &Error<serde_json::Error>) -> Option<()> {
    let message = error.inner().to_string();
    let rejected: f64 = message.strip_prefix("invalid type: ")?.split('`').nth(1)?.parse().ok()?;
    // Inside a flattened struct or a tagged enum, the error has only the path of that value.
    let outer = pointer_of(error.path());
    let numbers =
        values_in(outer.clone(), document.pointer(&outer)?).filter(|(_, value)| value.as_f64() == Some(rejected));
    let numbers: Vec<(String, Value)> = numbers.map(|(pointer, value)| (pointer, value.clone())).collect();
    for (pointer, number) in numbers {
        let digits = number.to_string().parse::<BigDecimal>().ok()?.to_plain_string();
        let mut error_with = |text: &str| {
            *document.pointer_mut(&pointer)? = text.into();
            T::deserialize(&*document).err().map(|error| error.to_string())
        };
        let with_word = error_with("x");
        let with_digits = error_with(&digits);
        // A `String` accepts both, and an integer or an enum rejects both.
        let is_named = |text: &String| text.contains(&format!("{digits:?}")) || text.starts_with("unknown variant");
        if with_word != with_digits && !with_digits.as_ref().is_some_and(is_named) {
            return Some(());
        }
        *document.pointer_mut(&pointer)? = number;
    }
    None
}

/// A value and all values inside it, each with its JSON Pointer.
pub(super) fn values_in(pointer: String, value: &Value) -> impl Iterator<Item = (String, &Value)> {
    let mut open = vec![(pointer, value)];
    std::iter::from_fn(move || {
        let (pointer, value) = open.pop()?;
        open.extend(value.as_object().into_iter().flatten().map(|(name, one)| (member_path(&pointer, name), one)));
        open.extend(
            value.as_array().into_iter().flatten().zip(0..).map(|(one, index)| (format!("{pointer}/{index}"), one)),
        );
        Some((pointer, value))
    })
}

fn pointer_of(path: &Path) -> String {
    path.iter().fold(String::new(), |pointer, segment| match segment {
        Segment::Seq { index } => format!("{pointer}/{index}"),
        Segment::Map { key } | Segment::Enum { variant: key } => member_path(&pointer, key),
        Segment::Unknown => pointer,
    })
}

fn object_at<'a>(document: &'a mut Value, path: &Path) -> Option<&'a mut Map<String, Value>> {
    document.pointer_mut(&pointer_of(path))?.as_object_mut()
}

//! Streams and their consumer groups.

mod concurrent;
mod histories;
mod single;

use polyarch_redis::Value;

use super::site::Site;
use super::table::{NOW_MS, invocation};

const READ_NEW: &str = "XREADGROUP GROUP g c STREAMS k >";

/// Runs commands that are separated by `; `, and returns the last reply. Only that one can be an error.
fn run(site: &mut Site, lines: &str) -> String {
    let mut reply = Value::Null;
    for line in lines.split_terminator("; ") {
        assert!(!matches!(reply, Value::Error(_)), "{reply:?} before {line}");
        reply = site.invoke(NOW_MS, invocation(line));
    }
    words(&reply)
}

/// A reply without its nesting, or the code of an error.
fn words(value: &Value) -> String {
    match value {
        Value::Array(items) | Value::Map(items) | Value::Entries(items) => {
            items.iter().map(words).collect::<Vec<_>>().join(" ")
        }
        Value::Bulk(bytes) => bytes.escape_ascii().to_string(),
        Value::Integer(number) => number.to_string(),
        Value::Status(word) => word.to_string(),
        Value::Error(error) => error.text().split(' ').next().unwrap().to_owned(),
        Value::Null | Value::NullArray => "nil".to_owned(),
        other => panic!("{other:?}"),
    }
}

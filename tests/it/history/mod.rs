//! What a node remembers of the past: its log, and its audit trail.

mod audit;
mod find;
mod retention;

use std::time::Duration;

use serde_json::Value;

const WITHIN: Duration = Duration::from_secs(120);

/// These fields of each line, separated by spaces.
fn columns(lines: &[Value], fields: &[&str]) -> Vec<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    lines.iter().map(|line| fields.iter().map(|field| text(&line[*field])).collect::<Vec<_>>().join(" ")).collect()
}

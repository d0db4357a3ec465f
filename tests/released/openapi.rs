//! The HTTP API keeps every route, parameter, status and field of the released OpenAPI documents.

use serde_json::{Value, json};

use crate::fixture_text;
use crate::support::{Cluster, gateways, http};

/// Keys whose text is for readers only.
const PROSE: [&str; 3] = ["description", "summary", "version"];

/// The JSON pointers of the parts of `released` that `current` does not have.
fn missing(current: &Value, released: &Value, at: &str) -> Vec<String> {
    match (current, released) {
        (Value::Object(_), Value::Object(fields)) => {
            let kept = fields.iter().filter(|(key, value)| !(value.is_string() && PROSE.contains(&key.as_str())));
            kept.flat_map(|(key, value)| missing(&current[key], value, &format!("{at}/{key}"))).collect()
        }
        (Value::Array(current), Value::Array(released)) => {
            let is_kept = |item| current.iter().any(|candidate| missing(candidate, item, at).is_empty());
            released.iter().filter(|item| !is_kept(item)).map(|item| format!("{at}/{item}")).collect()
        }
        // A request can accept a further type.
        (Value::Array(types), _) if at.contains("Input/") && at.ends_with("/type") && types.contains(released) => {
            Vec::new()
        }
        _ if current == released => Vec::new(),
        _ => vec![at.to_owned()],
    }
}

#[test]
fn the_openapi_document_extends_that_of_each_release() {
    let cluster = Cluster::start_with(1, &gateways::settings("http", ""));
    let response = http::get(&format!("http://{}/v1/openapi.json", cluster.gateway(1, "http")));
    let current: Value = serde_json::from_slice(&response.bytes()).unwrap();
    for version in ["0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0"] {
        let released: Value = serde_json::from_str(&fixture_text(&format!("{version}/openapi.json"))).unwrap();
        assert!(released["paths"].as_object().unwrap().len() > 30);
        assert_eq!(missing(&current, &released, ""), [""; 0], "{version}");
    }
}

#[test]
fn a_removed_route_or_parameter_is_found() {
    let released = json!({"a": {"summary": "x", "parameters": [{"name": "p"}]}, "b": {}});
    let current = json!({"a": {"summary": "y", "parameters": [{"name": "q"}]}, "c": {}});
    assert_eq!(missing(&current, &released, ""), [r#"/a/parameters/{"name":"p"}"#, "/b"]);
}

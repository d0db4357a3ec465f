//! Bodies that a route would misread.

use polyarch_client::{Error, Refusal};
use serde_json::{Value, json};

use crate::http::api::{Sites, text};

const DOCUMENT: &str = "/keyspaces/doc/keys/k";

#[test]
fn a_patch_in_another_format_changes_nothing() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    let patch = |media_type, body| api.with("Content-Type", media_type).call("PATCH", DOCUMENT, body);
    let operations = r#"[{"op": "add", "path": "/b", "value": 2}]"#;
    api.put(DOCUMENT, r#"{"a":1}"#).ok();
    for reply in [
        patch("application/json-patch+json", operations),
        patch("Application/JSON-Patch+JSON; charset=utf-8", "[]"),
        patch("application/strategic-merge-patch+json", r#"{"a":2}"#),
        patch("application/json", operations),
        patch("application/json", " [ ] "),
        api.call("PATCH", DOCUMENT, operations),
    ] {
        assert_eq!(reply.fails(415, "media-type").header("accept-patch"), "application/merge-patch+json");
    }
    for media_type in ["application/json-patch+json", "application/merge-patch+json", "multipart/form-data; boundary=x"]
    {
        api.with("Content-Type", media_type).put(DOCUMENT, "{}").fails(415, "media-type");
    }
    assert_eq!(api.values(DOCUMENT), [r#"{"a":1}"#]);

    // An empty value removes curl's own header.
    for media_type in ["application/merge-patch+json", "application/json", "text/plain;charset=UTF-8", ""] {
        patch(media_type, r#"{"b":2}"#).ok();
    }
    api.with("Content-Encoding", "identity").call("PATCH", DOCUMENT, r#"{"c":3}"#).ok();
    assert_eq!(api.values(DOCUMENT), [r#"{"a":1,"b":2,"c":3}"#]);
    patch("application/json", "[[1,2]]").ok();
    patch("application/merge-patch+json", "[]").ok();
    assert_eq!(api.values(DOCUMENT), ["[]"]);
}

#[test]
fn every_route_with_a_body_rejects_a_partial_or_compressed_one() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    api.put(DOCUMENT, r#"{"a":1}"#).ok();
    let document = api.get("/openapi.json").ok();
    let mut routes = 0;
    for (route, methods) in document["paths"].as_object().unwrap() {
        let path = route["/v1".len()..].replace("{keyspace}", "doc").replace("{key}", "k").replace(['{', '}'], "");
        let has_body = |(_, operation): &(&String, &Value)| operation["requestBody"].is_object();
        for (method, operation) in methods.as_object().unwrap().iter().filter(has_body) {
            let send = |header, value| api.with(header, value).send(&method.to_uppercase(), &path, json!({}));
            assert!(send("Content-Range", "bytes 0-1/9").fails(400, "malformed").text().contains("Content-Range"));
            let compressed = send("Content-Encoding", "gzip").fails(415, "content-encoding");
            assert_eq!(compressed.header("accept-encoding"), "identity");
            assert!(operation["responses"]["415"].is_object(), "{route}");
            routes += 1;
        }
    }
    assert!(routes > 15, "{routes}");
    api.with("Content-Range", "bytes */9").put("/keyspaces/lww/keys/k", "").fails(400, "malformed");
    api.with("Transfer-Encoding", "gzip, chunked").put(DOCUMENT, "{}").fails(400, "malformed");
    assert_eq!(api.values(DOCUMENT), [r#"{"a":1}"#]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_document_with_a_duplicate_field_name_is_rejected_on_every_path() {
    let sites = Sites::start(2, "");
    let api = sites.admin(1);
    sites.partition(|| {
        api.put(DOCUMENT, r#"{"a":1}"#).ok();
        sites.admin(2).put(DOCUMENT, r#"{"a":2}"#).ok();
    });
    let before = api.get(DOCUMENT).ok();
    let conflicts = api.get("/conflicts").ok();
    let resolve = format!("/conflicts/{}/resolve", text(&conflicts["items"][0]["id"]));
    let edit = format!("{DOCUMENT}/edit");
    let client = sites.cluster.client_of(1);
    for document in [r#"{"b":1,"b":2}"#, r#"{"x":[{"y":{"b":1,"\u0062":1}}]}"#] {
        for reply in [
            api.put(DOCUMENT, document),
            api.call("PATCH", DOCUMENT, document),
            api.post(&edit, json!({"fields": [{"path": "/f", "value": document}]})),
            api.send("POST", &edit, format!(r#"{{"patch": {document}}}"#)),
            api.post("/batch", json!({"edits": [{"keyspace": "doc", "key": "k", "value": document}]})),
            api.post(&resolve, json!({"value": document, "context": before["context"]})),
        ] {
            assert!(reply.fails(422, "document").text().contains("several fields named `b`"));
        }
        let result = client.put("doc", "k", document).await;
        assert!(matches!(result, Err(Error::Refused(Refusal::Document(_)))), "{result:?}");
        api.put("/keyspaces/lww/keys/k", document).ok();
    }
    assert_eq!(api.get(DOCUMENT).ok(), before);
}

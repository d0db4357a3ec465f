//! Documents keep their numbers, and are read in the encodings that Windows programs use.

use crate::import::fixture::{Fixture, windows_encodings};

#[test]
fn a_number_keeps_its_value_or_is_rejected_by_field_name() {
    let node = Fixture::start();
    for number in ["18446744073709551617", "1234567890123456.789", "1e999"] {
        let document = format!(r#"{{"order":{{"total":{number}}}}}"#);
        let change =
            |op: &str| format!("\n{{\"op\":\"{op}\",\"keyspace\":\"doc\",\"key\":\"k\",\"value\":{document}}}");
        for rejected in [
            node.run("put doc k -", &document).exits(3),
            node.run("patch doc k -", &document).exits(3),
            node.run("batch -", change("put")).exits(3).says("line 2"),
            node.run("batch -", change("patch")).exits(3).says("line 2"),
            node.run("import doc -", format!("{{\"k\":{document}}}")).exits(2).says("line 1"),
        ] {
            rejected.says("field `/order/total`").says(number);
        }
        assert_eq!(node.imported("lww", "", format!("{{\"k\":{document}}}")), [format!("k={document}")]);
    }
    assert!(node.contents("doc").is_empty());
    node.run("put doc k -", r#"{"a":18446744073709551615,"b":19.90,"c":0.1}"#).ok();
    assert_eq!(node.contents("doc"), [r#"k={"a":18446744073709551615,"b":19.9,"c":0.1}"#]);
}

#[test]
fn a_conflict_is_not_resolved_with_a_rounded_number() {
    let node = Fixture::start();
    node.run("put doc k -", r#"{"n":1}"#).ok();
    node.run("put doc k - --nothing-seen", r#"{"n":2}"#).ok();
    let (number, document) = ("18446744073709551617", r#"{"n":18446744073709551617}"#);
    node.run("conflicts resolve --replace doc/k --field /n --value -", number).exits(2).says("field `/n`");
    node.run("conflicts resolve --replace doc/k --value -", document).exits(2).says("field `/n`");
    node.run("conflicts resolve --replace doc/k --patch -", document).exits(3).says("field `/n`");
    node.run("conflicts resolve --replace doc/k --value -", &windows_encodings("{\"n\":3}\n")[1]).ok();
    assert_eq!(node.contents("doc"), [r#"k={"n":3}"#]);
}

#[test]
fn documents_are_decoded_and_other_values_keep_their_bytes() {
    let node = Fixture::start();
    for (document, patch) in windows_encodings("{\"a\": \"é\"}\n").iter().zip(windows_encodings("{\"b\": 1}\n")) {
        node.run("put doc k -", document).ok();
        node.run("patch doc k -", patch).ok();
        assert_eq!(node.contents("doc"), [r#"k={"a":"é","b":1}"#]);
        node.run("put lww k -", document).ok();
        assert_eq!(&node.run("get lww k", "").ok().stdout, document);
    }
    node.run("put doc k -", b"{\"a\":\"caf\xe9\"}").exits(2).says("not UTF-8");
}

#[test]
fn duplicate_member_names_are_rejected_in_documents_only() {
    let node = Fixture::start();
    let document = r#"{"x":[{"twice":1,"twice":2}]}"#;
    let change = |op: &str, to: &str| format!(r#"{{"op":"{op}","keyspace":"{to}","key":"k","value":{document}}}"#);
    for (arguments, input) in [
        ("put doc k -", document.to_owned()),
        ("patch doc k -", document.to_owned()),
        ("import doc -", format!(r#"{{"k":{document}}}"#)),
        ("import lww - --key-field twice", r#"{"twice":1,"twice":2}"#.to_owned()),
        ("batch -", change("put", "doc")),
        ("batch -", change("patch", "doc")),
    ] {
        node.run(arguments, input).exits(2).says("several fields named `twice`");
    }
    node.run("put lww k -", document).ok();
    node.run("batch -", change("put", "lww")).ok();
    node.run("put doc k -", r#"{"a":{"a":1},"b":{"a":51.507350899999999}}"#).ok();
    assert_eq!(node.contents("doc"), [r#"k={"a":{"a":1},"b":{"a":51.5073509}}"#]);
}

#[test]
fn strings_stay_strings_and_null_is_not_a_value() {
    let node = Fixture::start();
    assert_eq!(node.imported("doc", "", r#"{"zip":"12345","f":"true"}"#), [r#"f="true""#, r#"zip="12345""#]);
    let selected = "--key-field id --value-field zip";
    assert_eq!(node.imported("doc", selected, r#"{"id":1,"zip":"12345"}"#), [r#"1="12345""#]);
    node.run(&format!("import lww - {selected}"), r#"{"id":1,"zip":null}"#).exits(2).says("field `zip`: null");
    node.run("import lww -", r#"{"a":null}"#).exits(2).says("key `a`: null");
    node.run("import set -", r#"{"a":["x",null]}"#).exits(2).says("null");
    node.run("import lww -", r#"{"key":"a","value":null}"#).exits(2).says("null");
    for field in ["amount", "value"] {
        let change = format!(r#"{{"op":"increment","keyspace":"counter","key":"k","{field}":null}}"#);
        node.run("batch -", change).exits(2).says("null");
    }
}

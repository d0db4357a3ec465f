//! Documents keep their numbers, and are read in the encodings that Windows programs use.

use crate::fixture::{Fixture, windows_encodings};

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
    node.run("conflicts resolve doc/k --field /n --value -", number).exits(2).says("field `/n`");
    node.run("conflicts resolve doc/k --value -", document).exits(2).says("field `/n`");
    node.run("conflicts resolve doc/k --patch -", document).exits(3).says("field `/n`");
    node.run("conflicts resolve doc/k --value -", &windows_encodings("{\"n\":3}\n")[1]).ok();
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

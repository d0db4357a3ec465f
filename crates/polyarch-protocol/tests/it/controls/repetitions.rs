//! A write stores no field that only repeats its value.

use serde_json::json;

use super::*;

const RECORD: &str =
    r#"{"role":"chief","n":5,"price":"9.50","at":"2026-03-01T09:30:00Z","l":[{"id":1,"price":"2.50"},{"id":2}]}"#;
const TYPES: &str = "/price=@number /l/*/price=@number /at=@time";

#[test]
fn a_repeated_value_does_not_overrule_a_concurrent_removal() {
    let fields = |text: &str| set("", Some(text));
    for declarations in ["", "/n=@sum /l=@list:id"] {
        for repeat in [put, patch, fields] {
            let node = &mut with_history(declarations);
            node.command(guard("g", json!({"allow": ["/name"]}))).unwrap();
            write(node, "admin", put(RECORD)).unwrap();
            let (_, opened) = read(node);
            assert_eq!(write(node, "ada", repeat(RECORD)).unwrap().dot, None);
            write(node, "ada", repeat(&RECORD.replacen('{', r#"{"name":"Ada","#, 1))).unwrap();
            assert_eq!(entries(node)[1]["changes"], json!([{"path": "/name", "new": "Ada"}]));
            write(node, "admin", over(put("{}"), &opened)).unwrap();
            assert_eq!(read(node).0, json!({"name": "Ada"}));
        }
    }
}

#[test]
fn another_spelling_of_a_declared_value_changes_it_only_in_a_field_edit() {
    let respelled = RECORD.replace(r#""9.50""#, "9.5").replace(r#""2.50""#, "2.5").replace(":00Z", ":00.000Z");
    for forms in ["", "/price=@sum /l=@list:id"] {
        let node = &mut with_history(&format!("{TYPES} {forms}"));
        node.command(guard("g", json!({"protect": ["/price", "/at", "/l/*/price"]}))).unwrap();
        write(node, "admin", put(RECORD)).unwrap();
        for supersede in [Supersede::Held, read(node).1] {
            assert_eq!(write(node, "ada", over(put(&respelled), &supersede)).unwrap().dot, None, "{forms}");
        }
        assert_eq!(write(node, "ada", set("", Some(&respelled))).unwrap().dot, None, "a put that keeps the deadline");
        write(node, "ada", put(&respelled.replace(r#"{"id":2}"#, r#"{"id":2,"qty":1}"#))).unwrap();
        assert!(matches!(write(node, "ada", set("/price", Some("9.5"))), Err(Refusal::Guarded(_))));
        write(node, "admin", set("/price", Some("9.5"))).unwrap();
        assert_eq!(read(node).0["price"], 9.5);
    }
}

#[test]
fn the_removal_of_one_of_two_equal_values_is_stored() {
    let node = &mut with_history("");
    write(node, "admin", put(r#"{"role":"chief","n":1}"#)).unwrap();
    let (_, first) = read(node);
    node.command(Command::SetHistory { keyspace: "d".into(), history: None }).unwrap();
    write(node, "admin", over(set("/role", Some("\"chief\"")), &Supersede::Nothing)).unwrap();
    node.command(history("h", None)).unwrap();
    write(node, "admin", over(set("/role", None), &first)).unwrap();
    assert_eq!(node.record(KEY).siblings(&"/role".into()).len(), 1);
}

//! In the keyspace of a model, no fragment of a removed object is returned, and no new object is hidden.

use polyarch_crdt::document;
use polyarch_model::api::admin::Command;
use polyarch_model::api::edit::Action;
use polyarch_model::api::keyspace_schema::KeyspaceSchema;
use polyarch_model::cluster::catalog::KeyspaceKind;
use serde_json::{Value, json};

use crate::support::{Cluster, Node, commit_of, with_ttl};

const KEY: &str = "d/k";
const ORDER: &str = r#"{"title":"Tae","pay":{"ref":"a","paid":true}}"#;

/// Runs steps such as `patch {"a":1}; delete`.
fn run(node: &mut Node, steps: &str) {
    for step in steps.split("; ") {
        if let Some(seconds) = step.strip_prefix("expire ") {
            let ttl_ms = seconds.parse::<u64>().unwrap() * 1000;
            node.commit(with_ttl(Vec::new().into(), KEY, Some(ttl_ms))).unwrap();
            continue;
        }
        let action = match step.split_once(' ') {
            Some(("put", text)) => Action::Put(text.to_owned().into()),
            Some((_, text)) => Action::Patch(text.to_owned().into()),
            None => Action::Delete,
        };
        node.commit(commit_of(KEY, action)).unwrap();
    }
}

/// The document, and the paths of its remnants.
fn read(node: &mut Node) -> Value {
    let record = node.record(KEY).visible(node.now.wall_ms).into_owned();
    let split = node.replica.catalog().declarations(node.place(KEY).unwrap().keyspace()).required.split(&record);
    let shown = document::show(&split.kept, |_, all| document::latest(all)).map(|shown| shown.value);
    json!([shown, Vec::from_iter(split.remnants.iter().map(|remnant| remnant.path.as_str()))])
}

fn after_cut(paris: &str, rome: &str) -> Cluster {
    let mut cluster = Cluster::connected(2);
    let mut wanted = Box::new(KeyspaceSchema::new(Some(KeyspaceKind::Doc)));
    wanted.model.objects = ["", "/pay", "/cart", "/cart/*"].map(str::to_owned).into();
    wanted.model.required = ["/title".to_owned()].into();
    cluster.nodes[0].command(Command::Ensure { keyspace: "d".to_owned(), wanted }).unwrap();
    run(&mut cluster.nodes[0], &format!("put {ORDER}"));
    cluster.heal();
    cluster.part(&[0]);
    run(&mut cluster.nodes[0], paris);
    run(&mut cluster.nodes[1], rome);
    cluster.live_ms(60_000);
    cluster.heal();
    cluster
}

#[test]
fn a_removal_wins_over_an_edit_but_not_over_a_new_object_and_the_sweep_changes_no_read() {
    let recreation = r#"delete; put {"title":"Mate"}; patch {"n":1}"#;
    for (paris, rome, expected) in [
        ("delete", r#"patch {"title":"Tea"}"#, json!([null, [""]])),
        ("delete", r#"patch {"title":"Tea","pay":{"ref":"b"}}"#, json!([null, ["", "/pay"]])),
        (r#"patch {"pay":null}"#, r#"patch {"pay":{"ref":"b"}}"#, json!([{"title": "Tae"}, ["/pay"]])),
        (r#"put {"title":"Tae"}"#, r#"patch {"pay":{"ref":"b"}}"#, json!([{"title": "Tae"}, ["/pay"]])),
        (
            r#"patch {"pay":{"paid":null}}"#,
            r#"patch {"pay":{"ref":"b"}}"#,
            json!([{"title": "Tae", "pay": {"ref": "b"}}, []]),
        ),
        (r#"delete; put {"title":"Mate"}"#, r#"patch {"pay":{"ref":"b"}}"#, json!([{"title": "Mate"}, ["/pay"]])),
        (
            r#"patch {"cart":{"tea":1}}; patch {"cart":null,"pay":null}"#,
            r#"patch {"cart":{"mate":1}}"#,
            json!([{"title": "Tae", "cart": {"mate": 1}}, []]),
        ),
        ("delete", recreation, json!([{"title": "Mate", "n": 1}, []])),
        ("delete", "delete", json!([null, []])),
        ("expire 10", r#"patch {"title":"Tea"}"#, json!([null, [""]])),
        ("expire 10", r#"patch {"title":"Tea","pay":{"ref":"b"}}"#, json!([null, ["", "/pay"]])),
        ("expire 10", recreation, json!([{"title": "Mate", "n": 1}, []])),
        ("expire 10", "expire 20", json!([null, []])),
        ("expire 0; delete", r#"patch {"title":"Tea"}"#, json!([null, [""]])),
    ] {
        let mut cluster = after_cut(paris, rome);
        for _ in 0..12 {
            assert!(cluster.nodes.iter_mut().map(read).all(|read| read == expected), "{paris}, {rome}");
            cluster.live_ms(10_000);
        }
        let has_tombstone = document::sums::has_marks(&cluster.nodes[0].record(KEY));
        assert_eq!(has_tombstone, expected[1] != json!([]), "{paris}, {rome}");
        cluster.assert_equal();
    }
}

#[test]
fn a_new_document_discards_the_remnant_and_can_be_deleted_like_the_first() {
    let mut cluster = after_cut("delete", r#"patch {"title":"Tea","n":1}"#);
    run(&mut cluster.nodes[0], r#"put {"title":"Mate","paid":true}"#);
    cluster.heal();
    assert_eq!(read(&mut cluster.nodes[1]), json!([{"title": "Mate", "paid": true}, []]));
    cluster.part(&[0]);
    run(&mut cluster.nodes[0], "delete");
    run(&mut cluster.nodes[1], r#"patch {"title":"Tea"}"#);
    cluster.heal();
    assert_eq!(read(&mut cluster.nodes[1]), json!([null, [""]]));
}

#[test]
fn a_document_that_is_created_after_an_expiry_needs_none_of_the_expired_fields() {
    for rome in [r#"patch {"title":"Tea"}"#, "expire 20"] {
        let mut cluster = after_cut("expire 10", rome);
        cluster.part(&[0]);
        run(&mut cluster.nodes[0], r#"put {"title":"Mate"}"#);
        for _ in 0..12 {
            assert_eq!(read(&mut cluster.nodes[0]), json!([{"title": "Mate"}, []]), "{rome}");
            cluster.heal();
            cluster.live_ms(10_000);
        }
        assert!(!document::sums::has_marks(&cluster.nodes[0].record(KEY)), "{rome}");
        cluster.assert_equal();
    }
}

#[test]
fn an_edit_of_most_fields_of_a_wide_document_is_a_remnant_after_a_delete() {
    let fields = |len: usize, value: u8| Value::from_iter((0..len).map(|at| (format!("field-{at:02}"), value)));
    let mut cluster = after_cut(&format!("patch {}", fields(40, 1)), r#"patch {"title":"Tea"}"#);
    cluster.part(&[0]);
    run(&mut cluster.nodes[0], "delete");
    run(&mut cluster.nodes[1], &format!(r#"patch {}; patch {{"title":"Mate"}}"#, fields(39, 2)));
    cluster.heal();
    assert_eq!(read(&mut cluster.nodes[1]), json!([null, [""]]));
}

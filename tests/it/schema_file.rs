//! `polyarch schema`, and the types that it declares.

use std::fs;

use crate::support::{Cluster, EQUAL_MAX};

const SCHEMA: &str = r#"[keyspaces.bank]
kind = "doc"
certified = true
id_increment = 4
id_span = 1000

[keyspaces.bank.fields]
"/cents" = { type = "integer" }

[keyspaces.k]
kind = "mv"

[keyspaces.orders]
kind = "doc"
require = ["/customer"]
indexes = [["/customer", "/created"]]

[keyspaces.orders.fields]
"/customer" = { type = "text", rule = "first" }
"/items" = { merge = "list:id" }
"/items/*/qty" = { type = "integer", merge = "sum" }

[rules.first]
source = "return candidates[1]"
"#;

fn file(cluster: &Cluster, text: &str) -> String {
    let path = cluster.directory().join("schema.toml");
    fs::write(&path, text).unwrap();
    path.display().to_string()
}

#[test]
fn a_file_is_applied_once_in_a_placement_and_its_export_is_the_same_file() {
    let cluster = Cluster::start_holding(&["eu"], "");
    cluster.create_placement("eu", &[1]);
    let placed = |line: &str| cluster.at(1, &format!("{line} --placement eu"));
    placed("certify voters 1").ok();
    let apply = |text: &str, options: &str| placed(&format!("schema apply {}{options}", file(&cluster, text)));
    apply(&SCHEMA.replace("indexes", "indices"), "").exits(2).says("line 16").says("indices");
    apply(&SCHEMA.replace("\"text\"", "\"txt\""), "").exits(2).says("line 19").says("not a type");
    apply(&SCHEMA.replace("rules.first", "rules.other"), "").exits(3).says("first");
    assert_eq!(apply(SCHEMA, " --dry-run").ok().text(), apply(SCHEMA, "").ok().text());
    assert_eq!(placed("schema export").ok().text(), SCHEMA);
    assert_eq!(apply(SCHEMA, " --prune").ok().text(), "");
    placed(r#"put bank ada {"cents":1.5}"#).exits(3).says("`/cents` has the type integer");

    let bare = "[keyspaces.orders]\nkind = \"doc\"\n";
    assert_eq!(apply(bare, "").ok().says("--prune").text(), "");
    apply(&bare.replace("doc", "lww"), " --prune").exits(3).says("exists as doc");
    apply(bare, " --prune").ok();
    assert_eq!(placed("schema export orders").ok().text(), bare);
}

#[test]
fn a_later_run_makes_the_steps_that_remained_and_an_undo_restores_a_value_that_does_not_fit() {
    let cluster = Cluster::start(2);
    cluster.at(1, "keyspace create orders --kind doc").ok();
    cluster.at(1, r#"put orders old {"items":[{"id":1,"qty":"many"}]} --write-concern all"#).ok();
    let apply = format!("schema apply {}", file(&cluster, &SCHEMA[SCHEMA.find("[keyspaces.orders]").unwrap()..]));
    cluster.isolate(2);
    cluster
        .at(1, &format!("{apply} --timeout 4s"))
        .exits(6)
        .says("needs every member")
        .says("in 1 document")
        .says("--force");
    cluster.heal(2);
    cluster.at(1, r#"patch orders old {"customer":"Ada"}"#).ok();
    let planned = cluster.at(1, &format!("{apply} --dry-run --json")).text();
    assert!(planned.contains(r#""setting":"required member /customer""#), "the value of 0.7: {planned}");
    assert_eq!(cluster.at(1, &apply).ok().text(), "orders: convert 1 document\norders: add required field /customer\n");

    let deleted = cluster.at(1, "delete orders old --json").ok().json();
    cluster.at(1, &format!("undo {} --yes", deleted["gtid"].as_str().unwrap())).ok();
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    assert!(cluster.at(2, "find orders /customer=ADA").ok().text().contains("many"));
    cluster.at(2, "report orders --sum /items/*/qty").ok().says("did not fit");
    cluster.at(2, "find orders /items/*/qty=>5").exits(2);
    assert_eq!(cluster.at(2, "report orders /customer<>bob").ok().text(), "count\n1\n");
}

#[test]
fn a_dry_run_fails_where_the_real_run_does() {
    let cluster = Cluster::start(1);
    cluster.at(1, "keyspace create orders --kind doc").ok();
    cluster.at(1, "merge add orders /tags=@set").ok();
    cluster.at(1, r#"put orders old {"total":1}"#).ok();
    let before = cluster.at(1, "schema export").ok().text();
    let typed = |len| (0..len).map(|at| format!("fields.'/f{at}'.type = 'number'\n")).collect::<String>();
    let indexes: Vec<_> = (0..33).map(|at| [format!("/f{at}")]).collect();
    for (settings, status, cause) in [
        ("require = ['/customer']", 6, "1 document"),
        (&typed(2_000), 2, "line 259: 257 types"),
        (&typed(256), 3, "the limit is 256"),
        (&format!("indexes = {indexes:?}"), 3, "the limit is 32"),
        ("fields.'/tags'.type = 'text'", 3, "cannot be both"),
        ("fields.'/x' = 'number'", 2, "a table such as"),
        ("[keyspaces.z]\nkind = 'doc'\ncertified = true", 3, "needs voters"),
        ("[keyspaces.z]\nkind = 'doc'\nid_increment = 0", 2, "at least 1"),
        ("[keyspaces.redis-1]\nkind = 'redis'\ncertified = true\nmax_bytes = 9", 2, "cannot have `max_bytes`"),
        ("[keyspaces.'z z']\nkind = 'doc'", 2, "z z"),
    ] {
        let text = format!("[keyspaces.orders]\nkind = 'doc'\n{settings}");
        for command in ["schema apply - --dry-run", "schema apply -"] {
            cluster.at_with_input(1, command, text.as_bytes()).exits(status).says(cause);
        }
    }
    assert_eq!(cluster.at(1, "schema export").ok().text(), before);
}

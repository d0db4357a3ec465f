//! Merge rules in Lua, through the command line, the Rust client and HTTP.

use std::time::Duration;

use polyarch_client::{Error, FieldOutcome, FieldRule, KeyspaceKind, Refusal, RuleRef, RuleTrial, Supersede};
use serde_json::{Value, json};

use crate::http::api::{Sites, column};
use crate::support::{Cluster, EQUAL_MAX, eventually};

const STAGE: &str = include_str!("../../examples/repairs/stage.lua");
const DEFINE_STAGE: &str = r#"merge define stage - --sample "diagnosed" --sample "repaired""#;
/// The greatest number. It misbehaves for numbers that the rule check does not generate.
const TROUBLED: &str = "
    calls = (calls or 0) + 1
    local best = 0
    for _, one in ipairs(candidates) do
      if type(one.value) ~= 'number' then return nil end
      best = math.max(best, one.value)
    end
    while best == 4243 do end
    assert(best ~= 4242, 'unlucky')
    return best * calls";

fn document(cluster: &Cluster, server_id: u32, arguments: &str) -> Value {
    serde_json::from_str(&cluster.at(server_id, &format!("get {arguments}")).ok().text()).expect("it is a document")
}

#[test]
fn a_stored_rule_merges_a_field_that_two_sites_changed_and_is_in_backups() {
    let cluster = Cluster::start(2);
    let converge = || _ = cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    cluster.at(1, "keyspace create jobs --kind doc").ok();
    cluster.at(1, r#"put jobs 1 {"stage":"new"}"#).ok();
    converge();
    cluster.cut(1, 2);
    cluster.at(1, r#"patch jobs 1 {"stage":"repaired","price":40}"#).ok();
    cluster.at(2, r#"patch jobs 1 {"stage":"diagnosed","phone":"555"}"#).ok();
    cluster.mend(1, 2);
    converge();
    assert_eq!(document(&cluster, 1, "jobs 1")["stage"], "diagnosed");
    let diagnosis = cluster.at(1, "doctor").ok().text();
    assert!(diagnosis.contains("`polyarch merge add jobs /stage=lww`"), "{diagnosis}");

    let defined = cluster.at_with_input(1, DEFINE_STAGE, STAGE.as_bytes()).ok().text();
    assert!(defined.starts_with("`stage` is defined. In the rule check, it merged "), "{defined}");
    cluster.at(1, "merge add jobs /stage=stage").ok().keeps_silent();
    converge();
    let merged = json!({"phone": "555", "price": 40, "stage": "repaired"});
    assert_eq!([1, 2].map(|server_id| document(&cluster, server_id, "jobs 1")), [merged.clone(), merged]);
    assert_eq!(cluster.at(2, "merge show stage").ok().text(), STAGE);
    assert_eq!(cluster.at(2, "merge list --json").ok().json()["keyspaces"], json!(["jobs"]));
    let backup = cluster.directory().join("saved").display().to_string();
    cluster.polyarch(["backup", &backup, "--node", &cluster.address(2)]).ok();

    cluster.at_with_input(2, DEFINE_STAGE, STAGE.replace("] > rank", "] < rank").as_bytes()).ok();
    converge();
    assert_eq!(document(&cluster, 1, "jobs 1")["stage"], "diagnosed");
    let exported = cluster.polyarch(["export", "jobs", "-", "--from-backup", &backup]).ok().text();
    assert!(exported.contains("repaired") && !exported.contains("diagnosed"), "{exported}");

    cluster.at(1, "merge undefine stage").exits(3).says("keyspace `jobs` uses merge rule `stage` for `/stage`");
    cluster.at(1, "merge remove jobs /stage").ok();
    cluster.at(1, "merge undefine stage").ok();
    cluster.at(1, "merge show stage").exits(1);
}

#[test]
fn the_command_line_tries_and_checks_rules_and_names_the_assignments_that_it_removes() {
    let cluster = Cluster::start(1);
    cluster.at(1, "keyspace create d --kind doc").ok();
    let define = |source: &str| cluster.at_with_input(1, "merge define r -", source.as_bytes());
    define("return (").exits(3).says("merge rule `r` is not valid Lua: line 1");
    define("\n").exits(3).says("is empty");
    define("r\0e\0").exits(2).says("not UTF-8");
    cluster.at_with_input(1, "merge define max -", STAGE.as_bytes()).exits(3).says("built-in");
    cluster.at(1, "merge define r - --sample new").exits(2).says("double quotes");
    assert_eq!(cluster.at(1, "merge list").ok().text(), "");
    define(STAGE).ok().says("warning: merge rule `r` fails the rule check: it merged 0 of");
    define("return candidates[1]").ok().says("it is not commutative: for 1 and 2 it returns 1");
    cluster.at(1, "merge check r").exits(3).says("it is not commutative");

    let file = cluster.directory().join("STAGE.LUA").display().to_string();
    std::fs::write(&file, STAGE).unwrap();
    let try_file = |second| cluster.polyarch(["merge", "try", &file, r#""repaired""#, second]);
    assert_eq!(try_file(r#""new""#).ok().text(), "\"repaired\"\n");
    try_file(r#""lost""#).exits(1).says("the conflict stays open");
    assert_eq!(cluster.at(1, "merge try max -3 -2").ok().text(), "-2\n");
    cluster.at(1, "merge try max 1 1").exits(3).says("different values");
    let check = cluster.at(1, "merge check max --json").ok().json();
    assert!(check["cases"].as_u64() > Some(0) && check["merged"] == check["cases"], "{check}");

    cluster.at(1, "merge set d /a=max /b=min").ok().keeps_silent();
    cluster.at(1, "merge add d /c=union").ok().keeps_silent();
    cluster.at(1, "merge add d /b=max").ok().says("replaces `/b=min`");
    assert!(cluster.at(1, "merge list d").ok().text().starts_with("/a\tmax\n/b\tmax\n/c\tunion\n"));
    cluster.at(1, "merge set d /b=max").ok().says("removed `/a=max`, `/c=union`");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_that_loop_fail_or_keep_state_give_equal_documents_on_every_node() {
    let cluster = Cluster::start(2);
    let clients = [1, 2].map(|server_id| cluster.client_of(server_id).with_timeout(Duration::from_secs(60)));
    let client = &clients[0];
    client.create_keyspace("d", KeyspaceKind::Doc).await.unwrap();
    let draft = RuleRef::Draft { name: "troubled", source: TROUBLED };
    let trial = client.try_rule(draft, &[json!(1), json!(4242)]).await.unwrap();
    assert_eq!(trial, RuleTrial::Failed("line 9: unlucky".to_owned()));
    let looping = client.check_rule(draft, &[json!(1), json!(4243)], None).await;
    assert!(matches!(&looping, Err(Error::Refused(Refusal::Unlawful(why))) if why.contains("reached a limit")));
    client.define_merge_rule("troubled", TROUBLED, &[]).await.unwrap();
    client.add_field_rule("d", FieldRule::new("/n", "troubled")).await.unwrap();
    for (key, first) in [("ends", 7), ("fails", 4242), ("loops", 4243)] {
        for number in [first, 1] {
            client.put_with("d", key, json!({"n": number}).to_string(), Supersede::Nothing).await.unwrap();
        }
    }
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);

    let open = |reason: &str| FieldOutcome::NotMerged("1".into(), reason.to_owned());
    // Node 1 has a longer history of calls than node 2.
    for client in [&clients[0], &clients[0], &clients[1]] {
        let outcome = async |key| client.explain("d", key).await.unwrap().fields.remove(0).outcome;
        assert_eq!(outcome("loops").await, open("it took more than 5000000 steps"));
        assert_eq!(outcome("fails").await, open("line 9: unlucky"));
        assert_eq!(outcome("ends").await, FieldOutcome::Merged("7".into()));
    }
    eventually("the alarm", EQUAL_MAX, || {
        cluster.at(2, "events").ok().text().contains("merge rule `troubled` failed: it took more than").then_some(())
    });
    assert_eq!(cluster.at(2, "scan d").ok().text().lines().count(), 3);

    // A new definition is checked with the values of the fields that it would merge.
    let replaced = client.check_rule(draft, &[], None).await;
    assert!(matches!(&replaced, Err(Error::Refused(Refusal::Unlawful(why))) if why.contains("424")), "{replaced:?}");
}

#[test]
fn rules_are_defined_tried_checked_assigned_and_removed_over_http() {
    let sites = Sites::start(1, "");
    let admin = sites.admin(1);
    let unchecked = admin.send("PUT", "/merge-rules/stage", json!({"source": STAGE})).ok();
    assert!(unchecked["warning"].as_str().is_some_and(|warning| warning.contains("it merged 0 of")), "{unchecked}");
    admin.post("/merge-rules/stage/check", json!({})).fails(422, "unlawful");
    let samples = json!(["new", "repaired"]);
    let defined = admin.send("PUT", "/merge-rules/stage", json!({"source": STAGE, "samples": samples})).ok();
    assert!(defined["check"]["merged"].as_u64() > Some(0) && defined["warning"].is_null(), "{defined}");
    // A replacement keeps the samples.
    let source = format!("\u{feff}{STAGE}");
    let replaced = admin.send("PUT", "/merge-rules/stage", json!({"source": source})).ok();
    assert_eq!(admin.post("/merge-rules/stage/check", json!({})).ok(), defined["check"]);

    let trial = |body: Value| admin.post("/merge-rules/stage/try", body);
    assert_eq!(trial(json!({"values": samples})).ok(), json!({"merged": true, "value": "repaired", "failure": null}));
    assert_eq!(trial(json!({"values": [1, 2]})).ok(), json!({"merged": false, "value": null, "failure": null}));
    let large = json!([9_007_199_254_740_993_u64, [], {}]);
    assert_eq!(trial(json!({"values": [large, 2], "source": "return candidates[1].value"})).ok()["value"], large);
    trial(json!({"values": [2, 2.0]})).fails(422, "field-rules");
    let preferred = admin.post("/merge-rules/prefer:3,1/try", json!({"values": [{"a": 1}, 2]})).ok();
    assert_eq!(preferred["value"], json!({"a": 1}));

    for (fields, rule) in [("**", "prefer:3,1"), ("/stage", "stage")] {
        admin.post("/keyspaces/doc/rules", json!({"fields": fields, "rule": rule})).ok();
    }
    assert_eq!(column(&admin.get("/keyspaces/doc/rules").ok()["rules"], "rule"), ["stage", "prefer:3,1"]);
    let expected = json!({"name": "stage", "version": replaced["gtid"], "source": source, "samples": samples, "keyspaces": ["doc"]});
    assert_eq!(admin.get("/merge-rules").ok()["items"], json!([expected]));
    admin.call("DELETE", "/merge-rules/stage", "").fails(422, "field-rules");
    admin.call("DELETE", "/keyspaces/doc/rules?fields=/stage", "").ok();
    admin.call("DELETE", "/merge-rules/stage", "").ok();
    admin.get("/merge-rules/stage").fails(404, "not-found");
}

#[test]
fn a_placement_has_its_own_stored_rules() {
    let cluster = Cluster::start_holding(&["eu", "eu"], "");
    cluster.create_placement("eu", &[1, 2]);
    cluster.at_with_input(1, &format!("{DEFINE_STAGE} --placement eu"), STAGE.as_bytes()).ok();
    for line in [
        "keyspace create jobs --kind doc",
        "merge add jobs /stage=stage",
        r#"put jobs 1 {"stage":"repaired"}"#,
        r#"put jobs 1 {"stage":"new"} --nothing-seen"#,
    ] {
        cluster.at(1, &format!("{line} --placement eu")).ok();
    }
    cluster.wait_until_equal_in("eu", &[1, 2]);
    assert_eq!(document(&cluster, 2, "jobs 1 --placement eu"), json!({"stage": "repaired"}));
    assert_eq!(cluster.at(2, "merge list").ok().text(), "");
}

//! The declarations, indexes and guards of releases still apply, and so do the contexts and cursors of their clients.

use std::fs;
use std::path::Path;
use std::time::SystemTime;

use serde_json::{Value, json};

use crate::support::watcher::Watcher;
use crate::support::{Cluster, EQUAL_MAX, eventually, gateways, http};
use crate::{Fixture, PLACEMENT, extends, file_names, fixture_text, install, serve};

fn start(fixture: &Fixture) -> Cluster {
    start_with(fixture, &[])
}

fn start_with(fixture: &Fixture, variables: &[(&'static str, &'static str)]) -> Cluster {
    let mut cluster = install(fixture, "sled");
    cluster.node(1).configure(&gateways::settings("http", "anonymous_role = 'read'"));
    // The watches need the fixture's log, however old it is.
    cluster.node(1).set_environment("POLYARCH_STORAGE_LOG_RETENTION", "all");
    for (name, value) in variables {
        cluster.node(1).set_environment(name, value);
    }
    serve(&mut cluster, fixture);
    cluster
}

#[test]
fn the_declarations_remnants_and_indexes_of_0_6_0_apply_to_new_requests() {
    let cluster = start(&Fixture::unpack("0.6.0", "sled"));
    for option in [String::new(), format!(" --placement {PLACEMENT}")] {
        let run = |line: &str| cluster.at(1, &format!("{line}{option}"));
        run("increment shop tail/expiring 0.4 --field /stock").ok();
        assert_eq!(run("get shop tail/expiring").ok().json()["stock"], 10.7);
        run("put shop nameless {}").exits(3).says("/name");

        run("get shop tail/remnant").exits(1).says("remnant");
        run("conflicts resolve --replace shop/tail/remnant --field /name --value Mate").ok();
        assert_eq!(run("get shop tail/remnant").ok().json(), json!({"name": "Mate", "price": 2, "stock": -1}));

        run("merge convert shop").ok();
        assert_eq!(run("get shop unconverted").ok().json()["tags"], json!(["a", "b"]));

        for (condition, index) in [("/name=Mate", json!(["/name", "/stock"])), ("/tags/*=a", json!(["/tags/*"]))] {
            let plan = eventually("the index", EQUAL_MAX, || {
                let plan = run(&format!("find shop {condition} --explain --json")).ok().json();
                (plan["index"] == index).then_some(plan)
            });
            assert_eq!(plan["results"], 1, "{condition}");
        }
    }
}

#[test]
fn the_cursors_and_the_context_of_a_client_of_0_6_0_stay_valid() {
    check_client_state("0.6.0");
}

#[test]
fn the_cursors_and_the_context_of_a_client_of_0_7_0_stay_valid() {
    check_client_state("0.7.0");
}

#[test]
fn the_cursors_and_the_context_of_a_client_of_0_8_0_stay_valid() {
    check_client_state("0.8.0");
}

#[test]
fn the_cursors_and_the_context_of_a_client_of_0_9_0_stay_valid() {
    check_client_state("0.9.0");
}

#[test]
fn the_types_and_the_blocked_login_of_0_7_0_still_apply() {
    let cluster = start(&Fixture::unpack("0.7.0", "sled"));
    cluster.at(1, r#"put payments new {"paid":1}"#).exits(3).says("has the type time");
    cluster.at(1, r#"put payments new {"paid":"2026-03-01T01:00:00+09:00"}"#).ok();
    assert_eq!(cluster.at(1, "find payments /paid<2026-02-28T17:00:00Z --keys-only").ok().text(), "new\n");
    assert_eq!(cluster.at(1, "user blocked --json").ok().json()["name"], "jwt:mallory");
}

#[test]
fn a_rule_follows_its_type_and_an_import_restores_misfits_in_the_data_of_0_7_0() {
    let cluster = start(&Fixture::unpack("0.7.0", "sled"));
    cluster.at(1, "keyspace create bids --kind doc").ok();
    for write in [r#"1 {"bid":"120.00"}"#, r#"1 {"bid":"99.50"}"#, r#"old {"bid":""}"#] {
        cluster.at(1, &format!("put bids {write} --nothing-seen")).ok();
    }
    cluster.at(1, "merge set bids /bid=@number /bid=max").ok();
    let export = cluster.at(1, "export bids").ok().text();
    cluster.at(1, "delete bids old").ok();
    let import = || cluster.at_with_input(1, "import bids -", export.as_bytes());
    import().ok().says("1 put");
    assert_eq!(cluster.at(1, "get bids 1").ok().json()["bid"], "120.00");
}

#[test]
fn the_guards_and_the_groups_of_0_8_0_still_apply() {
    check_guards("0.8.0");
}

#[test]
fn the_guards_and_the_groups_of_0_9_0_still_apply() {
    check_guards("0.9.0");
}

fn check_guards(version: &str) {
    let cluster = start(&Fixture::unpack(version, "sled"));
    for key in ["checkpointed/paid", "tail/paid"] {
        let patch =
            |user: &str, patch: &str| cluster.at(1, &format!("guard try invoices {key} --as {user} --patch {patch}"));
        patch("ada", r#"{"total":9}"#).exits(1).says("paid-is-final");
        patch("ada", r#"{"author":"max"}"#).exits(1).says("true-author");
        patch("ada", r#"{"author":"ada"}"#).ok();
        patch("max", r#"{"total":9}"#).ok();
    }
}

#[test]
fn the_history_of_0_8_0_is_continued() {
    check_history("0.8.0");
}

#[test]
fn the_history_of_0_9_0_is_continued() {
    check_history("0.9.0");
}

fn check_history(version: &str) {
    let cluster = start(&Fixture::unpack(version, "sled"));
    let entries = || cluster.at(1, "history invoices tail/paid --json").ok().json_lines();
    let released = entries();
    cluster.at(1, r#"patch invoices tail/paid {"total":9}"#).ok();
    let mut added = entries();
    added.retain(|entry| !released.contains(entry));
    let expected = json!([{"by": "admin", "changes": [{"path": "/total", "old": ["90.00"], "new": 9}]}]);
    assert!(extends(&json!(added), &expected), "{added:?}");
    cluster.at(1, "put invoice-history forged {}").exits(3).says("is a history");
}

#[test]
fn the_index_cache_of_0_8_0_leads_to_a_current_index() {
    check_index_cache("0.8.0");
}

#[test]
fn the_index_cache_of_0_9_0_leads_to_a_current_index() {
    check_index_cache("0.9.0");
}

/// The node may continue the file or build the index. The keys 0, 1 and 9 have changed since the file was written.
fn check_index_cache(version: &str) {
    let fixture = Fixture::unpack(version, "sled");
    assert_eq!(file_names(&fixture.data().join("index-cache")).len(), 1);
    let cluster = start(&fixture);
    let find = |options: &str| cluster.at(1, &format!("find readings /n<3 {options}")).ok();
    eventually("the index", EQUAL_MAX, || (find("--explain --json").json()["index"] == json!(["/n"])).then_some(()));
    assert_eq!(find("--sort /n --keys-only").text(), "9\n2\n");
    // A count reads only the index.
    assert_eq!(cluster.at(1, "report readings /n<3").ok().text(), "count\n2\n");
}

#[test]
fn the_schema_file_of_0_7_0_creates_the_schema_of_its_data_directory() {
    check_schema_file("0.7.0");
}

#[test]
fn the_schema_file_of_0_8_0_creates_the_schema_of_its_data_directory() {
    check_schema_file("0.8.0");
}

#[test]
fn the_schema_file_of_0_9_0_creates_the_schema_of_its_data_directory() {
    check_schema_file("0.9.0");
}

fn check_schema_file(version: &str) {
    let text = fixture_text(&format!("{version}/schema.toml"));
    let created = Cluster::start(1);
    let file = created.directory().join("schema.toml");
    fs::write(&file, &text).unwrap();
    created.at(1, "certify voters 1 --timeout 60s").ok();
    created.polyarch([Path::new("schema"), Path::new("apply"), &file, Path::new("--timeout=60s")]).ok();
    for cluster in [created, start(&Fixture::unpack(version, "sled"))] {
        let exported = cluster.at(1, "schema export").ok().text();
        assert!(extends(&toml::from_str(&exported).unwrap(), &toml::from_str(&text).unwrap()), "{exported}");
    }
}

/// Continues a query from its cursor.
fn check_page(cluster: &Cluster, keyspace: &str, held: &Value) {
    let url = format!("http://{}/v1/keyspaces/{keyspace}/find", cluster.gateway(1, "http"));
    let query = held["query"].to_string();
    let response = http::request("POST", &url, &["Content-Type: application/json"], query.as_bytes());
    let page: Value = serde_json::from_slice(&response.bytes()).unwrap();
    assert!(extends(&page["items"], &held["page"]), "{page}");
}

fn check_client_state(version: &str) {
    let fixture = Fixture::unpack(version, "sled");
    let path = fixture.directory.path().join("held.json");
    let held: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    let text = |name: &str| held[name].as_str().unwrap();
    // Finishing the upgrade would reset the view.
    let cluster = start_with(&fixture, &[("POLYARCH_CLUSTER_FINISH_UPGRADES", "false")]);

    check_page(&cluster, "shop", &held);
    for typed in held["payments"].as_array().into_iter().flatten() {
        check_page(&cluster, "payments", typed);
    }

    let change = Watcher::start(&cluster, &["shop", "--after", text("watch_cursor")]).line();
    assert_eq!(change["changes"][0]["key"], "tail/form", "{change}");

    let view = Watcher::start(&cluster, &["shop", "--state", "--where", "/name=Tea", "--after", text("state_cursor")]);
    let event = view.line();
    let is_clock_behind_cursor = SystemTime::now() < fs::metadata(&path).unwrap().modified().unwrap();
    // A higher level can change what a read returns, so the view is loaded again.
    let has_level_risen = version != "0.9.0";
    if is_clock_behind_cursor || has_level_risen {
        assert_eq!(event["event"], "reset");
    } else {
        assert!(extends(&event["items"], &json!([{"key": "tail/form"}])), "{event}");
    }

    // Since the read of this context, another writer has sold three and added a tag.
    let mut form = held["document"].clone();
    form["stock"] = json!(9);
    form["tags"] = json!(["green"]);
    cluster.at(1, &format!("put shop tail/form {form} --context {} --token {}", text("context"), text("token"))).ok();
    form["stock"] = json!(6);
    form["tags"] = json!(["green", "later"]);
    assert_eq!(cluster.at(1, "get shop tail/form").ok().json(), form);
}

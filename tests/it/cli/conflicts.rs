//! Conflicts from a partition of two nodes: both nodes list them, and operators restore and resolve values.

use polyarch_client::KeyspaceKind;
use serde_json::{Value, json};

use crate::support::{Cluster, EQUAL_MAX, Finished, command, finish};

#[test]
fn conflicts_from_a_partition_are_listed_restored_and_resolved() {
    let cluster = Cluster::start(2);
    for (keyspace, kind) in [("settings", "lww"), ("carts", "mv"), ("profiles", "doc")] {
        cluster.polyarch(["keyspace", "create", keyspace, "--kind", kind]).ok();
    }
    put(&cluster, 1, "profiles", "ada", r#"{"name": "Ada", "title": "Miss"}"#);
    write_apart(&cluster);
    both_nodes_list_the_same(&cluster);
    a_losing_value_is_restored(&cluster);
    a_claim_keeps_others_away(&cluster);
    concurrent_claims_are_both_shown(&cluster);
    a_conflict_is_resolved_and_a_new_write_opens_it_again(&cluster);
    a_review_reads_its_answers_line_by_line(&cluster);
    concurrent_resolutions_with_the_same_choice_leave_one_value(&cluster);
    a_review_shows_all_shapes_of_a_field_together(&cluster);
    deceptive_characters_are_escaped_in_output_and_input(&cluster);
    the_whole_ledger_can_be_exported(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_that_was_replaced_long_before_its_conflict_is_found_in_the_log() {
    let cluster = Cluster::start(2);
    let client = cluster.client_of(1);
    client.create_keyspace("carts", KeyspaceKind::Mv).await.expect("it is new");
    client.create_keyspace("others", KeyspaceKind::Lww).await.expect("it is new");
    put(&cluster, 1, "carts", "ada", "apples");
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    cluster.cut(1, 2);
    put(&cluster, 1, "carts", "ada", "figs");
    // Replace many more values than the cache of recently replaced values holds.
    for value in ["first", "second"] {
        let batch = (0..1_000).fold(client.batch(), |batch, number| batch.put("others", number.to_string(), value));
        batch.commit().await.expect("it is writable");
    }
    cluster.polyarch(["put", "carts", "ada", "pears", "--nothing-seen", "--node", &cluster.address(2)]).ok();
    conflicts(&cluster, 2, &["resolve", "--replace", "carts/ada", "--value", "plums"]).ok();
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);

    let settled = |at| conflicts(&cluster, at, &["list", "--state", "settled", "--json"]).ok().json();
    let [here, there] = [1, 2].map(settled);
    assert_eq!([&here["values"][0]["value"], &here["values"][1]["value"]], ["apples", "pears"]);
    assert_eq!(here, there);
    let lost = here["values"][0]["gtid"].as_str().expect("each has one");
    conflicts(&cluster, 1, &["restore", "carts/ada", "--sibling", lost]).ok();
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    let shown = shown_by_both(&cluster, "carts", "ada");
    let mut values: Vec<&str> = shown.lines().collect();
    values.sort_unstable();
    assert_eq!(values, ["apples", "figs", "plums"], "the later values stay");
}

#[test]
fn a_resolution_replaces_unread_values_only_on_request() {
    let cluster = Cluster::start(1);
    let run = |line: &str| cluster.at(1, line);
    run("keyspace create carts --kind mv").ok();
    run("put carts ada tea").ok();
    run("put carts ada milk --nothing-seen").ok();
    let shown = run("conflicts show carts/ada").ok().text();
    let context = shown.lines().find_map(|line| line.strip_prefix("context: ")).expect("the conflict is open");
    run("put carts ada jam --nothing-seen").ok();

    run("conflicts resolve carts/ada --value both").exits(2).says("--context or --replace");
    assert_eq!(run("get carts ada").ok().text(), "tea\nmilk\njam\n");
    run(&format!("conflicts resolve carts/ada --value both --context {context}")).ok().says("still in conflict");
    assert_eq!(run("get carts ada").ok().text(), "jam\nboth\n");
    run("conflicts resolve carts/ada --value all --replace").ok().says("replaced `jam`, `both`");
    assert_eq!(run("get carts ada").ok().text(), "all");
    assert!(!run("conflicts show carts/ada").ok().text().contains("context"));

    run("keyspace create shop --kind doc").ok();
    run(r#"put shop tea {"price":1}"#).ok();
    run(r#"put shop tea {"price":2} --nothing-seen"#).ok();
    let read = run("get shop tea --json").ok().json();
    let context = read["context"].as_str().unwrap();
    run(r#"put shop tea {"price":3} --nothing-seen"#).ok();

    let resolve = |decision: &str| run(&format!("conflicts resolve shop/tea {decision} --context {context}"));
    resolve(r#"--value {"price":4}"#).exits(3).says("the key has changed since it was read, so nothing was written");
    resolve("--field /price --value 4").ok();
    let after = run("get shop tea --json").ok().json();
    let prices: Vec<_> = after["conflicts"]["/price"].as_array().unwrap().iter().map(|one| &one["value"]).collect();
    assert_eq!(prices, [3, 4]);
}

fn write_apart(cluster: &Cluster) {
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    cluster.cut(1, 2);
    for (at, limit, cart, title) in [(1, "100", "apples", "Lady"), (2, "200", "pears", "Countess")] {
        put(cluster, at, "settings", "rate-limit", limit);
        put(cluster, at, "carts", "ada", cart);
        let title = json!({"title": title}).to_string();
        cluster.polyarch(["patch", "profiles", "ada", &title, "--node", &cluster.address(at)]).ok();
    }
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
}

fn both_nodes_list_the_same(cluster: &Cluster) {
    let [here, there] = [1, 2].map(|at| conflicts(cluster, at, &["list", "--json"]).ok().json_lines());
    assert_eq!(here, there);
    let names: Vec<_> = here.iter().map(|line| [&line["keyspace"], &line["field"], &line["state"]]).collect();
    // The newest first.
    assert_eq!(names, [["profiles", "/title", "open"], ["carts", "", "open"], ["settings", "", "merged"]]);
    let table = conflicts(cluster, 1, &["list", "--keyspace", "carts"]).ok().text();
    let lines: Vec<&str> = table.lines().collect();
    assert!(lines.len() == 2 && lines[1].starts_with("carts/ada         open   2"), "{table}");
    assert!(lines[1].contains("apples (server 1, ") && lines[1].contains("pears (server 2, "), "{table}");
    conflicts(cluster, 1, &["list", "--limit", "1"]).ok().says("note: there are more");
    let settled = conflicts(cluster, 1, &["list", "--state", "settled"]).ok().text();
    assert_eq!(settled, "no matching conflicts on this node\n");
    conflicts(cluster, 1, &["show", "carts/bob"]).exits(1).says("this node has no conflict for `carts/bob`");
}

fn a_losing_value_is_restored(cluster: &Cluster) {
    assert_eq!(shown_by_both(cluster, "settings", "rate-limit"), "200", "the later one");
    let lost = gtid_of(cluster, "settings/rate-limit", "100");
    conflicts(cluster, 2, &["restore", "settings/rate-limit", "--sibling", &lost]).ok().keeps_silent();
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    assert_eq!(shown_by_both(cluster, "settings", "rate-limit"), "100");
    for at in [1, 2] {
        let conflict = conflicts(cluster, at, &["show", "settings/rate-limit", "--json"]).ok().json();
        let values: Vec<_> = conflict["values"].as_array().unwrap().iter().map(|value| &value["value"]).collect();
        assert_eq!(conflict["state"], "settled");
        assert_eq!(values, ["100", "200"], "both are still there");
    }
    let nobodys = conflicts(cluster, 1, &["restore", "settings/rate-limit", "--sibling", "9-00000009:9"]).exits(1);
    nobodys.says("no value of 9-00000009:9").says("`polyarch conflicts show` prints");

    let lost = gtid_of(cluster, "profiles/ada", "\"Lady\"");
    conflicts(cluster, 1, &["restore", "profiles/ada", "--sibling", &lost, "--field", "/title"]).ok();
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    assert_eq!(shown_by_both(cluster, "profiles", "ada"), r#"{"name":"Ada","title":"Lady"}"#);
}

fn a_claim_keeps_others_away(cluster: &Cluster) {
    conflicts(cluster, 1, &["claim", "carts/adda"]).exits(1).says("this node has no conflict for `carts/adda`");
    conflicts(cluster, 1, &["claim", "carts/ada", "--for", "5m"]).ok().keeps_silent();
    let app = cluster.directory().join("client-app.toml");
    let as_app = |verb: &[&str]| conflicts(cluster, 1, &[verb, &["--profile", app.to_str().unwrap()]].concat());
    as_app(&["claim", "carts/ada"]).exits(3).says("admin has claimed this key");
    let show = conflicts(cluster, 1, &["show", "carts/ada"]).ok().text();
    assert!(show.starts_with("carts/ada  claimed\n") && show.contains("\n  claimed by admin until 2"), "{show}");
    as_app(&["claim", "carts/ada", "--take-over"]).ok();
    as_app(&["release", "carts/ada"]).ok();
    conflicts(cluster, 1, &["release", "carts/ada"]).ok();
}

fn concurrent_claims_are_both_shown(cluster: &Cluster) {
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    let app = cluster.directory().join("client-app.toml");
    let as_app = |at, verb| conflicts(cluster, at, &[verb, "carts/ada", "--profile", app.to_str().unwrap()]);
    cluster.cut(1, 2);
    conflicts(cluster, 1, &["claim", "carts/ada"]).ok();
    as_app(2, "claim").ok();
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    for at in [1, 2] {
        let conflict = conflicts(cluster, at, &["show", "carts/ada", "--json"]).ok().json();
        let by: Vec<_> = conflict["claims"].as_array().unwrap().iter().map(|claim| &claim["by"]).collect();
        assert_eq!(by, ["admin", "app"], "node {at}");
    }
    // Each user can renew or release their own claim, and the other's claim stays.
    conflicts(cluster, 1, &["claim", "carts/ada", "--for", "1h"]).ok();
    conflicts(cluster, 1, &["release", "carts/ada"]).ok();
    conflicts(cluster, 1, &["claim", "carts/ada"]).exits(3).says("app has claimed this key");
    as_app(1, "release").ok();
}

fn a_conflict_is_resolved_and_a_new_write_opens_it_again(cluster: &Cluster) {
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    let resolve = |how: &[&str]| conflicts(cluster, 2, &[&["resolve", "--replace", "carts/ada"], how].concat());
    resolve(&["--sibling", "9-00000009:9"]).exits(1).says("none of the conflicting values was written by 9-00000009:9");
    resolve(&["--value", "apples, pears"]).ok().says("replaced `apples`, `pears`");
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    assert_eq!(shown_by_both(cluster, "carts", "ada"), "apples, pears");
    resolve(&["--delete"]).exits(1).says("`carts/ada` has no unresolved conflict");
    let settled = conflicts(cluster, 1, &["show", "carts/ada", "--json"]).ok().json();
    assert_eq!((&settled["state"], &settled["settled_by"]["reviewer"]), (&json!("settled"), &json!("admin")));

    // A write that has not seen the resolution.
    cluster.polyarch(["put", "carts", "ada", "figs", "--nothing-seen", "--node", &cluster.address(1)]).ok();
    let open = conflicts(cluster, 1, &["list", "--state", "open", "--json"]).ok().json();
    assert_eq!((&open["keyspace"], &open["values"][0]["value"]), (&json!("carts"), &json!("figs")));
}

fn a_review_reads_its_answers_line_by_line(cluster: &Cluster) {
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    let skipped = review(cluster, "true", "7\ns\n").ok().text();
    assert!(skipped.starts_with("carts/ada\n1   value  figs\n"), "{skipped}");
    assert!(skipped.contains("\ntype the number of a value"), "{skipped}");
    assert!(skipped.ends_with("\n0 resolved, 1 skipped\n"), "{skipped}");
    let state = conflicts(cluster, 1, &["list", "--state", "open,claimed", "--json"]).ok().json()["state"].clone();
    assert_eq!(state, "open", "the claim was taken back");

    let edited = review(cluster, "printf 'figs, apples' >", "e\n").ok().text();
    assert!(edited.ends_with("\n1 resolved, 0 skipped\n"), "{edited}");
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    assert_eq!(shown_by_both(cluster, "carts", "ada"), "figs, apples");

    cluster.polyarch(["put", "carts", "ada", "plums", "--nothing-seen", "--node", &cluster.address(1)]).ok();
    review(cluster, "true", "2\n").ok();
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    assert_eq!(shown_by_both(cluster, "carts", "ada"), "plums");
    assert_eq!(review(cluster, "true", "").ok().text(), "0 resolved, 0 skipped\n");
}

fn concurrent_resolutions_with_the_same_choice_leave_one_value(cluster: &Cluster) {
    cluster.polyarch(["put", "carts", "ada", "dates", "--nothing-seen", "--node", &cluster.address(1)]).ok();
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    cluster.cut(1, 2);
    for at in [1, 2] {
        conflicts(cluster, at, &["resolve", "--replace", "carts/ada", "--value", "dates"]).ok();
    }
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    assert_eq!(shown_by_both(cluster, "carts", "ada"), "dates");
    assert_eq!(cluster.polyarch(["scan", "carts"]).ok().text(), "ada\tdates\n");
}

fn a_review_shows_all_shapes_of_a_field_together(cluster: &Cluster) {
    for key in ["bob", "eve"] {
        for document in [r#"{"phone": "none"}"#, r#"{"phone": {"home": 1}}"#, r#"{"phone": {"work": 2}}"#] {
            cluster.polyarch(["put", "profiles", key, document, "--nothing-seen", "--node", &cluster.address(1)]).ok();
        }
    }
    conflicts(cluster, 1, &["resolve", "--replace", "profiles/bob", "--patch", r#"{"name": "Bob"}"#])
        .ok()
        .says("still in conflict");
    let skipped = review(cluster, "true", "s\ns\n").ok().text();
    assert!(skipped.starts_with("profiles/bob  /phone\n1   value  \"none\"\n"), "{skipped}");
    assert_eq!(skipped.matches("\n2   value  {\"home\":1,\"work\":2}\n").count(), 2, "{skipped}");
    assert!(skipped.contains("keep 1 to 2,") && skipped.ends_with("\n0 resolved, 2 skipped\n"), "{skipped}");
    let settled = review(cluster, "true", "1\n2\n").ok().text();
    assert!(settled.ends_with("\n2 resolved, 0 skipped\n"), "{settled}");
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    assert_eq!(shown_by_both(cluster, "profiles", "bob"), r#"{"name":"Bob","phone":"none"}"#);
    assert_eq!(shown_by_both(cluster, "profiles", "eve"), r#"{"phone":{"home":1,"work":2}}"#);
}

fn deceptive_characters_are_escaped_in_output_and_input(cluster: &Cluster) {
    for value in ["one\u{1b}[31m", "\u{202e}two"] {
        let put = ["put", "carts", "tab\tand \u{202e}back", value, "--nothing-seen", "--node", &cluster.address(1)];
        cluster.polyarch(put).ok();
    }
    let key = r"tab\tand \u{202e}back";
    let id = format!("carts/{key}");
    let list = conflicts(cluster, 1, &["list", "--keyspace", "carts", "--key", key]).ok().text();
    let show = conflicts(cluster, 1, &["show", &id]).ok().text();
    for said in [list, show, review(cluster, "true", "s\n").ok().text()] {
        assert!([id.as_str(), r"one\u{1b}[31m", r"\u{202e}two"].iter().all(|text| said.contains(text)), "{said}");
        assert!(!said.contains(['\t', '\u{1b}', '\u{202e}']), "{said:?}");
    }
    conflicts(cluster, 1, &["resolve", "--replace", &id, "--delete"]).ok();
}

fn the_whole_ledger_can_be_exported(cluster: &Cluster) {
    let exported = conflicts(cluster, 1, &["list", "--all"]).ok().json_lines();
    assert!(exported.len() >= 5 && exported.iter().all(|line| line["state"] == "settled"), "{exported:#?}");
}

fn conflicts(cluster: &Cluster, at: u32, arguments: &[&str]) -> Finished {
    let node = cluster.address(at);
    cluster.polyarch([&["conflicts"], arguments, &["--node", &node]].concat())
}

/// Runs `review` at node 1 with this editor and this input.
fn review(cluster: &Cluster, editor: &str, answers: &str) -> Finished {
    let mut command = command();
    command.env("POLYARCH_PROFILE", cluster.profile()).env("EDITOR", editor);
    command.args(["review", "--node", &cluster.address(1)]);
    finish(command, answers.as_bytes())
}

fn put(cluster: &Cluster, at: u32, keyspace: &str, key: &str, value: &str) {
    cluster.polyarch(["put", keyspace, key, value, "--node", &cluster.address(at)]).ok();
}

#[track_caller]
fn shown_by_both(cluster: &Cluster, keyspace: &str, key: &str) -> String {
    let [here, there] = [1, 2].map(|at| cluster.polyarch(["get", keyspace, key, "--node", &cluster.address(at)]).ok());
    assert_eq!(here.text(), there.text());
    here.text()
}

/// The GTID of a conflicting value, according to node 1.
fn gtid_of(cluster: &Cluster, id: &str, value: &str) -> String {
    let conflict = conflicts(cluster, 1, &["show", id, "--json"]).ok().json();
    let is_it = |sibling: &&Value| sibling["value"] == value;
    let sibling = conflict["values"].as_array().unwrap().iter().find(is_it);
    sibling.unwrap_or_else(|| panic!("{value} is not in {conflict}"))["gtid"].as_str().unwrap().to_owned()
}

//! Required fields and declared forms on the command line.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::support::{Cluster, EQUAL_MAX};

fn all(cluster: &Cluster, server_id: u32, lines: &[&str]) {
    for line in lines {
        cluster.at(server_id, line).ok();
    }
}

#[track_caller]
fn get(cluster: &Cluster, key: &str) -> Value {
    cluster.at(1, &format!("get shop {key}")).ok().json()
}

fn declare_shop(cluster: &Cluster) {
    cluster.at(1, "keyspace create shop --kind doc --require /name --require /items/*/id").ok();
    cluster.at(1, "merge set shop /stock=@sum /tags=@set /items=@list:id /items/*/qty=@sum /address=@whole").ok();
}

/// Runs the commands of node 1 and node 2 while they are cut off from each other.
fn concurrently(cluster: &Cluster, first: &[&str], second: &[&str]) {
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    cluster.cut(1, 2);
    all(cluster, 1, first);
    all(cluster, 2, second);
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
}

#[test]
fn required_members_are_added_listed_and_removed() {
    let cluster = Cluster::start(1);
    let run = |line: &str| cluster.at(1, line);
    run("keyspace create a --kind lww --require /name").exits(2).says("--require needs --kind doc");
    run("keyspace create a --kind doc --certified --require /name").exits(2).says("cannot be combined");
    run("keyspace create a --kind doc --require name").exits(2).says("does not name a required field");
    run("keyspace create shop --kind doc --require /name").ok();
    run("keyspace create shop --kind doc --require /name --if-not-exists").ok();
    run("keyspace create shop --kind doc --require /sku --if-not-exists").exits(3).says("does not require /sku");
    run(r#"put shop a {"price":1}"#).exits(3).says("`/name` is missing");
    for line in ["put shop a 5", "put shop a null", r#"put shop a [{"name":"a"}]"#, r#"patch shop a "text""#] {
        run(line).exits(3).says("`/name` is missing");
    }
    all(&cluster, 1, &[r#"put shop a {"name":"a"}"#, r#"put shop b {"name":"b","sku":1}"#]);

    run("keyspace require shop /sku").exits(3).says("1 document is missing").says("--force");
    assert_eq!(run("keyspace require shop").ok().text(), "/name\n");
    run("keyspace require shop /sku --force").ok().says("of 1 document;");
    let listed = run("keyspace require shop --json").ok().json();
    assert_eq!(listed, json!({"keyspace": "shop", "required": ["/name", "/sku"]}));
    assert_eq!(run("keyspace list --json").ok().json()["required"], listed["required"]);
    assert_eq!(run("merge list shop --json").ok().json()["required"], listed["required"]);
    assert!(run("keyspace list").ok().text().contains("\trequires /name, /sku"));
    assert!(run("merge list shop").ok().text().contains("required fields: /name, /sku\n"));
    run("get shop a").exits(1).says("the required field /sku is missing");
    assert_eq!(run("export shop").ok().says("omitted the remnants of 1 document").json_lines().len(), 1);

    run("keyspace require shop /other --remove").exits(1).says("does not require `/other`");
    run("keyspace require shop /sku --remove").ok();
    assert_eq!(get(&cluster, "a"), json!({"name": "a"}));
    run("export shop").ok().keeps_silent();
}

#[test]
fn a_declaration_counts_its_documents_and_a_conversion_reports_those_that_it_skips() {
    let cluster = Cluster::start(2);
    let run = |line: &str| cluster.at(1, line);
    run("keyspace create shop --kind doc").ok();
    all(&cluster, 1, &[r#"put shop a {"tags":["y","x"]}"#, r#"put shop b {"tags":["x"],"n":0}"#, "put shop c {}"]);
    concurrently(&cluster, &[r#"patch shop b {"n":1}"#], &[r#"patch shop b {"n":2}"#]);

    assert!(run("merge --help").ok().text().contains("@list:ID"));
    run("merge add shop /tags=@bag").exits(2).says("is not a declaration");
    run("merge add shop /n=@whole").ok().says("no document needs converting");
    run("merge add shop /tags=@set").ok().says("2 documents need converting; run `polyarch merge convert shop`");
    let converted = run("merge convert shop --json").exits(6).says("skipped 1 document").says("such as `b`").json();
    assert_eq!(converted, json!({"keyspace": "shop", "examined": 3, "converted": 1, "skipped": 1}));
    assert_eq!(get(&cluster, "a"), json!({"tags": ["x", "y"]}));
    run("conflicts resolve --replace shop/b --field /n --value 3").ok();
    run("merge convert shop").ok().says("converted 1 of 3 documents");
}

#[test]
fn sums_are_added_to_explained_and_resolved() {
    let cluster = Cluster::start(2);
    let run = |line: &str| cluster.at(1, line);
    declare_shop(&cluster);
    run(r#"put shop a {"name":"a","stock":10,"items":[{"id":"x","qty":1}]}"#).ok();
    concurrently(
        &cluster,
        &["increment shop a -0.1 --field /stock", r#"increment shop a --field /items/~[id]"x"/qty"#],
        &["increment shop a -0.2 --field /stock"],
    );
    assert_eq!(get(&cluster, "a"), json!({"name": "a", "stock": 9.7, "items": [{"id": "x", "qty": 2}]}));
    let explained = run("explain shop a").ok().text();
    assert!(
        explained.contains("/stock = 9.7\n") && explained.contains("/stock includes changes of -0.3"),
        "{explained}"
    );
    run("conflicts resolve --replace shop/a --delete").exits(1).says("no unresolved conflict");
    run("increment shop a 1 --field /name").exits(3);
    run("increment shop a 1 --field stock").exits(2).says("JSON Pointer");
    run("increment shop a 0.5").exits(2).says("--field");

    concurrently(&cluster, &[r#"patch shop a {"stock":50}"#], &[r#"patch shop a {"stock":60}"#]);
    run("increment shop a -1 --field /stock").ok();
    run(r#"conflicts resolve --replace shop/a --patch {"stock":7}"#).ok().keeps_silent();
    assert_eq!(get(&cluster, "a")["stock"], 7);

    // The reset of node 2's total leaves a mark, which is no content.
    cluster.at(2, "increment shop a 1 --field /stock").ok();
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    let deleted = run("delete shop a --json").ok().json();
    assert_eq!(run("log find shop --min-deletes 1 --json").ok().json()["gtid"], deleted["gtid"]);
}

#[test]
fn remnants_are_shown_discarded_and_completed() {
    let cluster = Cluster::start(2);
    let run = |line: &str| cluster.at(1, line);
    declare_shop(&cluster);
    let keys = ["a", "b", "c", "d"];
    for key in keys {
        run(&format!(r#"put shop {key} {{"name":"old","price":1}}"#)).ok();
    }
    run(r#"put shop e {"name":"e","items":[{"id":"x","qty":1}]}"#).ok();
    let mut deletes = keys.map(|key| format!("delete shop {key}")).to_vec();
    deletes.push(r#"patch shop e {"items":[]}"#.to_owned());
    let mut edits = keys.map(|key| format!(r#"patch shop {key} {{"price":2}}"#)).to_vec();
    edits.push(r#"increment shop e 2 --field /items/~[id]"x"/qty"#.to_owned());
    let [deletes, edits] = [&deletes, &edits].map(|lines| lines.iter().map(String::as_str).collect::<Vec<_>>());
    concurrently(&cluster, &deletes, &edits);

    run("get shop a")
        .exits(1)
        .says(r#"the document is omitted because the required field /name is missing; its remnant is {"price":2}"#);
    let read = run("get shop a --json").exits(1).json();
    assert_eq!((&read["siblings"], &read["remnants"][0]["value"]), (&json!([]), &json!({"price": 2})));
    let backup = cluster.directory().join("backup").display().to_string();
    run(&format!("backup {backup}")).ok();
    let exported = cluster.polyarch(["export", "shop", "--from-backup", &backup]).ok();
    assert_eq!(exported.says("omitted the remnants of 5 documents").json_lines().len(), 1);
    assert!(run("explain shop a").exits(1).text().contains("/price is in a remnant"));
    assert!(run("conflicts list --state open").ok().text().contains("remnant: 2 (server 2"));
    assert!(run("conflicts show shop/a").ok().says("--discard").text().contains("/price  open, in a remnant"));
    let read = run("get shop e --json").ok();
    assert_eq!(read.json()["remnants"][0]["path"], r#"/items/~[id]"x""#);
    cluster.at_with_input(1, "import shop -", read.text().as_bytes()).ok().says("1 unchanged");

    let gtid = run("conflicts show shop/a --json").ok().json()["values"][0]["gtid"].as_str().unwrap().to_owned();
    run(&format!("conflicts resolve --replace shop/a --sibling {gtid}")).exits(2).says("--discard");
    run("conflicts resolve --replace shop/a --field /price --value 3").exits(3).says("`/name` is missing");
    run("conflicts resolve --replace shop/a --discard").ok().keeps_silent();
    run("conflicts resolve --replace shop/a --discard").exits(1).says("no remnant");
    run(r#"put shop a {"name":"new"}"#).ok();
    run(&format!("conflicts restore shop/a --sibling {gtid}")).ok();
    assert_eq!(get(&cluster, "a"), json!({"name": "new", "price": 2}));

    run("conflicts resolve --replace shop/b --field /name --value Lamp").ok().keeps_silent();
    run(r#"conflicts resolve --replace shop/c --patch {"name":"Lamp"}"#).ok().keeps_silent();
    assert_eq!(["b", "c"].map(|key| get(&cluster, key)), [(); 2].map(|()| json!({"name": "Lamp", "price": 2})));
    run(r#"conflicts resolve --replace shop/e --field /items/~[id]"x"/id --value x"#).ok().keeps_silent();
    assert_eq!(get(&cluster, "e")["items"], json!([{"id": "x", "qty": 2}]));

    let reviewed = cluster.at_with_input(1, "review", b"1\nd\n").ok().text();
    assert!(reviewed.contains("the required field /name is missing") && reviewed.contains("1 resolved"), "{reviewed}");
    assert!(run("conflicts list --state open --json").ok().text().is_empty());
    run("get shop d").exits(1);
}

#[test]
fn conflicts_of_whole_objects_and_in_elements_are_resolved() {
    let cluster = Cluster::start(2);
    let run = |line: &str| cluster.at(1, line);
    declare_shop(&cluster);
    let document = |street: &str, city: &str, note: &str| json!({"name": "n", "address": {"street": street, "city": city}, "items": [{"id": "x", "note": note}]});
    let puts = |document: Value| ["a", "b", "c"].map(|key| format!("put shop {key} {document}"));
    let [old, first, second] = [("s", "c", "n"), ("s1", "c", "n1"), ("s", "c2", "n2")]
        .map(|(street, city, note)| puts(document(street, city, note)));
    let [old, first, second] = [&old, &first, &second].map(|lines| lines.each_ref().map(String::as_str));
    all(&cluster, 1, &old);
    concurrently(&cluster, &first, &second);

    run(r#"conflicts resolve --replace shop/a --field /items/~[id]"x"/note --value mine"#)
        .ok()
        .says("still in conflict");
    run(r#"conflicts resolve --replace shop/a --field /address --value {"street":"t","city":"d"}"#)
        .ok()
        .says("replaced");
    assert_eq!(get(&cluster, "a"), document("t", "d", "mine"));
    let returned = get(&cluster, "b");
    run(&format!("conflicts resolve --replace shop/b --value {returned}")).ok().says("replaced");
    assert_eq!(get(&cluster, "b"), returned);
    let reviewed = cluster.at_with_input(1, "review", b"1\n1\n").ok().text();
    assert!(reviewed.contains("/street") && reviewed.contains("2 resolved"), "{reviewed}");
    assert_eq!(get(&cluster, "c"), document("s1", "c", "n1"));
    assert!(run("conflicts list --state open --json").ok().text().is_empty());
}

#[test]
fn an_import_overwrites_sums_and_rejects_incomplete_documents() {
    let cluster = Cluster::start(2);
    let run = |line: &str| cluster.at(1, line);
    let import =
        |flags: &str, input: &str| cluster.at_with_input(1, &format!("import shop -{flags}"), input.as_bytes());
    declare_shop(&cluster);
    let file = r#"{"a": {"name": "a", "stock": 10, "tags": ["y", "x"], "items": [{"id": 2, "qty": 3}, {"id": 1}]},
        "bad": {"stock": 1}}"#;
    let stored = json!({"name": "a", "stock": 10, "tags": ["x", "y"], "items": [{"id": 2, "qty": 3}, {"id": 1}]});
    import(" --dry-run", file).exits(6).says("1 document rejected because a required field is missing: `bad`");
    import("", file).exits(6).says("1 put, 0 unchanged, 1 rejected");
    for flags in [" --json --allow-partial", " --json --allow-partial --merge"] {
        let counts = import(flags, file).ok().json();
        assert_eq!(["records", "unchanged", "rejected"].map(|name| counts[name].clone()), [2, 1, 1]);
    }
    run("increment shop a 5 --field /stock").ok();
    import(" --replace --allow-partial", file).ok();
    assert_eq!(get(&cluster, "a"), stored);

    run("increment shop a 1 --field /stock").ok();
    let (exported, document) = (run("export shop").ok().text(), get(&cluster, "a"));
    run("delete shop a").ok();
    for _ in 0..2 {
        import("", &exported).ok();
        assert_eq!(get(&cluster, "a"), document);
    }

    run(r#"patch shop a {"stock":null}"#).ok();
    let path = cluster.directory().join("shop.jsonl");
    std::fs::write(&path, exported).unwrap();
    let merge = format!("import shop {} --merge", path.display());
    concurrently(&cluster, &[&merge], &[&merge]);
    assert_eq!(get(&cluster, "a"), document);
}

#[test]
fn an_export_reports_the_conflicts_that_it_omits() {
    let cluster = Cluster::start(2);
    declare_shop(&cluster);
    concurrently(&cluster, &[r#"put shop a {"name":"tea"}"#], &[r#"put shop a {"name":"cup"}"#]);
    cluster.at(1, "export shop").ok().says("open conflicts in 1 document");
}

/// The documents fill several pages of the index of remnants. Each step changes which of them have one.
#[test]
fn the_listed_remnants_are_the_documents_that_an_export_omits() {
    let mut cluster = Cluster::start(1);
    let mut stored = BTreeSet::new();
    cluster.at(1, "keyspace create shop --kind doc").ok();
    let steps =
        ["require shop /a --force", "", "restart", "require shop /b --force", "require shop /a --remove", "restart"];
    for (round, step) in steps.into_iter().enumerate() {
        let mut lines = String::new();
        for number in (0..2_500).filter(|number| round == 0 || number % 97 == round) {
            let key = format!("{number:04}");
            let mut document = json!({"key": key, "a": 1, "b": 1, "round": round});
            let omitted = if round == 0 { ["a", "b", "a", "c"][number % 4] } else { "c" };
            document.as_object_mut().unwrap().remove(omitted);
            lines += &format!("{document}\n");
            stored.insert(key);
        }
        cluster.at_with_input(1, "import shop - --key-field key --replace", lines.as_bytes()).ok();
        match step {
            "" => {}
            "restart" => {
                cluster.node(1).kill();
                cluster.node(1).serve();
            }
            _ => _ = cluster.at(1, &format!("keyspace {step}")).ok(),
        }
        let keys = |line: &str| -> BTreeSet<String> {
            let lines = cluster.at(1, line).ok().json_lines().into_iter();
            lines.filter(|one| one["state"] != "settled").map(|one| one["key"].as_str().unwrap().to_owned()).collect()
        };
        let listed = keys("conflicts list --all");
        assert!(listed.len() > 500, "{step}");
        assert_eq!(listed, &stored - &keys("export shop"), "{step}");
    }
}

#[test]
fn a_value_that_is_no_object_is_imported_only_from_an_export() {
    let cluster = Cluster::start(1);
    all(
        &cluster,
        1,
        &["keyspace create old --kind doc", "put old a 5", "keyspace create shop --kind doc --require /name"],
    );
    let import = |input: &[u8]| cluster.polyarch_with_input(["import", "shop", "-"], input);
    import(br#"{"key": "a", "value": 5}"#).exits(6).says("a required field is missing");
    import(cluster.at(1, "export old").ok().text().as_bytes()).ok();
    assert_eq!(get(&cluster, "a"), json!(5));
}

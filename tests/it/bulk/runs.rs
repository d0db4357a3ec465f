//! The question, the condition of each write, and the undo of a run.

use polyarch_client::{Filter, Lifetime};
use serde_json::{Value, json};

use super::{assert_contents, key, load, numbered, shop};
use crate::support::Cluster;

fn undo(cluster: &Cluster, report: &Value, options: &str) {
    cluster.at(1, &format!("undo --run {} --yes{options}", report["run"].as_str().unwrap())).ok();
}

#[test]
fn a_run_asks_and_is_reverted_in_plain_owned_and_certified_keyspaces() {
    let cluster = shop(2);
    cluster.decided(1, "certify voters 1").ok();
    cluster.decided(1, "keyspace create certified --kind doc --certified").ok();
    cluster.at(1, "keyspace create owned --kind doc").ok();
    cluster.at(1, "keyspace pin owned 2").ok();
    for keyspace in ["shop", "owned", "certified"] {
        let mut expected = numbered(150, |n| json!({"n": n, "qty": 5, "items": [{"id": 1, "n": 2}]}));
        load(&cluster, keyspace, &expected);
        let update = format!("update {keyspace} /n>=30 --rename /qty=/stock --rename /items=/lines --set /a=1");
        let delete = format!("delete {keyspace} --where /n<2 or /n=149 --prefix 0000");
        cluster.at(1, &update).exits(2).says("would change 120 documents").says("pass --yes");
        cluster.at(1, &delete).exits(2).says("would delete 2 documents");
        assert_eq!(cluster.at(1, &format!("{delete} --dry-run")).ok().text(), "000000\n000001\n");
        cluster.at(1, &format!("delete {keyspace} 000000 --dry-run")).exits(2);
        cluster.at(1, &format!("delete {keyspace} --prefix 0 --dry-run")).exits(2);
        assert_contents(&cluster, keyspace, &expected);

        let [updated, deleted] =
            [update, delete].map(|line| cluster.at(1, &format!("{line} --yes --json")).ok().json());
        assert_eq!([&updated["changed"], &updated["remaining"], &deleted["changed"]], [120, 30, 2]);
        cluster.at(1, &format!(r#"patch {keyspace} 000040 {{"other":true}}"#)).ok();
        expected.get_mut("000040").unwrap()["other"] = json!(true);
        undo(&cluster, &updated, "");
        cluster.at(1, &format!("get {keyspace} 000000")).exits(1);
        undo(&cluster, &deleted, "");
        assert_contents(&cluster, keyspace, &expected);
    }
}

#[tokio::test]
async fn a_write_during_a_run_survives_the_run_and_its_undo() {
    let cluster = shop(1);
    load(&cluster, "shop", &numbered(600, |_| json!({"stage": "new"})));
    let client = cluster.client_of(1);
    client.expire("shop", key(0), std::time::Duration::from_secs(3_600)).await.unwrap();
    let running = std::thread::spawn(move || {
        let report = cluster.at(1, "update shop /stage=new --set /stage=expired --yes --json").ok().json();
        (cluster, report)
    });
    for number in 100..600 {
        client.patch("shop", key(number), r#"{"stage":"paid"}"#).await.unwrap();
    }
    let (cluster, report) = running.join().unwrap();
    assert_eq!(client.find("shop", Filter::new().equal("stage", "expired")).count().await.unwrap(), 100);
    assert!(matches!(client.ttl("shop", key(0)).await.unwrap(), Lifetime::Limited { .. }));
    undo(&cluster, &report, "");
    assert_contents(&cluster, "shop", &numbered(600, |n| json!({"stage": if n < 100 { "new" } else { "paid" }})));
}

#[test]
fn the_commands_that_schema_apply_names_repair_the_documents() {
    let cluster = shop(1);
    load(&cluster, "shop", &numbered(2, |_| json!({"paid": "t"})));
    let schema = b"[keyspaces.shop]\nkind = 'doc'\nrequire = ['/unit']\nfields.'/paid'.type = 'boolean'\n";
    let advice = cluster.at_with_input(1, "schema apply -", schema).exits(6);
    advice.says("update shop '/paid mistyped' --convert /paid`").says("update shop --fill /unit=VALUE`");
    cluster.polyarch(["update", "shop", "/paid mistyped", "--convert", "/paid", "--yes"]).ok();
    cluster.at(1, "update shop --fill /unit=kg --yes").ok();
    cluster.at_with_input(1, "schema apply -", schema).ok();
    cluster.at(1, "update shop --rename /paid=/done --dry-run").ok().says("keyspace type shop /done=boolean");
    assert_contents(&cluster, "shop", &numbered(2, |_| json!({"paid": true, "unit": "kg"})));
}

#[test]
fn one_run_and_one_undo_cover_several_placements() {
    let mut cluster = Cluster::prepare(1);
    cluster.permit(1, "shop-*");
    cluster.begin("");
    for name in ["shop-1", "shop-2"] {
        cluster.create_placement(name, &[1]);
        cluster.at(1, &format!("keyspace create d --kind doc --placement {name}")).ok();
    }
    let file = cluster.directory().join("d.csv");
    std::fs::write(&file, "key,/a\nk,1\n").unwrap();
    cluster.at(1, &format!("import d {} --placement shop-*", file.display())).ok();
    let sum = || cluster.at(1, "report d --sum /a --placement shop-*").ok().text();
    cluster.at(1, "update d --set /a=5 --placement shop-*").exits(2).says("does not ask");
    let reports = cluster.at(1, "update d --set /a=5 --placement shop-* --yes --json").ok().json_lines();
    assert_eq!(sum(), "count\tsum(/a)\n2\t10\n");
    undo(&cluster, &reports[0], " --placement shop-*");
    assert_eq!(sum(), "count\tsum(/a)\n2\t2\n");
}

#[test]
fn a_marked_stocktake_keeps_later_sales() {
    let cluster = shop(1);
    load(&cluster, "shop", &numbered(1, |_| json!({"qty": 3})));
    for _ in 0..2 {
        cluster
            .polyarch(["update", "shop", "/counted none-of 2027", "--set=/qty=10", "--set=/counted=2027", "--yes"])
            .ok();
        cluster.at(1, "increment shop 000000 -2 --field /qty").ok();
    }
    assert_contents(&cluster, "shop", &numbered(1, |_| json!({"qty": 6, "counted": 2027})));
}

#[test]
fn a_rename_that_changes_nothing_declares_nothing() {
    let cluster = shop(1);
    load(&cluster, "shop", &numbered(1, |_| json!({"a": 1})));
    cluster.at(1, "update shop --rename /qty=/stock --yes").ok();
    assert!(!cluster.at(1, "schema export shop").ok().text().contains("stock"));
}

#[test]
fn a_mistaken_command_changes_nothing_and_names_the_mistake() {
    let cluster = shop(1);
    let documents = numbered(3, |n| json!({"id": n.to_string()}));
    load(&cluster, "shop", &documents);
    cluster.at(1, "update shop --set /a=1 --zone Europe/Paris --yes").exits(2).says("[Europe/Paris]");
    for condition in ["/id none-of 1,2", "/di none-of a", "/id!=1"] {
        cluster.polyarch(["delete", "shop", "--where", condition, "--yes"]).exits(2).says("--allow-unlike");
    }
    cluster.at(1, "update shop --rename /di=/x --yes").ok().says("found no `/di`");
    for operation in ["--unset /id,/a", "--set /a=1,/b=2"] {
        cluster.at(1, &format!("update shop {operation} --yes")).exits(2).says("repeat the option");
    }
    cluster.at(1, "find shop --csv semicolon").exits(2).says("--csv=semicolon");
    assert_contents(&cluster, "shop", &documents);
}

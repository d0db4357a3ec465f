//! Renames that meet kills, cut-off sites and concurrent writers.

use std::process::Stdio;
use std::time::Duration;

use serde_json::json;

use super::{assert_contents, converge, key, load, numbered, shop};
use crate::support::{EQUAL_MAX, as_soon_as, command};

const RENAME: &str = "update shop --rename /qty=/stock --rename /items=/lines --rename /note=/remark --yes --json";
/// For each document.
const PLANNING_MAX: Duration = Duration::from_millis(5);

fn kill_and_repeat(count: usize) {
    let cluster = shop(2);
    load(&cluster, "shop", &numbered(count, |n| json!({"qty": n, "items": [{"id": 1, "n": 5}], "note": "old"})));
    let mut expected = numbered(count, |n| json!({"stock": n, "lines": [{"id": 1, "n": 5}], "remark": "old"}));
    let sold = || (10..count).step_by(10);
    let sell = |server_id, field: &str| {
        let sale = |n| json!({"op": "increment", "keyspace": "shop", "key": key(n), "field": field, "amount": -1});
        for part in sold().map(|n| sale(n).to_string()).collect::<Vec<_>>().chunks(1_000) {
            cluster.at_with_input(server_id, "batch -", part.join("\n").as_bytes()).ok();
        }
    };
    sell(2, "/qty");
    converge(&cluster);
    cluster.isolate(2);
    cluster.at(1, &format!("{RENAME} --timeout 1s")).exits(4).says("--force accepts that");

    let forced = format!("{RENAME} --force");
    let mut killed = command();
    killed.env("POLYARCH_PROFILE", cluster.profile()).args(forced.split(' ')).args(["--node", &cluster.address(1)]);
    let mut killed = killed.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    // A rename that declares a sum plans all documents before it writes one.
    let planning_max = PLANNING_MAX * count as u32;
    as_soon_as("the first write", EQUAL_MAX + planning_max, || {
        assert_eq!(killed.try_wait().unwrap(), None, "the rename ended before it was killed");
        cluster.at(1, "get shop 000000").text().contains("stock").then_some(())
    });
    killed.kill().unwrap();
    killed.wait().unwrap();
    let rest = cluster.at(1, &forced).ok().json();
    assert!(rest["changed"] != 0 && rest["unchanged"] != 0 && rest["remaining"] == 0, "{rest}");

    sell(1, "/stock");
    sell(2, "/qty");
    sell(2, "/items/~[id]1/n");
    cluster.at(2, r#"patch shop 000001 {"items":[{"id":1,"n":5},{"id":2,"n":7}]}"#).ok();
    cluster.at(2, r#"patch shop 000002 {"note":"late"}"#).ok();
    cluster.at(2, r#"patch shop 000003 {"qty":0}"#).ok();
    cluster.at(2, "increment shop 000003 8 --field /qty").ok();
    cluster.at(2, r#"put shop new {"qty":3}"#).ok();
    cluster.at(2, &format!("{forced} --prefix 00001 --timeout 2s")).exits(3).says("one member runs all renames");
    cluster.heal(2);
    converge(&cluster);

    let late = cluster.at(2, RENAME).exits(6).says("an old path remains in 2 documents");
    late.says("`000002`: `/note` has").says("`000003`: `/qty` has `8`, and `/stock` has `3`");
    let last = cluster.at(1, &format!("{RENAME} --existing replace")).ok().json();
    assert_eq!([&last["changed"], &last["remaining"]], [2, 0]);
    expected.extend(sold().map(|n| (key(n), json!({"stock": n - 3, "lines": [{"id": 1, "n": 4}], "remark": "old"}))));
    expected.get_mut("000001").unwrap()["lines"] = json!([{"id": 1, "n": 5}, {"id": 2, "n": 7}]);
    expected.get_mut("000002").unwrap()["remark"] = json!("late");
    expected.get_mut("000003").unwrap()["stock"] = json!(8);
    expected.insert("new".to_owned(), json!({"stock": 3}));
    assert_contents(&cluster, "shop", &expected);
    cluster.at(2, "increment shop 000001 1 --field /lines/~[id]2/n").ok();
}

#[test]
fn renames_at_two_nodes_during_sales_count_each_sale_once() {
    let cluster = &shop(2);
    load(cluster, "shop", &numbered(50, |_| json!({"qty": 100})));
    let rename = "update shop --rename /qty=/stock --existing add --yes";
    let sales =
        (0..50).map(|n| json!({"op": "increment", "keyspace": "shop", "key": key(n), "field": "/qty", "amount": -1}));
    let sales = &serde_json::to_vec(&sales.collect::<Vec<_>>()).unwrap();
    std::thread::scope(|scope| {
        for server_id in [1, 2] {
            scope.spawn(move || (0..5).for_each(|_| _ = cluster.at_with_input(server_id, "batch -", sales).ok()));
            scope.spawn(move || (0..3).for_each(|_| _ = cluster.at(server_id, rename).ok()));
        }
    });
    converge(cluster);
    cluster.at(2, rename).ok();
    assert_contents(cluster, "shop", &numbered(50, |_| json!({"stock": 90})));
}

#[test]
fn the_same_update_at_two_cut_off_sites_counts_once_and_keeps_an_edit() {
    let cluster = shop(2);
    load(&cluster, "shop", &numbered(2, |_| json!({"qty": 10, "note": "old", "price": "9,50"})));
    cluster.isolate(2);
    cluster.at(2, r#"patch shop 000001 {"note":"late"}"#).ok();
    for server_id in [1, 2] {
        cluster.at(server_id, "update shop --set /qty=50 --rename /note=/remark --convert /price=number --yes").ok();
        cluster.at(server_id, "increment shop 000000 -1 --field /qty").ok();
    }
    cluster.heal(2);
    converge(&cluster);
    assert_eq!(cluster.at(1, "get shop 000000").ok().json(), json!({"qty": 48, "remark": "old", "price": 9.5}));
    cluster.at(1, "update shop --unset /remark --yes").exits(6).says("`000001`: `/remark` has an open conflict");
    for line in ["update shop /remark!=x --set /seen=true --yes", "delete shop --where /price=9.5 --yes"] {
        cluster.at(1, line).exits(6).says("`000001`: `/remark` has an open conflict");
    }
    assert_eq!(cluster.at(1, "get shop 000001").ok().json().get("seen"), None);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_killed_rename_of_100_000_documents_loses_and_doubles_nothing() {
        kill_and_repeat(100_000);
    }

    #[test]
    #[ignore = "long"]
    fn a_killed_rename_loses_and_doubles_no_write_of_a_cut_off_site() {
        kill_and_repeat(4_000);
    }
}

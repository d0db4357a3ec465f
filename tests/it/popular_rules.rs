//! The merge rules that people try first, and values that need no rule.

use serde_json::{Value, json};

use crate::support::{Cluster, EQUAL_MAX};

const HEAD_OFFICE: &str = "
    local best = candidates[1]
    for _, one in ipairs(candidates) do
      if one.server_id == 2 then return one end
      if one.hlc > best.hlc then best = one end
    end
    return best";
/// It is deterministic, but not commutative.
const JOINED: &str = "
    local texts = {}
    for _, one in ipairs(candidates) do table.insert(texts, tostring(one.value)) end
    return table.concat(texts, '+')";
const CART: &str = "
    local counts, cart = {}, {}
    for _, one in ipairs(candidates) do
      for _, item in ipairs(one.value) do counts[item.id] = math.max(counts[item.id] or 0, item.n) end
    end
    for id, n in pairs(counts) do table.insert(cart, {id = id, n = n}) end
    return cart";

fn converge(cluster: &Cluster) {
    cluster.wait_until_equal(&cluster.server_ids(), EQUAL_MAX);
}

fn start(nodes: u32) -> Cluster {
    let cluster = Cluster::start(nodes);
    cluster.at(1, "keyspace create d --kind doc --write-concern all").ok();
    cluster
}

/// Writes concurrent values, in this order of time.
fn write_concurrently(cluster: &Cluster, key: &str, writes: &[(u32, Value)]) {
    for (server_id, value) in writes {
        cluster.at(*server_id, &format!("put {key} {value} --nothing-seen --write-concern all")).ok();
    }
}

/// Every node must return this document, and no open conflict.
#[track_caller]
fn expect(cluster: &Cluster, key: &str, document: &Value) {
    for server_id in cluster.server_ids() {
        assert_eq!(cluster.at(server_id, &format!("get {key}")).ok().keeps_silent().json(), *document);
    }
}

#[test]
fn rules_by_server_time_and_order_give_one_document_on_every_node_also_after_a_restart() {
    let mut cluster = start(3);
    let define =
        |name: &str, source: &str| cluster.at_with_input(1, &format!("merge define {name} -"), source.as_bytes());
    define("head-office", HEAD_OFFICE).ok().keeps_silent();
    define("joined", JOINED).ok().says("warning: merge rule `joined` fails the rule check: it is not commutative");
    // The built-in rules take no name from users.
    define("first", "return 'mine'").ok();
    let rules = "/first=prefer:first /sites=prefer:9,2,3 /unlisted=prefer:9 /office=head-office /own=first";
    cluster.at(1, &format!("merge set d {rules}")).ok().keeps_silent();
    cluster.at(1, "merge add d /joined=joined").ok().says("All nodes still return the same value");
    cluster.at(1, "merge check joined").exits(3).says("server 1 wrote 1 at time 1, server 2 wrote 2 at time 2");
    cluster.at(1, "merge add d /a=prefer:rome").exits(3).says("server ids as in `prefer:3,1`");
    assert_eq!(cluster.at(1, r#"merge try prefer:2,1 {"a":1} {"a":2} 3"#).ok().json(), json!({"a": 2}));
    cluster.at(1, "merge check prefer:3,1").ok();

    let all = |n: u32| json!({"first": n, "sites": n, "unlisted": n, "office": n, "joined": n, "own": n});
    write_concurrently(&cluster, "d k", &[3, 2, 1].map(|server_id| (server_id, all(server_id))));
    let mut merged = json!({"first": 3, "sites": 2, "unlisted": 1, "office": 2, "joined": "1+2+3", "own": "mine"});
    expect(&cluster, "d k", &merged);
    cluster.node(2).kill();
    cluster.node(2).serve();
    cluster.wait_until_linked(EQUAL_MAX);
    expect(&cluster, "d k", &merged);

    // Merging writes nothing, so the nodes do not react to each other.
    assert_eq!(cluster.at(1, "log find d --json").ok().json_lines().iter().filter(|one| one["key"] == "k").count(), 3);
    // A write that has seen the others is not in conflict with them.
    cluster.at(1, r#"patch d k {"first":0,"sites":0} --write-concern all"#).ok();
    merged["first"] = json!(0);
    merged["sites"] = json!(0);
    expect(&cluster, "d k", &merged);
}

#[test]
fn equal_resolutions_at_two_sites_and_deletes_at_both_leave_no_conflict() {
    let cluster = start(2);
    cluster.at_with_input(1, "merge define joined -", JOINED.as_bytes()).ok();
    cluster.at(1, "merge add d **=joined").ok();
    for key in ["d resolved", "d deleted"] {
        write_concurrently(&cluster, key, &[(1, json!({"n": 1})), (2, json!({"n": 2}))]);
    }
    cluster.cut(1, 2);
    for (server_id, number) in [(1, "3"), (2, "3.0")] {
        cluster.at(server_id, &format!(r#"patch d resolved {{"n":{number}}}"#)).ok();
        cluster.at(server_id, "delete d deleted").ok();
    }
    cluster.mend(1, 2);
    converge(&cluster);
    expect(&cluster, "d resolved", &json!({"n": 3.0}));
    cluster.at(2, "get d deleted").exits(1);
}

#[test]
fn numbers_that_differ_only_in_spelling_open_no_conflict() {
    let cluster = start(2);
    let integers = json!({"n": 20, "list": [1, {"a": 2}], "inner": {"n": 0}});
    let floats = json!({"n": 20.0, "list": [1.0, {"a": 2.0}], "inner": {"n": 0.0}});
    write_concurrently(&cluster, "d k", &[(1, integers), (2, floats.clone())]);
    write_concurrently(&cluster, "d root", &[(2, json!(20.0)), (1, json!(20))]);
    expect(&cluster, "d k", &floats);
    expect(&cluster, "d root", &json!(20));
    let listed = |options: &str| cluster.at(2, &format!("conflicts list --json{options}")).ok().json_lines().len();
    assert_eq!(listed(""), 0);
    assert_eq!(cluster.at(2, "keyspace stats d --json").ok().json()["conflicting_keys"], 0);
    cluster.at(1, "delete d k --write-concern all").ok();
    assert_eq!([listed(" --state settled"), listed(" --state benign")], [0, 3]);

    let large = [(1, json!({"n": 9_007_199_254_740_993_u64})), (2, json!({"n": 9_007_199_254_740_992.0}))];
    write_concurrently(&cluster, "d large", &large);
    cluster.at(1, "get d large").ok().says("concurrent values in /n");
    // The values of other kinds are bytes.
    cluster.at(1, "keyspace create m --kind mv --write-concern all").ok();
    write_concurrently(&cluster, "m k", &[(1, json!(20)), (2, json!(20.0))]);
    assert_eq!(listed(" --state open"), 2);
}

#[test]
fn the_check_samples_the_fields_of_its_rule_and_ends_for_large_values() {
    let cluster = start(1);
    let item = |cart: u32, id: u32| json!({"id": format!("item-{:03}", cart + id), "n": cart});
    for cart in 0..30 {
        let items: Vec<Value> = (0..20).map(|id| item(cart, id)).collect();
        cluster
            .at(1, &format!("put d {cart:02} {}", json!({"a": cart + 10, "cart": items, "z": 4242 + cart % 2})))
            .ok();
    }
    cluster.at_with_input(1, "merge define cart -", CART.as_bytes()).ok();
    cluster.at(1, "merge add d /cart=cart").ok().keeps_silent();
    let check = cluster.at(1, "merge check cart --keyspace d --json").ok().json();
    assert!(check["merged"].as_u64() > Some(500), "{check}");

    let rare =
        "if candidates[1].value == 4242 then return 1 elseif candidates[1].value == 4243 then return 2 end return 0";
    cluster.at_with_input(1, "merge define rare -", rare.as_bytes()).ok().keeps_silent();
    cluster.at(1, "merge add d /z=rare").ok().says("for 4242 and 4243 it returns 1");
    cluster.at(1, "merge check rare --keyspace d").exits(3).says("for 4242 and 4243 it returns 1");
}

//! Long keys, fields and members in a cluster.

use serde_json::{Value, json};

use super::WITHIN;
use crate::support::redis::open_gateway;
use crate::support::{Cluster, gateways, http};

/// Unlike `Redis::expect`, it does not print megabytes.
#[track_caller]
fn expect(cluster: &Cluster, server_id: u32, commands: &str, replies: &str) {
    let found = cluster.redis(server_id).run(commands);
    assert!(found == replies, "{:.200} returned {found:.200}", commands.replace("xx", ""));
}

#[test]
fn long_keys_and_members_reach_the_owner_and_survive_an_export_and_its_import() {
    let cluster = Cluster::start_with(2, &open_gateway());
    let key = "x".repeat(16 << 10);
    let [small, first, second] =
        [(5_000, 0), (1_000_000, 1), (1_000_000, 2)].map(|(len, id)| format!("{}{id}", "x".repeat(len)));
    expect(&cluster, 1, "SET created 1; WAIT 1 0", "OK; 1");
    cluster.at(1, "keyspace pin redis-0 2").ok();
    let writes = format!("ZADD {key} 1 {second} 1 {first} 1 {small}; HSET h {first} v; RPUSH l{} a", &key[1..]);
    expect(&cluster, 1, &writes, "3; 1; 1");
    cluster.wait_until_equal(&[1, 2], WITHIN);

    let file = cluster.at(1, "export redis-0").ok().stdout;
    cluster.polyarch_with_input(["import", "redis-1", "-"], &file).ok().says("imported 4 records");
    cluster.wait_until_equal(&[1, 2], WITHIN);
    for database in [0, 1] {
        let reads = format!("SELECT {database}; ZRANGE {key} 0 -1; HGETALL h; LLEN l{}", &key[1..]);
        expect(&cluster, 1, &reads, &format!("OK; [{small} {first} {second}]; [{first} v]; 1"));
    }
    cluster.at(1, &format!("delete redis-0 {key}")).ok();
    cluster.wait_until_equal(&[1, 2], WITHIN);
    expect(&cluster, 1, &format!("EXISTS {key}"), "0");
}

#[test]
fn a_conflict_in_a_long_field_is_resolved_and_restored() {
    let cluster = Cluster::start_with(2, &(open_gateway() + &gateways::settings("http", "anonymous_role = 'write'")));
    let field = "x".repeat(100_000);
    expect(&cluster, 1, "SET created 1; WAIT 1 0", "OK; 1");
    cluster.cut(1, 2);
    for id in [1, 2] {
        expect(&cluster, id, &format!("HSET h {field} {id}"), "1");
    }
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], WITHIN);

    let url = format!("http://{}/v1/conflicts", cluster.gateway(1, "http"));
    let listed: Value = serde_json::from_slice(&http::get(&format!("{url}?keyspace=redis-0&key=h")).bytes()).unwrap();
    let [conflict] = &listed["items"].as_array().unwrap()[..] else { panic!("one field has a conflict") };
    let gtid = |id: u32| {
        let mut values = conflict["values"].as_array().unwrap().iter();
        values.find(|value| value["server_id"] == id).unwrap()["gtid"].as_str().unwrap()
    };
    cluster.at(1, &format!("conflicts resolve --replace redis-0/h --sibling {}", gtid(1))).ok();
    expect(&cluster, 1, "HGETALL h", &format!("[{field} 1]"));
    let restore = format!("{url}/{}/restore", conflict["id"].as_str().unwrap());
    let body = json!({ "gtid": gtid(2) }).to_string();
    http::request("POST", &restore, &["Content-Type: application/json"], body.as_bytes());
    expect(&cluster, 1, "HGETALL h", &format!("[{field} 2]"));
}

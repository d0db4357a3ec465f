//! Restoring and resolving the elements of keys that are gone or have another type, through the CLI and over HTTP.

use serde_json::{Value, json};

use super::WITHIN;
use crate::support::http;
use crate::support::redis::open_gateway;
use crate::support::{Cluster, gateways};

const KEYS: [&str; 4] = ["h", "z", "l", "s"];

fn cluster(nodes: u32) -> Cluster {
    Cluster::start_with(nodes, &(open_gateway() + &gateways::settings("http", "anonymous_role = 'write'")))
}

/// Each of [`KEYS`] has a conflict in one element. Node 1 wrote the value with a 1. The names are valid in several types.
fn with_conflicts() -> Cluster {
    let cluster = cluster(2);
    cluster.redis(1).expect("RPUSH l x; WAIT 1 0", "1; 1");
    cluster.cut(1, 2);
    for id in [1, 2] {
        cluster.redis(id).run(&format!("HSET h 5-0 {id}; ZADD z {id} 5-0; LSET l 0 {id}; XADD s 5-0 f {id}"));
    }
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], WITHIN);
    cluster
}

fn http(cluster: &Cluster, path: &str, body: Option<Value>) -> Value {
    let url = format!("http://{}/v1/conflicts{path}", cluster.gateway(1, "http"));
    let response = match body {
        Some(body) => http::request("POST", &url, &["Content-Type: application/json"], body.to_string().as_bytes()),
        None => http::get(&url),
    };
    serde_json::from_slice(&response.bytes()).unwrap()
}

/// The id of a key's conflicts, and the write of node 1 in an element.
fn conflict(cluster: &Cluster, key: &str) -> (String, String) {
    let listed = http(cluster, &format!("?keyspace=redis-0&key={key}"), None);
    let mut items = listed["items"].as_array().unwrap().iter();
    let item = items.find(|item| item["field"].as_str().unwrap().starts_with('/')).unwrap();
    let value = item["values"].as_array().unwrap().iter().find(|value| value["server_id"] == 1).unwrap();
    (item["id"].as_str().unwrap().to_owned(), value["gtid"].as_str().unwrap().to_owned())
}

/// Expects that the CLI and the HTTP API both reject `verb` with node 1's value.
#[track_caller]
fn assert_rejected(cluster: &Cluster, verb: &str, key: &str, cause: &str) {
    let (id, gtid) = conflict(cluster, key);
    let option = if verb == "resolve" { " --replace" } else { "" };
    cluster.at(1, &format!("conflicts {verb} redis-0/{key} --sibling {gtid}{option}")).exits(3).says(cause);
    let body = match verb {
        "restore" => json!({ "gtid": gtid }),
        _ => json!({ "sibling": gtid, "context": http(cluster, &format!("/{id}"), None)["context"] }),
    };
    let problem = http(cluster, &format!("/{id}/{verb}"), Some(body));
    assert!(problem["detail"].as_str().is_some_and(|detail| detail.contains(cause)), "{problem}");
}

#[test]
fn a_restored_element_keeps_its_type() {
    let cluster = with_conflicts();
    let mut redis = cluster.redis(1);
    for is_http in [false, true] {
        redis.run("ZADD z 7 old; EXPIRE z 9000; DEL h z l s");
        for key in ["h", "z"] {
            let (id, gtid) = conflict(&cluster, key);
            if is_http {
                http(&cluster, &format!("/{id}/restore"), Some(json!({ "gtid": gtid })));
            } else {
                cluster.at(1, &format!("conflicts restore redis-0/{key} --sibling {gtid}")).ok();
            }
        }
        redis.expect("TYPE z; ZRANGE z 0 -1 WITHSCORES; TTL z; HGETALL h", "zset; [5-0 1]; -1; [5-0 1]");
    }
    assert_rejected(&cluster, "restore", "l", "no longer in its list");
    assert_rejected(&cluster, "restore", "s", "no longer in its stream");
    redis.expect("EXISTS l s", "0");

    redis.run("DEL h z; ZADD h 9 5-0; HSET z 5-0 9; ZADD l 9 m; ZADD s 9 5-0");
    for key in KEYS {
        assert_rejected(&cluster, "restore", key, "wrong kind of value");
    }
}

#[test]
fn a_resolution_of_a_hidden_element_does_not_write_to_the_visible_type() {
    let cluster = cluster(3);
    cluster.isolate(1);
    cluster.cut(2, 3);
    cluster.redis(1).run("ZADD z 1 m; HSET h m 1");
    cluster.redis(2).run("ZADD z 2 m; HSET h m 2");
    cluster.redis(3).run("HSET z m 3; ZADD h 3 m");
    cluster.heal(1);
    cluster.mend(2, 3);
    cluster.wait_until_equal(&[1, 2, 3], WITHIN);
    for key in ["z", "h"] {
        assert_rejected(&cluster, "resolve", key, "wrong kind of value");
    }
    cluster.redis(1).expect("HGET z m; ZSCORE h m", "3; 3");
}

//! Redis and HTTP, and their logins.

use std::time::UNIX_EPOCH;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde_json::json;

use crate::shared::{JWT_SECRET, cluster, cluster_with};
use crate::support::{Cluster, EQUAL_MAX, eventually, http};

#[test]
fn each_redis_type_reaches_another_node() {
    let cluster = cluster();
    let writes = "SET text a; HSET hash f b; SADD set c; RPUSH list d; ZADD zset 1 e; XADD stream 1-1 f v";
    cluster.redis(1).expect(writes, "OK; 1; 1; 1; 1; 1-1");
    let mut other = cluster.redis(2);
    eventually("the last write", EQUAL_MAX, || (other.run("XLEN stream") == "1").then_some(()));
    other.expect("GET text; HGET hash f; SMEMBERS set; BLPOP list 1; ZRANGE zset 0 -1", "a; b; [c]; [list d]; [e]");
}

#[test]
fn a_redis_transaction_runs_a_script() {
    let cluster = cluster();
    let commands = "SELECT 1; MULTI; INCR n; EVAL return(redis.call('INCR',KEYS[1])) 1 n; EXEC";
    cluster.redis(1).expect(commands, "OK; OK; QUEUED; QUEUED; [1 2]");
}

#[test]
fn a_subscriber_receives_a_message_and_a_keyspace_notification() {
    let cluster = cluster();
    let mut subscriber = cluster.redis(1);
    subscriber.expect("CONFIG SET notify-keyspace-events KA", "OK");
    subscriber.expect("SUBSCRIBE news", "[subscribe news 1]");
    subscriber.expect("SUBSCRIBE __keyspace@2__:door", "[subscribe __keyspace@2__:door 2]");
    cluster.redis(1).expect("PUBLISH news hello; SELECT 2; SET door open", "1; OK; OK");
    assert_eq!(subscriber.receive(), "[message news hello]");
    assert_eq!(subscriber.receive(), "[message __keyspace@2__:door set]");
}

#[test]
fn only_one_node_grants_a_lock_in_a_certified_database() {
    let cluster = cluster();
    cluster.at(1, "keyspace certify redis-15 --timeout 60s").ok();
    cluster.redis(2).expect("SELECT 15; SET lock a NX", "OK; OK");
    cluster.redis(3).expect("SELECT 15; SET lock b NX", "OK; nil");
}

#[test]
fn sentinel_names_the_node_as_the_master() {
    let cluster = cluster();
    let master = format!("[127.0.0.1 {}]", cluster.gateway(1, "redis").port());
    cluster.redis(1).expect("SENTINEL get-master-addr-by-name polyarch", &master);
}

#[test]
fn a_user_writes_over_http_only_within_its_grant() {
    let cluster = cluster_with("files", "lww");
    cluster.at(1, "user add ada --write files:ada/").ok();
    let token = cluster.at(1, "user token ada").ok().text();
    writes_only_for_ada(&cluster, "files", token.trim());
}

#[test]
fn the_holder_of_a_jwt_writes_only_its_own_keys() {
    let cluster = cluster_with("boards", "lww");
    let expiry = UNIX_EPOCH.elapsed().unwrap().as_secs() + 3_600;
    let parts = [json!({"alg": "HS256"}), json!({"iss": "login", "aud": "app", "sub": "ada", "exp": expiry})];
    let message = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, JWT_SECRET.as_bytes()), message.as_bytes());
    writes_only_for_ada(&cluster, "boards", &format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature)));
}

#[test]
fn the_console_is_served_and_its_data_needs_a_login() {
    let cluster = cluster();
    let address = cluster.gateway(1, "http");
    assert!(http::get(&format!("http://{address}/")).text().contains("<title>Polyarch"));
    assert_eq!(http::get(&format!("http://{address}/v1/keyspaces")).status, 401);
}

fn writes_only_for_ada(cluster: &Cluster, keyspace: &str, token: &str) {
    let put = |key: &str| {
        let url = format!("http://{}/v1/keyspaces/{keyspace}/keys/{key}", cluster.gateway(1, "http"));
        http::request("PUT", &url, &[&format!("Authorization: Bearer {token}")], b"hello").status
    };
    assert_eq!(put("ada%2F1"), 200);
    assert_eq!(put("bob%2F1"), 403);
    cluster.prints(1, &format!("get {keyspace} ada/1"), "hello");
}

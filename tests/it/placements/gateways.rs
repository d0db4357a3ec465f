//! Placements behind the Redis, HTTP and metrics ports.

use polyarch_client::MemberChange;
use serde_json::json;

use crate::http::api::Api;
use crate::support::placements::HELD_WITHIN;
use crate::support::{Cluster, EQUAL_MAX, eventually, gateways};

const PASSWORD: &str = "a-long-enough-password";

/// Nodes 1 and 2 hold `eu`, and node 3 does not. Returns the token of `eu`'s user `app`.
fn start(gateway: &str) -> (Cluster, String) {
    let cluster = Cluster::start_holding(&["eu", "eu", ""], &gateways::settings(gateway, "anonymous_role = 'write'"));
    cluster.create_placement("eu", &[1, 2]);
    cluster.at(1, "keyspace create k --kind mv").ok();
    cluster.at(1, "user add app --write * --placement eu").ok();
    cluster.at_with_input(1, "user password app --placement eu", PASSWORD.as_bytes()).ok();
    let token = cluster.at(1, "user token app --placement eu").ok().text().trim().to_owned();
    cluster.wait_until_equal_in("eu", &[1, 2]);
    (cluster, token)
}

#[test]
fn a_redis_login_selects_the_placement_and_never_falls_back_to_the_root() {
    let (cluster, token) = start("redis");
    let root = cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);
    cluster.redis(1).expect(&format!("AUTH {token}; SET key eu; WAIT 1 0"), "OK; OK; 1");
    cluster.redis(2).expect(&format!("AUTH app@eu {PASSWORD}; GET key; RESET; GET key"), "OK; eu; RESET; nil");
    for login in [token.clone(), format!("app@eu {PASSWORD}")] {
        let replies = cluster.redis(3).run(&format!("AUTH {login}; SET key misplaced"));
        assert!(!replies.starts_with("OK") && replies.ends_with("NOAUTH Authentication required."), "{replies}");
    }
    cluster.redis(1).rejects(&format!("HELLO 9 AUTH app@eu {PASSWORD}; SET key misplaced"), "NOAUTH");
    cluster.redis(1).rejects(&format!("AUTH app {PASSWORD}"), "WRONGPASS");
    assert_eq!(cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX)[0]["applied"], root[0]["applied"]);
}

#[test]
fn a_cursor_is_valid_only_in_its_placement() {
    let (cluster, token) = start("redis");
    let logins = [format!("AUTH {token}"), "RESET".to_owned()];
    let scan = |login: &str, command: &str| {
        let mut redis = cluster.redis(1);
        redis.run(login);
        redis.expect("MSET a 1 b 2", "OK");
        redis.run(command)
    };
    for issuer in &logins {
        let page = scan(issuer, "SCAN 0 COUNT 1");
        let cursor = page[1..].strip_suffix(" [a]]").expect(&page);
        for login in &logins {
            let reply = scan(login, &format!("SCAN {cursor}"));
            assert!(reply.starts_with(if login == issuer { "[0 [b]]" } else { "ERR invalid cursor" }), "{reply}");
        }
    }
}

#[test]
fn messages_stay_within_their_placement() {
    let (cluster, token) = start("redis");
    let (mut in_eu, mut in_root) = (cluster.redis(2), cluster.redis(2));
    in_eu.expect(&format!("AUTH {token}; SUBSCRIBE news"), "OK; [subscribe news 1]");
    in_root.expect("SUBSCRIBE news", "[subscribe news 1]");
    let (mut to_eu, mut to_root) = (cluster.redis(1), cluster.redis(1));
    to_eu.expect(&format!("AUTH {token}"), "OK");
    for publisher in [&mut to_eu, &mut to_root] {
        eventually("the subscription", HELD_WITHIN, || {
            (publisher.run("PUBSUB NUMSUB news") == "[news 1]").then_some(())
        });
    }
    to_eu.run("PUBLISH news of-eu");
    assert_eq!(in_eu.receive(), "[message news of-eu]");
    to_root.run("PUBLISH news of-root");
    assert_eq!(in_root.receive(), "[message news of-root]");
    to_eu.run("PUBLISH news again");
    assert_eq!(in_eu.receive(), "[message news again]");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_clients_are_disconnected_when_their_placement_closes() {
    let (cluster, token) = start("redis");
    let (mut blocked, mut subscriber) = (cluster.redis(2), cluster.redis(2));
    subscriber.expect(&format!("AUTH {token}; SUBSCRIBE news"), "OK; [subscribe news 1]");
    blocked.expect(&format!("AUTH {token}"), "OK");
    blocked.send("BLPOP list 0");
    // Unlike the command, this removes the member only from the root.
    cluster.client_of(1).change_member(2, MemberChange::Remove { force: true }).await.unwrap();
    for client in [&mut blocked, &mut subscriber] {
        let error =
            (0..2).find_map(|_| client.0.recv_response().err()).expect("at most an error reply precedes the end");
        assert!(!error.is_timeout(), "{error}");
    }
}

#[test]
fn a_placement_has_its_own_certified_databases() {
    let (cluster, token) = start("redis");
    cluster.at(1, "certify voters 1,2 --placement eu").ok();
    cluster.at(1, "keyspace certify redis-0 --placement eu").ok();
    cluster.wait_until_equal_in("eu", &[1, 2]);
    cluster.redis(1).expect(&format!("AUTH {token}; SET lock one NX"), "OK; OK");
    cluster.redis(2).expect(&format!("AUTH {token}; SET lock two NX; GET lock"), "OK; nil; one");
    cluster.redis(2).expect("SET lock root NX", "OK");
}

#[test]
fn an_http_request_reaches_the_placement_of_its_token_or_header() {
    let (cluster, token) = start("http");
    cluster.at(1, "user add other --write *").ok();
    let of_root = cluster.at(1, "user token other").ok().text().trim().to_owned();
    let root = cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);
    let api = |id| Api::new(format!("http://{}/v1", cluster.gateway(id, "http")));
    let key = "/keyspaces/k/keys/key";
    api(1).bearer(&token).put(key, "eu").ok();
    assert_eq!(api(1).bearer(&token).with("Polyarch-Placement", "eu").values(key), ["eu"]);
    assert_eq!(api(1).bearer(&token).get("/me").ok()["placement"], "eu");
    assert_eq!(api(1).get("/me").ok()["placements"], json!(["eu"]));
    api(1).get(key).is(404);

    api(1).with("Polyarch-Placement", "eu").put(key, "anonymous").is(401);
    api(1).bearer(&of_root).with("Polyarch-Placement", "eu").put(key, "other").fails(403, "other-placement");
    api(1).post("/login", json!({"name": "app@eu", "password": PASSWORD})).is(400);
    api(3).bearer(&token).put(key, "misplaced").is(401);
    api(3).bearer(&token).with("Polyarch-Placement", "eu").put(key, "misplaced").fails(421, "not-held");
    assert_eq!(cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX)[0]["applied"], root[0]["applied"]);
}

#[test]
fn only_the_admin_role_of_a_certificate_applies_in_a_placement() {
    let cluster = Cluster::start_holding(&["", "eu"], "");
    cluster.create_placement("eu", &[2]);
    // The client passes node 1, which does not hold the placement.
    cluster.polyarch(["put", "k", "key", "value", "--placement", "eu"]).ok();
    let profile = cluster.directory().join("client-app.toml").display().to_string();
    cluster.polyarch(["get", "k", "key", "--placement", "eu", "--profile", &profile]).exits(3);
}

#[test]
fn metrics_of_a_placement_have_its_label() {
    let mut cluster = Cluster::prepare(1);
    let address = cluster.unused_address();
    cluster.permit(1, "eu");
    cluster.begin(&format!("[metrics]\nlisten = '{address}'"));
    cluster.create_placement("eu", &[1]);
    let metrics = eventually("the placement's metrics", HELD_WITHIN, || {
        let metrics = Api::new(format!("http://{address}")).get("/metrics").text();
        metrics.contains("\npolyarch_takes_writes{placement=\"eu\"} 1\n").then_some(metrics)
    });
    assert!(metrics.contains("\npolyarch_takes_writes 1\n"), "{metrics}");
    assert_eq!(metrics.matches("# TYPE polyarch_takes_writes ").count(), 1);
    assert_eq!(metrics.matches("\npolyarch_build_info{").count(), 1);
}

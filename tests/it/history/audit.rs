//! The audit trail.

use std::fs;

use serde_json::Value;

use super::columns;
use crate::support::placements::contains;
use crate::support::redis::open_gateway;
use crate::support::{Cluster, EQUAL_MAX, gateways, http};

const PASSWORD: &str = "correct-horse-battery";
const FLUSH: &str = "return(redis.call('flush'..'db'))";

fn trail(cluster: &Cluster, server_id: u32, arguments: &str) -> Vec<Value> {
    cluster.at(server_id, &format!("audit --json {arguments}")).ok().json_lines()
}

#[test]
fn every_entry_point_is_recorded_without_secrets_and_the_trail_outlasts_a_crash() {
    const GUESSES: usize = 500;
    let mut cluster = Cluster::start_holding(&["eu"], &format!("{}{}", open_gateway(), gateways::settings("http", "")));
    cluster.at(1, "keyspace create orders --kind doc").ok();
    cluster.at(1, "user add ops --role admin").ok();
    cluster.at_with_input(1, "user password ops", PASSWORD.as_bytes()).ok();
    let token = cluster.at(1, "user token ops").ok().text().trim().to_owned();
    cluster.at(1, &format!("user token ops --revoke {token}")).says("no token with the id");
    let url = format!("http://{}/v1/keyspaces/orders", cluster.gateway(1, "http"));
    assert_eq!(http::request("DELETE", &url, &[&format!("Authorization: Bearer {token}")], b"").status, 200);
    cluster.create_placement("eu", &[1]);

    let mut redis = cluster.redis(1);
    redis.expect("SET a 1; FLUSHALL; SET a 2; MULTI; FLUSHDB; EXEC", "OK; OK; OK; OK; QUEUED; [OK]");
    redis.expect(&format!("AUTH ops {PASSWORD}; SELECT 3; SET a 3; EVAL {FLUSH} 0"), "OK; OK; OK; OK");
    redis.expect("EVAL return(redis.call('set','flushdb',1)) 0", "OK");
    redis.rejects("AUTH ops wrong-password", "WRONGPASS");
    // Each has the form of a token, so no limit on attempts applies.
    let guess = format!("AUTH {PASSWORD} {}{}", &token[..token.len() - 64], "0".repeat(64));
    redis.rejects(&vec![guess; GUESSES].join("; "), "WRONGPASS");
    let logins = trail(&cluster, 1, "--action login");
    assert_eq!(columns(&logins[..2], &["user", "address", "via"]), ["ops 127.0.0.1 redis", "null 127.0.0.1 redis"]);
    assert_eq!(logins[1..].iter().map(|entry| entry["count"].as_u64().unwrap()).sum::<u64>(), GUESSES as u64);
    assert!(logins.len() < 20, "{logins:?}");
    let admitted = columns(&trail(&cluster, 1, "--action admin-login"), &["user", "via", "outcome"]);
    assert_eq!(admitted, ["admin quic ok", "ops http ok", "ops redis ok"]);

    cluster.node(1).kill();
    cluster.node(1).serve();
    let fields = ["user", "via", "address", "action", "detail", "outcome"];
    assert_eq!(
        columns(&trail(&cluster, 1, "--action keyspace"), &fields),
        [
            r#"admin quic 127.0.0.1 keyspace-create "orders" kind doc ok"#,
            r#"ops http 127.0.0.1 keyspace-drop "orders" ok"#
        ]
    );
    let flushes = trail(&cluster, 1, "--action flush");
    assert_eq!(
        columns(&flushes, &fields),
        [
            "anonymous redis 127.0.0.1 flush all databases ok",
            "anonymous redis 127.0.0.1 flush redis-0 in a transaction ok",
            "ops redis 127.0.0.1 flush redis-3 in a script ok"
        ]
    );
    let deletes = cluster.at(1, "log find --prefix a --min-deletes 1 --json").ok().json_lines();
    assert_eq!(columns(&flushes, &["gtid"]), columns(&deletes[1..], &["gtid"]), "the first is the drop");
    let users = columns(&trail(&cluster, 1, "--action user"), &["action"]);
    assert_eq!(users, ["user-add", "user-password-set", "user-token-create", "user-token-revoke"]);
    cluster.wait_until_equal_in("eu", &[1]);
    let in_placement = trail(&cluster, 1, "--action keyspace --placement eu");
    assert_eq!(columns(&in_placement, &["detail"]), [r#""k" kind mv"#]);

    let log = fs::read_to_string(cluster.node(1).log()).unwrap();
    for secret in [PASSWORD, &token, "wrong-password"] {
        assert!(!contains(&cluster.node(1).data_dir(), secret) && !log.contains(secret), "{secret}");
    }
}

#[test]
fn a_certified_flush_is_audited_where_it_arrived_and_found_with_its_leader() {
    let cluster = Cluster::start_with(2, &open_gateway());
    cluster.decided(1, "certify voters 1").ok();
    cluster.decided(1, "keyspace certify redis-0").ok();
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    cluster.redis(2).expect(&format!("SET a 1; FLUSHDB; SET a 2; EVAL {FLUSH} 0"), "OK; OK; OK; OK");
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);

    let flushes = cluster.polyarch(["audit", "--action", "flush", "--json"]).ok().json_lines();
    assert_eq!(columns(&flushes, &["server_id", "detail"]), ["2 redis-0", "2 redis-0 in a script"]);
    let mut found = cluster.at(2, "log find redis-0 --min-deletes 1 --json").ok().json_lines();
    found.retain(|write| write["op"] == "write");
    assert_eq!(columns(&found, &["server_id", "key"]), ["1 a", "1 a"]);
    assert_eq!(columns(&found, &["gtid"]), columns(&flushes, &["gtid"]));

    cluster.redis(2).expect("SELECT 1; SET a 1; FLUSHALL", "OK; OK; OK");
    let outcomes = columns(&trail(&cluster, 2, "--action flush"), &["outcome"]);
    assert_eq!(outcomes, ["ok"; 2 + 16], "one for each database, and no rejection");
}

#[test]
fn backups_and_restores_are_recorded_and_an_unknown_action_is_rejected() {
    let mut cluster = Cluster::start(1);
    let directory = cluster.directory().display().to_string();
    cluster.at(1, &format!("backup {directory}/monday")).ok();
    cluster.at(1, &format!("backup {directory}/tuesday --since {directory}/monday")).ok();
    cluster.at(1, &format!("backup {directory}/forbidden --profile {directory}/client-app.toml")).exits(3);
    let backups = columns(&trail(&cluster, 1, "--action backup"), &["user", "detail", "outcome"]);
    assert_eq!(backups, ["admin full ok", "admin incremental ok", "app full forbidden"]);
    assert!(trail(&cluster, 1, "--action restore").is_empty());
    cluster.at(1, "audit --action flushall").exits(2).says("no action begins with").says("flush, ");

    cluster.stop();
    fs::remove_dir_all(cluster.node(1).data_dir()).unwrap();
    cluster
        .polyarch(format!("restore {directory}/monday {directory}/tuesday --config {directory}/node-1.toml").split(' '))
        .ok();
    cluster.node(1).serve();
    let restores = columns(&trail(&cluster, 1, "--action restore"), &["via", "detail"]);
    assert!(matches!(&restores[..], [only] if only.starts_with("local backup of server 1")), "{restores:?}");
}

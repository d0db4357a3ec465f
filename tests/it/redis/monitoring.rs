//! `INFO`, `CLIENT LIST`, `SLOWLOG`, `MEMORY USAGE`, and the metrics of both gateways.

use super::access::add_user;
use super::{WITHIN, each};
use crate::support::http;
use crate::support::redis::{Redis, open_gateway};
use crate::support::{Cluster, eventually, gateways};

#[track_caller]
fn await_info(redis: &mut Redis, fields: &[&str]) {
    for field in fields {
        eventually(field, WITHIN, || redis.run("INFO all").contains(&format!(r"\n{field}")).then_some(()));
    }
}

#[test]
fn info_and_the_metrics_count_what_clients_do() {
    let mut cluster = Cluster::prepare(1);
    let address = cluster.unused_address();
    cluster.begin(&format!("{}{}[metrics]\nlisten = '{address}'\n", open_gateway(), gateways::settings("http", "")));
    let mut redis = cluster.redis(1);
    redis.run("SET a 1 EX 9000; SET b 2; HSET h f v; GET a; MGET a b c; GET h; INVENTED; AUTH nobody password");
    await_info(&mut redis, &["db0:keys=3,expires=1,", r"keyspace_hits:3\r", r"keyspace_misses:1\r"]);
    await_info(&mut redis, &["cmdstat_get:calls=2,", r"errorstat_WRONGTYPE:count=1\r", "maxmemory_policy:noeviction"]);
    let info = redis.run("INFO");
    assert!(!["used_memory:0", "put_bytes:0", "cmdstat"].iter().any(|text| info.contains(text)), "{info}");
    let field =
        |name: &str| info.split(r"\r\n").find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).expect(name);
    let sizes = ["used_memory", "used_memory_peak", "total_system_memory"].map(field);
    assert!(sizes.map(|bytes| bytes.parse::<u64>().unwrap()).is_sorted(), "{sizes:?}");
    assert!(field("used_memory_peak_human").ends_with(['M', 'G']), "{info}");
    assert_eq!(field("mem_fragmentation_ratio"), "1.00");

    let url = format!("http://{}/v1/me", cluster.gateway(1, "http"));
    http::request("GET", &url, &["Authorization: Bearer wrong"], b"").bytes();
    http::request("INVENTED", &url, &[], b"").bytes();
    for sample in [
        r#"open_connections{gateway="redis"} 1"#,
        r#"connections_total{gateway="http"} 2"#,
        r#"open_connections{gateway="http"} 0"#,
        r#"failed_logins_total{gateway="redis"} 1"#,
        r#"failed_logins_total{gateway="http"} 1"#,
        r#"commands_total{gateway="redis",command="set"} 2"#,
        r#"commands_total{gateway="http",command="other"} 1"#,
        r#"errors_total{gateway="redis",code="WRONGPASS"} 1"#,
        r#"errors_total{gateway="http",code="401"} 1"#,
        r#"command_duration_seconds_count{gateway="http"} 2"#,
    ] {
        eventually(sample, WITHIN, || {
            let metrics = http::get(&format!("http://{address}/metrics")).text();
            assert!(!metrics.to_lowercase().contains("invented"));
            metrics.contains(&format!("polyarch_gateway_{sample}\n")).then_some(())
        });
    }

    redis.run(&format!("HSET large {}", each(0..200, " ", |field| format!("{field} {field:01000}"))));
    assert!((200_000..230_000).contains(&redis.run("MEMORY USAGE large").parse::<u32>().unwrap()));
    redis.expect("MEMORY USAGE absent; MEMORY USAGE a SAMPLES -1", "nil; ERR syntax error");
}

#[test]
fn only_operators_see_the_connections_and_slow_commands_of_other_users() {
    let cluster = Cluster::start_with(2, &gateways::settings("redis", ""));
    let users = [("shop", "--write redis-0"), ("tenant", "--read redis-0:t"), ("operator", "--role operate")];
    let logins =
        users.map(|(name, options)| format!("{}; CLIENT SETNAME of-{name}", add_user(&cluster, name, options)));
    let connect = |server_id, login: &String| {
        let mut redis = cluster.redis(server_id);
        eventually("the login", WITHIN, || (redis.run(login) == "OK; OK").then_some(()));
        redis
    };
    let [mut shop, mut tenant, mut operator] = logins.each_ref().map(|login| connect(1, login));
    let mut remote = connect(2, &logins[0]);
    shop.expect("SET k v", "OK");
    await_info(&mut shop, &["db0:keys=1,", "connected_slaves:1"]);
    let info = tenant.run("INFO all");
    assert!(!info.contains("db0") && !info.contains("cmdstat"), "{info}");

    // A token of a write that cannot arrive makes a command slow.
    cluster.cut(1, 2);
    let token = eventually("a write that does not arrive", WITHIN, || {
        remote.expect("SET k w", "OK");
        let token = remote.run("POLYARCH.TOKEN");
        (shop.run(&format!("POLYARCH.AFTER {token} 200")) != "OK").then_some(token)
    });
    tenant.expect("SLOWLOG RESET", "OK");
    for (redis, is_visible) in [(&mut shop, true), (&mut tenant, false), (&mut operator, true)] {
        let log = redis.run("SLOWLOG GET -1");
        assert_eq!(log.contains("[polyarch.after ... (2 more arguments)]"), is_visible, "{log}");
        assert!(!log.contains(&token), "{log}");
        assert_eq!(redis.run("CLIENT LIST").contains("name=of-shop"), is_visible);
    }
    assert!(shop.run("LATENCY LATEST").starts_with("[[command "));
    operator.expect("SLOWLOG RESET", "OK");
    assert!(!shop.run("SLOWLOG GET -1").contains("polyarch.after"));

    let id = shop.run("CLIENT ID");
    shop.expect("SET k x", "OK");
    shop.0.send_packed_command(b"WAIT 1 0\r\n").unwrap();
    await_info(&mut operator, &["blocked_clients:1"]);
    let line = operator.run(&format!("CLIENT LIST ID {id}"));
    assert!(line.contains("flags=b") && line.contains("cmd=wait user=shop") && !line.contains("tenant"), "{line}");
    drop(tenant);
    eventually("the connection to end", WITHIN, || (!operator.run("CLIENT LIST").contains("tenant")).then_some(()));
}

#[test]
fn a_new_user_inherits_nothing_from_a_removed_one_of_its_name() {
    let cluster = Cluster::start_with(2, &gateways::settings("redis", "anonymous_role = 'write'"));
    let mut old = cluster.redis(1);
    old.expect(&format!("{}; CLIENT SETNAME of-old", add_user(&cluster, "shop", "--write redis-0")), "OK; OK");
    let sha = old.run("SCRIPT LOAD return(1)");
    // A token of a write that cannot arrive makes a command slow.
    let mut remote = cluster.redis(2);
    eventually("the gateway of node 2", WITHIN, || (remote.run("SET k v") == "OK").then_some(()));
    cluster.cut(1, 2);
    eventually("a write that does not arrive", WITHIN, || {
        remote.expect("SET k w", "OK");
        (old.run(&format!("POLYARCH.AFTER {} 200", remote.run("POLYARCH.TOKEN"))) != "OK").then_some(())
    });
    let traces = |redis: &mut Redis| {
        [
            redis.run(&format!("SCRIPT EXISTS {sha}")) == "[1]",
            redis.run("SLOWLOG GET -1").contains("of-old"),
            redis.run("CLIENT LIST").contains("of-old"),
        ]
    };
    assert_eq!(traces(&mut old), [true; 3]);

    cluster.mend(1, 2);
    cluster.wait_for_links(WITHIN);
    cluster.at(1, "user remove shop").ok();
    let mut new = cluster.redis(1);
    new.expect(&add_user(&cluster, "shop", "--write redis-0"), "OK");
    assert_eq!(traces(&mut new), [false; 3]);
    new.expect(&format!("EVAL return(1) 0; EVALSHA {sha} 0"), "1; 1");
}

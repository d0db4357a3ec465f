//! A shop that restarts while it is cut off.

use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use polyarch_transport::certs::{CertificateOptions, create_ca, issue};
use serde_json::Value;

use crate::disk_full::namespace::run_in_own_network;
use crate::support::clock::Clock;
use crate::support::redis::open_gateway;
use crate::support::writers::size;
use crate::support::{Cluster, EQUAL_MAX, eventually, finish, gateways, http};

const DAY: Duration = Duration::from_secs(86_400);
const SHOP: u32 = 2;

fn issue_at(cluster: &Cluster, holder: &str, now: SystemTime) {
    let options = CertificateOptions { now, validity_days: Some(90), overwrite: true };
    issue(cluster.directory(), &format!("polyarch://dev/{holder}").parse().unwrap(), &options).unwrap();
}

/// Headquarters and a shop, both stopped.
fn chain() -> Cluster {
    let mut cluster = Cluster::prepare(2);
    let options = CertificateOptions { now: SystemTime::now() - 200 * DAY, validity_days: None, overwrite: true };
    create_ca(cluster.directory(), &"dev".parse().unwrap(), &options).unwrap();
    ["client/admin", "node/1", "node/2"].iter().for_each(|holder| issue_at(&cluster, holder, SystemTime::now()));
    cluster.begin(&(open_gateway() + &gateways::settings("http", "anonymous_role = 'write'")));
    cluster.at(SHOP, "keyspace create orders --kind doc --write-concern all").ok();
    cluster.stop();
    cluster
}

/// Sells over both gateways, with lifetimes of an hour. Returns the ids.
fn sell(cluster: &Cluster) -> Vec<String> {
    let orders = format!("http://{}/v1/keyspaces/orders", cluster.gateway(SHOP, "http"));
    let mut redis = cluster.redis(SHOP);
    let sale = |_| {
        let json = ["Content-Type: application/json"];
        let ids = http::request("POST", &format!("{orders}/ids"), &json, br#"{"allow_random": true}"#).text();
        let id = serde_json::from_str::<Value>(&ids).unwrap()["ids"][0].as_str().expect(&ids).to_owned();
        let put = http::request("PUT", &format!("{orders}/keys/{id}?ttl=3600"), &json, br#"{"item": "tea"}"#);
        assert!(put.status < 300, "{}", put.text());
        let commands = format!("SET {id} paid EX 3600; HINCRBY cart:{id} tea 1; EXPIRE cart:{id} 3600; GET {id}");
        redis.expect(&commands, "OK; 1; 1; paid");
        id
    };
    (0..size("POLYARCH_SALES", 10)).map(sale).collect()
}

fn await_log(cluster: &mut Cluster, words: &str) {
    let log = cluster.node(SHOP).log();
    eventually(words, EQUAL_MAX, || std::fs::read_to_string(&log).unwrap().contains(words).then_some(()));
}

fn assert_headquarters_has(cluster: &Cluster, ids: &[String]) {
    cluster.wait_until_linked(EQUAL_MAX);
    assert_eq!(cluster.at(1, "export orders").ok().json_lines().len(), ids.len());
    let ttl_ms = cluster.at(1, &format!("ttl orders {} --json", ids[0])).ok().json()["ttl_ms"].as_u64().unwrap();
    assert!((3_000_000..3_700_000).contains(&ttl_ms), "{ttl_ms}");
    let mut redis = cluster.redis(1);
    for id in ids {
        redis.expect(&format!("GET {id}; HGET cart:{id} tea"), "paid; 1");
        let ttl = redis.run(&format!("TTL cart:{id}"));
        assert!((3_000..3_700).contains(&ttl.parse::<i64>().unwrap()), "{ttl}");
    }
    let alarms = cluster.at(SHOP, "alarms --json").json_lines();
    assert!(!alarms.iter().any(|alarm| alarm["holds"] == true), "{alarms:?}");
}

fn sell_until_the_renewal(cluster: &mut Cluster) -> Vec<String> {
    issue_at(cluster, "node/2", SystemTime::now() - 100 * DAY);
    cluster.node(SHOP).serve();
    cluster.node(1).serve();
    await_log(cluster, "certificate has expired");
    let ids = sell(cluster);
    cluster.at(SHOP, "status").exits(2).says("certificate has expired");
    assert_eq!(cluster.status(1).unwrap()["peers"][0]["linked"], false);
    issue_at(cluster, "node/2", SystemTime::now());
    ids
}

#[test]
fn a_shop_restarts_with_an_expired_certificate_and_links_after_the_renewal() {
    let mut cluster = chain();
    let ids = sell_until_the_renewal(&mut cluster);
    assert_headquarters_has(&cluster, &ids);
}

#[test]
fn insert_repeats_no_id_after_an_image_is_restored_in_a_cut() {
    let mut cluster = chain();
    cluster.node(SHOP).serve();
    let image = cluster.node(SHOP).stop_and_take_image();
    let [first, second] = [(); 2].map(|()| {
        cluster.node(SHOP).restore_image(&image);
        cluster.node(SHOP).serve();
        let id = cluster.at(SHOP, r#"insert orders {"item":"tea"}"#).ok().text();
        cluster.node(SHOP).kill();
        id.trim().parse::<i64>().unwrap()
    });
    assert_ne!(first, second);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "needs libfaketime, named by POLYARCH_FAKETIME"]
    fn a_shop_sells_in_1970_without_lifetimes_and_no_deadline_removes_its_sales() {
        let mut cluster = chain();
        let clock = Clock::of(&mut cluster, SHOP, &std::env::var("POLYARCH_FAKETIME").unwrap());
        let keys = 0..size("POLYARCH_SALES", 10);
        for (day, is_set_while_running) in [true, false].into_iter().enumerate() {
            cluster.node(1).serve();
            cluster.node(SHOP).serve();
            let expect_each = |cluster: &Cluster, server_id, commands: &str, replies| {
                let mut redis = cluster.redis(server_id);
                keys.clone().for_each(|key| redis.expect(&commands.replace('#', &format!("{day}:{key}")), replies));
            };
            expect_each(&cluster, 1, "HSET cart# old 1; PEXPIRE cart# 5000", "1; 1");
            cluster.wait_until_equal(&[1, SHOP], EQUAL_MAX);
            cluster.node(SHOP).stop();
            expect_each(&cluster, 1, "INCR n#; PEXPIRE n# 5000; RPUSH list# old; PEXPIRE list# 5000", "1; 1; 1; 1");
            cluster.redis(1).expect("SET timer 1 PX 5000", "OK");
            eventually("the deadlines", EQUAL_MAX, || (cluster.redis(1).run("EXISTS timer") == "0").then_some(()));
            cluster.node(1).stop();

            clock.set_ahead(1 - UNIX_EPOCH.elapsed().unwrap().as_secs() as i64);
            cluster.node(SHOP).serve();
            await_log(&mut cluster, "not valid yet by its clock");
            await_log(&mut cluster, "behind its own last write");
            assert!(cluster.redis(SHOP).run("SET lock 1 EX 60").contains("behind its own last write"));
            expect_each(&cluster, SHOP, "HSET cart# tea 1; INCRBY n# 5; RPUSH list# new", "1; 5; 1");
            cluster.node(1).serve();
            if !is_set_while_running {
                cluster.node(SHOP).kill();
            }
            clock.set_ahead(0);
            if !is_set_while_running {
                cluster.node(SHOP).serve();
            }
            cluster.wait_until_linked(EQUAL_MAX);
            cluster.wait_until_equal(&[1, SHOP], EQUAL_MAX);
            expect_each(&cluster, 1, "HGETALL cart#; GET n#; LRANGE list# 0 -1; EXISTS lock", "[tea 1]; 5; [new]; 0");
            cluster.redis(SHOP).expect("SET session 1 EX 60", "OK");
            cluster.wait_until_equal(&[1, SHOP], EQUAL_MAX);
            cluster.stop();
        }
        cluster.verify_equal_histories();
    }

    #[test]
    #[ignore = "needs root and iproute2"]
    fn a_shop_uses_its_address_whenever_the_host_has_it() {
        run_in_own_network(|| {
            let ip = |arguments: &str| {
                let mut command = Command::new("ip");
                command.args(arguments.split(' '));
                finish(command, b"").ok();
            };
            ip("link set lo up");
            let mut cluster = chain();
            let address: SocketAddr = "192.0.2.2:7401".parse().unwrap();
            cluster.node(SHOP).place(address, address, &[]);
            cluster.node(SHOP).set_environment("POLYARCH_METRICS_LISTEN", "192.0.2.2:9400");
            cluster.node(SHOP).serve();
            await_log(&mut cluster, "`listen` is 192.0.2.2:7401, which this host does not have");
            let mut ids = sell(&cluster);
            ip("address add 192.0.2.2/32 dev lo");
            cluster.node(1).serve();
            assert_headquarters_has(&cluster, &ids);
            assert_eq!(http::get("http://192.0.2.2:9400/healthz").status, 200);

            ip("address del 192.0.2.2/32 dev lo");
            eventually("the loss of the link", EQUAL_MAX, || {
                (cluster.status(1)?["peers"][0]["linked"] == false).then_some(())
            });
            ids.extend(sell(&cluster));
            ip("address add 192.0.2.2/32 dev lo");
            assert_headquarters_has(&cluster, &ids);
        });
    }
}

//! A node whose wall clock is wrong. Needs libfaketime, which shifts the clock of a single process:
//!
//! ```sh
//! POLYARCH_FAKETIME=/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1 cargo test-all --test it clock:: -- --ignored --nocapture
//! ```

use std::time::Duration;

use crate::support::clock::Clock;
use crate::support::{Cluster, eventually, redis};
use polyarch_client::KeyspaceKind;

/// How long nodes may take to detect that a clock is wrong, or correct again.
const NOTICED_WITHIN: Duration = Duration::from_secs(20);
/// More than the hour by which a clock may be ahead.
const AHEAD_S: i64 = 7_200;
/// Less than an hour, but enough skew to raise an alarm.
const SKEWED_S: i64 = 300;

/// Starts `nodes` nodes, and returns the adjustable clock of the last one, which is initially correct.
fn with_a_clock_at_the_last_of(nodes: u32) -> (Cluster, Clock) {
    let mut cluster = Cluster::start_with(nodes, &redis::open_gateway());
    let library = std::env::var("POLYARCH_FAKETIME").expect("POLYARCH_FAKETIME names libfaketime.so.1");
    let clock = Clock::of(&mut cluster, nodes, &library);
    cluster.node(nodes).stop();
    cluster.node(nodes).serve();
    cluster.wait_until_linked(NOTICED_WITHIN);
    (cluster, clock)
}

mod long {
    use super::*;

    #[test]
    #[ignore = "needs libfaketime, named by POLYARCH_FAKETIME"]
    fn a_linked_node_whose_clock_jumps_keeps_the_keys_and_falls_back_to_the_time_of_the_others() {
        let (mut cluster, clock) = with_a_clock_at_the_last_of(3);
        cluster.at(3, "keyspace create k --kind doc").ok();
        cluster.at(3, r#"put k cart {"tea":1} --ttl 1h"#).ok();
        clock.set_ahead(-1_800);
        eventually("the time of the others", NOTICED_WITHIN, || {
            cluster.at(3, "alarms").text().contains("so the node uses the time").then_some(())
        });
        cluster.at(3, r#"put k order {"tea":1} --ttl 10m --write-concern all"#).ok();
        let ttl_ms = cluster.at(1, "ttl k order --json").ok().json()["ttl_ms"].as_u64().unwrap();
        assert!((500_000..610_000).contains(&ttl_ms), "{ttl_ms}");

        clock.set_ahead(AHEAD_S);
        eventually("the alarm", NOTICED_WITHIN, || cluster.has_alarm(3, "clock-ahead").then_some(()));
        cluster.at(3, "get k cart").exits(1);
        cluster.at(3, r#"patch k cart {"milk":1} --write-concern all"#).ok();
        assert_eq!(cluster.at(1, "get k cart").ok().json(), serde_json::json!({"milk": 1, "tea": 1}));

        // The others' clocks are behind the node's last write too, so it cannot use their time.
        clock.set_ahead(-1_800);
        eventually("the alarm", NOTICED_WITHIN, || cluster.has_alarm(3, "clock-behind").then_some(()));
        cluster.at(3, r#"put k later {"tea":1} --ttl 10m"#).exits(3).says("behind its own last write");
        clock.set_ahead(0);
        eventually("the alarm to end", NOTICED_WITHIN, || (!cluster.has_alarm(3, "clock-behind")).then_some(()));
        cluster.at(3, r#"put k later {"tea":1} --ttl 10m"#).ok();
        cluster.wait_until_equal(&[1, 2, 3], NOTICED_WITHIN);
        cluster.stop();
        cluster.verify_equal_histories();
    }

    #[test]
    #[ignore = "needs libfaketime, named by POLYARCH_FAKETIME"]
    fn keys_expire_that_a_cut_off_node_writes_after_its_clock_was_set_back() {
        for step_s in [-20, -1_800] {
            let (cluster, clock) = with_a_clock_at_the_last_of(2);
            cluster.at(2, "keyspace create sessions --kind doc").ok();
            cluster.redis(2).expect("SET first 1", "OK");
            cluster.wait_until_equal(&[1, 2], NOTICED_WITHIN);
            cluster.cut(1, 2);
            cluster.at(2, r#"put sessions ada {"user":"ada"} --ttl 20s"#).ok();
            cluster.redis(2).expect("INCR attempts; EXPIRE attempts 20", "1; 1");
            clock.set_ahead(step_s);
            eventually("the alarm", NOTICED_WITHIN, || cluster.has_alarm(2, "clock-behind").then_some(()));
            cluster.at(2, r#"patch sessions ada {"seen":2}"#).ok();
            cluster.redis(2).expect("INCR attempts", "2");

            let is_expired = |server_id| {
                cluster.at(server_id, "get sessions ada").code == Some(1)
                    && cluster.redis(server_id).run("EXISTS attempts") == "0"
            };
            clock.set_ahead(0);
            cluster.mend(1, 2);
            cluster.wait_until_equal(&[1, 2], NOTICED_WITHIN);
            eventually("the keys to expire", 2 * NOTICED_WITHIN, || (is_expired(1) && is_expired(2)).then_some(()));
        }
    }

    #[test]
    #[ignore = "needs libfaketime, named by POLYARCH_FAKETIME"]
    fn one_command_ends_the_timestamps_of_a_clock_that_was_a_year_ahead() {
        let mut cluster = Cluster::start_holding(&["eu", "eu"], "");
        cluster.create_placement("eu", &[1, 2]);
        cluster.at(2, "keyspace create k --kind lww").ok();
        let clock = Clock::of(&mut cluster, 2, &std::env::var("POLYARCH_FAKETIME").unwrap());
        let restart = |cluster: &mut Cluster, seconds| {
            cluster.node(2).stop();
            clock.set_ahead(seconds);
            cluster.node(2).serve();
            cluster.wait_until_linked(NOTICED_WITHIN);
            cluster.wait_until_equal_in("eu", &[1, 2]);
        };
        restart(&mut cluster, 365 * 86_400);
        cluster.at(2, "put k price ahead").ok();
        cluster.at(2, "put k price ahead --placement eu").ok();
        restart(&mut cluster, 0);
        assert!(cluster.at(2, "alarms").exits(1).text().contains("polyarch node reset-timestamps"));
        assert_eq!(cluster.at(1, "log find k price --until now --json").ok().json_lines().len(), 1);

        cluster.at(1, "node reset-timestamps 2").ok().says("follow its clock again");
        restart(&mut cluster, 0);
        assert!(!cluster.has_alarm(2, "own-stamps-ahead"));
        cluster.at(1, "node reset-timestamps 2 --placement eu").ok().says("nothing was changed");
        cluster.cut(1, 2);
        cluster.at(2, "put k price earlier").ok();
        cluster.at(1, "put k price later").ok();
        cluster.mend(1, 2);
        cluster.wait_until_equal(&[1, 2], NOTICED_WITHIN);
        assert_eq!(cluster.at(2, "get k price").ok().text(), "later");
        cluster.stop();
        cluster.verify_equal_histories();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs libfaketime, named by POLYARCH_FAKETIME"]
    async fn doctor_names_the_clock_that_lets_one_side_win() {
        let (cluster, clock) = with_a_clock_at_the_last_of(2);
        let [right, ahead] = [1, 2].map(|server_id| cluster.client_of(server_id));
        right.create_keyspace("k", KeyspaceKind::Lww).await.expect("it is new");
        cluster.wait_until_equal(&[1, 2], NOTICED_WITHIN);
        clock.set_ahead(SKEWED_S);
        eventually("node 1 to notice the clock", NOTICED_WITHIN, || {
            let alarms = cluster.polyarch(["events", "--alarms", "--node", &cluster.address(1)]).ok().text();
            alarms.contains("the clocks of this node and member 2 differ").then_some(())
        });
        cluster.cut(1, 2);
        for key in (0..20).map(|number| number.to_string()) {
            ahead.put("k", &key, "earlier").await.expect("it is not so far ahead");
            right.put("k", &key, "later").await.expect("it is writable");
        }
        cluster.mend(1, 2);
        cluster.wait_until_equal(&[1, 2], NOTICED_WITHIN);
        let said = cluster.polyarch(["doctor"]).ok().text();
        assert!(said.contains("Set the clocks of members 2 and 1"), "{said}");
    }

    #[test]
    #[ignore = "needs libfaketime, named by POLYARCH_FAKETIME"]
    fn a_history_has_the_order_and_the_authors_of_writes_whose_clock_was_behind() {
        let (mut cluster, clock) = with_a_clock_at_the_last_of(2);
        cluster.at(1, "keyspace create orders --kind doc").ok();
        cluster.at(1, "keyspace history orders --into entries").ok();
        cluster.node(2).stop();
        clock.set_ahead(AHEAD_S);
        cluster.node(1).stop();
        cluster.node(2).serve();
        let write = |cluster: &Cluster, server_id, line: &str| cluster.at(server_id, line).ok().json()["gtid"].clone();
        let mut gtids = vec![write(&cluster, 2, r#"put orders 1 {"n":0} --json"#)];
        cluster.node(1).serve();
        cluster.wait_until_equal(&[1, 2], NOTICED_WITHIN);
        cluster.node(2).stop();
        for n in 1..=3 {
            gtids.insert(0, write(&cluster, 1, &format!(r#"patch orders 1 {{"n":{n}}} --json"#)));
            // A restart moves the entries to the state store.
            if n == 2 {
                cluster.node(1).stop();
                cluster.node(1).serve();
            }
        }
        let listed = cluster.at(1, "history orders 1 --json").ok().json_lines();
        assert_eq!(Vec::from_iter(listed.iter().map(|entry| entry["gtid"].clone())), gtids);
        let explained = cluster.at(1, "explain orders 1").ok().text();
        assert!(explained.contains("admin on server 1"), "{explained}");
    }
}

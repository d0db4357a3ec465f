//! Mistakes at a node whose clock was wrong.

use super::{gtid_of, period_of, run, undo};
use crate::support::clock::Clock;
use crate::support::{Cluster, EQUAL_MAX, eventually};

/// Sets the clock of node 2, and waits until its deadlines show that.
fn set_ahead(cluster: &Cluster, clock: &Clock, seconds: i64) {
    clock.set_ahead(seconds);
    eventually("the step of the clock", EQUAL_MAX, || {
        // A clock that is set back has no lifetimes until the peer has agreed with it.
        if cluster.at(2, "put k probe x --ttl 1h --write-concern all").code != Some(0) {
            return None;
        }
        let ttl_ms = cluster.at(1, "ttl k probe --json").ok().json()["ttl_ms"].as_i64()?;
        ((ttl_ms / 1_000 - 3_600 - seconds).abs() < 100).then_some(())
    });
}

mod long {
    use super::*;

    #[test]
    #[ignore = "needs libfaketime, named by POLYARCH_FAKETIME"]
    fn gtids_select_the_writes_of_a_wrong_clock_and_a_period_reports_that_it_may_not() {
        let mut cluster = Cluster::start(2);
        let library = std::env::var("POLYARCH_FAKETIME").expect("POLYARCH_FAKETIME names libfaketime.so.1");
        let clock = Clock::of(&mut cluster, 2, &library);
        cluster.node(2).stop();
        cluster.node(2).serve();
        cluster.wait_until_linked(EQUAL_MAX);
        cluster.at(1, "keyspace create k --kind lww").ok();
        for key in ["right", "behind", "ahead", "later"] {
            cluster.at(1, &format!("put k {key} old --ttl 10m --write-concern all")).ok();
        }
        let mistake =
            |server_id, key| gtid_of(cluster.at(server_id, &format!("put k {key} bad --write-concern all --json")));
        let get = |key| cluster.at(1, &format!("get k {key}")).ok().text();

        // A node whose clock has fallen back uses the time of its peer.
        clock.set_ahead(-300);
        eventually("the alarm", EQUAL_MAX, || {
            cluster.at(2, "alarms").text().contains("so the node uses the time").then_some(())
        });
        let behind = mistake(2, "behind");
        assert!(undo(&cluster, &behind, 0).is_empty());
        assert_eq!(get("behind"), "old");

        // The old values seem to have expired by the timestamps of these writes.
        let mut gtids = Vec::new();
        let period = period_of(|| {
            mistake(1, "right");
            clock.set_ahead(900);
            eventually("the step of the clock", EQUAL_MAX, || {
                (cluster.at(2, "get k ahead").code == Some(1)).then_some(())
            });
            gtids = vec![mistake(2, "ahead"), mistake(2, "later")];
        });
        set_ahead(&cluster, &clock, 0);
        cluster.at(1, "put k later good").ok();
        run(&cluster, &format!("undo {period} --yes")).exits(6).says("a clock was wrong and the period may be missing");
        assert_eq!(["right", "ahead"].map(get), ["old", "bad"]);

        assert_eq!(undo(&cluster, &gtids.join(" "), 0), ["kept k later"]);
        assert_eq!(["ahead", "later"].map(get), ["old", "good"]);
        let ttl_ms = cluster.at(1, "ttl k ahead --json").ok().json()["ttl_ms"].as_u64();
        assert!(ttl_ms.is_some_and(|ttl_ms| ttl_ms <= 660_000), "{ttl_ms:?}");
    }
}

//! Long outages and large keyspaces.

use std::time::Instant;

use serde_json::json;

use super::testbed::{Testbed, WITHIN};
use crate::support::{cpu_seconds, eventually, resident_kib};

/// Each changed document has 2 kB. A placement keeps less of its log than the root.
fn transfers_only_the_changes(changed: u32) {
    let mut bed = Testbed::start(&["shop-1"]);
    bed.add_shop("shop-1", &[1]);
    bed.import("shop-1", 0..1_000, "");
    let mirror = bed.run("orders --placement shop-*");
    bed.wait_for_states(&["current"]);
    drop(mirror);
    bed.import("shop-1", 900..900 + changed, &"x".repeat(2_000));
    bed.cluster.node(1).stop();
    bed.cluster.node(1).serve();
    let mirror = bed.run("orders --placement shop-*");
    mirror.wait_for_log("is current");
    assert_eq!([mirror.metric("listings_total"), mirror.metric("keys_total")], [0.0, changed.into()]);
    assert_eq!(bed.wait_until_mirrored("shop-1") as u32, 900 + changed);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn after_an_outage_with_100_mb_only_the_changes_are_transferred() {
        transfers_only_the_changes(50_000);
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn streams_beyond_the_limit_of_connections_fail_alone() {
        let mut bed = Testbed::start(&[""]);
        bed.cluster.node(1).stop();
        bed.cluster.node(1).set_environment("POLYARCH_LIMITS_CLIENT_CONNECTIONS_MAX", "12");
        bed.cluster.node(1).serve();
        let names: Vec<_> = (0..14).map(|number| format!("k{number}")).collect();
        for name in &names {
            bed.cluster.at(1, &format!("keyspace create {name} --kind doc")).ok();
        }
        let mirror = bed.run(&names.join(" "));
        mirror.wait_for_log("limits.client_connections_max");
        eventually("the advice", WITHIN, || {
            bed.finish("status").text().contains("client_connections_max").then_some(())
        });
        bed.postgres.wait_for("SELECT count(*) FROM polyarch_streams WHERE state = 'current'", "12");
    }

    /// An unoptimized mirror loaded a million orders of 130 bytes from an optimized node in 54 seconds and 65 MiB, on two
    /// cores that were busy with other work. To measure your build, run
    /// `cargo test-all --test it -- --ignored --nocapture a_million_orders_load`.
    #[test]
    #[ignore = "needs PostgreSQL, and needs all cores"]
    fn a_million_orders_load_in_bounded_memory() {
        let mut bed = Testbed::start(&[""]);
        for first in (0..1_000_000).step_by(50_000) {
            let order = |id: u32| {
                let items = json!([{"sku": format!("sku-{}", id % 997), "qty": 2}, {"sku": "bag", "qty": 1}]);
                format!("{}\n", json!({"id": id, "total": "19.99", "closed": "2026-03-01T09:30:00Z", "items": items}))
            };
            let lines: String = (first..first + 50_000).map(order).collect();
            bed.cluster.at_with_input(1, "import orders - --key-field id", lines.as_bytes()).ok();
        }
        let node = bed.cluster.node(1).pid().unwrap();
        for pass in ["load", "reload"] {
            let start = Instant::now();
            let node_before = cpu_seconds(node);
            let mirror = bed.run("orders");
            let mut peak_kib = 0;
            eventually("the listing", 10 * WITHIN, || {
                peak_kib = peak_kib.max(resident_kib(mirror.process.id()));
                mirror.log().contains("is current").then_some(())
            });
            let cpu = [cpu_seconds(mirror.process.id()), cpu_seconds(node) - node_before];
            println!("{pass}: {:.1?}, {peak_kib} KiB, CPU seconds of mirror and node {cpu:.1?}", start.elapsed());
            assert!(peak_kib < 200 << 10, "{peak_kib} KiB");
            assert_eq!(bed.postgres.sql("SELECT count(*) FROM orders"), "1000000");
            drop(mirror);
            bed.finish("reload orders").ok();
        }
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn a_listing_continues_after_an_outage() {
        let mut bed = Testbed::start(&[""]);
        bed.run("orders").wait_for_log("is current");
        bed.import("", 0..3_000, &"x".repeat(2_000));
        bed.finish("reload orders").ok();
        let held = bed.postgres.hold("LOCK orders");
        let mirror = bed.run("orders --timeout 3s");
        mirror.wait_for_log("listing all");
        bed.cluster.node(1).stop();
        drop(held);
        mirror.wait_for_log("retrying");
        bed.cluster.node(1).serve();
        assert_eq!(bed.wait_until_mirrored(""), 3_000);
        assert_eq!(mirror.log().matches("listing all").count(), 1);
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn differences_beyond_one_event_cause_no_listing() {
        transfers_only_the_changes(3_000);
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn a_large_update_does_not_wait_for_listings() {
        let bed = Testbed::start(&[""]);
        for name in ["a", "b", "c", "d"] {
            bed.cluster.at(1, &format!("keyspace create {name} --kind doc")).ok();
        }
        let mirror = bed.run("orders a b c d");
        bed.wait_for_states(&["current"; 5]);
        drop(mirror);
        bed.postgres.sql("UPDATE polyarch_streams SET cursor = NULL WHERE keyspace <> 'orders'");
        let _held = bed.postgres.hold("LOCK a, b, c, d");
        let _mirror = bed.run("orders a b c d");
        bed.postgres.wait_until_blocked();
        bed.import("", 0..200, &"x".repeat(2_000));
        assert_eq!(bed.wait_until_mirrored(""), 200);
    }
}

//! The table equals a scan after cuts, kills and restores.

use super::testbed::{Running, Testbed, WITHIN};
use crate::support::finish;
use crate::support::programs::send_signal;

#[test]
#[ignore = "needs PostgreSQL"]
fn the_table_follows_merges_deletes_expiry_a_truncation_and_a_new_placement() {
    follow_two_shops();
}

/// Leaves no order in `shop-1`, and one in `shop-2`, which only node 2 holds.
fn follow_two_shops() -> (Running, Testbed) {
    let bed = Testbed::start(&["shop-1", "shop-*"]);
    bed.add_shop("shop-1", &[1, 2]);
    bed.import("shop-1", 0..4, "");
    let mirror = bed.run("orders --placement shop-* --timeout 3s");
    let at = |id, line: &str| bed.cluster.at(id, &format!("{line} --placement shop-1")).ok();
    at(1, "keyspace require orders /id");
    assert_eq!(bed.wait_until_mirrored("shop-1"), 4);
    bed.add_shop("shop-2", &[2]);
    bed.cluster.at(2, r#"put orders 0 {"id":9} --placement shop-2"#).ok();
    bed.cluster.wait_until_equal_in("shop-1", &[1, 2]);
    at(1, "link cut 2");
    at(2, "link cut 1");
    at(1, r#"patch orders 0 {"sold":2,"top":9,"note":"a"}"#);
    at(2, r#"patch orders 0 {"top":1,"note":"b"}"#);
    at(1, "delete orders 1");
    at(2, r#"patch orders 1 {"note":"late"}"#);
    at(2, "expire orders 2 2s");
    at(1, "link heal 2 --no-wait");
    at(2, "link heal 1");
    bed.postgres
        .wait_for("SELECT doc->'top', conflicts FROM orders WHERE conflicts IS NOT NULL", r#"9|{"/note": ["a", "b"]}"#);
    bed.postgres.wait_for("SELECT count(*), sum(sold) FROM orders_view WHERE placement = 'shop-1'", "2|2");
    assert_eq!([bed.wait_until_mirrored("shop-1"), bed.wait_until_mirrored("shop-2")], [2, 1]);
    at(1, "keyspace truncate orders --yes");
    assert_eq!(bed.wait_until_mirrored("shop-1"), 0);
    (mirror, bed)
}

fn survives_kills(rounds: u32) {
    let mut bed = Testbed::start(&["", ""]);
    let mut mirror = bed.run("orders");
    bed.wait_for_states(&["current"]);
    for round in 0..rounds {
        let first = round * 100;
        // The fault finds the mirror inside a transaction.
        let held = bed.postgres.hold("LOCK orders IN SHARE MODE");
        bed.import("", first..first + 300, &round.to_string().repeat(500));
        bed.cluster.at(1, &format!("delete orders {first}")).ok();
        bed.postgres.wait_until_blocked();
        match round % 3 {
            0 => {
                let standby = bed.run("orders");
                standby.wait_for_log("standby");
                assert_eq!([mirror.metric("active"), standby.metric("active")], [1.0, 0.0]);
                assert!(mirror.metric("lag_seconds") > 0.0);
                mirror = standby;
            }
            1 => {
                bed.postgres.crash();
                bed.postgres.serve();
            }
            _ => {
                for id in [1, 2] {
                    bed.cluster.node(id).kill();
                    bed.cluster.node(id).serve();
                }
            }
        }
        drop(held);
        bed.cluster.wait_until_linked(WITHIN);
        assert_eq!(bed.wait_until_mirrored("") as u32, first + 299 - round);
    }
    send_signal("TERM", mirror.process.id());
    mirror.exits(0);
    bed.wait_for_states(&["stopped"]);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn the_table_survives_many_kills() {
        survives_kills(30);
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn a_standby_replaces_a_mirror_that_hangs() {
        let bed = Testbed::start(&[""]);
        let first = bed.run("orders");
        bed.wait_for_states(&["current"]);
        send_signal("STOP", first.process.id());
        bed.import("", 0..1, "old");
        bed.import("", 0..1, "new");
        let _second = bed.run("orders");
        assert_eq!(bed.wait_until_mirrored(""), 1);
        send_signal("CONT", first.process.id());
        first.wait_for_log("standby");
        assert_eq!(bed.rows("orders", ""), bed.scan(""));
    }

    /// The other placement is missing the stopped node's writes.
    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn a_placement_without_a_holder_keeps_its_rows_and_delays_no_other() {
        let (mirror, mut bed) = follow_two_shops();
        bed.cluster.node(2).stop();
        bed.import("shop-1", 0..1, "");
        assert_eq!(bed.wait_until_mirrored("shop-1"), 1);
        bed.wait_for_states(&["incomplete", "failing"]);
        assert!(bed.finish("status").exits(1).text().contains("shop-2\tfailing"));
        drop(mirror);
        let _mirror = bed.run("orders --placement shop-1");
        bed.wait_for_states(&["incomplete", "unselected"]);
        assert_eq!(bed.rows("orders", "shop-2").len(), 1);
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn the_table_survives_kills_of_the_mirror_the_database_and_the_nodes() {
        survives_kills(3);
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn a_node_that_is_missing_mirrored_writes_is_followed_only_after_a_reload() {
        let mut bed = Testbed::start(&[""]);
        bed.import("", 0..2, "");
        let image = bed.cluster.node(1).stop_and_take_image();
        bed.cluster.node(1).serve();
        let mirror = bed.run("orders --timeout 3s");
        assert_eq!(bed.wait_until_mirrored(""), 2);
        bed.import("", 2..3, "");
        assert_eq!(bed.wait_until_mirrored(""), 3);
        bed.cluster.node(1).stop();
        bed.cluster.node(1).restore_image(&image);
        bed.cluster.node(1).serve();
        mirror.wait_for_log("mirror reload");
        bed.finish("reload orders --placement shop-1").exits(1);
        bed.finish("reload orders misspelled").exits(1).says("`misspelled`");
        assert_eq!(bed.postgres.sql("SELECT count(token) FROM polyarch_streams"), "1");
        assert_eq!(bed.rows("orders", "").len(), 3);

        // The listing is one transaction, and writes only rows that differ.
        let unchanged = "SELECT xmin, mirrored_at FROM orders WHERE key = '0'";
        let before = (bed.rows("orders", ""), bed.postgres.sql(unchanged));
        bed.import("", 3..500, &"x".repeat(500));
        let held = bed.postgres.hold("SELECT FROM orders WHERE key = '2' FOR UPDATE");
        bed.finish("reload orders").ok();
        bed.postgres.wait_until_blocked();
        assert_eq!(bed.rows("orders", ""), before.0);
        drop(held);
        assert_eq!(bed.wait_until_mirrored(""), 499);
        assert_eq!(bed.postgres.sql(unchanged), before.1);

        // The reload has accepted one loss, and no argument of a service accepts the next.
        drop(mirror);
        bed.cluster.node(1).stop();
        bed.cluster.node(1).restore_image(&image);
        bed.cluster.node(1).serve();
        bed.run("orders --reload").exits(2);
        bed.run("orders --timeout 3s").wait_for_log("mirror reload");
        assert_eq!(bed.rows("orders", "").len(), 499);
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn only_the_mirror_changes_its_rows() {
        let bed = Testbed::start(&[""]);
        bed.import("", 0..2, "");
        let mirror = bed.run("orders");
        bed.wait_for_states(&["current"]);
        for statement in [
            "TRUNCATE orders",
            "DELETE FROM orders",
            "DELETE FROM orders_view",
            "UPDATE orders SET doc = '{}'",
            "INSERT INTO orders VALUES ('', 'x')",
        ] {
            finish(bed.postgres.psql(), statement.as_bytes()).exits(3).says("only polyarch mirror");
        }
        bed.postgres.sql("ALTER TABLE orders ADD remark text; UPDATE orders SET remark = 'checked'");
        assert_eq!(bed.rows("orders", ""), bed.scan(""));

        bed.postgres.sql("ALTER TABLE orders DISABLE TRIGGER polyarch_read_only; TRUNCATE orders");
        mirror.wait_for_log("polyarch_read_only");
        bed.postgres.wait_for("SELECT count(warning) FROM polyarch_relations", "1");
        bed.finish("status").exits(1).says("polyarch_read_only");
        bed.postgres.sql("ALTER TABLE orders ENABLE TRIGGER polyarch_read_only");
        // No write wakes the stream.
        bed.finish("reload orders").ok();
        bed.wait_for_states(&["current"]);
        assert_eq!(bed.rows("orders", ""), bed.scan(""));
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn the_mirror_catches_up_after_the_database_went_back() {
        let bed = Testbed::start(&[""]);
        bed.import("", 0..2, "");
        let mirror = bed.run("orders");
        bed.wait_for_states(&["current"]);
        let mut dump = bed.postgres.program("pg_dump");
        dump.arg("--clean");
        let dump = finish(dump, b"").ok().text();
        bed.import("", 1..5, "later");
        assert_eq!(bed.wait_until_mirrored(""), 5);
        // No further write shows the mirror that its position is gone.
        bed.postgres.sql(&format!("BEGIN; LOCK polyarch_streams, polyarch_relations; {dump} COMMIT"));
        assert_eq!(bed.wait_until_mirrored(""), 5);
        assert_eq!(mirror.log().matches("listing").count(), 1);
        bed.postgres.sql("ALTER TABLE orders RENAME TO saved; DELETE FROM saved");
        bed.postgres.wait_for("SELECT count(*) FROM orders_view", "5");
        bed.postgres.sql("DROP TABLE orders CASCADE");
        assert_eq!(bed.wait_until_mirrored(""), 5);
    }
}

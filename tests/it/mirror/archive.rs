//! `mirror archive` loses no document.

use super::testbed::{Running, Testbed, WITHIN};
use crate::support::eventually;

#[test]
#[ignore = "needs PostgreSQL"]
fn concurrent_edits_are_kept() {
    let bed = Testbed::start(&["", ""]);
    bed.cluster.at(1, "keyspace require orders /id").ok();
    bed.cluster.at(1, "merge set orders /sold=@sum").ok();
    bed.import("", 0..5, "");
    bed.cluster.wait_until_equal(&[1, 2], WITHIN);
    bed.finish("archive orders /id=0 --yes --write-concern all").ok();
    bed.cluster.cut(1, 2);
    let archive = format!("archive orders /id>0 --yes --node {}", bed.cluster.address(1));
    let held = bed.postgres.hold("LOCK orders_archive");
    let running = Running::start(bed.command(&archive));
    bed.postgres.wait_until_blocked();
    bed.cluster.at(1, "delete orders 1").ok();
    bed.cluster.at(1, r#"put orders 1 {"id":1,"new":1}"#).ok();
    bed.cluster.at(1, "increment orders 2 5 --field /sold").ok();
    bed.cluster.at(1, "delete orders 3").ok();
    bed.cluster.at(2, r#"patch orders 4 {"note":"late"}"#).ok();
    drop(held);
    assert!(running.exits(6).contains("2 documents changed"));
    assert_eq!(Vec::from_iter(bed.rows("orders_archive", "").into_keys()), ["0", "1", "2", "3", "4"]);
    bed.finish(&archive).ok();
    assert_eq!(bed.postgres.sql("SELECT count(*), max(doc->>'new'), max(doc->>'sold') FROM orders_archive"), "7|1|5");
    bed.cluster.mend(1, 2);
    bed.cluster.wait_until_equal(&[1, 2], WITHIN);
    assert!(bed.scan("").is_empty());
    assert_eq!(bed.cluster.at(1, "get orders 4 --json").json()["remnants"][0]["value"]["note"], "late");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_kill_at_each_step_loses_and_repeats_no_document() {
    let mut bed = Testbed::start(&[""]);
    bed.cluster.at(1, "keyspace require orders /id").ok();
    bed.import("", 0..2_000, "");
    let all = bed.scan("");
    bed.postgres.sql("ALTER DATABASE reports SET synchronous_commit = off");
    bed.finish("archive orders /id=0 --yes").ok();
    let archive = "archive orders /id>0 --yes";
    for step in ["before the commit", "database", "before the deletes", "among the deletes"] {
        let stored = bed.rows("orders_archive", "").len();
        let held = bed.postgres.hold("LOCK orders_archive IN SHARE MODE");
        let running = Running::start(bed.command(archive));
        bed.postgres.wait_for("SELECT count(*) FROM pg_locks WHERE NOT granted AND locktype = 'relation'", "1");
        match step {
            "before the commit" => {
                drop(running);
                drop(held);
            }
            "database" => {
                bed.postgres.crash();
                running.exits(4);
                bed.postgres.serve();
            }
            "before the deletes" => {
                bed.cluster.node(1).kill();
                drop(held);
                bed.postgres.wait_for(&format!("SELECT count(*) > {stored} FROM orders_archive"), "t");
                drop(running);
                bed.cluster.node(1).serve();
            }
            _ => {
                drop(held);
                eventually("a delete", WITHIN, || (bed.cluster.at(1, "get orders 1").code == Some(1)).then_some(()));
                drop(running);
                bed.postgres.crash();
                bed.postgres.serve();
            }
        }
        let mut found = bed.scan("");
        found.extend(bed.rows("orders_archive", ""));
        assert!(found == all, "{step}");
    }
    bed.finish(archive).ok();
    assert!(bed.scan("").is_empty() && bed.rows("orders_archive", "") == all);
    assert_eq!(bed.postgres.sql("SELECT count(*) FROM orders_archive"), "2000");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_document_with_a_remnant_stays() {
    let bed = Testbed::start(&["", ""]);
    bed.cluster.at(1, "keyspace require orders /id /items/*/id").ok();
    bed.cluster.at(1, r#"put orders 1 {"id":1,"items":{"a":{"id":1}}} --write-concern all"#).ok();
    bed.import("", 0..1, "");
    bed.cluster.cut(1, 2);
    bed.cluster.at(1, r#"patch orders 1 {"items":{"a":null}}"#).ok();
    bed.cluster.at(2, r#"patch orders 1 {"items":{"a":{"qty":2}}}"#).ok();
    bed.cluster.mend(1, 2);
    bed.cluster.wait_until_equal(&[1, 2], WITHIN);
    bed.finish("archive orders /id<2 --yes").exits(6).says("1 document with remnants");
    assert_eq!(bed.postgres.sql("SELECT key FROM orders_archive"), "0");
    assert_eq!(bed.cluster.at(1, "get orders 1 --json").json()["remnants"][0]["value"]["qty"], 2);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_document_stays_if_a_trigger_skips_its_row() {
    let bed = Testbed::start(&[""]);
    bed.cluster.at(1, "keyspace require orders /id").ok();
    bed.import("", 0..2, "");
    bed.finish("archive orders /id=0 --yes").ok();
    bed.postgres.sql("CREATE FUNCTION omit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'");
    bed.postgres.sql("CREATE TRIGGER omit BEFORE INSERT ON orders_archive FOR EACH ROW EXECUTE FUNCTION omit()");
    bed.finish("archive orders /id=1 --yes").exits(3).says("triggers");
    assert_eq!(bed.scan("").len(), 1);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn archiving_asks_first_and_names_the_placements_that_it_leaves_out() {
        let bed = Testbed::start(&["shop-*"]);
        for shop in ["shop-1", "shop-2"] {
            bed.add_shop(shop, &[1]);
            bed.import(shop, 0..5, "");
        }
        bed.cluster.at(1, "keyspace require orders /items/*/id --placement shop-1").ok();
        bed.cluster.at(1, "keyspace require orders /id --placement shop-2").ok();
        let archive = "archive orders /id<3 --placement shop-*";
        bed.finish(archive).exits(2).says("3 documents").says("--yes");
        let planned =
            bed.finish(&format!("{archive} --dry-run")).exits(6).says("shop-1: keyspace `orders` requires no");
        assert_eq!(planned.text(), "shop-2\twould archive 3 documents\n");
        assert_eq!(bed.postgres.sql("SELECT count(*) FROM pg_tables WHERE schemaname = 'public'"), "0");
        assert_eq!(bed.finish(&format!("{archive} --yes --json")).exits(6).json()["archived"], 3);
        assert_eq!([bed.scan("shop-1").len(), bed.scan("shop-2").len()], [5, 2]);

        // An equal document under a key that is used again is another sale.
        bed.import("shop-2", 0..1, "");
        bed.finish("archive orders /id<3 --placement shop-2 --yes").ok();
        assert_eq!(bed.postgres.sql("SELECT string_agg(key, '' ORDER BY key) FROM orders_archive"), "0012");
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn owned_and_certified_documents_can_be_mirrored_and_archived() {
        let bed = Testbed::start(&["", ""]);
        bed.cluster.at(1, "ranges set orders ..m=1 n..=2 --bytes").ok();
        bed.cluster.at(1, "certify voters 1").ok();
        bed.cluster.at(1, "keyspace create bills --kind doc --certified").ok();
        bed.cluster.at(1, "keyspace require orders /id").ok();
        let _mirror = bed.run("orders bills");
        for keyspace in ["orders", "bills"] {
            for key in ["a", "z"] {
                bed.cluster.at(1, &format!(r#"put {keyspace} {key} {{"id":1}} --write-concern all"#)).ok();
            }
            bed.postgres.wait_for(&format!("SELECT count(*) FROM {keyspace}"), "2");
            assert_eq!(bed.finish(&format!("archive {keyspace} /id=1 --yes")).ok().text(), "archived 2 documents\n");
            bed.postgres.wait_for(&format!("SELECT count(*) FROM {keyspace}"), "0");
        }
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn a_history_can_be_archived() {
        let bed = Testbed::start(&[""]);
        bed.cluster.at(1, "keyspace history orders --into entries").ok();
        bed.import("", 0..2, "");
        assert_eq!(bed.finish("archive entries /kind=write --yes").ok().text(), "archived 2 documents\n");
        assert_eq!(bed.postgres.sql("SELECT doc->>'key' FROM entries_archive ORDER BY key"), "0\n1");
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn a_rejected_delete_stops_with_its_cause_and_leaves_no_row() {
        let bed = Testbed::start(&[""]);
        let schema = b"[keyspaces.orders]\nkind = 'doc'\nrequire = ['/id']\nguards.is-final.when = ['/id=1']";
        bed.cluster.at_with_input(1, "schema apply -", schema).ok();
        bed.cluster.at(1, "keyspace history orders --into entries").ok();
        bed.import("", 0..2, "");
        let directory = bed.cluster.directory();
        bed.cluster.polyarch(["certs", "client", "--name", "shop", "--dir", directory.to_str().unwrap()]).ok();
        bed.cluster.at(1, "user add shop --write orders --write entries").ok();
        let profile = directory.join("shop.toml");
        std::fs::write(&profile, std::fs::read_to_string(bed.cluster.profile()).unwrap().replace("admin", "shop"))
            .unwrap();
        let archive = |line: &str| bed.finish(&format!("archive {line} --yes --profile {}", profile.display()));
        archive("orders /id<2").exits(3).says("is-final");
        archive("entries /kind=write").exits(3).says("is a history");
        assert_eq!(Vec::from_iter(bed.scan("").into_keys()), ["1"]);
        assert_eq!(bed.postgres.sql("SELECT key FROM orders_archive UNION ALL SELECT key FROM entries_archive"), "0");
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn a_document_that_matches_after_the_count_is_archived() {
        let bed = Testbed::start(&["shop-*"]);
        for shop in ["shop-1", "shop-2"] {
            bed.add_shop(shop, &[1]);
            bed.cluster.at(1, &format!("keyspace require orders /id --placement {shop}")).ok();
        }
        bed.import("shop-1", 0..2, "");
        bed.finish("archive orders /id=0 --yes --placement shop-1").ok();
        let held = bed.postgres.hold("LOCK orders_archive");
        let running = Running::start(bed.command("archive orders /id=1 --yes --placement shop-*"));
        bed.postgres.wait_until_blocked();
        bed.import("shop-2", 1..2, "");
        drop(held);
        running.exits(0);
        assert_eq!(bed.rows("orders_archive", "shop-2").len(), 1);
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn a_second_row_of_a_key_is_reported() {
        let bed = Testbed::start(&["shop-*"]);
        bed.add_shop("shop-1", &[1]);
        bed.cluster.at(1, "keyspace require orders /id --placement shop-1").ok();
        bed.import("shop-1", 0..2, "");
        bed.finish("archive orders /id=0 --yes --placement shop-1").ok();
        bed.import("shop-1", 0..2, "");
        bed.finish("archive orders /id<2 --yes --placement shop-1").ok().says("already had a row for 1 key");
    }
}

//! Names, keys, values and types.

use serde_json::json;

use super::testbed::Testbed;

const SQL: &str = r#"a\'"); DROP TABLE own; --$$"#;

#[test]
#[ignore = "needs PostgreSQL"]
fn names_keys_and_values_stay_data() {
    let bed = Testbed::start(&[""]);
    bed.postgres.sql("CREATE TABLE own AS SELECT 1; ALTER DATABASE reports SET standard_conforming_strings = off");
    bed.cluster.polyarch(["keyspace", "type", "orders", &format!("/{SQL}=string"), "/key=number"]).ok();
    bed.cluster.polyarch(["put", "orders", SQL, &json!({SQL: SQL, "key": 1, "b": "\\u0000"}).to_string()]).ok();
    // The table and the view must not be taken for those of the system, or for the mirror's temporary table.
    for name in ["pg_class", "listed", "Select.a-b"] {
        bed.cluster.at(1, &format!("keyspace create {name} --kind doc")).ok();
        bed.cluster.at(1, &format!("put {name} a {{}}")).ok();
    }
    let _mirror = bed.run("orders pg_class listed Select.a-b");
    bed.wait_for_states(&["current"; 4]);
    assert_eq!(bed.wait_until_mirrored(""), 1);
    let column = SQL.replace('"', "\"\"");
    assert_eq!(bed.postgres.sql(&format!(r#"SELECT "{column}", "/key" FROM orders_view"#)), format!("{SQL}|1"));
    assert_eq!(bed.postgres.sql(r#"SELECT count(*) FROM own, public.pg_class, listed, "Select.a-b""#), "1");

    let long: String = (0..1_000).map(|number| format!("{:04}", number * 7_919 % 10_000)).collect();
    bed.cluster.at(1, &format!(r#"put orders {long} {{"a":1e308,"b":5e-324}}"#)).ok();
    bed.cluster.at(1, r#"put orders null {"a":"\u0000"}"#).ok();
    bed.cluster.at_with_input(1, "import orders -", br#"{"key_base64":"AP8=","value":{"a":1}}"#).ok();
    for rejected in [r#"{"a":["\ud800"]}"#, r#"{"a":[1e999999]}"#, r#"{"a":1e-99999}"#] {
        assert_ne!(bed.cluster.at(1, &format!("put orders no {rejected}")).code, Some(0));
    }
    bed.postgres.wait_for("SELECT key FROM orders WHERE doc = '{\"a\":1}'", "\\x00ff");
    assert_eq!(bed.postgres.sql("SELECT convert_from(long_key, 'UTF8') FROM orders WHERE long_key <> ''"), long);
    let raw = bed.postgres.sql("SELECT raw FROM orders WHERE doc->>'a' = chr(65533)");
    assert_eq!(raw, r#"{"doc":{"a":"\u0000"},"conflicts":null}"#);
    assert!(bed.finish("status").text().contains("1 raw row"));
    bed.cluster.at(1, &format!("delete orders {long}")).ok();
    bed.cluster.at(1, "put orders null {}").ok();
    bed.postgres.wait_for("SELECT count(*), count(raw), count(long_key) FROM orders", "3|0|0");
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn the_mirror_changes_no_table_that_it_has_not_created() {
        let bed = Testbed::start(&[""]);
        assert!(bed.run("ordrs").exits(3).contains("`ordrs`"));
        assert!(bed.run("orders --placement shop-*").exits(2).contains("no placement"));
        assert!(bed.run(&"a".repeat(60)).exits(2).contains("63 bytes"));
        bed.cluster.at(1, "keyspace create plain --kind lww").ok();
        assert!(bed.run("plain").exits(3).contains("kind doc"));
        bed.postgres.sql("CREATE VIEW orders_view AS SELECT 1");
        assert!(bed.run("orders").exits(3).contains("has not created"));
        assert_eq!(
            bed.postgres.sql("DROP VIEW orders_view; SELECT count(*) FROM pg_tables WHERE schemaname = 'public'"),
            "0"
        );
        bed.finish("status").exits(1).says("no mirrored table");

        let mirror = bed.run("orders");
        bed.wait_for_states(&["current"]);
        bed.postgres
            .sql("BEGIN; ALTER TABLE orders RENAME TO old; CREATE TABLE orders (LIKE old INCLUDING ALL); COMMIT");
        bed.import("", 0..1, "");
        mirror.wait_for_log("has not created");
        drop(mirror);
        assert!(bed.run("orders").exits(3).contains("has not created"));
        let _mirror = bed.run("orders --schema a\";b");
        bed.postgres.wait_for(r#"SELECT count(*) FROM "a"";b".orders_view"#, "1");
        assert_eq!(bed.postgres.sql("SELECT count(*) FROM orders; CREATE TABLE orders_archive ()"), "0");
        bed.finish("archive orders /id=0 --dry-run").exits(3).says("has not created");
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn the_view_has_typed_columns_and_keeps_the_views_that_depend_on_it() {
        let bed = Testbed::start(&[""]);
        bed.cluster.at(1, r#"put orders 1 {"total":"19.99","at":"2026-03-01","to":{"paid":true}}"#).ok();
        bed.cluster.at(1, r#"put orders 2 {"total":1,"at":"2026-03-01t00:59:59.999999999+01:00"}"#).ok();
        bed.cluster.at(1, r#"put orders 3 {"total":"NaN","at":"2026-02-30","to":{"paid":"yes"}}"#).ok();
        bed.cluster.at(1, r#"put orders 4 {"total":"1e999999","at":"now","to":7}"#).ok();
        bed.cluster.at(1, "keyspace type orders /total=number /at=time /to/paid=boolean /items/*/qty=integer").ok();
        let mirror = bed.run("orders");
        bed.wait_for_states(&["current"]);
        assert_eq!(
            bed.postgres.sql(r#"SELECT total + 1, at, "to/paid" FROM orders_view ORDER BY key"#),
            "20.99|2026-03-01 00:00:00+00|t\n2|2026-02-28 23:59:59.999999+00|\n||\n||"
        );
        bed.postgres.sql("CREATE VIEW report AS SELECT sum(total) FROM orders_view");
        drop(mirror);
        bed.cluster.at(1, "keyspace type orders /added=text").ok();
        let mirror = bed.run("orders");
        bed.postgres.wait_for("SELECT count(added) FROM orders_view", "0");
        bed.cluster.at(1, "keyspace type orders /at=string").ok();
        mirror.wait_for_log("is outdated");
        bed.cluster.at(1, r#"put orders 5 {"total":2}"#).ok();
        bed.postgres.wait_for("SELECT sum FROM report, polyarch_relations WHERE warning IS NOT NULL", "22.99");
        bed.finish("status").exits(1).says("depend on it");
        drop(mirror);
        bed.postgres.sql("DROP VIEW report");
        let _mirror = bed.run("orders");
        bed.postgres.wait_for("SELECT at FROM orders_view WHERE key = '4'", "now");
    }

    #[test]
    #[ignore = "long, and needs PostgreSQL"]
    fn a_column_keeps_its_type_while_placements_disagree() {
        let bed = Testbed::start(&["shop-*"]);
        for shop in ["shop-1", "shop-2"] {
            bed.add_shop(shop, &[1]);
            bed.import(shop, 1..2, "");
        }
        bed.cluster.at(1, "keyspace type orders /id=number --placement shop-1").ok();
        let mirror = bed.run("orders --placement shop-*");
        bed.wait_for_states(&["current"; 2]);
        drop(mirror);
        bed.cluster.at(1, "keyspace type orders /id=string --placement shop-2").ok();
        let _mirror = bed.run("orders --placement shop-*");
        bed.wait_for_states(&["current"; 2]);
        bed.postgres.wait_for("SELECT count(warning) FROM polyarch_relations", "1");
        bed.finish("status").exits(1).says("different types in shop-1 and shop-2");
        assert_eq!(bed.postgres.sql("SELECT sum(id) FROM orders_view"), "2");
    }
}

//! The tables, the cursor and the archive that a released mirror has left in PostgreSQL.

use std::fs;

use super::testbed::Testbed;
use crate::support::archives::{install_released_hub, unpack_released};

/// The node raises the level, which can change what a read returns.
#[test]
#[ignore = "needs PostgreSQL"]
fn the_table_and_the_archive_of_0_8_0_are_continued_after_one_listing() {
    continue_mirror("0.8.0", (1.0, 4.0));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_table_and_the_archive_of_0_9_0_are_continued_without_a_listing() {
    continue_mirror("0.9.0", (0.0, 3.0));
}

fn continue_mirror(version: &str, listings_and_keys: (f64, f64)) {
    let fixture = unpack_released(version, "sites");
    let mut cluster = install_released_hub(fixture.path());
    cluster.node(1).serve();
    cluster.wait_until_equal_in("shop-07", &[1]);
    let testbed = Testbed::of(cluster);
    let postgres = &testbed.postgres;
    postgres.sql(&fs::read_to_string(fixture.path().join("mirror.sql")).unwrap());
    let unchanged =
        "SELECT key, doc, conflicts, raw, mirrored_at FROM orders WHERE key IN ('kept', 'raw') ORDER BY key";
    let before = postgres.sql(unchanged);
    testbed.wait_for_states(&["stopped"]);

    // Since the dump, one order was added and one changed, and the order with the long key was deleted.
    let mirror = testbed.run("orders --placement shop-07");
    let totals = "SELECT string_agg(key || '=' || total, ' ' ORDER BY key) FROM orders_view";
    postgres.wait_for(totals, "added=4.50 changed=9.00 kept=4.50 raw=1");
    // The shop's own node does not run.
    testbed.wait_for_states(&["incomplete"]);
    testbed.finish("status --allow-partial").ok();
    assert_eq!((mirror.metric("listings_total"), mirror.metric("keys_total")), listings_and_keys);
    assert_eq!(postgres.sql(unchanged), before);

    testbed.finish("archive orders /total>5 --placement shop-07 --yes").ok();
    let archived = "SELECT key, polyarch_number(doc->>'total') FROM orders_archive ORDER BY key";
    assert_eq!(postgres.sql(archived), "archived|4.50\nchanged|9.00");
    postgres.wait_for(totals, "added=4.50 kept=4.50 raw=1");
}

//! Documents with a schema in a cluster of two releases.

use std::path::Path;

use serde_json::json;

use crate::old_binary::OldBinary;
use crate::support::{BINARY, Cluster, EQUAL_MAX};

const NODES: [u32; 2] = [1, 2];

#[test]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
fn a_node_of_the_previous_release_and_an_upgraded_one_store_and_count_the_same_orders() {
    let old = OldBinary::previous();
    let mut cluster = Cluster::start_of(&old.path, 2, "");
    let schema = cluster.node(1).config().with_file_name("schema.toml");
    let text = r#"
        [keyspaces.orders]
        kind = "doc"
        require = ["/shop", "/items/*/sku"]
        indexes = [["/shop", "/total"]]
        fields = { "/total" = { merge = "sum" }, "/tags" = { merge = "set" }, "/items" = { merge = "list:sku" } }
    "#;
    std::fs::write(&schema, text).unwrap();
    cluster.at(1, &format!("schema apply {}", schema.display())).ok();
    cluster.wait_until_equal(&NODES, EQUAL_MAX);
    let node = cluster.node(2);
    node.kill();
    node.set_binary(Path::new(BINARY));
    node.serve();

    let items = json!([{"count": 2, "sku": "tea"}, {"count": 1, "sku": "cup"}]);
    let mut order = json!({"items": items, "shop": "north", "tags": ["gift", "web"], "total": 19.99});
    for id in NODES {
        cluster.at(id, &format!("put orders {id} {order}")).ok();
    }
    cluster.wait_until_equal(&NODES, EQUAL_MAX);
    order["items"].as_array_mut().unwrap().insert(1, json!({"count": 1, "sku": "jam"}));
    for (id, other) in [(1, 2), (2, 1)] {
        cluster.at(id, &format!("put orders {other} {order}")).ok();
    }
    cluster.wait_until_equal(&NODES, EQUAL_MAX);
    for id in NODES {
        for key in NODES {
            assert_eq!(cluster.at(id, &format!("get orders {key}")).ok().json(), order);
        }
        let report = cluster.at(id, "report orders --by /shop --sum /total").ok();
        assert!(report.text().ends_with("\t2\t39.98\n"), "{}", report.text());
    }
}

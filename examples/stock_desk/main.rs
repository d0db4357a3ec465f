//! A warehouse and a shop count the same stock. A custom merge rule chooses between their counts, and a counter adds up
//! their sales.
//!
//! A merge rule must give the same result on every node, in whatever order and grouping the writes arrive. Polyarch
//! searches for a counterexample before it accepts a rule.
//!
//! ```sh
//! cargo run --example stock_desk
//! ```

#[path = "../cluster/mod.rs"]
mod cluster;

use cluster::{AnyError, Cluster};
use polyarch::client::{FieldRule, FieldRules};
use polyarch::node::{Candidate, FieldMerge};
use polyarch::{KeyspaceKind, Node};
use serde_json::{Value, json};

/// Chooses the smallest count, which prevents overselling. Values that are not counts are ignored.
struct SafeCount;

impl FieldMerge for SafeCount {
    fn merge(&self, _path: &str, candidates: &[Candidate]) -> Option<Value> {
        let counts = candidates.iter().filter_map(|candidate| candidate.value.as_u64());
        counts.min().map(Value::from)
    }
}

/// The average does not converge: the result depends on the order in which a node receives the counts.
fn average(_path: &str, candidates: &[Candidate]) -> Option<Value> {
    let counts: Option<Vec<f64>> = candidates.iter().map(|candidate| candidate.value.as_f64()).collect();
    let counts = counts?;
    Some((counts.iter().sum::<f64>() / counts.len() as f64).into())
}

#[tokio::main]
async fn main() -> Result<(), AnyError> {
    let refused = Node::builder().merge_rule("average", average).expect_err("the average does not converge");
    println!("The rule `average` is rejected:\n  {refused}\n");

    // A rule applies only if every member has it.
    let program = Node::builder().merge_rule("safe-count", SafeCount)?;
    let cluster = Cluster::start(3, program).await?;
    let (warehouse, shop) = (cluster.at(1), cluster.at(3));
    warehouse.create_keyspace("stock", KeyspaceKind::Doc).await?;
    warehouse.create_keyspace("sold", KeyspaceKind::Counter).await?;
    let rule = FieldRule { pattern: "/on_shelf".to_owned(), rule: "safe-count".to_owned(), is_unlawful: false };
    warehouse.set_field_rules("stock", FieldRules { rules: vec![rule] }).await?;
    warehouse.put("stock", "lamps", r#"{"on_shelf": 40, "price": 25}"#).await?;
    cluster.wait_until_equal().await?;

    println!("The shop is cut off. Both count the lamps, and both sell some.");
    cluster.cut_off(3).await?;
    warehouse.patch("stock", "lamps", r#"{"on_shelf": 38}"#).await?;
    shop.patch("stock", "lamps", r#"{"on_shelf": 35}"#).await?;
    for _ in 0..3 {
        warehouse.increment("sold", "lamps", 1).await?;
        shop.increment("sold", "lamps", 2).await?;
    }
    for (name, site) in [("warehouse", &warehouse), ("shop", &shop)] {
        println!("  {name}: {} sold", site.counter("sold", "lamps").await?.unwrap_or(0));
    }

    cluster.bring_back(3).await?;
    for site in [&warehouse, &shop] {
        let stock = site.documents::<Value>("stock").get("lamps").await?;
        assert_eq!(stock, Some(json!({"on_shelf": 35, "price": 25})), "the rule gives the same result at both sites");
        assert_eq!(site.counter("sold", "lamps").await?, Some(9), "each sale counts once");
    }
    println!("The shop is reconnected. Both sites show 35 in stock and 9 sold.");
    cluster.stop().await;
    Ok(())
}

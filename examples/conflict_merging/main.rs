//! A customer changes one cart at two sites while they are cut off. An `mv` keyspace keeps both carts, and the program
//! merges them: with a function, or field by field.

use std::collections::BTreeSet;

use polyarch::{FieldMerger, KeyspaceKind, TestCluster};

#[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
struct Cart {
    items: BTreeSet<String>,
    tip: u32,
}

fn fullest(carts: Vec<Cart>) -> Cart {
    carts.into_iter().max_by_key(|cart| cart.items.len()).unwrap_or_default()
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = TestCluster::start(2).await?;
    cluster.client(1).ensure_keyspace("carts", KeyspaceKind::Mv).await?;
    let paris = cluster.client(1).registers::<Cart>("carts");
    let rome = cluster.client(2).registers::<Cart>("carts");

    cluster.cut(2).await?;
    paris.edit("ada", |cart| cart.items.extend(["bread".into(), "cheese".into()])).or_default().await?;
    rome.put("ada", &Cart { items: ["tea".into()].into(), tip: 2 }).await?;
    cluster.heal(2).await?;

    let siblings = paris.siblings("ada").await?.ok_or("the cart is missing")?;
    for (server_id, cart) in siblings.by_server() {
        println!("node {server_id} wrote {cart:?}");
    }

    // A read merges without writing.
    println!("the fullest is {:?}", paris.clone().merge_with(fullest).get("ada").await?);

    // An edit stores the merged value, which resolves the conflict at all sites.
    let by_fields = paris.merge_fields(FieldMerger::new([("/items", "union"), ("/tip", "max")])?);
    by_fields.edit("ada", |cart| cart.tip += 1).await?;
    cluster.sync().await?;
    println!("both sites have {:?}", rome.get("ada").await?);
    cluster.stop().await;
    Ok(())
}

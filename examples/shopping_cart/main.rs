//! Two devices edit one shopping cart concurrently, while one of them is offline.
//!
//! The products are a set, in which an add wins over a concurrent remove. The delivery details are a document, whose
//! fields merge independently.
//!
//! ```sh
//! cargo run --example shopping_cart
//! ```

#[path = "../cluster/mod.rs"]
mod cluster;

use cluster::{AnyError, Cluster};
use polyarch::client::{FieldRule, FieldRules};
use polyarch::{Client, KeyspaceKind, Node};
use serde_json::Value;

#[tokio::main]
async fn main() -> Result<(), AnyError> {
    let cluster = Cluster::start(3, Node::builder()).await?;
    let (laptop, phone) = (cluster.at(1), cluster.at(3));

    // The kind of a keyspace determines how concurrent writes are merged.
    laptop.create_keyspace("carts", KeyspaceKind::Set).await?;
    laptop.create_keyspace("deliveries", KeyspaceKind::Doc).await?;
    // Each field of a document can have a merge rule. `union` keeps the delivery notes of both writers.
    let rule = FieldRule { pattern: "/notes".to_owned(), rule: "union".to_owned(), is_unlawful: false };
    laptop.set_field_rules("deliveries", FieldRules { rules: vec![rule] }).await?;

    laptop.add("carts", "ada", ["apples", "bread"]).await?;
    laptop.put("deliveries", "ada", r#"{"street": "1 Lovelace Road", "notes": ["ring twice"]}"#).await?;
    cluster.wait_until_equal().await?;
    println!("Ada's cart: {}", cart(&laptop).await?);

    println!("\nThe phone is offline. Both devices keep writing.");
    cluster.cut_off(3).await?;
    phone.add("carts", "ada", ["cheese"]).await?;
    phone.add("carts", "ada", ["bread"]).await?; // Concurrent with the remove below.
    phone.update("deliveries", "ada", |delivery| add_note(delivery, "mind the cat")).await?;
    laptop.remove("carts", "ada", ["bread"]).await?;
    laptop.add("carts", "ada", ["tea"]).await?;
    laptop
        .update("deliveries", "ada", |delivery| {
            delivery["slot"] = "evening".into();
            add_note(delivery, "call first");
        })
        .await?;
    println!("  laptop: {}", cart(&laptop).await?);
    println!("  phone:  {}", cart(&phone).await?);

    println!("\nThe phone is online again.");
    cluster.bring_back(3).await?;
    for device in [&laptop, &phone] {
        // The phone's add of bread was concurrent with the laptop's remove, so the bread stays.
        assert_eq!(cart(device).await?, "apples, bread, cheese, tea");
        let delivery = device.get("deliveries", "ada").await?.expect("the delivery exists");
        let delivery = String::from_utf8_lossy(delivery.single_value()?).into_owned();
        let notes = r#"["call first","mind the cat","ring twice"]"#;
        assert_eq!(delivery, format!(r#"{{"notes":{notes},"slot":"evening","street":"1 Lovelace Road"}}"#));
    }
    println!("  both:   {}", cart(&phone).await?);
    println!("The changes of both devices were merged automatically.");
    cluster.stop().await;
    Ok(())
}

fn add_note(delivery: &mut Value, note: &str) {
    if let Some(notes) = delivery["notes"].as_array_mut() {
        notes.push(note.into());
    }
}

async fn cart(client: &Client) -> Result<String, AnyError> {
    let products = client.get("carts", "ada").await?;
    let products = products.iter().flat_map(|products| products.values());
    Ok(products.map(|product| String::from_utf8_lossy(product)).collect::<Vec<_>>().join(", "))
}

//! Two users edit one typed document at two partitioned sites.
//!
//! Changes to different fields are merged. A field that both users changed keeps both values until a later write
//! resolves the conflict, and `explain` shows the origin of each value.
//!
//! ```sh
//! cargo run --example profile_editor
//! ```

#[path = "../cluster/mod.rs"]
mod cluster;

use cluster::{AnyError, Cluster};
use polyarch::client::{Explanation, FieldOutcome};
use polyarch::{KeyspaceKind, Node};
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct User {
    name: String,
    city: String,
    phone: String,
    title: String,
}

#[tokio::main]
async fn main() -> Result<(), AnyError> {
    let cluster = Cluster::start(3, Node::builder()).await?;
    let (london, paris) = (cluster.at(1), cluster.at(3));
    london.create_keyspace("profiles", KeyspaceKind::Doc).await?;
    let (in_london, in_paris) = (london.documents::<User>("profiles"), paris.documents::<User>("profiles"));
    let ada = User { name: "Ada".into(), city: "London".into(), phone: "1".into(), title: "Countess".into() };
    in_london.put("ada", &ada).await?;
    cluster.wait_until_equal().await?;

    println!("The link between London and Paris is cut. Both edit Ada's profile.");
    cluster.cut_off(3).await?;
    // `update` reads the document, applies the closure, and writes only the fields that changed.
    in_london
        .update("ada", |profile| {
            profile.phone = "2".into();
            profile.title = "Lady".into();
        })
        .await?;
    in_paris
        .update("ada", |profile| {
            profile.city = "Paris".into();
            profile.title = "Mathematician".into();
        })
        .await?;

    cluster.bring_back(3).await?;
    let merged = in_london.get("ada").await?.expect("the profile exists");
    println!("\nThe link is healed. Both sites read:\n  {merged:?}");
    assert_eq!(in_paris.get("ada").await?, Some(merged));

    println!("\nThe phone and the city each had one writer. The title had two:");
    let explanation = paris.explain("profiles", "ada").await?;
    println!("{}", conflicting(&explanation));
    assert_eq!(conflicting(&explanation).lines().count(), 3);

    println!("\nA new write of the title resolves the conflict at both sites.");
    in_london.patch("ada", &serde_json::json!({"title": "Mathematician"})).await?;
    cluster.wait_until_equal().await?;
    assert_eq!(conflicting(&paris.explain("profiles", "ada").await?), "");
    let resolved = in_paris.get("ada").await?.expect("the profile exists");
    println!("  {resolved:?}");
    assert_eq!(resolved, User { city: "Paris".into(), phone: "2".into(), title: "Mathematician".into(), ..ada });
    cluster.stop().await;
    Ok(())
}

/// Describes the fields that have conflicting values, with the origin of each value.
fn conflicting(explanation: &Explanation) -> String {
    let mut lines = Vec::new();
    for field in explanation.fields.iter().filter(|field| matches!(field.outcome, FieldOutcome::Kept(_))) {
        lines.push(format!("  {} has {} values:", field.path.as_str(), field.siblings.len()));
        for sibling in &field.siblings {
            let value = String::from_utf8_lossy(&sibling.value);
            lines.push(format!("    {value}, written at server {}", sibling.dot.origin.server_id));
        }
    }
    lines.join("\n")
}

//! Five sites in a ring read their settings from a local node. One value loses a conflict, and is restored from the
//! conflict ledger.
//!
//! In an `lww` keyspace, the later of two concurrent writes wins. The ledger keeps the losing value, so that it can be
//! restored by its GTID.
//!
//! ```sh
//! cargo run --example config_sync
//! ```

#[path = "../cluster/mod.rs"]
mod cluster;

use cluster::{AnyError, Cluster};
use polyarch::client::{ConflictState, ConflictView, Topology};
use polyarch::{Client, KeyspaceKind, Node, Session};

/// The site of each node, in order of server ids.
const SITES: [&str; 5] = ["Amsterdam", "Bergen", "Cairo", "Delhi", "Evora"];

#[tokio::main]
async fn main() -> Result<(), AnyError> {
    let cluster = Cluster::start(5, Node::builder()).await?;
    let sites = [1, 2, 3, 4, 5].map(|server_id| cluster.at(server_id));
    let [amsterdam, bergen, _, delhi, _] = &sites;
    // Each site is linked only to its two neighbours. Writes travel around the ring in both directions.
    amsterdam.set_topology(&Topology::Ring).await?;
    amsterdam.create_keyspace("settings", KeyspaceKind::Lww).await?;
    amsterdam.put("settings", "rate-limit", "100").await?;
    cluster.wait_until_equal().await?;
    println!("The limit is {} everywhere.", shown_by_all(&sites).await?);

    println!("\nDelhi is cut off. Amsterdam raises the limit, and Delhi lowers it by mistake.");
    cluster.cut_off(4).await?;
    amsterdam.put("settings", "rate-limit", "250").await?;
    delhi.put("settings", "rate-limit", "10").await?;

    cluster.bring_back(4).await?;
    let limit = shown_by_all(&sites).await?;
    println!("\nDelhi is reconnected. Its write was later, so the limit is {limit} everywhere.");
    assert_eq!(limit, "10");

    println!("\nEvery site's ledger has both values:");
    let conflict = conflict_at(bergen).await?;
    assert_eq!(conflict.state, ConflictState::Merged, "a rule chose the value, and no write has followed");
    for value in &conflict.values {
        let text = value.known.as_ref().map(|(_, text)| String::from_utf8_lossy(text)).unwrap_or_default();
        println!("  {text}, written in {} by {}", SITES[value.dot.origin.server_id as usize - 1], value.dot);
    }

    println!("\nBergen restores Amsterdam's value by its GTID.");
    let lost = conflict.values.iter().find(|value| value.dot.origin.server_id == 1).expect("Amsterdam wrote a value");
    bergen.restore("settings", "rate-limit", None, lost.dot).await?;
    cluster.wait_until_equal().await?;
    let limit = shown_by_all(&sites).await?;
    println!("The limit is {limit} everywhere.");
    assert_eq!(limit, "250");
    // The ledger still has Delhi's value, so the restore can be undone.
    assert_eq!(conflict_at(delhi).await?.state, ConflictState::Settled);
    cluster.stop().await;
    Ok(())
}

/// The limit, if all sites agree on it.
async fn shown_by_all(sites: &[Session]) -> Result<String, AnyError> {
    let mut shown = Vec::new();
    for site in sites {
        let limit = site.get("settings", "rate-limit").await?.expect("the limit is set");
        shown.push(String::from_utf8_lossy(limit.single_value()?).into_owned());
    }
    let do_agree = shown.windows(2).all(|pair| pair[0] == pair[1]);
    match do_agree {
        true => Ok(shown.swap_remove(0)),
        false => Err(format!("the sites do not agree: {shown:?}").into()),
    }
}

/// The setting's only conflict, from a site's ledger.
async fn conflict_at(site: &Client) -> Result<ConflictView, AnyError> {
    let mut conflicts = site.conflicts_of("settings", "rate-limit").await?;
    assert_eq!(conflicts.len(), 1, "{conflicts:?}");
    Ok(conflicts.remove(0))
}

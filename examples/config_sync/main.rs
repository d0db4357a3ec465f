//! Five sites in a ring watch their settings on a local node. One value loses a conflict, and is restored from the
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

use std::time::Duration;

use cluster::{AnyError, Cluster};
use futures_util::StreamExt;
use polyarch::client::{ConflictState, ConflictView, Error, Record, Topology, Watch};
use polyarch::{Client, KeyspaceKind, Node, Session};
use tokio::sync::watch::{Receiver, channel};
use tokio::time::timeout;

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
    cluster.wait_until_equal().await?;
    let mut copies = Vec::new();
    for server_id in 1..=5 {
        copies.push(follow(cluster.at(server_id)).await?);
    }
    amsterdam.put("settings", "rate-limit", "100").await?;
    wait_for(&mut copies, "100").await?;
    println!("The limit is 100 everywhere.");

    println!("\nDelhi is cut off. Amsterdam raises the limit, and Delhi lowers it by mistake.");
    cluster.cut_off(4).await?;
    amsterdam.put("settings", "rate-limit", "250").await?;
    delhi.put("settings", "rate-limit", "10").await?;

    cluster.bring_back(4).await?;
    wait_for(&mut copies, "10").await?;
    println!("\nDelhi is reconnected. Its write was later, so the limit is 10 everywhere.");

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
    wait_for(&mut copies, "250").await?;
    println!("The limit is 250 everywhere.");
    // The ledger still has Delhi's value, so the restore can be undone.
    assert_eq!(conflict_at(delhi).await?.state, ConflictState::Settled);
    cluster.stop().await;
    Ok(())
}

/// A site's copy of the limit, which a task keeps up to date from the changes of the site's node.
async fn follow(site: Session) -> Result<Receiver<String>, AnyError> {
    // The watch starts before the first read, so that no change falls between the two.
    let mut changes = site.watch("settings", "rate-limit").await?;
    let (copy, receiver) = channel(read_limit(&site).await?);
    tokio::spawn(async move {
        while let Some(change) = changes.next().await {
            // A change can be the loser of a conflict, so the site reads the merged value. That also handles a reset.
            match change {
                Ok(_) => _ = read_limit(&site).await.map(|limit| copy.send_replace(limit)),
                Err(error) if Watch::is_transient(&error) => {}
                Err(error) => eprintln!("the watch has ended: {error}"),
            }
        }
    });
    Ok(receiver)
}

async fn read_limit(site: &Session) -> Result<String, Error> {
    let limit = site.get("settings", "rate-limit").await?;
    Ok(limit.iter().flat_map(Record::values).map(|value| String::from_utf8_lossy(value)).collect())
}

/// Waits until every site's copy has this value.
async fn wait_for(copies: &mut [Receiver<String>], expected: &str) -> Result<(), AnyError> {
    for copy in copies {
        timeout(Duration::from_secs(30), copy.wait_for(|limit| limit == expected)).await??;
    }
    Ok(())
}

/// The setting's only conflict, from a site's ledger.
async fn conflict_at(site: &Client) -> Result<ConflictView, AnyError> {
    let mut conflicts = site.conflicts_of("settings", "rate-limit").await?;
    assert_eq!(conflicts.len(), 1, "{conflicts:?}");
    Ok(conflicts.remove(0))
}

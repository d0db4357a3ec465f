//! Commands at one node, and the records that nodes store.

use std::time::Duration;

use polyarch_client::{BucketScan, Bytes, Client, DIGEST_BUCKETS, RecordOutline};

use super::{Cluster, Finished};

const SWEPT_WITHIN: Duration = Duration::from_secs(120);

impl Cluster {
    /// Runs a command on one node. The arguments are separated by spaces.
    pub(crate) fn at(&self, server_id: u32, line: &str) -> Finished {
        self.at_with_input(server_id, line, b"")
    }

    pub(crate) fn at_with_input(&self, server_id: u32, line: &str, input: &[u8]) -> Finished {
        self.polyarch_with_input(line.split(' ').chain(["--node", &self.address(server_id)]), input)
    }

    pub(crate) fn keyspace_id(&self, name: &str) -> String {
        let keyspaces = self.at(1, "keyspace list --json").ok().json_lines();
        let keyspace = keyspaces.iter().find(|keyspace| keyspace["name"] == name).expect("the keyspace exists");
        keyspace["id"].as_str().expect("an id is text").to_owned()
    }

    /// Waits until no node stores a record of the keyspace with this id, visible or not.
    pub(crate) async fn wait_until_swept(&self, keyspace_id: &str) {
        let swept = async {
            for client in self.server_ids().into_iter().map(|id| self.client_of(id)) {
                while stored_records(&client, keyspace_id).await > 0 {
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
            }
        };
        tokio::time::timeout(SWEPT_WITHIN, swept).await.expect("the sweeper deletes all records");
    }
}

/// Counts the records in a node's store, including those that reads hide.
pub(crate) async fn stored_records(client: &Client, keyspace_id: &str) -> usize {
    stored_keys(client, keyspace_id).await.len()
}

/// The keys of those records.
pub(crate) async fn stored_keys(client: &Client, keyspace_id: &str) -> Vec<Bytes> {
    let mut keys = Vec::new();
    let mut next = Some(Bytes::new());
    while let Some(from) = next {
        let scan = BucketScan { buckets: (0..DIGEST_BUCKETS as u16).collect(), from, limit: 1_000 };
        let page = client.scan_buckets(scan).await.expect("the node responds");
        let all = page.records.iter().map(|RecordOutline { key, .. }| key);
        keys.extend(all.filter(|key| key.keyspace().to_string() == keyspace_id).map(|key| key.key_bytes()));
        next = page.next;
    }
    keys
}

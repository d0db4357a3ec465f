//! A member that never rejoins. The disk use of the others grows neither with the writes that it misses nor with
//! keys that are written and deleted again.

use serde_json::Value;

use super::load::{SHORT_LOG, cluster, count, delete, put};
use super::{EQUAL_WITHIN, turn};
use crate::support::writers::size;
use crate::support::{Cluster, bytes_of, command, eventually, finish};

/// `log_mib_max`, the current segment, and the segments that no checkpoint covers yet.
const LOG_BYTES_MAX: u64 = 8 << 20;
/// The overwrites of one key after each round. They total several times what memory and log hold between two
/// checkpoints.
const FILLERS: usize = 64;
const FILLER_BYTES: usize = 64 << 10;
/// The maximum growth from the first round to the second.
const GROWTH_MAX: f64 = 1.1;

/// What a node stores after a round.
#[derive(Debug)]
struct Kept {
    records: u64,
    #[expect(dead_code, reason = "it is printed; that it is bounded is waited for")]
    log_bytes: u64,
    /// The small files other than the log and the state store.
    metadata_bytes: u64,
    /// The size of sled's directory. It is only printed, because sled frees space at unpredictable times.
    #[expect(dead_code, reason = "it is printed")]
    state_bytes: u64,
}

fn kept(cluster: &mut Cluster, id: u32) -> Kept {
    let data = cluster.node(id).data_dir();
    let mut verify = command();
    verify.args(["verify", "--json"]).arg(&data);
    let report: Value = finish(verify, b"").ok().json();
    let (log_bytes, state_bytes) = (bytes_of(&data.join("log")), bytes_of(&data.join("state")));
    Kept {
        records: report["state_records"].as_u64().expect("it is a number"),
        log_bytes,
        metadata_bytes: bytes_of(&data) - log_bytes - state_bytes,
        state_bytes,
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn disk_use_stays_bounded_under_puts_and_deletes_while_a_member_is_offline() {
        let _turn = turn().await;
        let keys = size("POLYARCH_REJOIN_KEYS", 10_000);
        let mut cluster = cluster(SHORT_LOG).await;
        cluster.node(3).kill();
        let mut rounds = Vec::new();
        for round in 1..=2 {
            put(&cluster.client_of(1), "key", keys).await;
            cluster.wait_until_equal(&[1, 2], EQUAL_WITHIN);
            delete(&cluster.client_of(2), "key", keys).await;
            cluster.wait_until_equal(&[1, 2], EQUAL_WITHIN);
            // Overwrite one key until checkpoints cover all earlier writes.
            for _ in 0..FILLERS {
                let filled = cluster.client_of(1).put("k", "filler", vec![b'f'; FILLER_BYTES]).await;
                filled.expect("node 1 takes writes");
            }
            cluster.wait_until_equal(&[1, 2], EQUAL_WITHIN);
            for id in [1, 2] {
                assert_eq!(count(&cluster.client_of(id), "key").await.expect("the node answers"), 0);
                // The node checks its log retention once a second.
                let log = cluster.node(id).data_dir().join("log");
                eventually("the log to be cut", EQUAL_WITHIN, || (bytes_of(&log) <= LOG_BYTES_MAX).then_some(()));
                cluster.node(id).stop();
                let kept = kept(&mut cluster, id);
                println!("round {round}, node {id}: {kept:?}");
                rounds.push(kept);
            }
            for id in [1, 2] {
                cluster.node(id).serve();
            }
            cluster.wait_until_equal(&[1, 2], EQUAL_WITHIN);
        }
        for (first, second) in rounds[..2].iter().zip(&rounds[2..]) {
            // One record or one page does not count as growth. The log is bounded, and its exact size depends on timing.
            let grows = |first: u64, second: u64, unit: u64| second as f64 > first as f64 * GROWTH_MAX + unit as f64;
            assert!(!grows(first.records, second.records, 1), "records: {first:?}, {second:?}");
            assert!(!grows(first.metadata_bytes, second.metadata_bytes, 4_096), "metadata: {first:?}, {second:?}");
        }
    }
}

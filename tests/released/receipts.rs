//! The receipts of 0.9.0 still answer retries.
//!
//! A node answers from a receipt however old its key is, and deletes no receipt for ten minutes after its start. These
//! tests therefore pass at any date. The receipts in `partition.tar.gz` are of 2020.

use polyarch::client::Bytes;
use polyarch_model::api::Refusal;
use polyarch_model::api::WireLayout;
use polyarch_model::api::redis::Replies;
use polyarch_model::codec::{self, Kind};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::scan::ScanBudget;
use polyarch_store::state::{ScanRange, StateConfig, StateDirectory, StateOpener, StateStore};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::removals::install_partition;
use crate::support::Cluster;
use crate::{Fixture, PREFIXES, Source, open};

/// The name of each write in `make-fixtures.sh`, and its arguments.
const WRITES: [(&str, &[&str]); 5] = [
    ("increment", &["increment", "visits", "PREFIX", "5"]),
    ("put", &["put", "offers", "PREFIX/once", "first", "--ttl", "36500d", "--if-absent", "--local"]),
    ("delete", &["delete", "offers", "PREFIX/once"]),
    ("patch", &["patch", "parcels", "PREFIX/once", r#"{"city": "Oslo"}"#]),
    ("sum", &["increment", "parcels", "PREFIX/once", "3", "--field", "/scans"]),
];

#[test]
fn a_retry_of_a_write_of_0_9_0_has_no_second_effect() {
    for source in Source::ALL {
        check_retries(&open("0.9.0", source));
    }
    let (mut cluster, _) = install_partition();
    cluster.node(1).serve();
    check_retries(&cluster);
}

fn check_retries(cluster: &Cluster) {
    let node = ["--node", &cluster.address(1)];
    for prefix in PREFIXES {
        for (name, arguments) in WRITES {
            let first = cluster.at(1, &format!("get sessions receipts/{prefix}/{name}")).ok().json();
            let options = ["--json", "--idempotency-key", first["key"].as_str().unwrap()];
            let send = |arguments: &[&str]| {
                cluster
                    .polyarch(arguments.iter().chain(&options).chain(&node).map(|word| word.replace("PREFIX", prefix)))
            };
            assert_eq!(send(arguments).ok().json()["gtid"], first["gtid"].as_str().unwrap(), "{name}");
            send(&["increment", "visits", "PREFIX", "6"]).exits(3).says("already used for a different write");
        }
        assert_eq!(cluster.at(1, &format!("get visits {prefix}")).ok().text().trim(), "5");
        assert_eq!(cluster.at(1, &format!("get offers {prefix}/once")).ok().text(), "last");
        let parcel = cluster.at(1, &format!("get parcels {prefix}/once")).ok().json();
        assert_eq!(parcel, json!({"title": "Tea", "city": "Rome", "scans": 3}));
    }
}

/// Only the process that sent a batch can repeat it, so this test decodes what a leader would return to that process.
#[test]
fn the_receipt_of_a_certified_redis_batch_of_0_9_0_has_its_reply() {
    let fixture = Fixture::unpack("0.9.0", "sled");
    let state = StateDirectory::on_disk(fixture.data(), StateConfig::default()).open().unwrap();
    let page = state.scan(&ScanRange::prefix(KeyspaceId::RECEIPTS, &[]), ScanBudget::records(10_000)).unwrap();
    let mut replies = Vec::new();
    // The byte after the session distinguishes it from an idempotency key, and a saved read has no such byte.
    for (_, record) in page.records.iter().filter(|(key, _)| matches!(key.key().get(16..), Some([0xff, _, ..]))) {
        let (_batch, outcomes): (u64, Vec<Bytes>) = decode(&record.fields()[0].siblings()[0].value);
        for outcome in outcomes {
            replies.push(
                WireLayout::take_from_bytes::<Result<Replies, Refusal>>(&outcome)
                    .unwrap()
                    .0
                    .unwrap()
                    .with_decoded_values()
                    .values,
            );
        }
    }
    assert!(replies.iter().any(|values| format!("{values:?}") == "[Integer(4242)]"), "{replies:?}");

    let cluster = open("0.9.0", Source::Sled);
    for prefix in PREFIXES {
        cluster.redis(1).expect(&format!("SELECT 1; INCR {prefix}:receipt"), "OK; 4243");
    }
}

/// Decodes a value that has no envelope.
fn decode<T: DeserializeOwned>(bytes: &[u8]) -> T {
    let envelope = codec::encode(Kind::System, &());
    codec::decode(Kind::System, &[&envelope[..], bytes].concat()).unwrap()
}

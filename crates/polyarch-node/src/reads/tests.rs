//! Scans of real records.

use polyarch_model::api::{Response, ScanRequest};

use crate::fixtures::{Store, names};

#[tokio::test]
async fn a_scan_in_either_order_pages_through_the_granted_prefixes_and_names_no_other_key() {
    for keyspace in ["doc", "lww", "set"] {
        let mut store = Store::new();
        for key in ["a", "b1", "b2", "c", "e1", "f"] {
            store.put(keyspace, key, "1");
        }
        let mut ada = store.reader(keyspace, &["b", "d", "e"]);
        for (read, expected) in [
            (super::Reads::granted_scan as fn(_, &_, &_) -> _, ["b1", "b2", "e1"]),
            (super::Reads::reverse_scan, ["e1", "b2", "b1"]),
        ] {
            let mut scan = ScanRequest {
                keyspace: keyspace.to_owned(),
                prefix: "".into(),
                after: None,
                limit: 1,
                ..ScanRequest::default()
            };
            let mut keys = Vec::new();
            loop {
                let Ok(Response::Page((page, next), _)) = read(&store.reads, &scan, ada.current()) else { panic!() };
                keys.extend(names(&page));
                let Some(next) = next else { break };
                assert!(next.starts_with(b"b") || next.starts_with(b"e"), "{next:?}");
                scan.after = Some(next);
            }
            assert_eq!(keys, expected, "{keyspace}");
        }
    }
}

//! Reads of markers, expired values and large keys.

use bytes::Bytes;
use polyarch_crdt::expiry::{self, Expiry};
use polyarch_crdt::marker::Marker;
use polyarch_crdt::{Dot, Hlc, Origin, Record, Sibling};
use polyarch_model::api::admin::KeyspaceStats;
use polyarch_model::api::documents::PageRead;
use polyarch_model::api::{ClientResponse, Read, Response, ScanRequest, WireLayout};

use super::{Step, keyspace_stats};
use crate::fixtures::{Store, names};

/// Each sibling has its field, and the number of its write. A greater number is a later write at another server.
fn record(siblings: impl IntoIterator<Item = (&'static str, u32, Bytes)>) -> Record {
    let mut record = Record::default();
    for (path, write, value) in siblings {
        let dot = Dot::new(Origin::new(10 + write, 1), 1);
        let hlc = Hlc::new(1_700_000_000_000 + u64::from(write), 0);
        record.add_siblings(&path.into(), [Sibling { dot, hlc, value }]);
    }
    record
}

fn deleted() -> Record {
    record([("", 1, Marker::Latest.encode())])
}

fn with_hidden_loser() -> Record {
    record([("", 1, "loser".into()), ("", 2, Marker::Latest.encode())])
}

fn expiring(path: &'static str, deadline_ms: u64) -> Record {
    record([(path, 1, "1".into()), (expiry::FIELD, 1, Expiry { deadline_ms, dots: Vec::new() }.encode())])
}

fn scan(store: &Store, keyspace: &str, limit: u32, is_reverse: bool) -> PageRead {
    let scan = ScanRequest { keyspace: keyspace.to_owned(), limit, is_reverse, ..ScanRequest::default() };
    let mut admin = store.admin();
    let response = if is_reverse {
        store.reads.reverse_scan(&scan, admin.current())
    } else {
        store.reads.granted_scan(&scan, admin.current())
    };
    let Ok(Response::Page(page, _)) = response else { panic!("{response:?}") };
    page
}

fn read(store: &Store, read: Read) -> Response {
    let Step::Done(response) = store.reads.read(read).unwrap() else { panic!("it reads one record") };
    response
}

fn explained_values(store: &Store, keyspace: &str, key: &'static str) -> Vec<Bytes> {
    let response = read(store, Read::Explain { keyspace: keyspace.to_owned(), key: key.into() });
    let Response::Explained(explanation) = response else { panic!("{response:?}") };
    explanation.fields.into_iter().flat_map(|field| field.siblings).map(|sibling| sibling.value).collect()
}

#[tokio::test]
async fn a_page_is_full_despite_absent_keys_and_has_a_key_that_was_written_among_them() {
    for (keyspace, absent) in
        [("lww", deleted()), ("lww", with_hidden_loser()), ("mv", expiring("", 1)), ("doc", expiring("/n", 1))]
    {
        let mut store = Store::new();
        store.plant(keyspace, (0..3_000).map(|number| (format!("{number:04}"), absent.clone())));
        let first_key = |store: &Store, is_reverse| names(&scan(store, keyspace, 1, is_reverse).0);
        assert_eq!(scan(&store, keyspace, 1, false), PageRead::default());
        store.put(keyspace, "1500+", "{}");
        assert_eq!([first_key(&store, false), first_key(&store, true)], [["1500+"], ["1500+"]]);
        store.put(keyspace, "0700+", "{}");
        store.put(keyspace, "2300+", "{}");
        assert_eq!([first_key(&store, false), first_key(&store, true)], [["0700+"], ["2300+"]]);
        assert_eq!(names(&scan(&store, keyspace, 3, false).0), ["0700+", "1500+", "2300+"]);
    }
}

#[tokio::test]
async fn neither_the_stats_nor_an_explanation_take_a_marker_for_a_value() {
    let mut store = Store::new();
    let records = [
        ("deleted", deleted()),
        ("hidden", with_hidden_loser()),
        ("won", record([("", 1, Marker::Latest.encode()), ("", 2, "winner".into())])),
        ("expired", expiring("", 1)),
        ("due", expiring("", expiry::NEVER - 1)),
    ];
    store.plant("lww", records.map(|(key, record)| (key.to_owned(), record)));
    let bytes = ["won", "winner", "due", "1"].concat().len() as u64;
    let mut stats = KeyspaceStats::default();
    (stats.keys, stats.bytes, stats.conflicting_keys) = (2, bytes, 2);
    (stats.expiring_keys, stats.expired_keys) = (1, 1);
    assert_eq!(keyspace_stats(&store.reads.view, "lww", None), Ok(Response::KeyspaceStats { stats, next: None }));

    assert_eq!(explained_values(&store, "lww", "won"), ["winner"]);
    for key in ["deleted", "hidden", "expired"] {
        assert!(explained_values(&store, "lww", key).is_empty(), "{key}");
    }
}

#[tokio::test]
async fn a_key_with_20_mb_of_siblings_is_read_scanned_and_explained() {
    let mut store = Store::new();
    let value = Bytes::from(vec![b'x'; 1 << 20]);
    store.plant("mv", [("large".to_owned(), record((1..=20).map(|write| ("", write, value.clone()))))]);
    store.put("mv", "a", "1");
    store.put("mv", "z", "1");

    let response = read(&store, Read::Get { keyspace: "mv".to_owned(), key: "large".into(), is_stale: false });
    for layout in [WireLayout::Current, WireLayout::Previous] {
        let frame = ClientResponse { id: 1, result: Ok(response.clone()) }.encode_as(layout);
        let Ok(Response::Record(read, _)) = ClientResponse::decode(&frame).unwrap().result else { panic!() };
        assert_eq!(read.view.siblings.len(), 20);
    }
    assert_eq!(explained_values(&store, "mv", "large").len(), 20);

    let mut scan = ScanRequest { keyspace: "mv".to_owned(), limit: 10, ..ScanRequest::default() };
    let mut siblings = Vec::new();
    loop {
        let response = store.reads.granted_scan(&scan, store.admin().current());
        let Ok(Response::Page((page, next), _)) = response else { panic!() };
        siblings.extend(page.iter().map(|(_, read)| read.view.siblings.len()));
        let Some(next) = next else { break };
        scan.after = Some(next);
    }
    assert_eq!(siblings, [1, 20, 1]);
}

//! Live state that follows real writes.

use polyarch_crdt::marker::Marker;
use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, Record, Sibling};
use polyarch_model::api::state::{StatePage, StateRequest};
use serde_json::json;

use super::{Follower, LiveViews};
use crate::fixtures::{Store, condition, names};

/// A client's end of live state.
struct Client {
    live: LiveViews,
    request: StateRequest,
    follower: Option<Box<Follower>>,
}

impl Client {
    fn new(store: &Store, keyspace: &str) -> Self {
        let mut request = StateRequest::default();
        keyspace.clone_into(&mut request.keyspace);
        Self { live: LiveViews::new(store.reads.clone(), store.indexes.clone(), 1), request, follower: None }
    }

    /// The pages up to the next one with a cursor.
    async fn sync(&mut self, store: &Store) -> Vec<StatePage> {
        let mut pages = Vec::new();
        while pages.last().is_none_or(|page: &StatePage| page.cursor.is_none()) {
            assert!(pages.len() < 10_000, "no page has a cursor");
            let page = self.live.follow_state(&self.request, &mut self.follower, &mut store.admin()).await.unwrap();
            self.request.advance(&page);
            pages.push(page);
        }
        pages
    }
}

fn keys(pages: &[StatePage]) -> Vec<String> {
    pages.iter().flat_map(|page| names(&page.keys)).collect()
}

#[tokio::test]
async fn a_listing_from_an_index_has_all_its_pages() {
    let mut store = Store::new();
    let owner = |number: u32| if number < 1_100 { "ada" } else { "bob" };
    store.fill((0..1_200).map(|number| (format!("{number:04}"), json!({"owner": owner(number)}))));
    store.add_index(&["/owner"]).await;
    let mut client = Client::new(&store, "doc");
    client.request.conditions.push(condition("/owner=ada"));
    assert!(keys(&client.sync(&store).await).into_iter().eq((0..1_100).map(|number| format!("{number:04}"))));
}

#[tokio::test]
async fn a_limited_view_can_be_larger_than_a_page() {
    let mut store = Store::new();
    for n in 0..8 {
        store.fill([(n.to_string(), json!({"n": n, "body": "x".repeat(900_000)}))]);
    }
    let mut client = Client::new(&store, "doc");
    client.request.options.limit = Some(7);
    client.request.options.sort = vec!["-/n".to_owned()];
    let pages = client.sync(&store).await;
    assert!(pages.len() > 1);
    assert_eq!(keys(&pages).len(), 7);
    assert_eq!(pages.iter().rev().find_map(|page| page.order.as_ref()).unwrap().concat(), b"7654321");
}

#[tokio::test]
async fn a_view_of_one_key_has_no_longer_key() {
    let mut store = Store::new();
    for keyspace in ["doc", "lww", "set"] {
        store.put(keyspace, "10", "1");
        let mut client = Client::new(&store, keyspace);
        client.request.prefix = "1".into();
        client.request.options.is_one_key = true;
        assert!(keys(&client.sync(&store).await).iter().all(|key| key == "1"));
        store.put(keyspace, "11", "1");
        store.put(keyspace, "1", "1");
        assert_eq!(keys(&client.sync(&store).await), ["1"]);
    }
}

#[tokio::test]
async fn a_new_connection_gets_the_differences_or_a_reset_if_they_exceed_a_page() {
    let mut store = Store::new();
    store.put("lww", "old", "1");
    let mut client = Client::new(&store, "lww");
    assert!(client.sync(&store).await[0].is_reset);

    client.follower = None;
    store.put("lww", "new", "1");
    let pages = client.sync(&store).await;
    assert!(pages.iter().all(|page| !page.is_reset));
    assert_eq!(keys(&pages), ["new"]);

    client.follower = None;
    for key in ["a", "b", "c", "d", "e", "f"] {
        store.put("lww", key, &"x".repeat(1_000_000));
    }
    let pages = client.sync(&store).await;
    assert!(pages.iter().any(|page| page.is_reset));
    assert_eq!(keys(&pages), ["a", "b", "c", "d", "e", "f", "new", "old"]);
}

#[tokio::test]
async fn a_listing_passes_over_markers_and_has_a_key_that_was_written_among_them() {
    let mut store = Store::new();
    let mut deleted = Record::default();
    let marker = Sibling { dot: Dot::new(Origin::new(2, 1), 1), hlc: Hlc::new(1, 0), value: Marker::Latest.encode() };
    deleted.add_siblings(&FieldPath::opaque(), [marker]);
    store.plant("lww", (0..3_000).map(|number| (format!("{number:04}"), deleted.clone())));
    store.put("lww", "last", "1");
    assert_eq!(keys(&Client::new(&store, "lww").sync(&store).await), ["last"]);
    store.put("lww", "2000", "1");
    assert_eq!(keys(&Client::new(&store, "lww").sync(&store).await), ["2000", "last"]);
}

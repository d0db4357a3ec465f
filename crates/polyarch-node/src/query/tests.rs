//! Queries with indexes that follow real writes.

use polyarch_model::api::edit::Action;
use polyarch_model::api::query::{Query, QueryFault, Totals};
use polyarch_model::api::{Refusal, Supersede};
use serde_json::{Value, json};

use crate::fixtures::{Store, condition, names};

/// What the pages of a query have returned.
#[derive(Default)]
struct Pages {
    keys: Vec<String>,
    examined: u64,
    index: Vec<String>,
}

impl Pages {
    async fn of(store: &Store, query: &Query) -> Self {
        let mut pages = Self::default();
        pages.read(store, &mut query.clone()).await.unwrap();
        pages
    }

    /// Reads to the end, or leaves the query at the page that was rejected.
    async fn read(&mut self, store: &Store, query: &mut Query) -> Result<(), Refusal> {
        loop {
            let page = store.indexes.clone().query(query.clone(), store.admin().current()).await?;
            self.keys.extend(names(&page.documents));
            self.examined += page.examined;
            self.index = page.index.unwrap_or_default();
            query.after = page.next;
            if query.after.is_none() {
                return Ok(());
            }
        }
    }
}

fn query(conditions: &[&str]) -> Query {
    let mut query = Query::new("doc");
    query.conditions = conditions.iter().map(|text| condition(text)).collect();
    query
}

#[tokio::test]
async fn a_query_reads_only_the_candidates_of_its_best_index() {
    let mut store = Store::new();
    store.fill((0..200).map(|n| (format!("{n:03}"), json!({"customer": n % 10, "created": n}))));
    let between = query(&["/created>=100", "/created<120", "/customer=3"]);
    assert_eq!(Pages::of(&store, &between).await.examined, 200);
    for (index, examined) in [(&["/created"][..], 20), (&["/customer", "/created"], 2)] {
        store.add_index(index).await;
        let pages = Pages::of(&store, &between).await;
        assert_eq!(pages.index, index);
        assert_eq!(pages.examined, examined);
        assert_eq!(pages.keys, ["103", "113"]);
    }
    let mut newest = query(&["/customer=3"]);
    newest.add_sort("/created".to_owned());
    newest.is_reverse = true;
    newest.limit = 2;
    assert_eq!(Pages::of(&store, &newest).await.examined, 20);

    store.edit("doc", "103", Action::Delete, Supersede::Held);
    store.put("doc", "113", r#"{"customer": 4, "created": 113}"#);
    assert_eq!(Pages::of(&store, &between).await.examined, 0);
    for index in store.indexes.all_views() {
        assert_eq!(index.entries, Some(199));
        assert!(index.bytes > Some(0));
    }
}

#[tokio::test]
async fn a_long_sort_names_the_index_with_which_it_continues() {
    const COUNT: usize = 11_000;
    let mut store = Store::new();
    store.fill((0..COUNT).map(|n| (format!("{n:05}"), json!({"n": COUNT - n}))));
    let mut sorted = query(&[]);
    sorted.add_sort("/n".to_owned());
    sorted.limit = 999;
    let mut pages = Pages::default();
    let refusal = pages.read(&store, &mut sorted).await.unwrap_err();
    assert_eq!(QueryFault::of(&refusal), Some(QueryFault::MissingIndex));
    assert!(refusal.to_string().contains("`polyarch index add doc /n`"), "{refusal}");
    assert_eq!(pages.keys.len(), 10_000);
    store.add_index(&["/n"]).await;
    pages.read(&store, &mut sorted).await.unwrap();
    assert!(pages.keys.into_iter().eq((0..COUNT).rev().map(|n| format!("{n:05}"))));
}

#[tokio::test]
async fn totals_with_too_many_groups_are_rejected() {
    let mut store = Store::new();
    store.fill([("k".to_owned(), json!({"list": (0..10_001).collect::<Value>()}))]);
    let mut grouped = query(&[]);
    grouped.totals = Some(Totals::new(None, Some("/list/*".to_owned())));
    let refusal = Pages::default().read(&store, &mut grouped).await.unwrap_err();
    assert!(refusal.to_string().contains("at most 10000 groups"), "{refusal}");
}

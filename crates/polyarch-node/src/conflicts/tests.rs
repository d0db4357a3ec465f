//! Listings of the conflicts that real writes leave.

use polyarch_model::api::causes::RequestError;
use polyarch_model::api::conflict::{ConflictOrder, ConflictQuery, ConflictState, ConflictValueQuery};
use polyarch_model::api::edit::Action;
use polyarch_model::api::{Response, Supersede};

use super::Conflicts;
use crate::fixtures::Store;

fn with_conflicts(keys: &[&str]) -> Store {
    let mut store = Store::new();
    for key in keys {
        for value in ["apples", "pears"] {
            store.edit("mv", key, Action::Put(value.into()), Supersede::Nothing);
        }
    }
    store
}

fn query(order: ConflictOrder, limit: u32) -> ConflictQuery {
    ConflictQuery { keyspace: None, key: None, states: Vec::new(), since_ms: 0, limit, order, after: None }
}

#[tokio::test]
async fn a_resolved_conflict_keeps_its_values() {
    let mut store = with_conflicts(&["ada"]);
    let conflicts = Conflicts::new(store.reads.clone());
    for state in [ConflictState::Open, ConflictState::Settled] {
        let page = conflicts.list(query(ConflictOrder::Ledger, 10), store.admin().current()).unwrap();
        let [conflict] = &page.conflicts[..] else { panic!("{page:?}") };
        assert_eq!(conflict.state, state);
        for (value, text) in conflict.values.iter().zip(["apples", "pears"]) {
            let field = conflict.field.clone();
            let one = ConflictValueQuery { keyspace: "mv".to_owned(), key: "ada".into(), field, dot: value.dot };
            let Ok(Response::ConflictValue { known: Some((_, found)), .. }) = conflicts.value(&one) else { panic!() };
            assert_eq!(found, text);
        }
        store.edit("mv", "ada", Action::Put("plums".into()), Supersede::all());
    }
}

#[tokio::test]
async fn a_short_listing_has_the_newest_conflicts() {
    let store = with_conflicts(&["b", "c", "a"]);
    let conflicts = Conflicts::new(store.reads.clone());
    let page = conflicts.list(query(ConflictOrder::Newest, 2), store.admin().current()).unwrap();
    assert_eq!(Vec::from_iter(page.conflicts.iter().map(|conflict| &conflict.key)), ["a", "c"]);
    assert!(page.has_more);
}

#[tokio::test]
async fn a_user_gets_only_the_granted_keys_and_a_cursor_of_this_process() {
    let mut store = with_conflicts(&["a", "mine/1", "mine/2", "z"]);
    let mut ada = store.reader("mv", &["mine/"]);
    let conflicts = Conflicts::new(store.reads.clone());
    let mut query = query(ConflictOrder::Ledger, 1);
    let mut keys = Vec::new();
    loop {
        let page = conflicts.list(query.clone(), ada.current()).unwrap();
        keys.extend(page.conflicts.into_iter().map(|conflict| conflict.key));
        let Some(next) = page.next else { break };
        assert!(!next.windows(4).any(|part| part == b"mine"));
        query.after = Some(next);
        let elsewhere = Conflicts::new(store.reads.clone()).list(query.clone(), ada.current());
        assert_eq!(elsewhere.unwrap_err(), RequestError::ForeignListing.into());
    }
    assert_eq!(keys, ["mine/1", "mine/2"]);
}

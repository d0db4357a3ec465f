use bytes::Bytes;
use polyarch_crdt::query::{Condition, Filter, Operator, QueryPath};
use polyarch_model::api::query::{Query, Totals};
use polyarch_model::model::keyspace::KeyspaceId;
use serde_json::json;

use crate::plan::lookup::ideal_index;
use crate::run::cursor::{Cursor, Position, Ranking};
use crate::selection::{KeyRange, within};

fn position(value: u8) -> Position {
    Position { value: vec![value], key: "k".into() }
}

#[test]
fn only_keys_that_are_both_granted_and_requested_are_selected() {
    let selected = |prefix: &'static str| within(vec!["a/1".into(), "a/2".into(), "b".into()], &prefix.into());
    assert_eq!(selected(""), ["a/1", "a/2", "b"]);
    assert_eq!(selected("a"), ["a/1", "a/2"]);
    assert_eq!(selected("b/7"), ["b/7"]);
    assert!(selected("c").is_empty());
    let range = KeyRange { prefixes: selected(""), start: "a/15".into(), end: Some("b5".into()) };
    let contained = ["a", "a/1", "a/15", "a/2", "a/3", "b4", "b5"].map(|key| range.contains(key.as_bytes()));
    assert_eq!(contained, [false, false, true, true, false, true, false]);
}

#[test]
fn a_ranking_has_no_gap_even_if_its_limit_rises() {
    let mut ranking = Ranking::new(None);
    for (value, limit) in [(5, 2), (1, 2), (3, 2), (6, 9), (2, 9), (4, 9)] {
        ranking.add(position(value), limit, false);
    }
    let kept: Vec<Position> = std::iter::from_fn(|| ranking.pop(false)).collect();
    assert_eq!((kept, ranking.cutoff), ([1, 2, 3, 4].map(position).into(), Some(position(5))));
}

#[test]
fn a_cursor_belongs_to_its_query_whatever_the_size_of_the_page() {
    let mut query = Query::new("orders");
    query.sort = Some("/total".to_owned());
    let cursor = || Cursor { after: Some(position(3)), ranked: 7, ..Cursor::default() };
    query.after = Some(cursor().into_bytes(&query, KeyspaceId::SYSTEM, ""));
    query.limit = 5;
    assert_eq!(Cursor::of(&query, KeyspaceId::SYSTEM, ""), Ok(cursor()));
    assert!(Cursor::of(&query, KeyspaceId::OPEN, "").is_err());
    let changes: [fn(&mut Query); 3] = [
        |query| query.is_reverse = true,
        |query| query.totals = Some(Totals::default()),
        |query| query.after = Some(Bytes::from_static(b"key")),
    ];
    for change in changes {
        let mut other = query.clone();
        change(&mut other);
        assert!(Cursor::of(&other, KeyspaceId::SYSTEM, "").is_err());
    }
}

#[test]
fn the_ideal_index_has_the_equalities_and_then_the_sort_or_a_range() {
    let conditions = [("/total", Operator::Greater), ("/tags/*", Operator::Equal), ("/note", Operator::NotEqual)];
    let conditions = conditions.into_iter().chain([("/items/*", Operator::Equal), ("/customer", Operator::Equal)]);
    let conditions: Vec<Condition> =
        conditions.map(|(path, operator)| Condition::new(path, operator, &json!(1))).collect();
    let filter = Filter::new(&conditions).unwrap();
    assert_eq!(ideal_index(filter.tests(), &[]), ["/customer", "/items/*", "/total"]);
    assert_eq!(ideal_index(filter.tests(), &[QueryPath::parse("/customer").unwrap()]), ["/items/*", "/customer"]);
}

#[test]
fn a_cursor_has_the_rest_of_a_skip_and_then_skips_nothing() {
    let mut query = Query::new("orders");
    query.options.skip = 9;
    for skip in [4, 0] {
        let cursor =
            || Cursor { after: Some(Position { value: Vec::new(), key: "k".into() }), skip, ..Cursor::default() };
        query.after = Some(cursor().into_bytes(&query, KeyspaceId::SYSTEM, ""));
        assert_eq!(Cursor::of(&query, KeyspaceId::SYSTEM, ""), Ok(cursor()));
    }
}

//! The memory and the steps that one document can cost, with the limits at their maxima.
//!
//! The tests combine the limits of queries and of documents, and count the steps and the allocated bytes.

use std::ops::Bound;
use std::sync::Arc;

use polyarch_crdt::query::{QueryPath, STEPS_MAX};
use polyarch_model::api::query::QueryFault;
use polyarch_model::scan::ScanBudget;
use polyarch_query::{Index, Indexer, Selection, Source};
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use super::allocator::measured;
use super::documents::Documents;

const MIB: usize = 1 << 20;

/// A document of about 1 MiB, or one that defaults make larger.
#[derive(Debug, Clone, Copy)]
enum Shape {
    Text,
    Tags,
    Objects,
    NestedDefaults,
    LargeDefault,
    LongPath,
}

#[derive(Debug, Clone, Copy)]
enum Output {
    Documents,
    Fields,
    Sorted,
    Groups,
}

fn long_key() -> String {
    "k".repeat(4_000)
}

impl Shape {
    /// The document, the path of its many or long values, and the defaults.
    fn parts(self) -> (Value, String, Value) {
        let empty = |len| json!(vec![json!({}); len]);
        let (member, path, defaults) = match self {
            Self::Text => (json!("Émile et Zoé ".repeat(69_000)), "/a".into(), json!({})),
            Self::Tags => ((0..150_000).collect(), "/a/*".into(), json!({})),
            Self::Objects => (json!(vec![json!({"b": 1}); 130_000]), "/a/*/b".into(), json!({})),
            Self::NestedDefaults => {
                let defaults =
                    json!({"/a/*/b": empty(31), "/a/*/b/*/c": empty(32), "/a/*/b/*/c/*/d": vec![json!({"": 0}); 36]});
                (empty(340_000), "/a/*/b/*/c/*/d".into(), defaults)
            }
            Self::LargeDefault => (json!(1), "/b/0".into(), json!({"/b": vec![json!({"": 0}); 9_000]})),
            Self::LongPath => (empty(340_000), format!("/{}{}", "n".repeat(3_800), "/a".repeat(125)), json!({})),
        };
        (json!({"a": member}), path, defaults)
    }

    fn stored(self) -> Documents {
        let documents = Documents::new();
        documents.fill([(long_key(), self.parts().0)]);
        if matches!(self, Self::Text) {
            documents.declare("/a", "@text");
        }
        documents
    }

    /// Only the last alternative holds.
    fn query(self, operator: &str, alternatives: usize, is_of_element: bool, output: Output) -> Value {
        let (_, path, defaults) = self.parts();
        let inner = path.strip_prefix("/a/*").filter(|_| is_of_element);
        let group = |at| json!([{"path": inner.unwrap_or(&path), "op": operator, "value": format!("zz{at}")}]);
        let mut any = json!({"path": "", "op": "any", "value": (0..alternatives).map(group).collect::<Value>()});
        if inner.is_some() {
            any = json!({"path": "/a", "op": "element", "value": [any]});
        }
        let mut query = json!({"where": [{"path": "", "op": "any", "value": [[any], []]}], "defaults": defaults});
        match output {
            Output::Documents => {}
            Output::Fields => query["fields"] = (0..256).map(|at| format!("{path}/{at}")).collect(),
            Output::Sorted => query["order"] = json!(vec!["/a"; 8]),
            Output::Groups => ["sum", "by"].into_iter().for_each(|name| query[name] = json!(path)),
        }
        query
    }
}

/// Returns whether the query has a result. Allocations show the work that the engine's steps would miss.
fn check_cost(documents: &Documents, query: &Value) -> bool {
    let (page, usage) = measured(|| documents.try_page(if query["by"].is_null() { "find" } else { "totals" }, query));
    println!("{usage:?}");
    assert!(
        usage.peak_bytes < 200 * MIB && usage.total_bytes < 2_048 * MIB && usage.allocations < STEPS_MAX,
        "{usage:?}"
    );
    page.inspect_err(|error| assert_eq!(QueryFault::of(error), Some(QueryFault::Limit), "{error}")).is_ok()
}

/// The steps of the conditions and the sort.
fn steps(documents: &Documents, query: &Value) -> usize {
    documents.with_source(|source| {
        let query = super::json::query("find", query);
        let selection = Selection::new(source.catalog.clone(), source.keyspace, &query, Vec::new()).unwrap();
        let record = source.decode(b"", &source.get(long_key().as_bytes()).unwrap()).unwrap();
        let mut steps = 0;
        let result = polyarch_query::Documents::of(source).inspect(b"", &record, |document| {
            selection.sort_value(document);
            steps = document.steps().taken();
        });
        assert_eq!(result.is_ok(), steps <= STEPS_MAX);
        steps
    })
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 0, ..ProptestConfig::with_cases(ProptestConfig::default().cases.div_ceil(20)) })]

    #[test]
    fn any_query_within_the_limits_has_bounded_memory_and_steps(
        shape in select(&[Shape::Text, Shape::Tags, Shape::Objects, Shape::NestedDefaults, Shape::LargeDefault, Shape::LongPath][..]),
        operator in select(&["eq", "gt", "contains"][..]),
        alternatives in select(&[0, 253][..]),
        is_of_element in any::<bool>(),
        output in select(&[Output::Documents, Output::Fields, Output::Sorted, Output::Groups][..]),
    ) {
        println!("{shape:?}, {alternatives} times {operator}, {output:?}");
        let documents = shape.stored();
        let query = shape.query(operator, alternatives, is_of_element, output);
        check_cost(&documents, &query);
        // The last piece of work is counted, and not done.
        prop_assert!(steps(&documents, &query) < STEPS_MAX / 2 * 3);
    }
}

#[test]
fn defaults_below_wildcards_end_at_the_limit() {
    let shape = Shape::NestedDefaults;
    assert!(!check_cost(&shape.stored(), &shape.query("eq", 1, false, Output::Documents)));
}

#[test]
fn conditions_share_a_folded_text_a_default_and_the_beginning_of_a_path() {
    for shape in [Shape::Text, Shape::LargeDefault, Shape::LongPath] {
        assert!(check_cost(&shape.stored(), &shape.query("contains", 253, false, Output::Fields)), "{shape:?}");
    }
}

#[test]
fn only_the_index_that_one_document_would_take_beyond_its_memory_overflows() {
    Shape::Tags.stored().with_source(|source| {
        let records = source.scan(b"", Bound::Unbounded, ScanBudget::UNLIMITED).unwrap().records;
        for is_build in [true, false] {
            let indexes = ["/a/*", "/b"].map(|path| index(path, source));
            let indexer = Indexer::new(source, &indexes, 64 * MIB);
            let (result, usage) = measured(|| {
                if is_build {
                    indexer.add(&records, &|| false).map(drop)
                } else {
                    indexer.update(long_key().as_bytes())
                }
            });
            assert!(result.is_ok() && usage.peak_bytes < 64 * MIB, "{usage:?}");
            assert_eq!(indexes.map(|index| (index.has_overflowed(), index.size().0)), [(true, 0), (false, 1)]);
        }
    });
}

#[test]
fn the_entries_that_a_document_already_has_need_no_free_memory() {
    let documents = Documents::new();
    documents.fill([(long_key(), json!({"a": Vec::from_iter(0..100)}))]);
    documents.with_source(|source| {
        let indexes = [index("/a/*", source)];
        for free_bytes in [MIB, 0] {
            Indexer::new(source, &indexes, free_bytes).update(long_key().as_bytes()).unwrap();
            assert_eq!((indexes[0].has_overflowed(), indexes[0].size().0), (false, 100));
        }
    });
}

fn index(path: &str, source: &dyn Source) -> Arc<Index> {
    Arc::new(Index::new(vec![QueryPath::parse(path).unwrap()], source.declarations()))
}

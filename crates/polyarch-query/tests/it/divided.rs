//! A scan that is divided among threads has the pages of one that examines each record in turn.

use std::cell::Cell;
use std::thread;

use polyarch_query::{Work, Workers};
use serde_json::{Value, json};

use super::documents::Documents;
use super::properties::seeded_generator;

#[derive(Debug, Clone, Copy)]
pub(super) struct Threads {
    count: usize,
    page_len: usize,
    /// How often a thread continues before it pauses.
    steps: usize,
}

impl Threads {
    pub(super) const ONE: Self = Self { count: 1, page_len: 1_024, steps: 0 };
    const UNDIVIDED: Self = Self { page_len: usize::MAX, ..Self::ONE };
    pub(super) const SEVERAL: [Self; 3] = [
        Self { count: 1, page_len: 15, steps: usize::MAX },
        Self { count: 2, page_len: 7, steps: 4 },
        Self { count: 3, page_len: 2, steps: usize::MAX },
    ];
}

impl Workers for Threads {
    fn is_over(&self) -> bool {
        self.steps != usize::MAX
    }

    fn run(&self, work: &Work<'_>) {
        let run = || {
            let steps = Cell::new(0);
            work(&|| steps.replace(steps.get() + 1) >= self.steps);
        };
        thread::scope(|scope| {
            for _ in 1..self.count {
                scope.spawn(run);
            }
            run();
        });
    }

    fn page_len(&self) -> usize {
        self.page_len
    }
}

/// Compares the documents, totals, warnings, counts and cursors of the first pages.
pub(super) fn check_divided(documents: &Documents, route: &str, query: &Value) {
    let page = |threads, query: &Value| {
        documents.threads.set(threads);
        documents.try_page(route, query).unwrap()
    };
    let mut query = query.clone();
    for _ in 0..3 {
        let expected = page(Threads::UNDIVIDED, &query);
        for threads in Threads::SEVERAL {
            let mut divided = page(threads, &query);
            // If a page ends with the last record, it depends on the size of the reads whether that is known.
            if divided.next.is_some() != expected.next.is_some() {
                let mut rest = query.clone();
                rest["after"] =
                    super::json::page(if divided.next.is_some() { &divided } else { &expected })["next"].take();
                assert_eq!(page(threads, &rest).examined, 0, "{query} with {threads:?}");
                divided.next = expected.next.clone();
            }
            assert_eq!(divided, expected, "{query} with {threads:?}");
        }
        if expected.next.is_none() {
            break;
        }
        query["after"] = super::json::page(&expected)["next"].take();
    }
    documents.threads.set(Threads::ONE);
}

#[test]
fn random_queries_have_the_same_pages_on_any_threads() {
    let documents = Documents::new();
    let mut generator = seeded_generator();
    generator.populate(&documents);
    documents.scan().keys().filter(|_| generator.one_in(8)).for_each(|key| documents.expire(key));
    let scan = documents.scan();
    for _ in 0..200 {
        let index = generator.index();
        let others = [generator.path(), generator.path()];
        let query = generator.query(&index, &others, &scan);
        check_divided(&documents, if query["limit"].is_null() { "totals" } else { "find" }, &query);
        // Requests that run out of time discard what was examined ahead.
        documents.threads.set(Threads::SEVERAL[1]);
        documents.steps_max.set(generator.pick(&[3, 6, 20]));
        documents.run(&query).check(&scan);
        documents.steps_max.set(usize::MAX);
    }
}

#[test]
fn an_error_counts_only_if_the_scan_reaches_its_document() {
    let documents = Documents::new();
    documents.fill((10..50).map(|number| (number.to_string(), json!({"a": [number]}))));
    documents.fill([("41".to_owned(), json!({"a": vec![0; 50_000]}))]);
    documents.declare("/a/*", "@time");
    let values: Vec<String> = (1_100..2_030).map(|year| format!("{year}-01")).collect();
    documents.fill([("40".to_owned(), json!({"a": ["2026-01-15"]}))]);
    let query = |limit| json!({"where": [{"path": "/a/*", "op": "in", "value": values}], "limit": limit});
    for threads in [Threads::UNDIVIDED, Threads::SEVERAL[2]] {
        documents.threads.set(threads);
        assert_eq!(documents.try_page("find", &query(1)).unwrap().documents[0].0, "40");
        assert!(documents.try_page("find", &query(2)).unwrap_err().to_string().contains("`41`"));
    }
}

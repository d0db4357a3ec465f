//! A document keyspace at one node, and the pages of its queries.

use serde_json::{Value, json};

use super::oracle::{self, Scan};
use crate::coordination::ring::WITHIN;
use crate::http::api::{Api, Reply, column, text};
use crate::support::eventually;

/// More than any test needs, so that a cursor without progress fails it.
const PAGES_MAX: usize = 5_000;

#[derive(Clone)]
pub(super) struct Documents {
    pub(super) api: Api,
    pub(super) name: &'static str,
}

impl Documents {
    /// The keyspace `doc`.
    pub(super) fn at(api: Api) -> Self {
        Self { api, name: "doc" }
    }

    pub(super) fn with(&self, header: &str, value: &str) -> Self {
        Self { api: self.api.with(header, value), name: self.name }
    }

    /// The path of a route of the keyspace.
    pub(super) fn path(&self, route: &str) -> String {
        format!("/keyspaces/{}/{route}", self.name)
    }

    pub(super) fn post(&self, route: &str, body: Value) -> Reply {
        self.api.post(&self.path(route), body)
    }

    /// Applies an edit of a batch to one key.
    #[track_caller]
    pub(super) fn edit(&self, key: &str, mut edit: Value) -> Reply {
        edit["keyspace"] = json!(self.name);
        edit["key"] = json!(key);
        self.api.post("/batch", json!({"edits": [edit]})).is(200)
    }

    #[track_caller]
    pub(super) fn put(&self, key: &str, document: &Value) -> Reply {
        self.edit(key, json!({"value": document.to_string()}))
    }

    #[track_caller]
    pub(super) fn delete(&self, key: &str) {
        self.edit(key, json!({"delete": true}));
    }

    /// Puts documents with distinct keys, in batches.
    #[track_caller]
    pub(super) fn fill(&self, documents: impl IntoIterator<Item = (String, Value)>) {
        let edit = |(key, document): (String, Value)| {
            let value = document.to_string();
            json!({"keyspace": self.name, "key": key, "value": value})
        };
        let mut edits = documents.into_iter().map(edit).peekable();
        while edits.peek().is_some() {
            let batch: Vec<Value> = edits.by_ref().take(500).collect();
            self.api.post("/batch", json!({"edits": batch})).ok();
        }
    }

    /// Puts each member of an object under its name.
    #[track_caller]
    pub(super) fn fill_from(&self, documents: &Value) {
        self.fill(documents.as_object().unwrap().clone());
    }

    /// Adds an index, and waits until queries use it.
    #[track_caller]
    pub(super) fn add_index(&self, paths: &[&str]) {
        self.post("indexes", json!({"paths": paths})).ok();
        self.wait_for_index(paths);
    }

    #[track_caller]
    pub(super) fn wait_for_index(&self, paths: &[&str]) {
        let conditions: Vec<Value> = paths.iter().map(|path| json!({"path": path, "op": "absent"})).collect();
        eventually("the index", WITHIN, || {
            let page = self.post("find", json!({"where": conditions, "limit": 1})).ok();
            (page["index"] == json!(paths)).then_some(())
        });
    }

    #[track_caller]
    pub(super) fn remove_index(&self, paths: &[&str]) {
        self.post("indexes/remove", json!({"paths": paths})).ok();
    }

    #[track_caller]
    pub(super) fn indexes(&self) -> Vec<Value> {
        self.api.get(&self.path("indexes")).ok()["items"].as_array().unwrap().clone()
    }

    /// All documents, from a listing in the full form.
    #[track_caller]
    pub(super) fn scan(&self) -> Scan {
        let mut scan = Scan::new();
        let mut after = Some(String::new());
        while let Some(position) = after {
            let page = self.api.get(&self.path(&format!("keys?values&limit=1000&after={position}"))).ok();
            for item in page["items"].as_array().unwrap() {
                scan.insert(text(&item["key"]).to_owned(), item["document"].clone());
            }
            after = page["next"].as_str().map(str::to_owned);
        }
        scan
    }

    /// All pages of a query.
    #[track_caller]
    pub(super) fn run(&self, query: &Value) -> Pages {
        let mut pages = Pages::of(query);
        pages.finish(self);
        pages
    }

    #[track_caller]
    pub(super) fn keys(&self, query: &Value) -> Vec<String> {
        self.run(query).keys()
    }

    /// Asserts that queries return what a scan implies. A deadline can pass meanwhile, so two scans must agree.
    #[track_caller]
    pub(super) fn check(&self, queries: &[Value]) {
        let (scan, results) = eventually("a pause of the changes", WITHIN, || {
            let scan = self.scan();
            let results: Vec<Pages> = queries.iter().map(|query| self.run(query)).collect();
            (scan == self.scan()).then_some((scan, results))
        });
        for pages in results {
            pages.check(&scan);
        }
    }
}

/// The responses to a query so far.
pub(super) struct Pages {
    query: Value,
    pub(super) responses: Vec<Value>,
}

impl Pages {
    /// `query` is the body of a request. Without a `limit` it asks for totals.
    pub(super) fn of(query: &Value) -> Self {
        Self { query: query.clone(), responses: Vec::new() }
    }

    fn is_totals(&self) -> bool {
        self.query.get("limit").is_none()
    }

    pub(super) fn is_finished(&self) -> bool {
        self.responses.last().is_some_and(|last| last["next"].is_null())
    }

    /// Requests the next page, without keeping it.
    pub(super) fn request(&self, documents: &Documents) -> Reply {
        let mut body = self.query.clone();
        if let Some(last) = self.responses.last() {
            body["after"] = last["next"].clone();
        }
        documents.post(if self.is_totals() { "totals" } else { "find" }, body)
    }

    /// Reads one more page, if there is any.
    #[track_caller]
    pub(super) fn advance(&mut self, documents: &Documents) {
        if self.is_finished() {
            return;
        }
        assert!(self.responses.len() < PAGES_MAX, "{} does not end", self.query);
        let reply = self.request(documents);
        assert_eq!(reply.status, 200, "{}: {}", self.query, reply.text());
        let page = reply.json();
        match self.query["limit"].as_u64() {
            Some(limit) => assert!(page["items"].as_array().unwrap().len() as u64 <= limit, "{}", self.query),
            None => assert_eq!(page["totals"].is_null(), page["next"].is_string(), "{}", self.query),
        }
        self.responses.push(page);
    }

    #[track_caller]
    pub(super) fn finish(&mut self, documents: &Documents) {
        while !self.is_finished() {
            self.advance(documents);
        }
    }

    pub(super) fn items(&self) -> impl Iterator<Item = &Value> {
        self.responses.iter().flat_map(|page| page["items"].as_array().unwrap())
    }

    pub(super) fn keys(&self) -> Vec<String> {
        self.responses.iter().flat_map(|page| column(&page["items"], "key")).collect()
    }

    pub(super) fn totals(&self) -> &Value {
        &self.responses.last().unwrap()["totals"]
    }

    /// The paths of the index that the first request used, or null.
    pub(super) fn index(&self) -> &Value {
        &self.responses[0]["index"]
    }

    pub(super) fn examined(&self) -> u64 {
        self.responses.iter().map(|page| page["examined"].as_u64().unwrap()).sum()
    }

    /// Asserts that the complete result is what a scan implies.
    #[track_caller]
    pub(super) fn check(&self, scan: &Scan) {
        let indexes: Vec<&Value> = self.responses.iter().map(|page| &page["index"]).collect();
        let case = format!("{} with the indexes {}", self.query, json!(indexes));
        if self.is_totals() {
            assert_eq!(oracle::parse_totals(self.totals(), &self.query), oracle::totals(scan, &self.query), "{case}");
            return;
        }
        assert_eq!(self.keys(), oracle::keys(scan, &self.query), "{case}");
        for item in self.items() {
            assert_eq!(item["document"], oracle::selected(&scan[text(&item["key"])], &self.query), "{case}");
            assert!(self.query["fields"].is_null() || item["context"].is_null(), "{case}");
        }
    }
}

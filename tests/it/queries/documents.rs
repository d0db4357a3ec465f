//! A document keyspace at one node.

use serde_json::{Value, json};

use super::oracle::Scan;
use super::pages::Pages;
use crate::coordination::ring::WITHIN;
use crate::http::api::{Api, Reply, text};
use crate::support::eventually;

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

    /// Overwrites documents with distinct keys, in batches.
    #[track_caller]
    pub(super) fn fill(&self, documents: impl IntoIterator<Item = (String, Value)>) {
        let edit = |(key, document): (String, Value)| {
            let value = document.to_string();
            json!({"keyspace": self.name, "key": key, "value": value, "context": "*"})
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

    #[track_caller]
    pub(super) fn declare(&self, fields: &str, rule: &str) {
        self.post("rules", json!({"fields": fields, "rule": rule})).ok();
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

    /// One page of `find` or `totals`.
    #[track_caller]
    pub(super) fn page(&self, route: &str, query: &Value) -> Value {
        let reply = self.post(route, query.clone());
        assert_eq!(reply.status, 200, "{query}: {}", reply.text());
        reply.json()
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

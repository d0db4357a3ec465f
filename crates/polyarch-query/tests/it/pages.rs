//! The pages of a query, in the JSON of the HTTP API.

use serde_json::{Value, json};

use super::documents::Documents;
use super::oracle::{self, Scan, text};

/// More than any test needs, so that a cursor without progress fails it.
const PAGES_MAX: usize = 5_000;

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

    /// The request for the next page.
    pub(super) fn request(&self) -> Value {
        let mut body = self.query.clone();
        if let Some(last) = self.responses.last() {
            body["after"] = last["next"].clone();
        }
        body
    }

    /// Reads one more page, if there is any.
    #[track_caller]
    pub(super) fn advance(&mut self, documents: &Documents) {
        if self.is_finished() {
            return;
        }
        assert!(self.responses.len() < PAGES_MAX, "{} does not end", self.query);
        let page = documents.page(if self.is_totals() { "totals" } else { "find" }, &self.request());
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
        self.items().map(|item| text(&item["key"]).to_owned()).collect()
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

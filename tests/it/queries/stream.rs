//! Server-sent events, and a client's copy of live state.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Lines, Read};
use std::time::Instant;

use serde_json::{Value, json};

use crate::coordination::ring::WITHIN;
use crate::http::api::{Api, column, text};

pub(crate) struct Stream {
    lines: Lines<BufReader<Box<dyn Read>>>,
    /// The last `id`.
    pub(crate) cursor: String,
}

impl Stream {
    /// `parameters` are those of `/v1/changes`.
    pub(crate) fn open(api: &Api, parameters: &str) -> Self {
        Self { lines: BufReader::new(api.stream(&format!("/changes?{parameters}"))).lines(), cursor: String::new() }
    }

    /// The name and data of the next event that has data. Heartbeats let it reach its deadline.
    #[track_caller]
    pub(crate) fn event(&mut self) -> (String, Value) {
        let deadline = Instant::now() + WITHIN;
        let mut name = "message".to_owned();
        loop {
            assert!(Instant::now() < deadline, "no event has arrived");
            let line = self.lines.next().expect("the stream continues").unwrap();
            match line.split_once(':').map(|(field, value)| (field, value.trim_start())) {
                Some(("event", value)) => value.clone_into(&mut name),
                Some(("id", value)) => value.clone_into(&mut self.cursor),
                Some(("data", value)) => return (name, serde_json::from_str(value).unwrap()),
                Some((field, _)) => assert_eq!(field, "", "{line}"),
                None => {}
            }
        }
    }
}

pub(crate) struct View {
    pub(crate) stream: Stream,
    pub(crate) items: BTreeMap<String, Value>,
    /// Every key that an event has named.
    pub(crate) named: BTreeSet<String>,
    pub(crate) order: Vec<String>,
    pub(crate) resets: usize,
    is_synced: bool,
}

impl View {
    /// Returns when the copy is complete.
    #[track_caller]
    pub(crate) fn open(api: &Api, parameters: &str) -> Self {
        Self::continuing(api, parameters, BTreeMap::new())
    }

    /// The documents of `doc` that match these conditions.
    #[track_caller]
    pub(crate) fn filtered(api: &Api, conditions: &Value) -> Self {
        Self::open(api, &filter_parameters(conditions))
    }

    /// A new view that begins with the copy and the cursor of this one.
    #[track_caller]
    pub(crate) fn resumed(&self, api: &Api, conditions: &Value) -> Self {
        let api = api.with("Last-Event-ID", &self.stream.cursor);
        Self::continuing(&api, &filter_parameters(conditions), self.items.clone())
    }

    #[track_caller]
    pub(super) fn continuing(api: &Api, parameters: &str, items: BTreeMap<String, Value>) -> Self {
        let stream = Stream::open(api, &format!("state&{parameters}"));
        let mut view = Self { stream, items, named: BTreeSet::new(), order: Vec::new(), resets: 0, is_synced: false };
        view.until(|_| true);
        view
    }

    /// Applies events until the copy is complete and as wanted.
    #[track_caller]
    pub(crate) fn until(&mut self, is_so: impl Fn(&BTreeMap<String, Value>) -> bool) {
        while !(self.is_synced && is_so(&self.items)) {
            let (name, data) = self.stream.event();
            match name.as_str() {
                "reset" => {
                    self.items.clear();
                    self.order.clear();
                    self.is_synced = false;
                    self.resets += 1;
                }
                "synced" => self.is_synced = true,
                "message" => self.apply(&data),
                _ => panic!("{name}: {data}"),
            }
        }
    }

    /// Applies events until the copy has exactly these keys.
    #[track_caller]
    pub(crate) fn reaches(&mut self, keys: &[&str]) {
        self.until(|items| items.keys().eq(keys));
    }

    fn apply(&mut self, data: &Value) {
        if let Some(order) = data.get("order") {
            self.order = column(order, "key");
        }
        for item in data["items"].as_array().unwrap() {
            self.named.insert(text(&item["key"]).to_owned());
            self.items.insert(text(&item["key"]).to_owned(), item.clone());
        }
        for key in column(&data["gone"], "key") {
            self.items.remove(&key);
            self.named.insert(key);
        }
    }
}

fn filter_parameters(conditions: &Value) -> String {
    query_parameters(&json!({"where": conditions}))
}

/// The parameters of a view of `doc` that has the members of a query.
pub(super) fn query_parameters(query: &Value) -> String {
    let mut parameters = "keyspace=doc".to_owned();
    for (name, value) in query.as_object().unwrap() {
        let encoded: String = value.to_string().bytes().map(|byte| format!("%{byte:02X}")).collect();
        parameters += &format!("&{name}={encoded}");
    }
    parameters
}

//! Server-sent events.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Lines, Read};

use serde_json::{Value, json};

use crate::http::api::{Api, Sites, text};

pub(crate) struct Events {
    lines: Lines<BufReader<Box<dyn Read>>>,
    last_id: String,
}

impl Events {
    pub(crate) fn open(api: &Api, query: &str) -> Self {
        let lines = BufReader::new(api.stream(&format!("/changes?{query}"))).lines();
        let mut events = Self { lines, last_id: String::new() };
        events.next("ready");
        events
    }

    /// The data of the next event, which must have this name.
    pub(crate) fn next(&mut self, name: &str) -> Value {
        let mut fields = BTreeMap::from([("event".to_owned(), "message".to_owned())]);
        while !fields.contains_key("data") {
            let line = self.lines.next().expect("the stream continues").unwrap();
            fields.extend(line.split_once(": ").map(|(name, value)| (name.to_owned(), value.to_owned())));
        }
        assert_eq!(fields["event"], name, "{fields:?}");
        self.last_id = fields.remove("id").unwrap_or_default();
        serde_json::from_str(&fields["data"]).unwrap()
    }

    fn values(&mut self, count: usize) -> Vec<String> {
        (0..count).map(|_| text(&self.next("message")["changes"][0]["value"]).to_owned()).collect()
    }
}

#[test]
fn a_stream_resumes_at_another_node_without_a_gap() {
    let mut sites = Sites::start(2, "");
    let (one, two, query) = (sites.admin(1), sites.admin(2), "keyspace=mv&prefix=k");
    let mut first = Events::open(&one, query);
    let start = first.last_id.clone();
    sites.partition(|| {
        // Node 2 logs this write before the ones that the stream has already delivered.
        two.put("/keyspaces/mv/keys/k0", "0").ok();
        ["1", "2", "3"].iter().for_each(|value| _ = one.put("/keyspaces/mv/keys/k", value).ok());
        assert_eq!(first.values(2), ["1", "2"]);
    });
    sites.cluster.node(1).kill();
    let mut second = Events::open(&two.with("Last-Event-ID", &first.last_id), &format!("{query}&after={start}"));
    two.put("/keyspaces/mv/keys/other", "skipped").ok();
    two.put("/keyspaces/mv/keys/k", "4\n\nevent: forged").ok();
    assert_eq!(second.values(3), ["0", "3", "4\n\nevent: forged"]);
    two.call("DELETE", "/keyspaces/mv", "").ok();
    assert_eq!(second.next("problem")["code"], "keyspace-dropped");
    two.with("Last-Event-ID", &start).get("/changes?keyspace=mv").fails(410, "keyspace-dropped");
}

#[test]
fn a_stream_shows_only_granted_keys_and_ends_with_its_user_or_node() {
    let mut sites = Sites::start(1, "");
    let ada = sites.user("ada", json!({"grants": [{"access": "read", "keyspace": "mv", "prefix": "ada"}]}));
    let (admin, mut events) = (sites.admin(1), Events::open(&ada, "keyspace=mv"));
    admin.put("/keyspaces/mv/keys/bob", "hidden").ok();
    admin.put("/keyspaces/mv/keys/ada", "shown").ok();
    assert_eq!(events.values(1), ["shown"]);
    admin.call("DELETE", "/users/ada", "").ok();
    admin.put("/keyspaces/mv/keys/ada", "hidden").ok();
    assert_eq!(events.next("problem")["code"], "unauthenticated");
    let mut events = Events::open(&admin, "keyspace=mv");
    sites.cluster.node(1).stop();
    assert_eq!(events.next("problem")["code"], "stopping");
}

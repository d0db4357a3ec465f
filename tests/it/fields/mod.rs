//! Required fields, whole objects, sums, sets and lists, through HTTP and the Rust client.

mod arrays;
mod conversions;
mod deployments;
mod ordinary;
mod plain;
mod remnants;
mod sums;
mod whole;

use serde_json::{Value, json};

use crate::http::api::{Api, Reply, Sites, text};

/// One or two sites with the document keyspace `shop`.
struct Shop {
    sites: Sites,
}

impl Shop {
    /// Starts two sites. `declarations` are written as `PATTERN=RULE`.
    fn start(declarations: &[&str], required: &[&str]) -> Self {
        Self::of(Sites::start(2, ""), declarations, required)
    }

    /// Starts only site 1.
    fn alone(declarations: &[&str]) -> Self {
        Self::of(Sites::start(1, ""), declarations, &[])
    }

    fn of(sites: Sites, declarations: &[&str], required: &[&str]) -> Self {
        let shop = Self { sites };
        shop.api(1).send("PUT", "/keyspaces/shop", json!({"kind": "doc", "required": required})).is(201);
        declarations.iter().for_each(|declaration| shop.declare(declaration));
        shop.sites.converge();
        shop
    }

    fn api(&self, site: u32) -> Api {
        self.sites.admin(site)
    }

    fn declare(&self, declaration: &str) {
        let (fields, rule) = declaration.split_once('=').unwrap();
        self.api(1).post("/keyspaces/shop/rules", json!({"fields": fields, "rule": rule})).ok();
    }

    /// Puts documents at site 1, and waits until every site has them.
    fn fill(&self, keys: &[&str], document: &Value) {
        let replacing = self.api(1).with("Polyarch-Context", "*");
        keys.iter().for_each(|key| _ = replacing.send("PUT", &path(key), document).ok());
        self.sites.converge();
    }

    /// The body of a read, also of an absent key.
    fn read(&self, site: u32, key: &str) -> Value {
        self.api(site).get(&path(key)).json()
    }

    /// The document, which must be the same at every site. It is `null` if the key is absent.
    #[track_caller]
    fn document(&self, key: &str) -> Value {
        let document = self.read(1, key)["document"].clone();
        for site in self.sites.cluster.server_ids().into_iter().skip(1) {
            assert_eq!(self.read(site, key)["document"], document);
        }
        document
    }

    /// Changes a document with the context of a new read.
    #[track_caller]
    fn change(&self, site: u32, key: &str, change: impl FnOnce(&mut Value)) {
        let read = self.read(site, key);
        let mut document = read["document"].clone();
        change(&mut document);
        self.edit(site, key, json!({"document": document, "context": read["context"]})).ok();
    }

    fn edit(&self, site: u32, key: &str, body: Value) -> Reply {
        self.api(site).post(&format!("{}/edit", path(key)), body)
    }

    #[track_caller]
    fn delete(&self, site: u32, key: &str) {
        self.api(site).call("DELETE", &path(key), "").ok();
    }

    /// A key's conflicts in some states, each as its field, its rule and its sorted values. Both sites must list the same.
    #[track_caller]
    fn conflicts(&self, key: &str, states: &str) -> Vec<String> {
        let [one, other] = [1, 2].map(|site| {
            let page = self.api(site).get(&format!("/conflicts?keyspace=shop&key={key}&state={states}")).ok();
            let mut lines: Vec<String> = page["items"].as_array().unwrap().iter().map(conflict_line).collect();
            lines.sort();
            lines
        });
        assert_eq!(one, other);
        one
    }

    /// Resolves at site 1 with the context of a new read.
    fn resolve(&self, key: &str, mut decision: Value) -> Reply {
        let page = self.api(1).get(&format!("/conflicts?keyspace=shop&key={key}")).ok();
        decision["context"] = self.read(1, key)["context"].clone();
        let reply = self.api(1).post(&format!("/conflicts/{}/resolve", text(&page["items"][0]["id"])), decision);
        self.sites.converge();
        reply
    }

    /// Converts all documents at site 1, and returns how many were converted and skipped.
    fn convert(&self) -> [u64; 2] {
        let mut counts = [0; 2];
        let mut after = Value::Null;
        loop {
            let page = self.api(1).post("/keyspaces/shop/convert", json!({"after": after})).ok();
            counts[0] += page["converted"].as_u64().unwrap();
            counts[1] += page["skipped"].as_u64().unwrap();
            after = page["next"].clone();
            if after.is_null() {
                self.sites.converge();
                return counts;
            }
        }
    }
}

fn path(key: &str) -> String {
    format!("/keyspaces/shop/keys/{key}")
}

fn conflict_line(conflict: &Value) -> String {
    let values = conflict["values"].as_array().unwrap().iter();
    let mut values: Vec<&str> = values.map(|value| value["value"].as_str().unwrap_or("unknown")).collect();
    values.sort_unstable();
    format!("{} {} {}", text(&conflict["field"]), conflict["rule"].as_str().unwrap_or("-"), values.join(" "))
}

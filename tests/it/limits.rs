//! Names, keys and values around every limit, in every way of writing. Whatever a node accepts replicates, restarts, backs
//! up and restores.
//!
//! `POLYARCH_SEED` selects the writes, and `POLYARCH_WRITES` their number.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use serde_json::{Value, json};

use crate::support::redis::open_gateway;
use crate::support::writers::{Rng, size};
use crate::support::{Cluster, EQUAL_MAX, Finished, gateways, http};

const NODES: [u32; 2] = [1, 2];
const DOCUMENTS: [&str; 5] = ["plain", "declared", "tracked", "owned", "certified"];
const OTHERS: [&str; 7] = ["lww", "mv", "set", "counter", "entries", "redis-0", "redis-1"];
const SCHEMA: &str = "certify voters 1,2 --timeout 60s
keyspace create lww --kind lww
keyspace create mv --kind mv
keyspace create set --kind set
keyspace create counter --kind counter
keyspace create redis-0 --kind redis
keyspace create redis-1 --kind redis --certified --timeout 60s
keyspace create certified --kind doc --certified --timeout 60s
keyspace create plain --kind doc
keyspace create owned --kind doc
keyspace pin owned 2
keyspace create tracked --kind doc
keyspace history tracked --into entries
keyspace create declared --kind doc --require /id
merge set declared /whole=@whole /sums/*=@sum /set=@set /list=@list:id";

/// The characters of names. All but the first grow in a JSON Pointer, in JSON or in a record key.
const LETTERS: [char; 7] = ['a', '/', '~', '"', '\\', 'é', '\0'];
const PATH_BYTES_MAX: usize = 4 << 10;
const KEY_BYTES_MAX: usize = 4 << 10;
const VALUE_BYTES_MAX: usize = 1 << 20;
/// The limits of a Redis key, of a key with its element, and of a record key.
const REDIS_LIMITS: [usize; 3] = [16 << 10, 32_766, 64 << 10];

struct Run {
    cluster: Cluster,
    rng: Rng,
    /// The value that each key of a document or a register must have, by keyspace and key.
    expected: BTreeMap<(&'static str, String), Value>,
    /// Each way of writing, with whether a write was accepted.
    outcomes: BTreeSet<(&'static str, bool)>,
}

impl Run {
    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.rng.below(items.len() as u64) as usize]
    }

    /// A text whose length is near a limit, or near half of it.
    fn text_around(&mut self, limit: usize) -> String {
        let bytes = self.pick(&[limit, limit, limit / 2]) + 2 - self.pick(&[0, 1, 2, 3, 4, 9, 40]);
        let letter = self.pick(&LETTERS);
        letter.to_string().repeat(bytes / letter.len_utf8()) + &"x".repeat(bytes % letter.len_utf8())
    }

    fn document(&mut self) -> Value {
        let name = self.text_around(PATH_BYTES_MAX);
        match self.rng.below(12) {
            0 => json!({"id": 1, "whole": {name: 1}}),
            1 => json!({"id": 1, "sums": {name: 1}}),
            2 => json!({"id": 1, "set": [name]}),
            3 => json!({"id": 1, "list": [{"id": name}]}),
            4 => json!({"id": 1, "text": self.text_around(VALUE_BYTES_MAX - 20)}),
            5 => {
                json!({"id": 1, "deep": (0..self.pick(&[125, 126, 127])).fold(json!(1), |inner, _| json!({"/": inner}))})
            }
            _ => json!({"id": 1, name: 1}),
        }
    }

    /// Records the outcome of a command. A rejection must be an ordinary one, which the manual gives status 3 or 2.
    fn note(&mut self, way: &'static str, finished: &Finished) -> bool {
        assert!(matches!(finished.code, Some(0 | 2 | 3)), "{way}: {:?} {:.400}", finished.code, finished.stderr);
        self.note_outcome(way, finished.code == Some(0), &finished.stderr)
    }

    fn note_outcome(&mut self, way: &'static str, is_accepted: bool, response: &str) -> bool {
        assert!(!response.contains("could not read"), "{way}: {response:.400}");
        self.outcomes.insert((way, is_accepted));
        is_accepted
    }

    fn write_document(&mut self, node: u32, key: String) {
        let keyspace = self.pick(&DOCUMENTS);
        let document = self.document();
        let way = self.pick(&["put", "patch", "batch", "import", "http"]);
        let first = json!({"id": 1});
        if self.rng.below(2) == 0 {
            self.cluster.at(node, &format!("put {keyspace} {key} {first}")).ok();
            self.expected.insert((keyspace, key.clone()), first);
        }
        let (line, input) = match way {
            "batch" => {
                ("batch -".to_owned(), json!({"op": "patch", "keyspace": keyspace, "key": key, "patch": document}))
            }
            "import" => (format!("import {keyspace} - --replace"), json!({"key": key, "value": document.to_string()})),
            _ => (format!("{way} {keyspace} {key} -"), document.clone()),
        };
        let is_accepted = if way == "http" {
            let url = format!("http://{}/v1/keyspaces/{keyspace}/keys/{key}", self.cluster.gateway(node, "http"));
            let response = http::request("PUT", &url, &[], input.to_string().as_bytes());
            assert!(response.status < 500, "{}", response.text());
            self.note_outcome(way, response.status < 300, &response.text())
        } else {
            let finished = self.cluster.at_with_input(node, &line, input.to_string().as_bytes());
            self.note(way, &finished)
        };
        if is_accepted {
            self.expected.insert((keyspace, key), document);
        }
    }

    fn write_long_key(&mut self, node: u32, prefix: &str) {
        let key = prefix.to_owned() + &self.text_around(KEY_BYTES_MAX - prefix.len());
        let keyspace = self.pick(&["lww", "mv", "tracked", "certified", "set", "counter"]);
        let mut value = None;
        let change = match keyspace {
            "set" => json!({"op": "add", "keyspace": keyspace, "key": prefix, "elements": [key]}),
            "counter" => json!({"op": "increment", "keyspace": keyspace, "key": key, "amount": 1}),
            _ => {
                let is_long = !DOCUMENTS.contains(&keyspace) && self.rng.below(4) == 0;
                let text = if is_long { self.pick(&[0, 1]) + VALUE_BYTES_MAX } else { 9 };
                let text = value.insert(json!("v".repeat(text - 2))).to_string();
                json!({"op": "put", "keyspace": keyspace, "key": key, "value": text})
            }
        };
        let finished = self.cluster.at_with_input(node, "batch -", change.to_string().as_bytes());
        if self.note("key", &finished) {
            self.expected.extend(value.map(|value| ((keyspace, key), value)));
        }
    }

    fn write_redis(&mut self, node: u32, prefix: &str) {
        let limit = self.pick(&REDIS_LIMITS);
        let name = prefix.to_owned() + &self.text_around(limit - prefix.len());
        let commands = self.pick(&[
            "SET NAME v",
            "INCR NAME",
            "HSET KEY NAME v",
            "SADD KEY NAME",
            "ZADD KEY 1 NAME",
            "RPUSH NAME v",
            "XADD NAME * f v",
            "SET KEY v; RENAME KEY NAME",
            "MULTI; SET NAME 1 EX 9999; DEL NAME; EXEC",
            "MULTI; SADD NAME m; EXPIRE NAME 9999; DEL NAME; EXEC",
            "EVAL redis.call('INCR',KEYS[1])redis.call('EXPIRE',KEYS[1],9999)redis.call('DEL',KEYS[1]) 1 NAME",
        ]);
        let commands = commands.replace("KEY ", &format!("{prefix} ")).replace("NAME", &name);
        let database = self.pick(&[0, 0, 1]);
        let replies = self.cluster.redis(node).run(&format!("SELECT {database}; {commands}"));
        self.note_outcome("redis", !replies.contains("ERR"), &replies);
    }

    fn write(&mut self, number: u64) {
        let node = self.pick(&NODES);
        let key = format!("k{number}");
        match self.rng.below(5) {
            0 => self.write_long_key(node, &key),
            1 => self.write_redis(node, &key),
            _ => self.write_document(node, key),
        }
    }
}

/// The records of all keyspaces at a node, without their contexts.
fn contents(cluster: &Cluster, node: u32) -> BTreeMap<&'static str, Vec<Value>> {
    let export = |keyspace| {
        let mut records = cluster.at(node, &format!("export {keyspace} --timeout 60s")).ok().json_lines();
        for record in &mut records {
            record.as_object_mut().unwrap().remove("context");
        }
        (keyspace, records)
    };
    DOCUMENTS.into_iter().chain(OTHERS).map(export).collect()
}

fn values(contents: &BTreeMap<&'static str, Vec<Value>>) -> BTreeMap<(&'static str, String), Value> {
    let mut values = BTreeMap::new();
    for keyspace in DOCUMENTS.into_iter().chain(["lww", "mv"]) {
        for record in &contents[keyspace] {
            let value = serde_json::from_str(record["siblings"][0]["value"].as_str().unwrap()).unwrap();
            values.insert((keyspace, record["key"].as_str().unwrap().to_owned()), value);
        }
    }
    values
}

#[test]
fn every_accepted_write_replicates_restarts_backs_up_and_restores() {
    let settings = open_gateway() + &gateways::settings("http", "anonymous_role = 'write'");
    let cluster = Cluster::start_with(2, &settings);
    SCHEMA.lines().for_each(|line| _ = cluster.at(1, line).ok());
    cluster.wait_until_equal(&NODES, EQUAL_MAX);
    let rng = Rng::from_environment().1;
    let mut run = Run { cluster, rng, expected: BTreeMap::new(), outcomes: BTreeSet::new() };
    (0..size("POLYARCH_WRITES", 200)).for_each(|number| run.write(number));
    let Run { mut cluster, expected, outcomes, .. } = run;
    assert_eq!(outcomes.len(), 2 * 7, "each way has accepted and rejected writes: {outcomes:?}");

    cluster.wait_until_equal(&NODES, EQUAL_MAX);
    let written = contents(&cluster, 1);
    assert!(values(&written) == expected, "exactly the accepted writes are stored");

    NODES.iter().for_each(|id| cluster.node(*id).kill());
    NODES.iter().for_each(|id| cluster.node(*id).serve());
    cluster.wait_until_linked(EQUAL_MAX);
    cluster.at(1, "put certified later {} --timeout 60s").ok();
    cluster.at(1, "delete certified later").ok();
    cluster.wait_until_equal(&NODES, EQUAL_MAX);
    assert!(contents(&cluster, 2) == written, "a restart keeps them");

    let backup = cluster.directory().join("backup");
    cluster.at(2, &format!("backup {}", backup.display())).ok();
    cluster.stop();
    cluster.verify_equal_histories();
    for id in NODES {
        fs::remove_dir_all(cluster.node(id).data_dir()).unwrap();
        let config = cluster.node(id).config();
        cluster.polyarch(["restore".as_ref(), backup.as_os_str(), "--config".as_ref(), config.as_os_str()]).ok();
        cluster.node(id).serve();
    }
    cluster.wait_until_linked(EQUAL_MAX);
    cluster.at(1, "certify voters 1,2 --new-group --timeout 60s").ok();
    assert!(contents(&cluster, 2) == written, "a restore has them");
}

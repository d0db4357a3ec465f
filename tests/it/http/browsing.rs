//! Descriptions of keys, pages of collections, and conditional edits, in both kinds of Redis database.

use serde_json::{Value, json};

use crate::http::api::{Api, Reply, Sites, column, text};
use crate::support::redis::{Redis, open_gateway};

/// A deadline in the year 2100.
const DEADLINE_MS: u64 = 4_102_444_800_000;

struct Database {
    api: Api,
    redis: Redis,
    keyspace: String,
}

impl Database {
    fn post(&self, path: &str, key: &str, mut body: Value) -> Reply {
        body["keyspace"] = self.keyspace.as_str().into();
        body["key"] = key.into();
        self.api.post(path, body)
    }

    /// The key has the name of its type.
    fn edit(&self, of: &str, action: &str, mut body: Value) -> Reply {
        body["type"] = of.into();
        body["action"] = action.into();
        self.post("/redis/edit", of, body)
    }

    fn describe(&self, key: &str, counts: bool) -> Value {
        let body = json!({"keys": [{"keyspace": self.keyspace, "key": key}], "count": counts});
        self.api.post("/describe", body).ok()["items"][0].take()
    }

    /// The names in all pages of 70 elements.
    fn names(&self, key: &str, start: &str) -> Vec<String> {
        let mut names = Vec::new();
        let mut after = Value::Null;
        loop {
            let mut page = self.post("/elements", key, json!({"start": start, "after": after, "limit": 70})).ok();
            let listed = column(&page["items"], "name");
            assert!(listed.len() <= 70);
            names.extend(listed);
            after = page["next"].take();
            if after.is_null() {
                return names;
            }
        }
    }
}

/// Runs a test against an active-active and a certified database.
fn in_both_kinds(test: impl Fn(&mut Database)) {
    let sites = Sites::start(1, &open_gateway());
    let api = sites.admin(1);
    api.send("PUT", "/voters", json!({"voters": [1]})).ok();
    api.send("PUT", "/keyspaces/redis-1", json!({"kind": "redis", "certified": true})).is(201);
    for index in 0..2 {
        let mut redis = sites.cluster.redis(1);
        redis.expect(&format!("SELECT {index}"), "OK");
        test(&mut Database { api: api.clone(), redis, keyspace: format!("redis-{index}") });
    }
}

#[test]
fn edits_keep_the_deadline_and_never_overwrite_a_change() {
    in_both_kinds(|db| {
        for (of, element) in [
            ("string", json!({"value": "a"})),
            ("hash", json!({"name": "f", "value": "a"})),
            ("set", json!({"name": "a"})),
            ("list", json!({"value": "a"})),
            ("zset", json!({"name": "m", "value": "0.1"})),
            ("stream", json!({"fields": [{"name": "f", "value_base64": "/w=="}]})),
        ] {
            db.edit(of, "create", element.clone()).ok();
            db.edit(of, "create", element).fails(412, "changed");
            db.redis.expect(&format!("PEXPIREAT {of} {DEADLINE_MS}"), "1");
        }
        check_changes(db);
        check_removals(db);
        for of in ["string", "hash", "set", "list", "zset", "stream"] {
            let path = format!("/keyspaces/{}/keys/{of}", db.keyspace);
            for read in [db.api.get(&path).ok(), db.api.get(&format!("{path}?stale")).ok(), db.describe(of, false)] {
                assert_eq!(read["expires_ms"], DEADLINE_MS, "{of} in {}", db.keyspace);
            }
            db.edit(of, "expire", json!({})).ok();
            db.redis.expect(&format!("PEXPIRETIME {of}"), "-1");
            db.edit(of, "expire", json!({"ttl": 3600})).ok();
            let described = db.describe(of, true);
            assert!(described["expires_ms"].is_u64());
            let expected = if of == "string" { "b".to_owned() } else { described["length"].to_string() };
            db.edit(of, "delete", json!({"expected": "99"})).fails(412, "changed");
            db.edit(of, "delete", json!({"expected": expected})).ok();
            assert_eq!(db.describe(of, true)["type"], Value::Null);
        }
        // An addition must not bring an expired key back without its deadline.
        db.edit("list", "add", json!({"value": "late"})).fails(412, "changed");
        db.redis.expect("DBSIZE", "0");
    });
}

fn check_changes(db: &mut Database) {
    for (of, name, old, new) in [
        ("string", None, "a", "b"),
        ("hash", Some("f"), "a", ""),
        ("list", Some("0"), "a", "b"),
        ("zset", Some("m"), "0.1", "2"),
    ] {
        db.edit(of, "set", json!({"name": name, "expected": old, "value": new})).ok();
        db.edit(of, "set", json!({"name": name, "expected": old, "value": "3"})).fails(412, "changed");
    }
    db.edit("hash", "add", json!({"name": "f", "value": "x"})).fails(412, "changed");
    db.edit("hash", "set", json!({"name": "absent", "expected": "", "value": "x"})).fails(412, "changed");
    db.edit("hash", "set", json!({"name": "f", "value": "x"})).fails(400, "malformed");
    db.edit("hash", "add", json!({"name": "g", "value": "x", "ttl": 5})).fails(400, "malformed");
    db.edit("zset", "add", json!({"name": "n", "value": "high"})).fails(422, "command");
    db.post("/redis/edit", "hash", json!({"type": "list", "action": "delete"})).fails(412, "changed");
    db.redis.expect("GET string; HSTRLEN hash f; LRANGE list 0 -1; ZSCORE zset m", "b; 0; [b]; 2");
}

fn check_removals(db: &mut Database) {
    db.edit("list", "add", json!({"value": "c"})).ok();
    db.edit("list", "add", json!({"value": "c", "head": true})).ok();
    db.edit("list", "remove", json!({"name": "1", "expected": "c"})).fails(412, "changed");
    db.edit("list", "remove", json!({"name": "2", "expected": "c"})).ok();
    db.redis.expect("LRANGE list 0 -1", "[c b]");
    for (of, value) in [("hash", Some("1")), ("set", None), ("zset", Some("1"))] {
        db.edit(of, "add", json!({"name_base64": "/w==", "value": value})).ok();
        db.edit(of, "remove", json!({"name_base64": "/w==", "expected": value})).ok();
        db.edit(of, "remove", json!({"name_base64": "/w==", "expected": value})).fails(412, "changed");
    }
    let entry = db.post("/elements", "stream", json!({})).ok()["items"][0].take();
    assert_eq!(entry["fields"], json!([{"name": "f", "value_base64": "/w=="}]));
    db.edit("stream", "remove", json!({"name": entry["name"]})).ok();
    db.edit("stream", "remove", json!({"name": entry["name"]})).fails(412, "changed");
    db.redis.expect("HLEN hash; SCARD set; ZCARD zset; XLEN stream", "1; 1; 1; 0");
}

#[test]
fn collections_and_pending_entries_are_paged() {
    in_both_kinds(|db| {
        let fill = "for i=100,299 do redis.call('HSET','hash',i,i) redis.call('SADD','set',i) \
                    redis.call('RPUSH','list',i) redis.call('ZADD','zset',i,i) redis.call('XADD','stream',i,'f',i) end";
        let _: () = redis::cmd("EVAL").arg(fill).arg(0).query(&mut db.redis.0).unwrap();
        let numbers = |first: u32, end: u32, suffix: &str| -> Vec<String> {
            (first..end).map(|number| format!("{number}{suffix}")).collect()
        };
        for (of, start, all) in [
            ("hash", "250", numbers(100, 300, "")),
            ("set", "250", numbers(100, 300, "")),
            ("list", "150", numbers(0, 200, "")),
            ("zset", "150", numbers(100, 300, "")),
            ("stream", "250", numbers(100, 300, "-0")),
        ] {
            assert_eq!(db.names(of, ""), all);
            assert_eq!(db.names(of, start), all[150..]);
            assert_eq!(db.describe(of, false)["length"], Value::Null);
            let expected = json!({"key": of, "type": of, "length": 200, "has_more": false, "expires_ms": null});
            assert_eq!(db.describe(of, true), expected);
        }
        let first = db.post("/elements", "zset", json!({"limit": 1})).ok();
        assert_eq!(first["items"], json!([{"name": "100", "value": "100"}]));
        db.post("/elements", "list", json!({"start": "x"})).fails(400, "malformed");
        db.post("/elements", "list", json!({"limit": 1001})).fails(400, "malformed");
        check_groups(db);
        db.edit("list", "delete", json!({})).ok();
        assert_eq!(db.post("/elements", "list", json!({})).ok(), json!({"type": null, "items": [], "next": null}));
    });
}

fn check_groups(db: &mut Database) {
    db.redis.run("XGROUP CREATE stream mail 0; XREADGROUP GROUP mail worker COUNT 3 STREAMS stream >");
    let group = json!({"name": "mail", "consumers": 1, "pending": 3, "last_delivered_id": "102-0", "lag": 197});
    assert_eq!(db.post("/redis/groups", "stream", json!({})).ok()["items"], json!([group]));
    let first = db.post("/redis/pending", "stream", json!({"group": "mail", "limit": 2})).ok();
    assert_eq!(column(&first["items"], "id"), ["100-0", "101-0"]);
    assert_eq!(first["items"][0]["consumer"]["name"], "worker");
    assert_eq!(first["items"][0]["deliveries"], 1);
    let rest = db.post("/redis/pending", "stream", json!({"group": "mail", "after": first["next"]})).ok();
    assert_eq!(column(&rest["items"], "id"), ["102-0"]);
    assert_eq!(rest["next"], Value::Null);
    db.post("/redis/pending", "stream", json!({"group": "other"})).fails(404, "not-found");
}

#[test]
fn native_keys_are_described_and_keep_their_deadline() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    let describe = |keyspace: &str, key: &str| {
        api.post("/describe", json!({"keys": [{"keyspace": keyspace, "key": key}], "count": true}))
    };
    for (keyspace, of) in [("lww", "value"), ("mv", "value"), ("doc", "document")] {
        let path = format!("/keyspaces/{keyspace}/keys/k");
        let edit = format!("{path}/edit");
        api.put(&format!("{path}?ttl=3600"), r#"{"a":1}"#).ok();
        let read = api.get(&path).ok();
        api.post(&edit, json!({"value": r#"{"b":22}"#, "keep_ttl": true, "context": text(&read["context"])})).ok();
        assert_eq!(api.values(&path), [r#"{"b":22}"#]);
        assert!(read["expires_ms"].is_u64());
        let expected =
            json!({"key": "k", "type": of, "length": 8, "has_more": false, "expires_ms": read["expires_ms"]});
        assert_eq!(describe(keyspace, "k").ok()["items"][0], expected);
        api.post(&edit, json!({"value": "1", "keep_ttl": true, "ttl": 5})).fails(400, "malformed");
    }
    describe("unknown", "k").fails(404, "unknown-keyspace");

    api.post("/keyspaces/set/keys/s/edit", json!({"add": ["a", "b", "c"]})).ok();
    api.put("/keyspaces/set/keys/s2", "other").ok();
    assert_eq!(describe("set", "s").ok()["items"][0]["length"], 3);
    assert_eq!(describe("set", "t").ok()["items"][0]["type"], Value::Null);
    let page = api.post("/elements", json!({"keyspace": "set", "key": "s", "start": "b"})).ok();
    assert_eq!(page, json!({"type": "set", "items": [{"name": "b"}, {"name": "c"}], "next": null}));
    api.post("/elements", json!({"keyspace": "lww", "key": "k"})).fails(422, "wrong-kind");
}

#[test]
fn short_pages_of_large_elements_omit_and_repeat_nothing() {
    in_both_kinds(|db| {
        let value = "v".repeat(200_000);
        for number in 1..=30 {
            db.redis.run(&format!("RPUSH list {value}; XADD stream {number} f {value}"));
        }
        assert_eq!(db.names("list", ""), Vec::from_iter((0..30).map(|index| index.to_string())));
        assert_eq!(db.names("stream", ""), Vec::from_iter((1..=30).map(|number| format!("{number}-0"))));
    });
}

#[test]
fn the_counting_of_sets_is_bounded_for_a_whole_request() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    let elements: Vec<String> = (0..300).map(|number| number.to_string()).collect();
    api.post("/keyspaces/set/keys/large/edit", json!({"add": elements})).ok();
    api.post("/keyspaces/set/keys/small/edit", json!({"add": ["a", "b"]})).ok();
    let mut keys = vec![json!({"keyspace": "set", "key": "large"}); 101];
    keys.push(json!({"keyspace": "set", "key": "small"}));
    let items = api.post("/describe", json!({"keys": keys, "count": true})).ok()["items"].take();
    for (index, length, has_more) in [(0, 300, false), (99, 300, false), (100, 100, true), (101, 2, false)] {
        assert_eq!(items[index]["length"], length, "{index}");
        assert_eq!(items[index]["has_more"], has_more, "{index}");
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_page_is_shorter_if_its_elements_exceed_the_limit_of_a_reply() {
        let sites = Sites::start(1, &open_gateway());
        let mut db = Database { api: sites.admin(1), redis: sites.cluster.redis(1), keyspace: "redis-0".to_owned() };
        let large = "v".repeat(300_000);
        for value in ["small"; 20].into_iter().chain([large.as_str(); 1_000]) {
            db.redis.run(&format!("RPUSH list {value}"));
        }
        // 14 large elements fill a page.
        for (start, len) in [("0", 34), ("20", 14)] {
            let page = db.post("/elements", "list", json!({"start": start, "limit": 1000})).ok();
            assert_eq!(column(&page["items"], "name").len(), len);
            let next = db.post("/elements", "list", json!({"after": page["next"], "limit": 1})).ok();
            assert_eq!(column(&next["items"], "name"), ["34"]);
        }
    }
}

//! Live state: a copy that follows the stream equals a listing once writes pause.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Lines, Read};
use std::time::Instant;

use serde_json::{Value, json};

use crate::coordination::ring::{SHORT_LOG, WITHIN};
use crate::http::api::{Api, Sites, text};
use crate::support::eventually;
use crate::support::redis::open_gateway;

type Keys = BTreeMap<String, Value>;

/// A client's copy of the keys with one prefix.
struct LiveCopy {
    keyspace: &'static str,
    prefix: &'static str,
    api: Api,
    lines: Lines<BufReader<Box<dyn Read>>>,
    keys: Keys,
    last_id: String,
    is_synced: bool,
    resets: usize,
}

impl LiveCopy {
    fn open(api: &Api, keyspace: &'static str, prefix: &'static str) -> Self {
        let mut copy = Self {
            keyspace,
            prefix,
            api: api.clone(),
            lines: stream(api, keyspace, prefix),
            keys: Keys::new(),
            last_id: String::new(),
            is_synced: false,
            resets: 0,
        };
        copy.until(|_| true);
        copy
    }

    /// Abandons the stream with its unread events, and resumes at a node.
    fn move_to(&mut self, api: &Api) {
        self.lines = stream(&api.with("Last-Event-ID", &self.last_id), self.keyspace, self.prefix);
        self.api = api.clone();
        self.is_synced = false;
        self.until(|_| true);
    }

    /// The name and data of the next event. A heartbeat has no data.
    fn event(&mut self) -> (String, Value) {
        let mut name = "message".to_owned();
        let mut data = Value::Null;
        loop {
            let line = self.lines.next().expect("the stream continues").unwrap();
            match line.split_once(':').map(|(field, value)| (field, value.trim_start())) {
                None => return (name, data),
                Some(("event", value)) => value.clone_into(&mut name),
                Some(("id", value)) => value.clone_into(&mut self.last_id),
                Some(("data", value)) => data = serde_json::from_str(value).unwrap(),
                Some(_) => {}
            }
        }
    }

    fn apply_event(&mut self) {
        let (name, data) = self.event();
        match name.as_str() {
            "reset" => {
                self.keys.clear();
                self.is_synced = false;
                self.resets += 1;
                assert_eq!(self.last_id, "", "an incomplete copy cannot be resumed");
            }
            "synced" => self.is_synced = true,
            "message" if data.is_null() => {}
            "message" => {
                self.keys.extend(by_key(&data["items"]));
                self.keys.retain(|key, _| !data["gone"].as_array().unwrap().iter().any(|gone| gone["key"] == **key));
            }
            _ => panic!("{name}: {data}"),
        }
    }

    #[track_caller]
    fn until(&mut self, is_so: impl Fn(&Keys) -> bool) {
        let deadline = Instant::now() + WITHIN;
        while !(self.is_synced && is_so(&self.keys)) {
            assert!(Instant::now() < deadline, "the copy is {:.2000}", json!(self.keys).to_string());
            self.apply_event();
        }
    }

    fn listing(&self) -> Keys {
        let mut keys = Keys::new();
        let mut after = Some(String::new());
        while let Some(position) = after {
            let query = format!("values&limit=1000&prefix={}&after={position}", self.prefix);
            let page = self.api.get(&format!("/keyspaces/{}/keys?{query}", self.keyspace)).ok();
            keys.extend(by_key(&page["items"]));
            after = page["next"].as_str().map(str::to_owned);
        }
        keys
    }

    /// Waits until the copy equals a listing, which must have these keys.
    #[track_caller]
    fn reaches(&mut self, expected: &[&str]) {
        let listing = eventually("the listing", WITHIN, || Some(self.listing()).filter(|all| all.keys().eq(expected)));
        self.until(|keys| *keys == listing);
    }

    fn value(&self, key: &str) -> &str {
        text(&self.keys[key]["siblings"][0]["value"])
    }

    /// The code of the error that ends the stream.
    fn problem(&mut self) -> Value {
        let deadline = Instant::now() + WITHIN;
        loop {
            match self.event() {
                (name, data) if name == "problem" => return data["code"].clone(),
                (name, data) => assert!(data.is_null() && Instant::now() < deadline, "{name}: {data}"),
            }
        }
    }
}

fn stream(api: &Api, keyspace: &str, prefix: &str) -> Lines<BufReader<Box<dyn Read>>> {
    BufReader::new(api.stream(&format!("/changes?keyspace={keyspace}&prefix={prefix}&state"))).lines()
}

fn by_key(items: &Value) -> impl Iterator<Item = (String, Value)> {
    items.as_array().unwrap().iter().map(|item| (text(&item["key"]).to_owned(), item.clone()))
}

#[test]
fn a_copy_follows_every_kind_of_keyspace() {
    let sites = Sites::start(1, &open_gateway());
    let api = sites.admin(1);
    let mut redis = sites.cluster.redis(1);
    redis.expect("hset a0 f 1", "1");
    redis.expect("del a0", "1");
    for keyspace in ["lww", "mv", "doc", "set", "counter", "redis-0"] {
        let path = |key: &str| format!("/keyspaces/{keyspace}/keys/{key}");
        let put = |key: &str, number: u32| {
            let value = if keyspace == "doc" { json!({"n": number}) } else { json!(number) };
            api.put(&path(key), value.to_string()).ok();
        };
        ["a1", "a2", "a3", "b"].into_iter().for_each(|key| put(key, 1));
        api.call("DELETE", &path("a3"), "").ok();
        let mut copy = LiveCopy::open(&api, keyspace, "a");
        assert_eq!(copy.keys, copy.listing(), "{keyspace}");
        api.call("DELETE", &path("a1"), "").ok();
        ["b", "a2", "a4"].into_iter().for_each(|key| put(key, 2));
        copy.reaches(&["a2", "a4"]);
        assert_eq!(copy.resets, 1, "{keyspace}");
    }
    let mut copy = LiveCopy::open(&api, "redis-0", "list");
    for length in ["1", "2"] {
        redis.expect("rpush list x", length);
        copy.reaches(&["list"]);
    }
}

#[test]
fn a_listing_of_several_pages_has_no_id_before_it_is_complete() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    let edits: Vec<Value> =
        (0..2_100).map(|n| json!({"keyspace": "lww", "key": n.to_string(), "value": "1"})).collect();
    edits.chunks(700).for_each(|edits| _ = api.post("/batch", json!({"edits": edits})).ok());
    let head = stream(&api, "lww", "").map(Result::unwrap).take_while(|line| line != "event: synced");
    let fields: Vec<String> = head.filter_map(|line| Some(line.split_once(':')?.0.to_owned())).collect();
    assert!(fields.iter().filter(|field| *field == "data").count() > 3, "{fields:?}");
    assert!(!fields.contains(&"id".to_owned()), "{fields:?}");
    let copy = LiveCopy::open(&api, "lww", "");
    assert_eq!(copy.keys.len(), 2_100);
    assert!(copy.keys == copy.listing());
}

#[test]
fn the_keys_of_a_batch_arrive_together() {
    const BATCHES: u32 = 150;
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    let write = |number: u32| {
        let edits = ["a", "m", "z"].map(|key| json!({"keyspace": "lww", "key": key, "value": number.to_string()}));
        api.post("/batch", json!({"edits": edits})).ok();
    };
    write(0);
    std::thread::scope(|scope| {
        scope.spawn(|| (1..=BATCHES).for_each(write));
        LiveCopy::open(&api, "lww", "").until(|keys| {
            let values = ["a", "m", "z"].map(|key| text(&keys[key]["siblings"][0]["value"]));
            assert_eq!(values, [values[0]; 3]);
            values[0] == BATCHES.to_string()
        });
    });
}

#[test]
fn a_copy_follows_a_conflict_and_its_rules() {
    let sites = Sites::start(2, "");
    let one = sites.admin(1);
    let two = sites.admin(2);
    let assign =
        |rule: &str| one.send("PUT", "/keyspaces/doc/rules", json!({"rules": [{"fields": "/n", "rule": rule}]}));
    let mut copy = LiveCopy::open(&one, "doc", "");
    sites.partition(|| {
        one.put("/keyspaces/doc/keys/k", r#"{"n":7}"#).ok();
        two.put("/keyspaces/doc/keys/k", r#"{"n":3}"#).ok();
        copy.reaches(&["k"]);
    });
    copy.reaches(&["k"]);
    assert_eq!(copy.keys["k"]["conflicts"]["/n"].as_array().unwrap().len(), 2);
    assign("max").ok();
    copy.reaches(&["k"]);
    assert_eq!((copy.value("k"), &copy.keys["k"]["conflicts"]["/n"]), (r#"{"n":7}"#, &Value::Null));

    assign("min").ok();
    sites.converge();
    copy.move_to(&two);
    assert_eq!(copy.value("k"), r#"{"n":3}"#);

    let define = |function: &str| {
        let source = format!(
            "local best
             for _, one in ipairs(candidates) do
               if type(one.value) ~= 'number' then return nil end
               best = {function}(best or one.value, one.value)
             end
             return best"
        );
        two.send("PUT", "/merge-rules/own", json!({"source": source, "samples": [3, 7]})).ok();
    };
    define("math.max");
    two.send("PUT", "/keyspaces/doc/rules", json!({"rules": [{"fields": "/n", "rule": "own"}]})).ok();
    copy.reaches(&["k"]);
    assert_eq!(copy.value("k"), r#"{"n":7}"#);
    define("math.min");
    copy.reaches(&["k"]);
    assert_eq!(copy.value("k"), r#"{"n":3}"#);
}

#[test]
fn a_copy_has_the_open_conflicts_of_a_runaway_rule() {
    let sites = Sites::start(2, "");
    let api = sites.admin(1);
    let source = "local best
                  for _, one in ipairs(candidates) do
                    while one.value == 7777 do end
                    if type(one.value) ~= 'number' then return nil end
                    best = math.max(best or one.value, one.value)
                  end
                  return best";
    api.send("PUT", "/merge-rules/own", json!({"source": source, "samples": [3, 7]})).ok();
    api.send("PUT", "/keyspaces/doc/rules", json!({"rules": [{"fields": "/n", "rule": "own"}]})).ok();
    sites.converge();
    let keys = ["a", "b", "c", "d", "e", "f"];
    sites.partition(|| {
        for key in keys {
            api.put(&format!("/keyspaces/doc/keys/{key}"), r#"{"n":7777}"#).ok();
            sites.admin(2).put(&format!("/keyspaces/doc/keys/{key}"), r#"{"n":3}"#).ok();
        }
    });
    let copy = LiveCopy::open(&api, "doc", "");
    assert_eq!((&copy.keys, copy.resets), (&copy.listing(), 1));
    for key in keys {
        assert_eq!(copy.keys[key]["conflicts"]["/n"].as_array().unwrap().len(), 2);
    }
}

#[test]
fn a_move_sends_only_the_differences_unless_the_node_is_missing_writes() {
    let sites = Sites::start(2, "");
    let one = sites.admin(1);
    let two = sites.admin(2);
    let put = |api: &Api, key: &str| _ = api.put(&format!("/keyspaces/mv/keys/{key}"), "v").ok();
    ["a", "b"].into_iter().for_each(|key| put(&one, key));
    let mut copy = LiveCopy::open(&one, "mv", "");
    two.with("Polyarch-Write-Concern", "all").put("/keyspaces/mv/keys/c", "v").ok();
    one.call("DELETE", "/keyspaces/mv/keys/a", "").ok();
    sites.converge();
    copy.move_to(&two);
    assert_eq!((&copy.keys, copy.resets), (&copy.listing(), 1));

    sites.partition(|| {
        put(&one, "of-one");
        put(&two, "of-two");
        copy.reaches(&["b", "c", "of-two"]);
        copy.move_to(&one);
        assert_eq!((&copy.keys, copy.resets), (&copy.listing(), 2));
    });
    copy.reaches(&["b", "c", "of-one", "of-two"]);
}

/// During a cut, the sweeper deletes no expired key, so the log does not show the expiry.
#[test]
fn keys_leave_a_copy_at_their_deadlines() {
    let sites = Sites::start(2, "");
    let api = sites.admin(1);
    let expire = |key: &str| _ = api.post(&format!("/keyspaces/doc/keys/{key}/edit"), json!({"ttl": 2})).ok();
    sites.partition(|| {
        for key in ["a", "b", "c"] {
            api.put(&format!("/keyspaces/doc/keys/{key}"), r#"{"n":1}"#).ok();
        }
        let mut copy = LiveCopy::open(&api, "doc", "");
        expire("a");
        copy.reaches(&["b", "c"]);

        let before = copy.keys["b"].clone();
        expire("b");
        copy.until(|keys| keys.get("b") != Some(&before));
        eventually("the deadline", WITHIN, || (!copy.listing().contains_key("b")).then_some(()));
        copy.move_to(&api);
        assert_eq!((&copy.keys, copy.resets), (&copy.listing(), 1));
    });
}

#[test]
fn more_deadlines_than_a_stream_holds_in_memory_all_take_effect() {
    const KEYS: usize = 600;
    let sites = Sites::start(2, &open_gateway());
    let mut redis = sites.cluster.redis(1);
    let mut run = |command: &dyn Fn(usize) -> String| redis.run(&(0..KEYS).map(command).collect::<Vec<_>>().join("; "));
    sites.partition(|| {
        run(&|number| format!("set {number:04000} v"));
        let mut copy = LiveCopy::open(&sites.admin(1), "redis-0", "");
        assert_eq!(copy.keys.len(), KEYS);
        run(&|number| format!("pexpire {number:04000} {}", 3_000 + number));
        copy.reaches(&[]);
    });
}

#[test]
fn a_snapshot_restarts_the_listing_within_the_stream() {
    let mut sites = Sites::start(2, SHORT_LOG);
    let one = sites.admin(1);
    one.with("Polyarch-Write-Concern", "all").put("/keyspaces/mv/keys/old", "v").ok();
    let mut copy = LiveCopy::open(&sites.admin(2), "mv", "");
    copy.reaches(&["old"]);
    sites.cluster.cut(1, 2);
    one.call("DELETE", "/keyspaces/mv/keys/old", "").ok();
    one.put("/keyspaces/mv/keys/new", "v").ok();
    sites.cluster.truncate_logs(&[1]);
    sites.cluster.mend(1, 2);
    copy.reaches(&["new"]);
    assert!(copy.resets > 1);
}

#[test]
fn a_copy_has_only_the_keys_that_are_granted_now() {
    let sites = Sites::start(1, "");
    let admin = sites.admin(1);
    let grants = |prefixes: [&str; 2]| {
        let grants = prefixes.map(|prefix| json!({"access": "read", "keyspace": "mv", "prefix": prefix}));
        json!({"grants": grants})
    };
    let put = |key: &str| _ = admin.put(&format!("/keyspaces/mv/keys/{key}"), "v").ok();
    ["a1", "b1", "c1"].into_iter().for_each(put);
    let ada = sites.user("ada", grants(["a", "c"]));
    ada.get("/changes?keyspace=doc&state").fails(403, "forbidden");
    let mut copy = LiveCopy::open(&ada, "mv", "");
    ["b2", "c2"].into_iter().for_each(put);
    copy.reaches(&["a1", "c1", "c2"]);

    admin.send("PUT", "/users/ada", grants(["a", "b"])).ok();
    copy.reaches(&["a1", "b1", "b2"]);
    admin.call("DELETE", "/users/ada", "").ok();
    put("a2");
    assert_eq!(copy.problem(), "unauthenticated");
}

#[test]
fn a_cursor_of_changes_or_of_another_prefix_resumes_no_copy() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    ["a", "b"].iter().for_each(|key| _ = api.put(&format!("/keyspaces/mv/keys/{key}"), "v").ok());
    let mut copy = LiveCopy::open(&api, "mv", "a");
    api.get(&format!("/changes?keyspace=mv&after={}", copy.last_id)).fails(400, "malformed");
    api.get("/changes?keyspace=mv&state&after=AQ").fails(400, "malformed");
    api.get("/changes?keyspace=missing&state").fails(404, "unknown-keyspace");
    copy.prefix = "b";
    copy.move_to(&api);
    assert!(copy.keys.keys().eq(&["b"]));
}

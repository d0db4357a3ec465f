//! Listeners receive exactly what they follow, and cost nothing else.

use std::time::{Duration, Instant};

use polyarch_store::host::raise_descriptor_limit_by;
use serde_json::json;

use super::stream::{Stream, View};
use crate::http::api::{Api, Sites, text};
use crate::support::cpu_seconds;
use crate::support::redis::open_gateway;

/// Returns when the watch has begun.
#[track_caller]
fn watch(api: &Api, keyspace: &str, prefix: &str) -> Stream {
    let mut stream = Stream::open(api, &format!("keyspace={keyspace}&prefix={prefix}"));
    assert_eq!(stream.event().0, "ready");
    stream
}

/// The key of the next write.
#[track_caller]
fn next_key(stream: &mut Stream) -> String {
    let (name, data) = stream.event();
    assert_eq!(name, "message", "{data}");
    text(&data["changes"][0]["key"]).to_owned()
}

fn check_listeners(settings: &str) {
    const KEYSPACES: [&str; 4] = ["lww", "doc", "set", "redis-0"];
    const PREFIXES: [&str; 4] = ["", "a", "ab", "b"];
    const KEYS: [&str; 9] = ["a", "c1", "b1", "ab", "c2", "aa", "c3", "ab1", "b2"];
    let sites = Sites::start(1, &format!("{}{settings}", open_gateway()));
    let api = sites.admin(1);
    let mut redis = sites.cluster.redis(1);
    let mut write = |keyspace: &str, key: &str| match (keyspace, key.len()) {
        ("redis-0", 1) => redis.expect(&format!("set {key} v"), "OK"),
        ("redis-0", _) => redis.expect(&format!("hset {key} field v"), "1"),
        _ => _ = api.put(&format!("/keyspaces/{keyspace}/keys/{key}"), "1").ok(),
    };
    // A watch needs the keyspace of a Redis database to exist.
    write("redis-0", "z");
    let mut listeners = Vec::new();
    for keyspace in KEYSPACES {
        for prefix in PREFIXES {
            let view = View::open(&api, &format!("keyspace={keyspace}&prefix={prefix}"));
            listeners.push((keyspace, prefix, watch(&api, keyspace, prefix), view));
        }
    }
    for key in KEYS {
        KEYSPACES.into_iter().for_each(|keyspace| write(keyspace, key));
    }
    for (keyspace, prefix, mut stream, mut view) in listeners {
        let own: Vec<&str> = KEYS.into_iter().filter(|key| key.starts_with(prefix)).collect();
        for key in &own {
            let mut resumed = watch(&api.with("Last-Event-ID", &stream.cursor), keyspace, prefix);
            assert_eq!(next_key(&mut stream), *key, "{keyspace}, `{prefix}`");
            assert_eq!(next_key(&mut resumed), *key, "{keyspace}, `{prefix}`, from a cursor");
        }
        view.until(|items| own.iter().all(|key| items.contains_key(*key)));
        assert!(view.named.iter().all(|key| key.starts_with(prefix)), "{keyspace}, `{prefix}`: {:?}", view.named);
    }
}

#[test]
fn each_listener_receives_exactly_its_own_changes() {
    check_listeners("");
}

#[test]
fn each_listener_receives_exactly_its_own_changes_with_interval_durability() {
    check_listeners("[storage]\ndurability = 'interval'\n");
}

#[test]
fn a_listener_that_never_reads_delays_no_other() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    let _stalled_watch = watch(&api, "lww", "");
    let _stalled_view = View::open(&api, "keyspace=lww");
    let mut reading = watch(&api, "lww", "");
    // Together they exceed the buffers of a socket.
    for key in (0..12).map(|number| number.to_string()) {
        api.put(&format!("/keyspaces/lww/keys/{key}"), "x".repeat(1_000_000)).ok();
        assert_eq!(next_key(&mut reading), key);
    }
}

/// A node's CPU seconds for some writes. It omits the heartbeats, whose number depends on how busy the machine is.
fn cost_of(pid: u32, writes: impl FnOnce()) -> f64 {
    /// Each listener sends one heartbeat in this time.
    const HEARTBEAT: Duration = Duration::from_secs(10);
    let before = cpu_seconds(pid);
    std::thread::sleep(HEARTBEAT);
    let idle_share = (cpu_seconds(pid) - before) / HEARTBEAT.as_secs_f64();

    let start = Instant::now();
    let before = cpu_seconds(pid);
    writes();
    cpu_seconds(pid) - before - idle_share * start.elapsed().as_secs_f64()
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn idle_listeners_add_little_to_the_cost_of_other_writes() {
        const LISTENERS: usize = 2_000;
        const WRITES: u32 = 3_000;
        assert!(
            raise_descriptor_limit_by(LISTENERS) > LISTENERS,
            "this test needs a file descriptor for each listener"
        );
        let mut sites = Sites::start(1, "");
        let pid = sites.cluster.node(1).pid().unwrap();
        let api = sites.admin(1);
        let write = |keyspace: &str| {
            (0..WRITES).for_each(|number| _ = api.put(&format!("/keyspaces/{keyspace}/keys/other{number}"), "1").ok());
        };
        let costs = || ["lww", "doc"].map(|keyspace| cost_of(pid, || write(keyspace)));
        let alone = costs();
        let prefix = |number: usize| format!("own{number:04}");
        let mut watches: Vec<Stream> = (0..LISTENERS).step_by(2).map(|n| watch(&api, "doc", &prefix(n))).collect();
        let open_view = |number| View::open(&api, &format!("keyspace=doc&prefix={}", prefix(number)));
        let mut views: Vec<View> = (1..LISTENERS).step_by(2).map(open_view).collect();
        let followed = costs();
        println!(
            "CPU seconds of {WRITES} writes to another keyspace and prefix: {alone:.2?}, with listeners {followed:.2?}"
        );
        // A measurement can include an extra burst of heartbeats. Waking every listener would cost far more.
        for (alone, followed) in alone.into_iter().zip(followed) {
            assert!(followed < 2.0 * alone + 1.0);
        }

        (0..LISTENERS).for_each(|number| _ = api.put(&format!("/keyspaces/doc/keys/{}", prefix(number)), "1").ok());
        for (number, (stream, view)) in (0..).step_by(2).zip(watches.iter_mut().zip(&mut views)) {
            assert_eq!(next_key(stream), prefix(number));
            view.reaches(&[&prefix(number + 1)]);
        }
    }

    #[test]
    #[ignore = "long"]
    fn views_of_other_values_add_little_to_the_cost_of_a_write() {
        const VIEWS: usize = 1_000;
        assert!(raise_descriptor_limit_by(VIEWS) > VIEWS, "this test needs a file descriptor for each view");
        let mut sites = Sites::start(1, "");
        let pid = sites.cluster.node(1).pid().unwrap();
        let api = sites.admin(1);
        let put = |key: usize, assignee: usize| {
            _ = api.put(&format!("/keyspaces/doc/keys/{key}"), json!({"assignee": assignee}).to_string()).ok();
        };
        let cost = || cost_of(pid, || (0..3_000).for_each(|number| put(number % 100, VIEWS + number)));
        let alone = cost();
        let mut views: Vec<View> =
            (0..VIEWS).map(|own| View::filtered(&api, &json!([{"path": "/assignee", "value": own}]))).collect();
        let followed = cost();
        println!("CPU seconds of 3000 writes: {alone:.2}, beside {VIEWS} views {followed:.2}");
        assert!(followed < 2.0 * alone + 1.0);
        put(1, 7);
        views[7].reaches(&["1"]);
    }
}

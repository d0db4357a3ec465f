//! The load of the last hour.

use serde_json::{Value, json};

use crate::http::api::Sites;
use crate::support::redis::open_gateway;
use crate::support::{START_MAX, eventually};

#[test]
fn the_node_samples_its_load_before_any_client_asks() {
    let sites = Sites::start(1, &open_gateway());
    let api = sites.admin(1);
    api.send("PUT", "/voters", json!({"voters": [1]})).ok();
    api.send("PUT", "/keyspaces/redis-1", json!({"kind": "redis", "certified": true})).is(201);
    let samples = || api.get("/load").ok()["items"].as_array().unwrap().clone();
    let is_positive = |sample: &Value, name: &str| sample[name].as_f64().is_some_and(|number| number > 0.0);

    let mut redis = sites.cluster.redis(1);
    redis.expect("SELECT 1; SET k v", "OK; OK");
    // A certified read travels like a write, and must still count as a read.
    let last = eventually("a sample with only reads", START_MAX, || {
        redis.expect("GET k", "v");
        samples().pop().filter(|last| is_positive(last, "reads_per_second") && last["writes_per_second"] == 0.0)
    });
    for name in ["time_ms", "read_p99_ms", "memory_bytes", "disk_bytes"] {
        assert!(is_positive(&last, name), "{name}: {last}");
    }
    assert_eq!((&last["write_p99_ms"], &last["lag_ms"]), (&Value::Null, &json!(0)));

    let all = samples();
    assert!(all.iter().any(|sample| is_positive(sample, "writes_per_second") && is_positive(sample, "write_p99_ms")));
    assert!(all.is_sorted_by_key(|sample| sample["time_ms"].as_u64()));
    assert_eq!(api.get("/load?limit=1").ok()["items"].as_array().unwrap().len(), 1);
}

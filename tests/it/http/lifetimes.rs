//! Conditions on keys whose lifetime changes.

use polyarch_client::{Error, Refusal};
use serde_json::json;

use crate::http::api::{Api, Reply, Sites, text};
use crate::support::redis::open_gateway;

/// A condition from before `renew` fails in every client, and one from after it holds.
async fn check_renewal(sites: &Sites, keyspace: &str, renew: impl FnOnce()) {
    let api = sites.admin(1);
    let client = sites.cluster.client_of(1);
    let path = format!("/keyspaces/{keyspace}/keys/k");
    let earlier = api.get(&path).is(200);
    let record = client.get(keyspace, "k").await.unwrap().unwrap();
    let context = earlier.header("polyarch-context");
    check(&api, keyspace, context).ok();
    renew();

    api.with("If-Match", earlier.header("etag")).call("DELETE", &path, "").fails(412, "changed");
    api.with("If-None-Match", earlier.header("etag")).get(&path).is(200);
    check(&api, keyspace, context).fails(412, "changed");
    sites.cluster.polyarch(["delete", keyspace, "k", "--local", "--if-unchanged", context]).exits(3);
    let batch = client.batch().local().if_unchanged(keyspace, "k", record.context().unwrap().clone());
    let result = batch.delete(keyspace, "k").commit().await;
    assert!(matches!(result, Err(Error::Refused(Refusal::Changed { .. }))), "{result:?}");

    check(&api, keyspace, api.get(&path).header("polyarch-context")).ok();
    let scan = api.get(&format!("/keyspaces/{keyspace}/keys?values")).ok();
    check(&api, keyspace, text(&scan["items"][0]["context"])).ok();
}

fn check(api: &Api, keyspace: &str, context: &str) -> Reply {
    api.post("/batch", json!({"local": true, "conditions": [{"keyspace": keyspace, "key": "k", "context": context}]}))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewed_lifetime_fails_earlier_conditions() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    for keyspace in ["lww", "mv", "doc"] {
        let path = format!("/keyspaces/{keyspace}/keys/k");
        let edit = |body| _ = api.post(&format!("{path}/edit"), body).ok();
        api.put(&path, r#"{"a":1}"#).ok();
        for lifetime in [json!({"ttl": 3600}), json!({"ttl": 3600}), json!({"persist": true})] {
            check_renewal(&sites, keyspace, || edit(lifetime)).await;
        }
        api.with("If-Match", api.get(&path).header("etag")).put(&format!("{path}?ttl=3600"), r#"{"a":2}"#).ok();
        check_renewal(&sites, keyspace, || edit(json!({"ttl": 7200}))).await;

        // Without a condition, a context replaces its values whatever the lifetime.
        let read = api.get(&path);
        edit(json!({"ttl": 3600}));
        api.with("Polyarch-Context", read.header("polyarch-context")).put(&path, r#"{"b":3}"#).ok();
        assert_eq!(api.values(&path), [r#"{"b":3}"#]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redis_deadline_fails_earlier_conditions() {
    let sites = Sites::start(1, &open_gateway());
    let api = sites.admin(1);
    let path = "/keyspaces/redis-0/keys/k";
    let mut redis = sites.cluster.redis(1);
    for (create, reply) in [("SET k v", "OK"), ("SET k v EX 3600", "OK"), ("INCR k", "1")] {
        redis.expect(create, reply);
        for renew in ["EXPIRE k 3600", "EXPIRE k 3600", "PERSIST k"] {
            check_renewal(&sites, "redis-0", || redis.expect(renew, "1")).await;
        }
        api.with("If-Match", api.get(path).header("etag")).call("DELETE", path, "").ok();
    }
    redis.expect("HSET k f v", "1");
    let earlier = api.get(path);
    redis.expect("EXPIRE k 3600", "1");
    api.with("If-Match", earlier.header("etag")).call("DELETE", path, "").fails(412, "changed");
}

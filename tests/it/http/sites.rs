//! Guarantees that involve several nodes.

use polyarch_client::Uuid;
use serde_json::json;

use crate::http::api::{Api, Sites, text};
use crate::support::{EQUAL_MAX, eventually};

#[test]
fn a_token_and_a_write_concern_wait_for_replication() {
    let sites = Sites::start(2, "");
    let (path, mut token) = ("/keyspaces/lww/keys/k", String::new());
    sites.partition(|| {
        let [one, two] = [1, 2].map(|id| sites.admin(id).with("Polyarch-Timeout-Ms", "100"));
        let link = &one.get("/status").ok()["links"][0];
        assert_eq!(json!([link["ends"], link["cut"], link["up"]]), json!([[1, 2], true, false]));
        let written = one.with("Polyarch-Write-Concern", "all").put(path, "v").fails(504, "unreplicated");
        token = written.header("polyarch-token").to_owned();
        two.get(path).fails(404, "not-found");
        let behind = two.with("Polyarch-Token", &token).get(path).fails(503, "behind");
        assert_eq!((behind.header("retry-after"), behind.header("polyarch-token")), ("1", &*token));
    });
    assert_eq!(sites.admin(2).with("Polyarch-Token", &token).values(path), ["v"]);
    sites.admin(1).with("Polyarch-Write-Concern", "2").put(path, "w").ok();
}

#[test]
fn an_unreplicated_retry_keeps_the_later_writes_of_the_session() {
    let sites = Sites::start(2, "");
    sites.partition(|| {
        let one = sites.admin(1);
        let key = Uuid::now_v7().to_string();
        let once = one.with("Idempotency-Key", &key).with("Polyarch-Deciding-Member", "1");
        let once = once.with("Polyarch-Write-Concern", "all").with("Polyarch-Timeout-Ms", "2000");
        once.put("/keyspaces/lww/keys/first", "v").fails(504, "unreplicated");
        let later = one.put("/keyspaces/lww/keys/later", "v");
        let session = once.with("Polyarch-Token", later.header("polyarch-token"));
        let retried = session.put("/keyspaces/lww/keys/first", "v").fails(504, "unreplicated");
        assert_eq!(retried.header("polyarch-token"), later.header("polyarch-token"));
    });
}

#[test]
fn a_retry_at_another_node_takes_effect_once() {
    let sites = Sites::start(2, "");
    let key = Uuid::now_v7().to_string();
    let add = |id, amount| {
        sites
            .admin(id)
            .with("Idempotency-Key", &key)
            .post("/keyspaces/counter/keys/k/edit", json!({"increment": amount}))
    };
    assert_eq!(add(2, 5).ok(), add(1, 5).ok());
    add(1, 6).fails(422, "idempotency-mismatch");
    sites.converge();
    assert_eq!(sites.admin(2).values("/keyspaces/counter/keys/k"), ["5"]);
}

#[test]
fn a_named_member_decides_a_retry_while_the_lowest_is_down() {
    let mut sites = Sites::start(3, "");
    let (two, three) = (sites.admin(2), sites.admin(3));
    let path = "/keyspaces/counter/keys/k";
    let add =
        |api: &Api, key: &str| api.with("Idempotency-Key", key).post(&format!("{path}/edit"), json!({"increment": 5}));
    let new_key = || Uuid::now_v7().to_string();
    let member = two.get("/me").ok()["server_id"].to_string();
    let [named_two, named_three] = [&two, &three].map(|api| api.with("Polyarch-Deciding-Member", &member));
    // This write also waits until member 2 is confirmed.
    add(&named_two, &new_key()).ok();
    sites.converge();
    sites.cluster.node(1).stop();

    let hasty = two.with("Polyarch-Timeout-Ms", "100");
    let unnamed = eventually("member 1 to be unreachable", EQUAL_MAX, || {
        Some(add(&hasty, &new_key())).filter(|reply| reply.json()["code"] == "owner-unreachable")
    });
    let detail = unnamed.is(503).text();
    assert!(detail.contains("Polyarch-Deciding-Member") && !detail.contains("range"), "{detail}");
    let key = new_key();
    assert_eq!(add(&named_three, &key).ok(), add(&named_two, &key).ok());

    let increment = |more: &str| {
        let line = format!("increment counter k 5 --json --node {} {more}", sites.cluster.address(3));
        sites.cluster.polyarch(line.split(' '))
    };
    increment(&format!("--idempotency-key {} --timeout 10s", new_key())).exits(3).says("--deciding-member");
    let flags = format!("--idempotency-key {} --deciding-member 2", new_key());
    assert_eq!(increment(&flags).ok().json()["gtid"], increment(&flags).ok().json()["gtid"]);
    assert_eq!(two.values(path), ["15"]);

    named_two.put(path, "1").fails(400, "malformed");
    add(&two.with("Polyarch-Deciding-Member", "0"), &new_key()).fails(400, "malformed");
}

/// A member that is still joining accepts no first attempt.
fn two_active_sites() -> Sites {
    let sites = Sites::start(2, "");
    eventually("member 2 to be active", EQUAL_MAX, || {
        sites.cluster.status(2).filter(|status| status["status"] == "active")
    });
    sites.converge();
    sites
}

#[test]
fn a_site_that_restarts_alone_accepts_first_attempts() {
    let mut sites = two_active_sites();
    sites.cluster.stop();
    sites.cluster.node(2).serve();
    let path = "/keyspaces/counter/keys/k";
    let keyed = |key: Uuid| sites.admin(2).with("Idempotency-Key", &key.to_string());
    let add =
        |api: Api| api.with("Polyarch-Deciding-Member", "2").post(&format!("{path}/edit"), json!({"increment": 5}));
    let key = Uuid::now_v7();
    let rejected = add(keyed(key).with("Polyarch-Timeout-Ms", "100")).fails(503, "unconfirmed");
    assert!(rejected.text().contains("Polyarch-First-Attempt"), "{}", rejected.text());
    let first = add(keyed(key).with("Polyarch-First-Attempt", "true")).ok();
    assert_eq!(add(keyed(key)).ok(), first, "a retry finds the receipt");
    keyed(Uuid::now_v7()).with("Polyarch-First-Attempt", "true").put(path, "1").fails(400, "malformed");

    let flags = format!("--idempotency-key {} --deciding-member 2 --first-attempt", Uuid::now_v7());
    let line = format!("increment counter k 5 --node {} {flags}", sites.cluster.address(2));
    sites.cluster.polyarch(line.split(' ')).ok();
    assert_eq!(sites.admin(2).values(path), ["10"]);
}

#[test]
fn a_first_attempt_runs_at_the_member_that_it_names() {
    let sites = two_active_sites();
    let flags = format!("--idempotency-key {} --deciding-member 2 --first-attempt", Uuid::now_v7());
    let line = format!("increment counter k 5 --json --node {} {flags}", sites.cluster.address(1));
    let written = sites.cluster.polyarch(line.split(' ')).ok().json();
    assert!(text(&written["gtid"]).starts_with("2-"), "{written}");
}

#[test]
fn the_owner_and_the_leader_decide_conditions() {
    let sites = Sites::start(2, "");
    let (one, two) = (sites.admin(1), sites.admin(2));
    one.send("PUT", "/keyspaces/lww/ranges", json!({"order": "bytes", "ranges": [{"range": "..", "server_id": 1}]}))
        .ok();
    one.send("PUT", "/voters", json!({"voters": [1]})).ok();
    one.send("PUT", "/keyspaces/bank", json!({"kind": "lww", "certified": true})).is(201);
    let paths = ["/keyspaces/lww/keys/k", "/keyspaces/bank/keys/k"];
    paths.iter().for_each(|path| _ = one.put(path, "10").ok());
    sites.converge();
    assert_eq!(two.get("/status").ok()["raft"]["leader"], 1);
    let context = two.get(paths[1]).ok()["context"].take();
    let transfer = json!({
        "conditions": [{"keyspace": "bank", "key": "k", "context": context}],
        "edits": [{"keyspace": "bank", "key": "k", "value": "7"}, {"keyspace": "bank", "key": "j", "value": "3"}],
    });
    two.post("/batch", transfer.clone()).ok();
    one.post("/batch", transfer).fails(412, "changed");
    assert_eq!(two.values("/keyspaces/bank/keys/j"), ["3"]);
    let unowned = json!({"conditions": [{"keyspace": "mv", "key": "k", "absent": true}]});
    two.post("/batch", unowned).fails(422, "condition-not-local");
    sites.partition(|| {
        let two = two.with("Polyarch-Timeout-Ms", "100");
        two.with("If-Match", two.get(paths[0]).header("etag")).put(paths[0], "11").fails(503, "owner-unreachable");
        two.get(paths[1]).fails(503, "no-quorum");
        assert_eq!(two.values("/keyspaces/bank/keys/k?stale"), ["7"]);
    });
}

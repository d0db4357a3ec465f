//! Certification of concurrent transactions, and requests that are rejected.

use polyarch_client::{Check, Error, Refusal};
use serde_json::json;

use crate::certified::group::{FAST_ELECTIONS, certified, despite_elections};
use crate::coordination::ring::{ALL, WITHIN, ring};
use crate::support::Cluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_conflicting_transactions_exactly_one_commits() {
    let cluster = ring(FAST_ELECTIONS);
    cluster.start_group();
    let clients = ALL.map(|id| cluster.client_of(id).with_timeout(WITHIN));
    cluster.commit(1, "seat", "free");
    // Every pair of nodes, so the leader, followers and the non-voter all meet.
    for (round, (one, other)) in [(0, 1), (0, 2), (0, 3), (1, 2), (1, 3), (2, 3)].into_iter().enumerate() {
        let seen = despite_elections(async || clients[one].get("accounts", "seat").await).await.unwrap().unwrap();
        let name = |at: usize| format!("ticket-{round}-{at}");
        let book = async |at: usize| {
            let key = polyarch_client::Uuid::now_v7();
            despite_elections(async || {
                let unchanged = Check::Unchanged(seen.context().unwrap().clone());
                let batch = clients[at].batch().idempotency_key(key).check("accounts", "seat", unchanged);
                batch.put("accounts", "seat", name(at)).put("accounts", name(at), "issued").commit().await
            })
            .await
        };
        let (winner, written, loser, error) = match tokio::join!(book(one), book(other)) {
            (Ok(written), Err(error)) => (one, written, other, error),
            (Err(error), Ok(written)) => (other, written, one, error),
            both => panic!("exactly one must commit: {both:?}"),
        };
        let dots = vec![written.dot.unwrap()];
        assert_eq!(error.refusal(), Some(&Refusal::Changed { keyspace: "accounts".into(), key: "seat".into(), dots }));
        assert_eq!(cluster.read(ALL[loser], "seat"), name(winner));
        cluster.decided(ALL[loser], &format!("get accounts {}", name(loser))).exits(1);

        let insert = async |at: usize| {
            let key = polyarch_client::Uuid::now_v7();
            despite_elections(async || {
                let (batch, own) = (clients[at].batch().idempotency_key(key), format!("own-{}", name(at)));
                batch.check("accounts", &own, Check::Absent).put("accounts", &own, "v").commit().await
            })
            .await
        };
        tokio::try_join!(insert(one), insert(other)).expect("transactions on different keys both commit");
    }

    let blind = ALL.map(|id| {
        let client = &clients[id as usize - 1];
        despite_elections(async move || client.put("accounts", "blind", id.to_string()).await)
    });
    futures_util::future::try_join_all(blind).await.expect("writes without a condition all commit");
    let withdraw = clients.iter().map(|client| {
        despite_elections(async move || {
            let body = |tx: polyarch_client::Transaction| async move {
                let balance: u32 = tx.get_json("accounts", "balance").await?.unwrap_or(100);
                tx.put_json("accounts", "balance", &(balance - 10))?;
                Ok::<_, Error>(())
            };
            client.transaction(body).await
        })
    });
    futures_util::future::try_join_all(withdraw).await.expect("the losers retry");
    assert_eq!(cluster.read(4, "balance"), "60");
    cluster.assert_one_history(&ALL);
    for id in ALL {
        let records = cluster.at(id, "export accounts --stale").ok().json_lines();
        assert_eq!(records.len(), 3 + 6 * 3);
        assert!(records.iter().all(|record| record["siblings"].as_array().unwrap().len() == 1), "{records:?}");
    }
}

#[test]
fn commands_take_conditions_and_a_mixed_transaction_is_refused_whole() {
    let cluster = certified(4, FAST_ELECTIONS);
    let first = cluster.commit(2, "a", "one");
    let lost = cluster.decided(4, "put accounts a two --if-absent --json").exits(3).json();
    assert_eq!(
        lost,
        json!({"error": "condition-failed", "keyspace": "accounts", "key": "a", "current": [first["gtid"]]})
    );

    let put = |keyspace: &str, key: &str| json!({"op": "put", "keyspace": keyspace, "key": key, "value": "v"});
    let check = |keyspace: &str| json!({"op": "check", "keyspace": keyspace, "key": "a", "if_absent": true});
    let batch =
        |id, changes: serde_json::Value| cluster.decided_with_input(id, "batch -", changes.to_string().as_bytes());
    batch(4, json!([put("accounts", "b"), check("accounts")])).exits(3);
    for id in ALL {
        batch(id, json!([put("accounts", "b"), put("notes", "b")])).exits(3).says("`notes` is not");
        batch(id, json!([put("notes", "b"), check("accounts")])).exits(3).says("`accounts` is certified");
    }
    cluster.decided(3, "put accounts b v --ttl 1h").exits(3).says("not available for the certified keyspace");
    cluster.decided(3, "keyspace create tally --kind counter --certified").says("counter");

    cluster.decided(3, "keyspace create people --kind doc --certified --if-not-exists").ok();
    cluster.converge();
    cluster.decided(1, r#"put people ada {"city":"Oslo","age":36}"#).ok();
    let context = cluster.decided(4, "get people ada --json").ok().json()["context"].as_str().unwrap().to_owned();
    std::thread::scope(|scope| {
        for (id, patch) in [(2, r#"{"age":37}"#), (3, r#"{"age":38}"#), (4, r#"{"team":"red"}"#)] {
            let cluster = &cluster;
            scope.spawn(move || cluster.decided(id, &format!("patch people ada {patch}")).ok());
        }
    });
    // The condition covers the whole document, not only the patched field.
    cluster.decided(1, &format!(r#"patch people ada {{"city":"Rome"}} --if-unchanged {context}"#)).exits(3);
    let ada = cluster.decided(1, "get people ada").ok().json();
    assert!([37, 38].iter().any(|age| ada == json!({"city": "Oslo", "age": age, "team": "red"})), "{ada}");
    let both = json!([put("accounts", "c"), {"op": "delete", "keyspace": "people", "key": "ada"}]);
    batch(4, both).ok();
    cluster.decided(2, "get people ada").exits(1);

    cluster.assert_one_history(&ALL);
    assert_eq!(cluster.at(4, "conflicts list --all").ok().text(), "");
    assert_eq!(cluster.decided(4, "scan accounts --keys-only").ok().text(), "a\nc\n");
    assert_eq!(cluster.keys(4, "notes"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_without_voters_has_no_raft_log_and_sends_no_calls() {
    let mut cluster = Cluster::start(2);
    let clients = [1, 2].map(|id| cluster.client_of(id));
    let calls = async || {
        let mut sent = Vec::new();
        for client in &clients {
            sent.push(client.coordination().await.unwrap().unwrap().counters.calls_sent);
        }
        sent
    };
    cluster.at(1, "keyspace create notes --kind lww --write-concern all").ok();
    // A node calls all members once after its start, with or without voters.
    [1, 2].iter().for_each(|id| _ = cluster.at(*id, "confirm").ok());
    let before = calls().await;
    cluster.at(2, "keyspace create accounts --kind lww --certified").exits(3).says("polyarch certify voters");
    for (count, client) in clients.iter().cycle().take(200).enumerate() {
        client.put("notes", count.to_string(), "v").await.unwrap();
        client.get("notes", count.to_string()).await.unwrap().unwrap();
    }
    assert!(cluster.at(1, "certify status --json").ok().json()["group"].is_null());
    cluster.wait_until_equal(&[1, 2], WITHIN);
    assert_eq!(calls().await, before);
    assert!([1, 2].iter().all(|id| !cluster.raft_directory(*id).exists()));
}

//! The loss of the leader, and of the majority.

use std::time::{Duration, Instant};

use polyarch_client::{Error, Refusal, WriteConcern};
use serde_json::json;

use crate::certified::group::{FAST_ELECTIONS, VOTERS, certified, despite_elections, other_voters};
use crate::coordination::ring::{ALL, WITHIN};
use crate::support::http;
use crate::support::measured::print_result;
use crate::support::{eventually, gateways};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_only_certified_writes_and_default_reads_fail() {
    let mut cluster = certified(4, &(gateways::settings("http", "anonymous_role = 'read'") + FAST_ELECTIONS));
    cluster.commit(1, "a", "one");
    cluster.converge();
    let leader = cluster.wait_for_voters(&VOTERS);
    let client = cluster.client_of(leader).with_timeout(WITHIN);
    despite_elections(async || client.get("accounts", "a").await).await.unwrap();
    other_voters(leader).iter().for_each(|id| cluster.node(*id).kill());
    // Until the leader's lease ends, a write is proposed and its outcome is unknown.
    cluster.wait_for_group(leader, "the lease to end", |status| status["has_quorum"] == false);
    cluster.at(leader, "certify status --timeout 1s").exits(1).says("no leader has a majority");

    // A request that missed its deadline would end as a timeout instead.
    for id in [leader, 4] {
        cluster.assert_no_quorum(id);
        assert_eq!(cluster.at(id, "get accounts a --stale").ok().text(), "one");
        assert_eq!(cluster.at(id, "scan accounts --keys-only --stale").ok().text(), "a\n");
        cluster.at(id, "put notes n v --write-concern 2").ok();
    }
    let mut awaited = other_voters(leader);
    awaited.sort_unstable();
    let advice = format!("waits for members {}, {}: start", awaited[0], awaited[1]);
    eventually("the error to name the missing voters", WITHIN, || {
        cluster.at(leader, "put accounts refused v --timeout 2s").exits(3).stderr.contains(&advice).then_some(())
    });
    eventually("the HTTP error to name them", WITHIN, || {
        let url = format!("http://{}/v1/keyspaces/accounts/keys/a", cluster.gateway(leader, "http"));
        http::request("GET", &url, &["Polyarch-Timeout-Ms: 500"], b"").text().contains(&advice).then_some(())
    });
    let refused = cluster.at(4, "scan accounts --timeout 2s --json").exits(3).json();
    assert_eq!(refused, json!({"error": "no-quorum", "voters": VOTERS}));
    cluster.at(4, "keyspace drop accounts --yes --timeout 2s").exits(3).says("no quorum");

    let impatient = client.with_timeout(Duration::from_secs(5));
    let transaction = impatient.transaction(|tx| async move {
        tx.put("accounts", "refused", tx.get("accounts", "a").await?.unwrap());
        Ok::<_, Error>(())
    });
    // It arrives while the first read waits.
    let later_get = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        impatient.get("accounts", "a").await
    };
    let (put, get) = (impatient.put("accounts", "refused", "v"), impatient.get("accounts", "a"));
    let waiting = async { tokio::join!(put, get, later_get, transaction) };
    let durable = client.with_write_concern(WriteConcern::Members(2));
    let others = async {
        for count in 0..5 {
            client.put("notes", "n", count.to_string()).await.unwrap();
            durable.put("notes", "n", count.to_string()).await.unwrap();
            client.get("notes", "n").await.unwrap().unwrap();
            client.with_stale_reads().get("accounts", "a").await.unwrap().unwrap();
        }
    };
    let mut waiting = std::pin::pin!(waiting);
    tokio::select! {
        biased;
        _ = &mut waiting => panic!("requests that need no quorum waited behind those that do"),
        () = others => {}
    }
    let (put, get, later_get, transaction) = waiting.await;
    for error in [put.unwrap_err(), get.unwrap_err(), later_get.unwrap_err(), transaction.unwrap_err()] {
        assert_eq!(error.refusal(), Some(&Refusal::NoQuorum { voters: VOTERS.to_vec() }), "{error}");
    }
    eventually("the alarm", WITHIN, || cluster.has_alarm(leader, "no-quorum").then_some(()));

    other_voters(leader).iter().for_each(|id| cluster.node(*id).serve());
    cluster.commit(4, "b", "two");
    assert_eq!(cluster.decided(4, "scan accounts --keys-only").ok().text(), "a\nb\n");
    eventually("the alarm to end", WITHIN, || (!cluster.has_alarm(leader, "no-quorum")).then_some(()));
    cluster.assert_one_history(&ALL);
}

/// Prints the length of the outage with the default settings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commits_resume_after_the_leader_is_killed() {
    let mut cluster = certified(3, "");
    let leader = cluster.wait_for_voters(&VOTERS);
    let [one, other] = other_voters(leader);
    let client = cluster.client_of(one);
    despite_elections(async || client.put("accounts", "a", "before").await).await.unwrap();
    cluster.node(leader).kill();
    let killed = Instant::now();
    despite_elections(async || client.put("accounts", "b", "after").await).await.unwrap();
    print_result("failover", &["the leader is killed"], &json!({"seconds": killed.elapsed().as_secs_f64()}));
    assert_eq!([cluster.read(other, "a"), cluster.read(other, "b")], ["before", "after"]);
}

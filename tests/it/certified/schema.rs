//! Schema changes, quiesce and sessions with a certified keyspace.

use crate::certified::group::{FAST_ELECTIONS, certified};
use crate::coordination::ring::{ALL, WITHIN, ring};
use crate::support::{Cluster, eventually};

impl Cluster {
    fn certified_keyspaces(&self, server_id: u32) -> Vec<String> {
        let keyspaces = self.at(server_id, "keyspace list --json").ok().json_lines();
        let certified = keyspaces.iter().filter(|keyspace| keyspace["certified"] == true);
        certified.map(|keyspace| keyspace["name"].as_str().unwrap().to_owned()).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_keyspace_stays_certified_through_rename_and_truncate_and_its_name_is_free_after_a_drop() {
    let cluster = certified(4, FAST_ELECTIONS);
    cluster.commit(1, "a", "one");
    cluster.at(4, "keyspace pin accounts 1").exits(3).says("certified");
    cluster.at(4, "keyspace alter accounts --kind mv --dry-run").exits(3).says("certified");
    cluster.decided(4, "keyspace create notes --kind lww --certified").exits(3);

    // A repeated rename or drop can fail because the first attempt took effect, so the catalog is checked instead.
    cluster.decided(4, "keyspace rename accounts ledger");
    cluster.converge();
    ALL.iter().for_each(|id| assert_eq!(cluster.certified_keyspaces(*id), ["ledger"]));
    assert_eq!(cluster.decided(2, "get ledger a").ok().text(), "one");

    let old = cluster.keyspace_id("ledger");
    cluster.decided(3, "keyspace truncate ledger --yes").ok();
    // A linearizable read must not return the data of a keyspace whose truncation is committed.
    ALL.iter().for_each(|id| _ = cluster.decided(*id, "get ledger a").exits(1));
    assert_eq!(cluster.certified_keyspaces(4), ["ledger"]);
    let written = cluster.decided(4, "put ledger b two --json").ok().json();
    assert!(written["gtid"].as_str().unwrap().starts_with("0-"), "{written}");
    cluster.wait_until_swept(&old).await;

    cluster.decided(2, "keyspace drop ledger --yes");
    cluster.converge();
    assert_eq!(cluster.certified_keyspaces(1), [""; 0]);
    cluster.at(4, "keyspace create ledger --kind lww").ok();
    let written = cluster.at(4, "put ledger c three --json").ok().json();
    assert!(written["gtid"].as_str().unwrap().starts_with("4-"), "{written}");
    cluster.converge();
    assert_eq!(cluster.keys(1, "ledger"), ["c"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiesce_pauses_transactions_under_load_and_proves_that_all_members_are_equal() {
    let cluster = ring(FAST_ELECTIONS);
    cluster.start_group();
    let mut load = tokio::task::JoinSet::new();
    for (id, client) in ALL.map(|id| (id, cluster.client_of(id))) {
        load.spawn(async move {
            for count in 0..100_000 {
                // Writes fail during the quiesce.
                let _ = client.put("accounts", id.to_string(), count.to_string()).await;
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            }
        });
    }
    let value = || cluster.decided(2, "get accounts 4").text();
    for scope in ["accounts", "--all"] {
        let before = value();
        eventually("transactions to commit", WITHIN, || (value() != before).then_some(()));
        let proof = cluster.at(4, &format!("quiesce {scope} --json")).ok().json();
        assert!(proof["members"].as_array().unwrap().iter().all(|m| m["digest"] == proof["digest"]), "{proof}");
        let frozen = cluster.at(4, "export accounts --stale").ok().text();
        for id in ALL {
            assert_eq!(cluster.decided(id, "put accounts a v --json").exits(3).json()["error"], "quiesced");
            assert_eq!(cluster.decided(id, "export accounts").ok().text(), frozen);
        }
        cluster.at(1, "quiesce --release").ok();
    }
}

#[test]
fn one_session_token_covers_certified_and_plain_writes() {
    let cluster = certified(4, FAST_ELECTIONS);
    let token = |written: serde_json::Value| written["token"].as_str().unwrap().to_owned();
    cluster.commit(1, "a", "old");
    cluster.converge();
    cluster.isolate(4);
    let certified_only = token(cluster.commit(2, "a", "new"));
    assert_eq!(cluster.at(4, "get accounts a --stale").ok().text(), "old");
    let behind = |id, line: &str, token: &str| {
        let refused = cluster.at(id, &format!("{line} --timeout 1s --token {token}"));
        assert!(matches!(refused.code, Some(3 | 4)), "{refused:?}");
    };
    behind(4, "get accounts a --stale", &certified_only);

    let plain = token(cluster.at(1, "put notes n first --json").ok().json());
    let both = token(cluster.decided(3, &format!("put accounts a newest --json --token {plain}")).ok().json());
    behind(4, "get notes n", &both);
    // A transaction also waits for its session's plain write, which only the isolated node has.
    let isolated = token(cluster.at(4, "put notes m alone --json").ok().json());
    behind(1, "put accounts b v", &isolated);
    cluster.heal(4);
    assert_eq!(cluster.decided(4, &format!("get accounts a --stale --token {both}")).ok().text(), "newest");
    assert_eq!(cluster.decided(4, &format!("get notes n --token {both}")).ok().text(), "first");
    cluster.decided(4, "get accounts b").exits(1);
}

#[test]
fn a_quiesce_is_not_proven_while_proposals_of_a_former_leader_can_still_commit() {
    let mut cluster = certified(3, FAST_ELECTIONS);
    cluster.wait_for_voters(&ALL[..3]);
    // All members are reachable, and no voter can be elected, because none can read its log.
    for id in 1..=3 {
        cluster.node(id).kill();
        let raft = cluster.raft_directory(id);
        std::fs::rename(&raft, raft.with_extension("away")).unwrap();
        std::fs::write(raft, "").unwrap();
    }
    (1..=3).for_each(|id| cluster.node(id).serve());
    cluster.wait_until_linked(WITHIN);
    cluster.at(1, "quiesce notes").ok();
    cluster.at(1, "quiesce accounts --timeout 3s").exits(4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_runs_again_if_its_keyspace_is_truncated_after_its_read() {
    let cluster = &certified(3, FAST_ELECTIONS);
    cluster.commit(1, "a", "one");
    let (client, mut attempts) = (cluster.client_of(1).with_timeout(WITHIN), 0);
    let read = client.transaction(|tx| {
        attempts += 1;
        async move {
            let read = tx.get("accounts", "a").await?;
            if attempts == 1 {
                cluster.decided(1, "keyspace truncate accounts --yes").ok();
            }
            tx.put("accounts", "b", "two");
            Ok::<_, polyarch_client::Error>(read)
        }
    });
    assert_eq!(read.await.unwrap(), None);
}

#[test]
fn an_import_restores_a_deleted_key_without_a_note_about_its_context() {
    let cluster = certified(3, FAST_ELECTIONS);
    cluster.commit(1, "a", "one");
    let exported = cluster.decided(1, "export accounts").ok().text();
    cluster.decided(1, "delete accounts a").ok();
    let imported = cluster.decided_with_input(1, "import accounts -", exported.as_bytes()).ok();
    assert!(!imported.stderr.contains("ignored the context"), "{imported:?}");
    assert_eq!(cluster.read(2, "a"), "one");
}

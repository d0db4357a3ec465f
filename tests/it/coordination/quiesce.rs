//! Quiesce and its proof.

use std::process::Stdio;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::json;

use crate::coordination::ring::{ALL, WITHIN, ring};
use crate::support::writers::{Rng, Writers};
use crate::support::{command, eventually, programs};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiesce_under_load_proves_that_all_members_are_equal() {
    let cluster = ring("");
    let clients = ALL.map(|id| cluster.client_of(id));
    let writers = Writers::start(&clients, 2, "k", Rng::from_environment().0);
    for scope in ["k", "--all"] {
        let written = || cluster.status(3).and_then(|status| status["counters"]["written"].as_u64()).unwrap_or(0);
        let before = written();
        eventually("load", WITHIN, || (written() > before + 50).then_some(()));
        let proof = cluster.at(1, &format!("quiesce {scope} --json")).ok().json();
        let members = proof["members"].as_array().unwrap();
        assert_eq!(members.len(), 4);
        assert!(members.iter().all(|member| member["digest"] == proof["digest"]), "{proof}");
        for id in ALL {
            assert_eq!(cluster.at(id, "put k a v --json").exits(3).json()["error"], "quiesced");
            let status = cluster.status(id).unwrap();
            assert_eq!(status["quiesces"][0]["gtid"], proof["gtid"]);
            if scope == "--all" {
                assert_eq!(status["digest"], proof["digest"]);
                assert_eq!(members[id as usize - 1]["applied"], proof["applied"]);
            }
        }
        cluster.at(2, "quiesce --release").ok();
    }
    let history = writers.finish().await;
    cluster.converge();
    assert!(history.refused > 0);
    assert_eq!(history.violations(&clients[3], "k").await, [""; 0]);
}

#[test]
fn a_quiesce_with_a_member_cut_off_names_it_and_leaves_no_pause() {
    let cluster = ring("");
    cluster.isolate(3);
    let failed = cluster.at(1, "quiesce --all --timeout 2s --json").exits(4).says("member 3");
    assert_eq!(failed.json(), json!({"error": "members-missing", "missing": [3]}));
    ALL.iter().for_each(|id| _ = cluster.at(*id, "put k a v").ok());
}

#[test]
fn writes_resume_at_the_time_limit_if_the_command_is_killed() {
    let cluster = ring("");
    let mut quiesce = command();
    quiesce.env("POLYARCH_PROFILE", cluster.profile()).args(["quiesce", "k", "--for", "4s"]).stdout(Stdio::null());
    let mut process = quiesce.spawn().expect("the binary starts");
    let until_ms = eventually("the quiesce", WITHIN, || cluster.status(3)?["quiesces"][0]["until_ms"].as_u64());
    programs::kill(&mut process);
    for id in [3, 1, 2, 4] {
        eventually("writes to resume", WITHIN, || (cluster.at(id, "put k a v").code == Some(0)).then_some(()));
        assert!(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() >= u128::from(until_ms));
    }
}

#[test]
fn with_all_members_a_restarted_node_is_confirmed_only_by_them_or_by_an_operator() {
    let mut cluster = ring("[cluster]\nrestart_check = 'all-members'\n");
    cluster.node(3).stop();
    cluster.node(1).stop();
    cluster.node(1).serve();
    cluster.polyarch(["confirm"]).exits(2).says("--node");
    cluster.at(1, "confirm --timeout 2s").exits(3).says("polyarch confirm --without");
    assert!(cluster.at(1, "alarms").text().contains("unconfirmed"));
    cluster.at(1, "put k a v").ok();
    let confirmed = cluster.at(1, "confirm --without 3 --json").ok().json();
    assert_eq!((&confirmed["confirmed"], &confirmed["excused"]), (&json!(true), &json!([3])));
    assert!(cluster.at(1, "status").ok().text().contains("excused   member 3"));
}

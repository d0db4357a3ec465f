use polyarch_client::Refusal;
use polyarch_client::{Dot, Origin};

use super::*;
use crate::summary::tests::{cut_off, star};

fn status(writes_refused: Option<Refusal>) -> StatusView {
    let mut status = StatusView {
        cluster_id: String::new(),
        server_id: 7,
        version: String::new(),
        writes_refused: None,
        write_stop: None,
        name: String::new(),
        status: None,
        topology: polyarch_client::Topology::Mesh,
        feeds: Vec::new(),
        applied: Vec::new(),
        digest: String::new(),
        peers: Vec::new(),
        counters: Default::default(),
    };
    if let Some(refusal) = writes_refused {
        status.set_refusal(&refusal);
    }
    status
}

#[test]
fn many_epochs_are_counted_and_not_named() {
    let of = |epochs: u32| (0..epochs).map(|epoch| Dot::new(Origin::new(1 + epoch % 2, epoch), 3));
    assert_eq!(applied_text(&of(2).collect::<Vec<_>>()), "1-00000000:3, 2-00000001:3");
    let many = applied_text(&of(10_000).collect::<Vec<_>>());
    assert_eq!(many, "15000 of server 1 in 5000 epochs, 15000 of server 2 in 5000 epochs (--json lists them)");
}

#[test]
fn the_verdict_lists_the_nodes_that_have_converged() {
    let of = |server_id: u32, seq: u64, digest: &str| StatusView {
        server_id,
        applied: vec![Dot::new(Origin::new(1, 1), seq)],
        digest: digest.to_owned(),
        ..status(None)
    };
    let said = |statuses: &[StatusView]| verdict(statuses, &[], &[]);
    assert_eq!(said(&[of(1, 5, "a")]), "1 member responded");
    assert_eq!(said(&[of(1, 5, "a"), of(2, 5, "a")]), "all 2 members have converged");
    assert_eq!(
        verdict(&[of(1, 5, "a"), of(2, 5, "a")], &[], &["eu"]),
        "all 2 members are equal in the root; NOT CONVERGED: placement eu"
    );
    assert!(said(&[of(1, 5, "a"), of(2, 5, "")]).contains("try again"));
    let apart = [of(5, 4, "b"), of(1, 5, "a"), of(3, 6, "c"), of(2, 5, "a"), of(4, 4, "b")];
    assert_eq!(
        said(&apart),
        "the 5 members that responded have not converged yet; 4 and 5 are equal; 1 and 2 are equal"
    );
    let broken = [of(3, 6, "x"), of(1, 5, "a"), of(2, 5, "b"), of(4, 5, "a")];
    assert_eq!(said(&broken), "ALARM: members 1, 2 and 4 have equal applied-sets but different digests");
}

#[test]
fn a_node_whose_storage_failed_is_an_alarm_with_a_remedy() {
    let node: NodeAddress = "127.0.0.1:7401".parse().unwrap();
    let alarm = |refusal| storage_alarm(&node, &status(refusal));
    let failed = alarm(Some(Refusal::WritesStopped("disk full".to_owned()))).unwrap();
    for expected in ["ALARM: node 7 at 127.0.0.1:7401", "disk full", "restart it", "polyarch verify"] {
        assert!(failed.contains(expected), "{failed}");
    }
    assert_eq!(alarm(Some(Refusal::NotJoined)), None);
    assert_eq!(alarm(None), None);
}

#[test]
fn a_large_hub_lists_its_problems_first_and_counts_the_rest() {
    let mut hub = star(1);
    hub.peers[198].equal = Some(false);
    hub.feeds[98].paused = true;
    let lines = replication_lines(&hub, true);
    assert!(lines[0].starts_with("member 200 (shop)  linked, equal: NO"), "{lines:?}");
    assert_eq!(lines[1], "254 members (2-199, 201-256)  linked, equal");
    assert!(lines[2].starts_with("feed   100-00000001  QUARANTINED"), "{lines:?}");
    assert_eq!(lines[3], "254 feeds (2-99, 101-256)  up to date");
    assert_eq!(replication_lines(&hub, false).len(), 510);
}

#[test]
fn a_spoke_has_one_line_for_all_members_that_it_has_no_link_to() {
    let lines = replication_lines(&star(7), true);
    assert!(lines[0].starts_with("member 1 (shop)  linked, equal: yes"), "{lines:?}");
    assert_eq!(lines[1], "254 members (2-6, 8-256)  reachable through other members");
    assert_eq!(replication_lines(&cut_off(7), true)[0], "255 members (1-6, 8-256)  UNREACHABLE");
}

#[test]
fn the_overview_of_a_large_star_names_only_the_spoke_that_is_cut_off() {
    let node: NodeAddress = "127.0.0.1:7401".parse().unwrap();
    let mut summary = Summary::default();
    let mut statuses = Vec::new();
    for server_id in 1..=256 {
        let answer = Answer {
            status: if server_id == 7 { cut_off(7) } else { star(server_id) },
            is_restricted: false,
            condition: None,
            conflict_rates: None,
            coordination: None,
            certificates: None,
            disk: None,
            short_history: None,
            placements: Vec::new(),
            indexes: Vec::new(),
        };
        overview::add_node(&mut summary, &node, &answer);
        statuses.push(answer.status);
    }
    assert_eq!(
        summary.into_lines("nodes"),
        ["node 7 (shop) at 127.0.0.1:7401  CUT OFF from most members", "256 nodes (1-256)  active, polyarch 1.0.0"]
    );
    statuses[6].applied.push(Dot::new(Origin::new(7, 1), 1));
    assert!(verdict(&statuses, &[], &[]).ends_with("not converged yet; 1-6, 8-256 are equal"));
}

#[test]
fn a_feed_that_cannot_receive_its_member_s_writes_is_not_up_to_date() {
    let mut hub = star(1);
    hub.peers[0].reachable = false;
    hub.feeds[1].from = None;
    let lines = replication_lines(&hub, false);
    assert!(lines[255..257].iter().all(|line| line.ends_with("not receiving")), "{lines:?}");
    assert!(lines[257].ends_with("up to date"));
}

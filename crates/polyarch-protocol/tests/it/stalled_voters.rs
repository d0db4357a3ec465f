//! The alarm for certified data that makes no progress under a leader.

use bytes::Bytes;
use polyarch_crdt::{Dot, Origin};
use polyarch_model::api::admin::Command;
use polyarch_model::api::event::Event;
use polyarch_model::api::voter::{FromVoter, VoterRole, VoterStatus};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_protocol::Input;

use crate::support::{Node, foreign, put_of};

const COMMITTED: Dot = Dot::new(Origin::new(0, 9), 1);

/// A sole voter with the certified keyspace `c`.
fn voter() -> Node {
    let mut node = Node::founded(1);
    let kind = KeyspaceKind::Lww;
    node.ask_command(Command::SetVoters { voters: vec![1], is_new_group: false });
    node.run_ms(1_000);
    node.ask_command(Command::CreateCertified { name: "c".into(), kind, sequence: Default::default() });
    report(&mut node, VoterRole::Leader, 1);
    node.run_ms(20_000);
    node.ask_commit(put_of("c/k", "v"));
    node.run_ms(1_000);
    assert_eq!(node.shown("c/k"), ["v"]);
    assert_eq!(node.alarms(), [""; 0]);
    node
}

fn receive(node: &mut Node, message: FromVoter) {
    let group = node.replica.catalog().certification().group().unwrap();
    node.handle(Input::Voter(group, message));
}

fn report(node: &mut Node, role: VoterRole, term: u64) {
    let mut status = VoterStatus::default();
    status.role = role;
    status.term = term;
    status.has_leader = true;
    receive(node, FromVoter::Status(status));
}

#[track_caller]
fn assert_stalls(node: &mut Node, cause: &str) {
    node.run_ms(9_000);
    assert_eq!(node.alarms(), [""; 0]);
    node.run_ms(20_000);
    assert_eq!(node.alarms(), ["certified-stalled"]);
    assert_eq!(node.count(|event| matches!(event, Event::CertifiedStalled { reason } if reason.contains(cause))), 1);
}

#[test]
fn an_unreadable_committed_write_set_is_named() {
    let mut node = voter();
    let bytes: Bytes = [&foreign(COMMITTED, &[], "v").encode()[..], &[0]].concat().into();
    receive(&mut node, FromVoter::Committed(vec![bytes]));
    assert_stalls(&mut node, &format!("cannot read the committed write set {COMMITTED}: malformed write set"));
}

#[test]
fn a_committed_write_set_with_a_missing_dependency_is_an_alarm_until_it_is_applied() {
    let mut node = voter();
    let dependency = foreign(Dot::new(Origin::new(11, 9), 1), &[], "v");
    let committed = FromVoter::Committed(vec![foreign(COMMITTED, &[dependency.dot], "v").encode()]);
    receive(&mut node, committed.clone());
    assert_stalls(&mut node, "has not applied");
    node.handle(Input::Salvaged(vec![dependency.encode()]));
    receive(&mut node, committed);
    node.run_ms(1_000);
    assert!(!node.alarms().contains(&"certified-stalled"));
}

#[test]
fn a_follower_reports_a_leader_that_commits_nothing() {
    let mut node = voter();
    receive(&mut node, FromVoter::Deposed);
    report(&mut node, VoterRole::Follower, 1);
    node.run_ms(20_000);
    report(&mut node, VoterRole::Follower, 2);
    assert_stalls(&mut node, "no write set of the leader of term 2");
}

#[test]
fn requests_that_keep_failing_are_an_alarm_although_no_step_waits() {
    let mut node = voter();
    receive(&mut node, FromVoter::Deposed);
    report(&mut node, VoterRole::Follower, 1);
    for _ in 0..5 {
        assert_eq!(node.alarms(), [""; 0]);
        node.ask_commit(put_of("c/k", "w"));
        node.run_ms(3_000);
    }
    assert_eq!(node.alarms(), ["certified-stalled"]);
}

#[test]
fn a_leader_reports_a_voter_that_does_not_respond() {
    let mut node = voter();
    node.has_mute_voter = true;
    node.ask_commit(put_of("c/k", "w"));
    assert_stalls(&mut node, "have not committed");
}

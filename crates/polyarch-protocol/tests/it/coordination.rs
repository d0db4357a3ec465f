//! Routed calls and what is built on them: barriers, write concern and confirmation.

use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::{Check, Commit, Condition, WriteConcern};
use polyarch_model::api::event::Event;
use polyarch_model::api::{Refusal, Response};
use polyarch_protocol::call::{Call, CallBody};
use polyarch_protocol::peer::PeerMessage;
use polyarch_protocol::{Durability, Input};

use crate::support::{Cluster, Node, TIMEOUT_MS, put_of};

const BARRIER: Command = Command::Barrier { keyspace: None };

fn concerned(concern: WriteConcern) -> Commit {
    let mut commit = put_of("l/k", "v");
    commit.concern = Some(concern);
    commit
}

fn confirm(without: &[u32]) -> Command {
    Command::Confirm { without: without.to_vec() }
}

#[test]
fn a_barrier_crosses_a_ring_of_six_also_with_one_link_lost() {
    let mut cluster = Cluster::connected(6);
    cluster.nodes[0].set_topology("ring").expect("it is writable");
    cluster.live_ms(20_000);
    assert_eq!(cluster.links_up(), 6);
    for keyspace in [None, Some("m".to_owned())] {
        let dot = cluster.nodes[3].put("m/k", "v").expect("it is writable").dot.expect("it is a write");
        cluster.command(0, BARRIER).expect("all members are reachable");
        assert!(cluster.nodes[0].applied().includes(dot));
        let Ok(Response::Barrier(view)) = cluster.command(0, Command::Barrier { keyspace }) else { panic!("no view") };
        assert_eq!(view.members.iter().map(|report| report.server_id).collect::<Vec<_>>(), [1, 2, 3, 4, 5, 6]);
        let digest = view.members[0].digest;
        assert!(digest != 0 && view.members.iter().all(|one| one.digest == digest && one.applied.includes(dot)));
        cluster.unlink_between(0, 1);
        cluster.run_ms(3_000);
    }
    assert!(cluster.nodes[4].coordination().counters.calls_relayed > 0);
}

#[test]
fn a_call_without_hops_left_is_dropped() {
    let mut cluster = Cluster::connected(3);
    cluster.unlink_between(0, 1);
    let link = cluster.link(0, 1);
    for (hops_left, expected) in [(0, (0, 1)), (1, (1, 0))] {
        let before = cluster.nodes[1].coordination().counters;
        let call = Call { from: 1, to: 3, caller: 0, id: 1, hops_left, body: CallBody::Reached(None) };
        cluster.nodes[1].receive(link.0, PeerMessage::Call(Box::new(call)));
        let after = cluster.nodes[1].coordination().counters;
        assert_eq!((after.calls_relayed - before.calls_relayed, after.calls_dropped - before.calls_dropped), expected);
    }
}

#[test]
fn a_concern_that_is_not_met_names_the_holders_and_the_write_stands() {
    let mut cluster = Cluster::connected(3);
    cluster.part(&[2]);
    let node = &mut cluster.nodes[0];
    let applied = node.applied();
    assert_eq!(
        node.commit(concerned(WriteConcern::Members(4))),
        Err(Refusal::ConcernTooHigh { copies: 4, members: 3 })
    );
    assert_eq!(node.applied(), applied);

    let all = node.ask_commit(concerned(WriteConcern::All));
    let gtid = Some(node.last_own().dot);
    let majority = node.ask_commit(concerned(WriteConcern::Majority));
    node.put("l/plain", "v").expect("a plain write does not wait behind them");
    cluster.response(0, majority).expect("two of three have it");
    assert_eq!(cluster.nodes[0].answer(all), None);
    let unreplicated = Refusal::Unreplicated { gtid, copies: 3, have: vec![1, 2], missing: vec![3] };
    assert_eq!(cluster.response(0, all), Err(unreplicated));
    assert_eq!(cluster.nodes[0].coordination().counters.concern_timeouts, 1);
    cluster.heal();
    assert_eq!(cluster.nodes[2].shown("l/k"), ["v"]);
}

#[test]
fn a_stop_or_a_storage_failure_responds_to_every_waiting_request() {
    for stops in [true, false] {
        let mut cluster = Cluster::connected(2);
        cluster.part(&[0]);
        let node = &mut cluster.nodes[0];
        let write = node.ask_commit(concerned(WriteConcern::All));
        let commands = [BARRIER, confirm(&[])].map(|command| node.ask_command(command));
        node.settle();
        let gtid = Some(node.last_own().dot);
        let (input, of_write, of_commands) = match (stops, Refusal::StorageFailed("I/O".into())) {
            (true, _) => {
                let unreplicated = Refusal::Unreplicated { gtid, copies: 2, have: vec![1], missing: vec![2] };
                (Input::Stop, unreplicated, Refusal::Stopping)
            }
            (false, failed) => (Input::StorageFailed("I/O".into()), failed.clone(), failed),
        };
        node.handle(input);
        // The harness fails on a second response.
        node.run_ms(2 * u64::from(TIMEOUT_MS));
        assert_eq!(node.answer(write), Some(Err(of_write)));
        commands.into_iter().for_each(|request| assert_eq!(node.answer(request), Some(Err(of_commands.clone()))));
    }
}

#[test]
fn concerns_and_conditions_wait_for_the_disk_with_interval_durability() {
    let mut cluster = Cluster::connected(2);
    for at in 0..2 {
        cluster.nodes[at].config.durability = Durability::Interval;
        cluster.crash(at);
    }
    cluster.heal();
    cluster.nodes.iter_mut().for_each(|node| node.syncs = false);
    let node = &mut cluster.nodes[0];
    node.put("l/k", "v").expect("a plain write does not wait for the disk");
    assert!(!node.replica.is_sync_requested());
    let mut conditional = Commit::default();
    conditional.conditions.push(Condition { keyspace: "l".into(), key: "k".into(), check: Check::Absent });
    conditional.is_local = true;
    let requests = [conditional, concerned(WriteConcern::Members(1)), concerned(WriteConcern::All)];
    let requests = requests.map(|commit| node.ask_commit(commit));
    node.forget_sent();
    for (at, answered) in [(0, [false, false, false]), (1, [true, true, false])] {
        cluster.run_ms(600);
        assert_eq!(requests.map(|request| cluster.nodes[0].answers.contains_key(&request)), answered);
        assert!(cluster.nodes[at].replica.is_sync_requested());
        let node = &mut cluster.nodes[at];
        let dot = node.replica.storage().write_sets().pop().expect("it has the write").dot;
        let names_it = |(_, message): &(_, PeerMessage)| matches!(message, PeerMessage::Call(call) if matches!(&call.body, CallBody::Reach { set, .. } if set.includes(dot)));
        assert!(!node.sent.iter().any(names_it), "a GTID leaves only after its sync");
        node.sync();
    }
    cluster.response(0, requests[2]).expect("both have synced");
}

#[test]
fn confirmation_waits_for_every_member_and_its_alarm_ends_by_itself() {
    let mut cluster = Cluster::connected(3);
    cluster.part(&[2]);
    assert_eq!(cluster.command(0, confirm(&[])), Err(Refusal::Unconfirmed { server_id: 1, missing: vec![3] }));
    assert!(cluster.nodes[0].alarms().contains(&"unconfirmed"));
    cluster.nodes[0].put("l/k", "v").expect("plain writes continue");
    cluster.heal();
    assert!(cluster.nodes[0].replica.is_confirmed_by_all() && cluster.nodes[0].alarms().is_empty());
    cluster.crash(0);
    assert!(!cluster.nodes[0].coordination().is_confirmed);
}

#[test]
fn a_member_is_excused_for_one_process() {
    let mut cluster = Cluster::connected(3);
    cluster.part(&[2]);
    for id in [1, 9] {
        assert_eq!(cluster.command(0, confirm(&[id])), Err(Refusal::UnknownMember(id)));
    }
    let waiting = cluster.nodes[0].ask_command(confirm(&[]));
    assert_eq!(cluster.command(0, confirm(&[3])), Ok(Response::Done));
    let node = &mut cluster.nodes[0];
    assert_eq!(node.answer(waiting), Some(Ok(Response::Done)));
    assert_eq!(node.count(|event| *event == Event::MemberExcused { server_id: 3 }), 1);
    assert!(node.coordination().is_confirmed && !node.replica.is_confirmed_by_all());
    cluster.crash(0);
    cluster.live_ms(3_000);
    assert_eq!(cluster.command(0, confirm(&[])), Err(Refusal::Unconfirmed { server_id: 1, missing: vec![3] }));
}

#[test]
fn a_node_with_configured_peers_and_no_other_member_is_not_confirmed() {
    let mut node = Node::founded(1);
    node.config.coordination.has_peers = true;
    node.restart();
    let request = node.ask_command(confirm(&[]));
    node.run_ms(2 * u64::from(TIMEOUT_MS));
    assert_eq!(node.answer(request), Some(Err(Refusal::Unconfirmed { server_id: 1, missing: Vec::new() })));

    let request = node.ask_command(confirm(&[]));
    node.handle(Input::StorageFailed("I/O".into()));
    node.run_ms(2 * u64::from(TIMEOUT_MS));
    assert_eq!(node.answer(request), Some(Err(Refusal::StorageFailed("I/O".into()))));
}

fn revoke(key: u8, holder: &str) -> Command {
    Command::Revoke(polyarch_model::api::certificates::Revocation { key_sha256: [key; 32], holder: holder.to_owned() })
}

#[test]
fn a_key_is_revoked_once_and_its_holder_is_printable() {
    let mut node = Node::founded(1);
    let is_written = [revoke(1, "polyarch://c/client/a"), revoke(1, ""), revoke(2, "")]
        .map(|command| node.command(command).expect("it is valid").dot.is_some());
    assert_eq!(is_written, [true, false, true]);
    for holder in ["a\x1b[2J", &"a".repeat(161)] {
        assert!(matches!(node.command(revoke(3, holder)), Err(Refusal::Malformed(_))));
    }
}

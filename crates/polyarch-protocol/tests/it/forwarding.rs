//! Writes to owned keys: routing policies, forwarding, and conditions at the owner.

use bytes::Bytes;
use polyarch_crdt::AppliedSet;
use polyarch_model::api::WireLayout;
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::{Check, Commit, Condition, Idempotency};
use polyarch_model::api::edit::Action;
use polyarch_model::api::ranges::IdRequest;
use polyarch_model::api::{Refusal, Written};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::range::RoutingPolicy;
use polyarch_protocol::call::{Call, CallBody};
use polyarch_protocol::peer::PeerMessage;
use polyarch_protocol::{Input, RequestTag, Submission, Work};

use crate::coordination_samples::forward;
use crate::support::{Cluster, TIMEOUT_MS, commit_of, move_of, pin, put_of, split};

/// Three members. Server 2 owns keyspace `m`.
fn pinned(policy: RoutingPolicy) -> Cluster {
    let mut cluster = Cluster::connected(3);
    cluster.command(0, pin("m", 2)).expect("it is a member");
    cluster.command(0, Command::SetPolicy { keyspace: "m".into(), policy }).expect("it is writable");
    cluster
}

fn writer(result: Result<Written, Refusal>) -> u32 {
    result.expect("the write succeeds").dot.expect("it has an effect").origin.server_id
}

fn if_absent(place: &str) -> Commit {
    let ((keyspace, key), mut commit) = (split(place), put_of(place, "v"));
    commit.conditions.push(Condition { keyspace: keyspace.into(), key: key.to_owned().into(), check: Check::Absent });
    commit
}

fn both(one: &str, other: &str) -> Commit {
    [put_of(one, "v").edits, put_of(other, "v").edits].concat().into()
}

fn waiting(commit: Commit, wait_ms: u32) -> Submission {
    Submission { wait_ms, ..Work::Commit(commit).into() }
}

#[test]
fn writes_through_every_node_of_a_ring_are_the_owners_and_do_not_conflict() {
    let mut cluster = Cluster::connected(4);
    cluster.nodes[0].set_topology("ring").expect("it is writable");
    cluster.live_ms(20_000);
    assert_eq!(cluster.links_up(), 4);
    cluster.command(0, pin("l", 3)).expect("it is a member");
    let requests: Vec<_> = (0..40).map(|at| (at % 4, cluster.nodes[at % 4].ask_commit(put_of("l/k", "v")))).collect();
    cluster.settle();
    requests.into_iter().for_each(|(at, request)| assert_eq!(writer(cluster.nodes[at].written(request)), 3));
    assert!(cluster.nodes.iter_mut().all(|node| node.status().counters.conflicts == 0));
    assert_eq!(cluster.nodes[0].ranges("l").counts.forwarded, 10);
    cluster.assert_equal();
}

#[test]
fn pipelined_writes_keep_their_order_and_run_once_when_the_range_moves() {
    let mut cluster = pinned(RoutingPolicy::Route);
    let put = |value: u32| commit_of("m/k", Action::Put(value.to_string().into()));
    let requests: Vec<_> = (0..10).map(|value| cluster.nodes[0].ask_commit(put(value))).collect();
    cluster.nodes[1].command(move_of("m", "-", 3, false)).expect("it is the owner");
    cluster.settle();
    let dots = requests.iter().map(|request| cluster.nodes[0].written(*request).expect("it succeeds").dot);
    let dots: Vec<_> = dots.flatten().collect();
    assert!(dots.len() == 10 && dots.iter().all(|dot| dot.origin.server_id == 3));
    assert!(dots.windows(2).all(|pair| pair[1].seq == pair[0].seq + 1));
    assert_eq!(cluster.nodes[2].shown("m/k"), ["9"]);
}

#[test]
fn the_owner_applies_the_session_first() {
    let mut cluster = pinned(RoutingPolicy::Route);
    let seen: AppliedSet = cluster.nodes[0].put("l/k", "v").expect("it has no owner").dot.into_iter().collect();
    cluster.nodes[0].forget_sent();
    let work = Work::Commit(put_of("m/k", "v"));
    let request = cluster.nodes[0].submit(Submission { seen: Some(seen.clone()), ..work.into() });
    cluster.response(0, request).expect("the owner is reachable");
    let log = cluster.nodes[1].replica.storage().write_sets();
    assert!(seen.includes(log[log.len() - 2].dot) && log[log.len() - 1].dot.origin.server_id == 2);
}

#[test]
fn route_waits_for_an_unreachable_owner_as_long_as_the_request_allows() {
    let mut cluster = pinned(RoutingPolicy::Route);
    cluster.isolate(&[1]);
    let (node, unreachable) = (&mut cluster.nodes[0], Refusal::OwnerUnreachable { owner: 2 });
    assert_eq!(node.put("m/k", "v"), Err(unreachable.clone()));
    let short = node.submit(waiting(put_of("m/k", "short"), 500));
    assert_eq!(node.answer(short), None);
    assert_eq!(cluster.response(0, short), Err(unreachable));

    let node = &mut cluster.nodes[0];
    let long = node.submit(waiting(put_of("m/k", "long"), 10_000));
    let other = RequestTag { connection: 2, request: 1 << 40 };
    node.handle(Input::commit(other, put_of("l/k", "v")));
    assert_eq!(writer(node.written(other.request)), 1, "another connection waits for nobody");
    cluster.heal();
    assert_eq!(writer(cluster.nodes[0].written(long)), 2);
    assert_eq!(cluster.nodes[0].shown("m/k"), ["long"]);
}

#[test]
fn refuse_names_the_owner() {
    let mut cluster = pinned(RoutingPolicy::Refuse);
    let not_owner = Refusal::NotOwner { owner: 2, addresses: vec!["node-2:7400".into()] };
    assert_eq!(cluster.nodes[0].put("m/k", "v"), Err(not_owner));
    assert_eq!(writer(cluster.nodes[1].put("m/k", "v")), 2);
}

#[test]
fn prefer_accepts_only_plain_writes_without_the_owner() {
    let mut cluster = pinned(RoutingPolicy::Prefer);
    assert_eq!(writer(cluster.commit(0, put_of("m/k", "forwarded"))), 2);
    cluster.isolate(&[1]);
    assert_eq!(writer(cluster.nodes[0].put("m/k", "misrouted")), 1);
    assert_eq!(cluster.commit(0, if_absent("m/new")), Err(Refusal::OwnerUnreachable { owner: 2 }));
    let mut keyed = put_of("m/k", "keyed");
    let key = u128::from(cluster.nodes[0].now.wall_ms) << 80;
    keyed.idempotency = Some(Idempotency { key, home: Some(1), is_retry: false });
    assert!(matches!(cluster.commit(0, keyed), Err(Refusal::IdempotencyUnavailable(_))));
    cluster.nodes[1].put("m/k", "owned").expect("it is the owner");
    cluster.heal();
    assert_eq!(cluster.nodes[0].shown("m/k"), ["misrouted", "owned"]);
    let counts = cluster.nodes[0].ranges("m").counts;
    assert_eq!((counts.forwarded, counts.misrouted, counts.misrouted_conflicts), (1, 1, 1));
}

#[test]
fn a_batch_with_several_owners_is_rejected_entirely() {
    let mut cluster = pinned(RoutingPolicy::Route);
    cluster.command(0, move_of("m", "n-", 3, false)).expect("the owner is reachable");
    assert_eq!(cluster.commit(0, both("m/a", "m/z")), Err(Refusal::SeveralOwners { owners: vec![2, 3] }));
    assert!(cluster.nodes[0].shown("m/a").is_empty() && cluster.nodes[0].shown("m/z").is_empty());
    assert_eq!(writer(cluster.commit(0, both("l/a", "m/z"))), 3, "a key without an owner goes along");
    cluster
        .command(0, Command::SetPolicy { keyspace: "m".into(), policy: RoutingPolicy::Prefer })
        .expect("it is valid");
    assert_eq!(writer(cluster.commit(0, both("m/a", "m/z"))), 1);
}

#[test]
fn a_forwarded_write_without_a_response_is_unknown_and_never_runs_elsewhere() {
    for stops in [false, true] {
        let mut cluster = pinned(RoutingPolicy::Prefer);
        let [sent, queued] = ["m/sent", "m/queued"].map(|key| cluster.nodes[0].ask_commit(put_of(key, "v")));
        if stops {
            cluster.nodes[0].handle(Input::Stop);
        }
        cluster.isolate(&[1]);
        assert_eq!(cluster.response(0, sent), Err(Refusal::OutcomeUnknown { owner: 2 }));
        assert_eq!(cluster.response(0, queued).err(), stops.then_some(Refusal::Stopping));
        assert!(cluster.nodes[0].shown("m/sent").is_empty());
    }
}

#[test]
fn a_forwarded_write_is_acknowledged_only_after_the_owners_sync() {
    let mut cluster = pinned(RoutingPolicy::Route);
    cluster.nodes[1].config.durability = polyarch_protocol::Durability::Interval;
    cluster.crash(1);
    cluster.heal();
    cluster.nodes[1].syncs = false;
    let request = cluster.nodes[0].ask_commit(put_of("m/k", "v"));
    cluster.run_ms(300);
    assert!(cluster.nodes[0].answer(request).is_none() && cluster.nodes[1].replica.is_sync_requested());
    cluster.nodes[1].sync();
    cluster.response(0, request).expect("the owner has it on disk");
}

#[test]
fn an_owner_that_cannot_write_is_named() {
    let mut cluster = pinned(RoutingPolicy::Route);
    cluster.nodes[1].replica.storage_mut().is_full = true;
    assert!(matches!(cluster.commit(0, put_of("m/k", "v")), Err(Refusal::OwnerUnavailable { owner: 2, .. })));
}

#[test]
fn of_concurrent_conditional_writes_one_succeeds() {
    let mut cluster = pinned(RoutingPolicy::Route);
    let requests = [0, 1, 2].map(|at| (at, cluster.nodes[at].ask_commit(if_absent("m/k"))));
    let results = requests.map(|(at, request)| cluster.response(at, request));
    assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 1);
    assert_eq!(results.iter().filter(|result| matches!(result, Err(Refusal::Changed { .. }))).count(), 2);
}

#[test]
fn after_a_forced_move_conditional_writes_wait_for_the_old_owner() {
    let mut cluster = pinned(RoutingPolicy::Route);
    cluster.command(0, Command::Confirm { without: Vec::new() }).expect("all members are reachable");
    cluster.commit(1, if_absent("m/first")).expect("all members are reachable");
    cluster.isolate(&[1]);
    cluster.command(0, move_of("m", "-", 1, true)).expect("it needs no other member");
    cluster.commit(1, if_absent("m/k")).expect("the old owner is still confirmed");
    assert_eq!(cluster.commit(0, if_absent("m/k")), Err(Refusal::Unconfirmed { server_id: 1, missing: vec![2] }));
    cluster.heal();
    assert!(matches!(cluster.commit(0, if_absent("m/k")), Err(Refusal::Changed { .. })));
}

#[test]
fn a_restored_owner_regains_its_writes_before_it_checks_a_condition() {
    let mut cluster = pinned(RoutingPolicy::Route);
    let (storage, frontier) = cluster.nodes[1].replica.storage().crash();
    cluster.commit(1, if_absent("m/k")).expect("all members are reachable");
    cluster.isolate(&[1]);
    cluster.nodes[1].reopen(storage, frontier);
    assert!(matches!(cluster.commit(1, if_absent("m/k")), Err(Refusal::Unconfirmed { .. })));
    cluster.heal();
    assert!(matches!(cluster.commit(1, if_absent("m/k")), Err(Refusal::Changed { .. })));
}

#[test]
fn a_trusted_disk_confirms_only_the_tenures_that_it_lists() {
    let mut cluster = pinned(RoutingPolicy::Route);
    cluster.commit(1, if_absent("m/first")).expect("all members are reachable");
    let tenures = cluster.nodes[1].replica.confirmed_tenures().expect("it is confirmed");
    cluster.command(0, pin("l", 2)).expect("it is a member");
    cluster.isolate(&[1]);
    let config = &mut cluster.nodes[1].config.coordination;
    (config.is_confirmed, config.confirmed_tenures) = (true, tenures.to_vec());
    cluster.crash(1);
    cluster.commit(1, if_absent("m/k")).expect("the tenure was confirmed");
    assert!(matches!(cluster.commit(1, if_absent("l/k")), Err(Refusal::Unconfirmed { .. })));
}

#[test]
fn an_excused_member_is_waited_for_again_after_it_has_returned() {
    let mut cluster = pinned(RoutingPolicy::Route);
    cluster.isolate(&[1]);
    cluster.command(0, Command::Confirm { without: vec![2] }).expect("the others are reachable");
    cluster.heal();
    assert!(!cluster.nodes[0].replica.is_confirmed_by_all());
    cluster.commit(1, if_absent("m/first")).expect("all members are reachable");
    cluster.isolate(&[1]);
    cluster.command(0, pin("m", 1)).expect("it is a member");
    cluster.commit(1, if_absent("m/k")).expect("the old owner is still confirmed");
    assert_eq!(cluster.commit(0, if_absent("m/k")), Err(Refusal::Unconfirmed { server_id: 1, missing: vec![2] }));
}

#[test]
fn requests_that_wait_use_bounded_memory() {
    let mut cluster = pinned(RoutingPolicy::Route);
    cluster.isolate(&[1]);
    let (node, value) = (&mut cluster.nodes[0], Bytes::from(vec![0; 1 << 20]));
    let large = || Box::new(waiting(commit_of("m/k", Action::Put(value.clone())), TIMEOUT_MS));
    // Requests outlive their connections, so the limits of a connection do not bound them.
    for round in 1..=2 {
        let tags: Vec<_> =
            (0..400).map(|at| RequestTag { connection: 2 + at / 4, request: round << 40 | at }).collect();
        tags.iter().for_each(|tag| node.handle(Input::Submit(*tag, large())));
        let is_waiting = tags.iter().filter(|tag| node.answer(tag.request) != Some(Err(Refusal::Busy)));
        assert_eq!(is_waiting.count(), 255);
        node.put("l/k", "v").expect("a write that does not wait is accepted");
        node.run_ms(u64::from(TIMEOUT_MS) + 100);
        assert!(tags.iter().all(|tag| node.answer(tag.request).is_some()));
    }
}

/// Sends a call as server 1 to server 2, and returns the results in the response.
fn results_of(cluster: &mut Cluster, body: CallBody) -> Option<Vec<Result<Written, Refusal>>> {
    cluster.unlink_between(0, 1);
    let link = cluster.link(0, 1);
    cluster.run_ms(200);
    let node = &mut cluster.nodes[1];
    node.forget_sent();
    node.receive(link.0, PeerMessage::Call(Box::new(Call { from: 1, to: 2, caller: 0, id: 1, hops_left: 3, body })));
    node.settle();
    let bodies = node
        .sent
        .iter()
        .filter_map(|(_, sent)| if let PeerMessage::Call(call) = sent { Some(&call.body) } else { None });
    let body =
        bodies.filter_map(|body| if let CallBody::Forwarded(results) = body { Some(results) } else { None }).next()?;
    Some(WireLayout::take_from_bytes::<(_, Option<AppliedSet>)>(body).expect("it has the specified layout").0.0)
}

#[test]
fn a_member_runs_nothing_of_a_group_after_a_key_that_it_does_not_own() {
    let mut cluster = pinned(RoutingPolicy::Route);
    cluster.command(0, move_of("m", "n-", 3, false)).expect("the owner is reachable");
    let requests = ["m/a", "m/z", "m/b"].map(|key| Work::Commit(put_of(key, "v")));
    let results = results_of(&mut cluster, forward(AppliedSet::new(), "app", &requests)).expect("it responds");
    assert!(matches!(results[..], [Ok(_), Err(Refusal::NotOwner { owner: 3, .. }), Err(Refusal::NotOwner { .. })]));
    assert!(cluster.nodes[1].shown("m/b").is_empty());
}

#[test]
fn a_malformed_group_writes_nothing() {
    let mut cluster = pinned(RoutingPolicy::Route);
    let before = cluster.nodes[1].applied();
    let mut keyed = put_of("m/k", "v");
    let key = u128::from(cluster.nodes[1].now.wall_ms) << 80;
    keyed.idempotency = Some(Idempotency { key, home: Some(2), is_retry: false });
    let reserved = [KeyspaceId::SYSTEM, KeyspaceId::IDS, KeyspaceId::RECEIPTS];
    let mut requests = reserved.map(|id| Work::Commit(put_of(&format!("{id}/k"), "v"))).to_vec();
    requests.push(Work::Ids(IdRequest::new("m".into(), 1)));
    let bodies = [
        CallBody::Forward(Bytes::from_static(b"\x00\x01\x02\xff\xff")),
        forward(AppliedSet::new(), "app", &requests),
        // The name would be part of the key of a receipt.
        forward(AppliedSet::new(), &"n".repeat(70_000), &[Work::Commit(keyed)]),
    ];
    for body in bodies {
        assert!(results_of(&mut cluster, body).unwrap_or_default().iter().all(Result::is_err));
    }
    cluster.run_ms(500);
    assert_eq!(cluster.nodes[1].applied(), before);
}

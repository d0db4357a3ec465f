//! Writes with an idempotency key, and the sweep of their receipts.

use polyarch_crdt::SessionToken;
use polyarch_model::api::Refusal;
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::{Commit, Idempotency};
use polyarch_model::api::edit::Action;
use polyarch_model::cluster::catalog::{KeyspaceKind, MemberStatus};
use polyarch_protocol::{Input, Submission, Work};

use crate::support::{Cluster, Node, commit_of, move_of, pin};

const RECEIPT_MS: u64 = 600_000;
/// The sweeper begins to count the age of a receipt within this time.
const SAMPLED_MS: u64 = 31_000;

/// Three members with a counter keyspace `c`.
fn cluster() -> Cluster {
    let mut cluster = Cluster::connected(3);
    cluster.nodes[0].create_keyspace("c", KeyspaceKind::Counter).expect("the name is free");
    cluster.settle();
    cluster
}

fn single() -> Node {
    let mut node = Node::founded(1);
    node.create_keyspace("c", KeyspaceKind::Counter).expect("the name is free");
    node
}

/// The first attempt of an increment that is sent to `home` now.
fn increment(home: &Node) -> Commit {
    let (mut commit, key) = (commit_of("c/k", Action::Increment(1)), u128::from(home.now.wall_ms) << 80);
    commit.idempotency = Some(Idempotency { key, home: Some(home.config.server_id), is_retry: false });
    commit
}

fn changed(commit: &Commit, change: impl FnOnce(&mut Idempotency)) -> Commit {
    let mut commit = commit.clone();
    change(commit.idempotency.as_mut().expect("it has a key"));
    commit
}

fn retry(commit: &Commit) -> Commit {
    changed(commit, |key| key.is_retry = true)
}

#[test]
fn any_node_with_the_receipt_returns_the_first_gtid() {
    let mut cluster = cluster();
    let first = increment(&cluster.nodes[0]);
    let written = cluster.nodes[0].commit(first.clone()).expect("it waits for no other member");
    cluster.settle();
    cluster.isolate(&[2]);
    cluster.crash(2);
    let later = cluster.nodes[2].put("l/k", "v").expect("it is writable").dot.expect("it is a write");
    let replayed = cluster.nodes[2].commit(retry(&first)).expect("it has the receipt");
    assert_eq!((replayed.dot, replayed.hlc), (written.dot, written.hlc));
    assert!(SessionToken::from_bytes(&replayed.token).expect("it is a token").seen.includes(later));
    assert_eq!(cluster.nodes[2].shown("c/k"), ["1"]);
    assert_eq!(cluster.nodes[2].coordination().counters.replayed_writes, 1);
}

#[test]
fn a_retry_without_a_receipt_is_decided_by_the_home() {
    let mut cluster = cluster();
    let first = increment(&cluster.nodes[1]);
    cluster.isolate(&[1]);
    assert_eq!(cluster.commit(0, retry(&first)), Err(Refusal::OwnerUnreachable { owner: 2 }));
    cluster.heal();
    let requests = [0, 2].map(|at| (at, cluster.nodes[at].ask_commit(retry(&first))));
    requests.into_iter().for_each(|(at, request)| _ = cluster.response(at, request).expect("the home is reachable"));
    let late = cluster.commit(1, first).expect("it has the receipt");
    assert_eq!(late.dot.map(|dot| dot.origin.server_id), Some(2));
    assert_eq!(cluster.nodes[0].shown("c/k"), ["1"]);
}

#[test]
fn a_key_without_a_home_is_decided_by_the_lowest_member() {
    let mut cluster = cluster();
    let commit = changed(&increment(&cluster.nodes[2]), |key| (key.home, key.is_retry) = (None, true));
    assert_eq!(cluster.commit(2, commit).map(|written| written.dot.map(|dot| dot.origin.server_id)), Ok(Some(1)));
}

#[test]
fn a_restored_home_regains_its_receipts_before_it_runs_a_retry() {
    let mut cluster = cluster();
    let (first, (storage, frontier)) = (increment(&cluster.nodes[0]), cluster.nodes[0].replica.storage().crash());
    cluster.commit(0, first.clone()).expect("it is writable");
    cluster.isolate(&[0]);
    cluster.nodes[0].reopen(storage, frontier);
    assert!(matches!(cluster.commit(0, retry(&first)), Err(Refusal::Unconfirmed { .. })));
    cluster.heal();
    cluster.commit(0, retry(&first)).expect("it has the receipt");
    assert_eq!(cluster.nodes[0].shown("c/k"), ["1"]);
}

#[test]
fn a_receipt_follows_its_range() {
    let mut cluster = cluster();
    cluster.command(0, pin("c", 2)).expect("it is a member");
    let first = increment(&cluster.nodes[0]);
    let written = cluster.commit(0, first.clone()).expect("the owner is reachable");
    cluster.command(0, move_of("c", "-", 3, false)).expect("the owner is reachable");
    assert_eq!(cluster.commit(2, retry(&first)).map(|replayed| replayed.dot), Ok(written.dot));
}

#[test]
fn an_owner_that_has_not_learned_of_its_successor_repeats_no_write() {
    for takeover in [move_of("c", "-", 1, true), pin("c", 1), Command::Pin { keyspace: "c".into(), to: None }] {
        let mut cluster = cluster();
        cluster.command(0, pin("c", 2)).expect("it is a member");
        cluster.command(1, Command::Confirm { without: Vec::new() }).expect("all members are reachable");
        cluster.isolate(&[1]);
        cluster.command(0, takeover).expect("it needs no other member");
        let first = increment(&cluster.nodes[0]);
        let result = cluster.commit(0, first.clone());
        cluster.commit(1, retry(&first)).expect("the old owner is still confirmed");
        cluster.heal();
        assert_eq!(cluster.nodes[0].shown("c/k"), ["1"]);
        assert!(matches!(result, Err(Refusal::IdempotencyUnavailable(_))), "a client then sends a plain write");
        let next = increment(&cluster.nodes[0]);
        cluster.nodes[0].commit(next).expect("the confirmation has finished meanwhile");
    }
}

#[test]
fn a_receipt_that_a_failed_disk_has_not_synced_acknowledges_nothing() {
    let mut node = single();
    let first = increment(&node);
    node.syncs = false;
    let request = node.ask_commit(first.clone());
    node.handle(Input::StorageFailed("I/O".into()));
    assert_eq!(node.written(request), Err(Refusal::StorageFailed("I/O".into())));
    assert_eq!(node.commit(retry(&first)), Err(Refusal::WritesStopped("I/O".into())));
    node.crash();
    node.syncs = true;
    node.commit(retry(&first)).expect("it is the only member");
    assert_eq!(node.shown("c/k"), ["1"]);
}

#[test]
fn a_key_belongs_to_one_request_of_one_client() {
    let mut node = single();
    let first = increment(&node);
    node.commit(first.clone()).expect("it is writable");
    let mut other = commit_of("c/k", Action::Increment(2));
    other.idempotency = first.idempotency;
    assert_eq!(node.commit(other.clone()), Err(Refusal::IdempotencyMismatch));
    let request = node.submit(Submission::by("other".into(), Work::Commit(other)));
    node.written(request).expect("the key is new to this client");
    assert_eq!(node.shown("c/k"), ["3"]);
}

#[test]
fn a_write_without_an_effect_has_none_when_it_is_retried() {
    let mut node = single();
    let mut delete = commit_of("l/k", Action::Delete);
    delete.idempotency = increment(&node).idempotency;
    assert_eq!(node.commit(delete.clone()).map(|written| written.dot), Ok(None));
    node.put("l/k", "v").expect("it is writable");
    assert_eq!(node.commit(retry(&delete)).map(|written| written.dot), Ok(None));
    assert_eq!(node.shown("l/k"), ["v"]);
}

#[test]
fn a_key_is_rejected_after_its_receipt_is_swept_and_far_ahead_of_the_clock() {
    let mut node = single();
    let old = increment(&node);
    node.commit(old.clone()).expect("it is writable");
    node.run_ms(SAMPLED_MS);
    node.advance(RECEIPT_MS / 2);
    let recent = increment(&node);
    node.commit(recent.clone()).expect("it is writable");
    node.advance(RECEIPT_MS / 2);
    node.run_ms(30_000);
    assert_eq!(node.coordination().counters.swept_receipts, 1);
    node.crash();
    assert_eq!(node.commit(retry(&old)), Err(Refusal::RetryTooLate));
    node.commit(retry(&recent)).expect("it has the receipt");
    let ahead = changed(&increment(&node), |key| key.key += u128::from(RECEIPT_MS + 1) << 80);
    for commit in [old, ahead] {
        assert!(matches!(node.commit(commit), Err(Refusal::IdempotencyUnavailable(_))));
    }
    assert_eq!(node.shown("c/k"), ["2"]);
}

#[test]
fn a_sweeper_with_a_fast_clock_causes_no_second_effect() {
    let mut cluster = cluster();
    let first = increment(&cluster.nodes[1]);
    cluster.commit(1, first.clone()).expect("it is writable");
    cluster.nodes[0].now.wall_ms += 3 * RECEIPT_MS;
    cluster.live_ms(25_000);
    cluster.commit(1, retry(&first)).expect("the slowest clock keeps the receipt");
    cluster.isolate(&[0]);
    cluster.live_ms(40_000);
    cluster.heal();
    let result = cluster.commit(1, retry(&first));
    assert!(matches!(result, Ok(_) | Err(Refusal::RetryTooLate)), "{result:?}");
    assert_eq!(cluster.nodes[1].shown("c/k"), ["1"]);
}

/// Lets the receipts that exist now become old, and the sweeper delete them.
fn outlast_receipts(cluster: &mut Cluster) {
    cluster.live_ms(SAMPLED_MS);
    cluster.nodes.iter_mut().for_each(|node| node.advance(RECEIPT_MS));
    cluster.live_ms(30_000);
}

fn step_clocks(cluster: &mut Cluster, nodes: &[usize], by_ms: i64) {
    for at in nodes {
        cluster.nodes[*at].now.wall_ms = cluster.nodes[*at].now.wall_ms.strict_add_signed(by_ms);
    }
    cluster.live_ms(2_000);
}

#[test]
fn new_keys_are_accepted_and_old_ones_rejected_after_all_clocks_were_ahead() {
    let mut cluster = cluster();
    let before = increment(&cluster.nodes[1]);
    cluster.commit(1, before.clone()).expect("it is writable");
    step_clocks(&mut cluster, &[0, 1, 2], 7_200_000);
    let during = increment(&cluster.nodes[1]);
    cluster.commit(1, during.clone()).expect("it is writable");
    outlast_receipts(&mut cluster);
    assert_eq!(cluster.nodes[0].coordination().counters.swept_receipts, 2);
    step_clocks(&mut cluster, &[0, 1, 2], -7_200_000);
    let after = increment(&cluster.nodes[1]);
    let written = cluster.commit(1, after.clone()).expect("the floor is in the future");
    assert_eq!(cluster.commit(2, retry(&after)).map(|replayed| replayed.dot), Ok(written.dot));
    outlast_receipts(&mut cluster);
    for swept in [before, during, after] {
        assert_eq!(cluster.commit(1, retry(&swept)), Err(Refusal::RetryTooLate));
    }
    assert_eq!(cluster.nodes[1].shown("c/k"), ["3"]);
}

#[test]
fn a_receipt_outlasts_a_step_of_all_clocks() {
    let mut cluster = cluster();
    let first = increment(&cluster.nodes[1]);
    let written = cluster.commit(1, first.clone()).expect("it is writable");
    step_clocks(&mut cluster, &[0, 1, 2], 7_200_000);
    cluster.live_ms(60_000);
    step_clocks(&mut cluster, &[0, 1, 2], -7_200_000);
    assert_eq!(cluster.commit(1, retry(&first)).map(|replayed| replayed.dot), Ok(written.dot));
}

#[test]
fn one_clock_that_is_set_back_makes_no_old_key_valid() {
    let mut cluster = cluster();
    let first = increment(&cluster.nodes[1]);
    cluster.commit(1, first.clone()).expect("it is writable");
    outlast_receipts(&mut cluster);
    step_clocks(&mut cluster, &[1], -700_000);
    assert_eq!(cluster.commit(1, retry(&first)), Err(Refusal::RetryTooLate));
    cluster.isolate(&[1]);
    assert_eq!(cluster.commit(1, first.clone()).map_err(|refusal| refusal.code()), Err("idempotency-unavailable"));
}

#[test]
fn a_member_that_no_owner_knows_repeats_no_write() {
    let mut cluster = cluster();
    cluster.nodes.push(Node::new(4));
    cluster.stalled.insert(3);
    cluster.link(3, 0);
    cluster.run_ms(2_000);
    assert_eq!(cluster.nodes[3].sees(4), MemberStatus::Joining, "it has caught up, but no member has its record");
    cluster.isolate(&[3]);
    cluster.command(0, pin("c", 2)).expect("it is a member");
    let first = increment(&cluster.nodes[3]);
    let result = cluster.commit(3, first.clone());
    cluster.commit(1, retry(&first)).expect("the owner is confirmed by all members that it knows");
    cluster.stalled.clear();
    cluster.heal();
    assert_eq!(cluster.nodes[0].shown("c/k"), ["1"]);
    assert!(matches!(result, Err(Refusal::IdempotencyUnavailable(_))), "a client then sends a plain write");
    assert_eq!(cluster.nodes[0].sees(4), MemberStatus::Active);
}

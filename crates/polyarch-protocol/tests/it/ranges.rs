//! Key ranges: their text, and the commands that give them owners.

use polyarch_model::api::Refusal;
use polyarch_model::api::admin::Command;
use polyarch_model::cluster::catalog::MemberChange;
use polyarch_model::model::range::KeyOrder::{self, Bytes, Integer};
use polyarch_model::model::range::{BOUND_BYTES_MAX, KeyRange, Owner, RoutingPolicy};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::support::{Cluster, Node, move_of, pin};

fn range(text: &str, order: KeyOrder) -> KeyRange {
    KeyRange::parse(text, order).expect("it is a range")
}

fn set(order: KeyOrder, ranges: &[(&str, u32)]) -> Command {
    Command::SetRanges {
        keyspace: "l".into(),
        ranges: ranges.iter().map(|(text, to)| (range(text, order), *to)).collect(),
    }
}

fn listed(node: &mut Node) -> Vec<String> {
    node.ranges("l").ranges.iter().map(|(range, owner)| format!("{range}={owner}")).collect()
}

fn problem(node: &mut Node, command: Command) -> String {
    let before = node.applied();
    let result = node.command(command);
    assert_eq!(node.applied(), before);
    match result {
        Err(Refusal::InvalidRange(problem)) => problem.to_string(),
        other => panic!("unexpected result {other:?}"),
    }
}

#[test]
fn both_bounds_are_inclusive() {
    let cases: [(_, _, &[&str], &[&str]); 5] = [
        (Integer, "9-100", &["9", "10", "100", "009"], &["8", "101", "+9", "9a", ""]),
        (Integer, "-", &["0", "18446744073709551615"], &["18446744073709551616", "-1"]),
        (Bytes, "b-m", &["b", "m", "mango"], &["azure", "n"]),
        (Bytes, "m-", &["m", "\u{10ffff}"], &["lime"]),
        (Bytes, "eu-1..eu-3", &["eu-1", "eu-39"], &["eu-0", "eu-4"]),
    ];
    for (order, text, inside, outside) in cases {
        let range = range(text, order);
        inside.iter().for_each(|key| assert!(range.contains(key.as_bytes()), "{key} is in {text}"));
        outside.iter().for_each(|key| assert!(!range.contains(key.as_bytes()), "{key} is not in {text}"));
    }
    let highest = KeyRange::bytes([1], [1, 0xff]).expect("it is a range");
    assert!(highest.contains(&[1, 0xff, 0xff]) && !highest.contains(&[2]));
}

#[test]
fn text_that_is_not_a_range_is_rejected() {
    let long = format!("a-{}", "z".repeat(BOUND_BYTES_MAX + 1));
    for text in ["", "a", "a-b-c", "a..b..c", "b-a", &long] {
        assert!(KeyRange::parse(text, Bytes).is_err(), "{text}");
    }
    for text in ["2-1", "a-b", "+1-2", "1- 2", "1-18446744073709551616"] {
        assert!(KeyRange::parse(text, Integer).is_err(), "{text}");
    }
}

proptest! {
    #[test]
    fn an_integer_range_is_parsed_as_it_is_displayed(one: u64, other in prop_oneof![any::<u64>(), Just(0), Just(u64::MAX)]) {
        let range = KeyRange::integers(one.min(other), one.max(other)).expect("the bounds are in order");
        prop_assert_eq!(KeyRange::parse(&range.to_string(), Integer), Ok(range));
    }

    #[test]
    fn a_byte_range_is_parsed_as_it_is_displayed(first in "[a-cé/:'\"-]{1,3}", last in "[a-cé/:'\"-]{0,3}") {
        if let Ok(range) = KeyRange::bytes(first, last) {
            prop_assert_eq!(KeyRange::parse(&range.to_string(), Bytes), Ok(range));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn a_move_changes_the_owner_of_exactly_its_keys(moves in vec((0..12_u64, 0..12_u64, 1..=2_u32), 1..12)) {
        let mut node = Cluster::connected(2).nodes.remove(0);
        let mut owners = [Owner::Anyone; 13];
        for (one, other, to) in moves {
            let (first, last) = (one.min(other), one.max(other));
            let range = KeyRange::integers(first, last).expect("the bounds are in order");
            node.command(Command::MoveRange { keyspace: "l".into(), range, to, force: true }).expect("it is valid");
            owners[first as usize..=last as usize].fill(Owner::Server(to));
            let view = node.ranges("l");
            let ownership = node.replica.catalog().ownership(view.keyspace).expect("it has ranges");
            for (key, owner) in owners.iter().enumerate().map(|(key, owner)| (key.to_string(), *owner)) {
                prop_assert_eq!((view.owner(key.as_bytes()), ownership.owner(key.as_bytes())), (owner, owner));
            }
        }
    }
}

#[test]
fn setting_ranges_replaces_the_map_and_other_keys_have_no_owner() {
    let mut cluster = Cluster::connected(2);
    let node = &mut cluster.nodes[0];
    let ranges = set(Integer, &[("21-30", 2), ("1-10", 1), ("11-20", 1)]);
    assert!(node.command(ranges.clone()).expect("it is valid").dot.is_some());
    assert_eq!(listed(node), ["-0=nobody", "1-20=1", "21-30=2", "31-=nobody"]);
    assert_eq!(node.command(ranges).map(|written| written.dot), Ok(None));
    node.put("l/20", "v").expect("it is the owner");
    for key in ["0", "31", "text"] {
        assert_eq!(node.put(&format!("l/{key}"), "v"), Err(Refusal::NoOwner { keyspace: "l".into(), key: key.into() }));
    }
    node.command(set(Integer, &[("15-25", 2)])).expect("it is valid");
    assert_eq!(listed(node), ["-14=nobody", "15-25=2", "26-=nobody"]);
    node.command(pin("l", 2)).expect("it is a member");
    assert_eq!(listed(node), ["all keys=2"]);
    node.command(Command::Pin { keyspace: "l".into(), to: None }).expect("it is writable");
    assert_eq!(listed(node), ["all keys=anyone"]);
    node.put("l/text", "v").expect("every node writes every key");
}

#[test]
fn invalid_ranges_are_rejected_with_their_cause() {
    let mut node = Node::founded(1);
    assert_eq!(problem(&mut node, set(Integer, &[("10-20", 1), ("1-10", 1)])), "the ranges 1-10=1 and 10-20=1 overlap");
    assert_eq!(problem(&mut node, set(Bytes, &[("a-m", 1), ("mango-z", 1)])), "the ranges a-m=1 and mango-z=1 overlap");
    assert_eq!(problem(&mut node, set(Bytes, &[("a-", 1), ("x-y", 1)])), "the ranges a-=1 and x-y=1 overlap");
    assert_eq!(problem(&mut node, set(Bytes, &[("a-m", 9)])), "server 9 is not a member and cannot own the range a-m");
    assert_eq!(problem(&mut node, set(Bytes, &[])), "no range is given");
    let of = |ranges| Command::SetRanges { keyspace: "l".into(), ranges };
    assert!(problem(&mut node, of(vec![(range("1-2", Integer), 1), (range("a-b", Bytes), 1)])).contains("mixed"));
    let many = (0..600).map(|at| (KeyRange::integers(2 * at, 2 * at).expect("it has one key"), 1)).collect();
    assert!(problem(&mut node, of(many)).contains("the limit is 1024"));
    let encoded = serde_json::json!({ "order": "Integer", "start": [1], "end": [2] });
    assert!(problem(&mut node, of(vec![(serde_json::from_value(encoded).expect("it decodes"), 1)])).contains("64-bit"));
    node.command(set(Integer, &[("1-2", 1)])).expect("it is valid");
    assert!(problem(&mut node, move_of("l", "a-b", 1, false)).contains("integer order"));
}

#[test]
fn the_present_owner_writes_a_move_after_its_data() {
    let mut cluster = Cluster::connected(3);
    cluster.command(0, set(Bytes, &[("a-m", 2), ("n-z", 1)])).expect("it is valid");
    let data = cluster.nodes[1].put("l/c", "v").expect("it is the owner").dot.expect("it is a write");
    let request = cluster.nodes[0].ask_command(move_of("l", "c-d", 3, false));
    cluster.response(0, request).expect("the owner is reachable");
    let moved = cluster.nodes[0].written(request).expect("it has succeeded").dot.expect("it is a write");
    assert!(moved.origin == data.origin && moved.seq > data.seq);
    assert_eq!(listed(&mut cluster.nodes[2])[1..5], ["a-b=2", "c-d=3", "e-m=2", "n-z=1"]);
    assert_eq!(cluster.command(0, move_of("l", "m-n", 3, false)), Err(Refusal::SeveralOwners { owners: vec![1, 2] }));
    cluster.isolate(&[1]);
    assert_eq!(cluster.command(0, move_of("l", "a-b", 1, false)), Err(Refusal::OwnerUnreachable { owner: 2 }));
    cluster.command(0, move_of("l", "a-b", 1, true)).expect("it needs no other member");
    cluster.nodes[0].put("l/a", "v").expect("plain writes resume at once");
}

#[test]
fn concurrent_moves_of_different_ranges_both_hold() {
    let mut cluster = Cluster::connected(2);
    cluster.command(0, set(Bytes, &[("-m", 1), ("n-", 2)])).expect("it is valid");
    cluster.isolate(&[0]);
    let unforced = cluster.command(0, move_of("l", "g-m", 2, false));
    assert!(matches!(unforced, Err(Refusal::InvalidRange(_))), "the new owner is unreachable: {unforced:?}");
    cluster.command(0, move_of("l", "g-m", 2, true)).expect("it is forced");
    cluster.command(1, move_of("l", "n-s", 1, true)).expect("it is forced");
    cluster.heal();
    for node in &mut cluster.nodes {
        assert_eq!(listed(node), ["-f=1", "g-m=2", "n-s=1", "t-=2"]);
        assert_eq!(node.alarms(), [""; 0]);
    }
}

#[test]
fn of_concurrent_settings_the_later_wins_with_an_alarm_until_it_is_set_again() {
    let policy = |policy| Command::SetPolicy { keyspace: "l".into(), policy };
    for (earlier, later) in [
        (pin("l", 1), pin("l", 2)),
        (set(Bytes, &[("a-m", 1)]), set(Integer, &[("1-9", 2)])),
        (policy(RoutingPolicy::Refuse), policy(RoutingPolicy::Prefer)),
    ] {
        let mut cluster = Cluster::connected(2);
        cluster.isolate(&[0]);
        cluster.command(0, earlier).expect("it is valid");
        cluster.run_ms(100);
        cluster.command(1, later.clone()).expect("it is valid");
        let expected = cluster.nodes[1].ranges("l");
        cluster.heal();
        for node in &mut cluster.nodes {
            assert_eq!((node.ranges("l"), node.alarms()), (expected.clone(), vec!["ranges-lost"]));
        }
        cluster.command(0, later).expect("it is valid");
        assert_eq!(cluster.nodes[1].alarms(), [""; 0]);
    }
}

#[test]
fn an_owner_is_drained_only_after_its_ranges_have_moved() {
    let mut cluster = Cluster::connected(2);
    cluster.command(0, pin("l", 2)).expect("it is a member");
    let node = &mut cluster.nodes[0];
    assert!(node.change_member(2, MemberChange::Drain).expect_err("it is an owner").to_string().contains("owns key"));
    node.command(pin("l", 1)).expect("it is a member");
    node.change_member(2, MemberChange::Drain).expect("it owns nothing");
    assert!(problem(node, pin("l", 2)).contains("member 2 is draining"));
}

#[test]
fn a_truncate_keeps_the_ranges_and_a_drop_removes_them() {
    let mut node = Node::founded(1);
    node.command(set(Integer, &[("1-9", 1)])).expect("it is valid");
    node.command(Command::SetPolicy { keyspace: "l".into(), policy: RoutingPolicy::Refuse }).expect("it is valid");
    let before = node.ranges("l");
    node.command(Command::Truncate { keyspace: "l".into() }).expect("it exists");
    let after = node.ranges("l");
    assert_ne!(after.keyspace, before.keyspace);
    assert_eq!((after.ranges, after.order, after.policy), (before.ranges, before.order, before.policy));
    node.command(Command::Drop { keyspace: "l".into() }).expect("it exists");
    assert!(!node.replica.catalog().has_ranges());
}

/// Two members with the map `1-2000=1`, after each has made one change without the other.
fn changed_concurrently(one: Command, other: Command) -> Cluster {
    let mut cluster = Cluster::connected(2);
    cluster.command(0, set(Integer, &[("1-2000", 1)])).expect("it is valid");
    cluster.isolate(&[0]);
    cluster.command(0, one).expect("it is valid");
    cluster.command(1, other).expect("it is valid");
    cluster.heal();
    cluster
}

#[test]
fn concurrent_changes_that_share_no_boundary_are_an_alarm_until_the_ranges_are_set_again() {
    let moved = |text, to| Command::MoveRange { keyspace: "l".into(), range: range(text, Integer), to, force: true };
    for (one, other) in [
        (set(Integer, &[("1-1000", 1)]), set(Integer, &[("1-399", 1), ("400-600", 2), ("601-2000", 1)])),
        (moved("400-600", 2), set(Integer, &[("1-2000", 2)])),
        (moved("100-500", 2), moved("400-600", 2)),
        (moved("400-600", 2), pin("l", 2)),
    ] {
        let mut cluster = changed_concurrently(one, other);
        cluster.nodes.iter().for_each(|node| assert_eq!(node.alarms(), ["ranges-lost"]));
        cluster.command(0, set(Integer, &[("1-1000", 1)])).expect("it is valid");
        assert_eq!(cluster.nodes[1].alarms(), [""; 0]);
    }
}

#[test]
fn concurrent_settings_of_the_same_map_are_no_alarm() {
    let map = set(Integer, &[("1-1000", 1), ("1001-3000", 2)]);
    assert_eq!(changed_concurrently(map.clone(), map).nodes[0].alarms(), [""; 0]);
}

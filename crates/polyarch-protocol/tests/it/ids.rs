//! Sequence and Snowflake ids.

use std::collections::BTreeSet;

use polyarch_model::api::Refusal;
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::WriteConcern;
use polyarch_model::api::ranges::{IDS_MAX, IdRequest};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::range::{KeyOrder, KeyRange};
use polyarch_model::model::sequence::{SNOWFLAKE_EPOCH_MS, Sequence};
use polyarch_protocol::Work;
use proptest::prelude::*;

use crate::support::{Cluster, Node, TIMEOUT_MS, ids_in, put_of};

fn create(increment: u64, span: u64) -> Command {
    Command::Create { name: "s".into(), kind: KeyspaceKind::Lww, sequence: Sequence { increment, span } }
}

fn draw(cluster: &mut Cluster, at: usize, keyspace: &str, count: u32) -> Result<Vec<u64>, Refusal> {
    let request = cluster.nodes[at].ask_ids(keyspace, false, count);
    cluster.response(at, request).map(ids_in)
}

proptest! {
    #[test]
    fn servers_never_share_a_sequence_id(increment in 0..6_u64, span in 0..40_u64) {
        let sequence = Sequence { increment, span };
        let ids: Vec<u64> = (1..=12).flat_map(|server| (0..50).filter_map(move |at| sequence.id(server, at))).collect();
        prop_assert_eq!(ids.len() as u64, 12 * sequence.capacity());
        prop_assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), ids.len());
    }

    #[test]
    fn a_sequence_id_never_wraps(increment in 1..20_u64, span: u64, server in 1..40_u32, index: u64) {
        let sequence = Sequence { increment, span: span.max(increment) };
        let (index, [m, s]) = (index % sequence.capacity(), [increment, u64::from(server - 1)].map(u128::from));
        let exact = s / m * u128::from(sequence.span) + s % m + 1 + u128::from(index) * m;
        prop_assert_eq!(sequence.id(server, index), u64::try_from(exact).ok());
    }
}

#[test]
fn servers_take_turns_within_a_span() {
    let mut cluster = Cluster::connected(3);
    cluster.command(0, create(2, 1_000_000)).expect("the name is free");
    for (at, expected) in [(0, [1, 3]), (1, [2, 4]), (2, [1_000_001, 1_000_003]), (0, [5, 7])] {
        assert_eq!(draw(&mut cluster, at, "s", 2), Ok(expected.to_vec()));
    }
}

#[test]
fn limits_are_errors_and_use_no_ids() {
    let mut node = Node::founded(1);
    for invalid in [create(0, 10), create(11, 10)] {
        assert!(matches!(node.command(invalid), Err(Refusal::InvalidRange(_))));
    }
    node.command(create(1, 3)).expect("the name is free");
    for count in [0, IDS_MAX + 1] {
        assert!(matches!(node.ids("s", false, count), Err(Refusal::Malformed(_))));
    }
    let exhausted = Refusal::IdsExhausted { keyspace: "s".into(), server_id: 1, is_snowflake: false };
    assert_eq!(node.ids("s", false, 4), Err(exhausted.clone()));
    assert_eq!(node.command(Command::SkipIds { keyspace: "s".into(), count: u64::MAX }), Err(exhausted.clone()));
    assert_eq!(node.ids("s", false, 3), Ok(vec![1, 2, 3]));
    assert_eq!(node.ids("s", false, 1), Err(exhausted));
    node.command(Command::Truncate { keyspace: "s".into() }).expect("it exists");
    assert_eq!(node.ids("s", false, 2), Ok(vec![1, 2]), "a truncate keeps the settings and restarts the sequence");

    let mut node = Node::founded(1_024);
    assert!(matches!(node.ids("l", true, 1), Err(Refusal::IdsExhausted { is_snowflake: true, .. })));
}

#[test]
fn ids_rise_across_blocks_crashes_skips_and_a_clock_that_is_set_back() {
    for is_snowflake in [false, true] {
        let (mut node, mut ids) = (Node::founded(1), Vec::new());
        for step in 0..8 {
            match step {
                2 | 5 => node.crash(),
                3 => node.now.wall_ms -= 5_000,
                6 => _ = node.command(Command::SkipIds { keyspace: "l".into(), count: 5 }).expect("there are more"),
                _ => {}
            }
            ids.extend(node.ids("l", is_snowflake, 60_000).expect("it is the only member"));
        }
        assert!(ids.len() == 480_000 && ids.is_sorted_by(|one, next| one < next));
    }
}

#[test]
fn a_snowflake_id_holds_time_server_and_counter_and_waits_for_nobody() {
    let mut cluster = Cluster::connected(2);
    cluster.isolate(&[1]);
    let node = &mut cluster.nodes[1];
    let first = (node.now.wall_ms - SNOWFLAKE_EPOCH_MS) << 22 | 2 << 12;
    assert_eq!(node.ids("l", true, 2), Ok(vec![first, first + 1]));
    assert_eq!(node.ids("m", true, 1), Ok(vec![first + 2]), "keyspaces share them");
}

#[test]
fn ids_are_returned_only_after_their_reservation_is_on_disk() {
    let mut node = Node::founded(1);
    node.config.durability = polyarch_protocol::Durability::Interval;
    node.restart();
    node.syncs = false;
    let requests = [0, 1].map(|_| node.ask_ids("l", true, 1));
    assert!(requests.iter().all(|request| node.answer(*request).is_none()));
    node.sync();
    assert!(requests.iter().all(|request| matches!(node.answer(*request), Some(Ok(_)))));
}

#[test]
fn an_isolated_node_issues_sequence_ids_until_it_restarts() {
    let mut cluster = Cluster::connected(2);
    draw(&mut cluster, 0, "l", 1).expect("all members are reachable");
    cluster.isolate(&[0]);
    for _ in 0..2 {
        draw(&mut cluster, 0, "l", IDS_MAX).expect("it is confirmed");
    }
    cluster.crash(0);
    assert_eq!(draw(&mut cluster, 0, "l", 1), Err(Refusal::Unconfirmed { server_id: 1, missing: vec![2] }));
}

#[test]
fn an_image_that_is_restored_twice_repeats_no_id_with_a_write_concern() {
    let mut cluster = Cluster::connected(2);
    let images = [0, 1].map(|_| cluster.nodes[0].replica.storage().crash());
    let mut request = IdRequest::new("l".into(), 3);
    (request.concern, request.timeout_ms) = (Some(WriteConcern::Members(2)), 10 * TIMEOUT_MS);
    let mut ids = draw(&mut cluster, 0, "l", 3).expect("all members are reachable");
    for (storage, frontier) in images {
        cluster.isolate(&[0]);
        cluster.nodes[0].reopen(storage, frontier);
        let asked = cluster.nodes[0].submit(Work::Ids(request.clone()).into());
        cluster.heal();
        ids.extend(ids_in(cluster.response(0, asked).expect("all members are reachable")));
    }
    assert!(ids.len() == 9 && ids.is_sorted_by(|one, next| one < next), "{ids:?}");

    cluster.isolate(&[0]);
    (request.keyspace, request.timeout_ms) = ("m".into(), TIMEOUT_MS);
    let asked = cluster.nodes[0].submit(Work::Ids(request).into());
    assert!(matches!(cluster.response(0, asked), Err(Refusal::Unreplicated { .. })));
}

#[test]
fn a_skip_raises_the_mark_of_every_member() {
    let mut cluster = Cluster::connected(2);
    cluster.command(0, Command::SkipIds { keyspace: "l".into(), count: 10 }).expect("there are more");
    assert_eq!([0, 1].map(|at| draw(&mut cluster, at, "l", 1)), [Ok(vec![161]), Ok(vec![162])]);
}

#[test]
fn an_insert_gets_unique_ids_after_restarts_in_a_cut_and_small_ones_after_it() {
    let for_insert = |cluster: &mut Cluster| {
        let mut request = IdRequest::new("l".into(), 2);
        request.allows_random = true;
        request.timeout_ms = TIMEOUT_MS;
        let request = cluster.nodes[2].submit(Work::Ids(request).into());
        ids_in(cluster.response(2, request).unwrap())
    };
    let mut cluster = Cluster::connected(3);
    assert_eq!(for_insert(&mut cluster), [3, 19]);
    cluster.isolate(&[2]);
    let image = cluster.nodes[2].applied();
    let mut ids = BTreeSet::new();
    for _ in 0..3 {
        cluster.nodes[2].now.wall_ms = 0;
        cluster.crash(2);
        ids.extend([for_insert(&mut cluster), for_insert(&mut cluster)].concat());
        assert_eq!(cluster.nodes[2].applied(), image, "each process starts from the same disk and clock");
    }
    assert!(ids.len() == 12 && ids.iter().all(|id| (1 << 62..1 << 63).contains(id)), "{ids:?}");
    assert!(!cluster.nodes[2].alarms().contains(&"unconfirmed"));
    assert!(matches!(draw(&mut cluster, 2, "l", 1), Err(Refusal::Unconfirmed { .. })));
    cluster.heal();
    assert_eq!(for_insert(&mut cluster), [1_600_003, 1_600_019]);
}

fn set_ranges(cluster: &mut Cluster, keyspace: &str, order: KeyOrder, ranges: &[(&str, u32)]) -> Result<(), Refusal> {
    let ranges = ranges.iter().map(|(text, owner)| (KeyRange::parse(text, order).unwrap(), *owner)).collect();
    cluster.command(0, Command::SetRanges { keyspace: keyspace.into(), ranges })?;
    cluster.settle();
    Ok(())
}

fn move_range(cluster: &mut Cluster, keyspace: &str, text: &str, to: u32) {
    let range = KeyRange::parse(text, KeyOrder::Integer).unwrap();
    cluster.command(0, Command::MoveRange { keyspace: keyspace.into(), range, to, force: false }).unwrap();
    cluster.settle();
}

#[test]
fn ids_follow_the_integer_ranges_of_their_owner() {
    let mut cluster = Cluster::connected(3);
    set_ranges(&mut cluster, "l", KeyOrder::Integer, &[("1-1,000,000", 1), ("1,000,001-2,000,000", 2)]).unwrap();
    let drawn = [0, 1, 2].map(|at| draw(&mut cluster, at, "l", 2).unwrap());
    assert_eq!(drawn, [[1, 2], [1_000_001, 1_000_002], [3, 4]]);
    move_range(&mut cluster, "l", "1,000,001-2,000,000", 3);
    assert_eq!(draw(&mut cluster, 2, "l", 1), Ok(vec![1_001_001]));
    cluster.command(0, Command::SkipIds { keyspace: "l".into(), count: 10 }).unwrap();
    assert_eq!(draw(&mut cluster, 0, "l", 1), Ok(vec![1_011]));
}

#[test]
fn no_id_is_issued_twice_while_ranges_are_set_split_and_removed() {
    for (increment, span) in [(1, 3_000), (3, 9_000), (16, 1 << 20)] {
        let mut cluster = Cluster::connected(3);
        cluster.command(0, create(increment, span)).unwrap();
        cluster.settle();
        let mut issued = BTreeSet::new();
        let mut draw_everywhere = |cluster: &mut Cluster| {
            for at in 0..3 {
                let ids = draw(cluster, at, "s", 40).unwrap();
                assert!(ids.iter().all(|id| issued.insert(*id)), "{increment} {span}: {ids:?}");
            }
        };
        draw_everywhere(&mut cluster);
        set_ranges(&mut cluster, "s", KeyOrder::Integer, &[("1-2000", 3), ("2001-4000", 1)]).unwrap();
        draw_everywhere(&mut cluster);
        move_range(&mut cluster, "s", "60-1000", 2);
        draw_everywhere(&mut cluster);
        cluster.command(0, Command::Pin { keyspace: "s".into(), to: None }).unwrap();
        cluster.settle();
        draw_everywhere(&mut cluster);
    }
}

#[test]
fn an_owner_uses_up_its_ranges_one_after_the_other() {
    let mut cluster = Cluster::connected(2);
    set_ranges(&mut cluster, "l", KeyOrder::Integer, &[("1-3", 1), ("4-6", 2), ("7-8", 1)]).unwrap();
    assert_eq!([3, 2].map(|count| draw(&mut cluster, 0, "l", count)), [Ok(vec![1, 2, 3]), Ok(vec![7, 8])]);
    assert!(matches!(draw(&mut cluster, 0, "l", 1), Err(Refusal::IdsExhausted { server_id: 1, .. })));
}

#[test]
fn the_ids_after_an_unpin_wait_for_the_earlier_owner() {
    let mut cluster = Cluster::connected(2);
    set_ranges(&mut cluster, "l", KeyOrder::Integer, &[("1-1000", 1), ("1001-", 2)]).unwrap();
    cluster.command(0, Command::SkipIds { keyspace: "l".into(), count: 5_000 }).unwrap();
    cluster.settle();
    assert_eq!(draw(&mut cluster, 1, "l", 1), Ok(vec![6_001]));
    cluster.isolate(&[0]);
    cluster.command(1, Command::Pin { keyspace: "l".into(), to: None }).unwrap();
    assert!(matches!(draw(&mut cluster, 1, "l", 1), Err(Refusal::Unconfirmed { .. })));
}

#[test]
fn only_an_empty_keyspace_changes_from_byte_ranges_to_integers() {
    let mut cluster = Cluster::connected(2);
    set_ranges(&mut cluster, "m", KeyOrder::Bytes, &[("a-z", 1)]).unwrap();
    cluster.commit(0, put_of("m/p", "v")).unwrap();
    assert!(set_ranges(&mut cluster, "m", KeyOrder::Integer, &[("1-100", 1)]).is_err());
    set_ranges(&mut cluster, "l", KeyOrder::Bytes, &[("a-m", 1), ("n-z", 2)]).unwrap();
    set_ranges(&mut cluster, "l", KeyOrder::Integer, &[("1-100", 1)]).unwrap();
    assert!(set_ranges(&mut cluster, "l", KeyOrder::Bytes, &[("a-z", 1)]).is_err());
    assert_eq!(cluster.commit(1, put_of("l/42", "v")).unwrap().dot.unwrap().origin.server_id, 1);
}

//! The rules of feed planning, one at a time.

use polyarch_crdt::Dot;
use polyarch_model::cluster::topology::Edge;

use super::*;
use crate::cluster::link_state::{LinkState, LinkStateUpdate, LinkStates};

const ME: u32 = 1;
const O: Origin = Origin::new(2, 7);

fn applied(seq: u64) -> AppliedSet {
    [Dot::new(O, seq)].into_iter().collect()
}

/// Plans as a node does before link states are known.
fn look(
    plan: &mut FeedPlan,
    own: u64,
    peers: &[(u64, u32, u64)],
    awaited: &[(Origin, LinkId)],
    now_ms: u64,
) -> FeedActions {
    look_far(plan, own, peers, awaited, &Distances::default(), now_ms)
}

fn look_far(
    plan: &mut FeedPlan,
    own: u64,
    peers: &[(u64, u32, u64)],
    awaited: &[(Origin, LinkId)],
    distances: &Distances,
    now_ms: u64,
) -> FeedActions {
    let own = applied(own);
    let sets: Vec<_> = peers.iter().map(|(.., seq)| applied(*seq)).collect();
    let peers: Vec<_> = peers
        .iter()
        .zip(&sets)
        .map(|((link, server_id, _), applied)| Peer::with(LinkId(*link), *server_id, applied))
        .collect();
    let unfed = BTreeSet::new();
    let input = FeedPlanInput {
        leader: None,
        me: ME,
        distances,
        applied: &own,
        unfed: &unfed,
        peers: &peers,
        awaited,
        awaited_elsewhere: &[],
        in_snapshot: &[],
        now_ms,
    };
    plan.update(&input, &FeedTimings::default())
}

/// The distances over these links, as this node sees them with all link states.
fn distances(links: &[(u32, u32)]) -> Distances {
    let linked =
        |id: u32| -> BTreeSet<u32> { links.iter().filter_map(|(one, two)| Edge::new(*one, *two).other(id)).collect() };
    let mut states = LinkStates::new(ME, 1);
    let _ = states.set_own(&linked(ME));
    for server_id in 2..=6 {
        let linked = linked(server_id).into_iter().collect();
        let entry = LinkState { server_id, boot_id: 1, version: 1, outdates: None, linked };
        assert_eq!(states.take(&entry), LinkStateUpdate::Newer);
    }
    Distances::of(&states)
}

fn fed_by(actions: &FeedActions) -> Option<u64> {
    actions.origins.iter().find(|(_, origins)| origins.contains(&O)).map(|(link, _)| link.0)
}

#[test]
fn an_origin_is_fed_by_its_own_server_or_else_by_a_peer_that_has_it() {
    let mut plan = FeedPlan::default();
    assert_eq!(fed_by(&look(&mut plan, 0, &[(10, 3, 5), (11, 2, 5)], &[], 0)), Some(11));
    assert_eq!(fed_by(&look(&mut plan, 0, &[(10, 3, 5)], &[], 0)), Some(10), "the link to its server is lost");
    assert_eq!(fed_by(&look(&mut plan, 0, &[(10, 3, 0)], &[], 0)), None, "nobody has it");
}

#[test]
fn a_stalled_feed_is_replaced_and_an_advancing_feed_is_kept() {
    let mut plan = FeedPlan::default();
    let peers = [(10, 3, 9), (11, 2, 5)];
    assert_eq!(fed_by(&look(&mut plan, 1, &peers, &[], 0)), Some(11));
    assert_eq!(fed_by(&look(&mut plan, 2, &peers, &[], 900)), Some(11));
    assert_eq!(fed_by(&look(&mut plan, 2, &peers, &[], 1_800)), Some(11), "it advanced 900 ms ago");
    assert_eq!(fed_by(&look(&mut plan, 2, &peers, &[], 1_900)), Some(10));
}

#[test]
fn the_right_feed_is_restarted_when_it_stalls() {
    let mut plan = FeedPlan::default();
    look(&mut plan, 1, &[(11, 2, 5)], &[], 1_000);
    let actions = look(&mut plan, 1, &[(11, 2, 5)], &[], 2_000);
    assert!(actions.restart.contains(&LinkId(11)));
    assert!(look(&mut plan, 1, &[(11, 2, 5)], &[], 2_100).restart.is_empty(), "and then given time");
}

#[test]
fn a_new_link_to_an_origins_own_server_is_used_immediately_if_that_has_more() {
    let mut plan = FeedPlan::default();
    assert_eq!(fed_by(&look(&mut plan, 4, &[(10, 3, 4)], &[], 0)), Some(10));
    assert_eq!(fed_by(&look(&mut plan, 4, &[(10, 3, 4), (11, 2, 9)], &[], 1)), Some(11));
    assert_eq!(fed_by(&look(&mut plan, 4, &[(10, 3, 9), (11, 2, 9)], &[], 1_001)), Some(10), "it delivers nothing");
    assert_eq!(fed_by(&look(&mut plan, 4, &[(10, 3, 9), (11, 2, 9)], &[], 1_002)), Some(10), "and is new no more");
}

#[test]
fn a_feed_returns_once_the_preferred_peer_has_been_caught_up_for_a_while() {
    let mut plan = FeedPlan::default();
    assert_eq!(fed_by(&look(&mut plan, 4, &[(10, 3, 4)], &[], 0)), Some(10));
    let peers = [(10, 3, 4), (11, 2, 4)];
    assert_eq!(fed_by(&look(&mut plan, 4, &peers, &[], 100)), Some(10));
    assert_eq!(fed_by(&look(&mut plan, 4, &peers, &[], 3_000)), Some(10));
    look(&mut plan, 4, &peers, &[], 3_100);
    assert_eq!(fed_by(&look(&mut plan, 4, &peers, &[], 3_101)), Some(11));
}

#[test]
fn a_feed_returns_under_load_although_heartbeats_lag() {
    let mut plan = FeedPlan::default();
    look(&mut plan, 0, &[(10, 3, 4)], &[], 0);
    let mut back_ms = None;
    for now_ms in (0..10_000_u64).step_by(100) {
        // Both peers report what they had 300 ms ago.
        let (own, reported) = (now_ms, now_ms.saturating_sub(300) + 1);
        if fed_by(&look(&mut plan, own, &[(10, 3, reported), (11, 2, reported)], &[], now_ms)) == Some(11) {
            back_ms = back_ms.or(Some(now_ms));
        }
    }
    assert!(back_ms.is_some_and(|ms| ms <= 6_000), "{back_ms:?}");
}

#[test]
fn an_awaited_origin_is_fed_by_the_link_of_the_waiting_write_set() {
    let mut plan = FeedPlan::default();
    let peers = [(10, 3, 4), (11, 2, 4)];
    look(&mut plan, 4, &peers, &[], 0);
    assert_eq!(fed_by(&look(&mut plan, 4, &peers, &[(O, LinkId(10))], 1)), Some(10));
}

#[test]
fn an_origin_is_fed_over_the_shortest_path_and_a_tie_keeps_the_current_feed() {
    let mut plan = FeedPlan::default();
    let short_by_both = distances(&[(1, 3), (1, 4), (1, 5), (3, 2), (5, 2), (4, 6)]);
    let short_by_five = distances(&[(1, 3), (1, 4), (1, 5), (3, 6), (5, 2), (4, 6)]);
    let mut look = |five, distances, now_ms| {
        let peers = [(10, 3, 5), (11, 4, 9), (12, 5, five)];
        fed_by(&look_far(&mut plan, 5, &peers, &[], distances, now_ms))
    };
    assert_eq!(look(5, &short_by_both, 0), Some(10), "not 4, though it has more");
    assert_eq!(look(5, &short_by_five, 100), Some(10), "5 has no more");
    assert_eq!(look(6, &short_by_five, 200), Some(12));
    for now_ms in (300..1_000).step_by(100) {
        assert_eq!(look(6, &short_by_both, now_ms), Some(12), "as short as by 3");
    }
    assert_eq!(look(6, &Distances::default(), 1_000), Some(12), "its server is out of reach");
}

#[test]
fn a_feed_does_not_return_to_an_equally_near_peer() {
    let mut plan = FeedPlan::default();
    let short_by_five = distances(&[(1, 3), (1, 5), (3, 6), (5, 2)]);
    let short_by_both = distances(&[(1, 3), (1, 5), (3, 2), (5, 2)]);
    let peers = [(10, 3, 5), (12, 5, 5)];
    assert_eq!(fed_by(&look_far(&mut plan, 5, &peers, &[], &short_by_five, 0)), Some(12));
    for now_ms in (100..9_000).step_by(100) {
        let actions = look_far(&mut plan, 5, &peers, &[], &short_by_both, now_ms);
        assert_eq!(fed_by(&actions), Some(12));
    }
}

#[test]
fn a_peer_that_becomes_the_nearest_is_used_immediately_if_it_has_more_and_only_once() {
    let mut plan = FeedPlan::default();
    let one_way = distances(&[(1, 3), (1, 4), (3, 2), (4, 5)]);
    let other_way = distances(&[(1, 3), (1, 4), (3, 6), (4, 2)]);
    let mut look = |seqs: [u64; 2], distances, now_ms| {
        fed_by(&look_far(&mut plan, 5, &[(10, 3, seqs[0]), (11, 4, seqs[1])], &[], distances, now_ms))
    };
    assert_eq!(look([5, 5], &one_way, 0), Some(10));
    assert_eq!(look([5, 5], &other_way, 100), Some(10), "nobody has more");
    assert_eq!(look([5, 6], &other_way, 900), Some(11));
    assert_eq!(look([6, 6], &other_way, 1_900), Some(10), "it delivered nothing");
    assert_eq!(look([6, 7], &other_way, 2_000), Some(10), "and is new no more");
}

#[test]
fn a_peer_that_is_no_nearer_than_this_node_is_not_preferred_to_the_present_feed() {
    let mut plan = FeedPlan::default();
    // 3 is next to the origin's server but refused it; 4 and 5 may be fed by this node.
    let distances = distances(&[(1, 3), (1, 4), (1, 5), (3, 2)]);
    let mut look = |five, now_ms| {
        fed_by(&look_far(&mut plan, 5, &[(10, 3, 0), (11, 4, 5), (12, 5, five)], &[], &distances, now_ms))
    };
    assert_eq!(look(7, 0), Some(12), "whoever has most");
    (100..900).step_by(100).for_each(|now_ms| assert_eq!(look(5, now_ms), Some(12)));
    assert_eq!(look(5, 9_000), Some(12), "and stays");
}

#[test]
fn an_earlier_own_epoch_is_fed_by_the_peer_that_has_the_most() {
    let mut plan = FeedPlan::default();
    let own = Origin::new(ME, 3);
    let sets: Vec<AppliedSet> = [4, 9, 9].iter().map(|seq| [Dot::new(own, *seq)].into_iter().collect()).collect();
    let peers: Vec<_> =
        sets.iter().zip(2_u32..).map(|(applied, id)| Peer::with(LinkId(id.into()), id, applied)).collect();
    let (applied, unfed) = (AppliedSet::new(), BTreeSet::new());
    let distances = distances(&[(1, 2), (1, 3), (1, 4)]);
    for now_ms in [0, 900] {
        let input = FeedPlanInput {
            leader: None,
            me: ME,
            distances: &distances,
            applied: &applied,
            unfed: &unfed,
            peers: &peers,
            awaited: &[],
            awaited_elsewhere: &[],
            in_snapshot: &[],
            now_ms,
        };
        let actions = plan.update(&input, &FeedTimings::default());
        assert_eq!(actions.origins.into_iter().collect::<Vec<_>>(), [(LinkId(3), [own].into())]);
    }
}

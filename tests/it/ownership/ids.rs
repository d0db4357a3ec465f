//! No id is issued twice.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use polyarch_client::{Id, IdScheme, Refusal, WriteConcern};

use crate::coordination::ring::{ALL, WITHIN, ring};
use crate::support::clock::Clock;
use crate::support::{Cluster, eventually};

const SCHEMES: [IdScheme; 4] = [IdScheme::Sequence, IdScheme::Snowflake, IdScheme::Uuid4, IdScheme::Uuid7];
/// Ids that one node issues of each scheme in one draw.
const DRAW: usize = 15_000;

/// The ids so far, for each scheme.
#[derive(Default)]
struct Issued([HashSet<Id>; 4]);

impl Issued {
    async fn draw(&mut self, cluster: &Cluster, server_ids: &[u32]) {
        for &server_id in server_ids {
            let client = cluster.client_of(server_id).with_timeout(WITHIN);
            for (scheme, issued) in SCHEMES.into_iter().zip(&mut self.0) {
                for id in client.next_ids("k", scheme, DRAW).await.unwrap() {
                    assert!(issued.insert(id), "node {server_id} repeated the {scheme:?} id {id}");
                }
            }
        }
    }
}

/// Starts one side of a partition while the other is down, and lets a new member join it.
async fn grow_side(cluster: &mut Cluster, issued: &mut Issued, [one, other]: [u32; 2], new: u32, absent: &[u32]) {
    let (address, peer) = (cluster.address(new).parse().unwrap(), cluster.address(one).parse().unwrap());
    [one, other].into_iter().for_each(|id| cluster.node(id).serve());
    cluster.node(new).place(address, address, &[peer]);
    cluster.node(new).found();
    cluster.node(new).serve();
    eventually("the new member to join", WITHIN, || cluster.status(new).filter(|s| s["status"] == "active"));
    for id in [one, other, new] {
        cluster.client_of(id).with_timeout(WITHIN).confirm(absent).await.unwrap();
    }
    issued.draw(cluster, &[one, other, new]).await;
    [one, other, new].into_iter().for_each(|id| cluster.node(id).kill());
}

async fn draw_under_faults(faketime: Option<&str>) {
    let mut cluster = Cluster::prepare(6);
    let clock = faketime.map(|library| Clock::of(&mut cluster, 1, library));
    for id in ALL {
        cluster.node(id).found();
        cluster.node(id).serve();
        eventually("the node to join", WITHIN, || cluster.status(id).filter(|s| s["status"] == "active"));
    }
    cluster.at(1, "topology set ring").ok();
    cluster.at(1, "keyspace create k --kind mv").ok();
    cluster.converge();
    let mut issued = Issued::default();
    issued.draw(&cluster, &ALL).await;
    for (step, id) in (1..).zip([1, 3, 1]) {
        if let Some(clock) = &clock {
            clock.set_ahead(-5 * step);
            // libfaketime reads its file once a second.
            let until = Instant::now() + Duration::from_secs(2);
            while Instant::now() < until {
                issued.draw(&cluster, &[1]).await;
            }
        }
        cluster.node(id).kill();
        cluster.node(id).serve();
        issued.draw(&cluster, &[id, 2]).await;
    }
    ALL.into_iter().for_each(|id| cluster.node(id).kill());
    grow_side(&mut cluster, &mut issued, [1, 2], 5, &[3, 4]).await;
    grow_side(&mut cluster, &mut issued, [3, 4], 6, &[1, 2]).await;
    let all = cluster.server_ids();
    all.iter().for_each(|id| cluster.node(*id).serve());
    cluster.wait_until_equal(&all, WITHIN);
    issued.draw(&cluster, &all).await;
    assert!(issued.0.iter().all(|ids| ids.len() >= 300_000));
}

#[test]
fn a_node_that_is_cut_off_before_its_first_request_still_issues_sequence_ids() {
    let cluster = ring("");
    eventually("the node to be confirmed", WITHIN, || cluster.has_logged(1, "is confirmed").then_some(()));
    cluster.isolate(1);
    assert_eq!(cluster.at(1, "id next k").ok().text(), "1\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_insert_never_replaces_a_record() {
    let cluster = Cluster::start(1);
    cluster.at(1, "keyspace create k --kind lww --id-span 1000").ok();
    ["put k 1 old", "put k 2 old"].into_iter().for_each(|line| _ = cluster.at(1, line).ok());
    cluster.at(1, "insert k new").exits(3).says("polyarch id skip k");
    let error = cluster.client_of(1).insert("k", IdScheme::Sequence, "new").await.unwrap_err();
    assert!(matches!(error.refusal(), Some(Refusal::Changed { .. })), "{error}");
    assert_eq!(cluster.at(1, "insert k new").ok().text(), "3\n");
    ["get k 1", "get k 2"].into_iter().for_each(|line| assert_eq!(cluster.at(1, line).ok().text(), "old"));
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn no_id_repeats_with_kills_and_members_that_join_on_two_sides() {
        draw_under_faults(None).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs libfaketime, named by POLYARCH_FAKETIME"]
    async fn no_id_repeats_when_the_clock_also_steps_back() {
        let library = std::env::var("POLYARCH_FAKETIME").expect("POLYARCH_FAKETIME names libfaketime.so.1");
        draw_under_faults(Some(&library)).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn with_write_concern_2_no_sequence_id_repeats_when_an_image_is_restored_twice() {
        let mut cluster = ring("");
        let image = cluster.node(1).stop_and_take_image();
        let mut issued = HashSet::new();
        for _ in 0..3 {
            cluster.node(1).serve();
            let client = cluster.client_of(1).with_timeout(WITHIN).with_write_concern(WriteConcern::Members(2));
            let ids = client.next_ids("k", IdScheme::Sequence, 120_000).await.unwrap();
            cluster.node(1).kill();
            cluster.node(1).restore_image(&image);
            issued.extend(ids);
        }
        assert_eq!(issued.len(), 360_000);
    }
}

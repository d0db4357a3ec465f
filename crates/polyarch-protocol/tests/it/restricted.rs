//! Restricted sites: what a hub takes from one, its conversion, and the return of its placement.

use polyarch_model::api::Refusal;
use polyarch_model::api::admin::Command;
use polyarch_model::api::event::Event;
use polyarch_model::cluster::catalog::{MemberChange, MemberStatus};
use polyarch_model::cluster::enrolment::Restriction;
use polyarch_protocol::LinkId;
use polyarch_protocol::peer::PeerMessage;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::messages::{cases, peer_message, write_set};
use crate::support::{CLUSTER, Cluster, Node, config};

const SHOP: u32 = 3;

fn restriction(is_pending: bool) -> Command {
    let mut restriction = Restriction::new(SHOP, vec!["shop".into()]);
    restriction.is_pending = is_pending;
    Command::Restrict(Box::new(restriction))
}

/// Two hubs, and a shop that was converted.
fn chain() -> Cluster {
    let mut cluster = Cluster::connected(3);
    cluster.command(0, restriction(false)).unwrap();
    cluster.live_ms(3_000);
    cluster
}

proptest! {
    #![proptest_config(cases(200))]

    #[test]
    fn no_message_or_write_set_of_a_site_changes_a_hub_or_reaches_a_member(
        messages in vec(peer_message(), 1..20),
        write_sets in vec(write_set(), 1..3),
    ) {
        let mut hub = Node::founded(1);
        hub.meet(2, 2);
        hub.replica.note_restricted(SHOP, vec!["shop".into()]);
        hub.meet(3, SHOP);
        hub.forget();
        let before = (hub.applied(), hub.replica.link_state().clone());
        for message in messages.into_iter().filter(|message| !matches!(message, PeerMessage::Hello(_))) {
            hub.receive(3, message);
        }
        prop_assert_eq!(hub.alarms(), [""; 0]);
        hub.feed(3, &write_sets);
        prop_assert_eq!((hub.applied(), hub.replica.link_state().clone()), before);
        prop_assert_eq!(hub.alarms(), ["site-rogue"]);
        prop_assert_eq!(hub.count(|event| !matches!(event, Event::SiteRogue { .. })), 0);
        prop_assert!(hub.unposted().iter().all(|(link, _)| *link == LinkId(3)));
        prop_assert!(hub.closed.iter().map(|(link, _)| *link).eq([LinkId(3)]));
        prop_assert!(hub.put("k", "x").is_ok());
    }
}

#[test]
fn a_converted_site_sends_its_earlier_writes_and_then_only_follows() {
    let mut cluster = Cluster::connected(3);
    cluster.stalled.insert(2);
    cluster.nodes[2].put("sale", "sold").unwrap();
    cluster.command(0, restriction(true)).unwrap();
    cluster.live_ms(1_000);
    assert_eq!(cluster.nodes[2].put("late", "x"), Err(Refusal::Restricted));
    cluster.stalled.clear();
    cluster.live_ms(1_000);
    assert_eq!(cluster.nodes[0].shown("sale"), ["sold"]);
    cluster.command(0, restriction(false)).unwrap();
    cluster.nodes[1].put("price", "9").unwrap();
    cluster.live_ms(3_000);
    assert!(cluster.nodes[2].replica.is_restricted());
    assert_eq!(cluster.nodes[2].shown("price"), ["9"]);
    assert_eq!(cluster.nodes[2].command(Command::Drop { keyspace: "m".into() }), Err(Refusal::Restricted));
    cluster.assert_equal();
}

#[test]
fn no_barrier_waits_for_an_absent_site() {
    let mut cluster = chain();
    cluster.stop(2);
    cluster.live_ms(3_000);
    cluster.command(0, Command::Rename { keyspace: "m".into(), name: "renamed".into() }).unwrap();
    assert_eq!(cluster.nodes[0].status().peers.len(), 1);
}

#[test]
fn a_removed_site_loses_its_links_until_it_rejoins() {
    let mut cluster = chain();
    for change in [MemberChange::Drain, MemberChange::Remove { force: false }] {
        cluster.nodes[0].change_member(SHOP, change).unwrap();
    }
    cluster.live_ms(3_000);
    assert!(cluster.nodes[2].replica.is_removed());
    cluster.nodes[0].change_member(SHOP, MemberChange::Rejoin).unwrap();
    cluster.live_ms(3_000);
    assert_eq!(cluster.nodes[2].status().status, Some(MemberStatus::Active));
}

#[test]
fn a_hub_and_an_owner_cannot_be_restricted() {
    let mut cluster = Cluster::connected(3);
    cluster.nodes[0].set_topology("star:1,3").unwrap();
    assert!(cluster.command(0, restriction(false)).unwrap_err().to_string().contains("it is a hub"));
    cluster.nodes[0].set_topology("star:1").unwrap();
    cluster.command(0, Command::Pin { keyspace: "m".into(), to: Some(SHOP) }).unwrap();
    assert!(cluster.command(0, restriction(false)).unwrap_err().to_string().contains("it owns key ranges"));
}

#[test]
fn the_hubs_reclaim_a_placement_from_which_a_site_has_removed_them() {
    let of_placement = |server_id| {
        let cluster_id = CLUSTER.of_placement("shop");
        Node::with(polyarch_protocol::ReplicaConfig { cluster_id, ..config(server_id, server_id.into()) })
    };
    let mut cluster = Cluster::over([1, 2, 3].map(of_placement).into());
    cluster.nodes[0].found();
    cluster.link(0, 1);
    cluster.link(0, 2);
    cluster.live_ms(3_000);
    for hub in [1, 2] {
        cluster.nodes[2].change_member(hub, MemberChange::Remove { force: true }).unwrap();
        cluster.live_ms(1_000);
    }
    assert!(cluster.nodes[0].replica.is_removed() && cluster.nodes[1].replica.is_removed());
    cluster.stop(2);
    for at in [0, 1] {
        cluster.nodes[at].command(Command::Reclaim { hubs: vec![1, 2], others: vec![SHOP] }).unwrap();
    }
    cluster.live_ms(3_000);
    cluster.nodes[0].put("k", "back").unwrap();
    cluster.live_ms(1_000);
    assert_eq!(cluster.nodes[1].shown("k"), ["back"]);
}

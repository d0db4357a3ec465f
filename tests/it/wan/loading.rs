//! Nodes whose first catch-up is interrupted.

use polyarch_client::{Client, Profile};
use tokio::runtime::Runtime;

use crate::availability::probes::{
    add_user, assert_serves_data, assert_serves_no_data, await_readiness, enable_probes, open_gateways,
};
use crate::support::writers::Rng;
use crate::support::{EQUAL_MAX, eventually};
use crate::wan::links::BRANCH;
use crate::wan::sites::{ARRIVES_WITHIN, Sites, noise};

const LOADING: &str = "has not yet received its cluster's data";

/// Writes values that take ten seconds to cross the link, and then the key `a`.
fn fill(sites: &Sites) {
    let mut rng = Rng(1);
    for key in 0..10 {
        sites.at(1, &["put", "k", &key.to_string(), "-"], noise(&mut rng, 250_000).as_bytes());
    }
    sites.at(1, &["put", "k", "a", "last"], b"");
}

/// Starts the far node, and takes the link down when the node has a part of the data.
fn interrupt_loading(sites: &mut Sites) {
    sites.start_far();
    eventually("the first value to arrive", ARRIVES_WITHIN, || {
        let status = sites.cluster.status(sites.far)?;
        (status["counters"]["log_bytes"].as_u64()? > 250_000).then_some(())
    });
    sites.relay.set_down(true);
}

#[test]
fn a_new_node_with_a_part_of_the_data_serves_none_even_after_a_restart() {
    let mut sites = Sites::start(BRANCH, 2, &open_gateways());
    enable_probes(&mut sites.cluster, 2);
    let token = add_user(&sites.cluster);
    fill(&sites);
    interrupt_loading(&mut sites);
    assert_serves_no_data(&sites.cluster, 2, &token, LOADING, "LOADING");

    sites.cluster.node(2).kill();
    sites.cluster.node(2).serve();
    await_readiness(&sites.cluster, 503);
    sites.cluster.redis(2).rejects("GET a", "LOADING");
    let mut profile = Profile::load(sites.cluster.profile()).unwrap();
    profile.nodes.reverse();
    let record = Runtime::new().unwrap().block_on(async { Client::connect(profile).unwrap().get("k", "a").await });
    assert!(record.unwrap().is_some(), "the client moves on to node 1");

    sites.relay.set_down(false);
    sites.converge();
    assert_serves_data(&sites.cluster, 2, &token, "last");
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn members_that_replace_their_disks_do_not_count_each_other_as_a_source() {
        let mut sites = Sites::start(BRANCH, 3, &open_gateways());
        enable_probes(&mut sites.cluster, 3);
        sites.start_far();
        for server_id in [2, 3] {
            let is_active = || sites.cluster.status(server_id).filter(|status| status["status"] == "active");
            eventually("the member to be active", EQUAL_MAX, is_active);
        }
        let token = add_user(&sites.cluster);
        for server_id in [2, 3] {
            sites.cluster.node(server_id).stop();
            std::fs::remove_dir_all(sites.cluster.node(server_id).data_dir()).unwrap();
        }
        sites.cluster.node(2).found();
        fill(&sites);
        interrupt_loading(&mut sites);

        sites.cluster.node(1).kill();
        sites.cluster.node(3).kill();
        sites.relay.set_down(false);
        sites.cluster.node(2).serve();
        sites.cluster.node(3).serve();
        for status in sites.cluster.wait_until_equal(&[2, 3], ARRIVES_WITHIN) {
            assert_eq!(status["status"], "active", "the member's earlier record has arrived");
        }
        assert_serves_no_data(&sites.cluster, 3, &token, LOADING, "LOADING");
        sites.cluster.redis(2).rejects("GET a", "LOADING");

        sites.cluster.node(1).serve();
        sites.converge();
        assert_serves_data(&sites.cluster, 3, &token, "last");
    }
}

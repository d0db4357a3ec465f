//! A link that fails so often that its timeout has doubled.

use crate::support::eventually;
use crate::wan::links::BRANCH;
use crate::wan::relay::Site;
use crate::wan::sites::{ARRIVES_WITHIN, Sites};

/// Waits until the far node reports this value for a flag of node 1, and returns whether they are linked then.
fn wait_for(sites: &Sites, flag: &str, value: bool) -> bool {
    eventually("the state of the link to change", ARRIVES_WITHIN, || {
        let status = sites.cluster.status(sites.far)?;
        let peer = &status["peers"][0];
        (peer[flag] == value).then_some(peer["linked"] == true)
    })
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_flapping_link_stops_counting_as_a_path_before_it_is_closed() {
        let mut sites = Sites::start(BRANCH, 2, "");
        sites.start_far();
        sites.converge();
        // These raise the timeout from 2 to 16 s.
        for _ in 0..3 {
            sites.relay.set_down_towards(Site::Far);
            wait_for(&sites, "linked", false);
            sites.relay.set_down(false);
            wait_for(&sites, "linked", true);
        }

        sites.relay.set_down_towards(Site::Far);
        sites.at(1, &["put", "k", "key", "value"], b"");
        let is_linked = wait_for(&sites, "reachable", false);
        assert!(is_linked, "the dead link counted as a path until its timeout");

        sites.relay.set_down(false);
        wait_for(&sites, "reachable", true);
        sites.converge();
    }
}

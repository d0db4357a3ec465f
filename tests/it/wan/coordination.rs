//! Write concern, watch and forwarded writes across a long link.

use crate::support::watcher::Watcher;
use crate::support::{EQUAL_MAX, eventually};
use crate::wan::links::INTERCONTINENTAL;
use crate::wan::sites::Sites;

/// Equal applied-sets alone do not show that the far node has written its member record.
pub(crate) fn two_members() -> Sites {
    let mut sites = Sites::start(INTERCONTINENTAL, 2, "");
    sites.start_far();
    eventually("the far node to join", EQUAL_MAX, || sites.cluster.status(2).filter(|s| s["status"] == "active"));
    sites.converge();
    sites
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_write_concern_waits_for_the_far_site_and_reports_an_outage() {
        let sites = two_members();
        for key in ["a", "b", "c"] {
            sites.at(1, &["put", "k", key, "v", "--write-concern", "all"], b"");
            assert_eq!(sites.at(2, &["get", "k", key], b"").text(), "v");
        }
        sites.relay.set_down(true);
        let put =
            ["put", "k", "d", "v", "--write-concern", "2", "--timeout", "2s", "--node", &sites.cluster.address(1)];
        sites.cluster.polyarch(put).exits(5).says("not confirmed by member 2");
        sites.relay.set_down(false);
        sites.converge();
        assert_eq!(sites.at(2, &["get", "k", "d"], b"").text(), "v");
    }

    #[test]
    #[ignore = "long"]
    fn a_far_watcher_gets_each_change_once_across_an_outage() {
        let sites = Sites::start(INTERCONTINENTAL, 2, "");
        let watcher = Watcher::start(&sites.cluster, &["k", "--node", &sites.near_address]);
        for is_down in [false, true, false] {
            sites.relay.set_down(is_down);
            let put = |at: u32| sites.at(1, &["put", "k", &at.to_string(), "v", "--json"], b"").json();
            let written: Vec<_> = (0..20).map(put).collect();
            sites.relay.set_down(false);
            written.iter().for_each(|write| assert_eq!(watcher.line()["gtid"], write["gtid"]));
        }
    }

    #[test]
    #[ignore = "long"]
    fn a_far_site_writes_through_the_owner_and_is_refused_during_an_outage() {
        let sites = two_members();
        sites.at(1, &["keyspace", "pin", "k", "1"], b"");
        let far = |line: &str| sites.cluster.polyarch(line.split(' ').chain(["--node", &sites.cluster.address(2)]));
        let written = far("put k a one --if-absent --json").ok().json();
        assert!(written["gtid"].as_str().unwrap().starts_with("1-"), "{written}");
        far("put k a two --if-absent").exits(3);

        let key = far("id next k --scheme uuid7").ok().text();
        let put = format!("put k a two --if-value one --json --idempotency-key {}", key.trim());
        sites.relay.set_down(true);
        assert_ne!(far(&format!("{put} --timeout 2s")).code, Some(0));
        assert_eq!(sites.at(1, &["get", "k", "a"], b"").text(), "one");
        sites.relay.set_down(false);
        // The first attempt may still arrive. The condition would fail if the write ran twice.
        assert_eq!(far(&format!("{put} --timeout 60s")).ok().json()["gtid"], far(&put).ok().json()["gtid"]);
        sites.converge();
        assert_eq!(sites.at(2, &["get", "k", "a"], b"").text(), "two");
    }
}

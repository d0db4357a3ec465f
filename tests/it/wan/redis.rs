//! Redis clients at two sites with a long link between them.

use crate::certified::group::SLOW_ELECTIONS;
use crate::support::eventually;
use crate::support::redis::open_gateway;
use crate::support::writers::Rng;
use crate::wan::links::{BRANCH, INTERCONTINENTAL, Link};
use crate::wan::sites::{ARRIVES_WITHIN, Sites, noise};

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn counters_add_up_and_a_lock_holds_across_the_intercontinental_link() {
        let mut sites = Sites::start(INTERCONTINENTAL, 2, &open_gateway());
        sites.start_far();
        eventually("the far node to join", ARRIVES_WITHIN, || {
            sites.cluster.status(2).filter(|s| s["status"] == "active")
        });
        sites.converge();
        let [mut near, mut far] = [1, 2].map(|id| sites.cluster.redis(id));
        for _ in 0..10 {
            near.run(&"INCR hits; ".repeat(50));
            far.run(&"INCRBY hits 2; ".repeat(50));
        }
        near.expect("WAIT 1 0", "1");
        far.expect("WAIT 1 0; GET hits", "1; 1500");
        near.expect("GET hits", "1500");

        sites.at(1, &["keyspace", "pin", "redis-0", "1"], b"");
        sites.converge();
        eventually("the owner to be confirmed", ARRIVES_WITHIN, || (near.run("SETNX hits 0") == "0").then_some(()));
        far.expect("SET lock far NX; WAIT 1 0; GET lock", "OK; 1; far");
        near.expect("SET lock near NX", "nil");
    }

    #[test]
    #[ignore = "long"]
    fn messages_keep_their_order_on_a_slow_link_and_a_flood_is_dropped_without_losing_the_link() {
        let mut sites = Sites::start(BRANCH, 2, &open_gateway());
        sites.start_far();
        eventually("the far node to join", ARRIVES_WITHIN, || {
            sites.cluster.status(2).filter(|s| s["status"] == "active")
        });
        sites.converge();
        let [mut near, mut far] = [1, 2].map(|id| sites.cluster.redis(id));
        far.expect("PSUBSCRIBE *", "[psubscribe * 1]");
        let payload = "m".repeat(100_000);
        (0..300).for_each(|n| near.expect(&format!("PUBLISH {n} {payload}"), "0"));
        near.expect("SET k v; WAIT 1 0", "OK; 1");
        let mut next = || far.receive().split(' ').nth(2).unwrap().parse::<u32>().unwrap();
        (0..100).for_each(|n| assert_eq!(next(), n));
        near.expect("PUBLISH 300 last", "0");
        let rest: Vec<u32> = (0..300).map(|_| next()).take_while(|n| *n < 300).collect();
        assert!(rest.is_sorted_by(|a, b| a < b) && (60..200).contains(&rest.len()), "{rest:?}");
        sites.assert_no_alarm_was_raised();
    }

    /// Each transfer takes longer than the timeouts of a small request.
    #[test]
    #[ignore = "long"]
    fn large_transactions_cross_a_slow_link_in_both_kinds_of_databases() {
        let mut sites = Sites::start(Link { kbit_per_second: 10_000, ..BRANCH }, 2, &(open_gateway() + SLOW_ELECTIONS));
        sites.start_far();
        eventually("the far node to join", ARRIVES_WITHIN, || {
            sites.cluster.status(2).filter(|s| s["status"] == "active")
        });
        sites.converge();
        sites.cluster.decided(1, "certify voters 1,2 --timeout 60s").ok();
        sites.cluster.decided(1, "keyspace certify redis-1").ok();
        let value = noise(&mut Rng(1), 10 << 20);
        let mut far = sites.cluster.redis(2);
        far.0.set_read_timeout(Some(ARRIVES_WITHIN)).unwrap();
        for database in [0, 1] {
            far.expect(&format!("SELECT {database}; MSET a {value} b {value}"), "OK; OK");
            sites.converge();
        }
        assert!(far.run("MGET a b") == format!("[{0} {0}]", value.as_bytes().escape_ascii()));
    }
}

//! Redis clients at two sites with a long link between them.

use crate::support::eventually;
use crate::support::redis::open_gateway;
use crate::wan::links::INTERCONTINENTAL;
use crate::wan::sites::{ARRIVES_WITHIN, Sites};

#[test]
#[ignore = "long; .ci/long runs it"]
fn counters_add_up_and_a_lock_holds_across_the_intercontinental_link() {
    let mut sites = Sites::start(INTERCONTINENTAL, 2, &open_gateway());
    sites.start_far();
    eventually("the far node to join", ARRIVES_WITHIN, || sites.cluster.status(2).filter(|s| s["status"] == "active"));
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

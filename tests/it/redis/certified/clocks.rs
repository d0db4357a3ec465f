//! Locks while the clock of a voter is wrong.

use super::cluster;
use super::connection::{Connection, Outcome};
use crate::certified::group::{FAST_ELECTIONS, VOTERS, other_voters};
use crate::redis::WITHIN;
use crate::support::clock::Clock;
use crate::support::eventually;

mod long {
    use super::*;

    #[test]
    #[ignore = "needs libfaketime, named by POLYARCH_FAKETIME"]
    fn a_voter_that_restarts_with_a_wrong_clock_frees_no_lock() {
        let library = std::env::var("POLYARCH_FAKETIME").expect("POLYARCH_FAKETIME names libfaketime.so.1");
        let mut cluster = cluster(3, FAST_ELECTIONS);
        let leader = cluster.wait_for_voters(&VOTERS);
        let [wrong, correct] = other_voters(leader);
        // Only the voter with the longer log can be elected.
        cluster.node(correct).kill();
        cluster.redis(leader).expect("SET lock first NX EX 600", "OK");
        cluster.node(leader).kill();
        cluster.node(wrong).kill();
        let clock = Clock::of(&mut cluster, wrong, &library);
        clock.set_ahead(1_800);
        cluster.node(wrong).serve();
        cluster.node(correct).serve();

        let mut connection = Connection::new(&cluster, correct, 0);
        let mut reply_to = |command: &str| {
            eventually("a reply", WITHIN, || match connection.request(command) {
                Outcome::Reply(reply) => Some(reply),
                _ => None,
            })
        };
        assert_eq!(reply_to("GET lock"), "first");
        let second = Connection::new(&cluster, wrong, 0).request("SET lock second NX EX 600");
        assert_eq!(second, Outcome::Rejected("CLUSTERDOWN".to_owned()));
        clock.set_ahead(0);
        assert_eq!(reply_to("SET lock second NX EX 600"), "nil");
        assert_eq!(reply_to("GET lock"), "first");
    }
}

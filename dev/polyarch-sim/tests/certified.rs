//! The scenarios for certified keyspaces.

use polyarch_sim::Sink;
use polyarch_sim::certified::run;

#[test]
fn a_seed_gives_the_same_trace_twice() {
    assert_eq!(run(0, None, Sink::Nowhere).trace_hash, run(0, None, Sink::Nowhere).trace_hash);
}

//! Every kind of transfer over every kind of link, with default network settings.

use std::time::Instant;

use serde_json::json;

use crate::support::eventually;
use crate::support::measured::print_result;
use crate::support::writers::Rng;
use crate::wan::links::{BRANCH, INTERCONTINENTAL, Link, MOBILE, REORDERING_MOBILE, SATELLITE, SLOW_BRANCH};
use crate::wan::sites::{ARRIVES_WITHIN, SMALL_SEGMENTS, Sites, Transfer, noise, records};

/// How much is transferred.
#[derive(Debug, Clone, Copy)]
struct Sizes {
    /// Records of 1,000 bytes in the snapshot, and again in the backlog.
    records: usize,
    value_bytes: usize,
    /// The batch has four values of this size.
    batch_value_bytes: usize,
    /// Records that a client imports and exports.
    client_records: usize,
}

const SHORT: Sizes = Sizes { records: 400, value_bytes: 500_000, batch_value_bytes: 100_000, client_records: 200 };
/// The largest value, and a batch within 1 KiB of the largest.
const FULL: Sizes =
    Sizes { records: 4_000, value_bytes: 1 << 20, batch_value_bytes: (1 << 20) - 256, client_records: 1_500 };

fn everything_arrives(link: Link, sizes: Sizes) {
    let (mut sites, mut rng) = (Sites::start(link, 2, SMALL_SEGMENTS), Rng(1));
    let report = |what: &str, transfer: Transfer| {
        let Transfer { took, overhead, bytes_per_second } = transfer;
        let percent = bytes_per_second * 0.8 / link.kbit_per_second as f64;
        let values = json!({"seconds": took.as_secs_f64(), "percent": percent, "overhead": overhead});
        print_result("transfers", &[link.name, what], &values);
        // Reordering makes QUIC repeat packets that were not lost.
        assert!(overhead < 3.0 || link.reorders, "{}: the {what} was sent repeatedly: {transfer:?}", link.name);
    };

    sites.at(1, &["import", "k", "-", "--replace"], &records(&mut rng, "old", sizes.records));
    sites.remove_start_of_log();
    report("snapshot", sites.transfer(sizes.records * 1_000, Sites::start_far));
    assert_eq!(sites.events(2, "merged a snapshot"), 1);

    // Node 1 keeps its log only for members that it knows of.
    eventually("node 2 to be an active member", ARRIVES_WITHIN, || {
        sites.cluster.status(1).filter(|status| status["peers"][0]["status"] == "active")
    });
    sites.converge();
    sites.cluster.node(2).stop();
    sites.at(1, &["import", "k", "-", "--replace"], &records(&mut rng, "new", sizes.records));
    report("backlog", sites.transfer(sizes.records * 1_000, |sites| sites.cluster.node(2).serve()));
    let links_lost = sites.events(2, "is down");

    let value = noise(&mut rng, sizes.value_bytes);
    report("value", sites.transfer(value.len(), |sites| drop(sites.at(1, &["put", "k", "v", "-"], value.as_bytes()))));
    assert!(sites.at(2, &["get", "k", "v"], b"").text().trim_end() == value, "the value differs");

    let put =
        |key| json!({"op": "put", "keyspace": "k", "key": key, "value": noise(&mut rng, sizes.batch_value_bytes)});
    let batch = ["a", "b", "c", "d"].map(put).map(|line| format!("{line}\n")).concat();
    report("batch", sites.transfer(batch.len(), |sites| drop(sites.at(1, &["batch", "-"], batch.as_bytes()))));
    assert_eq!(sites.events(2, "merged a snapshot"), 1, "the feed delivered all but the first transfer");

    let since = Instant::now();
    a_client_works_across_the_link(&sites, &value, &records(&mut rng, "client", sizes.client_records));
    println!("{}: client: {:.1?}", link.name, since.elapsed());

    sites.converge();
    sites.assert_no_alarm_was_raised();
    // Many losses in a row can still end a link; a timeout that is too short ends it in every outage.
    assert!(sites.events(2, "is down") <= links_lost + 1, "{}: the link was lost repeatedly", link.name);
}

fn a_client_works_across_the_link(sites: &Sites, value: &str, records: &[u8]) {
    sites.remote(&["keyspace", "create", "c", "--kind", "mv"], b"");
    sites.remote(&["put", "k", "w", "-"], value.as_bytes());
    assert!(sites.remote(&["get", "k", "w"], b"").text().trim_end() == value, "the value differs");
    sites.remote(&["import", "c", "-", "--replace"], records);
    let exported = sites.remote(&["export", "c"], b"");
    assert_eq!(exported.json_lines().len(), records.iter().filter(|byte| **byte == b'\n').count());
    assert!(exported.stdout == sites.at(1, &["export", "c"], b"").stdout, "the export differs from a local one");
    assert_eq!(sites.remote(&["scan", "c", "--prefix", "client0000", "--json"], b"").json_lines().len(), 100);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_satellite_site_receives_everything() {
        everything_arrives(SATELLITE, SHORT);
    }

    #[test]
    #[ignore = "takes about six minutes, and prints the transfer times for the links of benches/scale.md"]
    fn measure_the_largest_transfers_on_every_link() {
        // Enough to leave the start-up of the congestion controller behind.
        let fast = Sizes { records: 40_000, ..FULL };
        let runs = [
            (SLOW_BRANCH, FULL),
            (BRANCH, FULL),
            (INTERCONTINENTAL, fast),
            (MOBILE, FULL),
            (REORDERING_MOBILE, FULL),
            (SATELLITE, FULL),
        ];
        let only = std::env::var("POLYARCH_WAN_LINK").unwrap_or_default();
        std::thread::scope(|scope| {
            for (link, sizes) in runs.into_iter().filter(|(link, _)| link.name.contains(&only)) {
                scope.spawn(move || everything_arrives(link, sizes));
            }
        });
    }

    #[test]
    #[ignore = "long"]
    fn a_branch_office_receives_everything() {
        everything_arrives(BRANCH, SHORT);
    }
}

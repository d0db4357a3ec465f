//! Transfers that meet a long outage, a NAT rebinding or an explicit timeout.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::json;

use crate::support::eventually;
use crate::support::writers::Rng;
use crate::wan::links::{BRANCH, Link, SLOW_BRANCH};
use crate::wan::relay::Site;
use crate::wan::sites::{ARRIVES_WITHIN, SMALL_SEGMENTS, Sites, noise, records};

#[test]
fn snapshots_and_backups_are_compressed() {
    let mut sites = Sites::start(BRANCH, 2, &format!("{SMALL_SEGMENTS}[gossip]\ncompression = \"always\""));
    let line = |at| format!("{}\n", json!({"key": format!("{at}"), "value": "two apples, ".repeat(100)}));
    let input: String = (0..1_000).map(line).collect();
    sites.at(1, &["import", "k", "-", "--replace"], input.as_bytes());
    sites.remove_start_of_log();
    let snapshot = sites.transfer(input.len(), Sites::start_far);
    assert_eq!(sites.events(2, "merged a snapshot"), 1);
    let directory = sites.cluster.directory().join("backup").display().to_string();
    let backup = sites.transfer(input.len(), |sites| drop(sites.remote(&["backup", &directory], b"")));
    sites.cluster.polyarch(["verify", &directory]).ok();
    assert!(snapshot.overhead < 0.25 && backup.overhead < 0.25, "{snapshot:?}, {backup:?}");
}

#[test]
fn an_import_survives_nat_rebinding() {
    let sites = Sites::start(BRANCH, 2, "");
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for sent_bytes in [400_000, 800_000] {
                eventually("the import to advance", ARRIVES_WITHIN, || {
                    (sites.relay.bytes_to(Site::Near) > sent_bytes || is_done.load(Ordering::Relaxed)).then_some(())
                });
                sites.relay.rebind();
            }
        });
        let imported = sites.try_remote(&["import", "k", "-", "--replace"], &records(&mut Rng(1), "r", 1_200));
        is_done.store(true, Ordering::Relaxed);
        imported.ok().says("imported 1200 records");
    });
}

#[test]
fn an_import_into_one_node_survives_an_outage() {
    let sites = Sites::start(BRANCH, 2, "");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            eventually("the import to begin", ARRIVES_WITHIN, || {
                (sites.relay.bytes_to(Site::Near) > 100_000).then_some(())
            });
            sites.relay.set_down(true);
            // Longer than a client with several nodes waits.
            std::thread::sleep(Duration::from_secs(5));
            sites.relay.set_down(false);
        });
        let input = records(&mut Rng(1), "r", 600);
        sites.remote(&["import", "k", "-", "--replace"], &input).says("imported 600 records");
    });
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_snapshot_that_is_interrupted_near_its_end_resumes() {
        const BYTES: usize = 2_500_000;
        let mut sites = Sites::start(BRANCH, 2, SMALL_SEGMENTS);
        sites.at(1, &["import", "k", "-", "--replace"], &records(&mut Rng(1), "old", BYTES / 1_000));
        sites.remove_start_of_log();
        sites.start_far();
        eventually("most of the snapshot to be stored", ARRIVES_WITHIN, || {
            let stored = sites.cluster.status(2)?["snapshot"]["bytes"].as_u64()?;
            (stored > BYTES as u64 * 2 / 3).then_some(())
        });
        sites.relay.set_down(true);
        eventually("the transfer to fail", ARRIVES_WITHIN, || {
            (sites.events(2, "the snapshot from member") > 0).then_some(())
        });
        let rest = sites.transfer(BYTES, |sites| sites.relay.set_down(false));
        assert!(rest.overhead < 0.8, "the snapshot started over: {rest:?}");
        sites.assert_no_alarm_was_raised();
    }

    #[test]
    #[ignore = "long"]
    fn a_response_that_exceeds_the_send_window_is_not_taken_for_a_stalled_client() {
        let link = Link { kbit_per_second: 5_000, ..BRANCH };
        let (sites, mut rng) =
            (Sites::start(link, 2, "[limits]\nclient_stall_ms = 2000\nwrite_set_bytes_max = 8000000"), Rng(1));
        for _ in 0..5 {
            sites.at(1, &["put", "k", "v", "-", "--nothing-seen"], noise(&mut rng, 1_000_000).as_bytes());
        }
        let record = sites.remote(&["get", "k", "v", "--json"], b"").json();
        assert_eq!(record["siblings"].as_array().map(Vec::len), Some(5));
    }

    #[test]
    #[ignore = "long"]
    fn an_explicit_timeout_is_a_total_except_for_bulk_commands() {
        let (sites, mut rng) = (Sites::start(SLOW_BRANCH, 2, ""), Rng(1));
        // Each of these needs five seconds on the link.
        sites.remote(&["import", "k", "-", "--replace", "--timeout", "2s"], &records(&mut rng, "r", 300));
        assert_eq!(sites.remote(&["export", "k", "--timeout", "2s"], b"").json_lines().len(), 300);
        sites.at(1, &["put", "k", "v", "-"], noise(&mut rng, 300_000).as_bytes());
        sites.try_remote(&["get", "k", "v", "--timeout", "2s"], b"").exits(4).says("did not respond within 2s");
    }
}

//! The traffic of a link on which nothing is written.

use std::time::Duration;

use serde_json::json;

use crate::support::measured::print_result;
use crate::wan::links::{BRANCH, Link, SATELLITE};
use crate::wan::relay::Site;
use crate::wan::sites::{ARRIVES_WITHIN, Sites};

/// The settings that `docs/deployment/topologies.md#use-slow-or-metered-links` gives for metered links.
const METERED: &str = "[gossip]\ngossip_interval_ms = 20000\nidle_timeout_ms = 60000\n";
const OBSERVED: Duration = Duration::from_secs(180);

fn megabytes_per_day(link: Link, settings: &str) -> f64 {
    let mut sites = Sites::start(link, 2, settings);
    sites.start_far();
    sites.cluster.wait_until_linked(ARRIVES_WITHIN);
    let bytes = || sites.relay.bytes_to(Site::Near) + sites.relay.bytes_to(Site::Far);
    // Lets the traffic of joining end.
    std::thread::sleep(Duration::from_secs(20));
    let (before, links_lost) = (bytes(), sites.events(2, "is down"));
    std::thread::sleep(OBSERVED);
    let megabytes = (bytes() - before) as f64 / OBSERVED.as_secs_f64() * 86_400.0 / 1e6;
    let kind = if settings.is_empty() { "default" } else { "metered" };
    print_result("idle-links", &[link.name, kind], &json!({"mb_per_day": megabytes}));
    assert_eq!(sites.events(2, "is down"), links_lost, "{}: the link was lost", link.name);
    sites.assert_no_alarm_was_raised();
    megabytes
}

mod long {
    use super::*;

    #[test]
    #[ignore = "takes three minutes, and prints the idle traffic of benches/scale.md"]
    fn measure_idle_traffic_with_default_and_metered_settings() {
        let runs = [(BRANCH, ""), (BRANCH, METERED), (SATELLITE, ""), (SATELLITE, METERED)];
        let [branch, metered_branch, satellite, metered_satellite] = std::thread::scope(|scope| {
            let running = runs.map(|(link, settings)| scope.spawn(move || megabytes_per_day(link, settings)));
            running.map(|run| run.join().expect("the run passes"))
        });
        assert!(metered_branch < branch / 4.0 && metered_satellite < satellite / 4.0);
    }
}

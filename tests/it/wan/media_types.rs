//! The main job on real input: three masters, one of them behind a mobile link.

use serde_json::{Map, Value, json};

use crate::support::eventually;
use crate::wan::links::MOBILE;
use crate::wan::sites::{ARRIVES_WITHIN, Sites};

const MIME_DB: &str = include_str!("../../../crates/polyarch-cli/src/demo/mime-db/db.json");

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn three_nodes_import_media_types_conflict_in_a_partition_and_converge() {
        let mut sites = Sites::start(MOBILE, 3, "");
        sites.start_far();
        sites.cluster.wait_until_linked(ARRIVES_WITHIN);
        let types: Map<String, Value> = serde_json::from_str(MIME_DB).expect("it is JSON");
        let line = |(key, value): (&String, &Value)| format!("{}\n", json!({"key": key, "value": value.to_string()}));
        let lines: Vec<String> = types.iter().map(line).collect();
        std::thread::scope(|scope| {
            for (server_id, third) in (1..).zip(lines.chunks(lines.len().div_ceil(3))) {
                let sites = &sites;
                scope.spawn(move || sites.at(server_id, &["import", "k", "-", "--replace"], third.concat().as_bytes()));
            }
        });
        sites.converge();

        // The mobile link goes down, and an operator cuts the other.
        sites.relay.set_down(true);
        sites.cluster.cut(1, 2);
        eventually("the far node to lose its links", ARRIVES_WITHIN, || {
            let status = sites.cluster.status(3)?;
            status["peers"].as_array()?.iter().all(|peer| peer["linked"] == false).then_some(())
        });
        for server_id in 1..=3 {
            sites.at(server_id, &["put", "k", "text/css", &format!("from {server_id}")], b"");
        }
        sites.relay.set_down(false);
        sites.cluster.mend(1, 2);
        sites.converge();

        for server_id in 1..=3 {
            let records = sites.at(server_id, &["export", "k"], b"").json_lines();
            assert_eq!(records.len(), types.len());
            for record in records {
                let siblings = record["siblings"].as_array().expect("it is a list");
                let mut values: Vec<&str> = siblings.iter().filter_map(|sibling| sibling["value"].as_str()).collect();
                values.sort_unstable();
                match record["key"].as_str().expect("it is text") {
                    "text/css" => assert_eq!(values, ["from 1", "from 2", "from 3"]),
                    key => assert_eq!(values, [types[key].to_string()]),
                }
            }
        }
        sites.assert_no_alarm_was_raised();
        sites.cluster.stop();
        sites.cluster.verify_equal_histories();
    }
}

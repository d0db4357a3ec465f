//! The part of `polyarch doctor` that suggests indexes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use polyarch_client::{Client, Error};
use polyarch_model::api::query::index_command;
use serde::Serialize;

use crate::commands::data::declarations::if_available;
use crate::failure::Failure;
use crate::terminal::{Output, counted, printable_line};

/// Fewer scans are likely an operator's own queries.
const REQUESTS_MIN: u64 = 3;

/// The scans of all nodes, by the placement, the keyspace and the paths of the index that they were missing.
#[derive(Default)]
pub(super) struct MissingIndexes(BTreeMap<(Option<String>, String, Vec<String>), Scans>);

#[derive(Default, Serialize)]
struct Scans {
    requests: u64,
    examined: u64,
}

impl Scans {
    fn include(&mut self, other: &Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.examined = self.examined.saturating_add(other.examined);
    }
}

#[derive(Serialize)]
struct SuggestionObject<'a> {
    keyspace: &'a str,
    missing_index: &'a [String],
    #[serde(flatten)]
    scans: &'a Scans,
    to_do: [String; 1],
    #[serde(skip_serializing_if = "Option::is_none")]
    placement: Option<&'a str>,
}

impl MissingIndexes {
    /// Adds the scans of one node, unless the user may not see them.
    pub(super) async fn collect(&mut self, client: &Client) -> Result<(), Error> {
        for suggestion in if_available(client.index_report().await)?.suggestions {
            let placement = client.placement_name().map(ToString::to_string);
            let scans = Scans { requests: suggestion.requests, examined: suggestion.examined };
            self.0.entry((placement, suggestion.keyspace, suggestion.paths)).or_default().include(&scans);
        }
        Ok(())
    }

    pub(super) fn merge(&mut self, other: Self) {
        for (index, scans) in other.0 {
            self.0.entry(index).or_default().include(&scans);
        }
    }

    /// Prints the most expensive first.
    pub(super) fn print(&self, json: bool, output: &mut Output) -> Result<(), Failure> {
        let mut frequent: Vec<_> = self.0.iter().filter(|(_, scans)| scans.requests >= REQUESTS_MIN).collect();
        frequent.sort_by_key(|(_, scans)| Reverse(scans.examined));
        for ((placement, keyspace, paths), scans) in frequent {
            let placement = placement.as_deref();
            let flag = placement.map(|name| format!(" --placement {name}")).unwrap_or_default();
            let command = index_command(keyspace, paths) + &flag;
            if json {
                output.json(&SuggestionObject {
                    keyspace,
                    missing_index: paths,
                    scans,
                    to_do: [command],
                    placement,
                })?;
                continue;
            }
            output.line(format_args!(
                "keyspace {keyspace} is missing an index\n  scans         {} read {} since the nodes started\n  \
                 to do         `{}`\n",
                counted(scans.requests, "request"),
                counted(scans.examined, "document"),
                printable_line(&command)
            ))?;
        }
        Ok(())
    }
}

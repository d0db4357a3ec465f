//! Black-box tests of the pure replica. They are one binary, because each binary would compile the replica again.

#[path = "../support/coordination_samples.rs"]
mod coordination_samples;
#[path = "../support/messages.rs"]
mod messages;
#[path = "../support/samples.rs"]
mod samples;
#[path = "../support/mod.rs"]
mod support;

mod absences;
mod alarms;
mod amnesia;
mod bases;
mod client_protocols;
mod clocks;
mod commits;
mod conflict_rates;
mod controls;
mod coordination;
mod coordinator;
mod declared_batches;
mod differences;
mod disk_full;
mod eviction;
mod feeds;
mod floor;
mod formats;
mod forwarding;
mod hostile_bytes;
mod ids;
mod kinds;
mod ledger;
mod limits;
mod members;
mod merged_schemas;
mod progress;
mod quarantine;
mod ranges;
mod receipts;
mod redis;
mod redis_indexes;
mod redis_scripts;
mod registers;
mod renewals;
mod restricted;
mod reviews;
mod salvage;
mod schema;
mod scripts;
mod sessions;
mod sites;
mod slow_links;
mod snapshot_source;
mod snapshots;
mod stalled_voters;
mod stored_rules;
mod strict;
mod tombstones;
mod topology;
mod twins;
mod unchecked_write_sets;
mod users;
mod watch;
mod wired;
mod write_set_layouts;
mod wrong_clocks;

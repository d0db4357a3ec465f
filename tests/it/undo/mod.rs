//! `polyarch undo`. The crate `polyarch-undo` tests the rules in memory, except for certified databases.

mod certified;
mod clocks;
mod declared;
mod history;
mod keyspaces;
mod load;
mod rules;
mod story;
mod transactions;

use std::thread::sleep;
use std::time::Duration;

use polyarch_client::Dot;
use polyarch_client::redis::{DatabaseId, Invocation, Replies};

use crate::support::redis::open_gateway;
use crate::support::{Cluster, EQUAL_MAX, Finished, command, finish};

/// A cluster in which Redis database 0 is active-active and database 1 is certified.
fn start(nodes: u32) -> Cluster {
    let cluster = Cluster::start_with(nodes, &open_gateway());
    let voters: Vec<String> = cluster.server_ids().iter().map(u32::to_string).collect();
    cluster.decided(1, &format!("certify voters {}", voters.join(","))).ok();
    cluster.decided(1, "keyspace certify redis-1").ok();
    cluster
}

/// Runs a command in the cluster's directory.
fn run(cluster: &Cluster, line: &str) -> Finished {
    let mut command = command();
    command.env("POLYARCH_PROFILE", cluster.profile()).current_dir(cluster.directory()).args(line.split(' '));
    finish(command, b"")
}

/// Runs `mistake`, and returns the options that select its writes and no others.
fn period_of(mistake: impl FnOnce()) -> String {
    let since = instant();
    mistake();
    format!("--since {since} --until {}", instant())
}

/// A time that differs from those of all earlier and later writes.
fn instant() -> String {
    sleep(Duration::from_millis(2));
    let now = jiff::Timestamp::now();
    sleep(Duration::from_millis(2));
    format!("{now:.3}")
}

/// Runs an undo, and returns `OUTCOME KEYSPACE KEY` for each key that is not simply reverted.
#[track_caller]
fn undo(cluster: &Cluster, selection: &str, status: i32) -> Vec<String> {
    let lines = run(cluster, &format!("undo {selection} --yes --json --old-values old")).exits(status).json_lines();
    cluster.wait_until_equal(&cluster.server_ids(), EQUAL_MAX);
    let listed = lines.iter().filter(|line| line["outcome"] != "reverted");
    listed.map(|line| ["outcome", "keyspace", "key"].map(|name| line[name].as_str().unwrap()).join(" ")).collect()
}

fn gtid_of(finished: Finished) -> String {
    finished.ok().json()["gtid"].as_str().unwrap().to_owned()
}

fn gtids(dots: &[Dot]) -> String {
    dots.iter().map(Dot::to_string).collect::<Vec<_>>().join(" ")
}

async fn call(client: &polyarch_client::Client, database: u8, line: &str) -> Replies {
    let command = Invocation::new(line.split(' ').map(str::to_owned)).unwrap();
    client.redis_call(DatabaseId::try_from(database).unwrap(), [command]).await.unwrap()
}

//! Storage on real hosts, through the real binary: faults of the host, damage, disk space after deletes, `storage convert` and
//! `storage purge`.

mod convert;
mod damage;
mod host;
mod memory;
mod purge;
mod rebuilds;
mod repairs;
mod space;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::support::programs::SHELL;
use crate::support::writers::Rng;
use crate::support::{BINARY, Cluster, shell_command};
use polyarch_client::{Client, KeyspaceKind};

const WITHIN: Duration = Duration::from_secs(60);
const BACKENDS: [&str; 2] = ["sled", "fjall"];
const VALUE_BYTES: usize = 16 << 10;
const KEYS_PER_MIB: u64 = 64;

/// One node with small files and the keyspace `k`.
async fn node_with(settings: &str) -> Cluster {
    let small = "[storage]\nlog_hours_min = 0\nsegment_mib = 1\nmemtable_mib = 2\ncheckpoint_log_mib = 2\n";
    let cluster = Cluster::start_with(1, &format!("{small}{settings}"));
    cluster.client_of(1).create_keyspace("k", KeyspaceKind::Mv).await.unwrap();
    cluster
}

/// Writes this many MiB that do not compress, under keys that begin with `fill-`.
async fn fill(client: &Client, keyspace: &str, mib: u64) {
    let mut rng = Rng(7);
    for part in 0..mib {
        let mut batch = client.batch();
        for number in 0..KEYS_PER_MIB {
            let value: Vec<u8> = (0..VALUE_BYTES / 8).flat_map(|_| rng.next().to_le_bytes()).collect();
            batch = batch.put(keyspace, format!("fill-{part}-{number}"), value);
        }
        batch.commit().await.unwrap();
    }
}

/// Runs the binary from a shell script that first runs `setup`.
fn wrapper(setup: &str) -> Vec<String> {
    [SHELL, "-c", &format!("{setup}\nexec \"$0\" \"$@\"")].map(str::to_owned).into()
}

/// A command with node 1's configuration, after `setup`.
fn configured(cluster: &mut Cluster, setup: &str, arguments: &[&str]) -> Command {
    let mut command = shell_command();
    command.args(&wrapper(setup)[1..]).arg(BINARY).args(arguments);
    command.arg("--config").arg(cluster.node(1).config());
    command
}

/// A setup with a `sync` program, which sled runs when it opens, that lasts as long as its caller.
fn slow_sync(cluster: &Cluster) -> String {
    let program = cluster.directory().join("sync");
    let script = "#!/bin/sh\nexec > /dev/null 2>&1\nfor _ in $(seq 600); do kill -0 $PPID || exit; sleep 0.1; done\n";
    fs::write(&program, script).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    format!("PATH='{}':$PATH", cluster.directory().display())
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = entries.collect();
    names.sort();
    names
}

//! Faults of the host are reported as such, and never as damaged data.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::disk_full::namespace::{run_isolated, unmount};
use crate::storage::{BACKENDS, KEYS_PER_MIB, WITHIN, configured, fill, names, node_with, slow_sync, wrapper};
use crate::support::{Cluster, Finished, command, eventually, finish, shell_command};

const MIB: u64 = 8;
/// A setup with a limit of open files under which a node starts.
const SUFFICIENT_LIMIT: &str = "ulimit -n 256";
const OFFLINE_COMMANDS: [&[&str]; 4] =
    [&["start"], &["repair"], &["repair", "--force"], &["storage", "convert", "--to", "fjall"]];

/// A stopped node whose log was pruned, so that its state store has the only copy of the data.
async fn stopped_node(settings: &str) -> Cluster {
    let mut cluster = node_with(settings).await;
    fill(&cluster.client_of(1), "k", MIB).await;
    let first_segment = cluster.node(1).data_dir().join("log/0000000001.log");
    eventually("the log to be pruned", WITHIN, || (!first_segment.exists()).then_some(()));
    cluster.stop();
    cluster
}

fn assert_names_cause(finished: &Finished, cause: &str) {
    let text = &finished.stderr;
    assert!(matches!(finished.code, Some(2 | 3)) && text.contains(cause), "{finished:#?}");
    assert!(text.contains("no sign of damaged data") && !text.contains("polyarch repair"), "{text}");
}

fn assert_all_refuse(cluster: &mut Cluster, setup: &str, cause: &str) {
    for arguments in OFFLINE_COMMANDS {
        assert_names_cause(&finish(configured(cluster, setup, arguments), b""), cause);
    }
}

fn assert_intact(cluster: &mut Cluster) {
    let names = names(&cluster.node(1).data_dir());
    assert!(!names.iter().any(|name| name.contains("damaged") || name == "repair"), "{names:?}");
    cluster.node(1).serve();
    assert_eq!(cluster.polyarch(["scan", "k", "--count"]).ok().text().trim(), (MIB * KEYS_PER_MIB).to_string());
}

/// Leaves the command about this many free descriptors under the limit of [`SUFFICIENT_LIMIT`].
#[expect(unsafe_code, reason = "a POSIX shell cannot open descriptors above 9")]
fn leaving_descriptors(mut command: Command, free: i32) -> Command {
    let occupy = move || {
        for descriptor in 3 + free..256 {
            // SAFETY: The child process replaces only its own descriptors, directly before `exec`.
            if unsafe { libc::dup2(libc::STDIN_FILENO, descriptor) } < 0 {
                return Err(std::io::Error::last_os_error());
            }
        }
        Ok(())
    };
    // SAFETY: The closure calls only `dup2`, which is async-signal-safe.
    unsafe { command.pre_exec(occupy) };
    command
}

fn metrics(address: &str) -> String {
    let (mut stream, mut text) = (TcpStream::connect(address).unwrap(), String::new());
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: node\r\n\r\n").unwrap();
    stream.read_to_string(&mut text).unwrap();
    text
}

fn sample(metrics: &str, name: &str) -> Option<u64> {
    metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

fn serve_with_metrics(cluster: &mut Cluster, setup: &str) -> String {
    let address = cluster.unused_address();
    cluster.node(1).configure(&format!("[metrics]\nlisten = \"{address}\""));
    cluster.node(1).run_under(wrapper(setup));
    cluster.node(1).serve();
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_few_descriptors_are_named_and_a_low_soft_limit_is_raised() {
    let mut cluster = stopped_node("state_backend = 'sled'").await;
    assert_all_refuse(&mut cluster, "ulimit -n 64", "only 64 open files");
    for arguments in OFFLINE_COMMANDS {
        let command = leaving_descriptors(configured(&mut cluster, SUFFICIENT_LIMIT, arguments), 60);
        assert_names_cause(&finish(command, b""), "Too many open files");
    }
    cluster.node(1).run_under(wrapper("ulimit -S -n 64"));
    assert_intact(&mut cluster);
}

/// Each further descriptor moves the failure to a later step of opening the state store.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_reports_no_damage_wherever_the_descriptors_run_out() {
    for (backend, counts) in
        BACKENDS.into_iter().zip([vec![3, 4, 5, 6, 7, 82, 83, 84, 120], (3..12).chain([60]).collect()])
    {
        let mut cluster = stopped_node(&format!("state_backend = '{backend}'")).await;
        let data = cluster.node(1).data_dir();
        let verify = |free| {
            let mut verify = shell_command();
            verify.args(&wrapper(SUFFICIENT_LIMIT)[1..]).args([crate::storage::BINARY, "verify"]).arg(&data);
            // Without descriptors, it cannot remove its copy.
            verify.env("TMPDIR", cluster.directory());
            let finished = finish(leaving_descriptors(verify, free), b"");
            let is_named = finished.code == Some(2) && finished.stderr.contains("Too many open files");
            assert!(finished.code == Some(0) || is_named, "{backend}, {free}: {}{}", finished.text(), finished.stderr);
            is_named
        };
        let failed: Vec<bool> = counts.into_iter().map(verify).collect();
        assert_eq!((failed.first(), failed.last()), (Some(&true), Some(&false)), "{backend}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_disk_at_the_start_is_a_timeout() {
    let mut cluster = stopped_node("state_backend = 'sled'").await;
    let (setup, config) = (slow_sync(&cluster), cluster.node(1).config());
    let original = fs::read_to_string(&config).unwrap();
    cluster.node(1).configure("open_timeout_ms = 500");
    assert_all_refuse(&mut cluster, &setup, "storage.open_timeout_ms");
    fs::write(config, original).unwrap();
    assert_intact(&mut cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_to_the_metrics_port_leave_descriptors_for_storage() {
    let mut cluster = node_with("state_backend = 'sled'").await;
    cluster.stop();
    let address = serve_with_metrics(&mut cluster, SUFFICIENT_LIMIT);
    let idle: Vec<_> = (0..256).map(|_| TcpStream::connect(&address).unwrap()).collect();
    // This connection is accepted after all the others.
    let text = metrics(&address);
    fill(&cluster.client_of(1), "k", 4).await;
    drop(idle);
    cluster.polyarch(["alarms"]).ok();
    assert!(sample(&text, "polyarch_disk_used_bytes") > Some(0), "{text}");
    assert!(sample(&text, "polyarch_disk_free_bytes") > Some(0), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_blocked_standard_error_serves_counts_dropped_lines_and_stops() {
    let mut cluster = node_with("").await;
    cluster.stop();
    let path = cluster.directory().join("pipe");
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    let mut pipe = fs::File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(&path).unwrap();
    let block = |pipe: &mut fs::File| while pipe.write(b"\n").is_ok() {};
    block(&mut pipe);
    let redirect = format!("exec 2> '{}'", path.display());
    let address = serve_with_metrics(&mut cluster, &format!("{redirect}; export RUST_LOG=trace"));
    let (client, started) = (cluster.client_of(1), std::time::Instant::now());
    while sample(&metrics(&address), "polyarch_log_lines_dropped_total") < Some(1) {
        assert!(started.elapsed() < WITHIN, "no line was dropped");
        fill(&client, "k", 1).await;
    }

    let mut log = Vec::new();
    eventually("the log to report the dropped lines", WITHIN, || {
        // It ends with an error when the pipe is empty.
        let _ = pipe.read_to_end(&mut log);
        String::from_utf8_lossy(&log).contains("log lines were dropped").then_some(())
    });
    assert!(String::from_utf8_lossy(&log).contains(" sled::"), "the libraries' records are in the log");

    block(&mut pipe);
    // A second node fails, and exits although it cannot print why.
    finish(configured(&mut cluster, &redirect, &["start"]), b"").exits(3);
    cluster.stop();
}

#[test]
fn only_a_build_with_seeded_bugs_says_so() {
    let mut cluster = Cluster::start(1);
    let mut version = command();
    version.arg("--version");
    for text in [finish(version, b"").ok().text(), fs::read_to_string(cluster.node(1).log()).unwrap()] {
        assert_eq!(text.contains("TEST BUILD with seeded bugs"), cfg!(feature = "power-cut"), "{text}");
    }
}

mod mounts {
    use super::*;

    #[test]
    #[ignore = "needs mounts (`unshare -rm` or root)"]
    fn a_read_only_directory_is_named() {
        run_isolated(async || {
            let mut cluster = stopped_node("state_backend = 'sled'").await;
            let data = cluster.node(1).data_dir();
            for directory in [data.clone(), data.join("state")] {
                assert!(
                    Command::new("mount")
                        .args(["--bind", "-o", "ro"])
                        .args([&directory; 2])
                        .status()
                        .unwrap()
                        .success()
                );
                match directory == data {
                    true => assert_all_refuse(&mut cluster, "", "Read-only file system"),
                    // Without --force, `repair` verifies a copy of the state store and finds nothing to do.
                    false => [&["start"][..], &["repair", "--force"]].into_iter().for_each(|arguments| {
                        assert_names_cause(
                            &finish(configured(&mut cluster, "", arguments), b""),
                            "Read-only file system",
                        );
                    }),
                }
                unmount(&directory);
            }
            assert_intact(&mut cluster);
        });
    }
}

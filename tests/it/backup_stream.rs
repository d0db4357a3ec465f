//! Backups as tar archives on standard output and standard input.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::support::programs::send_signal;
use crate::support::{Cluster, EQUAL_MAX, Finished, command, eventually, finish};

/// One node with a value that does not fit into a pipe, and a `TMPDIR` of its own.
struct Site {
    cluster: Cluster,
    temporary: PathBuf,
}

impl Site {
    fn start() -> Self {
        let cluster = Cluster::start(1);
        cluster.polyarch(["keyspace", "create", "k", "--kind", "lww"]).ok();
        cluster.polyarch(["put", "k", "small", "kept"]).ok();
        for key in ["large-1", "large-2"] {
            cluster.polyarch(["put", "k", key, &"x".repeat(100_000)]).ok();
        }
        let temporary = cluster.directory().join("tmp");
        fs::create_dir(&temporary).unwrap();
        Self { cluster, temporary }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = command();
        command.env("POLYARCH_PROFILE", self.cluster.profile()).env("TMPDIR", &self.temporary);
        command.current_dir(self.cluster.directory()).args(line.split(' '));
        command
    }

    #[track_caller]
    fn run(&self, line: &str, input: &[u8]) -> Finished {
        let finished = finish(self.command(line), input);
        assert!(!self.has_temporary_files(), "{line} left temporary files");
        finished
    }

    fn has_temporary_files(&self) -> bool {
        fs::read_dir(&self.temporary).unwrap().next().is_some()
    }

    fn tar(&self, line: &str, input: &[u8]) -> Vec<u8> {
        let mut tar = Command::new("tar");
        tar.current_dir(self.cluster.directory()).args(line.split(' '));
        finish(tar, input).ok().stdout
    }
}

#[test]
fn a_node_is_restored_from_the_output_of_a_backup_and_from_no_part_of_it() {
    const RESTORE: &str = "restore - --config node-1.toml";
    let mut site = Site::start();
    let archive = site.run("backup -", b"").ok().says("backed up server 1").stdout;
    assert_eq!(site.run("verify - --json", &archive).ok().json()["clean"], true);
    site.run(RESTORE, b"").exits(2).says("already contains server 1");
    site.cluster.stop();
    let data = site.cluster.node(1).data_dir();
    fs::remove_dir_all(&data).unwrap();

    let mut damaged = archive.clone();
    damaged[archive.len() / 2] ^= 1;
    let manifest_header = archive.windows(13).rposition(|window| window == b"manifest.toml").unwrap();
    for line in [RESTORE, "verify -"] {
        site.run(line, b"").exits(2).says("standard input is empty");
        site.run(line, b"\x1f\x8b compressed").exits(2).says("not the tar archive of a backup");
        site.run(line, &archive[..archive.len() / 2]).exits(3).says("truncated");
        site.run(line, &archive[..manifest_header]).exits(3).says("manifest.toml is missing");
        site.run(line, &archive[..manifest_header + 600]).exits(3).says("truncated");
        site.run(line, &damaged).exits(3).says("standard input failed verification");
        site.run(line, &archive.repeat(2)).exits(2).says("several backups");
    }
    assert!(!data.exists(), "nothing was restored");

    site.run(RESTORE, &archive).ok();
    site.cluster.node(1).serve();
    assert_eq!(site.cluster.polyarch(["get", "k", "small"]).ok().text().trim(), "kept");
}

#[test]
#[ignore = "needs tar"]
fn tar_converts_between_archives_and_backup_directories() {
    let site = Site::start();
    fs::create_dir(site.cluster.directory().join("unpacked")).unwrap();
    site.tar("-xf - -C unpacked", &site.run("backup -", b"").ok().stdout);
    site.run("verify unpacked", b"").ok();
    site.run("backup monday", b"").ok();
    site.tar("-cf monday.tar monday", b"");
    site.run("verify monday.tar", b"").ok();
    site.run("verify -", &site.tar("-cf - monday unpacked", b"")).exits(2).says("several backups");
}

#[test]
fn a_backup_that_does_not_reach_its_reader_fails() {
    let site = Site::start();
    site.run("backup - --json", b"").exits(2);
    assert!(site.run("backup - --profile client-app.toml", b"").exits(3).stdout.is_empty());
    let mut backup = site.command("backup -").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(backup.stdout.take());
    let ended = backup.wait_with_output().unwrap();
    assert_eq!(ended.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&ended.stderr).contains("the backup is incomplete"), "{ended:?}");
    assert!(!site.has_temporary_files());
}

#[test]
fn a_signal_ends_the_wait_for_standard_input() {
    let site = Site::start();
    let mut verify = site.command("verify -").stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let _open_input = verify.stdin.take();
    eventually("the temporary directory", EQUAL_MAX, || site.has_temporary_files().then_some(()));
    send_signal("TERM", verify.id());
    assert_eq!(verify.wait().unwrap().code(), Some(143));
    assert!(!site.has_temporary_files());
}

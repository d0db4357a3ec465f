//! Exports to destinations other than a new file, and exports from a backup.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use crate::import::fixture::{Fixture, KINDS};
use crate::support::{command, finish};

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn links_are_followed_and_streams_are_written_directly() {
    let node = Fixture::start();
    node.run("put lww k v", "").ok();
    let line = node.run("export lww", "").ok().text();
    for script in [
        "mkfifo pipe && { timeout 60 cat pipe & polyarch export lww pipe; wait; } && test -p pipe",
        "echo old > file && ln -s file link && polyarch export lww link && test -L link && cat file",
        "mkdir d && ln -s new d/link && polyarch export lww d/link && test -L d/link && cat d/new",
        "polyarch export lww /dev/stdout",
        "{ polyarch export lww /dev/fd/5 5>&1 > /dev/null || echo failed; } | cat",
    ] {
        assert_eq!(node.shell(script).ok().text(), line, "{script}");
    }
    for script in [
        "{ echo before; polyarch export lww /dev/stdout; echo after; } > out && cat out",
        "echo before > log && { polyarch export lww /dev/fd/5; echo after >&5; } 5>> log && cat log",
    ] {
        assert_eq!(node.shell(script).ok().text(), format!("before\n{line}after\n"), "{script}");
    }
    node.shell("polyarch export lww link").ok().says("exported 1 record\n");
    node.shell("polyarch export lww out.csv").ok().says("JSON Lines");
    node.shell("polyarch export nowhere link").exits(3);
    assert_eq!(node.shell("cat link").ok().text(), line, "a failed export leaves the file intact");
}

#[test]
fn a_backup_exports_offline_what_the_node_exported() {
    let mut node = Fixture::start();
    for keyspace in KINDS {
        node.run(&format!("import {keyspace} -"), "key,value\na,1\nb,2\ngone,3\n").ok();
        // An imported `mv` value belongs to no writer.
        let option = if keyspace == "mv" { " --replace" } else { "" };
        node.run(&format!("delete {keyspace} gone{option}"), "").ok();
    }
    for arguments in ["merge set doc /n=max", "put doc c {\"n\":9}", "put doc c {\"n\":4} --nothing-seen"] {
        node.run(arguments, "").ok();
    }
    node.run("put mv a 5 --nothing-seen", "").ok();
    let live = KINDS.map(|keyspace| node.run(&format!("export {keyspace}"), "").ok().text());
    node.shell(&format!("polyarch backup saved --node {}", node.cluster.address(1))).ok();
    let (backup, scratch) = (node.cluster.directory().join("saved"), tempfile::tempdir().unwrap());
    let before = files(&backup);

    node.run("delete doc c", "").ok();
    node.transfer("doc --from-backup saved", "doc -").ok().says("1 put, 2 unchanged");
    assert_eq!(node.contents("doc"), ["a=1", "b=2", r#"c={"n":9}"#]);

    node.cluster.stop();
    let export = |keyspace: &str, file: &Path| {
        let mut command = command();
        command.env("TMPDIR", scratch.path()).args(["export", keyspace]).arg(file).arg("--from-backup").arg(&backup);
        finish(command, b"")
    };
    let stdout = Path::new("-");
    assert_eq!(KINDS.map(|keyspace| export(keyspace, stdout).ok().text()), live);
    export("nowhere", stdout).exits(3).says("no keyspace `nowhere`").says("counter, doc, lww, mv, set");
    for name in ["manifest.toml", "new.jsonl"] {
        export("lww", &backup.join(name)).exits(2).says("inside the backup");
    }
    assert!(files(&backup) == before, "the backup changed");
    assert!(files(scratch.path()).is_empty());

    let mut snapshot = before["backup.snapshot"].clone();
    let middle = snapshot.len() / 2;
    snapshot[middle] ^= 1;
    fs::write(backup.join("backup.snapshot"), snapshot).unwrap();
    assert_eq!(export("lww", stdout).exits(3).says("not an intact backup").text(), "");
}

fn files(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    entries.map(|entry| (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap())).collect()
}

//! Backups and damaged stores of placements.

use std::fs;
use std::path::Path;

use crate::support::Cluster;

fn with_two_placements(permitted: &[&str]) -> Cluster {
    let cluster = Cluster::start_holding(permitted, "");
    cluster.at(1, "keyspace create k --kind mv").ok();
    cluster.at(1, "put k key of-root").ok();
    for placement in ["a", "b"] {
        cluster.create_placement(placement, &cluster.server_ids());
        cluster.at(1, &format!("put k key of-{placement} --write-concern all --placement {placement}")).ok();
    }
    cluster
}

#[track_caller]
fn assert_serves(cluster: &Cluster, placements: &[&str]) {
    assert_eq!(cluster.at(1, "get k key").ok().text().trim(), "of-root");
    for placement in placements {
        let read = cluster.at(1, &format!("get k key --placement {placement}"));
        assert_eq!(read.ok().text().trim(), format!("of-{placement}"));
    }
}

#[test]
fn a_damaged_placement_stays_closed_while_the_others_serve() {
    let mut cluster = with_two_placements(&["a,b", "a,b"]);
    cluster.at(1, "put k later value --write-concern all --placement a").ok();
    cluster.node(1).kill();
    for segment in fs::read_dir(cluster.directory_of("a", 1).join("log")).unwrap().flatten() {
        let mut bytes = fs::read(segment.path()).unwrap();
        if let Some(at) = bytes.windows(4).position(|window| window == b"of-a") {
            bytes[at] ^= 1;
            fs::write(segment.path(), bytes).unwrap();
        }
    }
    cluster.node(1).serve();
    assert_serves(&cluster, &["b"]);
    assert_eq!(cluster.listed("a", 1).unwrap()["state"], "closed");
    let alarms = cluster.at(1, "alarms").text();
    assert!(alarms.contains("ALARM placement-closed") && alarms.contains("--placement"), "{alarms}");
    // A client of both nodes uses the other holder.
    assert_eq!(cluster.polyarch(["get", "k", "key", "--placement", "a"]).ok().text().trim(), "of-a");

    cluster.node(1).stop();
    let config = cluster.node(1).config().display().to_string();
    cluster.polyarch(["repair", "--config", &config, "--placement", "a"]).ok();
    cluster.node(1).serve();
    cluster.wait_until_equal_in("a", &[1, 2]);
    assert_serves(&cluster, &["a", "b"]);
}

/// Gives a backup the layout of `--all-placements`, which releases 0.4 to 0.9 have.
fn move_root(backup: &Path) {
    fs::create_dir(backup.join("root")).unwrap();
    for name in ["manifest.toml", "backup.snapshot"] {
        fs::rename(backup.join(name), backup.join("root").join(name)).unwrap();
    }
}

#[test]
fn a_backup_with_the_root_in_its_own_directory_restores_a_lost_node() {
    let mut cluster = with_two_placements(&["a,b"]);
    let path = |name: &str| cluster.directory().join(name).display().to_string();
    let (all, config) = (path("all"), path("node-1.toml"));
    cluster.polyarch(["backup", &all, "--all-placements"]).exits(2).says("omit it");
    cluster.polyarch(["backup", &all]).ok();
    move_root(Path::new(&all));
    assert_ne!(cluster.polyarch(["backup", &all]).says("use a new directory").code, Some(0));
    cluster.polyarch(["verify", &all]).ok();
    cluster.node(1).kill();
    fs::remove_dir_all(cluster.node(1).data_dir()).unwrap();
    cluster.polyarch(["restore", &all, "--config", &config]).ok();
    cluster.node(1).serve();
    assert_serves(&cluster, &["a", "b"]);
    cluster.node(1).kill();
    fs::remove_dir_all(cluster.node(1).data_dir()).unwrap();

    let restore = |line: &str| cluster.polyarch(format!("restore {all}/{line} --config {config}").split(' '));
    assert_ne!(restore("placements/a").says("placement").code, Some(0));
    restore("root").ok().says("omits placement `a`").says("omits placement `b`");
    assert_ne!(restore("placements/a --placement b").says("placement").code, Some(0));
    assert_ne!(restore("root --placement b").says("placement").code, Some(0));
    restore("placements/a --placement a").ok();
    restore("placements/b --placement b").ok();
    cluster.polyarch(["storage", "convert", "--to", "fjall", "--config", &config, "--placement", "b"]).ok();
    cluster.node(1).serve();
    assert_serves(&cluster, &["a", "b"]);

    // The archive of the chart's job in release 0.4.0, which had no list of placements.
    let archive_of = |parts: &[&str]| {
        let mut archive = tar::Builder::new(Vec::new());
        parts.iter().for_each(|part| archive.append_dir_all(part, format!("{all}/{part}")).unwrap());
        archive.into_inner().unwrap()
    };
    let restore = ["restore", "-", "--config", &config];
    cluster.node(1).kill();
    fs::remove_dir_all(cluster.node(1).data_dir()).unwrap();
    cluster.polyarch_with_input(restore, &archive_of(&["root", "placements/a"])).exits(6).says("placements: b");
    fs::remove_dir_all(cluster.node(1).data_dir()).unwrap();
    cluster.polyarch_with_input(restore, &archive_of(&["root"])).exits(6).says("placements: a, b");
    fs::remove_dir_all(cluster.node(1).data_dir()).unwrap();
    let archive = archive_of(&["root", "placements"]);
    cluster.polyarch_with_input(["verify", "-"], &archive).ok();
    cluster.polyarch_with_input(restore, &archive).ok();
    cluster.node(1).serve();
    assert_serves(&cluster, &["a", "b"]);
}

#[test]
fn a_node_without_data_does_not_hide_placements_from_a_backup() {
    let mut cluster = with_two_placements(&["a,b", "a,b"]);
    cluster.wait_until_equal(&[1, 2], crate::support::EQUAL_MAX);
    cluster.node(1).kill();
    fs::remove_dir_all(cluster.node(1).data_dir()).unwrap();
    cluster.node(1).join();
    cluster.on_end(2, 1, &["cut"]);
    cluster.node(1).serve();
    let all = cluster.directory().join("all");
    cluster.polyarch(["backup", all.to_str().unwrap()]).ok();
    assert!([".", "placements/a", "placements/b"].iter().all(|part| all.join(part).join("manifest.toml").exists()));
}

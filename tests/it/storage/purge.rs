//! The manual's procedure for erasing a record.

use std::fs;
use std::path::{Path, PathBuf};

use super::{BACKENDS, WITHIN};
use crate::support::redis::open_gateway;
use crate::support::writers::Rng;
use crate::support::{Cluster, Finished, eventually};

const ALL: [u32; 3] = [1, 2, 3];
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xB5, 0x2F, 0xFD];

/// Random letters and digits. LZ4, which fjall and backups use, finds no repetition in them and copies them as they are.
/// zstd, which sled uses, encodes them, so [`has_value`] decompresses its frames.
fn value(seed: u64) -> String {
    let mut rng = Rng(seed);
    (0..4).map(|_| format!("{:016x}", rng.next())).collect()
}

/// Whether the bytes, or any zstd frame in them, have the middle of the value. Its ends can be part of a repetition.
fn has_value(bytes: &[u8], value: &str) -> bool {
    let has = |bytes: &[u8]| memchr::memmem::find(bytes, &value.as_bytes()[24..40]).is_some();
    let has_in_frame = |start: usize| {
        let mut decoded = Vec::new();
        let mut decoder = zstd::Decoder::new(&bytes[start..]).unwrap().single_frame();
        // A frame that was partly overwritten yields its beginning.
        let _ = std::io::copy(&mut decoder, &mut decoded);
        has(&decoded)
    };
    has(bytes) || memchr::memmem::find_iter(bytes, &ZSTD_MAGIC).any(has_in_frame)
}

fn files_with(path: &Path, value: &str) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files_with(&entry.unwrap().path(), value)).collect(),
        Err(_) if has_value(&fs::read(path).unwrap(), value) => vec![path.to_owned()],
        Err(_) => Vec::new(),
    }
}

fn purge(cluster: &mut Cluster, server_id: u32, options: &[&str]) -> Finished {
    let config = cluster.node(server_id).config();
    cluster.polyarch(["storage", "purge", "--config", config.to_str().unwrap()].iter().chain(options))
}

fn wait_until_equal(cluster: &Cluster) {
    cluster.wait_until_equal(&ALL, WITHIN);
    cluster.wait_until_equal_in("eu", &[1, 2]);
}

/// Purges one node after another.
fn purge_all(cluster: &mut Cluster) {
    for server_id in ALL {
        cluster.node(server_id).stop();
        // The markers of the deletes have no values, and may still wait for the sweep.
        purge(cluster, server_id, &["--yes", "--allow-partial"]).ok();
        cluster.node(server_id).serve();
        cluster.decided(server_id, &format!("put certified after-{server_id} v")).ok();
        wait_until_equal(cluster);
    }
}

/// Node 1 uses sled, node 2 fjall, and node 3 the default.
#[test]
fn after_a_purge_of_each_node_no_file_and_no_new_backup_has_a_deleted_value() {
    let mut cluster = Cluster::start_holding(&["eu", "eu", ""], &open_gateway());
    cluster.create_placement("eu", &[1, 2]);
    cluster.decided(1, "certify voters 1,2,3").ok();
    cluster.decided(1, "keyspace create certified --kind lww --certified").ok();
    cluster.at(1, "keyspace create docs --kind doc").ok();
    wait_until_equal(&cluster);
    cluster.node(2).stop();
    let config = cluster.node(2).config();
    cluster.polyarch(["storage", "convert", "--to", BACKENDS[1], "--config", config.to_str().unwrap()]).ok();
    cluster.node(2).serve();

    let [kept, stored, conflicting, certified, placed, cached] = [1, 2, 3, 4, 5, 6].map(value);
    // The padding makes the backends compress.
    let document = |value: &str| format!(r#"{{"email":"{value}","padding":"{}"}}"#, "-".repeat(2_000));
    cluster.at(1, &format!("put docs kept {}", document(&kept))).ok();
    cluster.at(1, &format!("put docs stored {}", document(&stored))).ok();
    wait_until_equal(&cluster);
    // This purge only moves the values into the state stores.
    purge_all(&mut cluster);
    for server_id in [1, 2] {
        cluster.at(server_id, &format!("put k placed {placed}{server_id} --nothing-seen --placement eu")).ok();
    }
    cluster.isolate(3);
    cluster.at(1, &format!("put docs conflicting {}", document(&conflicting))).ok();
    cluster.at(3, &format!("put docs conflicting {}", document("other"))).ok();
    cluster.heal(3);
    cluster.decided(1, &format!("put certified key {certified}")).ok();
    cluster.redis(3).expect(&format!("HSET session user {cached}"), "1");
    wait_until_equal(&cluster);

    for key in ["docs stored", "docs conflicting", "k placed --replace --placement eu"] {
        cluster.at(1, &format!("delete {key} --write-concern all")).ok();
    }
    cluster.decided(1, "delete certified key").ok();
    cluster.redis(3).expect("DEL session", "1");
    wait_until_equal(&cluster);
    let earlier = cluster.directory().join("earlier");
    cluster.polyarch(["backup".as_ref(), earlier.as_os_str()]).ok();
    assert!(!files_with(&earlier, &conflicting).is_empty(), "the ledger enters a backup");
    for server_id in [1, 2] {
        let data = cluster.node(server_id).data_dir();
        for (part, value) in [("state", &stored), ("raft", &certified), ("placements", &placed), ("log", &cached)] {
            assert!(!files_with(&data.join(part), value).is_empty(), "the search finds it in {part} of {server_id}");
        }
    }

    purge_all(&mut cluster);
    let backup = cluster.directory().join("backup");
    cluster.polyarch(["backup".as_ref(), backup.as_os_str()]).ok();
    for server_id in ALL {
        assert_eq!(cluster.at(server_id, "get docs kept").ok().json()["email"], kept.as_str());
    }
    cluster.stop();
    let mut places = vec![backup];
    for server_id in ALL {
        places.extend([cluster.node(server_id).data_dir(), cluster.node(server_id).log()]);
        cluster.polyarch(["verify".as_ref(), places[places.len() - 2].as_os_str()]).ok();
    }
    for place in &places {
        assert_eq!(files_with(place, &kept).is_empty(), place.is_file(), "{place:?}");
        for value in [&stored, &conflicting, &certified, &placed, &cached] {
            assert_eq!(files_with(place, value), Vec::<PathBuf>::new());
        }
    }
}

#[test]
fn a_purge_needs_a_confirmation_and_a_stopped_node_and_names_what_it_keeps() {
    let mut cluster = Cluster::start(1);
    cluster.decided(1, "certify voters 1").ok();
    cluster.decided(1, "keyspace create k --kind lww --certified").ok();
    cluster.at(1, "keyspace create open --kind mv").ok();
    for value in ["one", "two"] {
        cluster.at(1, &format!("put open key {value} --nothing-seen")).ok();
    }
    assert_ne!(purge(&mut cluster, 1, &["--yes"]).code, Some(0), "the node runs");
    cluster.node(1).kill();
    purge(&mut cluster, 1, &[]).exits(2).says("pass --yes");

    let set_aside = cluster.node(1).data_dir().join("log.damaged-1");
    fs::create_dir(&set_aside).unwrap();
    fs::write(set_aside.join("0000000001.log"), "old").unwrap();
    purge(&mut cluster, 1, &["--yes"]).exits(6).says("log.damaged-1");
    let purged = purge(&mut cluster, 1, &["--yes", "--allow-partial", "--json"]).ok().json();
    assert_eq!(purged["kept"][0], set_aside.to_str().unwrap());

    cluster.node(1).serve();
    eventually("the sole voter to lead", WITHIN, || (cluster.at(1, "put k key v").code == Some(0)).then_some(()));
    assert_eq!(cluster.at(1, "conflicts list --state open --json").ok().json_lines().len(), 1);
    assert_eq!(cluster.at(1, "audit --action storage-purge --json").ok().json_lines().len(), 2);
}

#[tokio::test]
async fn a_purge_is_incomplete_until_the_sweeper_has_removed_a_deleted_key() {
    let mut cluster = Cluster::start(2);
    let name = value(1);
    cluster.at(1, "keyspace create customers --kind lww").ok();
    cluster.at(1, &format!("put customers {name} v")).ok();
    cluster.node(2).stop();
    cluster.at(1, &format!("delete customers {name}")).ok();
    cluster.node(1).stop();
    purge(&mut cluster, 1, &["--yes"]).exits(6).says("1 deleted or expired key of keyspace customers");
    let purged = purge(&mut cluster, 1, &["--yes", "--allow-partial", "--json"]).ok().json();
    assert_eq!(purged["absent_keys"]["customers"], 1);

    cluster.node(1).serve();
    cluster.node(2).serve();
    cluster.wait_until_swept(&cluster.keyspace_id("customers")).await;
    cluster.node(1).stop();
    purge(&mut cluster, 1, &["--yes"]).ok();
    assert_eq!(files_with(&cluster.node(1).data_dir(), &name), Vec::<PathBuf>::new());
}

//! Compatibility with released binaries: their data directories, backups, messages and HTTP API.
//!
//! Each archive in `fixtures/VERSION/` holds a data directory or a backup as `data/`, and the output of the released
//! binary for a list of read commands as `expected.jsonl`. `make-fixtures.sh` writes the archives. They are never
//! regenerated: a failure here means that the current binary cannot read data that users have.
//!
//! Since 0.4.0, the data has the certified database 1 and the placement `eu`, whose backup is `placements/eu/`. Since
//! 0.5.0, it has a rule in Lua, a data directory has an audit trail, and `chain` has a backup with two increments.
//! Since 0.6.0, the keyspace `shop` has declared forms, remnants and indexes. Since 0.7.0, `payments` has types.
//! Since 0.8.0, `invoices` has guards and a history, and a data directory has an index cache of `readings`.
//! Since 0.9.0, the data has strict keyspaces, tombstones, late renewals, receipts, and guards with expressions.

#[path = "../support/mod.rs"]
mod support;

mod certified_upgrade;
mod contexts;
mod damaged_upgrade;
mod databases_upgrade;
mod declared_upgrade;
mod documents;
mod embedded;
mod finished_upgrade;
mod frozen;
mod guards;
mod invitations;
mod level_upgrade;
mod messages;
mod newest_messages;
mod old_binary;
mod openapi;
mod placements_upgrade;
mod receipts;
mod redis_cli;
mod redis_upgrade;
mod removals;
mod sites;
mod strict;
mod upgrade;

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::scan::ScanBudget;
use polyarch_store::state::{ScanRange, StateConfig, StateDirectory, StateOpener, StateStore};
use serde_json::Value;
use tempfile::TempDir;

use support::archives::unpack_released;
use support::redis::open_gateway;
use support::{Cluster, EQUAL_MAX, eventually, gateways};

/// The longest retention, 100 years. With the default, the ledger would prune the fixtures' conflicts after 30 days.
const KEEP_CONFLICTS: &str = "[conflicts]\nledger_days_max = 36500";
/// The key prefix of SSTable blocks in the keyspace of resolved conflicts, as in `ledger/sstable.rs` of the store.
const SSTABLE_BLOCKS: [u8; 2] = [0, 0];
const PLACEMENT: &str = "eu";
/// The keys with the first prefix are in the state store of a data directory, and the others only in its log.
const PREFIXES: [&str; 2] = ["checkpointed", "tail"];
const CHECKPOINT_MAX: Duration = Duration::from_secs(60);

#[test]
fn a_sled_data_directory_of_0_2_0_is_read() {
    check_data_directory("0.2.0", "sled");
}

#[test]
fn an_fjall_data_directory_of_0_2_0_is_read() {
    check_data_directory("0.2.0", "fjall");
}

#[test]
fn a_backup_of_0_2_0_is_restored_into_sled() {
    check_backup("0.2.0", "sled");
}

#[test]
fn a_backup_of_0_2_0_is_restored_into_fjall() {
    check_backup("0.2.0", "fjall");
}

#[test]
fn a_sled_data_directory_of_0_3_0_is_read() {
    check_raft_log(check_data_directory("0.3.0", "sled"));
}

#[test]
fn an_fjall_data_directory_of_0_3_0_is_read() {
    check_raft_log(check_data_directory("0.3.0", "fjall"));
}

#[test]
fn a_backup_of_0_3_0_is_restored_into_sled() {
    check_backup("0.3.0", "sled");
}

#[test]
fn a_backup_of_0_3_0_is_restored_into_fjall() {
    check_backup("0.3.0", "fjall");
}

#[test]
fn the_features_of_0_3_0_work_with_its_data() {
    let mut cluster = check_data_directory("0.3.0", "sled");
    cluster.node(1).serve();
    cluster.wait_for_links(EQUAL_MAX);
    assert_eq!(cluster.polyarch(["upgrade", "status", "--json"]).ok().json()["finished"], true);
    use_gated_features(&cluster, "after");
    assert_eq!(formats(&mut cluster, "after"), (9, 9));
}

#[test]
fn a_sled_data_directory_of_0_4_0_is_read() {
    check_raft_log(check_data_directory("0.4.0", "sled"));
}

#[test]
fn an_fjall_data_directory_of_0_4_0_is_read() {
    check_raft_log(check_data_directory("0.4.0", "fjall"));
}

#[test]
fn a_backup_of_0_4_0_is_restored_into_sled() {
    check_backup("0.4.0", "sled");
}

#[test]
fn a_backup_of_0_4_0_is_restored_into_fjall() {
    check_backup("0.4.0", "fjall");
}

#[test]
fn the_features_of_0_4_0_work_with_its_data() {
    let fixture = Fixture::unpack("0.4.0", "sled");
    let mut cluster = install(&fixture, "sled");
    serve(&mut cluster, &fixture);
    use_features_of_0_4_0(&cluster, "after");
    assert_eq!(formats(&mut cluster, "after"), (9, 9));
}

#[test]
fn a_sled_data_directory_of_0_5_0_is_read() {
    check_raft_log(check_data_directory("0.5.0", "sled"));
}

#[test]
fn an_fjall_data_directory_of_0_5_0_is_read() {
    check_raft_log(check_data_directory("0.5.0", "fjall"));
}

#[test]
fn a_backup_of_0_5_0_is_restored_into_sled() {
    check_backup("0.5.0", "sled");
}

#[test]
fn a_backup_chain_of_0_5_0_is_restored_into_fjall_and_continued() {
    check_chain("0.5.0");
}

#[test]
fn a_sled_data_directory_of_0_6_0_is_read() {
    check_raft_log(check_data_directory("0.6.0", "sled"));
}

#[test]
fn an_fjall_data_directory_of_0_6_0_is_read() {
    check_raft_log(check_data_directory("0.6.0", "fjall"));
}

#[test]
fn a_backup_of_0_6_0_is_restored_into_sled() {
    check_backup("0.6.0", "sled");
}

#[test]
fn a_backup_chain_of_0_6_0_is_restored_into_fjall_and_continued() {
    check_chain("0.6.0");
}

#[test]
fn a_sled_data_directory_of_0_7_0_is_read() {
    check_raft_log(check_data_directory("0.7.0", "sled"));
}

#[test]
fn an_fjall_data_directory_of_0_7_0_is_read() {
    check_raft_log(check_data_directory("0.7.0", "fjall"));
}

#[test]
fn a_backup_of_0_7_0_is_restored_into_sled() {
    check_backup("0.7.0", "sled");
}

#[test]
fn a_backup_chain_of_0_7_0_is_restored_into_fjall_and_continued() {
    check_chain("0.7.0");
}

#[test]
fn a_sled_data_directory_of_0_8_0_is_read() {
    check_raft_log(check_data_directory("0.8.0", "sled"));
}

#[test]
fn an_fjall_data_directory_of_0_8_0_is_read() {
    check_raft_log(check_data_directory("0.8.0", "fjall"));
}

#[test]
fn a_backup_of_0_8_0_is_restored_into_sled() {
    check_backup("0.8.0", "sled");
}

#[test]
fn a_backup_chain_of_0_8_0_is_restored_into_fjall_and_continued() {
    check_chain("0.8.0");
}

#[test]
fn a_sled_data_directory_of_0_9_0_is_read() {
    check_raft_log(check_data_directory("0.9.0", "sled"));
}

#[test]
fn an_fjall_data_directory_of_0_9_0_is_read() {
    check_raft_log(check_data_directory("0.9.0", "fjall"));
}

#[test]
fn a_backup_of_0_9_0_is_restored_into_sled() {
    check_backup("0.9.0", "sled");
}

#[test]
fn a_backup_chain_of_0_9_0_is_restored_into_fjall_and_continued() {
    check_chain("0.9.0");
}

fn check_chain(version: &str) {
    let fixture = Fixture::unpack(version, "chain");
    let mut cluster = prepare(&fixture, "fjall");
    let chain = ["data", "increment-1", "increment-2.tar"].map(|name| fixture.directory.path().join(name));
    let chain = chain.each_ref().map(PathBuf::as_path);
    let config = cluster.node(1).config();
    let options = [Path::new("--other-ca"), Path::new("--config"), &config];
    cluster.polyarch([&[Path::new("restore")], &chain[..], &options].concat()).ok();
    start_new_group(&mut cluster);
    check_node(&mut cluster, &fixture);

    serve(&mut cluster, &fixture);
    let increment = cluster.directory().join("increment-3");
    cluster.polyarch([Path::new("backup"), &increment, Path::new("--since"), chain[2]]).ok();
    cluster.polyarch([&[Path::new("verify")], &chain[..], &[&increment]].concat()).ok();
}

#[test]
fn the_features_of_0_5_0_work_with_its_data() {
    let fixture = Fixture::unpack("0.5.0", "sled");
    let mut cluster = install(&fixture, "sled");
    serve(&mut cluster, &fixture);
    use_features_of_0_5_0(&cluster, "after");
    assert_eq!(formats(&mut cluster, "after"), (9, 9));
}

fn use_features_of_0_5_0(cluster: &Cluster, name: &str) {
    use_features_of_0_4_0(cluster, name);
    let rule = include_bytes!("../../examples/repairs/stage.lua");
    cluster.at_with_input(1, &format!("merge define {name} - --sample \"new\" --sample \"repaired\""), rule).ok();
    cluster.at(1, &format!("merge add doc /{name}={name}")).ok();
    cluster.redis(1).expect(&format!("HSET {name}:long {} v", "f".repeat(40_000)), "1");
}

fn use_features_of_0_4_0(cluster: &Cluster, name: &str) {
    use_gated_features(cluster, name);
    let database = name.len();
    cluster.at(1, &format!("keyspace limit redis-2 {database}GiB")).ok();
    cluster.at(1, &format!("keyspace certify redis-{database} --timeout 60s")).ok();
    cluster.at(1, &format!("put local {name} v --ttl 1h --placement {PLACEMENT}")).ok();
    for database in [0, 1, database] {
        let commands = format!("SELECT {database}; RPUSH {name}:list a; ZADD {name}:zset 1 a; XLEN {name}:stream");
        cluster.redis(1).expect(&commands, "OK; 1; 1; 0");
    }
}

fn use_gated_features(cluster: &Cluster, name: &str) {
    let commands = [
        "keyspace create NAME --kind lww --id-span 1000",
        "put NAME k v --ttl 1h --write-concern all",
        "put NAME once v --idempotency-key KEY",
        "id next NAME",
        "ranges set NAME --integer 1-1000=1",
        "confirm",
        "quiesce NAME",
        "keyspace alter NAME --kind mv",
        "quiesce --release",
        "keyspace truncate NAME --yes",
        "keyspace drop NAME --yes",
        "keyspace create NAME-certified --kind lww --certified",
        "user add NAME --role operate",
    ];
    let key = cluster.polyarch(["id", "next", "--scheme", "uuid7"]).ok().text();
    for command in commands {
        cluster.at(1, &command.replace("NAME", name).replace("KEY", key.trim())).ok();
    }
    cluster.redis(1).expect(&format!("SELECT {}; SET {name} v EX 60", name.len()), "OK; OK");
}

/// The format versions of the node's data directory and of a new backup.
fn formats(cluster: &mut Cluster, name: &str) -> (i64, i64) {
    let format = |path: PathBuf| {
        let table: toml::Table = fs::read_to_string(path).unwrap().parse().unwrap();
        table["format"].as_integer().unwrap()
    };
    let backup = cluster.directory().join(name);
    cluster.polyarch([Path::new("backup"), &backup]).ok();
    (format(cluster.node(1).data_dir().join("identity.toml")), format(backup.join("manifest.toml")))
}

/// The voter commits only if it has read its vote and its configuration from the released Raft log.
fn check_raft_log(mut cluster: Cluster) {
    cluster.node(1).serve();
    cluster.polyarch(["put", "accounts", "tail", "101", "--if-value", "100", "--timeout", "60s"]).ok();
    assert_eq!(cluster.polyarch(["get", "accounts", "tail"]).ok().text(), "101");
}

#[test]
fn the_data_directories_of_0_2_0_contain_a_ledger_sstable() {
    for backend in ["sled", "fjall"] {
        let fixture = Fixture::unpack("0.2.0", backend);
        if backend == "sled" {
            assert!(!file_names(&fixture.data().join("state/0001/runs")).is_empty(), "no run file");
        }
        let state = StateDirectory::on_disk(fixture.data(), StateConfig::default()).open().expect("the state opens");
        let blocks = state
            .scan(&ScanRange::prefix(KeyspaceId::SETTLED, &SSTABLE_BLOCKS), ScanBudget::records(1))
            .expect("it is readable");
        assert!(!blocks.records.is_empty(), "{backend}: no SSTable block");
    }
}

/// Returns the cluster, stopped.
fn check_data_directory(version: &str, backend: &str) -> Cluster {
    let fixture = Fixture::unpack(version, backend);
    let mut cluster = install(&fixture, backend);
    let data = cluster.node(1).data_dir();
    let report = verify(&cluster, &data);
    assert!(report["state_records"].as_u64() > Some(0), "the state store has a checkpoint: {report}");
    assert_ne!(report["state_position"], report["log_end"], "the log continues after the checkpoint");
    let states = file_names(&data.join("state"));
    check_node(&mut cluster, &fixture);
    // A node rebuilds an unreadable state store from the log, and would then return the same data.
    assert_eq!(file_names(&data.join("state")), states, "the state store was rebuilt");
    cluster
}

/// Returns a stopped cluster whose node has the fixture's data directory.
fn install(fixture: &Fixture, backend: &str) -> Cluster {
    let mut cluster = prepare(fixture, backend);
    let data = cluster.node(1).data_dir();
    fs::create_dir_all(data.parent().expect("it has a parent")).expect("a directory can be made");
    fs::rename(fixture.data(), &data).expect("the data directory can be moved");
    cluster
}

/// The stored forms of a release's data.
#[derive(Clone, Copy)]
enum Source {
    Sled,
    Fjall,
    Backup,
}

impl Source {
    const ALL: [Self; 3] = [Self::Sled, Self::Fjall, Self::Backup];
}

/// Returns a running cluster whose node has a release's data, and an HTTP gateway.
fn open(version: &str, source: Source) -> Cluster {
    let name = match source {
        Source::Sled => "sled",
        Source::Fjall => "fjall",
        Source::Backup => "backup",
    };
    println!("opening {version}/{name}.tar.gz");
    let fixture = Fixture::unpack(version, name);
    let mut cluster = match source {
        Source::Sled | Source::Fjall => install(&fixture, name),
        Source::Backup => restore(&fixture, "sled"),
    };
    cluster.node(1).configure(&gateways::settings("http", ""));
    serve(&mut cluster, &fixture);
    cluster
}

/// Returns a stopped cluster whose node is restored from the fixture's backup.
fn restore(fixture: &Fixture, backend: &str) -> Cluster {
    let mut cluster = prepare(fixture, backend);
    let report = verify(&cluster, &fixture.data());
    assert!(report["backup"]["write_sets"].as_u64() > Some(0), "the backup has a log tail: {report}");

    let (backup, config) = (fixture.data(), cluster.node(1).config());
    // The CA of the backup's cluster no longer exists.
    let options = ["--except-placement", PLACEMENT, "--other-ca", "--config"].map(Path::new);
    cluster.polyarch([&[Path::new("restore"), &backup], &options[..], &[&config]].concat()).ok();
    if fixture.has_placement() {
        let backup = fixture.directory.path().join("placements").join(PLACEMENT);
        let options = ["--placement", PLACEMENT, "--other-ca", "--config"].map(Path::new);
        cluster.polyarch([&[Path::new("restore"), &backup], &options[..], &[&config]].concat()).ok();
        start_new_group(&mut cluster);
    }
    cluster
}

fn check_backup(version: &str, backend: &str) {
    let fixture = Fixture::unpack(version, "backup");
    let mut cluster = restore(&fixture, backend);
    check_node(&mut cluster, &fixture);

    // The restored node has written since, and its log continues the released backup.
    serve(&mut cluster, &fixture);
    let backup = fixture.data();
    let increment = cluster.directory().join("increment");
    cluster.polyarch([Path::new("backup"), &increment, Path::new("--since"), &backup]).ok();
    let report = cluster.polyarch([Path::new("verify"), &backup, &increment, Path::new("--json")]).ok().json();
    assert!(report["others"][0]["backup"]["write_sets"].as_u64() > Some(0), "{report}");
}

/// A backup has no Raft log, and the certified database needs a leader for reads too.
fn start_new_group(cluster: &mut Cluster) {
    cluster.node(1).serve();
    cluster.at(1, "certify voters 1 --new-group --timeout 60s").ok();
    cluster.stop();
}

/// Starts the node, and waits until it serves all of the fixture's data.
fn serve(cluster: &mut Cluster, fixture: &Fixture) {
    cluster.node(1).serve();
    if fixture.has_placement() {
        cluster.wait_until_equal_in(PLACEMENT, &[1]);
        cluster.at(1, "get accounts tail --timeout 60s").ok();
    }
}

/// Compares all reads twice: on the released data, and after the current binary has written a checkpoint over it.
fn check_node(cluster: &mut Cluster, fixture: &Fixture) {
    let data = cluster.node(1).data_dir();
    serve(cluster, fixture);
    fixture.compare_reads(cluster);
    write_checkpoint(cluster);
    cluster.stop();
    verify(cluster, &data);

    serve(cluster, fixture);
    fixture.compare_reads(cluster);
    resolve_with_released_context(cluster, fixture);
    cluster.stop();
    verify(cluster, &data);
    if fixture.has_placement() {
        verify(cluster, &cluster.directory_of(PLACEMENT, 1));
    }
}

/// Grows the log past `checkpoint_log_mib` with a key that is deleted again, and waits for the checkpoint.
fn write_checkpoint(cluster: &mut Cluster) {
    let marker = cluster.node(1).data_dir().join("checkpoint.toml");
    let read_marker = || fs::read(&marker).expect("the data directory has a checkpoint");
    let before = read_marker();
    cluster.wait_for_links(EQUAL_MAX);
    cluster.polyarch_with_input(["put", "lww", "filler", "-"], &vec![b'x'; 1 << 20]).ok();
    cluster.polyarch(["delete", "lww", "filler"]).ok();
    eventually("a checkpoint", CHECKPOINT_MAX, || (read_marker() != before).then_some(()));
}

/// A client can hold a context across an upgrade.
fn resolve_with_released_context(cluster: &Cluster, fixture: &Fixture) {
    let key = "checkpointed/open";
    let scan = fixture.reads.iter().find(|read| read.arguments[..2] == ["scan", "mv"]).expect("the scan is recorded");
    let record = scan.output.iter().find(|record| record["key"] == key).expect("the key is recorded");
    assert_eq!(record["siblings"].as_array().map(Vec::len), Some(2), "{record}");
    let context = record["context"].as_str().expect("a record has a context");
    cluster.wait_for_links(EQUAL_MAX);
    cluster.polyarch(["put", "mv", key, "upgraded", "--context", context]).ok();
    assert_eq!(cluster.polyarch(["get", "mv", key]).ok().text(), "upgraded");
}

/// Creates the configuration and new certificates for server 1 of the cluster `dev`, the identity in the fixtures.
fn prepare(fixture: &Fixture, backend: &str) -> Cluster {
    let mut cluster = Cluster::prepare(1);
    if fixture.has_placement() {
        cluster.permit(1, PLACEMENT);
    }
    let storage = format!("[storage]\nstate_backend = \"{backend}\"\ncheckpoint_log_mib = 1");
    cluster.node(1).configure(&format!("{storage}\n{KEEP_CONFLICTS}\n{}", open_gateway()));
    cluster
}

fn verify(cluster: &Cluster, directory: &Path) -> Value {
    let report = cluster.polyarch([Path::new("verify"), Path::new("--json"), directory]).ok().json();
    assert_eq!(report["clean"], true, "{report}");
    report
}

fn fixture_text(path: &str) -> String {
    fs::read_to_string(format!("{}/tests/released/fixtures/{path}", env!("CARGO_MANIFEST_DIR"))).expect(path)
}

/// The folder of a new release's fixtures, for the tests that write some of them.
fn new_fixtures() -> Option<PathBuf> {
    std::env::var_os("NEW_FIXTURES").map(PathBuf::from)
}

fn file_names(directory: &Path) -> Vec<OsString> {
    let entries = fs::read_dir(directory).expect("the directory is readable");
    let mut names: Vec<_> = entries.map(|entry| entry.expect("the entry is readable").file_name()).collect();
    names.sort();
    names
}

/// An unpacked archive.
struct Fixture {
    directory: TempDir,
    reads: Vec<RecordedRead>,
}

/// A read command, and the JSON lines that the released binary printed for it.
struct RecordedRead {
    arguments: Vec<String>,
    output: Vec<Value>,
}

impl Fixture {
    fn unpack(version: &str, name: &str) -> Self {
        let directory = unpack_released(version, name);
        let expected = fs::read_to_string(directory.path().join("expected.jsonl")).expect("the archive has the file");
        Self { directory, reads: expected.lines().map(RecordedRead::parse).collect() }
    }

    fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn has_placement(&self) -> bool {
        self.reads.iter().any(|read| read.arguments.iter().any(|argument| argument == "--placement"))
    }

    fn compare_reads(&self, cluster: &Cluster) {
        for RecordedRead { arguments, output } in &self.reads {
            let current = match arguments.split_first() {
                Some((program, command)) if program == "redis-cli" => vec![redis_cli::run(cluster, command)],
                _ => cluster.polyarch(arguments).ok().json_lines(),
            };
            assert_eq!(current.len(), output.len(), "{arguments:?}: number of lines");
            for (current, released) in current.iter().zip(output) {
                assert!(extends(current, released), "{arguments:?}\n current: {current}\nreleased: {released}");
            }
        }
    }
}

impl RecordedRead {
    fn parse(line: &str) -> Self {
        let mut read: Value = serde_json::from_str(line).expect("each line is JSON");
        let recorded = Self {
            arguments: serde_json::from_value(read["arguments"].take()).expect("the arguments are strings"),
            output: serde_json::from_value(read["output"].take()).expect("the output is a list"),
        };
        let is_of_totals = recorded.arguments[0] == "find" && recorded.arguments.iter().any(|word| word == "--by");
        if is_of_totals { recorded.into_report() } else { recorded }
    }

    /// `report` succeeds `find --sum --by`, and prints the group and the sum as lists.
    fn into_report(mut self) -> Self {
        self.arguments[0] = "report".to_owned();
        for row in &mut self.output {
            for name in ["group", "sum"] {
                row[name] = Value::Array(vec![row[name].take()]);
            }
        }
        self
    }
}

/// Whether `current` equals `released`, except for object keys and parts of contexts that were added since the release.
fn extends(current: &Value, released: &Value) -> bool {
    match (current, released) {
        (Value::Object(current), Value::Object(released)) => {
            released.iter().all(|(key, released)| current.get(key).is_some_and(|current| extends(current, released)))
        }
        (Value::Array(current), Value::Array(released)) => {
            current.len() == released.len()
                && current.iter().zip(released).all(|(current, released)| extends(current, released))
        }
        (Value::String(current), Value::String(released)) => {
            current == released || contexts::extends(current, released)
        }
        _ => current == released,
    }
}

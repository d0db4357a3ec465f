//! Settings from the environment.

use std::fs;
use std::path::Path;

use polyarch_node::{ConfigSource, DurabilityConfig, NodeSettings};

use super::Replicas;
use crate::support::finish;

const REQUIRED: &str = "DATA_DIR=d LISTEN=127.0.0.1:7400 CA=ca CERT=c KEY=k";

/// `variables` has the form `A=1 B=2`, without the prefix.
fn load(file: Option<&Path>, variables: &str, hostname: &str) -> Result<NodeSettings, String> {
    let pairs = variables.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    let pairs = pairs.map(|(name, value)| (format!("POLYARCH_{name}").into(), value.into()));
    let source = ConfigSource::new(file, pairs, hostname);
    assert!(source.unknown_variables().is_empty(), "{variables}");
    source.load().map_err(|error| error.to_string())
}

#[test]
fn variables_of_every_type_give_the_same_settings_as_a_file() {
    let file = "name = '007'\ndata_dir = 'd'\nlisten = '[::]:7400'\nadvertise = ['[::1]:7400']\npeers = ['a:1', 'b:2']\n\
        ca = 'ca'\ncert = 'c'\nkey = 'k'\n\
        [storage]\ndurability = 'interval'\nlog_mib_max = 0\nlog_hours_min = 7\nstate_backend = 'sled'\nlog_retention = 'all'\n\
        [roles]\nadmin = []\nwrite = ['1']\nread = ['*']\n\
        [redis]\nlisten = '0.0.0.0:1'\nplaintext = true\ncache_databases = [0, 15]\nscript_ms_max = 9\nanonymous_role = 'read'\n\
        [http]\nallowed_hosts = ['h']\n[metrics]\nlisten = '127.0.0.1:2'\n[conflicts]\nrate_percent_max = 0.0001\n\
        [network]\ncongestion_control = 'cubic'\n[cluster]\nrestart_check = 'all-members'\nvoter_heartbeat_ms = 50\n\
        [watch]\nlog_mib_min = 3\n[certificates]\nexpiry_warning_days = 1\n[bootstrap]\nfounder = 1\nvoters = [1]\n";
    let mut variables = String::from("HTTP_LISTEN= ");
    let mut add = |name: String, value: &toml::Value| {
        let text = value.as_array().map_or_else(|| vec![value], |elements| elements.iter().collect());
        let text = text.iter().map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        variables += &format!("{}={} ", name.to_uppercase(), text.collect::<Vec<_>>().join(","));
    };
    for (name, value) in file.parse::<toml::Table>().unwrap() {
        match value.as_table() {
            Some(table) => table.iter().for_each(|(key, value)| add(format!("{name}_{key}"), value)),
            None => add(name, &value),
        }
    }
    assert_eq!(load(None, &variables, "host").unwrap(), NodeSettings::parse(file, Path::new("f")).unwrap());
}

#[test]
fn a_variable_overrides_the_file_and_each_error_names_its_layer() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("node.toml");
    let text = "data_dir = 'd'\npeers = ['a:1']\nca = 'ca'\ncert = 'node-{server_id}.pem'\nkey = 'k'\n\
        [storage]\ndurability = 'interval'\nsegment_mib = 0\n";
    fs::write(&file, text).unwrap();
    let of = |variables: &str| load(Some(&file), variables, "db-2.example.com");
    let settings =
        of("LISTEN=127.0.0.1:1 STORAGE_SEGMENT_MIB=5 PEERS=b:1 KEY=k REPLICA_FIRST_SERVER_ID=101 NAME={hostname}");
    let config = settings.unwrap().config;
    assert_eq!((config.storage.segment_mib, config.storage.durability), (5, DurabilityConfig::Interval));
    assert_eq!((config.peers, config.name), (vec!["b:1".to_owned()], Some("db-2".to_owned())));
    assert_eq!((config.cert, config.key), (directory.path().join("node-103.pem"), "k".into()));

    assert_eq!(of("").unwrap_err(), "`listen` is required; set POLYARCH_LISTEN, or `listen` in a configuration file");
    let error = of("LISTEN=127.0.0.1:1").unwrap_err();
    assert_eq!(error, format!("{}: `storage.segment_mib` is 0; it must be from 1 to 1024", file.display()));
    for (variable, words) in [
        ("STORAGE_SEGMENT_MIB=big", "`storage.segment_mib` is invalid"),
        ("STORAGE_SEGMENT_MIB=1.5", "`storage.segment_mib` is invalid"),
        ("STORAGE_DURABILITY=fast", "`sync` or `interval`"),
        ("DATA_DIR=$HOME/data", "only a shell expands"),
        ("LISTEN=7400", "takes IP:PORT"),
        ("HTTP_TLS=maybe", "`http.tls` is invalid"),
        ("HTTP_LISTEN=0.0.0.0:80", "without TLS"),
        ("REDIS_CACHE_DATABASES=0,16", "`redis.cache_databases` is invalid"),
        ("PEERS=a", "HOST:PORT"),
        ("PEERS=[\"a:1\"]", "without brackets"),
        ("NAME={ordinal}", "set POLYARCH_REPLICA_ORDINAL"),
        ("BOOTSTRAP_VOTERS=1,1", "different server ids"),
        ("BOOTSTRAP_FOUNDER={server_id}", "`bootstrap.founder` is invalid"),
    ] {
        let error = load(None, &format!("{REQUIRED} {variable}"), "3f2a9c1b7704").unwrap_err();
        let name = variable.split('=').next().unwrap();
        assert!(error.starts_with(&format!("POLYARCH_{name}: ")) && error.contains(words), "{variable}: {error}");
    }
}

#[test]
#[cfg(feature = "fjall")]
fn the_bootstrap_backend_applies_only_to_a_new_directory() {
    for (first, second) in [("sled", "fjall"), ("fjall", "sled")] {
        let mut replicas = Replicas::new(1);
        replicas.set("POLYARCH_BOOTSTRAP_STATE_BACKEND", first);
        replicas.start_all(&[1]);
        replicas.kill(1);
        replicas.set("POLYARCH_BOOTSTRAP_STATE_BACKEND", second);
        replicas.run_on(1, "config check").ok();
        replicas.set("POLYARCH_STORAGE_STATE_BACKEND", first);
        replicas.run_on(1, "config check").ok();
        replicas.set("POLYARCH_STORAGE_STATE_BACKEND", second);
        let rejected = replicas.run_on(1, "config check");
        assert!(rejected.stderr.contains(&format!("storage convert --to {second}")), "{rejected:?}");
    }
}

#[test]
fn a_misspelled_variable_is_named_and_service_links_are_ignored() {
    let mut replicas = Replicas::new(1);
    replicas.set("POLYARCH_PORT", "udp://10.96.0.7:7400");
    replicas.set("POLYARCH_SERVICE_HOST", "10.96.0.7");
    replicas.set("POLYARCH_HTTP_SERVICE_PORT_HTTPS", "443");
    replicas.set("POLYARCH_HTTP_PORT_443_TCP_ADDR", "10.96.0.8");
    assert_eq!(replicas.run_on(1, "config check --json").ok().json()["warnings"], serde_json::json!([]));

    replicas.set("POLYARCH_STORAGE_DURABILTY", "sync");
    replicas.set("POLYARCH_HTTP_PORT", "8080");
    let named = "POLYARCH_STORAGE_DURABILTY: unknown setting; did you mean POLYARCH_STORAGE_DURABILITY?";
    fs::write(replicas.path("empty.toml"), "").unwrap();
    replicas.run_on(1, "start --config empty.toml").exits(78).says(named).says("POLYARCH_HTTP_PORT: unknown");
    replicas.run_on(1, "config check").exits(2).says(named);
    assert!(replicas.run_on(1, "config check empty.toml").ok().text().contains(named));
    replicas.run_on(1, "repair --config empty.toml").says(named).says("is not initialized");
}

#[test]
fn an_invalid_configuration_has_its_own_exit_status_and_no_error_quotes_a_secret() {
    let replicas = Replicas::new(1);
    let key = fs::read_to_string(replicas.path("certs/node-1.key")).unwrap();
    fs::write(replicas.path("short"), "s3cret\r\n \n").unwrap();
    fs::write(replicas.path("padded"), "s3cret-value \n").unwrap();
    for (name, value, words) in [
        ("POLYARCH_KEY", key.replace('\n', " ").as_str(), "pass the path of the file"),
        ("POLYARCH_BOOTSTRAP_ADMIN_PASSWORD", "s3cret-value", "did you mean POLYARCH_BOOTSTRAP_ADMIN_PASSWORD_FILE?"),
        ("POLYARCH_BOOTSTRAP_ADMIN_PASSWORD_FILE", "s3cret-value", "No such file"),
        ("POLYARCH_BOOTSTRAP_ADMIN_PASSWORD_FILE", "short", "a password must have 8 to 1024 bytes"),
        ("POLYARCH_BOOTSTRAP_ADMIN_PASSWORD_FILE", "padded", "ends with a space"),
        ("POLYARCH_CERT", "certs/missing.pem", "missing.pem"),
        ("POLYARCH_DATA_DIR", "certs", "already contains other files"),
    ] {
        for line in ["start", "config check"] {
            let mut command = replicas.command_on(1, line);
            command.env(name, value);
            let finished = finish(command, b"");
            let printed = finished.text() + &finished.stderr;
            assert!(printed.contains(words) && (line != "start" || finished.code == Some(78)), "{finished:?}");
            assert!(!printed.contains("s3cret") && !printed.contains(key.lines().nth(1).unwrap()), "{printed}");
        }
    }
    assert_eq!(replicas.cluster_id(1), None);
}

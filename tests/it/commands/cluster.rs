//! Fresh volumes, health checks, and members that do not respond.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::json;

use crate::support::{Cluster, EQUAL_MAX, START_MAX, eventually};

#[test]
fn a_fresh_volume_counts_as_empty() {
    let mut cluster = Cluster::prepare(2);
    let backup = cluster.directory().join("backup");
    let volumes = [cluster.node(1).data_dir(), cluster.node(2).data_dir(), backup.clone()];
    volumes.iter().for_each(|volume| fs::create_dir_all(volume.join("lost+found")).unwrap());
    // An interrupted initialization leaves this file.
    volumes[..2].iter().for_each(|volume| fs::write(volume.join("identity.toml.tmp"), "form").unwrap());
    cluster.begin("");
    let (backup, config) = (backup.to_str().unwrap(), cluster.node(2).config());
    cluster.polyarch(["backup", backup, "--node", &cluster.address(1)]).ok();

    cluster.node(2).stop();
    cluster.polyarch(["verify", volumes[1].to_str().unwrap()]).ok();
    let restore = ["restore", backup, "--config", config.to_str().unwrap()];
    fs::remove_dir_all(&volumes[1]).unwrap();
    fs::create_dir_all(volumes[1].join("lost+found")).unwrap();
    cluster.polyarch(restore).ok();
    // This is the state after an interrupted restore, which the next one clears.
    fs::rename(volumes[1].join("identity.toml"), volumes[1].join("restoring.toml")).unwrap();
    cluster.polyarch(restore).ok();
    assert!(volumes[1].join("lost+found").is_dir());

    fs::remove_dir_all(&volumes[1]).unwrap();
    fs::create_dir(&volumes[1]).unwrap();
    fs::write(volumes[1].join("lost+found"), "a user's file").unwrap();
    cluster.polyarch(restore).exits(2);
}

#[test]
fn health_checks_are_plain_text_and_accept_head() {
    let mut cluster = Cluster::prepare(1);
    let address = cluster.unused_address();
    cluster.begin(&format!("[metrics]\nlisten = \"{address}\""));
    let request = |line: &str| {
        let (mut stream, mut response) = (TcpStream::connect(&address).unwrap(), String::new());
        stream.set_read_timeout(Some(START_MAX)).unwrap();
        stream.write_all(format!("{line} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes()).unwrap();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 200"), "{line}: {response}");
        let content_type = head.lines().find_map(|line| line.strip_prefix("content-type: ")).unwrap();
        (content_type.to_owned(), body.to_owned())
    };
    for path in ["/healthz", "/readyz"] {
        assert_eq!(request(&format!("GET {path}")), ("text/plain; charset=utf-8".to_owned(), "ok\n".to_owned()));
        assert_eq!(request(&format!("HEAD {path}")).1, "");
    }
    assert!(request("HEAD /metrics").0.contains("version="));
}

#[test]
fn all_members_are_queried_and_a_silent_one_is_named() {
    let mut cluster = Cluster::start(3);
    let (first, third) = (cluster.address(1), cluster.address(3));
    let mut profile: toml::Table = fs::read_to_string(cluster.profile()).unwrap().parse().unwrap();
    profile["nodes"] = vec![first.clone()].into();
    fs::write(cluster.profile(), profile.to_string()).unwrap();
    let last_line = |text: String| text.lines().last().unwrap().to_owned();
    assert_eq!(last_line(cluster.polyarch(["status", "--all"]).ok().text()), "all 3 members have converged");
    a_node_that_is_behind_a_session_suggests_the_timeout(&cluster);

    // A stopped process keeps its port open and sends nothing.
    cluster.node(3).pause();
    let expected = format!("the 2 members that responded have converged; NO RESPONSE from member 3 ({third})");
    assert_eq!(last_line(cluster.polyarch(["status", "--all", "--timeout", "2s"]).ok().text()), expected);
    let lines = cluster.polyarch(["status", "--all", "--json", "--timeout", "2s"]).ok().json_lines();
    assert_eq!((lines.len(), &lines[2]["node"], &lines[2]["member"]), (3, &json!(third), &json!(3)));

    // This reason is given only if the command stops waiting before the timeout.
    let alarms = eventually("the others to lose their links", START_MAX, || {
        Some(cluster.polyarch(["alarms"]).exits(1).text()).filter(|text| text.contains("have no link to it"))
    });
    assert!(alarms.contains("ALARM no-answer  node 3") && alarms.contains("--explain no-answer"), "{alarms}");
    let silent = cluster.polyarch(["status", "--node", &third, "--timeout", "7s"]).exits(4);
    assert!(!silent.stderr.contains("5s"), "{}", silent.stderr);

    profile["nodes"] = vec![first, third].into();
    fs::write(cluster.profile(), profile.to_string()).unwrap();
    cluster.polyarch(["status", "--all", "--timeout", "2s"]).exits(4).says("no response from member 3");
}

#[test]
fn an_unusable_peer_address_is_only_a_warning() {
    let mut cluster = Cluster::start(1);
    let list = format!("{0}, {0}", cluster.unused_address());
    let node = cluster.node(1);
    node.stop();
    let mut config: toml::Table = fs::read_to_string(node.config()).unwrap().parse().unwrap();
    config.insert("peers".to_owned(), vec![list].into());
    fs::write(node.config(), config.to_string()).unwrap();
    node.serve();
    assert!(fs::read_to_string(node.log()).unwrap().contains("an element of `peers` is unusable"));
}

fn a_node_that_is_behind_a_session_suggests_the_timeout(cluster: &Cluster) {
    cluster.isolate(3);
    let created = cluster.polyarch(["keyspace", "create", "k", "--kind", "mv", "--json"]).ok().json();
    let token = created["token"].as_str().unwrap();
    let get = ["get", "k", "a", "--token", token, "--node", &cluster.address(3), "--timeout", "2s"];
    cluster.polyarch(get).exits(3).says("hint: --timeout");
    cluster.heal(3);
    cluster.wait_until_linked(EQUAL_MAX);
}

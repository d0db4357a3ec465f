//! `polyarch dev`, run outside of the repository.

use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::Stdio;

use serde_json::json;

use crate::support::programs::send_signal;
use crate::support::project::{Dev, Project};
use crate::support::{EQUAL_MAX, START_MAX, STOP_MAX, as_soon_as, eventually, finish, http};

fn names(directory: &Path) -> Vec<String> {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

const KEYSPACES: [&str; 6] = ["counter", "doc", "lww", "mv", "redis-15", "set"];

#[test]
fn dev_and_one_put_make_a_first_write_and_a_second_run_keeps_it() {
    let project = Project::new();
    project.run("put lww hello world").exits(2).says("`polyarch dev`");
    let mut dev = project.start("dev --base-port PORT");
    let text = dev.text();
    let suggested: Vec<&str> =
        text.lines().filter_map(|line| line.split_once("/polyarch ")).map(|(_, rest)| rest).collect();
    assert_eq!(suggested.len(), 5, "{text}");
    assert!(text.lines().any(|line| line.starts_with("  certified  redis://") && line.contains("/15 ")), "{text}");
    let results: Vec<String> =
        suggested.iter().map(|line| finish(project.command(line), b"a password").ok().keeps_silent().text()).collect();
    assert_eq!(results[1], "world");
    assert_eq!(project.keyspaces(), KEYSPACES);
    for server_id in 1..=3 {
        project.run(&format!("increment counter visits --node {}", project.ports.address(server_id))).ok();
    }
    a_named_profile_overrides_the_default(&project);
    project.run("dev").exits(2).says("already running in polyarch-dev");

    assert_eq!(dev.interrupt(), Some(0), "{}", dev.text());
    assert!(project.are_ports_free(), "the nodes stop before the command does");
    assert!(!dev.text().contains("note:"), "{}", dev.text());
    project.run("verify polyarch-dev/data/node-2").ok();
    project.run("dev --nodes 2").exits(2).says("created with --nodes 3").says("omit --nodes");
    project.run("dev --base-port 9").exits(2).says(&format!("created with --base-port {}", project.ports.base()));

    // Node 1 must rejoin its cluster instead of creating another.
    let cluster_id = |node: u32| {
        let identity =
            fs::read_to_string(project.path(&format!("polyarch-dev/data/node-{node}/identity.toml"))).unwrap();
        identity.parse::<toml::Table>().unwrap()["cluster_id"].clone()
    };
    fs::remove_dir_all(project.path("polyarch-dev/data/node-1")).unwrap();
    let _dev = project.start("dev --nodes 3");
    assert_eq!(cluster_id(1), cluster_id(2));
    eventually("the first write", EQUAL_MAX, || (project.run("get lww hello").text() == "world").then_some(()));
    assert_eq!(project.keyspaces(), KEYSPACES);
}

fn a_named_profile_overrides_the_default(project: &Project) {
    let with_variable = |line: &str| {
        let mut command = project.command(line);
        command.env("POLYARCH_PROFILE", "from-variable.toml");
        finish(command, b"")
    };
    with_variable("get lww hello").exits(2).says("from-variable.toml");
    with_variable("get lww hello --profile from-flag.toml").exits(2).says("from-flag.toml");
}

#[test]
fn the_cluster_survives_a_node_and_no_node_survives_sigkill() {
    let project = Project::new();
    let mut dev = project.start("dev --base-port PORT");
    send_signal("KILL", dev.node_pid(1));
    dev.wait_for("node 1 has stopped");
    project.run("put mv key value").ok();
    drop(dev);
    eventually("the nodes to stop", STOP_MAX, || project.are_ports_free().then_some(()));

    // A restart directly after the kill waits for the old nodes.
    drop(project.start("dev"));
    let mut dev = project.start("dev");
    assert_eq!(project.run(&format!("get mv key --node {}", project.ports.address(2))).ok().text(), "value");
    (1..=3).for_each(|server_id| send_signal("KILL", dev.node_pid(server_id)));
    assert_eq!(dev.exit_code(), Some(3));
    assert!(dev.text().contains("all nodes have stopped"), "{}", dev.text());
}

#[test]
fn a_directory_without_gateways_gets_those_whose_ports_are_free() {
    let project = Project::new();
    let (redis, http) = (project.ports.address(2), project.ports.address(3));
    let taken = TcpListener::bind(http).unwrap();
    let mut dev = project.start("dev --nodes 1 --base-port PORT");
    assert!(dev.text().contains("node 1 runs without [http]") && !dev.text().contains("curl"), "{}", dev.text());
    assert_eq!(dev.interrupt(), Some(0));
    drop(taken);
    let dev = project.start("dev");
    for (command, address) in [("redis-cli -u redis", redis), ("curl http", http)] {
        assert!(dev.text().contains(&format!("{command}://{address}")), "{}", dev.text());
        TcpStream::connect(address).unwrap();
    }
}

#[test]
fn concurrent_clusters_pick_their_own_ports_and_keep_them() {
    let project = Project::new();
    let spawn = |nodes: usize| project.spawn(&format!("dev --base-port 0 --json --nodes {nodes} --dir {nodes}"));
    // The gateways of eight nodes reach into a second block of ports.
    let mut clusters = [1, 8].map(spawn);
    for dev in &mut clusters {
        for node in dev.ready()["nodes"].as_array().unwrap() {
            let text = |key: &str| node[key].as_str().unwrap();
            TcpStream::connect(text("redis_url").strip_prefix("redis://").unwrap()).unwrap();
            assert_eq!(http::get(&format!("{}/v1/keyspaces", text("http_url"))).status, 200);
            assert!(fs::read_to_string(text("config")).unwrap().contains(text("address")));
            assert!(Path::new(text("log")).exists());
        }
        assert_eq!(dev.interrupt(), Some(0));
    }
    let first = clusters[0].ready();
    let address = first["nodes"][0]["http_url"].as_str().unwrap().strip_prefix("http://").unwrap();
    let taken = TcpListener::bind(address).unwrap();
    assert_eq!(project.run("dev --base-port 0 --json --dir 1").exits(3).says(address).text(), "");
    drop(taken);
    assert_eq!(spawn(1).ready()["base_port"], first["base_port"]);
}

#[test]
fn the_json_line_is_the_only_output_and_its_reader_can_leave() {
    let project = Project::new();
    fs::write(project.path("schema.toml"), "[keyspaces.orders]\nkind = 'doc'").unwrap();
    let mut command = project.command("dev --nodes 1 --base-port 0 --json --schema schema.toml");
    let output = tempfile::NamedTempFile::new().unwrap();
    command.stdout(Stdio::piped()).stderr(output.reopen().unwrap());
    let mut dev = Dev { child: command.spawn().unwrap(), output };
    let line = BufReader::new(dev.child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let ready: serde_json::Value = serde_json::from_str(&line).unwrap();
    assert!(Path::new(ready["profile"].as_str().unwrap()).exists());
    project.run("put orders first {}").ok();
    assert_eq!(dev.interrupt(), Some(0));

    let mut dev = project.spawn("dev --json");
    dev.ready();
    assert_eq!(dev.interrupt(), Some(0));
    assert_eq!(dev.text().lines().filter(|line| !line.starts_with("note:")).count(), 1, "{}", dev.text());
}

#[test]
fn a_directory_that_json_cannot_name_is_rejected() {
    let project = Project::new();
    for verb in ["certs dev", "dev"] {
        let mut command = project.command(&format!("{verb} --base-port 0 --json --dir"));
        command.arg(OsStr::from_bytes(b"\xff"));
        crate::support::finish(command, b"").exits(2).says("not UTF-8");
    }
}

#[test]
fn only_pages_on_this_machine_may_call_the_api() {
    let project = Project::new();
    let _dev = project.start("dev --nodes 1 --base-port PORT");
    let url = format!("http://{}/v1/keyspaces/doc/keys/k", project.ports.address(3));
    let put = |origin: &str| http::request("PUT", &url, &[&format!("Origin: {origin}")], b"{}");
    for origin in
        ["http://localhost:5173", "http://localhost", "http://127.0.0.1:3000", "http://[::1]:8080", "http://[::1]"]
    {
        let response = put(origin);
        assert_eq!((response.status, http::header(&response.head, "access-control-allow-origin")), (200, Some(origin)));
    }
    for origin in ["http://localhost.example", "http://localhost:80.example", "http://app.example:5173", "null"] {
        assert_eq!(put(origin).status, 403, "{origin}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn the_gateways_move_to_another_address_for_one_run_and_nodes_inherit_no_settings() {
    let project = Project::new();
    let configured = project.ports.address(3);
    let moved = std::net::SocketAddr::from(([127, 0, 0, 2], configured.port()));
    let mut command = project.command("dev --nodes 1 --base-port PORT --listen 127.0.0.2");
    let output = tempfile::NamedTempFile::new().unwrap();
    command.env("POLYARCH_DATA_DIR", "elsewhere").stdin(Stdio::null()).stdout(output.reopen().unwrap());
    let mut dev = Dev { child: command.spawn().unwrap(), output };
    dev.wait_for(&format!("curl http://{moved}"));
    assert!(TcpStream::connect(moved).is_ok() && TcpStream::connect(configured).is_err());
    assert!(!project.path("elsewhere").exists());
    dev.wait_for("The cluster is ready");
    assert_eq!(dev.interrupt(), Some(0));
    let _dev = project.start("dev");
    assert!(TcpStream::connect(configured).is_ok() && TcpStream::connect(moved).is_err());
}

#[test]
fn an_interrupted_first_run_is_completed_by_the_next() {
    let project = Project::new();
    for reached in ["dev.toml", "ca.pem", "data/node-1", "data/node-2"] {
        let _killed = project.spawn("dev --nodes 2 --base-port PORT");
        as_soon_as(reached, START_MAX, || project.path("polyarch-dev").join(reached).exists().then_some(()));
    }
    let mut dev = project.start("dev");
    assert_eq!(project.keyspaces(), KEYSPACES);
    project.run("put lww key value").ok();
    assert_eq!(dev.interrupt(), Some(0));

    fs::remove_dir_all(project.path("polyarch-dev/data")).unwrap();
    let _dev = project.start("dev");
    assert_eq!(project.keyspaces(), KEYSPACES);
    project.run("get lww key").exits(1);
}

#[test]
fn a_port_in_use_is_named_and_leaves_nothing_behind() {
    let project = Project::new();
    let address = project.ports.address(2);
    let _taken = UdpSocket::bind(address).unwrap();
    let expected = format!("UDP port {} for node 2 is already in use", address.port());
    project.run("dev --base-port PORT").exits(2).says(&expected).says("--base-port");
    assert_eq!(names(project.directory.path()), [""; 0]);

    let mut dev = project.start("dev --nodes 1 --dir other --base-port PORT");
    assert!(dev.text().contains("export POLYARCH_PROFILE=/"), "{}", dev.text());
    let status = project.run("status --json --profile other/client.toml").ok().json();
    assert_eq!(status["peers"], json!([]));
    assert_eq!(dev.interrupt(), Some(0));
    let _taken = UdpSocket::bind(project.ports.address(1)).unwrap();
    project.run("dev --dir other").exits(2).says("for node 1 is already in use");
}

#[test]
fn a_directory_with_other_files_is_left_alone() {
    let project = Project::new();
    for (file, problem) in [("notes.txt", "was not created by `polyarch dev`"), ("dev.toml", "did not write")] {
        let directory = project.path("polyarch-dev");
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join(file), "precious = true").unwrap();
        project.run("dev --base-port PORT").exits(2).says(problem).says("--dir");
        assert_eq!(names(&directory), [file]);
        project.run(&format!("dev --base-port PORT --dir polyarch-dev/{file}")).exits(2).says("not a directory");
        fs::remove_dir_all(directory).unwrap();
    }
}

/// Tests are built without optimization unless they run with `--release`, which also turns debug assertions off.
#[test]
fn only_an_unoptimized_build_warns_against_benchmarks_and_production() {
    let project = Project::new();
    let dev = project.start("dev --nodes 1 --base-port PORT");
    let log = project.path("polyarch-dev/node-1.log");
    let bench = project.run("bench idle --seconds 1 --nodes 2 --json").ok();
    assert!(bench.json()["idle"].is_object(), "the warning is not in the JSON output");
    let version = project.run("--version").ok().text();
    assert_eq!(version.split_whitespace().nth(1), Some(env!("CARGO_PKG_VERSION")));
    let mut texts = vec![dev.text(), fs::read_to_string(log).unwrap(), bench.stderr];
    // A build with seeded bugs has a stronger warning in its version.
    if !cfg!(feature = "power-cut") {
        texts.push(version);
    }
    for text in texts {
        assert_eq!(text.contains("not for benchmarks or production"), cfg!(debug_assertions), "{text}");
    }
}

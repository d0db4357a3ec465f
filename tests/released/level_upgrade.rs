//! The upgrade to the newest level, with nodes and clients of the releases since 0.4.0.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::old_binary::{OldBinary, upgrade};
use crate::support::{BINARY, Cluster, EQUAL_MAX, eventually, finish};

/// The `format` in a holder's `identity.toml` of a placement.
fn format_of(cluster: &Cluster, placement: &str, server_id: u32) -> i64 {
    let text = std::fs::read_to_string(cluster.directory_of(placement, server_id).join("identity.toml")).unwrap();
    text.parse::<toml::Table>().unwrap()["format"].as_integer().unwrap()
}

fn restart_holding(cluster: &mut Cluster, server_id: u32, binary: &Path) {
    cluster.node(server_id).stop();
    cluster.permit(server_id, "eu,us");
    cluster.node(server_id).set_binary(binary);
    cluster.node(server_id).serve();
    cluster.wait_until_linked(EQUAL_MAX);
}

/// Sends node 1 the requests that client protocol 2 disguises, and one that ends with an error of 0.4.0.
fn use_old_client(cluster: &Cluster, binary: &Path) {
    let run = |arguments: &str| {
        let mut command = Command::new(binary);
        command.env("POLYARCH_PROFILE", cluster.profile());
        command.args(arguments.split(' ')).args(["--node", &cluster.address(1)]);
        finish(command, b"")
    };
    assert_eq!(run("placement list --json").ok().json_lines().len(), 2);
    assert_eq!(run("keyspace limit redis-0 --json").ok().json()["limit_bytes"], 1 << 20);
    assert_eq!(run("get k key-1 --placement us").ok().text(), "value");
    let rejected = run("placement create asia").exits(3).says("does not permit placement `asia`");
    assert!(!rejected.stderr.contains("behind"), "{}", rejected.stderr);
}

#[test]
#[ignore = "needs release 0.4.0 in POLYARCH_OLD_BINARY; .ci/long runs it"]
fn placements_work_during_an_upgrade_from_0_4_0_and_follow_the_level_of_the_root() {
    let older =
        PathBuf::from(std::env::var_os("POLYARCH_OLD_BINARY").expect("POLYARCH_OLD_BINARY names release 0.4.0"));
    let mut cluster = Cluster::start_of(&older, 2, "");
    restart_holding(&mut cluster, 1, &older);
    restart_holding(&mut cluster, 2, &older);
    cluster.create_placement("eu", &[1, 2]);
    cluster.at(2, "keyspace limit redis-0 1MiB").ok();

    restart_holding(&mut cluster, 1, Path::new(BINARY));
    cluster.create_placement("us", &[1, 2]);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    for id in [1, 2] {
        for placement in ["eu", "us"] {
            cluster.at(id, &format!("put k key-{id} value --placement {placement} --write-concern all")).ok();
            assert_eq!(format_of(&cluster, placement, id), 3, "0.4.0 can open the data");
            assert!(cluster.listed(placement, id).is_some());
        }
        assert_eq!(cluster.at(id, "keyspace limit redis-0 --json").ok().json()["limit_bytes"], 1 << 20);
    }
    use_old_client(&cluster, &older);
    cluster.at(1, "upgrade finish --timeout 2s").exits(4).says("older release");

    restart_holding(&mut cluster, 2, Path::new(BINARY));
    cluster.at(1, "upgrade finish --placement eu").exits(3).says("send it to the root");
    cluster.at(1, "upgrade finish").ok();
    cluster.at(1, "upgrade finish --placement eu").ok();
    for placement in ["eu", "us"] {
        let is_raised = |id: &u32| format_of(&cluster, placement, *id) == 8;
        eventually("the level of the placement", EQUAL_MAX, || [1, 2].iter().all(is_raised).then_some(()));
        assert_eq!(cluster.wait_until_equal_in(placement, &[1, 2])[0]["upgrade_finished"], true);
    }
    use_old_client(&cluster, &older);
}

#[test]
#[ignore = "needs release 0.5.0 in POLYARCH_OLD_BINARY; .ci/long runs it"]
fn clients_and_nodes_of_both_releases_work_during_an_upgrade_from_0_5_0() {
    let older = OldBinary::at_least((0, 5)).path;
    let mut cluster = Cluster::start_of(&older, 2, "");
    cluster.at(1, "keyspace create k --kind lww").ok();
    upgrade(&mut cluster, 1);
    cluster.wait_until_linked(EQUAL_MAX);
    for key in ["a", "b"] {
        cluster.at(2, &format!("put k {key} value --write-concern all")).ok();
    }
    cluster.at(2, "scan k --reverse").exits(3).says("older release");
    assert_eq!(cluster.at(1, "scan k --reverse --keys-only").ok().text(), "b\na\n");
    cluster.at(1, "upgrade finish --timeout 2s").exits(4).says("older release");

    upgrade(&mut cluster, 2);
    cluster.wait_until_linked(EQUAL_MAX);
    cluster.at(1, "upgrade finish").ok();
    let mut old_client = Command::new(&older);
    old_client.env("POLYARCH_PROFILE", cluster.profile()).args(["log", "find", "k", "--json"]);
    assert!(finish(old_client, b"").ok().json_lines().len() >= 2);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    cluster.node(2).stop();
    cluster.node(2).set_binary(&older);
    assert!(!cluster.node(2).try_serve(), "0.5.0 must not open a data directory of format 8");
}

#[test]
#[ignore = "needs release 0.5.0 in POLYARCH_OLD_BINARY; .ci/long runs it"]
fn merge_rules_give_equal_documents_during_an_upgrade_from_0_5_0() {
    let lines = "
        local count = 0
        for _, one in ipairs(candidates) do
          local text, own = tostring(one.value), 0
          for _ in text:gmatch('[^;]+') do own = own + 1 end
          count = math.max(count, own)
        end
        return count";
    let older = OldBinary::at_least((0, 5)).path;
    let mut cluster = Cluster::start_of(&older, 2, "");
    cluster.at(1, "keyspace create d --kind doc").ok();
    let definition =
        b"local best = 0 for _, one in ipairs(candidates) do best = math.max(best, one.value) end return best";
    cluster.at_with_input(1, "merge define first -", definition).ok();
    upgrade(&mut cluster, 1);
    cluster.wait_until_linked(EQUAL_MAX);
    cluster.at_with_input(1, "merge define lines -", lines.as_bytes()).ok();
    cluster.at(1, "merge set d /own=first /n=max /text=lines").ok();
    cluster.at(1, "merge add d /site=prefer:1").exits(3).says("upgrade finish");
    cluster.at(2, "merge add d /site=prefer:1").exits(3).says("no merge rule");
    let text = "a line;".repeat(15_000);
    let first = format!(r#"{{"own":2,"n":20.0,"site":1,"text":"{text}"}}"#);
    cluster.at_with_input(1, "put d k - --write-concern all", first.as_bytes()).ok();
    cluster.at(2, r#"put d k {"own":1,"n":20,"site":2,"text":"x"} --nothing-seen --write-concern all"#).ok();
    let expect = |cluster: &Cluster, document: &str| {
        cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
        for server_id in [1, 2] {
            assert_eq!(cluster.at(server_id, "get d k").ok().text().trim_end(), document);
        }
    };
    expect(&cluster, r#"{"n":20.0,"own":2,"site":2,"text":"x"}"#);

    upgrade(&mut cluster, 2);
    cluster.wait_until_linked(EQUAL_MAX);
    cluster.at(1, "upgrade finish").ok();
    cluster.at(1, "merge add d /site=prefer:1").ok();
    expect(&cluster, r#"{"n":20,"own":2,"site":1,"text":15000}"#);
}

#[test]
#[ignore = "needs release 0.5.0 in POLYARCH_OLD_BINARY; .ci/long runs it"]
fn declarations_wait_for_an_upgrade_from_0_5_0_and_then_serve_its_clients() {
    let older = OldBinary::at_least((0, 5)).path;
    let mut cluster = Cluster::start_of(&older, 2, "");
    cluster.at(1, "keyspace create d --kind doc").ok();
    cluster.at(1, r#"put d k {"name":"tea","stock":10,"tags":["a"]} --write-concern all"#).ok();
    for server_id in [1, 2] {
        upgrade(&mut cluster, server_id);
        cluster.wait_until_linked(EQUAL_MAX);
        cluster.at(1, "merge add d /stock=@sum").exits(3).says("upgrade finish");
        cluster.at(1, "keyspace require d /name").exits(3).says("upgrade finish");
        cluster.at(1, "increment d k 1 --field /stock").exits(3);
        let context = cluster.at(1, "get d k --json").ok().json()["context"].as_str().unwrap().to_owned();
        let document = format!(r#"{{"name":"tea","seen":{server_id},"stock":10,"tags":["a"]}}"#);
        cluster.at(2, &format!("put d k {document} --context {context} --write-concern all")).ok();
    }
    cluster.at(1, "upgrade finish").ok();
    for line in ["merge set d /stock=@sum /tags=@set", "keyspace require d /name", "merge convert d"] {
        cluster.at(1, line).ok();
    }
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);

    let old_client = |server_id, line: &str| {
        let mut command = Command::new(&older);
        command.env("POLYARCH_PROFILE", cluster.profile());
        command.args(line.split(' ')).args(["--node", &cluster.address(server_id)]);
        finish(command, b"")
    };
    let context = old_client(1, "get d k --json").ok().json()["context"].as_str().unwrap().to_owned();
    let put = |server_id, tags: &str| {
        let document = format!(r#"{{"name":"tea","stock":9,"tags":{tags}}}"#);
        old_client(server_id, &format!("put d k {document} --context {context} --write-concern all"))
    };
    put(1, "[]").ok();
    put(2, r#"["a","b"]"#).ok();
    assert_eq!(old_client(1, "get d k").ok().text().trim_end(), r#"{"name":"tea","stock":8,"tags":["b"]}"#);
    old_client(1, "put d k {}").exits(3).says("/name");
    old_client(1, "delete d k").ok();
    assert_ne!(put(1, "[]").code, Some(0));
    old_client(1, "get d k").exits(1);
}

#[test]
#[ignore = "needs release 0.6.0 or later in POLYARCH_OLD_BINARY; .ci/long runs it"]
fn declared_forms_merge_alike_during_an_upgrade_from_0_6_0() {
    let older = OldBinary::at_least((0, 6));
    let mut cluster = Cluster::start_of(&older.path, 2, "");
    cluster.at(1, "keyspace create d --kind doc --require /name").ok();
    cluster.at(1, "merge set d /stock=@sum /tags=@set").ok();
    cluster.at(1, r#"put d k {"name":"tea","stock":10,"tags":["a"]} --write-concern all"#).ok();
    upgrade(&mut cluster, 1);
    cluster.wait_until_linked(EQUAL_MAX);

    // Each release gets a context of the other.
    let context_of = |id| cluster.at(id, "get d k --json").ok().json()["context"].as_str().unwrap().to_owned();
    for (server_id, context, tags) in [(1, context_of(2), "[]"), (2, context_of(1), r#"["a","b"]"#)] {
        let document = format!(r#"{{"name":"tea","stock":9,"tags":{tags}}}"#);
        cluster.at(server_id, &format!("put d k {document} --context {context}")).ok();
    }
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    for server_id in [1, 2] {
        assert_eq!(cluster.at(server_id, "get d k").ok().text().trim_end(), r#"{"name":"tea","stock":8,"tags":["b"]}"#);
    }

    if older.is_before((0, 7)) {
        return;
    }
    if !older.is_before((0, 8)) {
        use_guard_and_history(&cluster);
    }
    // A cluster of 0.7.0 has types without `upgrade finish`, and a node can return to that release.
    cluster.at(1, "keyspace type d /name=text --write-concern all").ok();
    restart_holding(&mut cluster, 1, &older.path);
    for server_id in [1, 2] {
        assert_eq!(cluster.at(server_id, "find d /name=TEA --keys-only").ok().text(), "k\n");
    }
}

/// A cluster of 0.8.0 has both without `upgrade finish`. Each node applies the settings and reads the entries of the other.
fn use_guard_and_history(cluster: &Cluster) {
    let schema = "[keyspaces.g]\nkind = 'doc'\nhistory.into = 'h'\nguards.final.when = ['/stage=paid']";
    cluster.at_with_input(1, "schema apply -", schema.as_bytes()).ok();
    for server_id in [1, 2] {
        cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
        cluster.at(server_id, &format!(r#"put g k {{"stage":"paid","site":{server_id}}} --write-concern all"#)).ok();
    }
    for server_id in [1, 2] {
        cluster.at(server_id, "guard try g k --as jwt:ada --delete").exits(1).says("guard `final`");
        assert_eq!(cluster.at(server_id, "history g k --json").ok().json_lines().len(), 2);
    }
}

/// Twelve members are enough for the messages of large clusters, which 0.6.0 must never receive.
#[test]
#[ignore = "needs release 0.6.0 or later in POLYARCH_OLD_BINARY; .ci/long runs it"]
fn a_star_replicates_through_an_old_and_a_new_hub_during_an_upgrade_from_0_6_0() {
    let mut cluster = Cluster::prepare_of(&OldBinary::at_least((0, 6)).path, 12);
    cluster.begin_star();
    cluster.wait_until_equal(&cluster.server_ids(), EQUAL_MAX);
    (1..=12).step_by(2).for_each(|id| upgrade(&mut cluster, id));
    let mut written = 0;
    for hub in [1, 2] {
        let running = Vec::from_iter(hub..=12);
        cluster.restart_together(&[11, 12]);
        for id in &running {
            cluster.at(*id, &format!("put k key-{written} value")).ok();
            written += 1;
        }
        cluster.wait_until_equal(&running, EQUAL_MAX);
        for id in running {
            assert_eq!(cluster.at(id, "scan k --json").ok().json_lines().len(), written);
            let log = std::fs::read_to_string(cluster.node(id).log()).unwrap();
            assert!(!log.contains("does not support"), "{log}");
        }
        cluster.node(hub).kill();
    }
}

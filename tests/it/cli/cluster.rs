//! Cluster commands: topologies, members and events.

use serde_json::{Value, json};

use crate::support::{Cluster, EQUAL_MAX, eventually};

pub(super) fn an_invalid_topology_is_rejected(cluster: &Cluster) {
    let set = |words: &str| cluster.polyarch(["topology", "set"].into_iter().chain(words.split(' ')));
    set("star --edges 1-2").exits(2).says("error: --edges applies only to a custom topology");
    set("custom").exits(2).says("error: a custom topology needs --edges, such as --edges 1-2,2-3");
    set("ring --hubs 1").exits(2).says("error: --hubs applies only to a star topology");
    set("custom --edges 1-2,3").exits(2).says("`3` is not a pair of server ids, such as 1-2");
    set("star --hubs 0").exits(2).says("--hubs");
    set("torus").exits(2).says("[possible values: mesh, ring, star, custom]");
    set("star --hubs 1,9").exits(3).says("error: 9 is not a member of this cluster");
    set("star --hubs 1,1").exits(3).says("error: hub 1 is given twice");
    set("custom --edges 1-2,2-9").exits(3).says("error: 9 is not a member of this cluster");
    set("custom --edges 1-2").exits(3).says("error: there is no path from member 1 to member 3; add a link");
    assert_eq!(shown(cluster, 1)["topology"], "mesh", "nothing was changed");
    let app = cluster.directory().join("client-app.toml");
    let as_app = ["topology", "set", "ring", "--profile", app.to_str().unwrap()];
    cluster.polyarch(as_app).exits(3).says("`app` is not permitted to administer");
}

pub(super) fn a_topology_is_set_at_any_node_and_shown_by_all(cluster: &Cluster) {
    let written = cluster.polyarch(["topology", "set", "star", "--hubs", "2", "--json"]).ok().json();
    assert!(written["gtid"].is_string() && written["token"].is_string(), "{written}");
    let star = [1, 3].map(|spoke: u32| json!({"ends": [spoke.min(2), spoke.max(2)], "planned": true, "up": true}));
    eventually("all to see a star and no link beside it", EQUAL_MAX, || {
        cluster.server_ids().iter().all(|id| shown(cluster, *id)["links"] == json!(star)).then_some(())
    });
    let object = shown(cluster, 3);
    assert_eq!(object["topology"], "star:2");
    let member = json!({"server_id": 1, "name": "node-1", "status": "active", "reachable": true});
    assert_eq!(object["members"][0], member);

    let drawn = cluster.polyarch(["topology", "show", "--node", &cluster.address(3)]).ok().text();
    let expected = "star:2, as node 3 sees it: 3 members, 2 links up, 0 planned but down, 0 unplanned\n";
    assert!(drawn.starts_with(expected), "{drawn}");
    assert!(drawn.contains("\n  2  # \\ #   node-2 (active)\n"), "{drawn}");
    let status = cluster.polyarch(["status", "--node", &cluster.address(1)]).ok().text();
    assert!(status.contains("member 3 (node-3)  reachable through other members, not compared here"), "{status}");
    assert!(status.contains("note   this node does not know the progress of unlinked members"), "{status}");

    cluster.polyarch(["topology", "set", "mesh"]).ok().keeps_silent();
    cluster.wait_until_linked(EQUAL_MAX);
    let status = cluster.polyarch(["status", "--node", &cluster.address(1)]).ok().text();
    assert!(!status.contains("  note   "), "{status}");
}

pub(super) fn a_member_is_drained_removed_and_readmitted(cluster: &Cluster) {
    let (at_1, at_3) = (cluster.address(1), cluster.address(3));
    let node = |verb: &str, id: &str| cluster.polyarch(["node", verb, id, "--node", &at_1]);
    node("drain", "9").exits(3).says("member 9 is unknown to this node");
    node("drain", "0").exits(2).says("SERVER_ID");
    node("remove", "3").exits(3).says("error: member 3 is active: drain it first").says("--force");
    node("rejoin", "3").exits(3).says("error: member 3 is active: it is already a member");
    let listed = cluster.polyarch(["node", "list", "--node", &at_1]).ok().text();
    let lines: String = cluster
        .server_ids()
        .iter()
        .map(|id| {
            let how = if *id == 1 { "this node" } else { "linked" };
            format!("{id}\tnode-{id}\tactive\t{how}\t{}\n", cluster.address(*id))
        })
        .collect();
    assert_eq!(listed, lines);

    // When the member drains itself, another member must also receive the end of the drain.
    let drained = cluster.polyarch(["node", "drain", "3", "--json", "--node", &at_3]).ok().json();
    assert!(drained["gtid"].is_string(), "{drained}");
    assert_eq!(member(cluster, 3, 3)["status"], "down");
    let refused = cluster.polyarch(["put", "notes", "late", "v", "--node", &at_3]).exits(3);
    refused.says("error: this member is down and rejects writes; use another node").says("polyarch node rejoin");
    until_known_as(cluster, 1, 3, "down");
    node("drain", "3").ok();

    node("remove", "3").ok().keeps_silent();
    until_known_as(cluster, 3, 3, "removed");
    assert_eq!(shown(cluster, 1)["members"].as_array().map(Vec::len), Some(2), "nobody plans for it");
    cluster.polyarch(["put", "notes", "late", "v", "--node", &at_3]).exits(3).says("error: this member is removed");
    let drawn = cluster.polyarch(["topology", "show", "--node", &at_3]).ok().text();
    assert!(drawn.contains("this member was removed: it has no links"), "{drawn}");
    node("remove", "3").exits(3).says("error: member 3 is removed: it is already removed");
    let rejoin = cluster.polyarch(["node", "rejoin", "3", "--node", &at_3]).exits(3);
    rejoin.says("hint: a removed member cannot reach the other members");
    // Use any node of the profile. The removed member could not readmit itself, because the others ignore it.
    cluster.polyarch(["node", "rejoin", "3"]).ok().keeps_silent();
    cluster.server_ids().iter().for_each(|at| until_known_as(cluster, *at, 3, "active"));
    cluster.wait_until_linked(EQUAL_MAX);
    cluster.polyarch(["put", "notes", "late", "v", "--node", &at_3]).ok();
    cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);
}

pub(super) fn concurrent_topology_changes_raise_an_alarm_at_every_node(cluster: &Cluster) {
    cluster.isolate(3);
    until_alarmed(cluster, "not-reached", &[1, 2, 3]);
    for (topology, at) in [("mesh", 1), ("ring", 3)] {
        cluster.polyarch(["topology", "set", topology, "--node", &cluster.address(at)]).ok();
        assert_eq!(shown(cluster, at)["topology"], topology);
    }
    cluster.heal(3);
    cluster.wait_until_linked(EQUAL_MAX);
    for at in cluster.server_ids() {
        let alarms = events(cluster, at, &["--alarms"]);
        let lost = alarms.iter().filter(|event| text(event).starts_with("two topologies were set concurrently, "));
        assert_eq!(lost.count(), 1, "at node {at}: {alarms:#?}");
        assert!(alarms.iter().all(|event| event["alarm"] == true), "{alarms:#?}");
    }
    until_alarmed(cluster, "topology-lost", &[1, 2, 3]);
    let alarms = cluster.polyarch(["alarms", "--node", &cluster.address(2)]).exits(1).text();
    assert!(alarms.contains("ALARM topology-lost  node 2 since 2"), "{alarms}");
    assert!(alarms.contains("\n  details: polyarch alarms --explain topology-lost\n"), "{alarms}");

    cluster.polyarch(["topology", "set", "mesh"]).ok();
    cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);
    // A loaded machine can briefly cause a clock alarm.
    let alarms = eventually("no alarm to hold", EQUAL_MAX, || {
        let alarms = cluster.polyarch(["alarms"]);
        (alarms.code == Some(0)).then_some(alarms)
    });
    assert!(alarms.text().ends_with("no active alarms; members queried: 1, 2, 3\n"), "{}", alarms.text());
}

pub(super) fn events_are_listed_newest_last(cluster: &Cluster) {
    let all = events(cluster, 1, &["--limit", "1000"]);
    // The node may receive the start and the end of the drain together.
    for told in ["the topology is star:2", "member 3 changed from active to d", "link to member 3 is up"] {
        let is_told = |event: &Value| text(event).starts_with(told) && event["alarm"] == false;
        assert!(all.iter().any(is_told), "{told}: {all:#?}");
    }
    let times: Vec<_> = all.iter().map(|event| event["time_ms"].as_u64().expect("a time")).collect();
    assert!(times.is_sorted(), "{times:?}");
    assert_eq!(events(cluster, 1, &["--limit", "2"]), all[all.len() - 2..]);
    let at_1 = cluster.address(1);
    let last = cluster.polyarch(["events", "--limit", "1", "--node", &at_1]).ok().text();
    let (time, said) = last.trim_end().split_once("  ").expect("a time and a text");
    assert!(time.len() == "2025-12-05T16:00:00.000Z".len() && time.ends_with('Z'), "{last}");
    assert_eq!(said.trim_start_matches("ALARM  "), text(&all[all.len() - 1]));
    let alarms = cluster.polyarch(["events", "--alarms", "--limit", "1", "--node", &at_1]).ok().text();
    assert!(alarms.lines().count() == 1 && alarms.contains("Z  ALARM  "), "{alarms}");

    let merged = cluster.polyarch(["events", "--all-nodes", "--json", "--limit", "3000"]).ok().json_lines();
    let times: Vec<_> = merged.iter().map(|event| event["time_ms"].as_u64().expect("a time")).collect();
    assert!(times.is_sorted() && merged.len() > all.len(), "{merged:#?}");
    assert!(cluster.server_ids().iter().all(|id| merged.iter().any(|event| event["server_id"] == *id)));
}

/// Waits until these nodes have an alarm of this name, and the command's exit status reports it.
fn until_alarmed(cluster: &Cluster, name: &str, nodes: &[u32]) {
    eventually(&format!("nodes {nodes:?} to have the alarm {name}"), EQUAL_MAX, || {
        let asked = cluster.polyarch(["alarms", "--json"]);
        let alarms = asked.json_lines();
        let has = |id: &u32| alarms.iter().any(|alarm| alarm["server_id"] == *id && alarm["name"] == name);
        (asked.code == Some(1) && nodes.iter().all(has)).then_some(())
    });
}

fn shown(cluster: &Cluster, at: u32) -> Value {
    cluster.polyarch(["topology", "show", "--json", "--node", &cluster.address(at)]).ok().json()
}

fn member(cluster: &Cluster, at: u32, server_id: u32) -> Value {
    let listed = cluster.polyarch(["node", "list", "--json", "--node", &cluster.address(at)]).ok().json_lines();
    let is_it = |member: &Value| member["server_id"] == server_id;
    listed.into_iter().find(is_it).unwrap_or_else(|| panic!("node {at} lists no member {server_id}"))
}

fn until_known_as(cluster: &Cluster, at: u32, server_id: u32, status: &str) {
    eventually(&format!("node {at} to know member {server_id} as {status}"), EQUAL_MAX, || {
        (member(cluster, at, server_id)["status"] == status).then_some(())
    });
}

fn events(cluster: &Cluster, at: u32, how: &[&str]) -> Vec<Value> {
    cluster.polyarch([&["events", "--json", "--node", &cluster.address(at)], how].concat()).ok().json_lines()
}

fn text(event: &Value) -> &str {
    event["text"].as_str().expect("an event has a text")
}

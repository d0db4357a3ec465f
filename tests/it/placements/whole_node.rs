//! Readiness, logins and commands cover a node's placements, or name what they leave out.

use std::fs;

use crate::availability::probes::{PASSWORD, await_readiness, enable_probes, http, open_gateways};
use crate::support::placements::HELD_WITHIN;
use crate::support::{Cluster, EQUAL_MAX, eventually};

const CONVERGED: &str = "all 2 members have converged";

/// Two holders of `eu`, whose keyspace `k` has one key. Node 2 has the probes.
fn two_holders(settings: &str) -> Cluster {
    let mut cluster = Cluster::prepare(2);
    cluster.permit(1, "eu");
    cluster.permit(2, "eu");
    enable_probes(&mut cluster, 2);
    cluster.begin(settings);
    cluster.create_placement("eu", &[1, 2]);
    cluster.at(1, "put k key of-eu --write-concern all --placement eu").ok();
    await_active_holders(&cluster);
    cluster
}

/// Waits until both nodes list both as active holders.
fn await_active_holders(cluster: &Cluster) {
    let lists_both = |server_id| {
        let listed = cluster.listed("eu", server_id);
        listed.is_some_and(|line| (0..2).all(|index| line["holders"][index]["status"] == "active"))
    };
    eventually("two active holders", HELD_WITHIN, || (lists_both(1) && lists_both(2)).then_some(()));
}

#[track_caller]
fn await_verdict(cluster: &Cluster, verdict: &str) -> String {
    eventually(verdict, HELD_WITHIN, || {
        let text = cluster.polyarch(["status", "--all"]).text();
        (text.lines().last() == Some(verdict)).then_some(text)
    })
}

fn empty_disk(cluster: &mut Cluster, server_id: u32) {
    let node = cluster.node(server_id);
    node.kill();
    fs::remove_dir_all(node.data_dir()).unwrap();
    node.join();
}

fn readiness(cluster: &Cluster) -> Option<u16> {
    http(cluster.unused_address(), "GET /readyz", "", "")
}

#[test]
fn disks_that_are_replaced_on_readiness_lose_no_placement() {
    let mut cluster = two_holders(&open_gateways());
    cluster.at(1, "user add app --write * --placement eu").ok();
    cluster.at_with_input(1, "user password app --placement eu", PASSWORD.as_bytes()).ok();
    let token = cluster.at(1, "user token app --placement eu").ok().text().trim().to_owned();
    let bearer = format!("Authorization: Bearer {token}\r\n");

    // The root arrives, and the placement cannot.
    cluster.at(1, "link cut 2 --placement eu").ok();
    empty_disk(&mut cluster, 2);
    cluster.node(2).serve();
    eventually("node 2 to begin its copy", HELD_WITHIN, || {
        assert_eq!(readiness(&cluster), Some(503));
        cluster.status_in("eu", 2)
    });
    let text = await_verdict(&cluster, "all 2 members are equal in the root; NOT CONVERGED: placement eu");
    assert!(text.contains("placement eu: member 2 is still loading it"), "{text}");
    assert_eq!(readiness(&cluster), Some(503));
    cluster.redis(2).rejects(&format!("AUTH {token}"), "LOADING");
    cluster.redis(2).rejects("AUTH app@eu any-password", "LOADING");
    assert_eq!(http(cluster.gateway(2, "http"), "GET /v1/me", &bearer, ""), Some(503));

    cluster.at(1, "link heal 2 --no-wait --placement eu").ok();
    await_readiness(&cluster, 200);
    cluster.redis(2).expect(&format!("AUTH {token}"), "OK");
    empty_disk(&mut cluster, 1);

    // A holder that has its data needs no other holder to be ready.
    cluster.node(2).kill();
    cluster.node(2).serve();
    await_readiness(&cluster, 200);
    cluster.node(1).serve();
    cluster.wait_until_equal_in("eu", &[1, 2]);
    assert_eq!(cluster.at(1, "get k key --placement eu").ok().text().trim(), "of-eu");
}

#[test]
fn a_renewal_keeps_the_placements_of_a_certificate() {
    let cluster = Cluster::prepare(1);
    let directory = cluster.directory().join("orders").display().to_string();
    let certs = |line: &str| cluster.polyarch(format!("certs {line} --dir {directory}").split(' '));
    let placements = |server_id: u32| {
        let file = format!("{directory}/node-{server_id}.pem");
        cluster.polyarch(["certs", "show", "--json", &file]).ok().json()["placements"].to_string()
    };
    certs("cluster --cluster orders --nodes 1 --placement shop-*").ok();
    certs("node --server-id 1 --overwrite").ok().says("keeps `--placement shop-*`");
    assert_eq!(placements(1), r#"["shop-*"]"#);

    certs("cluster --cluster orders --nodes 1 --placement shop-07").ok();
    certs("cluster --cluster orders --nodes 1 --placement eu").exits(2).says("does not permit placement `eu`");
    certs("cluster --cluster orders --nodes 2 --placement eu").ok().says("node-1.pem exists and does not permit");
    assert_eq!([1, 2].map(placements), [r#"["shop-*"]"#, r#"["eu"]"#]);

    certs("node --server-id 1 --overwrite --no-placements --placement eu").exits(2);
    certs("node --server-id 1 --overwrite --no-placements").ok().says("the new one does not");
    assert_eq!(placements(1), "null");
}

#[test]
fn a_holder_whose_certificate_omits_its_placement_is_not_ready() {
    let mut cluster = two_holders("");
    cluster.node(2).kill();
    cluster.permit(2, "");
    cluster.node(2).serve();
    assert_eq!(readiness(&cluster), Some(503));
    cluster.wait_until_linked(EQUAL_MAX);
    cluster.polyarch(["status", "--all"]).exits(6).says("placement `eu` is not covered: it is closed on member 2");
    cluster.polyarch(["status", "--all", "--allow-partial"]).ok().says("placement `eu` is not covered");
    cluster.polyarch(["events", "--all-nodes"]).exits(6).says("placement `eu`");
    cluster.at(2, "quarantine list").exits(6).says("placement `eu`");
    cluster.at(2, "doctor").exits(6).says("placement `eu`");
    assert_eq!(readiness(&cluster), Some(503));

    // An empty disk does not hide the missing copy.
    empty_disk(&mut cluster, 2);
    cluster.node(2).serve();
    eventually("the alarm", HELD_WITHIN, || {
        assert_eq!(readiness(&cluster), Some(503));
        cluster.at(2, "alarms").text().contains("ALARM placement-closed").then_some(())
    });
    eventually("the erasure", HELD_WITHIN, || (cluster.at(2, "placement erase eu").code == Some(0)).then_some(()));
    await_readiness(&cluster, 200);
}

#[test]
fn status_verify_repair_and_conversion_cover_the_placements() {
    let mut cluster = two_holders("");
    cluster.at(1, "link cut 2 --placement eu").ok();
    cluster.at(1, "put k apart value --placement eu").ok();
    await_verdict(&cluster, "all 2 members are equal in the root; NOT CONVERGED: placement eu");
    let lines = cluster.polyarch(["status", "--all", "--json"]).ok().json_lines();
    let copies: Vec<_> = lines.iter().map(|line| &line["placements"][0]).collect();
    assert_eq!(copies.len(), 2);
    assert!(copies.iter().all(|copy| copy["converged"] == false), "{copies:#?}");
    assert_ne!(copies[0]["applied"], copies[1]["applied"]);
    cluster.at(1, "link heal 2 --placement eu").ok();
    assert!(await_verdict(&cluster, CONVERGED).contains("placement eu: all 2 holders are equal"));
    cluster.at(1, "diff 2 --wait 60").exits(6).says("`--placement eu`");
    cluster.at(1, "diff 2 --wait 60 --placement eu").ok();
    cluster.at(1, "quiesce --all").exits(6).says("nothing was paused").says("`--placement eu`");
    let events = cluster.polyarch(["events", "--all-nodes", "--json", "--limit", "1000"]).ok().json_lines();
    assert!(events.iter().any(|event| event["placement"] == "eu"), "{events:#?}");

    cluster.node(1).kill();
    for segment in fs::read_dir(cluster.directory_of("eu", 1).join("log")).unwrap().flatten() {
        let mut bytes = fs::read(segment.path()).unwrap();
        if let Some(at) = bytes.windows(5).position(|window| window == b"of-eu") {
            bytes[at] ^= 1;
            fs::write(segment.path(), bytes).unwrap();
        }
    }
    let data = cluster.node(1).data_dir().display().to_string();
    let config = cluster.node(1).config().display().to_string();
    let report = cluster.polyarch(["verify", &data, "--json"]).exits(3).json();
    assert_eq!([&report["clean"], &report["placements"][0]["clean"]], [false, false]);
    assert!(report["problems"][0]["place"].as_str().unwrap().starts_with("placement eu"), "{report:#}");
    let repaired = cluster.polyarch(["repair", "--config", &config, "--json"]).ok().json();
    assert_eq!([&repaired["repaired"], &repaired["placements"][0]["repaired"]], [false, true]);
    cluster.node(1).serve();
    cluster.wait_until_equal_in("eu", &[1, 2]);

    cluster.node(1).stop();
    let converted =
        cluster.polyarch(["storage", "convert", "--to", "fjall", "--config", &config, "--json"]).ok().json();
    assert_eq!([&converted["placements"][0]["placement"], &converted["placements"][0]["to"]], ["eu", "fjall"]);
    cluster.polyarch(["verify", &data]).ok();
    cluster.node(1).serve();
    assert_eq!(cluster.at(1, "get k key --placement eu").ok().text().trim(), "of-eu");
}

#[test]
fn a_removal_covers_the_placements_and_spares_a_last_holder() {
    let mut cluster = Cluster::start_holding(&["eu", "eu,shop"], "");
    cluster.create_placement("eu", &[1, 2]);
    cluster.create_placement("shop", &[2]);
    await_active_holders(&cluster);
    eventually("node 1 to list the shop", HELD_WITHIN, || cluster.listed("shop", 1));
    cluster.at(1, "node drain 2").exits(3).says("it holds eu, shop");
    cluster.at(1, "node drain 2 --all-placements").exits(6).says("`shop` is not covered: member 2 is its last holder");

    cluster.node(2).kill();
    cluster.at(1, "node remove 2 --force").exits(6).says("nothing was changed").says("`shop`");
    assert_eq!(cluster.status(1).unwrap()["peers"][0]["status"], "active");
    assert_eq!(cluster.status_in("eu", 1).unwrap()["peers"][0]["status"], "active");
    cluster.at(1, "node remove 2 --force --allow-partial").ok().says("`shop` is not covered");
    assert_eq!(cluster.status(1).unwrap()["peers"][0]["status"], "removed");
    assert_eq!(cluster.status_in("eu", 1).unwrap()["peers"][0]["status"], "removed");
}

#[test]
fn a_drain_names_the_placement_whose_voters_must_change() {
    let cluster = two_holders("");
    cluster.at(1, "certify voters 1 --placement eu").ok();
    cluster.at(1, "node drain 1 --all-placements").exits(6).says("add --placement eu to that command");
}

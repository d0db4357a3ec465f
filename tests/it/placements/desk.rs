//! The commands for many sites. `.ci/chain` runs them behind NAT.

use std::fs;
use std::process::Stdio;

use serde_json::Value;

use crate::support::{Cluster, EQUAL_MAX, command, eventually, programs};

fn sites(cluster: &Cluster) -> Vec<Value> {
    cluster.at(1, "site list --json").ok().json_lines()
}

#[test]
fn a_pattern_totals_exactly_and_names_the_shop_that_is_away() {
    let mut cluster = Cluster::start_holding(&["shop-*", "shop-b"], "");
    cluster.create_placement("shop-a", &[1]);
    cluster.create_placement("shop-b", &[1, 2]);
    let schema = cluster.directory().join("shop.toml");
    fs::write(&schema, "keyspaces.orders.kind = 'doc'").unwrap();
    for _ in 0..2 {
        cluster.at(1, &format!("schema apply {} --placement shop-*", schema.display())).ok().says("2 placements");
        cluster.at(1, "user add till --write orders --placement shop-*").ok();
    }
    cluster.at(1, r#"put orders 1 {"total":0.1} --placement shop-a"#).ok();
    cluster.at(1, r#"put orders 1 {"total":0.2} --placement shop-b"#).ok();
    let sum = "report orders --sum /total --placement shop-*";
    let total = "count\tsum(/total)\n2\t0.3\n";
    assert_eq!(cluster.at(1, sum).ok().text(), total);
    cluster.at(1, "report orders --placement kiosk-*").exits(2).says("no placement matches");

    // As that of a shop that was just invited.
    cluster.create_placement("shop-c", &[1]);
    assert_eq!(cluster.at(1, sum).ok().says("without this keyspace: shop-c").text(), total);
    let found = cluster.at(1, "find orders /total>0.1 --keys-only --placement shop-*");
    assert_eq!(found.ok().text(), "shop-b\t1\n");
    cluster.at(1, "find odrers --placement shop-*").exits(3).says("odrers");
    cluster.at(1, "conflicts list --keyspace orders --placement shop-*").ok().says("2 placements");
    assert_eq!(cluster.at(1, "keyspace list --json --placement shop-*").ok().json_lines().len(), 5);
    let schema = cluster.at(1, "schema export --placement shop-a,shop-b").ok().text();
    assert!(schema.starts_with("# Placements: shop-a, shop-b\n"), "{schema}");

    sites(&cluster);
    cluster.node(2).kill();
    // Before the hub has noticed.
    cluster.at(1, "report orders --placement shop-b").exits(6).says("(member 2)");
    cluster.at(1, "export orders --placement shop-b").exits(6).says("(member 2)");
    cluster.at(1, "export orders --placement shop-b --allow-partial").ok();
    eventually("the absence", EQUAL_MAX, || {
        let is_away = cluster.status_in("shop-b", 1)?["peers"][0]["reachable"] == false;
        (is_away && sites(&cluster)[1]["reachable"] == false).then_some(())
    });
    cluster.at(1, sum).exits(6).says("(member 2) has been away since");
}

#[test]
fn a_renewal_reaches_a_member_without_its_files_and_outlasts_a_restart() {
    let mut cluster = Cluster::start_holding(&["shop-*", "shop-b"], "");
    cluster.create_placement("shop-b", &[1, 2]);
    let desk = tempfile::tempdir().unwrap();
    for name in ["ca.pem", "ca.key", "node-1.pem", "node-2.pem"] {
        fs::copy(cluster.directory().join(name), desk.path().join(name)).unwrap();
    }
    let expiry = |cluster: &Cluster| sites(cluster)[1]["certificate_expiry_ms"].as_u64().unwrap();
    let before = expiry(&cluster);
    cluster.at(1, &format!("certs renew --days 2000 --timeout 60s --dir {}", desk.path().display())).ok();
    let renewed = expiry(&cluster);
    assert!(renewed > before + 1_000 * 86_400_000);
    cluster.node(2).kill();
    cluster.node(2).serve();
    cluster.wait_until_linked(EQUAL_MAX);
    cluster.wait_until_equal_in("shop-b", &[1, 2]);
    assert_eq!(expiry(&cluster), renewed);
}

#[test]
fn after_a_restore_a_replaced_machine_is_revoked_again_and_a_newer_site_keeps_its_key() {
    let mut cluster = Cluster::start_holding(&["shop-*"], "");
    let directory = cluster.directory().display().to_string();
    let site = |cluster: &Cluster, line: &str| cluster.at(1, &format!("site {line} --dir {directory}"));
    let revoked = |cluster: &Cluster| cluster.at(1, "certs revoked").ok().text();
    site(&cluster, &format!("invite shop-a --out {directory}/first")).ok();
    let image = cluster.node(1).stop_and_take_image();
    cluster.node(1).serve();
    site(&cluster, &format!("invite shop-a --replace --out {directory}/second")).ok();
    site(&cluster, &format!("invite shop-b --out {directory}/third")).ok();
    let stolen = revoked(&cluster);
    assert_eq!(stolen.lines().count(), 1);

    cluster.node(1).stop();
    cluster.node(1).restore_image(&image);
    cluster.node(1).serve();
    site(&cluster, &format!("invite shop-b --replace --out {directory}/fourth")).exits(3).says("--also shop-b");
    assert_eq!(revoked(&cluster), "");
    site(&cluster, "revoke shop-a").ok().says("an earlier machine");
    assert!(revoked(&cluster).contains(&stolen));
}

#[test]
fn a_revocation_from_an_outdated_directory_fails_while_the_site_is_away() {
    let cluster = Cluster::start_holding(&["shop-*"], "");
    let directory = cluster.directory().display().to_string();
    cluster.at(1, &format!("site invite shop-a --dir {directory} --out {directory}/first")).ok();
    let outdated = tempfile::tempdir().unwrap();
    for file in fs::read_dir(cluster.directory()).unwrap().map(Result::unwrap).filter(|one| one.path().is_file()) {
        fs::copy(file.path(), outdated.path().join(file.file_name())).unwrap();
    }
    cluster.at(1, &format!("site invite shop-a --replace --dir {directory} --out {directory}/second")).ok();
    cluster.at(1, &format!("site revoke shop-a --dir {}", outdated.path().display())).exits(3).says("a newer key");
    for _ in 0..2 {
        cluster.at(1, &format!("site revoke shop-a --dir {directory}")).ok();
    }
}

#[test]
fn a_hub_fetches_a_lost_placement_from_a_site_that_its_root_does_not_list_as_a_holder() {
    let mut cluster = Cluster::start_holding(&["shop-*"], "");
    let directory = cluster.directory().display().to_string();
    cluster.at(1, &format!("site invite shop-a --dir {directory} --out {directory}/a.invitation")).ok();
    let image = cluster.node(1).stop_and_take_image();
    cluster.node(1).serve();

    // The site stops when its standard input is closed, so a failing test leaves no process.
    let mut start = command();
    start.current_dir(&directory).args(["start", "a.invitation", "--supervised"]);
    start.env("POLYARCH_LISTEN", cluster.unused_address()).env("POLYARCH_HTTP_LISTEN", "127.0.0.1:0");
    let mut site = start.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let has_succeeded = |cluster: &Cluster, line: &str| (cluster.at(1, line).code == Some(0)).then_some(());
    cluster.at(1, "keyspace create orders --kind lww --placement shop-a").ok();
    eventually("the site's copy", EQUAL_MAX, || {
        has_succeeded(&cluster, "put orders 1 tea --write-concern 2 --placement shop-a")
    });

    cluster.node(1).stop();
    cluster.node(1).restore_image(&image);
    fs::remove_dir_all(cluster.node(1).data_dir().join("placements/shop-a")).unwrap();
    cluster.node(1).serve();
    eventually("the hub's copy", EQUAL_MAX, || has_succeeded(&cluster, "get orders 1 --placement shop-a"));
    programs::kill(&mut site);
}

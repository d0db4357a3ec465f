//! `certs cluster`, and the certificates of gateways.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use polyarch_transport::tcp::ServerCertificate;
use serde_json::json;

use super::Replicas;
use crate::support::{EQUAL_MAX, eventually, finish};

#[test]
fn a_repeat_of_certs_cluster_adds_only_what_is_missing() {
    let replicas = Replicas::new(1);
    assert_eq!(fs::metadata(replicas.path("certs/admin-password")).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(replicas.run("certs cluster --cluster shop --nodes 1").ok().text(), "");
    let added = replicas.run("certs cluster --cluster shop --nodes 1 --first-server-id 101 --host eu.shop.test").ok();
    assert_eq!(added.text(), "certs/node-101.pem\ncerts/node-101.key\n");

    replicas.run("certs cluster --cluster other").exits(2).says("is the CA of cluster shop");
    replicas.run("certs cluster --cluster shop --host new.test").exits(2).says("not valid for new.test");
    replicas.run("certs gateway --host db:443").exits(2).says("without a scheme or port");
    fs::remove_file(replicas.path("certs/ca.pem")).unwrap();
    replicas.run("certs cluster --cluster shop").exits(2).says("there is no CA certificate");
    assert!(!replicas.path("certs/node-2.pem").exists());
}

#[test]
fn a_renewal_from_an_outdated_directory_does_not_undo_a_site_update() {
    let mut replicas = Replicas::new(2);
    replicas.run("certs gateway --name shop-a --host old.test").ok();
    fs::write(replicas.path("certs/site-shop-a.id"), "2").unwrap();
    let file = replicas.path("certs/gateway-shop-a.pem");
    let outdated = fs::read(&file).unwrap();
    fs::copy(&file, replicas.path("certs/gateway.pem")).unwrap();
    fs::copy(file.with_extension("key"), replicas.path("certs/gateway.key")).unwrap();
    replicas.start(1);
    replicas.set("POLYARCH_NAME", "shop-a");
    replicas.start_all(&[2]);
    let hub = replicas.ports.address(1);
    eventually("the link", EQUAL_MAX, || {
        let sites = replicas.run(&format!("site list --json --node {hub}")).json_lines();
        sites.iter().any(|site| site["name"] == "shop-a" && site["reachable"] == true).then_some(())
    });

    replicas.run(&format!("site update shop-a --host new.test --timeout 60s --node {hub}")).ok();
    fs::write(&file, &outdated).unwrap();
    replicas.run(&format!("certs renew --node {hub}")).exits(3).says("`shop-a` uses the hosts new.test");
    replicas.kill(2);
    replicas.run(&format!("certs renew --node {hub}")).exits(3).says("`shop-a` uses the hosts new.test");
    assert_eq!(fs::read(&file).unwrap(), outdated);
}

#[test]
fn a_list_of_hosts_can_end_with_a_comma_but_cannot_be_empty() {
    let replicas = Replicas::new(1);
    replicas.run("certs gateway --host a.test,10.0.0.1, --host b.test, --overwrite").ok();
    let shown = replicas.run("certs show certs/gateway.pem --json").ok().json();
    assert_eq!(shown["hosts"], json!(["a.test", "10.0.0.1", "b.test"]));
    replicas.run("certs cluster --cluster shop --nodes 1 --host a.test, --client ada, --address a.test:7400,").ok();
    assert!(replicas.path("certs/client-ada.pem").exists());
    replicas.run("certs gateway --host , --overwrite").exits(2).says("the list is empty");
    replicas.run("certs cluster --cluster shop --host ,").exits(2).says("the list is empty");
}

#[test]
#[ignore = "needs curl"]
fn a_gateway_certificate_is_valid_for_its_hosts_and_its_expiry_is_monitored_across_a_reload() {
    let mut replicas = Replicas::new(1);
    replicas.run("certs gateway --host *.shop.test,127.0.0.1 --days 5 --overwrite").ok();
    assert_eq!(
        replicas.run("certs show certs/gateway.pem --json").ok().json()["hosts"],
        json!(["*.shop.test", "127.0.0.1"])
    );
    let warning = "the certificate of the http gateway expires within 5 days";
    assert!(replicas.run_on(1, "config check").ok().text().contains(warning));
    replicas.start_all(&[1]);

    let port = replicas.http(1).port();
    let get = |host: &str, header: &str| {
        let mut curl = replicas.curl();
        curl.args(["--fail-with-body", "--header", &format!("Host: {header}")]);
        curl.args(["--connect-to", &format!("::127.0.0.1:{port}"), &format!("https://{host}:{port}/")]);
        finish(curl, b"")
    };
    let curl_status = |host: &str| get(host, host).code.unwrap();
    // 60 is a certificate that fails the verification.
    assert_eq!(["eu.shop.test", "127.0.0.1", "shop.test"].map(curl_status), [0, 0, 60]);
    assert!(get("127.0.0.1", "shop.test").text().contains("foreign-host"));
    let own =
        ServerCertificate::load(&replicas.path("certs/gateway.pem"), &replicas.path("certs/gateway.key")).unwrap();
    assert_eq!(["EU.shop.test", "127.0.0.1", "shop.test"].map(|host| own.covers(host)), [true, true, false]);

    let await_metric = || {
        own.reload_if_changed().unwrap();
        let seconds = own.not_after().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
        let sample = format!("polyarch_certificate_expiry_timestamp_seconds{{certificate=\"http\"}} {seconds}\n");
        eventually(&sample, EQUAL_MAX, || {
            let mut curl = replicas.curl();
            curl.arg(format!("http://{}/metrics", replicas.metrics(1)));
            finish(curl, b"").ok().text().contains(&sample).then_some(())
        });
    };
    await_metric();
    let alarms = replicas.run("alarms").exits(1).text();
    assert!(alarms.contains("certificate-expiring") && alarms.contains(warning), "{alarms}");
    replicas.run("certs gateway --host shop.test --overwrite").ok();
    await_metric();
    replicas.run("alarms").ok();
    assert_eq!(curl_status("shop.test"), 0);
    assert!(get("shop.test", "eu.shop.test").text().contains("foreign-host"));
}

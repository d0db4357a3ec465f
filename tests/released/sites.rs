//! The directories of sites and their invitations, with full trust or restricted, and their hub.
//!
//! The CA in `sites.tar.gz` is valid from 2020 to 2119. Its keys belong to no other cluster.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use polyarch_cli::ReservedPorts;
use serde_json::{Value, json};

use crate::invitations::refreshed;
use crate::support::archives::{install_released_hub, unpack_released};
use crate::support::programs::kill;
use crate::support::{Cluster, Finished, START_MAX, command, eventually, gateways, http};

#[test]
fn a_site_of_0_8_0_starts_alone_with_its_renewed_certificate_and_then_sends_its_write() {
    check_trusted_site("0.8.0");
}

#[test]
fn a_site_of_0_9_0_starts_alone_with_its_renewed_certificate_and_then_sends_its_write() {
    check_trusted_site("0.9.0");
}

fn check_trusted_site(version: &str) {
    let fixture = unpack_released(version, "sites");
    let mut hub = install_released_hub(fixture.path());
    let site = Site::start(fixture.path(), "shop-07", &hub);
    let get = "get orders unsent --placement shop-07";
    let order = succeeding(|| site.run(&hub, get));

    hub.node(1).serve();
    assert_eq!(succeeding(|| hub.at(1, get)), order);
    hub.at(1, "put orders new {\"total\":1} --placement shop-07").ok();
    succeeding(|| site.run(&hub, "get orders new --placement shop-07"));
}

#[tokio::test]
async fn an_invitation_of_0_8_0_admits_a_site_unless_it_was_used() {
    check_trusted_invitations("0.8.0").await;
}

#[tokio::test]
async fn an_invitation_of_0_9_0_admits_a_site_unless_it_was_used() {
    check_trusted_invitations("0.9.0").await;
}

async fn check_trusted_invitations(version: &str) {
    let fixture = unpack_released(version, "sites");
    let path = |name: &str| fixture.path().join(name);
    let mut hub = install_released_hub(fixture.path());
    hub.node(1).serve();
    hub.wait_until_equal_in("shop-07", &[1]);
    hub.wait_until_equal_in("shop-08", &[1]);
    let invitation = |file| refreshed(&fs::read_to_string(path(file)).unwrap(), &hub.address(1), &path("certs"));

    let error = invitation("shop-07.invitation").prepare_site(&path("copy")).await.unwrap_err();
    assert!(error.to_string().contains("another machine has used it"), "{error}");

    invitation("shop-08.invitation").prepare_site(&path("shop-08")).await.unwrap();
    // The encrypted certificate has expired too. Its renewal is valid only with the encrypted key.
    fs::copy(path("certs/node-3.pem"), path("shop-08/certs/node-3.pem")).unwrap();
    let site = Site::start(fixture.path(), "shop-08", &hub);
    assert_eq!(succeeding(|| site.run(&hub, "get notes welcome --placement shop-08")), "hello");
}

#[test]
fn a_site_with_full_trust_that_is_away_is_replaced_only_by_force() {
    let fixture = unpack_released("0.9.0", "sites");
    let mut hub = install_released_hub(fixture.path());
    hub.node(1).serve();
    hub.wait_until_equal_in("shop-07", &[1]);
    let certs = fixture.path().join("certs");
    let file = fixture.path().join("new.invitation");
    let options = format!("--dir {} --out {} --peer {}", certs.display(), file.display(), hub.address(1));
    let replace = format!("site invite shop-07 --replace {options}");
    hub.at(1, &replace).exits(3).says("--force").says("tills then cannot write the root");
    assert!(!file.exists());

    hub.at(1, &format!("{replace} --force")).ok();
    assert!(file.exists());
    let sites = hub.at(1, "site list --json").json_lines();
    let site = sites.iter().find(|site| site["name"] == "shop-07").unwrap();
    assert_eq!(site["restricted"], true, "{site}");
}

#[test]
fn a_restricted_site_of_0_9_0_sends_its_write_and_only_follows_the_root() {
    let fixture = unpack_released("0.9.0", "sites");
    let mut hub = install_released_hub(fixture.path());
    let site = Site::start(fixture.path(), "shop-09", &hub);
    let get = "get sales unsent --placement shop-09";
    assert_eq!(succeeding(|| site.run(&hub, get)).trim(), r#"{"total":2}"#);
    assert_eq!(site.run(&hub, "get catalogue tea").ok().text(), "4.50");
    site.run(&hub, "put catalogue tea 0").exits(3).says("restricted site");

    hub.node(1).serve();
    let _member = start_member(fixture.path(), &hub);
    assert_eq!(succeeding(|| hub.at(1, get)).trim(), r#"{"total":2}"#);
    hub.at(1, "put catalogue jam 3.00").ok();
    assert_eq!(succeeding(|| site.run(&hub, "get catalogue jam")), "3.00");
    site.run(&hub, "put catalogue tea 0").exits(3).says("restricted site");
}

#[test]
fn the_hub_of_0_9_0_keeps_the_states_of_its_sites_and_the_tokens_of_their_tills() {
    let fixture = unpack_released("0.9.0", "sites");
    let mut hub = install_released_hub(fixture.path());
    hub.node(1).configure(&gateways::settings("http", ""));
    hub.node(1).serve();
    hub.wait_until_equal_in("shop-09", &[1]);
    hub.wait_until_equal_in("shop-10", &[1]);
    let mut sites = hub.at(1, "site list --json").json_lines();
    sites.sort_by_key(|site| site["server_id"].as_u64());
    let states = sites.iter().skip(1).map(|site| json!([site["name"], site["state"], site["restricted"]]));
    let expected = json!([
        ["shop-07", "active", false],
        ["shop-08", "expired", false],
        ["shop-09", "active", true],
        ["shop-10", "revoked", true],
        ["shop-11", "expired", true],
        ["shop-12", "removed", true],
    ]);
    assert_eq!(Value::from_iter(states), expected);
    let alarms = hub.at(1, "alarms").text();
    assert!(alarms.contains("ALARM revoked-machine") && alarms.contains("a machine of shop-10"), "{alarms}");

    for (name, status) in [("shop-09", 200), ("shop-10", 401)] {
        let till = fs::read_to_string(fixture.path().join(format!("{name}.till"))).unwrap();
        let till: toml::Table = till.parse().unwrap();
        for (token, key) in [("token", "sales/keys/sent"), ("root_token", "catalogue/keys/tea")] {
            let url = format!("http://{}/v1/keyspaces/{key}", hub.gateway(1, "http"));
            let authorization = format!("Authorization: Bearer {}", till[token].as_str().unwrap());
            assert_eq!(http::request("GET", &url, &[&authorization], b"").status, status, "{name}: {token}");
        }
    }
}

#[test]
fn a_site_that_0_9_0_has_revoked_keeps_its_data_and_is_rejected() {
    let fixture = unpack_released("0.9.0", "sites");
    let mut hub = install_released_hub(fixture.path());
    // The site's event log would still have the rejection by the released hub.
    fs::remove_file(fixture.path().join("shop-10/data/events.jsonl")).unwrap();
    hub.node(1).serve();
    hub.wait_until_equal_in("shop-10", &[1]);
    let site = Site::start(fixture.path(), "shop-10", &hub);
    let get = "get sales unsent --placement shop-10";
    assert_eq!(succeeding(|| site.run(&hub, get)).trim(), r#"{"total":3}"#);
    eventually("the rejection", START_MAX, || site.run(&hub, "events").text().contains("revoked").then_some(()));
    hub.at(1, get).exits(1);
    hub.at(1, "get sales sent --placement shop-10").ok();
}

#[tokio::test]
async fn an_invitation_of_0_9_0_admits_a_restricted_site_unless_it_was_used_or_revoked() {
    let fixture = unpack_released("0.9.0", "sites");
    let path = |name: &str| fixture.path().join(name);
    let mut hub = install_released_hub(fixture.path());
    hub.node(1).serve();
    for placement in ["shop-09", "shop-10", "shop-11"] {
        hub.wait_until_equal_in(placement, &[1]);
    }
    let invitation = |name: &str| {
        let text = fs::read_to_string(path(&format!("{name}.invitation"))).unwrap();
        refreshed(&text, &hub.address(1), &path("certs"))
    };

    for (name, cause) in [("shop-09", "another machine has used it"), ("shop-10", "revoked"), ("shop-12", "revoked")] {
        let error = invitation(name).prepare_site(&path(&format!("copy-of-{name}"))).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{name}: {error}");
    }

    invitation("shop-11").prepare_site(&path("shop-11")).await.unwrap();
    fs::copy(path("certs/node-6.pem"), path("shop-11/certs/node-6.pem")).unwrap();
    let _member = start_member(fixture.path(), &hub);
    let site = Site::start(fixture.path(), "shop-11", &hub);
    assert_eq!(succeeding(|| site.run(&hub, "get sales welcome --placement shop-11")).trim(), r#"{"total":0}"#);
    assert_eq!(succeeding(|| site.run(&hub, "get catalogue tea")), "4.50");
    site.run(&hub, "put catalogue tea 0").exits(3).says("restricted site");
}

/// Starts the site that has full trust. The hub publishes its new address only when it has caught up with a member, and
/// the placement of a restricted site needs that address.
fn start_member(fixture: &Path, hub: &Cluster) -> Site {
    Site::start(fixture, "shop-07", hub)
}

/// Repeats a command until it succeeds, and returns its output.
#[track_caller]
fn succeeding(run: impl Fn() -> Finished) -> String {
    eventually("a successful command", START_MAX, || Some(run()).filter(|finished| finished.code == Some(0))).text()
}

/// A process of `polyarch start` with the unchanged invitation. It is killed when it is dropped.
struct Site {
    process: Child,
    ports: ReservedPorts,
    log: PathBuf,
}

impl Site {
    fn start(fixture: &Path, name: &str, hub: &Cluster) -> Self {
        let ports = ReservedPorts::reserve(1).unwrap();
        let mut start = command();
        start.current_dir(fixture).args(["start", &format!("{name}.invitation"), "--dir", name]);
        start.env("POLYARCH_LISTEN", ports.address(1).to_string()).env("POLYARCH_PEERS", hub.address(1));
        start.env("POLYARCH_HTTP_LISTEN", "127.0.0.1:0");
        let log = fixture.join(format!("{name}.log"));
        start.stdout(Stdio::null()).stderr(File::create(&log).unwrap());
        Self { process: start.spawn().unwrap(), ports, log }
    }

    /// Sends the site a command, with the hub's profile.
    fn run(&self, hub: &Cluster, line: &str) -> Finished {
        hub.polyarch(format!("{line} --node {}", self.ports.address(1)).split(' '))
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        kill(&mut self.process);
        if std::thread::panicking() {
            eprintln!("{}", fs::read_to_string(&self.log).unwrap_or_default());
        }
    }
}

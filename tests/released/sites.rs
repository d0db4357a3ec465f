//! The directory of a site and the invitations of `site add`, with their hub.
//!
//! The CA in `sites.tar.gz` is valid from 2020 to 2119. Its keys belong to no other cluster.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use polyarch_cli::ReservedPorts;

use crate::invitations::refreshed;
use crate::support::archives::{install_released_hub, unpack_released};
use crate::support::programs::kill;
use crate::support::{Cluster, Finished, START_MAX, command, eventually};

#[test]
fn a_site_of_0_8_0_starts_alone_with_its_renewed_certificate_and_then_sends_its_write() {
    let fixture = unpack_released("0.8.0", "sites");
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
    let fixture = unpack_released("0.8.0", "sites");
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
        let log = fixture.join("site.log");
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

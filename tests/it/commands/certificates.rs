//! Rotation, reload, expiry and revocation of certificates on running nodes.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures_util::StreamExt;
use polyarch_client::{Client, KeyspaceKind, Profile};
use polyarch_transport::certs::{CertificateOptions, create_ca, issue};
use polyarch_transport::{describe, describe_all};
use serde_json::Value;

use crate::support::writers::{Pace, Writers};
use crate::support::{Cluster, EQUAL_MAX, Finished, eventually};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const HOLDERS: [&str; 5] = ["node/1", "node/2", "node/3", "client/admin", "client/app"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_certificate_and_then_the_ca_is_replaced_under_load_without_a_lost_link_or_a_failed_write() {
    let mut cluster = Cluster::start(3);
    let (directory, clients) = (cluster.directory().to_owned(), [1, 2, 3].map(|id| cluster.client_of(id)));
    clients[0].create_keyspace("load", KeyspaceKind::Mv).await.expect("it is new");
    cluster.wait_until_linked(EQUAL_MAX);
    let links_before = link_events(&cluster);
    let writers = Writers::start_paced(&clients, 1, "load", 1, Pace { every: Duration::from_millis(20), padding: 0 });

    // New certificates of the same CA, which the nodes notice by themselves.
    HOLDERS.iter().for_each(|holder| reissue(&directory, holder, SystemTime::now(), None));
    await_files(&cluster);

    let (new, ca) = (directory.join("new"), directory.join("ca.pem"));
    let new_ca = create_ca(&new, &"dev".parse().unwrap(), &CertificateOptions::default()).unwrap().certificate;
    let old_ca = fs::read(&ca).unwrap();
    fs::write(&ca, [old_ca.clone(), fs::read(&new_ca).unwrap()].concat()).unwrap();
    await_files(&cluster);
    fs::create_dir(directory.join("old")).unwrap();
    for file in ["ca.pem", "client-app.toml", "client-app.pem", "client-app.key"] {
        fs::copy(directory.join(file), directory.join("old").join(file)).unwrap();
    }
    for holder in HOLDERS {
        reissue(&new, holder, SystemTime::now(), None);
        for file in ["key", "pem"].map(|extension| format!("{}.{extension}", holder.replace('/', "-"))) {
            fs::copy(new.join(&file), directory.join(&file)).unwrap();
        }
        (1..=3).for_each(|id| cluster.node(id).signal("HUP"));
        // Each step leaves a mix of both CAs, to which new connections succeed.
        await_files(&cluster);
    }
    let old_client = |cluster: &Cluster| as_client(cluster, "old/client-app.toml", &["keyspace", "list"]);
    old_client(&cluster).ok();
    fs::copy(&new_ca, &ca).unwrap();
    await_files(&cluster);
    old_client(&cluster).exits(3).says("rejected this client's certificate");

    let history = writers.finish().await;
    println!("{} writes were acknowledged", history.acked_len());
    assert_eq!((history.refused, history.unknown_len()), (0, 0));
    assert!(history.acked_len() > 0);
    assert_eq!(link_events(&cluster), links_before);

    // A restarted node links to the others with the new certificates, and its client reconnects with the new files.
    cluster.node(2).stop();
    cluster.node(2).serve();
    cluster.wait_until_linked(EQUAL_MAX);
    assert_eq!(history.violations(&clients[1], "load").await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_client_is_cut_off_on_every_node_and_a_new_certificate_of_its_name_works() {
    let mut cluster = Cluster::start(3);
    let file = |name: &str| cluster.directory().join(name).to_str().unwrap().to_owned();
    let (certificate, profile) = (file("client-app.pem"), Profile::load(file("client-app.toml")).unwrap());
    cluster.polyarch(["certs", "revoke", &file("client-admin.pem")]).exits(2).says("the profile in use");
    cluster.polyarch(["certs", "revoke", &file("ca.pem")]).exits(2).says("is a CA certificate");
    let app = Client::connect(profile.clone()).unwrap();
    let connected: Vec<Client> = profile.nodes.iter().map(|node| app.only(node)).collect();
    for client in &connected {
        client.keyspaces().await.expect("it has a role");
    }

    cluster.polyarch(["keyspace", "create", "notes", "--kind", "lww", "--write-concern", "all"]).ok();
    let mut watch = app.watch("notes", "").await.unwrap();

    let began = Instant::now();
    cluster.polyarch(["certs", "revoke", &certificate]).ok().says("revoked on every member");
    for client in &connected {
        let error = loop {
            assert!(began.elapsed() < Duration::from_secs(10), "the client is still served");
            if let Err(error) = client.keyspaces().await {
                break error;
            }
        };
        assert!(error.to_string().contains("the certificate is revoked"), "{error}");
    }
    println!("cut off on all nodes after {:?}", began.elapsed());
    let ended = async { while watch.next().await.is_some() {} };
    tokio::time::timeout(EQUAL_MAX, ended).await.expect("the watch ends instead of retrying");
    let key = cluster.polyarch(["certs", "show", &certificate, "--json"]).ok().json()["key_sha256"].clone();
    let key = key.as_str().unwrap();
    assert_eq!(cluster.polyarch(["certs", "revoked"]).ok().text(), format!("{key}\tpolyarch://dev/client/app\n"));
    cluster.polyarch(["certs", "revoke", "--key-sha256", key]).ok().says("was already revoked");

    cluster.node(3).kill();
    cluster.node(3).serve();
    let arguments = ["keyspace", "list", "--node", &cluster.address(3)];
    as_client(&cluster, "client-app.toml", &arguments).exits(3).says("this client's certificate is revoked");
    reissue(cluster.directory(), "client/app", SystemTime::now(), None);
    connected[0].keyspaces().await.expect("the client reloads its files");
}

#[test]
fn a_revoked_node_loses_its_links_until_it_has_a_new_certificate() {
    let mut cluster = Cluster::start(2);
    let certificate = cluster.directory().join("node-2.pem");
    // Node 2 is stopped, so it never receives the revocation.
    cluster.node(2).stop();
    let revoked = ["certs", "revoke", certificate.to_str().unwrap(), "--timeout", "1s", "--node", &cluster.address(1)];
    cluster.polyarch(revoked).ok().says("revoked on every other member");
    cluster.node(2).serve();
    await_alarms(&cluster, 2, &["certificate-revoked"]);
    eventually("node 1 to close the link and reject the next", EQUAL_MAX, || {
        let log = fs::read_to_string(cluster.directory().join("node-1.log")).unwrap();
        let is_rejected = log.contains("the certificate is revoked");
        (is_rejected && cluster.status(1)?["peers"][0]["linked"] == false).then_some(())
    });
    reissue(cluster.directory(), "node/2", SystemTime::now(), None);
    cluster.wait_until_linked(EQUAL_MAX);
    await_alarms(&cluster, 2, &[]);

    // The new key is revoked while the link is up.
    assert!(matches!(cluster.polyarch(revoked).code, Some(0 | 5)));
    await_alarms(&cluster, 2, &["certificate-revoked"]);
    eventually("node 1 to close the link", EQUAL_MAX, || {
        (cluster.status(1)?["peers"][0]["linked"] == false).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sighup_reloads_roles_for_open_connections_and_an_invalid_file_changes_nothing() {
    let mut cluster = Cluster::start(1);
    let (directory, config) = (cluster.directory().to_owned(), cluster.node(1).config());
    let app = Client::connect(Profile::load(directory.join("client-app.toml")).unwrap()).unwrap();
    let valid = fs::read_to_string(&config).unwrap();
    app.keyspaces().await.expect("it has a role");

    fs::write(&config, valid.replace("write =", "wirte =")).unwrap();
    cluster.node(1).signal("HUP");
    assert!(await_alarms(&cluster, 1, &["reload-failed"]).contains("did you mean `roles.write`"));
    app.keyspaces().await.expect("the previous roles apply");
    fs::write(&config, valid.replace("\"app\"", "")).unwrap();
    cluster.node(1).signal("HUP");
    await_alarms(&cluster, 1, &[]);
    assert!(app.keyspaces().await.expect_err("it has no role").is_refusal());

    let key = directory.join("node-1.key");
    fs::write(&key, "").unwrap();
    assert!(await_alarms(&cluster, 1, &["reload-failed"]).contains("node-1.key contains no usable private key"));
    reissue(&directory, "node/1", SystemTime::now(), None);
    await_alarms(&cluster, 1, &[]);
    reissue(&directory, "node/2", SystemTime::now(), None);
    fs::write(&config, valid.replace("node-1.pem", "node-2.pem").replace("node-1.key", "node-2.key")).unwrap();
    cluster.node(1).signal("HUP");
    assert!(await_alarms(&cluster, 1, &["reload-failed"]).contains("this process runs as polyarch://dev/node/1"));
}

#[test]
fn a_bundled_ca_is_trusted_from_its_start_date_without_a_change_of_files() {
    let cluster = Cluster::start(1);
    let (new, ca) = (cluster.directory().join("new"), cluster.directory().join("ca.pem"));
    let starting_at = |now| {
        let options = CertificateOptions { now, validity_days: None, overwrite: true };
        create_ca(&new, &"dev".parse().unwrap(), &options).unwrap().certificate
    };
    let now = SystemTime::now();
    let backdating = now.duration_since(describe(starting_at(now)).unwrap().not_before).unwrap();
    let new_ca = starting_at(now + backdating + Duration::from_secs(6));
    fs::write(&ca, [fs::read(&ca).unwrap(), fs::read(new_ca).unwrap()].concat()).unwrap();
    await_files(&cluster);
}

#[test]
fn an_expiry_is_announced_and_makes_the_node_unready_until_the_certificate_is_replaced() {
    let mut cluster = Cluster::prepare(1);
    let (directory, address) = (cluster.directory().to_owned(), cluster.unused_address());
    let options = CertificateOptions { now: SystemTime::now() - 2 * DAY, validity_days: Some(22), overwrite: true };
    create_ca(&directory, &"dev".parse().unwrap(), &options).unwrap();
    reissue(&directory, "client/admin", SystemTime::now(), None);
    reissue(&directory, "node/1", SystemTime::now(), Some(5));
    cluster.begin(&format!("[metrics]\nlisten = \"{address}\""));
    let alarms = await_alarms(&cluster, 1, &["certificate-expiring"; 2]);
    assert!(alarms.contains("certificate expires within 5 days") && alarms.contains("CA expires within 20 days"));
    assert!(cluster.polyarch(["status"]).ok().text().contains("  certs     valid until 2"));
    let gauge = |label: &str, file: &str| {
        let seconds = describe(directory.join(file)).unwrap().not_after.duration_since(UNIX_EPOCH).unwrap().as_secs();
        format!("polyarch_certificate_expiry_timestamp_seconds{{certificate=\"{label}\"}} {seconds}\n")
    };
    let metrics = get(&address, "/metrics");
    assert!(metrics.contains(&gauge("node", "node-1.pem")) && metrics.contains(&gauge("ca", "ca.pem")), "{metrics}");

    // A certificate that expires before the node has loaded it is replaced by another.
    eventually("a certificate to expire in use", 2 * EQUAL_MAX, || {
        let ready = get(&address, "/readyz");
        let is_past = |not_after| not_after + Duration::from_secs(2) < SystemTime::now();
        let not_after = describe(directory.join("node-1.pem")).unwrap().not_after;
        if ready.starts_with("HTTP/1.1 503") && ready.contains("certificate has expired") {
            return is_past(not_after).then_some(());
        } else if is_past(not_after) || not_after > SystemTime::now() + DAY {
            reissue(&directory, "node/1", SystemTime::now() - DAY + Duration::from_secs(4), Some(1));
            cluster.node(1).signal("HUP");
        }
        None
    });
    assert!(get(&address, "/metrics").contains("polyarch_active_alarms{alarm=\"certificate-expired\"} 1"));
    assert!(get(&address, "/healthz").starts_with("HTTP/1.1 200"));
    cluster.polyarch(["status"]).exits(2).says("the node's certificate has expired");

    reissue(&directory, "node/1", SystemTime::now(), None);
    eventually("the node to be ready", EQUAL_MAX, || {
        get(&address, "/readyz").starts_with("HTTP/1.1 200").then_some(())
    });
    cluster.polyarch(["status"]).ok();
}

fn reissue(directory: &Path, holder: &str, now: SystemTime, validity_days: Option<u32>) {
    let identity = format!("polyarch://dev/{holder}").parse().unwrap();
    issue(directory, &identity, &CertificateOptions { now, validity_days, overwrite: true }).unwrap();
}

/// Waits until each node uses its present files.
fn await_files(cluster: &Cluster) {
    let read = |file: &str| describe_all(cluster.directory().join(file)).unwrap();
    let trusted: Value = read("ca.pem").into_iter().map(|ca| ca.fingerprint_sha256).collect();
    for id in cluster.server_ids() {
        let key = read(&format!("node-{id}.pem"))[0].key.to_string();
        eventually("the files to be reloaded", EQUAL_MAX, || {
            let used = cluster.status(id)?["certificates"].take();
            (used["key_sha256"] == *key && used["trusted_sha256"] == trusted).then_some(())
        });
    }
}

/// Waits until a node's active alarms about certificates and reloads are exactly these, and returns their messages.
#[track_caller]
fn await_alarms(cluster: &Cluster, server_id: u32, names: &[&str]) -> String {
    eventually(&format!("the alarms {names:?}"), EQUAL_MAX, || {
        let finished = cluster.polyarch(["alarms", "--json", "--node", &cluster.address(server_id)]);
        assert!(matches!(finished.code, Some(0 | 1)), "{}", finished.stderr);
        let mut alarms = finished.json_lines();
        alarms.retain(|alarm| {
            ["certificate-", "reload-"].iter().any(|it| alarm["name"].as_str().unwrap().starts_with(it))
        });
        alarms.iter().map(|alarm| &alarm["name"]).eq(names).then(|| finished.text())
    })
}

/// The events of all nodes about links that came up or were lost.
fn link_events(cluster: &Cluster) -> Vec<String> {
    let events = cluster.polyarch(["events", "--all-nodes", "--limit", "1000"]).ok().text();
    let links: Vec<String> = events.lines().filter(|line| line.contains("link to member")).map(str::to_owned).collect();
    assert!(links.len() >= 6, "{events}");
    links
}

fn as_client(cluster: &Cluster, profile: &str, arguments: &[&str]) -> Finished {
    let profile = cluster.directory().join(profile);
    cluster.polyarch([arguments, &["--profile", profile.to_str().unwrap()]].concat())
}

fn get(address: &str, path: &str) -> String {
    let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), String::new());
    write!(stream, "GET {path} HTTP/1.1\r\nHost: node\r\n\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}

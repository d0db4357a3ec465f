//! Creating the cluster once, and joining it.

use std::fs;
use std::net::UdpSocket;
use std::os::unix::net::UnixDatagram;

use serde_json::json;

use super::Replicas;
use crate::support::{START_MAX, finish};

#[test]
#[ignore = "needs curl"]
fn replicas_create_one_cluster_and_a_repeat_keeps_what_an_operator_changed() {
    let mut replicas = Replicas::new(3);
    replicas.start(3);
    replicas.start(1);
    replicas.await_log(1, &format!("({}: nothing is listening at this address)", replicas.ports.address(2)));
    replicas.run_on(1, "probe live").ok();
    replicas.run_on(1, "probe ready").exits(1).says("waiting to join");
    replicas.run(&format!("status --timeout 3s --node {}", replicas.ports.address(3))).exits(4).says("waiting to join");
    assert_eq!((replicas.cluster_id(1), replicas.cluster_id(3)), (None, None));

    replicas.start(2);
    (1..=3).for_each(|id| replicas.await_ready(id));
    let (cluster_id, password) = (replicas.cluster_id(1), replicas.password());
    assert!((1..=3).all(|id| replicas.cluster_id(id) == cluster_id && replicas.accepts(id, &password)));
    assert_eq!(replicas.run("certify status --json").ok().json()["voters"], json!([1, 2, 3]));
    assert_eq!(replicas.run("user list --json").ok().json()["role"], "admin");
    let key = fs::read_to_string(replicas.path("certs/node-1.key")).unwrap();
    let printed = replicas.log(1) + &replicas.run_on(1, "config check").ok().text();
    assert!(!printed.contains(&password) && !printed.contains(key.lines().nth(1).unwrap()));

    replicas.scale(5);
    assert_eq!(replicas.password(), password);
    replicas.start_all(&[5, 4]);
    replicas.run("certify voters 1,2,3,4,5").ok();
    finish(replicas.command("user password admin"), b"changed later\n").ok();
    for loses_disk in [false, true] {
        replicas.kill(1);
        if loses_disk {
            replicas.replace_disk(1);
            fs::remove_file(replicas.path("certs/admin-password")).unwrap();
        }
        replicas.start_all(&[1]);
        assert_eq!(replicas.cluster_id(1), cluster_id);
        assert!(replicas.accepts(1, "changed later") && !replicas.accepts(1, &password));
        assert_eq!(replicas.run("certify status --json").json()["voters"], json!([1, 2, 3, 4, 5]));
    }
}

#[test]
fn a_founder_without_its_disk_waits_while_the_only_member_is_down_or_drops_packets() {
    let mut replicas = Replicas::new(3);
    replicas.start_all(&[1, 2, 3]);
    replicas.run("keyspace create notes --kind lww").ok();
    replicas.run("put notes a kept --write-concern all").ok();
    let cluster_id = replicas.cluster_id(1);
    (1..=3).for_each(|id| replicas.kill(id));
    replicas.replace_disk(1);
    replicas.replace_disk(2);

    let third = replicas.ports.address(3);
    let silent = UdpSocket::bind(third).unwrap();
    replicas.start(2);
    replicas.start(1);
    // Node 3 is the only obstacle, so node 2 has reported that it is empty.
    replicas.await_log(1, &format!("({third}: no response)"));
    drop(silent);
    replicas.await_log(1, &format!("({third}: nothing is listening at this address)"));
    assert_eq!(replicas.cluster_id(1), None);

    replicas.start(3);
    (1..=3).for_each(|id| replicas.await_ready(id));
    assert_eq!([1, 2].map(|id| replicas.cluster_id(id)), [cluster_id.clone(), cluster_id]);
    assert_eq!(replicas.run(&format!("get notes a --node {}", replicas.ports.address(1))).ok().text().trim(), "kept");
}

#[test]
fn a_waiting_node_excludes_a_restore_and_serves_a_disk_that_is_mounted_late() {
    let mut replicas = Replicas::new(2);
    replicas.start_all(&[1, 2]);
    replicas.run("backup monday").ok();
    let archive = replicas.run("backup -").ok().stdout;
    let cluster_id = replicas.cluster_id(2);
    (1..=2).for_each(|id| replicas.kill(id));
    replicas.replace_disk(1);
    fs::rename(replicas.path("data-1"), replicas.path("unmounted")).unwrap();

    replicas.start(2);
    replicas.await_log(2, "waiting for a peer");
    replicas.run_on(2, "restore monday").exits(3).says("is in use");
    finish(replicas.command_on(2, "restore -"), &archive).exits(3).says("is in use");
    assert_eq!(fs::read_dir(replicas.path("data-1")).unwrap().count(), 1, "only the lock file");

    fs::rename(replicas.path("data-1"), replicas.path("mount-point")).unwrap();
    fs::rename(replicas.path("unmounted"), replicas.path("data-1")).unwrap();
    replicas.start(1);
    replicas.await_log(1, "joined the cluster");
    assert_eq!([1, 2].map(|id| replicas.cluster_id(id)), [cluster_id.clone(), cluster_id]);
}

#[test]
fn a_founder_completes_a_group_that_began_with_one_voter() {
    let mut replicas = Replicas::new(3);
    replicas.set("POLYARCH_BOOTSTRAP_VOTERS", "1");
    replicas.start_all(&[1, 2, 3]);
    replicas.kill(1);
    // The state after a first change that timed out.
    fs::write(replicas.path("data-0/voters-pending"), "").unwrap();
    replicas.set("POLYARCH_BOOTSTRAP_VOTERS", "1,2,3");
    replicas.start_all(&[1]);
    assert_eq!(replicas.run("certify status --json").json()["voters"], json!([1, 2, 3]));
}

#[test]
fn two_founders_create_no_cluster() {
    let mut replicas = Replicas::new(2);
    replicas.start(1);
    replicas.set("POLYARCH_BOOTSTRAP_FOUNDER", "2");
    replicas.start(2);
    (1..=2).for_each(|id| replicas.await_log(id, "this node is the founder"));
    assert_eq!((replicas.cluster_id(1), replicas.cluster_id(2)), (None, None));
}

#[test]
#[ignore = "needs curl"]
fn an_interrupted_creation_is_repeated_and_a_lost_identity_is_not() {
    let mut replicas = Replicas::new(1);
    replicas.start_all(&[1]);
    replicas.kill(1);
    let identity = replicas.path("data-0/identity.toml");
    let aside = replicas.path("identity.toml");
    fs::rename(&identity, &aside).unwrap();
    replicas.run_on(1, "start").exits(78).says("identity.toml is missing");

    // The state just before the last step of the creation.
    fs::rename(&aside, replicas.path("data-0/founding.toml")).unwrap();
    replicas.start_all(&[1]);
    assert!(replicas.accepts(1, &replicas.password()));
    assert_eq!(replicas.run("certify status --json").ok().json()["voters"], json!([1]));
}

#[test]
fn systemd_is_notified_while_a_node_waits_when_it_listens_and_when_it_stops() {
    let mut replicas = Replicas::new(2);
    let path = replicas.path("notify");
    let systemd = UnixDatagram::bind(&path).unwrap();
    systemd.set_read_timeout(Some(START_MAX)).unwrap();
    let await_message = |start: &str| {
        let mut buffer = [0; 1024];
        let mut received = std::iter::repeat_with(|| {
            let length = systemd.recv(&mut buffer).expect("a notification arrives");
            String::from_utf8_lossy(&buffer[..length]).into_owned()
        });
        assert!(received.by_ref().take(20).any(|message| message.starts_with(start)), "{start}");
    };
    replicas.set("NOTIFY_SOCKET", path.to_str().unwrap());
    replicas.start(2);
    await_message("READY=1\nSTATUS=waiting for a peer that has the cluster");
    replicas.variables.remove("NOTIFY_SOCKET");
    replicas.start(1);
    await_message(&format!("READY=1\nSTATUS=listening on {}\n", replicas.ports.address(2)));
    drop(replicas.running.get_mut(&2).unwrap().stdin.take());
    await_message("STOPPING=1\n");
}

#[test]
#[cfg(target_os = "linux")]
fn systemd_is_notified_at_an_abstract_socket() {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::SocketAddr;

    let mut replicas = Replicas::new(2);
    let name = format!("polyarch-test-{}", replicas.ports.address(1));
    let systemd = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    systemd.set_read_timeout(Some(START_MAX)).unwrap();
    replicas.set("NOTIFY_SOCKET", format!("@{name}").as_str());
    replicas.start(2);
    let mut buffer = [0; 1024];
    let length = systemd.recv(&mut buffer).expect("a notification arrives");
    assert!(buffer[..length].starts_with(b"READY=1\n"));
}

#[test]
fn a_founder_reports_that_it_waits_for_a_peer_that_drops_packets() {
    let mut replicas = Replicas::new(2);
    let _silent = UdpSocket::bind(replicas.ports.address(2)).unwrap();
    replicas.start(1);
    replicas.await_log(1, &format!("to create it ({}: no response)", replicas.ports.address(2)));
}

//! The listener of the gateways, with a handler that sends the client's name. OpenSSL is the TLS client.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;

use polyarch_gateway::{Connection, Listener};
use polyarch_node::{Gateway, Principal};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::support::{Cluster, EQUAL_MAX, Finished, eventually, finish, gateways};
use crate::users::embedded::Embedded;

fn serve(node: &Embedded) -> (SocketAddr, JoinHandle<()>) {
    let listener = Listener::bind(Gateway::Redis, &node.node.connector()).unwrap().unwrap();
    let greet = async |Connection { mut stream, principal, .. }| {
        let role = principal.as_ref().and_then(|principal| principal.permissions().role());
        let line = format!("{} {role:?}\n", principal.as_ref().map_or("nobody", Principal::name));
        let _ = (stream.write_all(line.as_bytes()).await, stream.shutdown().await, stream.read_u8().await);
    };
    (listener.address(), tokio::spawn(listener.serve("busy\n", greet)))
}

fn connect(address: SocketAddr) -> (String, TcpStream) {
    let (mut line, stream) = (String::new(), TcpStream::connect(address).unwrap());
    stream.set_read_timeout(Some(EQUAL_MAX)).unwrap();
    BufReader::new(&stream).read_line(&mut line).unwrap();
    (line, stream)
}

fn openssl(node: &Embedded, arguments: &str) -> Finished {
    let mut command = Command::new("openssl");
    command.current_dir(node.cluster.directory()).args(arguments.split_whitespace());
    finish(command, b"")
}

fn greeting(node: &Embedded, address: SocketAddr, options: &str) -> String {
    openssl(node, &format!("s_client -quiet -verify_return_error -connect {address} {options}")).text()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_connection_over_the_limit_gets_an_error_and_the_listener_stops_with_the_node() {
    let node = Embedded::start(&gateways::settings("redis", "connections_max = 1\nanonymous_role = 'read'")).await;
    let (address, serving) = serve(&node);
    let (line, first) = connect(address);
    assert_eq!([line, connect(address).0], ["anonymous None\n", "busy\n"]);
    drop(first);
    let _open = eventually("a free slot", EQUAL_MAX, || Some(connect(address)).filter(|(line, _)| line != "busy\n"));
    node.node.stop().await;
    timeout(EQUAL_MAX, serving).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs openssl"]
async fn a_client_certificate_is_optional_and_names_the_client_until_it_is_revoked() {
    let node = Embedded::start(&gateways::settings("redis", "tls = true")).await;
    let (address, _) = serve(&node);
    let _silent = TcpStream::connect(address).unwrap();
    let with = |name: &str| greeting(&node, address, &format!("-CAfile ca.pem -cert {name}.pem -key {name}.key"));
    assert_eq!(greeting(&node, address, "-CAfile ca.pem -tls1_2"), "nobody None\n");
    assert_eq!(["client-admin", "client-app", "node-1"].map(with), ["admin Some(Admin)\n", "app None\n", ""]);
    let other = Cluster::prepare(1);
    assert_eq!(with(other.directory().join("client-admin").to_str().unwrap()), "");
    node.cluster.polyarch(["certs", "revoke", node.cluster.directory().join("client-app.pem").to_str().unwrap()]).ok();
    assert_eq!(with("client-app"), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs openssl"]
async fn a_gateway_certificate_of_another_ca_is_served_and_reloaded() {
    let node = Embedded::start(&gateways::settings("redis", "tls = true\ncert = 'own.pem'\nkey = 'own.key'")).await;
    let issue =
        "req -x509 -newkey ed25519 -nodes -subj /CN=db -addext subjectAltName=DNS:db -out own.pem -keyout own.key";
    openssl(&node, issue).ok();
    let (address, _) = serve(&node);
    let is_served = || greeting(&node, address, "-CAfile own.pem -verify_hostname db") == "nobody None\n";
    assert!(is_served());
    openssl(&node, issue).ok();
    eventually("the new certificate", EQUAL_MAX, || is_served().then_some(()));
}

#[test]
fn unsafe_or_unusable_settings_are_rejected_with_the_cause() {
    let mut cluster = Cluster::start_with(1, &gateways::settings("http", ""));
    TcpStream::connect(cluster.gateway(1, "http")).expect("it is bound before the node reports that it listens");
    cluster.stop();
    let path = cluster.node(1).config();
    let original = fs::read_to_string(&path).unwrap();
    let run = |command: [&str; 2], settings: &str| {
        fs::write(&path, format!("{original}\n[redis]\n{settings}")).unwrap();
        cluster.polyarch([command[0], command[1], path.to_str().unwrap()])
    };
    for (settings, cause) in [
        ("listen = '0.0.0.0:6379'", "`redis` listens beyond loopback without TLS"),
        ("anonymous_role = 'admin'", "expected `read` or `write`"),
        ("cert = 'c'\nkey = 'k'", "set `tls = true`"),
        ("tls = true\ncert = 'c'", "both `cert` and `key`"),
        ("listen = '127.0.0.1:0'\ntls = true\ncert = 'node-1.pem'\nkey = 'client-app.key'", "is not the key of"),
        ("listen = '127.0.0.1:9'\n[metrics]\nlisten = '127.0.0.1:9'", "same `listen` address as `metrics`"),
        ("connections_max = 0", "from 1 to"),
        ("allowed_hosts = []", "under [http]"),
    ] {
        run(["config", "check"], settings).exits(2).says(cause);
    }
    for origin in ["*", "https://app.example/", "https://app.example:443", "https://app.example:*"] {
        fs::write(&path, original.replace("[http]", &format!("[http]\nallowed_origins = ['{origin}']"))).unwrap();
        cluster.polyarch(["config", "check", path.to_str().unwrap()]).exits(2).says("as browsers send it");
    }
    let open = run(["config", "check"], "listen = '0.0.0.0:6379'\nplaintext = true\nanonymous_role = 'write'").ok();
    assert!(open.text().contains("may write all keyspaces"), "{open:?}");
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let failed = run(["start", "--config"], &format!("listen = '{}'", taken.local_addr().unwrap()));
    assert_eq!(failed.exits(2).says("cannot listen on").says("[redis]").text(), "");
}

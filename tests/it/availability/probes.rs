//! Checks of what one node serves, through each of its interfaces.

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};

use crate::support::redis::open_gateway;
use crate::support::{Cluster, EQUAL_MAX, eventually, gateways};

pub(crate) const PASSWORD: &str = "long enough";

/// The settings of both gateways, with anonymous access.
pub(crate) fn open_gateways() -> String {
    open_gateway() + &gateways::settings("http", "anonymous_role = 'write'")
}

/// Gives one node of the cluster a metrics address, at a port that is reserved for this cluster.
pub(crate) fn enable_probes(cluster: &mut Cluster, server_id: u32) {
    let address = cluster.unused_address();
    cluster.node(server_id).configure(&format!("[metrics]\nlisten = '{address}'"));
}

/// Adds the user `shop` with a password, and returns a token of it.
pub(crate) fn add_user(cluster: &Cluster) -> String {
    cluster.at(1, "user add shop --write *").ok();
    cluster.at_with_input(1, "user password shop", PASSWORD.as_bytes()).ok();
    cluster.at(1, "user token shop").ok().text().trim().to_owned()
}

/// The status of the response to an HTTP request, or `None` if the port is closed. Each header ends with CRLF.
pub(crate) fn http(address: impl ToSocketAddrs, request: &str, headers: &str, body: &str) -> Option<u16> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(EQUAL_MAX)).unwrap();
    let head = format!("Host: localhost\r\nConnection: close\r\nContent-Length: {}\r\n{headers}", body.len());
    stream.write_all(format!("{request} HTTP/1.1\r\n{head}\r\n{body}").as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    response.get(9..12)?.parse().ok()
}

/// Waits until the node of [`enable_probes`] is healthy, and `/readyz` has this status.
#[track_caller]
pub(crate) fn await_readiness(cluster: &Cluster, status: u16) {
    let probe = |page| http(cluster.unused_address(), page, "", "");
    eventually(&format!("/healthz to be 200 and /readyz {status}"), EQUAL_MAX, || {
        (probe("GET /healthz") == Some(200) && probe("GET /readyz") == Some(status)).then_some(())
    });
}

/// Asserts that a node rejects data and logins everywhere, and still serves its operator. The cluster has the keyspace
/// `k`. `message` is part of the error, and `code` is the Redis error code.
pub(crate) fn assert_serves_no_data(cluster: &Cluster, server_id: u32, token: &str, message: &str, code: &str) {
    for line in ["get k a", "scan k", "watch k", "put k a new", "keyspace list", "conflicts list", "user list"] {
        cluster.at(server_id, &format!("{line} --timeout 2s")).exits(3).says(message);
    }
    for line in ["status", "events", "node list", "topology show", "quarantine list"] {
        cluster.at(server_id, line).ok();
    }

    let mut redis = cluster.redis(server_id);
    let logins = [format!("AUTH {token}"), format!("HELLO 2 AUTH shop {token}"), "AUTH shop password".to_owned()];
    let commands = ["GET a", "EXISTS a", "SCAN 0", "DBSIZE", "INCR n", "PING"];
    for command in commands.into_iter().chain(logins.iter().map(String::as_str)) {
        let reply = redis.run(command);
        assert!(reply.starts_with(code), "{command}: {reply}");
    }
    let info = redis.run("INFO");
    let loading = if code == "LOADING" { "loading:1" } else { "loading:0" };
    assert!(info.contains(loading) && info.contains("role:slave"), "{info}");

    let address = cluster.gateway(server_id, "http");
    for request in ["GET /v1/keyspaces/k/keys/a", "PUT /v1/keyspaces/k/keys/a", "GET /v1/keyspaces", "GET /v1/me"] {
        assert_eq!(http(address, request, "", ""), Some(503), "{request}");
    }
    assert_eq!(http(address, "GET /v1/me", &format!("Authorization: Bearer {token}\r\n"), ""), Some(503));
    let login = format!(r#"{{"name": "shop", "password": "{PASSWORD}"}}"#);
    assert_eq!(http(address, "POST /v1/login", "Content-Type: application/json\r\n", &login), Some(503));
}

/// Waits until the node of [`enable_probes`] is ready, and asserts that it returns `value` for the key `a` of `k`.
pub(crate) fn assert_serves_data(cluster: &Cluster, server_id: u32, token: &str, value: &str) {
    await_readiness(cluster, 200);
    assert_eq!(cluster.at(server_id, "get k a").ok().text().trim(), value);
    let mut redis = cluster.redis(server_id);
    redis.expect(&format!("AUTH {token}; PING; ROLE"), "OK; PONG; [master 0 []]");
    let info = redis.run("INFO");
    assert!(info.contains("loading:0") && info.contains("role:master"), "{info}");
    let bearer = format!("Authorization: Bearer {token}\r\n");
    assert_eq!(http(cluster.gateway(server_id, "http"), "GET /v1/keyspaces/k/keys/a", &bearer, ""), Some(200));
}

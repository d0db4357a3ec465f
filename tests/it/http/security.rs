//! Logins, protection of browsers, and limits.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use crate::http::api::{Api, Sites};
use crate::http::changes::Events;
use crate::support::{Cluster, EQUAL_MAX, eventually, finish, gateways};

const PASSWORD: &str = "correct horse";
const LAST_REQUEST: &str = "GET /v1/users HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";

fn connect(address: SocketAddr, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

/// The status of each response until the node closes the connection.
fn statuses(mut stream: TcpStream) -> Vec<u16> {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text.split("HTTP/1.1 ").skip(1).map(|response| response[..3].parse().unwrap()).collect()
}

#[test]
#[ignore = "needs curl"]
fn one_cookie_jar_holds_a_login_for_each_node_until_it_ends() {
    let sites = Sites::start(2, "");
    let set_password =
        |password| sites.admin(2).send("PUT", "/users/chief/password", json!({"password": password})).ok();
    set_password(PASSWORD);
    sites.converge();
    let jar = sites.cluster.directory().join("cookies").display().to_string();
    let [one, two] = [1, 2].map(|id| sites.guest(id).curl_option("-b", &jar).curl_option("-c", &jar));
    let login = one.post("/login", json!({"name": "chief", "password": PASSWORD})).is(200);
    let (cookie, attributes) = login.header("set-cookie").split_once(';').unwrap();
    assert!(attributes.contains("HttpOnly") && attributes.contains("SameSite=Strict"));
    two.get("/me").fails(401, "unauthenticated");
    two.post("/login", json!({"name": "chief", "password": PASSWORD})).ok();
    assert_eq!(one.get("/me").ok()["role"], "admin");
    let copy = sites.guest(1).with("Cookie", cookie);
    let mut events = Events::open(&copy, "keyspace=mv");
    one.call("DELETE", "/login", "").is(204);
    copy.get("/me").fails(401, "unauthenticated");
    two.put("/keyspaces/mv/keys/k", "v").ok();
    assert_eq!(events.next("problem")["status"], 401);
    set_password("another password");
    two.get("/me").fails(401, "unauthenticated");
}

#[test]
fn failed_logins_are_rate_limited() {
    let sites = Sites::start(1, "");
    sites.admin(1).send("PUT", "/users/chief/password", json!({"password": PASSWORD})).ok();
    let mut replies =
        (0..40).map(|_| sites.guest(1).post("/login", json!({"name": "chief", "password": "mistyped it"})));
    let limited = replies.find(|reply| reply.status != 401).expect("there is a limit").fails(429, "rate-limited");
    assert!(limited.header("retry-after").parse::<u32>().unwrap() > 0);
    sites.admin(1).get("/me").ok();
}

#[test]
fn a_shared_connection_keeps_no_credentials() {
    let sites = Sites::start(1, "anonymous_role = 'read'");
    let first = LAST_REQUEST.replace("Connection: close", &format!("Authorization: Bearer {}", sites.admin_token));
    assert_eq!(statuses(connect(sites.cluster.gateway(1, "http"), &(first + LAST_REQUEST))), [200, 403]);
}

#[test]
#[ignore = "needs curl and openssl"]
fn over_tls_a_client_certificate_names_the_caller() {
    let (mut cluster, mut openssl) = (Cluster::prepare(1), Command::new("openssl"));
    openssl.args("req -x509 -newkey ed25519 -nodes -subj /CN=web -keyout web.key -out web.pem".split(' '));
    openssl.args(["-addext", "subjectAltName=IP:127.0.0.1"]).current_dir(cluster.directory());
    finish(openssl, b"").ok();
    let settings = "tls = true\ncert = 'web.pem'\nkey = 'web.key'\nallowed_origins = ['https://app.example']";
    cluster.begin(&gateways::settings("http", settings));
    let file = |name: &str| cluster.directory().join(name).display().to_string();
    let guest =
        Api::new(format!("https://{}/v1", cluster.gateway(1, "http"))).curl_option("--cacert", &file("web.pem"));
    let admin = guest.curl_option("--cert", &file("client-admin.pem")).curl_option("--key", &file("client-admin.key"));
    guest.get("/me").fails(401, "unauthenticated");
    assert_eq!(admin.get("/me").ok()["role"], "admin");
    admin.with("Origin", "https://app.example").get("/me").fails(401, "unauthenticated");
    assert!(guest.call("DELETE", "/login", "").header("set-cookie").ends_with("; Secure"));
}

#[test]
fn other_hosts_and_origins_are_rejected() {
    let sites = Sites::start(1, "anonymous_role = 'write'\nallowed_hosts = ['db.example']");
    let (guest, path) = (sites.guest(1), "/keyspaces/lww/keys/k");
    for host in ["other.example", "localhost.other.example", "127.0.0.1.other.example:80"] {
        guest.with("Host", host).put(path, "v").fails(403, "foreign-host");
    }
    for origin in ["http://other.example", "null", "http://127.0.0.1:1", "http://127.0.0.1"] {
        guest.with("Origin", origin).put(path, "v").fails(403, "foreign-origin");
    }
    guest.get(path).fails(404, "not-found");
    for host in ["localhost:8080", "[::1]:8080", "DB.example"] {
        guest.with("Host", host).with("Origin", &format!("https://{host}")).put(path, "v").ok();
    }
}

#[test]
fn pages_of_allowed_origins_use_tokens_and_not_the_cookie() {
    const PAGE: &str = "https://app.example";
    let sites = Sites::start(1, &format!("allowed_origins = ['{PAGE}', 'http://[::1]:5173']"));
    let (page, path) = (sites.guest(1).with("Origin", PAGE), "/keyspaces/lww/keys/k");
    let preflight = |api: &Api| api.with("Access-Control-Request-Method", "PUT").call("OPTIONS", path, "");
    assert!(preflight(&page).is(204).header("access-control-allow-headers").contains("Authorization"));
    let with_token = page.bearer(&sites.admin_token);
    for reply in [preflight(&page), with_token.put(path, "v").is(200), page.get(path).is(401)] {
        assert_eq!(reply.header("access-control-allow-origin"), PAGE);
    }
    for origin in ["http://app.example", "https://app.example:8443", "https://app.example.other", "null"] {
        preflight(&sites.guest(1).with("Origin", origin)).fails(403, "foreign-origin");
        sites.admin(1).with("Origin", origin).put(path, "v").fails(403, "foreign-origin");
    }
    with_token.with("Host", "other.example").get(path).fails(403, "foreign-host");
    let login = sites.guest(1).post("/login", json!({"name": "chief", "password": sites.admin_token})).is(200);
    let (cookie, _) = login.header("set-cookie").split_once(';').unwrap();
    sites.guest(1).with("Cookie", cookie).get("/me").ok();
    page.with("Cookie", cookie).get("/me").fails(401, "unauthenticated");
}

#[test]
fn only_the_console_is_served_as_html() {
    let sites = Sites::start(1, "");
    let (api, path, script) = (sites.admin(1), "/keyspaces/lww/keys/%3Cscript%3E.html", "<script>alert(1)</script>");
    api.with("Content-Type", "text/html").put(path, script).ok();
    let browser = api.with("Accept", "text/html");
    for (reply, media_type) in [
        (browser.get(path), "application/json"),
        (api.with("Accept", "text/html, application/octet-stream;q=0.1").get(path), "application/octet-stream"),
        (browser.get("/keyspaces/%3Cscript%3E"), "application/problem+json"),
        (browser.get("/users/%3Cscript%3E"), "application/problem+json"),
    ] {
        assert!(reply.text().contains("<script>"));
        assert_eq!((reply.header("content-type"), reply.header("x-content-type-options")), (media_type, "nosniff"));
        assert_eq!(reply.header("content-security-policy"), "default-src 'none'; frame-ancestors 'none'; sandbox");
    }
    let page = Api::new(api.url.replace("/v1", "")).get("/").is(200);
    let policy = page.header("content-security-policy");
    assert!(page.header("content-type").starts_with("text/html"));
    assert!(policy.starts_with("default-src 'none'; script-src 'self';") && !policy.contains("unsafe"));
}

#[test]
fn bodies_and_headers_are_bounded() {
    let sites = Sites::start(1, "");
    let (api, path, address) = (sites.admin(1), "/keyspaces/lww/keys/k", sites.cluster.gateway(1, "http"));
    api.put(path, vec![7; 1 << 20]).ok();
    api.put(path, vec![7; (1 << 20) + 1]).fails(413, "value-too-long");
    api.with("Content-Length", "1000000000000").put(path, "v").fails(413, "too-large");
    api.with("Transfer-Encoding", "chunked").put(path, vec![7; (16 << 20) + 1]).fails(413, "too-large");
    sites.guest(1).with("Content-Length", "100000").call("POST", "/login", "{").fails(401, "unauthenticated");
    api.post("/batch", json!({"edits": vec![json!({}); 100_001]})).fails(413, "too-large");
    api.post("/read", json!({"keys": vec![json!({"keyspace": "lww", "key": "k"}); 40]})).fails(413, "too-large");
    api.post(&format!("{path}/edit"), json!({"value": "\",".repeat(200_001)})).ok();
    assert_eq!(statuses(connect(address, &format!("GET / HTTP/1.1\r\nLong: {}", "x".repeat(70_000)))), [431]);
    assert_eq!(statuses(connect(address, &format!("GET / HTTP/1.1\r\n{}\r\n", "A: b\r\n".repeat(200)))), [431]);
}

#[test]
fn connections_are_bounded() {
    let cluster = Cluster::start_with(1, &gateways::settings("http", "connections_max = 2"));
    let address = cluster.gateway(1, "http");
    let held = [connect(address, ""), connect(address, "")];
    assert_eq!(statuses(connect(address, LAST_REQUEST)), [503]);
    drop(held);
    eventually("a free connection", EQUAL_MAX, || (statuses(connect(address, LAST_REQUEST)) == [401]).then_some(()));
}

mod long {
    use super::*;

    #[test]
    #[ignore = "waits 30 s for the timeouts"]
    fn stalled_connections_are_closed() {
        let sites = Sites::start(1, "anonymous_role = 'write'");
        sites.admin(1).put("/keyspaces/lww/keys/k", vec![b'x'; 1 << 20]).ok();
        let head = "/v1/keyspaces/lww/keys/k HTTP/1.1\r\nHost: localhost\r\nAccept: application/octet-stream\r\n";
        let (half_body, reads) =
            (format!("PUT {head}Content-Length: 9\r\n\r\nhalf"), format!("GET {head}\r\n").repeat(64));
        let [idle, half_head, half_body, mut unread] =
            ["", "GET / HT", &half_body, &reads].map(|request| connect(sites.cluster.gateway(1, "http"), request));
        assert_eq!([idle, half_head, half_body].map(statuses), [vec![], vec![], vec![408]]);
        eventually("the end of a connection that does not read", 4 * EQUAL_MAX, || unread.write_all(b"\r\n").err());
    }
}

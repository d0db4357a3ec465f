//! The expiry of a token during a stream or a request.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};

use super::issuer::{KeyFile, TEAM_GRANTS, holder, now, token, verdict};
use crate::http::api::{Sites, column};
use crate::queries::stream::{Stream, View};
use crate::support::{EQUAL_MAX, eventually};

/// Enough to open a few streams on a loaded machine.
const LIFETIME_SECONDS: f64 = 6.0;

#[track_caller]
fn assert_expiry((name, problem): (String, Value)) {
    assert_eq!(json!([name, problem["status"], problem["reason"]]), json!(["problem", 401, "expired"]), "{problem}");
}

fn put(sites: &Sites, key: &str) {
    sites.admin(1).put(&format!("/keyspaces/doc/keys/{}", key.replace('/', "%2F")), r#"{"n":1}"#).ok();
}

#[test]
fn expiry_ends_idle_streams_and_a_new_token_resumes_them_at_any_node_without_a_gap() {
    let keys = KeyFile::secret();
    let sites = keys.start(2, TEAM_GRANTS);
    let conditions = json!([{"path": "/n", "value": 1}]);
    put(&sites, "red/1");
    let expiry = now() + LIFETIME_SECONDS;
    let brief = holder(&sites, json!({"exp": expiry}));
    let mut watches = ["keyspace=doc", "keyspace=doc&seconds=3600"].map(|query| Stream::open(&brief, query));
    let mut view = View::filtered(&brief, &conditions);
    for watch in &mut watches {
        assert_eq!(watch.event().0, "ready");
        assert_expiry(watch.event());
        assert!(now() >= expiry);
    }
    assert_expiry(view.stream.event());

    put(&sites, "blue/2");
    put(&sites, "red/2");
    sites.converge();
    let renewed = sites.guest(2).bearer(&token(json!({})));
    let mut watch = Stream::open(&renewed.with("Last-Event-ID", &watches[0].cursor), "keyspace=doc");
    assert_eq!(watch.event().0, "ready");
    assert_eq!(column(&watch.event().1["changes"], "key"), ["red/2"]);
    let mut resumed = view.resumed(&renewed, &conditions);
    resumed.reaches(&["red/1", "red/2"]);
    assert_eq!(resumed.resets, 0);
    // A member who has changed teams must not keep the old team's documents.
    resumed.resumed(&holder(&sites, json!({"team": "blue"})), &conditions).reaches(&["blue/2"]);
}

#[test]
fn a_busy_stream_delivers_each_write_once_across_an_expiry() {
    let keys = KeyFile::secret();
    let sites = keys.start(1, TEAM_GRANTS);
    let expiry = now() + LIFETIME_SECONDS;
    let mut watch = Stream::open(&holder(&sites, json!({"exp": expiry})), "keyspace=doc");
    assert_eq!(watch.event().0, "ready");
    // Only the writes around the expiry matter, and the loop occupies a core.
    std::thread::sleep(Duration::from_secs_f64((expiry - 1.5 - now()).max(0.0)));
    for number in 0.. {
        let is_late = now() >= expiry;
        let key = format!("red/{number}");
        put(&sites, &key);
        let event = watch.event();
        if event.0 == "message" {
            assert!(!is_late, "a write after the expiry was delivered");
            assert_eq!(column(&event.1["changes"], "key"), [key]);
            continue;
        }
        assert_expiry(event);
        watch = Stream::open(&holder(&sites, json!({})).with("Last-Event-ID", &watch.cursor), "keyspace=doc");
        assert_eq!(watch.event().0, "ready");
        assert_eq!(column(&watch.event().1["changes"], "key"), [key]);
        break;
    }
}

#[test]
fn a_write_whose_body_arrives_after_the_expiry_is_rejected() {
    let keys = KeyFile::secret();
    let sites = keys.start(1, TEAM_GRANTS);
    let brief = token(json!({"exp": now() + 2.0}));
    let mut socket = TcpStream::connect(sites.cluster.gateway(1, "http")).unwrap();
    let headers = format!("Host: localhost\r\nAuthorization: Bearer {brief}\r\nContent-Length: 2\r\nConnection: close");
    write!(socket, "PUT /v1/keyspaces/doc/keys/red%2F1 HTTP/1.1\r\n{headers}\r\n\r\n{{").unwrap();
    eventually("the expiry", EQUAL_MAX, || (verdict(&sites, &brief) == "expired").then_some(()));
    socket.write_all(b"}").unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 401") && response.contains(r#""reason":"expired""#), "{response}");
    sites.admin(1).get("/keyspaces/doc/keys/red%2F1").is(404);
}

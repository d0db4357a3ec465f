//! The shares of logins, and blocks.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::json;

use super::issuer::{KeyFile, TEAM_GRANTS, holder, token};
use crate::http::api::{Api, Sites};
use crate::queries::stream::{Stream, View};
use crate::support::{EQUAL_MAX, eventually};

/// Less than a heartbeat, which would also detect a closed stream.
const AT_ONCE: Duration = Duration::from_secs(8);

/// Sends a request as Ada, and reads only the status.
fn begin(sites: &Sites, request: &str, body: &str) -> (u16, TcpStream) {
    let mut stream = TcpStream::connect(sites.cluster.gateway(1, "http")).unwrap();
    stream.set_read_timeout(Some(4 * EQUAL_MAX)).unwrap();
    let headers =
        format!("Host: localhost\r\nAuthorization: Bearer {}\r\nContent-Type: application/json", token(json!({})));
    write!(stream, "{request} HTTP/1.1\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).unwrap();
    (std::str::from_utf8(&status[9..]).unwrap().parse().unwrap(), stream)
}

fn bob(sites: &Sites) -> Api {
    holder(sites, json!({"sub": "bob"}))
}

fn document(bytes: usize) -> String {
    json!({"n": 1, "text": "x".repeat(bytes)}).to_string()
}

#[test]
fn streams_have_a_share_to_which_a_closed_one_returns() {
    let keys = KeyFile::secret();
    let sites = keys.start(1, &format!("{TEAM_GRANTS}\nstreams_max = 2"));
    let open = |query| begin(&sites, &format!("GET /v1/changes?keyspace=doc{query}"), "");
    let streams = [open(""), open("&state")];
    assert_eq!([streams[0].0, streams[1].0, open("").0], [200, 200, 429]);
    holder(&sites, json!({})).put("/keyspaces/doc/keys/red%2Fa", "{}").ok();
    bob(&sites).get("/changes?keyspace=doc&seconds=0").is(200);
    let await_count = |count| {
        let words = format!(r#""name":"jwt:ada","streams":{count}"#);
        eventually(&words, AT_ONCE, || sites.cluster.at(1, "user top --json").text().contains(&words).then_some(()));
    };
    await_count(2);
    drop(streams);
    await_count(0);
    assert_eq!(open("").0, 200);
}

#[test]
fn the_rejected_connections_of_one_login_leave_slots_for_others() {
    let keys = KeyFile::secret();
    let sites = Sites::start(1, &format!("connections_max = 20\n{}", keys.settings(TEAM_GRANTS)));
    let flood = |status| {
        let open: Vec<_> = (0..60).map(|_| begin(&sites, "GET /v1/me", "")).collect();
        assert_eq!(Vec::from_iter(open[10..].iter().map(|(status, _)| *status)), [status; 50]);
        bob(&sites).get("/me").ok();
    };
    flood(429);
    sites.cluster.at(1, "user block jwt:ada").ok();
    flood(403);
}

#[test]
fn a_write_beyond_the_share_has_no_effect_and_the_alarm_names_its_login() {
    let keys = KeyFile::secret();
    let sites = keys.start(1, &format!("{TEAM_GRANTS}\nwrite_mib_per_hour = 1"));
    let ada = holder(&sites, json!({}));
    ada.put("/keyspaces/doc/keys/red%2Fa", document(200_000)).ok();
    let rejected = ada.put("/keyspaces/doc/keys/red%2Fb", "{}").fails(429, "over-share");
    assert!((400..500).contains(&rejected.header("retry-after").parse::<u32>().unwrap()));
    ada.get("/keyspaces/doc/keys/red%2Fb").is(404);
    bob(&sites).put("/keyspaces/doc/keys/red%2Fb", "{}").ok();
    assert!(sites.cluster.at(1, "alarms").text().contains("`jwt:ada` exceeds its share of written bytes"));
    let top = sites.cluster.at(1, "user top --limit 1").ok().text();
    assert!(top.contains("0.2 MiB") && top.ends_with("1  jwt:ada\n"), "{top}");
    for _ in 0..2 {
        sites.admin(1).put("/keyspaces/doc/keys/red%2Fa", document(200_000)).ok();
    }
}

#[test]
fn an_unread_response_holds_only_the_memory_of_its_own_login() {
    let keys = KeyFile::secret();
    let sites = keys.start(1, TEAM_GRANTS);
    let ada = holder(&sites, json!({}));
    ada.put("/keyspaces/doc/keys/red%2Fa", document(1_000_000)).ok();
    let read = json!({"keys": vec![json!({"keyspace": "doc", "key": "red/a"}); 17]});
    let mut view = View::filtered(&ada, &json!([{"path": "/n", "value": 1}]));
    view.reaches(&["red/a"]);
    let (status, unread) = begin(&sites, "POST /v1/read", &read.to_string());
    assert_eq!(status, 200);
    ada.post("/read", read.clone()).fails(429, "over-share");
    ada.get("/me").ok();
    bob(&sites).post("/read", read.clone()).is(200);
    bob(&sites).put("/keyspaces/doc/keys/red%2Fb", document(1_000_000)).ok();
    drop(unread);
    view.reaches(&["red/a", "red/b"]);
    ada.post("/read", read).is(200);
}

#[test]
fn a_block_reaches_all_members_and_open_streams_and_survives_a_restart() {
    let keys = KeyFile::secret();
    let mut sites = keys.start(2, TEAM_GRANTS);
    let mut watch = Stream::open(&holder(&sites, json!({})), "keyspace=doc");
    assert_eq!(watch.event().0, "ready");
    sites.cluster.at(2, "user block ada").says("as in `jwt:ada`");
    sites.cluster.at(2, "user block jwt:ada").ok();
    bob(&sites).put("/keyspaces/doc/keys/red%2Fa", "{}").ok();
    assert_eq!(watch.event().1["code"], "blocked");
    sites.cluster.node(1).stop();
    sites.cluster.node(1).serve();
    holder(&sites, json!({})).get("/me").fails(403, "blocked");
    assert_eq!(sites.cluster.at(1, "user blocked").ok().text(), "jwt:ada\n");
    sites.cluster.at(2, "user unblock jwt:ada").ok();
    holder(&sites, json!({})).get("/me").ok();
    sites.cluster.at(2, "user unblock jwt:ada").says("is not blocked");
}

//! A member of team `red` and the documents of team `redder`, through every route.

use serde_json::json;

use super::issuer::{KeyFile, TEAM_GRANTS, encoded, holder, token};
use crate::http::api::{Api, column, text};
use crate::http::roles::TABLE;
use crate::queries::stream::{Stream, View};
use crate::support::{Cluster, gateways};

/// In a key and in all values of the other team, and in no request of team `red`.
const MARKER: &str = "confidential";

/// `node` has no credentials, and `keyspace` is empty.
fn check_isolation(node: &Api, keyspace: &str) {
    let red = node.bearer(&token(json!({})));
    let other = node.bearer(&token(json!({"sub": "bob", "team": "redder"})));
    let keys = format!("/keyspaces/{keyspace}/keys");
    let mut watch = Stream::open(&red, &format!("keyspace={keyspace}"));
    let mut view = View::open(&red, &format!("keyspace={keyspace}"));
    for key in ["k", MARKER] {
        other.put(&format!("{keys}/redder%2F{key}"), json!({"n": 100, "note": MARKER}).to_string()).ok();
    }
    red.put(&format!("{keys}/red%2Fk"), r#"{"n":1}"#).ok();
    assert_eq!(watch.event().0, "ready");
    assert_eq!(column(&watch.event().1["changes"], "key"), ["red/k"]);
    view.reaches(&["red/k"]);
    assert!(view.named.iter().eq(["red/k"]), "{:?}", view.named);

    let before = other.get(&format!("{keys}?values")).ok();
    check_routes(&red, keyspace);
    let both = ["red/k", "redder/k"].map(|key| json!({"keyspace": keyspace, "key": key, "value": "{}"}));
    red.post("/batch", json!({"edits": both})).fails(403, "forbidden");
    assert_eq!(other.get(&format!("{keys}?values")).ok()["items"][1]["siblings"], before["items"][1]["siblings"]);
    assert_eq!(column(&before["items"], "key"), ["redder/confidential", "redder/k"]);

    for (prefix, expected) in [("", vec!["red/k"]), ("red", vec!["red/k"]), ("redder/", vec![])] {
        assert_eq!(column(&red.get(&format!("{keys}?prefix={prefix}")).ok()["items"], "key"), expected);
        let found = red.post(&format!("/keyspaces/{keyspace}/find"), json!({"prefix": prefix, "sort": "/n"})).ok();
        assert_eq!(column(&found["items"], "key"), expected);
        let report = red.post(&format!("/keyspaces/{keyspace}/report"), json!({"prefix": prefix})).ok();
        let counted = red.post(&format!("/keyspaces/{keyspace}/totals"), json!({"prefix": prefix, "sum": "/n"})).ok();
        assert_eq!(report["rows"][0]["count"], counted["totals"][0]["count"]);
        // The index has all that this sum needs.
        let examined = if counted["index"].is_null() { expected.len() } else { 0 };
        assert_eq!(json!([counted["totals"][0]["count"], counted["examined"]]), json!([expected.len(), examined]));
    }
}

/// Sends each request of the table of all routes, with the other team's key wherever it has a key.
fn check_routes(red: &Api, keyspace: &str) {
    let replacements = [
        ("{keyspace}", keyspace.to_owned()),
        ("{key}", "redder%2Fk".to_owned()),
        ("{conflict}", encoded(format!("{keyspace}/redder/k"))),
        (r#""key":"k""#, r#""key":"redder/k""#.to_owned()),
        (r#""doc""#, format!("{keyspace:?}")),
        ("=doc", format!("={keyspace}")),
        ("{user}", "chief".to_owned()),
        ("{token}", "0".to_owned()),
        ("{server_id}", "1".to_owned()),
        ("{rule}", "one".to_owned()),
    ];
    let mut wrong = Vec::new();
    for row in TABLE.trim().lines().filter(|row| !row.contains("/login")) {
        let filled = replacements.iter().fold(row.to_owned(), |row, (name, value)| row.replace(name, value));
        let mut columns = filled.split(' ');
        let [allowed, status, method, path, body] = [(); 5].map(|()| columns.next().unwrap_or_default());
        let has_key = filled.contains("redder") || row.contains("{conflict}");
        let needs_all_keys = path.ends_with("/convert");
        let is_allowed = allowed.contains('r') && !has_key && !needs_all_keys;
        let expected = match status {
            // The route is for another kind of keyspace.
            "422" => 422,
            _ if is_allowed => 200,
            _ => 403,
        };
        let reply = red.send(method, path, body);
        if reply.status != expected || reply.text().contains(MARKER) {
            wrong.push(format!("{filled}: {} {}", reply.status, reply.text()));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn teams_are_isolated_with_an_index_in_a_certified_keyspace_and_after_a_restart() {
    let keys = KeyFile::secret();
    let mut sites = keys.start(1, TEAM_GRANTS);
    check_isolation(&sites.guest(1), "doc");
    sites.cluster.at(1, "certify voters 1").ok();
    sites.admin(1).send("PUT", "/keyspaces/doc-certified", json!({"kind": "doc", "certified": true})).is(201);
    check_isolation(&sites.guest(1), "doc-certified");
    sites.admin(1).send("PUT", "/keyspaces/doc-indexed", json!({"kind": "doc"})).is(201);
    sites.admin(1).post("/keyspaces/doc-indexed/indexes", json!({"paths": ["/n"]})).ok();

    sites.cluster.node(1).kill();
    sites.cluster.node(1).serve();
    check_isolation(&sites.guest(1), "doc-indexed");
    for keyspace in ["doc", "doc-certified"] {
        check_routes(&holder(&sites, json!({})), keyspace);
    }
}

#[test]
fn a_team_sees_and_resolves_only_its_own_conflicts() {
    let keys = KeyFile::secret();
    let sites = keys.start(2, TEAM_GRANTS);
    sites.partition(|| {
        for id in [1, 2] {
            let value = |note: &str| json!({"note": format!("{note} {id}")}).to_string();
            sites.admin(id).put("/keyspaces/doc/keys/red%2Fk", value("own")).ok();
            sites.admin(id).put("/keyspaces/doc/keys/redder%2Fk", value(MARKER)).ok();
        }
    });
    let subject = format!("{:x<250}", "auth0|a/b~");
    let red = holder(&sites, json!({"sub": subject}));
    check_routes(&red, "doc");
    let listed = red.get("/conflicts").ok();
    assert_eq!(column(&listed["items"], "key"), ["red/k"]);
    assert_eq!(red.get("/conflict-rates").ok()["items"], json!([]));
    let path = format!("/conflicts/{}", text(&listed["items"][0]["id"]));
    red.post(&format!("{path}/resolve"), json!({"context": red.get(&path).ok()["context"], "value": "{}"})).ok();
    sites.converge();
    assert_eq!(sites.admin(2).get(&path).ok()["conflicts"][0]["settled_by"]["reviewer"], format!("jwt:{subject}"));
}

#[test]
fn the_elements_of_a_set_are_not_part_of_its_key() {
    let keys = KeyFile::secret();
    let sites = keys.start(1, "read = ['set:{team}/']");
    for key in ["red", "red%2Fk", "redder%2Fk"] {
        sites.admin(1).post(&format!("/keyspaces/set/keys/{key}/edit"), json!({"add": ["/element"]})).ok();
    }
    let red = holder(&sites, json!({}));
    for (key, expected) in [("red%2Fk", vec!["/element"]), ("red", vec![]), ("redder%2Fk", vec![])] {
        let elements = red.get(&format!("/keyspaces/set/keys/{key}/elements")).ok();
        assert_eq!(column(&elements["items"], "value"), expected, "{key}");
    }
}

#[test]
fn a_token_is_valid_only_in_the_placement_of_its_claim() {
    let keys = KeyFile::secret();
    let settings = keys.settings(&format!("{TEAM_GRANTS}\nplacement = 'shop-{{region}}'"));
    let cluster = Cluster::start_holding(&["shop-eu,shop-us"], &gateways::settings("http", &settings));
    cluster.at(1, "keyspace create doc --kind doc").ok();
    for placement in ["shop-eu", "shop-us"] {
        cluster.create_placement(placement, &[1]);
        cluster.at(1, &format!("keyspace create doc --kind doc --placement {placement}")).ok();
    }
    let node = Api::new(format!("http://{}/v1", cluster.gateway(1, "http")));
    let of = |region| node.bearer(&token(json!({"region": region})));
    let key = "/keyspaces/doc/keys/red%2Fk";
    of(json!("eu")).put(key, "{}").ok();
    of(json!("eu")).with("Polyarch-Placement", "shop-eu").get(key).ok();
    of(json!("us")).get(key).is(404);
    of(json!("us")).with("Polyarch-Placement", "shop-eu").get(key).fails(403, "other-placement");
    of(json!("asia")).put(key, "{}").fails(421, "not-held");
    for region in [json!(null), json!(""), json!("EU"), json!("../eu"), json!(["eu", "us"])] {
        assert_eq!(of(region).put(key, "{}").is(401).json()["reason"], "claims");
    }
    assert_eq!(cluster.at(1, "scan doc").ok().text(), "", "nothing falls back to the root");
}

#[test]
fn teams_are_isolated_in_a_placement_and_a_token_of_the_root_reaches_none() {
    let keys = KeyFile::secret();
    let mut cluster = Cluster::start_holding(&["eu"], &gateways::settings("http", &keys.settings(TEAM_GRANTS)));
    cluster.create_placement("eu", &[1]);
    cluster.at(1, "keyspace create doc --kind doc --placement eu").ok();
    let node = |cluster: &Cluster| Api::new(format!("http://{}/v1", cluster.gateway(1, "http")));
    let of_root = node(&cluster).bearer(&token(json!({})));
    of_root.with("Polyarch-Placement", "eu").get("/keyspaces/doc/keys").fails(403, "other-placement");

    cluster.node(1).stop();
    cluster.node(1).set_environment("POLYARCH_HTTP_JWT_PLACEMENT", "eu");
    cluster.node(1).serve();
    cluster.wait_until_equal_in("eu", &[1]);
    check_isolation(&node(&cluster), "doc");
}

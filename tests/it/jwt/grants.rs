//! The name and the grants that claims give.

use polyarch_client::Uuid;
use serde_json::{Value, json};

use super::issuer::{KeyFile, holder, token};
use crate::http::api::{Sites, text};

/// Each grant as `ACCESS KEYSPACE:PREFIX`.
fn grants(sites: &Sites, changes: Value) -> Vec<String> {
    let me = holder(sites, changes).get("/me").ok();
    let describe = |grant: &Value| {
        let prefix = grant["prefix"].as_str().unwrap_or_default();
        format!("{} {}:{prefix}", text(&grant["access"]), text(&grant["keyspace"]))
    };
    me["grants"].as_array().unwrap().iter().map(describe).collect()
}

#[test]
fn no_value_of_a_claim_widens_a_grant() {
    let keys = KeyFile::secret();
    let sites = keys.start(1, "write = ['doc:{team}/', 'doc:{team}.old/']");
    for key in ["red%2F1", "red%2Fa%2F1", "red.old%2F1", "%2F1", "null%2F1", "true%2F1", "1.5%2F1"] {
        sites.admin(1).put(&format!("/keyspaces/doc/keys/{key}"), "{}").ok();
    }
    let unusable = json!([
        null, "", "/", "red/", "red/a", "../red", "red.old", "red\0", "red\n", "r".repeat(251),
        true, 1.5, {}, {"red": "red"}, [], [""], [null], [["red"]],
    ]);
    for team in unusable.as_array().unwrap() {
        assert_eq!(grants(&sites, json!({"team": team})), [""; 0], "{team}");
        holder(&sites, json!({"team": team})).get("/keyspaces/doc/keys").fails(403, "forbidden");
    }
    for team in ["re", "r*", "*", "red ", "RED", "red%2F", r"red\x2f", "{team}", "red,blue", "doc:red", "ｒed"] {
        let expected = [format!("write doc:{team}/"), format!("write doc:{team}.old/")];
        assert_eq!(grants(&sites, json!({"team": team})), expected);
        let api = holder(&sites, json!({"team": team}));
        assert_eq!(api.get("/keyspaces/doc/keys").ok()["items"], json!([]), "{team}");
        api.put("/keyspaces/doc/keys/red%2F1", "{}").fails(403, "forbidden");
    }
    let problem = holder(&sites, json!({"team": "red/a"})).get("/keyspaces/doc/keys/red%2Fa%2F1").is(403).json();
    assert!(text(&problem["detail"]).contains("the claim `team` grants nothing if it contains '/'"), "{problem}");
}

#[test]
fn a_claim_can_be_an_array_an_integer_nested_or_named_by_a_url() {
    let keys = KeyFile::secret();
    let templates = "read = ['lww', 'mv:{https://example.com/org}/{/app/teams}/']\nwrite = ['doc:{hostname}/']";
    let sites = keys.start(1, templates);
    assert_eq!(grants(&sites, json!({})), ["read lww:"]);
    let all = json!({"https://example.com/org": 7, "app": {"teams": ["a", "b/c", "d"]}, "hostname": "claimed"});
    assert_eq!(grants(&sites, all), ["read lww:", "read mv:7/a/", "read mv:7/d/", "write doc:claimed/"]);
    holder(&sites, json!({})).put("/keyspaces/lww/keys/k", "v").fails(403, "forbidden");
    let square = json!({"https://example.com/org": vec![1; 5_000], "app": {"teams": vec![1; 5_000]}});
    assert_eq!(holder(&sites, square).get("/me").is(401).json()["reason"], "claims");
}

#[test]
fn a_subject_is_not_the_user_or_the_certificate_of_its_name() {
    let keys = KeyFile::secret();
    let sites = keys.start(1, "write = ['counter:{team}/']");
    // `chief` is a user, and `admin` is in `[roles]`.
    for name in ["chief", "admin", "anonymous"] {
        let api = holder(&sites, json!({"sub": name, "role": "admin", "roles": ["admin"]}));
        let me = api.get("/me").ok();
        assert_eq!(json!([me["name"], me["role"], me["anonymous"]]), json!([format!("jwt:{name}"), "none", false]));
        api.send("PUT", "/users/eve", json!({"role": "admin"})).fails(403, "forbidden");
    }
    let audited = sites.cluster.at(1, "audit --json --action user").ok().json_lines();
    assert!(audited.iter().any(|entry| entry["user"] == "jwt:chief" && entry["outcome"] == "forbidden"), "{audited:?}");
    sites.admin(1).send("PUT", "/users/jwt:chief", json!({"role": "admin"})).is(422);
}

#[test]
fn an_idempotency_key_belongs_to_the_subject_and_survives_a_renewal() {
    let keys = KeyFile::secret();
    let sites = keys.start(2, "write = ['counter:{team}/']");
    let key = Uuid::now_v7().to_string();
    let longest = "s".repeat(250);
    // Node 2 forwards each write to node 1, which decides the key.
    let at_two = |changes| sites.guest(2).bearer(&token(changes));
    let callers = [
        (sites.admin(2), "1"),
        (at_two(json!({"sub": "chief"})), "2"),
        (at_two(json!({"sub": "chief", "jti": "renewed"})), "2"),
        (at_two(json!({"sub": longest})), "3"),
        (holder(&sites, json!({"sub": longest})), "3"),
    ];
    for (caller, total) in callers {
        let once = caller.with("Idempotency-Key", &key);
        once.post("/keyspaces/counter/keys/red%2Fn/edit", json!({"increment": 1})).ok();
        assert_eq!(sites.admin(1).values("/keyspaces/counter/keys/red%2Fn"), [total]);
    }
}

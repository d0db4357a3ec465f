//! Every route with every kind of caller.

use std::collections::BTreeSet;

use serde_json::json;

use crate::http::api::{Sites, column};

/// The columns are the callers that are allowed, their status, the method, the route and the body.
///
/// The callers are a guest without credentials, a user with no grants, a reader, a writer, an operator and an
/// administrator.
pub(crate) const TABLE: &str = r#"
gnrwoa 200 GET /openapi.json
gnrwoa 200 POST /login {"name":"chief","password":"ADMIN_TOKEN"}
gnrwoa 204 DELETE /login
-nrwoa 200 GET /me
-nrwoa 200 GET /status
-nrwoa 200 GET /members
-nrwoa 200 GET /topology
-nrwoa 200 GET /keyspaces
-nrwoa 200 GET /conflicts
-nrwoa 200 GET /conflict-rates
---w-a 200 PUT /keyspaces/{keyspace}/keys/{key} {"a":1}
---w-a 200 PATCH /keyspaces/{keyspace}/keys/{key} {"b":1}
---w-a 200 POST /keyspaces/{keyspace}/keys/{key}/edit {"ttl":3600}
---w-a 200 POST /batch {"edits":[{"keyspace":"doc","key":"k","value":"1"}]}
---w-a 200 POST /keyspaces/{keyspace}/ids
--rwoa 200 GET /keyspaces/{keyspace}
--rw-a 200 GET /keyspaces/{keyspace}/keys
--rw-a 200 GET /keyspaces/{keyspace}/keys/{key}
--rw-a 422 GET /keyspaces/{keyspace}/keys/{key}/elements
--rw-a 200 GET /keyspaces/{keyspace}/rules
--rw-a 200 GET /keyspaces/{keyspace}/required
--rw-a 200 GET /keyspaces/{keyspace}/controls
--rw-a 200 GET /keyspaces/{keyspace}/types
--rw-a 200 GET /keyspaces/{keyspace}/ranges
--rw-a 200 POST /keyspaces/{keyspace}/find {}
--rw-a 200 POST /keyspaces/{keyspace}/totals {}
--rw-a 200 POST /keyspaces/{keyspace}/report {}
--rwoa 200 GET /keyspaces/{keyspace}/indexes
--rw-a 200 POST /read {"keys":[{"keyspace":"doc","key":"k"}]}
--rw-a 200 POST /describe {"keys":[{"keyspace":"doc","key":"k"},{"keyspace":"redis-0","key":"k"}]}
--rw-a 200 POST /elements {"keyspace":"redis-0","key":"k"}
--rw-a 404 POST /redis/groups {"keyspace":"redis-0","key":"k"}
--rw-a 404 POST /redis/pending {"keyspace":"redis-0","key":"k","group":"g"}
---w-a 412 POST /redis/edit {"keyspace":"redis-0","key":"k","type":"hash","action":"delete"}
--rw-a 200 GET /changes?keyspace=doc&seconds=0
--rw-a 200 GET /changes?keyspace=doc&seconds=0&state
--rw-a 200 GET /conflicts/{conflict}
---w-a 200 POST /conflicts/{conflict}/release
---w-a 200 POST /conflicts/{conflict}/claim {"take_over":true}
---w-a 409 POST /conflicts/{conflict}/resolve {"context":"","delete":true}
---w-a 404 POST /conflicts/{conflict}/restore {"gtid":"1-00000001:1"}
---w-a 200 DELETE /keyspaces/{keyspace}/keys/{key}
----oa 200 GET /alarms
----oa 200 GET /events
----oa 200 GET /load
----oa 200 GET /sites
-----a 200 POST /schema/ensure {"keyspace":"modelled","model":{"type":"object"}}
-----a 200 PUT /voters {"voters":[1]}
-----a 200 PUT /keyspaces/{keyspace}/rules {"rules":[{"fields":"/a","rule":"max"}]}
-----a 200 PUT /keyspaces/{keyspace}/required {"members":[]}
-----a 200 POST /keyspaces/{keyspace}/types {"path":"/typed","type":"text"}
-----a 200 POST /keyspaces/{keyspace}/indexes {"paths":["/a"]}
-----a 200 POST /keyspaces/{keyspace}/indexes/remove {"paths":["/a"]}
--rw-a 200 POST /keyspaces/{keyspace}/convert {}
-----a 200 PUT /merge-rules/{rule} {"source":"return(1)"}
-----a 200 GET /merge-rules
-----a 200 GET /merge-rules/{rule}
-----a 200 POST /merge-rules/{rule}/try {"values":[1,2]}
-----a 200 POST /merge-rules/{rule}/check
-----a 200 POST /keyspaces/{keyspace}/rules {"fields":"/b","rule":"one"}
-----a 200 DELETE /keyspaces/{keyspace}/rules?fields=/b
-----a 200 DELETE /merge-rules/{rule}
-----a 200 PUT /keyspaces/{keyspace}/ranges {"order":"bytes","ranges":[{"range":"a..z","server_id":1}]}
-----a 200 PUT /keyspaces/{keyspace}/ranges/policy {"policy":"prefer"}
-----a 200 POST /keyspaces/{keyspace}/ranges/move {"order":"bytes","range":"a..m","server_id":2}
-----a 200 DELETE /keyspaces/{keyspace}/ranges
-----a 200 POST /keyspaces/{keyspace}/truncate
-----a 200 POST /keyspaces/{keyspace}/rename {"name":"renamed"}
-----a 201 PUT /keyspaces/{keyspace} {"kind":"mv"}
-----a 200 DELETE /keyspaces/{keyspace}
-----a 200 PUT /users/{user} {"role":"admin"}
-----a 200 GET /users
-----a 200 GET /users/{user}
-----a 200 PUT /users/{user}/password {"password":"long-enough"}
-----a 200 DELETE /users/{user}/password
-----a 200 PUT /users/{user}/groups/{group}
-----a 200 DELETE /users/{user}/groups/{group}
-----a 201 POST /users/{user}/tokens
-----a 200 DELETE /users/{user}/tokens/{token}
-----a 200 DELETE /users/{user}
----oa 200 PUT /topology {"topology":"ring"}
----oa 204 POST /links/{server_id}/cut
----oa 204 POST /links/{server_id}/heal
-----a 200 POST /members/{server_id}/drain
-----a 200 POST /members/{server_id}/remove?force
-----a 200 POST /members/{server_id}/rejoin
"#;

#[test]
fn the_role_table_holds_and_covers_every_route() {
    let sites = Sites::start(2, "");
    let granted = |access| {
        let grants = ["doc", "redis-0"].map(|keyspace| json!({"access": access, "keyspace": keyspace}));
        sites.user(access, json!({"grants": grants}))
    };
    let (nobody, operator) = (sites.user("nobody", json!({})), sites.user("operator", json!({"role": "operate"})));
    let callers = [sites.guest(1), nobody, granted("read"), granted("write"), operator, sites.admin(1)];
    sites.user("eve", json!({}));
    let token = column(&sites.admin(1).get("/users/eve").ok()["tokens"], "id").remove(0);
    let names = ["{keyspace}", "{key}", "{conflict}", "{user}", "{token}", "{server_id}", "{rule}", "{group}"];
    let values = ["doc", "k", "ZG9jL2s", "eve", &token, "2", "one", "managers"];
    let (mut covered, mut wrong) = (BTreeSet::new(), Vec::new());
    for row in TABLE.replace("ADMIN_TOKEN", &sites.admin_token).trim().lines() {
        let mut columns = row.split(' ');
        let [allowed, status, method, route, body] = [(); 5].map(|()| columns.next().unwrap_or_default());
        covered.insert(format!("{} /v1{}", method.to_lowercase(), route.split('?').next().unwrap()));
        let path = names.iter().zip(values).fold(route.to_owned(), |path, (name, value)| path.replace(name, value));
        for (index, caller) in callers.iter().enumerate() {
            let expected = match (allowed.as_bytes()[index], index) {
                (b'-', 0) => 401,
                // A keyspace without a grant is not listed.
                (b'-', _) if (method, route) == ("GET", "/keyspaces/{keyspace}") => 404,
                (b'-', _) => 403,
                _ => status.parse().unwrap(),
            };
            let reply = caller.send(method, &path, body);
            wrong.extend((reply.status != expected).then(|| format!("caller {index} of {row}: {}", reply.text())));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    let (document, mut documented) = (sites.guest(1).get("/openapi.json").ok(), BTreeSet::new());
    for (path, methods) in document["paths"].as_object().unwrap() {
        documented.extend(methods.as_object().unwrap().keys().map(|method| format!("{method} {path}")));
    }
    assert_eq!(covered, documented);
}

#[test]
fn the_anonymous_role_applies_only_without_a_token() {
    let sites = Sites::start(1, "anonymous_role = 'read'");
    let (guest, path) = (sites.guest(1), "/keyspaces/lww/keys/k");
    sites.admin(1).put(path, "v").ok();
    assert_eq!(guest.values(path), ["v"]);
    assert_eq!(guest.get("/me").ok()["role"], "read");
    assert_eq!(guest.get("/me").ok()["limits"]["value_bytes_max"], 1 << 20);
    guest.put(path, "w").fails(403, "forbidden");
    guest.bearer("wrong").get(path).fails(401, "unauthenticated");
}

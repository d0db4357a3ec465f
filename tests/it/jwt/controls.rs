//! History and guards for the logins of a page. `polyarch-protocol` tests their rules.

use serde_json::{Value, json};

use super::issuer::{KeyFile, holder, token};
use crate::http::api::{Sites, column};

const SCHEMA: &str = r#"[keyspaces.orders]
kind = "doc"
history = { into = "orders-log" }

[keyspaces.orders.guards.final]
when = ["/stage=paid"]
protect = ["/total"]
except = ["managers"]
"#;
const SETTINGS: &str = "groups_claim = 'groups'\nwrite = ['orders:{team}/', 'orders-log']";
const ORDER: &str = "/keyspaces/orders/keys/red%2F1";

fn apply(sites: &Sites, schema: &str) -> String {
    let applied = sites.cluster.polyarch_with_input(["schema", "apply", "-", "--prune"], schema.as_bytes()).ok();
    sites.converge();
    applied.text()
}

fn authors(sites: &Sites) -> Vec<String> {
    sites.converge();
    column(&Value::from(sites.cluster.at(1, "history orders red/1 --json").ok().json_lines()), "by")
}

#[test]
fn a_cashier_cannot_change_a_paid_order_and_the_undo_of_a_manager_keeps_the_entries() {
    let keys = KeyFile::secret();
    let sites = keys.start(2, SETTINGS);
    let run = |line: &str| sites.cluster.at(1, line);
    sites.cluster.decided(2, "certify voters 2").ok();
    sites.converge();
    let schema = SCHEMA.replace("\nhistory", "\ncertified = true\nhistory");
    apply(&sites, &schema);
    assert_eq!(run("schema export orders").ok().text(), schema);

    let ada = holder(&sites, json!({}));
    ada.put(ORDER, r#"{"stage":"paid","total":90}"#).ok();
    assert_eq!(apply(&sites, &schema), "");
    let problem = ada.send("PATCH", ORDER, json!({"total": 9})).fails(403, "forbidden").json();
    assert_eq!([&problem["guard"], &problem["path"], &problem["key"]], ["final", "/total", "red/1"]);
    holder(&sites, json!({"sub": "max", "groups": ["managers"]})).send("PATCH", ORDER, json!({"total": 9})).ok();
    ada.send("PATCH", ORDER, json!({"note": "n"})).ok();
    run("undo --by jwt:max --since 1h --yes").ok();
    assert_eq!(run("get orders red/1").ok().json(), json!({"stage": "paid", "total": 90, "note": "n"}));
    assert_eq!(authors(&sites)[1..], ["jwt:ada", "jwt:max", "jwt:ada"]);

    run("user add bob --write orders:red/ --group managers").ok();
    run("guard try orders red/1 --as bob --delete").ok();
    run("guard try orders blue/1 --as bob --delete").exits(3).says("not permitted");
    run("user revoke bob --group managers").ok();
    run("guard try orders red/1 --as bob --delete").exits(1).says("guard `final`");
}

#[test]
fn a_login_reads_only_the_entries_of_its_documents_and_changes_none() {
    let keys = KeyFile::secret();
    let sites = keys.start(1, SETTINGS);
    sites.admin(1).post("/schema/ensure", json!({"file": SCHEMA})).ok();
    let ada = holder(&sites, json!({}));
    assert_eq!(ada.post("/schema/ensure", json!({"file": SCHEMA})).ok()["added"], json!([]));
    ada.put(ORDER, "{}").ok();
    sites.admin(1).put("/keyspaces/orders/keys/blue%2F1", "{}").ok();
    let all = column(&sites.admin(1).get("/keyspaces/orders-log/keys").ok()["items"], "key");
    let [other, own] = [0, 1].map(|at| format!("/keyspaces/orders-log/keys/{}", all[at].replace('/', "%2F")));
    assert_eq!(column(&ada.get("/keyspaces/orders-log/keys").ok()["items"], "key"), all[1..]);
    let query = json!({"where": [{"path": "/time", "op": "gt", "value": "2020-01-01"}]});
    assert_eq!(column(&ada.post("/keyspaces/orders-log/find", query).ok()["items"], "key"), all[1..]);
    ada.get(&other).fails(403, "forbidden");
    ada.put(&own, "{}").fails(403, "forbidden");
    ada.call("DELETE", &own, "").fails(403, "forbidden");

    let run = |line: &str| sites.cluster.at(1, line).ok();
    run("keyspace history orders --off");
    ada.put(ORDER, "1").ok();
    run("undo --by jwt:ada --since 1h --dry-run").says("which --by cannot select, in: orders");
    let drop = run("keyspace drop orders-log --yes --json").json();
    run(&format!("undo {} --yes", drop["gtid"].as_str().unwrap()));
    assert_eq!(column(&ada.get("/keyspaces/orders-log/keys").ok()["items"], "key"), all[1..]);

    run("delete orders-log --where /key=red/1 --yes");
    assert_eq!(column(&sites.admin(1).get("/keyspaces/orders-log/keys").ok()["items"], "key"), all[..1]);
    assert!(run("audit --action write").text().contains("delete of history entries"));
}

#[test]
fn conflicting_values_have_their_authors_and_undo_selects_a_site_and_restores_the_settings() {
    let keys = KeyFile::secret();
    let sites = keys.start(2, SETTINGS);
    let run = |line: &str| sites.cluster.at(1, line);
    apply(&sites, SCHEMA);
    sites.partition(|| {
        holder(&sites, json!({})).put(ORDER, r#"{"total":1}"#).ok();
        sites.guest(2).bearer(&token(json!({"sub": "bob"}))).put(ORDER, r#"{"total":2}"#).ok();
    });
    for line in ["explain orders red/1", "conflicts show orders/red/1"] {
        let text = run(line).ok().text();
        assert!(text.contains("1  by jwt:ada on server 1") && text.contains("2  by jwt:bob on server 2"), "{text}");
    }
    run("report orders --sum /total").ok().says("open conflict, as in `red/1` /total");
    run("undo --from-node 2 --since 1h --yes").ok();
    assert_eq!(run("get orders red/1").ok().json(), json!({"total": 1}));

    for line in ["keyspace truncate orders-log --yes --json", "keyspace drop orders --yes --json"] {
        run(&format!("undo {} --yes", run(line).ok().json()["gtid"].as_str().unwrap())).ok();
    }
    assert_eq!(run("schema export orders").ok().text(), SCHEMA);
    assert_eq!(authors(&sites)[2..], ["jwt:bob", "jwt:ada"]);
}

#[test]
fn a_longer_retention_reports_a_site_that_is_cut_off() {
    let keys = KeyFile::secret();
    let sites = keys.start(2, SETTINGS);
    let keeping = |keep: &str| SCHEMA.replace("\"orders-log\"", &format!("\"orders-log\", keep = \"{keep}\""));
    apply(&sites, &keeping("1d"));
    sites.partition(|| {
        let applied = sites.cluster.at_with_input(1, "schema apply -", keeping("400d").as_bytes()).ok();
        applied.says("run `polyarch keyspace history orders --into orders-log --keep 400d`");
    });
}

#[test]
fn a_guard_sees_the_value_that_a_rule_in_lua_has_chosen() {
    let keys = KeyFile::secret();
    let sites = keys.start(2, SETTINGS);
    let schema = r#"[keyspaces.orders]
kind = "doc"
fields = { "/assignee" = { rule = "least" } }
guards.own = { when = ["/assignee!={sub}", "/assignee!=null"] }

[rules.least]
source = "table.sort(candidates, function(a, b) return a.value < b.value end) return candidates[1]"
samples = ['"ada"', '"bob"']
"#;
    apply(&sites, schema);
    let ada = holder(&sites, json!({}));
    let bob = sites.guest(2).bearer(&token(json!({"sub": "bob"})));
    sites.partition(|| {
        ada.put(ORDER, r#"{"assignee":"ada"}"#).ok();
        bob.put(ORDER, r#"{"assignee":"bob"}"#).ok();
    });
    bob.send("PATCH", ORDER, json!({"note": "b"})).fails(403, "forbidden");
    ada.send("PATCH", ORDER, json!({"note": "a"})).ok();
}

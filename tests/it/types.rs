//! Types together with merge rules, the ways of writing, and exports.
//!
//! Random values of every type are written in six ways at three cut-off sites, under every built-in rule. Each read is
//! compared with the type's order.

use polyarch::TestCluster;
use polyarch_client::{Client, Error, FieldRule, KeyspaceKind, Refusal};
use polyarch_crdt::document;
use polyarch_crdt::merge::RULES;
use serde_json::{Value, json};

use crate::support::Cluster;
use crate::support::writers::Rng;

const KEYSPACE: &str = "typed";

/// Each type with a value that does not fit, and its values in rising order. `=` joins the spellings of one value.
const TYPES: [(&str, &str, &str); 6] = [
    ("number", r#""high""#, r#""-10" -9.5="-9.50" "99.50" 100="1e2" "120.00" "120.00000000000000000001""#),
    ("integer", r#""""#, r#""-10" "-9" 9="9.0" "10" 11 "18446744073709551616""#),
    (
        "time",
        r#""soon""#,
        r#""2026-03-01T00:30:00+01:00" "2026-03-01"="2026-02-28T19:00:00-05:00" "2026-03-01T00:00:01Z" "2026-03-01T00:00:01.5Z""#,
    ),
    ("text", "7", r#""Ærø"="aero" "Émile"="emile" "f" "Zoe""#),
    ("string", "true", r#""10" "9" "Z" "a" "É""#),
    ("boolean", "1", "false true"),
];

/// One field that three sites write concurrently. Site 3 does not have the declarations yet.
#[derive(Debug)]
struct Case {
    key: String,
    declared: &'static str,
    rule: &'static str,
    /// The accepted values, each with its rank if it fits.
    written: Vec<(Value, Option<usize>)>,
}

impl Case {
    fn path(&self) -> String {
        format!("/{}/{}", self.declared, self.rule)
    }

    async fn write(&self, client: &Client, way: usize, value: &Value) -> Result<(), Error> {
        let key = &self.key;
        let whole = json!({(self.declared): {(self.rule): value}});
        let documents = client.documents::<Value>(KEYSPACE);
        match way {
            0 => client.put(KEYSPACE, key, whole.to_string()).await.map(drop),
            1 if !value.is_null() => documents.patch(key, &whole).await.map(drop),
            2 => client.batch().put(KEYSPACE, key, whole.to_string()).idempotent().commit().await.map(drop),
            3 => documents.edit(key, |read| *read = whole.clone()).or_insert_with(|| json!({})).await,
            4 => {
                let mut form = documents.restore(&documents.read_or(key, json!({})).await?.to_json())?;
                *form = whole;
                documents.save(form).await.map(drop)
            }
            _ => client.set_field(KEYSPACE, key, &self.path(), Some(value)).await.map(drop),
        }
    }

    fn check(&self, read: &Value, is_conflict: bool) {
        let all_fit = self.written.iter().all(|(value, rank)| value.is_null() || rank.is_some());
        let ranks = self.written.iter().filter_map(|(_, rank)| *rank);
        let own = self.written.iter().find(|(value, _)| value == read).map(|(_, rank)| *rank);
        let is_right = match self.rule {
            "keep" | "review" | "union" if is_conflict => true,
            _ if is_conflict => !all_fit,
            "max" => own == Some(ranks.max()),
            "min" => own == Some(ranks.min()),
            _ => own.is_some() || !all_fit,
        };
        assert!(is_right, "{read} with conflict {is_conflict} for {self:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_rule_or_way_of_writing_returns_a_value_that_contradicts_its_type() {
    let (_, mut rng) = Rng::from_environment();
    let mut below = |end: usize| rng.below(end as u64) as usize;
    let cluster = TestCluster::start(3).await.unwrap();
    let clients = [1, 2, 3].map(|site| cluster.client(site));
    clients[0].create_keyspace(KEYSPACE, KeyspaceKind::Doc).await.unwrap();
    cluster.cut(3).await.unwrap();
    let rules: Vec<&str> = RULES.iter().map(|rule| rule.name).chain(["prefer:2,1"]).collect();
    let types = TYPES.iter().map(|(name, ..)| FieldRule::new(format!("/{name}/*"), format!("@{name}")));
    for assignment in types.chain(rules.iter().map(|rule| FieldRule::new(format!("/*/{rule}"), *rule))) {
        clients[0].add_field_rule(KEYSPACE, assignment).await.unwrap();
    }
    cluster.cut(2).await.unwrap();
    let mut cases = Vec::new();
    for (declared, misfit, rising) in TYPES {
        let ranked = rising
            .split(' ')
            .enumerate()
            .flat_map(|(rank, equal)| equal.split('=').map(move |text| (text, Some(rank))));
        let values: Vec<_> = ranked.chain([("null", None), (misfit, None)]).collect();
        for rule in [rules.repeat(2), ["max", "min"].repeat(10)].concat() {
            let mut case = Case { key: cases.len().to_string(), declared, rule, written: Vec::new() };
            for (site, client) in (1..).zip(&clients) {
                let (text, rank) = values[below(values.len())];
                let value = text.parse().unwrap();
                match (case.write(client, below(6), &value).await, text == misfit && site != 3) {
                    (Ok(()), false) => case.written.push((value, rank)),
                    (Err(Error::Refused(Refusal::Document(_))), true) => {}
                    (result, _) => panic!("{text} at site {site} returned {result:?} for {case:?}"),
                }
            }
            cases.push(case);
        }
    }
    cluster.heal(2).await.unwrap();
    cluster.heal(3).await.unwrap();
    for case in cases {
        for client in &clients {
            let record = client.get(KEYSPACE, &case.key).await.unwrap().unwrap();
            let read = document::read(record.single_value().unwrap());
            case.check(read.pointer(&case.path()).unwrap(), !record.conflicts().is_empty());
        }
    }
}

#[test]
fn an_export_is_restored_although_its_values_are_older_than_the_declarations() {
    let cluster = Cluster::start(1);
    cluster.at(1, "certify voters 1").ok();
    let stored = [
        json!({"qty": "", "at": "soon"}),
        json!({"qty": {"boxes": 2}, "stock": "many"}),
        json!({"items": [{"id": 1, "qty": 1}, {"id": 1}, "tea"], "tags": ["x".repeat(5_000)]}),
        json!({"qty": "4", "stock": "20000000.123456789", "lines": [{"qty": 1}]}),
    ];
    let forms = ["/stock=@sum", "/items=@list:id", "/tags=@set", "/*/*/qty=@sum"];
    for (name, options, forms) in [("plain", "", &forms[..]), ("strict", " --certified", &[])] {
        let run = |command: &str, rest: &str| cluster.at(1, format!("{command} {name} {rest}").trim_end()).ok().text();
        run("keyspace create", &format!("--kind doc{options}"));
        stored.iter().enumerate().for_each(|(key, value)| _ = run("put", &format!("{key} {value}")));
        run("keyspace type", "/qty=integer /at=time");
        forms.iter().for_each(|form| _ = run("merge add", form));
        let before = run("scan", "");
        let export = run("export", "");
        let import =
            |mode: &str, text: &str| cluster.at_with_input(1, &format!("import {name} -{mode}"), text.as_bytes());
        for mode in ["", " --merge", " --replace"] {
            (0..stored.len()).for_each(|key| _ = run("delete", &key.to_string()));
            if !mode.is_empty() {
                run("put", "0 {}");
            }
            import(mode, &export).ok().says("values as they are");
            assert_eq!(run("scan", ""), before, "{name}{mode}");
        }
        import("", r#"{"key": "new", "value": {"qty": ""}}"#).says("has the type integer");
        assert_eq!(run("scan", ""), before);
    }
}

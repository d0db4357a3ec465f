//! A guard that protects nothing is rejected, or has a warning.

use polyarch_model::api::controls::Guard;
use polyarch_model::api::keyspace_schema::KeyspaceSchema;
use polyarch_model::cluster::catalog::KeyspaceKind;
use serde_json::json;

use super::*;

const DECLARATIONS: &str = "/total=@number /lines=@list:id";

fn warnings(definition: &Value) -> Vec<String> {
    let node = &mut with_history(DECLARATIONS);
    node.command(guard("g", definition.clone())).unwrap();
    let parsed = serde_json::from_value::<Guard>(definition.clone()).unwrap().parse().unwrap();
    let suspect = parsed.probes().into_iter().filter(|probe| probe.is_suspect).map(|probe| probe.warning);
    parsed.warnings(&document::Declarations::NONE).into_iter().chain(suspect).collect()
}

#[test]
fn a_new_guard_that_is_ambiguous_or_can_never_apply_is_rejected() {
    for (definition, cause) in [
        (json!({"when": ["/stage=paid", "/stage=shipped"]}), "no value meets"),
        (json!({"when": ["/a exists and /a absent"]}), "no value meets"),
        (json!({"becomes": ["/total>10", "/total<5"]}), "no value meets"),
        (json!({"when": ["/a one-of []"]}), "no value meets"),
        (json!({"when": ["/l has (/n=1 /n!=1)"]}), "no value meets"),
        (json!({"when": ["/l has /n>1"]}), "condition on an element"),
        (json!({"when": ["/stage='paid'"]}), "quotation mark"),
        (json!({"when": ["/stage=paid && /total>0"]}), "several conditions"),
        (json!({"becomes": ["/by!=$sub"]}), "ambiguous"),
        (json!({"becomes": ["/stage="]}), "empty value"),
        (json!({"becomes": ["/by!={user}"]}), "the only placeholder"),
        (json!({"when": [r#""/l/" has (/a=1)"#]}), "empty name"),
        (json!({"protect": ["/lines/price"]}), "is an array"),
        (json!({"protect": ["/total/net"]}), "has the type number"),
        (json!({"protect": ["/a/b"], "allow": ["/a"]}), "`allow` covers"),
        (json!({"on": ["create"], "when": ["/a=1"]}), "never holds"),
        (json!({"each": "/l/*", "on": ["create"], "when": ["/l/*/a=1 or /l/*/b=1"]}), "never holds"),
        (json!({"on": ["delete"], "protect": ["/a"]}), "removes everything"),
        (json!({"on": ["insert"]}), "`on` can have"),
        (json!({"each": "/lines"}), "`each` needs"),
    ] {
        let error = with_history(DECLARATIONS).command(guard("g", definition.clone())).unwrap_err().to_string();
        assert!(error.contains(cause), "{definition}: {error}");
    }
}

#[test]
fn a_stored_ambiguous_text_has_a_warning_and_can_stay_in_a_changed_guard() {
    let guard = |definition: Value| serde_json::from_value::<Guard>(definition).unwrap();
    let schema = |name: &str, guard: &Guard| {
        let mut schema = KeyspaceSchema::new(Some(KeyspaceKind::Doc));
        schema.controls.guards.insert(name.to_owned(), guard.clone());
        schema
    };
    let old = guard(json!({"when": ["/city!=North York"]}));
    assert!(old.parse().unwrap().warnings(&document::Declarations::NONE)[0].contains(r#"/city!="North York""#));
    let changed = guard(json!({"when": ["/city!=North York", "/a=1"], "except": ["managers"]}));
    assert_eq!(schema("renamed", &changed).check("k", &schema("g", &old)), Ok(()));
    let added = guard(json!({"when": ["/city!=North York", "/town!=South York"]}));
    assert!(schema("g", &added).check("k", &schema("g", &old)).unwrap_err().contains("South York"));
}

#[test]
fn a_probable_mistake_has_a_warning_and_a_deliberate_text_has_none() {
    let mistaken = ["/created<now", "/net>/limit", "/n>1,000", "/n>20%", "/pay.amount>0", "/items[*]/price>0"];
    for condition in mistaken {
        assert_eq!(warnings(&json!({"when": [condition]})).len(), 1, "{condition}");
    }
    assert_eq!(warnings(&json!({"protect": ["/l/*/off"], "becomes": ["/l/*/off>20"]})).len(), 1);
    let deliberate = [
        r#"/name="R && D""#,
        "/name=Ada Lovelace",
        "/by!={sub}",
        "/stage one-of new,paid",
        "/at<2026-03-01",
        "/n>=5 and /n!=5",
        "/n>1 and /n<2",
        "/tags/*=a and /tags/*=b",
        "/url starts-with /api",
        "/a!=null and /a exists",
        "/state=nowhere",
    ];
    for condition in deliberate {
        assert_eq!(warnings(&json!({"when": [condition]})), [""; 0], "{condition}");
    }
}

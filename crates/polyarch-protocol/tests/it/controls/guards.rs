//! What a guard rejects, and the ways around it that it closes.

use serde_json::json;

use super::*;
use crate::support::with_ttl;

const PAID: &str = r#"{"name":"a","stage":"paid","total":90,"items":[{"id":1,"price":5}],"ship":{"city":"x"}}"#;

fn guarded(declarations: &str, definition: Value, document: &str) -> Node {
    let mut node = with_history(declarations);
    node.command(guard("g", definition)).unwrap();
    write(&mut node, "admin", put(document)).unwrap();
    node
}

fn paid_is_final() -> Value {
    json!({"when": ["/stage=paid"], "protect": ["/total", "/items/*/price", "/ship/city"], "except": ["managers"]})
}

/// The path in the error, or `allowed`. A trial must give the same result.
#[track_caller]
fn verdict(node: &mut Node, commit: Commit) -> String {
    let before = node.applied();
    let tried = node.command(Command::TryWrite { login: login("jwt:ada").into(), commit: commit.clone().into() });
    assert_eq!(node.applied(), before);
    let result = write(node, "jwt:ada", commit);
    assert_eq!(tried.err(), result.clone().err());
    match result {
        Err(Refusal::Guarded(violation)) => violation.path,
        other => other.map(|_| "allowed".to_owned()).unwrap(),
    }
}

#[test]
fn a_guard_protects_its_paths_in_every_stored_form() {
    let declared = "/items=@list:id /ship=@whole /total=@sum";
    for (declarations, price) in [("", "/items/0/price"), (declared, "/items/~[id]1/price")] {
        for (commit, expected) in [
            (patch(r#"{"total":9}"#), "/total"),
            (patch(r#"{"total":90.0,"note":"n"}"#), "allowed"),
            (put(&PAID.replace("\"a\"", "\"b\"")), "allowed"),
            (patch(r#"{"stage":"open"}"#), "/stage"),
            (patch(r#"{"ship":7}"#), "/ship/city"),
            (patch(r#"{"ship":{"door":1}}"#), "allowed"),
            (patch(r#"{"items":[{"id":1,"price":4}]}"#), price),
            (patch(r#"{"items":[{"id":1,"price":5,"packed":true}]}"#), "allowed"),
            (over(set("/items/x", Some("1")), &Supersede::Nothing), price),
            (put("[]"), "/total"),
            (delete(), ""),
            (with_ttl(Commit::default(), KEY, Some(5)), ""),
        ] {
            let node = &mut guarded(declarations, paid_is_final(), PAID);
            assert_eq!(verdict(node, commit.clone()), expected, "{declarations} {commit:?}");
            write(node, "max", commit).unwrap();
        }
    }
}

#[test]
fn a_context_from_before_the_payment_cannot_make_the_order_a_remnant() {
    let node = &mut guarded("/name", paid_is_final(), r#"{"name":"a"}"#);
    let (_, stale) = read(node);
    write(node, "jwt:ada", patch(r#"{"stage":"paid","total":90}"#)).unwrap();
    assert_eq!(verdict(node, over(put(r#"{"name":"a","total":9}"#), &stale)), "/total");
    assert_eq!(verdict(node, over(delete(), &stale)), "");

    write(node, "max", over(delete(), &stale)).unwrap();
    assert_eq!(read(node).0, Value::Null);
    assert_eq!(verdict(node, delete()), "");
    assert_eq!(verdict(node, put(r#"{"name":"b"}"#)), "/total");
}

#[test]
fn a_condition_holds_for_a_value_that_a_conflict_hides() {
    let node = &mut guarded("", paid_is_final(), PAID);
    write(node, "max", over(set("/stage", Some("\"open\"")), &Supersede::Nothing)).unwrap();
    let (document, context) = read(node);
    assert_eq!(document["stage"], "open");
    assert_eq!(verdict(node, patch(r#"{"total":9}"#)), "/total");
    let request = node.submit(submission("jwt:ada", resolution(over(set("/stage", Some("\"open\"")), &context))));
    assert!(matches!(node.written(request), Err(Refusal::Guarded(violation)) if violation.path == "/stage"));
}

#[test]
fn a_deadline_cannot_be_set_before_the_guard_applies_and_ends_when_it_does() {
    let node = &mut guarded("", paid_is_final(), r#"{"stage":"open","total":9}"#);
    node.command(guard("notes", json!({"protect": ["/secret"]}))).unwrap();
    let deadline = |ttl_ms| with_ttl(Commit::default(), KEY, ttl_ms);
    assert_eq!(verdict(node, deadline(Some(60_000))), "");
    write(node, "admin", deadline(Some(60_000))).unwrap();
    assert_eq!(verdict(node, patch(r#"{"stage":"paid"}"#)), "allowed");
    assert_eq!(entries(node).last().unwrap().get("expires"), Some(&Value::Null));
    assert_eq!(verdict(node, deadline(None)), "allowed");
    node.run_ms(120_000);
    assert_eq!(read(node).0, json!({"stage": "paid", "total": 9}));

    write(node, "admin", deadline(Some(60_000))).unwrap();
    assert_eq!(verdict(node, patch(r#"{"note":1}"#)), "allowed");
    assert_eq!(verdict(node, deadline(None)), "", "a deadline of a paid order is deliberate");
}

#[test]
fn the_winner_of_a_merged_conflict_owns_the_document() {
    let node = &mut guarded("/by=prefer:first", json!({"when": ["/by!={sub}"]}), r#"{"by":"ada"}"#);
    merge_by_built_in_rules(node);
    write(node, "admin", over(set("/by", Some("\"bob\"")), &Supersede::Nothing)).unwrap();
    assert!(matches!(write(node, "bob", patch(r#"{"n":1}"#)), Err(Refusal::Guarded(_))));
    assert_eq!(verdict(node, patch(r#"{"by":"ada","n":1}"#)), "allowed");
    assert_eq!(verdict(node, patch(r#"{"by":"carl"}"#)), "allowed");

    let node = &mut guarded("/n=min", json!({"protect": ["/n"], "becomes": ["/n>20"]}), r#"{"n":5}"#);
    merge_by_built_in_rules(node);
    assert_eq!(verdict(node, over(set("/n", Some("50")), &Supersede::Nothing)), "/n", "a loser can win later");
}

#[test]
fn allow_and_on_narrow_a_guard() {
    let nurses = json!({"allow": ["/vitals/pulse", "/items/*/packed", "/tags/*"]});
    let frozen = json!({"when": ["/stage one-of paid,shipped"], "protect": ["/total"], "allow": ["/stage"]});
    let start = json!({"on": ["create"], "becomes": ["/stage none-of new"]});
    let stays = json!({"on": ["delete"], "when": ["/items has (/id=1 and /price>1) or /name=z"]});
    let updates = json!({"on": ["update"], "protect": ["/total"]});
    let expiry = || with_ttl(Commit::default(), KEY, Some(5));
    for (definition, commit, expected) in [
        (&nurses, patch(r#"{"vitals":{"pulse":60},"tags":["a"]}"#), "allowed"),
        (&nurses, patch(r#"{"items":[{"id":1,"price":5,"packed":true}]}"#), "allowed"),
        (&nurses, patch(r#"{"items":[{"id":1,"price":5},{"packed":true}]}"#), "/items"),
        (&nurses, patch(r#"{"vitals":{"dose":6}}"#), "/vitals/dose"),
        (&nurses, patch(r#"{"vitals":6}"#), "/vitals"),
        (&nurses, patch(r#"{"new":{}}"#), "/new"),
        (&nurses, delete(), ""),
        (&frozen, patch(r#"{"stage":"shipped"}"#), "allowed"),
        (&frozen, patch(r#"{"stage":"shipped","total":9}"#), "/total"),
        (&start, patch(r#"{"stage":"x"}"#), "allowed"),
        (&start, commit_of("d/2", Action::Put(r#"{"stage":"new"}"#.into())), "allowed"),
        (&start, commit_of("d/2", Action::Patch(r#"{"a":1}"#.into())), "/stage"),
        (&stays, patch(r#"{"total":9}"#), "allowed"),
        (&stays, delete(), ""),
        (&stays, expiry(), ""),
        (&updates, patch(r#"{"total":9}"#), "/total"),
        (&updates, delete(), "allowed"),
        (&updates, expiry(), "allowed"),
    ] {
        let node = &mut guarded("", definition.clone(), PAID);
        assert_eq!(verdict(node, commit.clone()), expected, "{definition} {commit:?}");
    }
}

#[test]
fn each_applies_a_guard_to_the_changed_element() {
    let discounts = json!({"each": "/l/*", "protect": ["/l/*/off"], "becomes": ["/l/*/off>20"]});
    let notes = json!({"each": "/l/*", "on": ["update", "delete"]});
    let own = json!({"each": "/l/*", "when": ["/l/*/by!={sub}"], "allow": ["/l/*/seen"]});
    let of_paid = json!({"each": "/l/*", "when": ["/paid=true"], "protect": ["/l/*/off"]});
    let first = json!({"id": 1, "off": 50, "by": "max"});
    let second = json!({"id": 2, "by": "ada"});
    let third = json!({"id": 3});
    let with = |line: &Value, name: &str, value: u8| {
        let mut line = line.clone();
        line[name] = value.into();
        line
    };
    for (definition, change, is_allowed) in [
        (&discounts, json!({"l": [third, first, second]}), true),
        (&discounts, json!({"l": [with(&first, "qty", 2), second]}), true),
        (&discounts, json!({"l": [second]}), true),
        (&discounts, json!({"l": [first, with(&second, "off", 50)]}), false),
        (&discounts, json!({"l": [first, second, with(&third, "off", 50)]}), false),
        (&discounts, json!({"l": [with(&first, "off", 60), second]}), false),
        (&notes, json!({"l": [third, first, second], "paid": false}), true),
        (&notes, json!({"l": [first, with(&second, "n", 1)]}), false),
        (&notes, json!({"l": [first]}), false),
        (&notes, json!({"l": 7}), false),
        (&own, json!({"l": [with(&first, "seen", 1), with(&second, "n", 1), third]}), true),
        (&own, json!({"l": [first]}), true),
        (&own, json!({"l": [second]}), false),
        (&of_paid, json!({"l": [first, second, third]}), true),
        (&of_paid, json!({"paid": false}), false),
    ] {
        for declarations in ["", "/l=@list:id"] {
            let node = &mut guarded(
                declarations,
                definition.clone(),
                &json!({"paid": true, "l": [first, second]}).to_string(),
            );
            let found = verdict(node, patch(&change.to_string()));
            assert_eq!(found == "allowed", is_allowed, "{definition} {declarations} {change}: {found}");
            assert_eq!(verdict(node, delete()) == "allowed", *definition == discounts);
        }
    }
}

#[test]
fn becomes_examines_the_result() {
    let discount = json!({"protect": ["/n"], "becomes": ["/n>20"]});
    let author = json!({"protect": ["/by"], "becomes": ["/by!={sub}"]});
    let of_paid = json!({"when": ["/stage=paid"], "protect": ["/n"], "becomes": ["/n>20"]});
    let retail = json!({"protect": ["/n"], "becomes": ["/n>10", "/kind=retail"]});
    let reopening = json!({"when": ["/stage=paid"], "becomes": ["/stage none-of paid,shipped"]});
    for (definition, commit, expected) in [
        (&discount, set("+/n", Some("5")), "allowed"),
        (&discount, set("+/n", Some("6")), "/n"),
        (&discount, patch(r#"{"n":"50"}"#), "/n"),
        (&discount, delete(), "allowed"),
        (&author, patch(r#"{"by":"ada"}"#), "allowed"),
        (&author, patch(r#"{"by":"Ada"}"#), "/by"),
        (&author, patch(r#"{"n":1}"#), "allowed"),
        (&retail, patch(r#"{"kind":"retail"}"#), "/kind"),
        (&of_paid, over(set("/stage", Some("1")), &Supersede::Nothing), "/stage"),
        (&of_paid, patch(r#"{"n":1}"#), "allowed"),
        (&of_paid, patch(r#"{"stage":"open"}"#), "/stage"),
        (&reopening, patch(r#"{"stage":"shipped"}"#), "allowed"),
        (&reopening, delete(), ""),
        (&reopening, patch(r#"{"a":1,"stage":"open"}"#), "/stage"),
    ] {
        let node = &mut guarded("/n=@sum /by=@text", definition.clone(), r#"{"n":15,"by":"bob","stage":"paid"}"#);
        assert_eq!(verdict(node, commit.clone()), expected, "{definition} {commit:?}");
    }
}

#[test]
fn a_subject_is_only_text_and_a_deleted_document_can_be_created_again() {
    let node = &mut guarded("", json!({"when": ["/owner none-of {sub}"]}), r#"{"owner":"bob"}"#);
    for name in ["jwt:ada", r#"jwt:ada","bob"#, "jwt:ada,bob"] {
        assert!(matches!(write(node, name, patch(r#"{"a":1}"#)), Err(Refusal::Guarded(_))), "{name}");
    }
    write(node, "jwt:bob", delete()).unwrap();
    assert_eq!(verdict(node, put(r#"{"owner":"ada"}"#)), "allowed");
}

#[test]
fn the_elements_of_a_list_can_change_places_but_not_prices() {
    let order = |items: [(u8, u8); 2]| {
        json!({"stage": "paid", "items": items.map(|(id, price)| json!({"id": id, "price": price}))}).to_string()
    };
    let node = &mut guarded("/items=@list:id", paid_is_final(), &order([(1, 90), (2, 5)]));
    assert_eq!(verdict(node, put(&order([(2, 90), (1, 5)]))), "/items/~[id]1/price");
    assert_eq!(verdict(node, put(&order([(2, 5), (1, 90)]))), "allowed");
}

#[test]
fn a_guard_of_elements_rejects_a_value_without_elements() {
    let definition = json!({"each": "/roles/*", "becomes": ["/roles/*=admin"]});
    for (declarations, change, expected) in [
        ("", r#"{"roles":"admin"}"#, "/roles"),
        ("/roles=@set", r#"{"roles":"admin"}"#, "/roles"),
        ("/roles=@set", r#"{"roles":{"admin":true}}"#, "/roles"),
        ("/roles=@set", r#"{"roles":["user"]}"#, "allowed"),
        ("", r#"{"roles":{"shop":"user"}}"#, "allowed"),
    ] {
        let node = &mut guarded(declarations, definition.clone(), r#"{"name":"a"}"#);
        assert_eq!(verdict(node, patch(change)), expected, "{declarations} {change}");
    }
    let of_updates = json!({"each": "/roles/*", "on": ["update"], "becomes": ["/roles/*=admin"]});
    assert_eq!(verdict(&mut guarded("", of_updates, r#"{"roles":["user"]}"#), put(r#"{"roles":"admin"}"#)), "/roles");
    let node = &mut guarded("", definition, r#"{"name":"a","roles":"user"}"#);
    assert_eq!(verdict(node, put(r#"{"name":"b","roles":"user"}"#)), "allowed");
}

#[test]
fn a_guard_of_elements_protects_those_that_the_node_does_not_show() {
    let definition = json!({"each": "/notes/*", "on": ["update", "delete"]});
    let node = &mut guarded("", definition.clone(), r#"{"notes":[1,2]}"#);
    write(node, "admin", over(set("/notes", Some("[1,3]")), &Supersede::Nothing)).unwrap();
    assert_eq!(verdict(node, set("/notes", Some("[1,3]"))), "/notes");

    let mut cluster = crate::support::Cluster::connected(2);
    create(&mut cluster.nodes[0], "/notes=@list:id");
    cluster.nodes[0].command(guard("g", definition)).unwrap();
    write(&mut cluster.nodes[0], "ada", put(r#"{"notes":[{"id":1}]}"#)).unwrap();
    cluster.heal();
    write(&mut cluster.nodes[1], "ada", put(r#"{"notes":[{"id":1},{"id":2,"text":"a"}]}"#)).unwrap();
    let (_, ahead) = read(&mut cluster.nodes[1]);
    for text in [r#"{"notes":[{"id":1}]}"#, r#"{"notes":[{"id":1},{"id":2,"text":"b"}]}"#] {
        assert_ne!(verdict(&mut cluster.nodes[0], over(put(text), &ahead)), "allowed", "{text}");
    }
}

#[test]
fn the_rejection_of_a_new_document_names_the_wrong_field() {
    let node = &mut with_history("");
    node.command(guard("g", json!({"on": ["create"], "becomes": ["/shop absent or /stage none-of new"]}))).unwrap();
    assert_eq!(verdict(node, put(r#"{"a":1,"shop":1,"stage":"done"}"#)), "/stage");
    assert_eq!(verdict(node, put(r#"{"a":1,"stage":"new"}"#)), "/shop");
}

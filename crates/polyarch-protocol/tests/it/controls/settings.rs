//! The settings of histories, guards and groups, also if they are changed concurrently.

use polyarch_model::api::users::{UserChange, UserUpdate};
use polyarch_protocol::Input;
use serde_json::json;

use super::*;
use crate::support::Cluster;

/// Makes changes at two members that are cut off from each other, the second one later.
fn apart(first: Vec<Command>, second: Vec<Command>) -> Cluster {
    let mut cluster = Cluster::connected(2);
    create(&mut cluster.nodes[0], "");
    cluster.nodes[0].create_keyspace("e", KeyspaceKind::Doc).unwrap();
    cluster.heal();
    cluster.part(&[0]);
    for (at, commands) in [first, second].into_iter().enumerate() {
        commands.into_iter().for_each(|command| _ = cluster.nodes[at].command(command).unwrap());
        cluster.run_ms(100);
    }
    cluster.heal();
    cluster
}

#[test]
fn concurrent_guards_all_stay_and_a_lost_one_is_reported_until_it_is_set_again() {
    let on = |name, path| guard(name, json!({"protect": [path]}));
    let mut cluster =
        apart(vec![history("h", None), on("a", "/a"), on("c", "/c")], vec![history("h", None), on("c", "/b")]);
    let node = &mut cluster.nodes[0];
    assert_eq!(["/a", "/b", "/c"].map(|path| write(node, "ada", set(path, Some("1"))).is_ok()), [false, false, true]);
    assert_eq!((node.alarms(), entries(node).len()), (vec!["control-lost"], 1));
    node.command(on("c", "/b")).unwrap();
    assert!(node.alarms().is_empty());
    assert_eq!(node.command(on("c", "/b")).unwrap().dot, None);
}

#[test]
fn a_history_that_concurrently_loses_its_keyspace_is_reported_and_stops_no_write() {
    let other = Command::SetHistory { keyspace: "e".into(), history: Some(HistorySetting::new("h", None)) };
    for change in [Command::Drop { keyspace: "h".into() }, other] {
        let node = &mut apart(vec![history("h", None)], vec![change]).nodes[0];
        assert_eq!(node.alarms(), ["history-stopped"]);
        write(node, "ada", [put("{}").edits, commit_of("e/k", Action::Put("{}".into())).edits].concat().into())
            .unwrap();
    }
}

#[test]
fn the_settings_follow_a_truncation_and_a_rename() {
    let node = &mut with_history("");
    node.command(guard("g", json!({"except": ["managers"]}))).unwrap();
    node.command(Command::Truncate { keyspace: "d".into() }).unwrap();
    let rename = node.ask_command(Command::Rename { keyspace: "d".into(), name: "e".into() });
    node.run_ms(500);
    node.written(rename).unwrap();
    let results = ["ada", "max"].map(|name| write(node, name, commit_of("e/k", Action::Put("{}".into()))).is_ok());
    assert_eq!((results, entries(node).len()), ([false, true], 1));
    assert_eq!(node.replica.catalog().history_of(node.place("h/k").unwrap().keyspace()), Some("e"));
}

#[test]
fn an_unsuitable_setting_is_rejected_with_its_cause() {
    let node = &mut with_history("/n=@number");
    node.create_keyspace("e", KeyspaceKind::Doc).unwrap();
    node.put("e/k", "{}").unwrap();
    for (command, cause) in [
        (history("e", None), "has documents"),
        (history("l", None), "kind doc"),
        (history("d", None), "another keyspace"),
        (Command::Drop { keyspace: "h".into() }, "--off"),
        (Command::Rename { keyspace: "h".into(), name: "i".into() }, "--off"),
        (Command::Require { keyspace: "h".into(), members: vec!["/a".into()] }, "history keyspace"),
        (guard("a/b", json!({})), "a name starts"),
        (guard("g", json!({"protect": ["total"]})), "not a path"),
        (guard("g", json!({"when": ["/a={email}"]})), "placeholder"),
        (guard("g", json!({"when": ["/n>many"]})), "type number"),
    ] {
        let error = node.command(command).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_group_does_not_pass_to_a_later_user_of_the_same_name() {
    let change = |node: &mut Node, change| {
        let request = node.ask(|tag| Input::UpdateUser(tag, "ada".into(), UserUpdate::Change(change).into()));
        node.written(request).unwrap();
    };
    let add = || UserChange::Add { role: None, grants: Vec::new() };
    let mut cluster = Cluster::connected(2);
    change(&mut cluster.nodes[0], add());
    cluster.heal();
    cluster.part(&[0]);
    change(&mut cluster.nodes[0], UserChange::Join(vec!["managers".into()]));
    for step in [UserChange::Remove, add(), UserChange::Join(vec!["a/group/b".into()])] {
        change(&mut cluster.nodes[1], step);
    }
    cluster.heal();
    assert_eq!(cluster.nodes[0].replica.catalog().users().groups("ada"), ["a/group/b"]);
}

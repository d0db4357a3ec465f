//! Schema changes and their alarms, and the time limit of a quiesce.

use polyarch_model::api::Refusal;
use polyarch_model::api::admin::{Command, Release};
use polyarch_model::api::commit::Commit;
use polyarch_model::api::event::Event;
use polyarch_model::cluster::catalog::KeyspaceKind::{self, Counter, Doc, Lww, Mv, Set};
use polyarch_model::cluster::catalog::{FieldRule, FieldRules, MemberChange};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_protocol::Input;

use crate::support::{Cluster, Node, with_ttl};

fn drop_of(keyspace: &str) -> Command {
    Command::Drop { keyspace: keyspace.into() }
}

fn truncate(keyspace: &str) -> Command {
    Command::Truncate { keyspace: keyspace.into() }
}

fn rename(keyspace: &str, name: &str) -> Command {
    Command::Rename { keyspace: keyspace.into(), name: name.into() }
}

fn alter(keyspace: &str, kind: KeyspaceKind, is_dry_run: bool) -> Command {
    Command::Alter { keyspace: keyspace.into(), kind, is_dry_run }
}

fn quiesce(keyspace: Option<&str>) -> Command {
    Command::Quiesce { keyspace: keyspace.map(Into::into), for_ms: 5_000 }
}

fn id(node: &Node, name: &str) -> KeyspaceId {
    node.replica.catalog().keyspace(name).expect("it exists").0
}

fn records(node: &Node, id: KeyspaceId) -> usize {
    node.replica.storage().all_records().iter().filter(|(key, held)| key.keyspace() == id && !held.is_empty()).count()
}

/// Two members that cannot reach each other.
fn parted() -> Cluster {
    let mut cluster = Cluster::connected(2);
    cluster.part(&[0]);
    cluster
}

/// Renames a keyspace in [`parted`] without the other member, as a member of 0.3.0 does.
fn rename_alone(cluster: &mut Cluster, at: usize, keyspace: &str, name: &str) {
    let other = cluster.nodes[1 - at].config.server_id;
    cluster.nodes[at].change_member(other, MemberChange::Remove { force: true }).expect("it is a member");
    cluster.command(at, rename(keyspace, name)).expect("no other member is left");
    cluster.nodes[at].change_member(other, MemberChange::Rejoin).expect("it was removed");
}

#[test]
fn an_invalid_schema_change_is_rejected_and_writes_nothing() {
    let mut node = Node::founded(1);
    let before = node.applied();
    for command in [drop_of("x"), truncate("x"), rename("x", "y"), alter("x", Mv, true), quiesce(Some("x"))] {
        assert_eq!(node.command(command), Err(Refusal::UnknownKeyspace("x".into())));
    }
    assert_eq!(node.command(rename("m", "l")), Err(Refusal::KeyspaceExists("l".into())));
    assert_eq!(node.command(rename("m", "a b")), Err(Refusal::KeyspaceName("a b".into())));
    assert_eq!(node.command(alter("l", Mv, false)), Err(Refusal::NotQuiesced { keyspace: "l".into() }));
    for (to, is_dry_run) in [(Doc, true), (Set, false), (Counter, false)] {
        let refusal = Refusal::KindChange { keyspace: "l".into(), from: Lww, to };
        assert_eq!(node.command(alter("l", to, is_dry_run)), Err(refusal));
    }
    node.command(alter("l", Mv, true)).expect("a dry run needs no quiesce");
    node.command(alter("l", Lww, false)).expect("it has that kind");
    assert_eq!(node.applied(), before);
}

#[test]
fn no_reserved_keyspace_parses_as_an_id() {
    // Otherwise a member's `dropped/` record could make the sweeper write to one.
    let ledger = "4294967295-ffffffff:18446744073709551615";
    for text in ["0-00000000:0.0".into(), "0-00000000:0.1".into(), format!("{ledger}.65534"), format!("{ledger}.65535")]
    {
        assert_eq!(text.parse::<KeyspaceId>(), Err(()), "{text}");
    }
}

#[test]
fn a_derived_id_is_frozen() {
    let mut node = Node::founded(1);
    for generation in 0..2 {
        node.create_keyspace("orders", Mv).expect("the name is free");
        let hash = blake3::hash(format!("orders/mv/{generation}").as_bytes());
        let seq = u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("it has 32 bytes"));
        assert_eq!(format!("0-00000000:{seq}.0").parse(), Ok(id(&node, "orders")));
        node.command(drop_of("orders")).expect("it exists");
    }
}

#[test]
fn a_quiesce_ends_at_its_release_or_its_time_limit() {
    let mut node = Node::founded(1);
    node.command(quiesce(Some("l"))).expect("it exists");
    node.run_ms(1_000);
    node.restart();
    let quiesced = Err(Refusal::Quiesced { keyspace: "l".into(), remaining_ms: 4_000 });
    assert_eq!(node.put("l/k", "v"), quiesced);
    assert_eq!(node.commit(with_ttl(Commit::default(), "l/k", Some(1))), quiesced);
    assert_eq!(node.command(truncate("l")), quiesced);
    node.put("m/k", "v").expect("only the other keyspace is quiesced");
    node.command(alter("l", Mv, false)).expect("it is quiesced");
    assert_eq!(node.replica.catalog().keyspace("l").map(|(_, definition)| definition.kind), Some(Mv));
    node.run_ms(4_000);
    node.put("l/k", "v").expect("the time limit has passed");
    assert_eq!(node.command(alter("l", Lww, false)), Err(Refusal::NotQuiesced { keyspace: "l".into() }));

    let gtid = node.command(quiesce(None)).expect("it is writable").dot.expect("it is a write");
    node.command(Command::Release(Release::Keyspace("m".into()))).expect("it exists");
    assert!(matches!(node.put("m/k", "v"), Err(Refusal::Quiesced { .. })), "a quiesce of all keyspaces remains");
    node.command(Command::Release(Release::One(gtid))).expect("it is writable");
    node.put("m/k", "v").expect("it is released");
    assert!(node.replica.catalog().schema().quiesces().is_empty(), "the lapsed record is deleted too");
}

#[test]
fn a_truncate_keeps_the_merge_rules_and_its_sweep_outlasts_a_restart_and_a_failed_scan() {
    let mut node = Node::founded(1);
    node.create_keyspace("d", Doc).expect("the name is free");
    let rules = vec![FieldRule { pattern: "/n".into(), rule: "max".into(), is_unlawful: false }];
    let request = node.ask(|tag| Input::SetFieldRules(tag, "d".into(), FieldRules { rules: rules.clone() }));
    node.written(request).expect("the rule is known");
    node.put("d/k", r#"{"n":1}"#).expect("it is writable");
    let old = id(&node, "d");
    node.command(truncate("d")).expect("it exists");
    assert!(node.shown("d/k").is_empty());
    assert_eq!(node.replica.catalog().field_rules(id(&node, "d")), rules);
    node.restart();
    node.scans = false;
    node.run_ms(3_000);
    assert_eq!(records(&node, old), 1);
    node.scans = true;
    node.run_ms(15_000);
    assert_eq!(records(&node, old), 0);
}

#[test]
fn concurrent_creations_and_concurrent_truncates_yield_one_keyspace() {
    let mut cluster = parted();
    for (node, key) in cluster.nodes.iter_mut().zip(["a", "b"]) {
        node.create_keyspace("new", Mv).expect("the name is free");
        node.command(truncate("l")).expect("it exists");
        for keyspace in ["new", "l"] {
            node.put(&format!("{keyspace}/{key}"), "v").expect("it is writable");
        }
    }
    cluster.heal();
    for node in &mut cluster.nodes {
        assert_eq!(["new/a", "new/b", "l/a", "l/b"].map(|key| node.shown(key)), [["v"]; 4]);
        assert!(node.alarms().is_empty());
    }
}

#[test]
fn a_rename_outranks_a_later_concurrent_creation() {
    let mut cluster = parted();
    cluster.nodes[0].create_keyspace("old", Mv).expect("the name is free");
    rename_alone(&mut cluster, 0, "old", "new");
    cluster.run_ms(1_000);
    cluster.nodes[1].create_keyspace("old", Mv).expect("the name is free");
    cluster.nodes[1].put("old/k", "v").expect("it is writable");
    cluster.heal();
    cluster.nodes.iter_mut().for_each(|node| assert_eq!(node.shown("new/k"), ["v"]));
}

#[test]
fn a_shared_name_is_an_alarm_until_one_keyspace_is_renamed() {
    let mut cluster = parted();
    cluster.nodes[0].create_keyspace("x", Mv).expect("the name is free");
    cluster.run_ms(1_000);
    cluster.nodes[1].create_keyspace("x", Doc).expect("the name is free");
    let hidden = id(&cluster.nodes[1], "x");
    cluster.heal();
    for node in &cluster.nodes {
        assert_eq!(node.alarms(), ["keyspace-name-shared"]);
        assert_eq!(node.count(|event| *event == Event::NameShared { name: "x".into(), hidden }), 1);
    }
    cluster.command(0, rename(&hidden.to_string(), "y")).expect("the id names it");
    cluster.settle();
    assert!(cluster.nodes.iter().all(|node| node.alarms().is_empty() && id(node, "y") == hidden));
}

#[test]
fn a_drop_wins_over_a_rename_and_late_writes_are_reported_once_and_swept() {
    let mut cluster = parted();
    let old = id(&cluster.nodes[0], "m");
    cluster.nodes[0].command(drop_of("m")).expect("it exists");
    cluster.nodes[0].create_keyspace("m", Mv).expect("the name is free");
    cluster.nodes[0].put("m/k", "new").expect("it is writable");
    cluster.run_ms(3_000);
    let dot = cluster.nodes[1].put("m/k", "late").expect("it is writable").dot.expect("it is a write");
    cluster.nodes[1].put("m/other", "late").expect("it is writable");
    rename_alone(&mut cluster, 1, "m", "renamed");
    cluster.heal();
    cluster.heal();
    cluster.assert_equal();
    let late = cluster.nodes[0].events.iter().filter(|event| event.name() == "late-write");
    assert_eq!(late.collect::<Vec<_>>(), [&Event::LateWrite { keyspace: "m".into(), dot }]);
    assert_eq!(cluster.nodes[0].coordination().counters.late_writes, 2);
    for node in &mut cluster.nodes {
        assert_eq!((records(node, old), node.shown("m/k")), (0, vec!["new".to_owned()]));
        assert!(node.replica.catalog().keyspace("renamed").is_none());
    }
}

#[test]
fn a_creation_concurrent_with_a_drop_is_dropped_and_reported() {
    let mut cluster = parted();
    cluster.nodes[0].create_keyspace("x", Mv).expect("the name is free");
    cluster.nodes[0].command(drop_of("x")).expect("it exists");
    let dot = cluster.nodes[1].create_keyspace("x", Mv).expect("the name is free").dot.expect("it is a write");
    cluster.heal();
    for node in &mut cluster.nodes {
        assert_eq!(node.count(|event| *event == Event::CreationDropped { keyspace: "x".into(), dot }), 1);
        assert_eq!(node.put("x/k", "v"), Err(Refusal::UnknownKeyspace("x".into())));
    }
}

#[test]
fn a_rename_that_a_concurrent_drop_overtakes_is_reported_under_the_new_name() {
    let mut cluster = parted();
    cluster.nodes.iter_mut().for_each(|node| _ = node.create_keyspace("stage", Mv).expect("the name is free"));
    rename_alone(&mut cluster, 0, "stage", "live");
    cluster.nodes[1].command(truncate("stage")).expect("it exists");
    cluster.heal();
    for node in &cluster.nodes {
        assert_eq!(
            node.count(|event| matches!(event, Event::CreationDropped { keyspace, .. } if keyspace == "live")),
            1
        );
    }
}

#[test]
fn a_creation_concurrent_with_a_rename_is_reported() {
    let mut cluster = parted();
    cluster.nodes[0].create_keyspace("x", Mv).expect("the name is free");
    rename_alone(&mut cluster, 0, "x", "y");
    let dot = cluster.nodes[1].create_keyspace("x", Mv).expect("the name is free").dot.expect("it is a write");
    cluster.nodes[1].put("x/k", "v").expect("it exists");
    cluster.heal();
    for node in &mut cluster.nodes {
        let expected = Event::CreationRenamed { keyspace: "x".into(), name: "y".into(), dot };
        assert_eq!((node.count(|event| *event == expected), node.shown("y/k")), (1, vec!["v".to_owned()]));
    }
}

#[test]
fn the_quiesce_of_a_dropped_keyspace_is_not_listed() {
    let mut cluster = parted();
    cluster.nodes[0].command(quiesce(Some("m"))).expect("it exists");
    cluster.nodes[0].command(drop_of("m")).expect("it exists");
    assert_eq!(cluster.nodes[0].coordination().quiesces, []);
}

#[test]
fn a_rename_is_rejected_while_a_member_is_unreachable_and_writes_nothing() {
    let mut cluster = parted();
    assert_eq!(cluster.command(0, rename("m", "new")), Err(Refusal::MembersMissing { missing: vec![2] }));
    cluster.heal();
    assert!(cluster.nodes.iter().all(|node| node.replica.catalog().keyspace("new").is_none()));
    cluster.command(0, rename("m", "new")).expect("both members are reachable");
    assert_eq!(cluster.nodes[1].command(drop_of("m")), Err(Refusal::UnknownKeyspace("m".into())));
}

#[test]
fn a_rename_fails_if_a_member_drops_the_keyspace_before_or_during_it() {
    for removal in [drop_of("m"), truncate("m")] {
        for is_during in [false, true] {
            let mut cluster = Cluster::connected(2);
            cluster.heal();
            let request = cluster.nodes[0].ask_command(rename("m", "new"));
            if is_during {
                cluster.stalled.insert(0);
                cluster.settle();
                assert!(cluster.nodes[0].replica.catalog().keyspace("new").is_some());
            }
            cluster.nodes[1].command(removal.clone()).expect("it has the old name");
            cluster.stalled.clear();
            assert_eq!(cluster.response(0, request), Err(Refusal::KeyspaceDropped("m".into())));
            assert!(cluster.nodes[0].replica.catalog().keyspace("new").is_none());
        }
    }
}

#[test]
fn a_rename_that_does_not_reach_every_member_in_time_reports_that_it_stands() {
    let mut cluster = Cluster::connected(2);
    cluster.heal();
    cluster.stalled.insert(0);
    let result = cluster.command(0, rename("m", "new"));
    assert!(matches!(result, Err(Refusal::Unreplicated { gtid: Some(_), missing, .. }) if missing == [2]));
}

#[test]
fn a_rename_and_a_concurrent_change_of_kind_both_hold() {
    for is_alter_later in [false, true] {
        let mut cluster = Cluster::connected(2);
        cluster.heal();
        cluster.command(0, quiesce(Some("l"))).expect("it exists");
        cluster.settle();
        cluster.stalled.insert(0);
        cluster.nodes[usize::from(is_alter_later)].advance(100);
        let renamed = cluster.nodes[0].ask_command(rename("l", "new"));
        cluster.settle();
        let altered = cluster.nodes[1].ask_command(alter("l", Mv, false));
        cluster.stalled.clear();
        cluster.response(0, renamed).expect("both members are reachable");
        cluster.response(1, altered).expect("both members are reachable");
        for node in &cluster.nodes {
            assert_eq!(node.replica.catalog().keyspace("new").map(|(_, definition)| definition.kind), Some(Mv));
        }
    }
}

//! Strict keyspaces.

use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::{Check, Condition};
use polyarch_model::api::edit::Action;
use polyarch_model::api::{Refusal, Supersede};

use crate::support::{Cluster, commit_of, put_of};

fn set_strict(cluster: &mut Cluster, keyspace: &str, is_strict: bool) {
    cluster.command(0, Command::SetStrict { keyspace: keyspace.into(), is_strict }).unwrap();
    cluster.settle();
}

fn with_two_siblings() -> Cluster {
    let mut cluster = Cluster::connected(2);
    set_strict(&mut cluster, "m", true);
    for (at, value) in ["a", "b"].into_iter().enumerate() {
        cluster.nodes[at].put("m/k", value).unwrap();
        cluster.settle();
    }
    assert_eq!(cluster.nodes[0].shown("m/k"), ["a", "b"]);
    cluster
}

#[test]
fn a_write_replaces_only_what_it_names() {
    let mut cluster = with_two_siblings();
    let node = &mut cluster.nodes[0];
    let read = node.context("m/k");
    node.put("m/k", "c").unwrap();
    node.put_over("m/k", "ab", Supersede::Shown(read)).unwrap();
    assert_eq!(node.shown("m/k"), ["ab", "c"]);
    assert!(matches!(node.commit(commit_of("m/k", Action::Delete)), Err(Refusal::Context(_))));
    assert_eq!(node.commit(commit_of("m/absent", Action::Delete)).unwrap().dot, None);
    node.put_over("m/k", "all", Supersede::all()).unwrap();
    assert_eq!(node.shown("m/k"), ["all"]);
}

#[test]
fn a_write_with_a_condition_on_its_key_replaces_all_values() {
    let mut cluster = with_two_siblings();
    for (checked, expected) in [("other", &["a", "b", "new"][..]), ("k", &["new"])] {
        let node = &mut cluster.nodes[0];
        let check = Check::Unchanged(node.context(&format!("m/{checked}")));
        let mut commit = put_of("m/k", "new");
        commit.conditions.push(Condition { keyspace: "m".into(), key: checked.into(), check });
        commit.is_local = true;
        cluster.commit(0, commit).unwrap();
        assert_eq!(cluster.nodes[0].shown("m/k"), expected);
    }
}

#[test]
fn the_setting_outlasts_a_truncation_and_changes_no_other_kind() {
    let mut cluster = with_two_siblings();
    cluster.command(0, Command::Truncate { keyspace: "m".into() }).unwrap();
    set_strict(&mut cluster, "l", true);
    let put_twice = |cluster: &mut Cluster, key| {
        let node = &mut cluster.nodes[1];
        node.put(key, "1").and_then(|_| node.put(key, "2")).unwrap();
        node.shown(key)
    };
    assert_eq!(put_twice(&mut cluster, "m/k"), ["1", "2"]);
    assert_eq!(put_twice(&mut cluster, "l/k"), ["2"]);
    set_strict(&mut cluster, "m", false);
    assert_eq!(put_twice(&mut cluster, "m/other"), ["2"]);
}

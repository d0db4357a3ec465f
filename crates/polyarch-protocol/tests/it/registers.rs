//! Deletes, contexts, writers and deadlines in `lww` and `mv` keyspaces, and the puts of documents and counters.

use std::sync::Arc;

use polyarch_crdt::document::{FieldEdit, sums};
use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::marker::{Marker, is_marker};
use polyarch_crdt::register::{Kind, Register};
use polyarch_model::api::causes::{ContentsError, SupersedeError};
use polyarch_model::api::commit::Commit;
use polyarch_model::api::controls::Login;
use polyarch_model::api::edit::Action;
use polyarch_model::api::{Refusal, Supersede, Written};
use polyarch_model::cluster::catalog::{FieldRule, FieldRules, KeyspaceKind};
use polyarch_model::cluster::level::Level;
use polyarch_protocol::{Input, Submission, Work};

use crate::ledger::settled_in_log_of;
use crate::support::{Cluster, Node, change, commit_of, key, pin, put_of, with_ttl};

/// Long enough for two passes of the sweeper.
const SWEEP_MS: u64 = 25_000;
const ABSENT: [&str; 0] = [];

/// The values that the ledger lists for a key, open or resolved, in order.
fn listed(node: &mut Node, key: &str) -> Vec<String> {
    let place = node.place(key).unwrap();
    let open = node.record(key).contenders(node.now.wall_ms).into_owned();
    let settled = settled_in_log_of(node);
    let settled = settled.iter().filter(|entry| entry.key == place).flat_map(|entry| entry.fields());
    let conflicts =
        settled.map(|(_, values)| values).chain(open.contested().map(|field| field.siblings().iter().collect()));
    let text = |value: &[u8]| {
        if is_marker(value) { "deleted".to_owned() } else { String::from_utf8_lossy(value).into_owned() }
    };
    let mut values: Vec<String> = conflicts.flatten().map(|sibling| text(&sibling.value)).collect();
    values.sort();
    values
}

fn deadline_ms(node: &mut Node, key: &str, kind: Kind) -> Option<u64> {
    Register::at(&node.record(key), node.now.wall_ms).deadline_ms(kind)
}

fn delete(node: &mut Node, key: &str, supersede: Supersede) -> Result<Written, Refusal> {
    node.write(vec![change(key, None, supersede)])
}

fn put_for(node: &mut Node, key: &str, value: &'static str, ttl_ms: u64) {
    node.commit(with_ttl(put_of(key, value), key, Some(ttl_ms))).unwrap();
}

fn renew(node: &mut Node, key: &str, ttl_ms: Option<u64>) {
    assert!(node.commit(with_ttl(Commit::default(), key, ttl_ms)).unwrap().dot.is_some());
}

fn update_of(key: &str, value: &'static str, read: Supersede) -> Commit {
    let mut commit = commit_of(key, Action::SetFields(vec![FieldEdit { path: "".into(), put: Some(value.into()) }]));
    commit.edits[0].supersede = read;
    commit
}

fn commit_as(cluster: &mut Cluster, at: usize, login: Login, mut commit: Commit) -> Result<(), Refusal> {
    commit.timeout_ms = 1_000;
    let request = cluster.nodes[at].submit(Submission { login: Some(Arc::new(login)), ..Work::Commit(commit).into() });
    cluster.response(at, request).map(drop)
}

fn login(name: &str) -> Login {
    Login::new(name.to_owned(), Vec::new(), false)
}

#[test]
fn a_delete_beats_an_earlier_put_that_it_has_not_seen_and_leaves_nothing() {
    for existed in [true, false] {
        let mut cluster = Cluster::connected(2);
        if existed {
            cluster.commit(0, put_of("l/session", "first")).unwrap();
        }
        cluster.isolate(&[1]);
        cluster.nodes[1].put("l/session", "renewed").unwrap();
        cluster.live_ms(2_000);
        assert_eq!(delete(&mut cluster.nodes[0], "l/session", Supersede::Held).unwrap().dot.is_some(), existed);
        cluster.live_ms(SWEEP_MS);
        cluster.heal();
        for wait_ms in [0, SWEEP_MS] {
            cluster.live_ms(wait_ms);
            for node in &mut cluster.nodes {
                assert_eq!(node.shown("l/session"), ABSENT);
                assert_eq!(listed(node, "l/session"), ["deleted", "renewed"]);
            }
        }
        assert!(cluster.nodes[1].record("l/session").is_deleted());
    }
}

#[test]
fn a_put_beats_an_earlier_delete_which_is_listed() {
    let mut cluster = Cluster::connected(2);
    cluster.commit(0, put_of("l/k", "first")).unwrap();
    cluster.isolate(&[1]);
    delete(&mut cluster.nodes[0], "l/k", Supersede::Held).unwrap();
    cluster.live_ms(100);
    cluster.nodes[1].put("l/k", "later").unwrap();
    cluster.heal();
    cluster.live_ms(SWEEP_MS);
    assert_eq!(cluster.nodes[0].shown("l/k"), ["later"]);
    assert_eq!(listed(&mut cluster.nodes[0], "l/k"), ["deleted", "later"]);
}

#[test]
fn an_old_context_in_lww_keeps_the_unread_value() {
    let mut cluster = Cluster::connected(2);
    let node = &mut cluster.nodes[0];
    node.put("l/k", "read").unwrap();
    let read = Supersede::Shown(node.context("l/k"));
    node.put("l/k", "unread").unwrap();
    assert_eq!(delete(node, "l/k", read.clone()).unwrap().dot, None);
    assert_eq!(node.shown("l/k"), ["unread"]);
    node.put_over("l/k", "late", read).unwrap();
    assert_eq!(node.shown("l/k"), ["late"]);
    assert_eq!(listed(node, "l/k"), ["late", "unread"]);
}

#[test]
fn a_delete_with_a_context_hides_only_what_is_older_than_its_read() {
    for (is_other_newer, expected) in [(true, &["other"][..]), (false, &ABSENT)] {
        let mut cluster = Cluster::connected(3);
        cluster.part(&[1]);
        cluster.isolate(&[2]);
        let mut puts = [(1, "read"), (2, "other")];
        puts.rotate_left(usize::from(!is_other_newer));
        for (at, value) in puts {
            cluster.nodes[at].put("l/k", value).unwrap();
            cluster.live_ms(100);
        }
        // The node of the delete has neither value.
        let read = Supersede::Shown(cluster.nodes[1].context("l/k"));
        assert!(delete(&mut cluster.nodes[0], "l/k", read).unwrap().dot.is_some());
        cluster.heal();
        assert_eq!(cluster.nodes[2].shown("l/k"), expected);
    }
}

#[test]
fn at_the_limit_of_siblings_a_put_in_lww_replaces_them_all() {
    let mut node = Node::founded(1);
    for number in 0..=node.config.limits.siblings_max {
        node.put_over("l/k", &number.to_string(), Supersede::Nothing).unwrap();
    }
    assert_eq!(node.record("l/k").unnamed().len(), 1);
}

#[test]
fn a_plain_write_in_mv_replaces_only_the_plain_puts_of_its_login_and_home() {
    let mut cluster = Cluster::connected(2);
    commit_as(&mut cluster, 0, login("ada"), put_of("k", "a1")).unwrap();
    commit_as(&mut cluster, 0, login("bob"), put_of("k", "b")).unwrap();
    commit_as(&mut cluster, 1, login("ada"), put_of("k", "other site")).unwrap();
    commit_as(&mut cluster, 1, login("ada").with_home(1), put_of("k", "a2")).unwrap();
    assert_eq!(cluster.nodes[0].shown("k"), ["a2", "b", "other site"]);
    let rejected = commit_as(&mut cluster, 0, login("ada"), commit_of("k", Action::Delete));
    assert!(matches!(rejected, Err(Refusal::Context(SupersedeError::OtherWriters { .. }))), "{rejected:?}");

    let node = &mut cluster.nodes[0];
    let read = Supersede::Shown(node.context("k"));
    node.put_over("k", "merged", read).unwrap();
    node.put("k", "plain").unwrap();
    assert_eq!(node.shown("k"), ["merged", "plain"]);
    node.put_over("k", "replaced", Supersede::all()).unwrap();
    assert!(delete(node, "k", Supersede::Held).unwrap().dot.is_some());
    cluster.live_ms(SWEEP_MS);
    assert!(cluster.nodes[1].record("k").is_deleted());
}

#[test]
fn a_writer_that_overwrites_its_value_beside_another_does_not_fill_the_ledger() {
    let mut cluster = Cluster::connected(2);
    cluster.commit(1, put_of("k", "other")).unwrap();
    for _ in 0..10 {
        cluster.commit(0, put_of("k", "own")).unwrap();
    }
    for node in &mut cluster.nodes {
        assert_eq!(node.shown("k").len(), 2);
        assert_eq!(settled_in_log_of(node), []);
    }
}

#[test]
fn a_forwarded_put_belongs_to_the_site_of_its_client() {
    let mut cluster = Cluster::connected(3);
    cluster.command(0, pin("m", 1)).unwrap();
    cluster.live_ms(1_000);
    commit_as(&mut cluster, 1, login("app"), put_of("k", "paris")).unwrap();
    commit_as(&mut cluster, 2, login("app"), put_of("k", "rome")).unwrap();
    commit_as(&mut cluster, 2, login("app").with_home(2), put_of("k", "paris again")).unwrap();
    assert_eq!(cluster.nodes[0].shown("k"), ["paris again", "rome"]);
}

#[test]
fn a_checkout_is_listed_beside_a_concurrent_edit_until_a_context_replaces_it() {
    let mut cluster = Cluster::connected(2);
    cluster.commit(0, put_of("cart", "tea")).unwrap();
    let read = Supersede::Shown(cluster.nodes[0].context("cart"));
    cluster.isolate(&[1]);
    cluster.nodes[1].put_over("cart", "tea, jam", read.clone()).unwrap();
    delete(&mut cluster.nodes[0], "cart", read).unwrap();
    cluster.heal();
    cluster.live_ms(SWEEP_MS);
    let node = &mut cluster.nodes[0];
    let deletes = |node: &mut Node| Register::at(&node.record("cart"), 0).deletes().count();
    assert_eq!((node.shown("cart"), deletes(node)), (vec!["tea, jam".to_owned()], 1));
    let read = Supersede::Shown(node.context("cart"));
    node.put_over("cart", "jam", read).unwrap();
    assert_eq!(deletes(node), 0);
    assert_eq!(listed(node, "cart"), ["deleted", "tea, jam"]);
}

#[test]
fn the_loser_does_not_return_when_the_winner_expires() {
    let mut cluster = Cluster::connected(2);
    cluster.isolate(&[1]);
    for key in ["l/swept", "l/written"] {
        cluster.nodes[1].put(key, "loser").unwrap();
        cluster.live_ms(100);
        put_for(&mut cluster.nodes[0], key, "winner", 6_000);
    }
    cluster.heal();
    cluster.isolate(&[1]);
    cluster.live_ms(SWEEP_MS);
    assert_eq!(cluster.nodes[0].shown("l/written"), ABSENT);
    cluster.nodes[0].put("l/written", "new").unwrap();
    cluster.heal();
    cluster.live_ms(SWEEP_MS);
    for node in &mut cluster.nodes {
        assert!(node.record("l/swept").is_deleted());
        assert_eq!(node.shown("l/written"), ["new"]);
        assert_eq!(["l/swept", "l/written"].map(|key| listed(node, key)), [["loser", "winner"]; 2]);
    }
}

#[test]
fn a_renewal_extends_an_overwrite_only_between_that_put_and_its_deadline() {
    for (steps, is_extended) in [
        ("renew put", false),
        ("put renew", true),
        ("put wait renew", false),
        ("delete put renew", false),
        ("update renew", true),
        ("renew update", true),
    ] {
        for key in ["l/k", "m/k"] {
            let mut cluster = Cluster::connected(2);
            put_for(&mut cluster.nodes[0], key, "old", if steps.contains("update") { 5_000 } else { 600_000 });
            cluster.settle();
            cluster.isolate(&[1]);
            for step in steps.split(' ') {
                let read = Supersede::Shown(cluster.nodes[0].context(key));
                match step {
                    "renew" => renew(&mut cluster.nodes[1], key, None),
                    "put" => put_for(&mut cluster.nodes[0], key, "new", 2_000),
                    "update" => _ = cluster.nodes[0].commit(update_of(key, "new", read)).unwrap(),
                    "delete" => _ = delete(&mut cluster.nodes[0], key, Supersede::Held).unwrap(),
                    _ => cluster.live_ms(2_000),
                }
                cluster.live_ms(100);
            }
            cluster.live_ms(SWEEP_MS);
            assert_eq!(cluster.nodes[0].shown(key), ABSENT);
            cluster.heal();
            cluster.live_ms(SWEEP_MS);
            assert_eq!(cluster.nodes[1].shown(key) == ["new"], is_extended, "{steps} in {key}");
            assert_eq!(cluster.nodes[1].record(key).is_deleted(), !is_extended, "{steps} in {key}");
        }
    }
}

#[test]
fn an_update_keeps_the_deadline_of_its_read_and_revives_nothing() {
    let mut cluster = Cluster::connected(2);
    let node = &mut cluster.nodes[0];
    put_for(node, "k", "first", 5_000);
    let deadline = deadline_ms(node, "k", Kind::Mv);
    let read = Supersede::Shown(node.context("k"));
    node.commit(update_of("k", "one", read.clone())).unwrap();
    assert!(matches!(node.commit(update_of("k", "other", read)), Err(Refusal::Outdated { .. })));
    assert_eq!((node.shown("k"), deadline_ms(node, "k", Kind::Mv)), (vec!["one".to_owned()], deadline));
    let read = Supersede::Shown(node.context("k"));
    node.advance(5_000);
    assert!(matches!(node.commit(update_of("k", "late", read)), Err(Refusal::Outdated { .. })));

    node.put("k", "permanent").unwrap();
    assert_eq!(deadline_ms(node, "k", Kind::Mv), Some(NEVER));
    let read = Supersede::Shown(node.context("k"));
    delete(node, "k", read.clone()).unwrap();
    assert!(matches!(node.commit(update_of("k", "late", read)), Err(Refusal::Outdated { .. })));
}

#[test]
fn an_update_revives_no_deleted_value_whatever_its_lifetime() {
    for (ttl_ms, recreated) in [(Some(60_000), None), (Some(60_000), Some("new")), (None, Some("new"))] {
        let mut cluster = Cluster::connected(2);
        let node = &mut cluster.nodes[0];
        let update = |node: &mut Node| {
            let mut commit = with_ttl(put_of("k", "merged"), "k", ttl_ms);
            commit.edits[0].supersede = Supersede::Shown(node.context("k"));
            commit.is_update = true;
            commit
        };
        put_for(node, "k", "first", 5_000);
        let timely = update(node);
        node.commit(timely).unwrap();
        assert_eq!(deadline_ms(node, "k", Kind::Mv), Some(ttl_ms.map_or(NEVER, |ttl_ms| node.now.wall_ms + ttl_ms)));
        let late = update(node);
        delete(node, "k", Supersede::all()).unwrap();
        if let Some(value) = recreated {
            node.put("k", value).unwrap();
        }
        assert!(matches!(node.commit(late), Err(Refusal::Outdated { .. })));
        assert_eq!(node.shown("k"), Vec::from_iter(recreated));
    }
}

#[test]
fn an_update_of_a_value_that_has_expired_beside_another_is_outdated() {
    let mut cluster = Cluster::connected(2);
    cluster.commit(0, put_of("k", "permanent")).unwrap();
    let read = Supersede::Shown(cluster.nodes[0].context("k"));
    renew(&mut cluster.nodes[0], "k", Some(1_000));
    cluster.settle();
    cluster.commit(1, put_of("k", "other")).unwrap();
    cluster.live_ms(2_000);
    let node = &mut cluster.nodes[0];
    assert!(matches!(node.commit(update_of("k", "late", read)), Err(Refusal::Outdated { .. })));
    assert_eq!(node.shown("k"), ["other"]);
}

#[test]
fn a_delete_with_the_context_of_an_expired_value_beats_a_late_renewal() {
    for key in ["l/k", "m/k"] {
        let mut cluster = Cluster::connected(2);
        put_for(&mut cluster.nodes[0], key, "v", 5_000);
        cluster.settle();
        let read = Supersede::Shown(cluster.nodes[0].context(key));
        cluster.isolate(&[1]);
        renew(&mut cluster.nodes[1], key, None);
        cluster.live_ms(5_000);
        assert_eq!(cluster.nodes[0].shown(key), ABSENT);
        assert_eq!(cluster.nodes[1].shown(key), ["v"]);
        delete(&mut cluster.nodes[0], key, read).unwrap();
        cluster.heal();
        for node in &mut cluster.nodes {
            assert_eq!(node.shown(key), ABSENT, "{key}");
        }
    }
}

#[test]
fn a_session_that_is_saved_and_renewed_during_a_cut_stays_small() {
    let mut cluster = Cluster::connected(2);
    cluster.isolate(&[1]);
    for _ in 0..50 {
        put_for(&mut cluster.nodes[0], "l/k", "v", 60_000);
        cluster.live_ms(100);
        renew(&mut cluster.nodes[0], "l/k", Some(120_000));
    }
    let record = cluster.nodes[0].record("l/k");
    assert!(record.fields().iter().map(|field| field.siblings().len()).sum::<usize>() <= 7, "{record:?}");
}

#[test]
fn an_update_in_lww_is_rejected() {
    let mut node = Node::founded(1);
    for (key, is_rejected) in [("l/k", true), ("m/k", false)] {
        let mut commit = update_of(key, "v", Supersede::Nothing);
        commit.is_update = true;
        assert_eq!(
            matches!(node.commit(commit), Err(Refusal::Context(SupersedeError::UpdateInLww { .. }))),
            is_rejected
        );
    }
}

#[test]
fn a_key_with_one_possible_writer_gets_no_marker() {
    let mut owned = Cluster::connected(2);
    owned.command(0, pin("l", 1)).unwrap();
    for node in [&mut Node::founded(1), &mut owned.nodes[0]] {
        node.put("l/k", "v").unwrap();
        delete(node, "l/k", Supersede::Held).unwrap();
        assert!(node.record("l/k").is_empty());
    }
}

#[test]
fn no_client_can_write_a_marker() {
    let put = commit_of("l/k", Action::Put(Marker::Latest.encode()));
    assert_eq!(Node::founded(1).commit(put), Err(ContentsError::ReservedValue.into()));
}

fn unfinished_cluster() -> Cluster {
    let mut first = Node::new(1);
    first.handle(Input::Found(key(), Level::FLOOR));
    first.create_keyspace("m", KeyspaceKind::Mv).unwrap();
    first.create_keyspace("l", KeyspaceKind::Lww).unwrap();
    first.create_keyspace("c", KeyspaceKind::Counter).unwrap();
    let mut cluster = Cluster::over(vec![first, Node::new(2)]);
    cluster.link(0, 1);
    cluster.heal();
    cluster
}

#[test]
fn before_the_upgrade_is_finished_an_unread_value_expires_with_the_put_that_has_beaten_it() {
    let mut cluster = unfinished_cluster();
    let node = &mut cluster.nodes[1];
    node.put("l/k", "read").unwrap();
    let mut late = with_ttl(put_of("l/k", "late"), "l/k", Some(1_000));
    late.edits[0].supersede = Supersede::Shown(node.context("l/k"));
    node.put("l/k", "unread").unwrap();
    node.commit(late).unwrap();
    assert_eq!(node.shown("l/k"), ["late"]);
    assert_eq!(listed(node, "l/k"), ["late", "unread"]);
    node.advance(1_000);
    assert_eq!(node.shown("l/k"), ABSENT);
}

#[test]
fn before_the_upgrade_is_finished_a_write_stores_only_what_the_previous_release_reads() {
    let mut cluster = unfinished_cluster();
    let node = &mut cluster.nodes[1];
    for key in ["m/k", "l/k"] {
        put_for(node, key, "v", 60_000);
        renew(node, key, Some(1_000));
        assert!(!polyarch_crdt::register::has_own_forms(&node.record(key)));
        delete(node, key, Supersede::Held).unwrap();
        assert!(node.record(key).is_empty());
    }
    node.put("c/k", "5").unwrap();
    assert_eq!((node.shown("c/k").concat(), node.record("c/k").unnamed().len()), ("5".to_owned(), 0));
}

#[test]
fn concurrent_puts_of_a_counter_do_not_add_up_but_increments_do() {
    let mut cluster = Cluster::connected(2);
    cluster.nodes[0].create_keyspace("c", KeyspaceKind::Counter).unwrap();
    cluster.commit(0, commit_of("c/tea", Action::Increment(7))).unwrap();
    cluster.isolate(&[1]);
    for node in &mut cluster.nodes {
        node.put("c/tea", "100").unwrap();
        node.commit(commit_of("c/tea", Action::Increment(-1))).unwrap();
    }
    cluster.heal();
    assert_eq!(cluster.nodes[0].shown("c/tea"), ["98"]);
    cluster.commit(0, commit_of("c/tea", Action::Delete)).unwrap();
    assert_eq!(cluster.nodes[1].shown("c/tea"), ABSENT);
}

#[test]
fn a_plain_put_of_a_document_overwrites_no_change_of_a_sum_and_no_open_conflict() {
    let mut cluster = Cluster::connected(2);
    let node = &mut cluster.nodes[0];
    node.create_keyspace("d", KeyspaceKind::Doc).unwrap();
    let rules = FieldRules { rules: vec![FieldRule::new("/stock", "@sum")] };
    let request = node.ask(|tag| Input::SetFieldRules(tag, "d".to_owned(), rules));
    node.written(request).unwrap();
    node.put("d/k", r#"{"stock":12,"price":1}"#).unwrap();
    node.put("d/k", r#"{"stock":10,"price":1}"#).unwrap();
    let sale = FieldEdit { path: sums::totals_field("/stock"), put: Some("-3".into()) };
    node.commit(commit_of("d/k", Action::SetFields(vec![sale]))).unwrap();
    for text in [r#"{"stock":10,"price":2}"#, r#"{"price":2}"#] {
        let rejected = node.put("d/k", text);
        assert!(matches!(rejected, Err(Refusal::Context(SupersedeError::ChangedSum { .. }))), "{rejected:?}");
    }
    node.put("d/k", r#"{"stock":7,"price":2}"#).unwrap();

    cluster.settle();
    cluster.isolate(&[1]);
    for (node, price) in cluster.nodes.iter_mut().zip([3, 4]) {
        node.commit(commit_of("d/k", Action::Patch(format!(r#"{{"price":{price}}}"#).into()))).unwrap();
    }
    cluster.heal();
    let node = &mut cluster.nodes[0];
    let rejected = node.put("d/k", r#"{"stock":7,"price":4}"#);
    assert!(matches!(rejected, Err(Refusal::Context(SupersedeError::OpenConflict { .. }))), "{rejected:?}");
    node.put_over("d/k", r#"{"stock":10,"price":5}"#, Supersede::all()).unwrap();
    assert_eq!(node.shown("d/k"), [r#"{"price":5,"stock":10}"#]);
}

//! Random writes of every kind, by every route, through retries and power cuts.
//!
//! Imports, bulk changes and the offline store send commits with conditions, contexts and idempotency keys. Redis
//! commands reach no document.

use std::collections::BTreeSet;

use polyarch_crdt::document::{Directive, ReadId};
use polyarch_crdt::expiry::{self, NEVER};
use polyarch_model::api::commit::{Check, Condition, Idempotency};
use polyarch_protocol::Input;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use serde_json::json;

use super::*;
use crate::support::{Cluster, TIMEOUT_MS, pin, with_ttl};

/// The node that runs all writes.
const RUNNER: usize = 1;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Route {
    Plain,
    Forwarded,
    Certified,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Way {
    Edit,
    Batch,
    Conditional,
    Form,
    Resolution,
    Conversion,
    Undo,
    Repeated,
    KilledBeforeSync,
    KilledAfterSync,
}

fn commits() -> Vec<Commit> {
    let order = |stage, total| json!({"name": "a", "stage": stage, "total": total, "ship": {"city": "x"}}).to_string();
    vec![
        put(&order("open", 90)),
        put(&order("paid", 90)),
        put(&order("paid", 9)),
        put(r#"{"name":"b"}"#),
        patch(r#"{"stage":"paid"}"#),
        patch(r#"{"name":"c","note":1}"#),
        patch(r#"{"items":[{"id":1},{"id":2}]}"#),
        patch(r#"{"items":[{"id":2},{"id":1}]}"#),
        patch(r#"{"ship":null}"#),
        set("/stage", Some("\"open\"")),
        set("/stage/x", Some("1")),
        set("/ship", Some("7")),
        set("/ship/door", Some("7")),
        set("/total", Some("90")),
        set("+/total", Some("-1")),
        set("/discount", Some("5")),
        set("/discount", Some("50")),
        delete(),
        with_ttl(patch("{}"), KEY, Some(3_600_000)),
        with_ttl(patch("{}"), KEY, None),
    ]
}

fn start(route: Route, declarations: &str) -> Cluster {
    let mut cluster = Cluster::connected(2);
    if route == Route::Certified {
        cluster.command(RUNNER, Command::SetVoters { voters: vec![2], is_new_group: false }).unwrap();
        for name in ["d", "h"] {
            let kind = KeyspaceKind::Doc;
            cluster
                .command(RUNNER, Command::CreateCertified { name: name.into(), kind, sequence: Default::default() })
                .unwrap();
        }
    } else {
        create(&mut cluster.nodes[RUNNER], declarations);
    }
    let paid = json!({"when": ["/stage=paid"], "protect": ["/total", "/items", "/ship/city"], "except": ["managers"]});
    let large = json!({"protect": ["/discount"], "becomes": ["/discount>20"], "except": ["managers"]});
    let owner = (route == Route::Forwarded).then(|| pin("d", 2));
    for command in [history("h", None), guard("paid", paid), guard("large", large)].into_iter().chain(owner) {
        cluster.command(RUNNER, command).unwrap();
    }
    cluster.heal();
    cluster
}

/// What the guards are about, without their code.
#[derive(Debug)]
struct Facts {
    is_paid: bool,
    protected: Value,
    has_large_discount: bool,
    shows_large_discount: bool,
    deadline_ms: u64,
}

fn facts(node: &mut Node) -> Facts {
    let (shown, _) = read(node);
    let stored = node.record(KEY);
    let (record, _) = document::sums::folded(&stored);
    let all = |path: &str| {
        BTreeSet::from_iter(record.siblings(&path.into()).iter().map(|one| document::value_of(one).to_string()))
    };
    let deadline_ms = expiry::next_deadline(&stored, node.now.wall_ms);
    let read = [&shown["stage"], &shown["total"], &shown["items"], &shown["ship"]["city"]];
    Facts {
        is_paid: all("/stage").contains("\"paid\""),
        protected: json!([read, all("/stage"), all("/total"), deadline_ms]),
        has_large_discount: all("/discount").contains("50"),
        shows_large_discount: shown["discount"] == 50,
        deadline_ms,
    }
}

fn work_of(mut commit: Commit, way: Way, id: u128) -> Work {
    commit.timeout_ms = TIMEOUT_MS;
    let key = |key| Some(Idempotency { key, home: Some(2), is_retry: false });
    match (way, &mut commit.edits[0].action) {
        (Way::Batch, _) => {
            commit.edits.extend(commit_of(&format!("d/{id}"), Action::Put(r#"{"name":1}"#.into())).edits);
            commit.edits.extend(set("/step", Some(&(id as u32).to_string())).edits);
        }
        (Way::Conditional, _) => {
            commit.conditions.push(Condition { keyspace: "d".into(), key: "none".into(), check: Check::Absent });
            commit.is_local = true;
        }
        (Way::Form, Action::SetFields(edits)) => edits.push(Directive::Read(ReadId::new(2, id)).into()),
        (Way::Conversion, Action::SetFields(edits)) => edits.push(Directive::Convert { is_forced: true }.into()),
        (Way::Undo, _) => commit.idempotency = key(id | u128::from(u16::from_be_bytes(Commit::UNDO_MARK)) << 64),
        (Way::Repeated | Way::KilledBeforeSync | Way::KilledAfterSync, _) => commit.idempotency = key(id),
        _ => {}
    }
    if matches!(way, Way::Resolution | Way::Conversion) { resolution(commit) } else { Work::Commit(commit) }
}

fn send(cluster: &mut Cluster, at: usize, name: &str, mut work: Work, way: Way) -> Result<Written, Refusal> {
    if matches!(way, Way::Repeated | Way::KilledBeforeSync | Way::KilledAfterSync) {
        cluster.nodes[RUNNER].syncs = way != Way::KilledBeforeSync;
        cluster.nodes[at].submit(submission(name, work.clone()));
        cluster.settle();
        if way != Way::Repeated {
            cluster.crash(RUNNER);
            cluster.nodes[RUNNER].syncs = true;
            cluster.live_ms(6_000);
        }
        if let Work::Commit(Commit { idempotency: Some(key), .. }) = &mut work {
            key.is_retry = true;
        }
    }
    let request = match work {
        Work::Commit(Commit { edits, .. }) if way == Way::Edit => {
            cluster.nodes[at].ask(|tag| Input::Edit(tag, edits, Some(login(name).into())))
        }
        work => cluster.nodes[at].submit(submission(name, work)),
    };
    cluster.response(at, request)?;
    cluster.nodes[at].written(request)
}

type Step = (Commit, Way, &'static str, Option<Index>);

/// Returns the numbers of accepted and of guarded writes.
fn run(route: Route, declarations: &str, steps: Vec<Step>) -> [usize; 2] {
    let mut cluster = start(route, declarations);
    let at = if route == Route::Plain { RUNNER } else { 0 };
    let mut contexts = vec![Supersede::Nothing];
    let mut expected = Vec::new();
    let mut guarded = 0;
    for (number, (commit, way, name, context)) in steps.into_iter().enumerate() {
        let node = &mut cluster.nodes[RUNNER];
        let name = if way == Way::Undo { "admin" } else { name };
        contexts.push(read(node).1);
        let commit = over(commit, context.map_or(&Supersede::Held, |index| index.get(&contexts)));
        let is_suspect = !commit.expiries.is_empty() || format!("{commit:?}").contains("b\"50\"");
        let id = u128::from(node.now.wall_ms) << 80 | number as u128;
        let stored = node.record(KEY);
        let before = facts(node);
        let result = send(&mut cluster, at, name, work_of(commit, way, id), way);
        let node = &mut cluster.nodes[RUNNER];
        let after = facts(node);
        if name.starts_with("jwt:") {
            assert!(!before.is_paid || before.protected == after.protected, "{before:?} {after:?}");
            assert!(before.has_large_discount >= after.has_large_discount);
            assert!(before.shows_large_discount >= after.shows_large_discount);
            assert!([before.deadline_ms, NEVER].contains(&after.deadline_ms));
        }
        let values = |record: &polyarch_crdt::Record| {
            let folded = document::sums::folded(record).0;
            let fields = folded.fields().iter().filter(|field| field.path().is_of_the_application());
            Vec::from_iter(fields.flat_map(|field| field.siblings().to_vec()))
        };
        if let Ok(Written { dot: Some(dot), .. }) = result {
            expected.push(json!(["k", dot.to_string(), name]).to_string());
            expected.extend((way == Way::Batch).then(|| json!([id.to_string(), dot.to_string(), name]).to_string()));
        } else {
            assert_eq!(values(&node.record(KEY)), values(&stored), "{result:?}");
            assert!(node.record(&format!("d/{id}")).is_deleted());
        }
        if let Err(Refusal::Guarded(violation)) = result {
            assert!(
                name.starts_with("jwt:") && (before.is_paid || before.has_large_discount || is_suspect),
                "{violation}"
            );
            guarded += 1;
        }
    }
    cluster.heal();
    cluster.assert_equal();
    let found = entries(&mut cluster.nodes[0]);
    let mut found = Vec::from_iter(found.iter().map(|one| json!([one["key"], one["gtid"], one["by"]]).to_string()));
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
    [expected.len(), guarded]
}

#[test]
fn a_forbidden_write_changes_nothing_and_each_accepted_one_has_one_entry() {
    use Way::*;
    let ways =
        vec![Edit, Batch, Conditional, Form, Resolution, Conversion, Undo, Repeated, KilledBeforeSync, KilledAfterSync];
    let step = (select(commits()), select(ways), select(vec!["jwt:ada", "jwt:bob", "max"]), any::<Option<Index>>());
    let declarations = select(vec!["", "/name", "/name /total=@sum /items=@list:id /ship=@whole"]);
    let cases = (declarations, prop::collection::vec(step, 1..30));
    for route in [Route::Plain, Route::Forwarded, Route::Certified] {
        let counts = std::cell::RefCell::new([0; 2]);
        let config = ProptestConfig {
            cases: ProptestConfig::default().cases / 2,
            failure_persistence: None,
            ..Default::default()
        };
        let result = prop::test_runner::TestRunner::new(config).run(&cases, |(declarations, steps)| {
            let new = run(route, declarations, steps);
            counts.borrow_mut().iter_mut().zip(new).for_each(|(count, new)| *count += new);
            Ok(())
        });
        assert!(result.is_ok(), "{route:?}: {result:?}");
        assert!(counts.borrow().iter().all(|count| *count > 50), "{route:?}: {counts:?}");
    }
}

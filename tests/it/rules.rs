//! Custom merge rules that misbehave, in an embedded node like that of an application with its own rules.

use std::time::{Duration, Instant};

use crate::support::{Cluster, EQUAL_MAX};
use polyarch_client::{
    Client, Error, FieldOutcome, FieldRule, FieldRules, KeyspaceKind, MergeRules, Refusal, Supersede,
};
use polyarch_node::{Candidate, Node, NodeBuilder, NodeConfig};
use serde_json::Value;

/// The numbers that make the rules below misbehave. The rule check generates none of them.
const PANICS: u64 = 4_242;
const NEVER_ENDS: u64 = 4_243;
const FORGETS: u64 = 4_244;

/// More distinct values than the rule check samples from a keyspace.
const OTHER_VALUES: u64 = 40;

fn greatest(_path: &str, candidates: &[Candidate]) -> Option<Value> {
    let greatest = candidates.iter().filter_map(|candidate| candidate.value.as_u64()).max()?;
    match greatest {
        // Like `panic!`, but without a backtrace, because printing one can exceed a rule's time limit.
        PANICS => std::panic::resume_unwind(Box::new("a rule that has to panic")),
        NEVER_ENDS => loop {
            std::thread::park();
        },
        FORGETS => Some(0.into()),
        greatest => Some(greatest.into()),
    }
}

fn average(_path: &str, candidates: &[Candidate]) -> Option<Value> {
    let numbers: Option<Vec<f64>> = candidates.iter().map(|candidate| candidate.value.as_f64()).collect();
    numbers.map(|numbers| (numbers.iter().sum::<f64>() / numbers.len() as f64).into())
}

fn program() -> NodeBuilder {
    let lawful = |program: NodeBuilder, name| program.merge_rule(name, greatest).expect("no case is found so far");
    let program = ["panics", "never-ends", "forgets"].into_iter().fold(Node::builder(), lawful);
    program.unlawful_merge_rule("average", average).expect("its name is fine")
}

fn rule(pattern: &str, rule: &str, is_unlawful: bool) -> FieldRule {
    FieldRule { pattern: pattern.to_owned(), rule: rule.to_owned(), is_unlawful }
}

/// Asserts that the rule was rejected as not convergent, and returns the message.
#[track_caller]
fn unlawful<T: std::fmt::Debug>(result: Result<T, Error>) -> String {
    match result {
        Err(Error::Refused(Refusal::Unlawful(why))) => why,
        other => panic!("it is not refused as unlawful: {other:?}"),
    }
}

async fn start(cluster: &mut Cluster) -> (Node, Client) {
    cluster.node(1).found();
    let config = NodeConfig::load(&cluster.node(1).config()).expect("`certs dev` wrote it");
    let node = program().start(&config).expect("the node can start");
    let client = cluster.client_of(1).with_timeout(Duration::from_secs(60));
    client.create_keyspace("d", KeyspaceKind::Doc).await.expect("it is new");
    (node, client)
}

/// The outcome for a field of a new document after two concurrent writes of numbers.
async fn outcome(client: &Client, key: &str, field: &str, numbers: [u64; 2]) -> FieldOutcome {
    for number in numbers {
        let document = format!("{{\"{field}\": {number}}}");
        client.put_with("d", key, document, Supersede::Nothing).await.expect("it is writable");
    }
    let mut explained = client.explain("d", key).await.expect("it is readable").fields;
    assert_eq!(explained[0].siblings.len(), 2, "no rule takes a value away");
    explained.remove(0).outcome
}

/// Waits until the node reports exactly these rules of the keyspace as withdrawn.
async fn until_withdrawn(client: &Client, rules: &[&str]) {
    let deadline = Instant::now() + EQUAL_MAX;
    loop {
        let without = client.field_rules("d").await.expect("it is readable").disagreements;
        if without.iter().map(|(rule, _)| rule.as_str()).eq(rules.iter().copied()) {
            return;
        }
        assert!(Instant::now() < deadline, "{without:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_that_panics_or_never_ends_leaves_all_values_and_an_alarm() {
    let mut cluster = Cluster::prepare(1);
    let (node, client) = start(&mut cluster).await;
    let rules = vec![rule("/a", "panics", false), rule("/b", "never-ends", false)];
    client.set_field_rules("d", FieldRules { rules }).await.expect("no case is found so far");
    until_withdrawn(&client, &[]).await;

    let panicked = outcome(&client, "first", "a", [1, PANICS]).await;
    assert_eq!(panicked, FieldOutcome::NotMerged(PANICS.to_string().into(), "it panicked".to_owned()));
    let endless = outcome(&client, "second", "b", [1, NEVER_ENDS]).await;
    assert!(
        matches!(&endless, FieldOutcome::NotMerged(_, why) if why.starts_with("it did not finish within")),
        "{endless:?}"
    );

    // The member has withdrawn the rule, so no later read waits for it.
    until_withdrawn(&client, &["never-ends"]).await;
    let unasked = outcome(&client, "third", "b", [1, NEVER_ENDS]).await;
    assert!(
        matches!(&unasked, FieldOutcome::NotMerged(_, why) if why.starts_with("it is missing or has a different version on member 1")),
        "{unasked:?}"
    );
    assert_eq!(outcome(&client, "fourth", "a", [1, 2]).await, FieldOutcome::Merged("2".into()), "the other goes on");

    let events = client.events(100).await.expect("it answers");
    let alarmed = |words: &str| events.iter().any(|event| event.alarm && event.text.contains(words));
    assert!(alarmed("`panics` failed: it panicked") && alarmed("`never-ends` failed: it did not finish"), "{events:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_is_checked_with_stored_values_and_a_failing_one_needs_an_override() {
    let mut cluster = Cluster::prepare(1);
    let (node, client) = start(&mut cluster).await;
    let values: Vec<String> = (0..OTHER_VALUES).map(|number| format!("\"a{number}\": {}", number + 10)).collect();
    let document = format!("{{{}, \"z\": {FORGETS}}}", values.join(", "));
    client.put("d", "all", document).await.expect("it is writable");
    client.check_merge_rule("forgets", None).await.expect("no generated value shows it");

    let rules = |is_unlawful| FieldRules {
        rules: vec![
            rule("/z", "forgets", is_unlawful),
            rule("/y", "average", is_unlawful),
            rule("**", "max", is_unlawful),
        ],
    };
    let why = unlawful(client.set_field_rules("d", rules(false)).await);
    assert!(why.contains("`forgets` fails the rule check") && why.contains("4244"), "{why}");
    assert!(client.field_rules("d").await.expect("it is readable").rules.rules.is_empty(), "nothing was set");
    unlawful(client.check_merge_rule("average", Some("d")).await);
    let check = cluster.polyarch(["merge", "check", "average", "--keyspace", "d"]);
    check.exits(3).says("merge rule `average` fails the rule check: it is not idempotent: for 1 and 2 it returns 1.5");

    let set = ["merge", "set", "d", "/z=forgets", "/y=average", "**=max"];
    cluster.polyarch(set).exits(3).says("`forgets` fails the rule check");
    cluster.polyarch(set.into_iter().chain(["--accept-unlawful"])).ok();
    let taken = client.field_rules("d").await.expect("it is readable").rules.rules;
    assert_eq!(taken.iter().map(|rule| rule.is_unlawful).collect::<Vec<_>>(), [true, true, false], "{taken:?}");
    // A node announces its rules at its first tick.
    until_withdrawn(&client, &[]).await;
    let status = cluster.polyarch(["status"]).ok().text();
    assert!(status.contains("MERGING   rule `average` of keyspace d fails the rule check"), "{status}");
    let listed = cluster.polyarch(["merge", "list", "d"]).ok().text();
    assert!(listed.starts_with("/z\tforgets\t(accepted although it fails the rule check)\n"), "{listed}");
    assert!(listed.contains("\n**\tmax\n"), "{listed}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_merges_opaque_values_by_the_same_rules_and_writes_only_on_request() {
    let mut cluster = Cluster::prepare(1);
    let (node, client) = start(&mut cluster).await;
    client.create_keyspace("carts", KeyspaceKind::Mv).await.expect("it is new");
    for cart in [r#"["apples", "tea"]"#, r#"["apples", "bread"]"#] {
        client.put_with("carts", "ada", cart, Supersede::Nothing).await.expect("it is writable");
    }
    let shown = async || client.get("carts", "ada").await.expect("it is readable").expect("it is there");
    let rules = MergeRules::default();
    let union = rules.rule("union").expect("it ships");
    let record = shown().await;
    let merged = record.merged(&**union).expect("lists can be united").to_string();
    assert_eq!(merged, r#"["apples","bread","tea"]"#);
    assert_eq!(shown().await.values().len(), 2, "nothing is written by itself");
    client.put_with("carts", "ada", merged.clone(), record.shown()).await.expect("it is writable");
    assert_eq!(shown().await.single_value(), Ok(&merged.into()), "the key is settled");
    node.stop().await;
}

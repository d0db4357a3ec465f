//! Conflict rates: when they raise an alarm, and the reported cause.

use polyarch_crdt::{Dot, Hlc, Origin};
use polyarch_model::api::Supersede;
use polyarch_model::api::conflict_rate::{ConflictCause, ConflictRateView, HotKey, WriteCounts};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::event::Event;
use polyarch_model::cluster::catalog::{FieldRule, FieldRules, KeyspaceKind};
use polyarch_protocol::Input;
use polyarch_protocol::peer::PeerMessage;

use crate::support::{Cluster, Node, change, foreign, heartbeat};

/// The only process of member 11, which the tests simulate on link 1.
const THEIRS: Origin = Origin::new(11, 9);

/// A minute with `writes` writes to keyspace `m`, and `conflicts` more by a client that supplies no context.
fn drive(node: &mut Node, writes: usize, conflicts: usize) {
    let keys = writes / 60;
    for second in 0..60 {
        let put = |key: usize| change(&format!("k{key}"), Some(&format!("{second}")), Supersede::Held);
        node.write((0..keys).map(put).collect()).expect("it is writable");
        if (second + 1) * conflicts / 60 > second * conflicts / 60 {
            node.put_over(&format!("k{}", second % keys), "blind", Supersede::Nothing).expect("it is writable");
        }
        node.run_ms(1_000);
    }
}

/// A node that is linked with member 11.
fn linked() -> Node {
    let mut node = Node::founded(1);
    node.meet(1, 11);
    node
}

/// Member 11 writes a key without having seen this node's value.
fn receive_write(node: &mut Node, key: &str, seq: u64, hlc: Hlc) {
    let place = node.place(key).expect("the keyspace is known here");
    let mut write_set = foreign(Dot::new(THEIRS, seq), &[], &format!("theirs-{seq}"));
    write_set.hlc = hlc;
    (write_set.changes[0].keyspace, write_set.changes[0].key) = (place.keyspace(), place.key_bytes());
    node.feed(1, &[write_set]);
}

/// Both members write each key concurrently. The other member's clock is `ahead_ms` ahead.
fn both_write(node: &mut Node, keys: &[String], ahead_ms: u64) {
    let beat = heartbeat(&[Dot::new(THEIRS, keys.len() as u64)], node.now.wall_ms + ahead_ms);
    node.receive(1, PeerMessage::Heartbeat(beat));
    node.receive_clock(1, node.now.wall_ms + ahead_ms);
    for (key, seq) in keys.iter().zip(1..) {
        node.put(key, &format!("ours-{seq}")).expect("it is writable");
        // Also ahead of the timestamps that this node's clock has merged from that member.
        receive_write(node, key, seq, Hlc::new(node.now.wall_ms + ahead_ms, 100 * seq as u16));
    }
}

fn reported(node: &Node) -> Vec<&Event> {
    node.events.iter().filter(|event| event.name().starts_with("conflict-rate")).collect()
}

/// The node's report on the keyspace, once it has counted the writes.
fn rate(node: &mut Node, keyspace: &str) -> ConflictRateView {
    node.run_ms(100);
    node.conflict_rates().into_iter().find(|rate| rate.keyspace == keyspace).expect("it was written to")
}

#[test]
fn one_write_of_five_hundred_in_conflict_is_an_alarm_within_a_minute_until_a_minute_has_fewer() {
    let mut node = Node::founded(1);
    node.put("l/k", "1").expect("it is writable");
    drive(&mut node, 20_000, 0);
    assert!(node.alarms().is_empty());
    drive(&mut node, 20_000, 40);
    assert_eq!(node.alarms(), ["conflict-rate"]);
    let events = reported(&node);
    let [alarm] = events[..] else { panic!("{events:?}") };
    let Event::ConflictRate { keyspace, conflicts, writes, cause } = alarm else { panic!("{alarm}") };
    assert!(keyspace == "m" && *conflicts >= 20 && *writes < 20_000, "nobody waits for the minute's end: {alarm}");
    assert_eq!(*cause, ConflictCause::WithoutContext { conflicts: *conflicts });
    assert!(alarm.is_alarm() && node.replica.alarms(node.now).contains(alarm));
    let counted = rate(&mut node, "m");
    assert_eq!(counted.minute, WriteCounts { writes: 20_020, conflicts: 40, benign: 0 });
    assert!(counted.is_alarm && !rate(&mut node, "l").is_alarm);
    drive(&mut node, 20_000, 10);
    node.run_ms(100);
    assert!(node.alarms().is_empty());
    let names: Vec<&str> = reported(&node).into_iter().map(Event::name).collect();
    assert_eq!(names, ["conflict-rate", "conflict-rate-normal"]);
}

#[test]
fn one_conflict_in_two_thousand_writes_is_no_alarm() {
    let mut node = Node::founded(1);
    for _ in 0..2 {
        drive(&mut node, 100_000, 50);
    }
    node.run_ms(100);
    assert!(reported(&node).is_empty(), "{:?}", reported(&node));
    let WriteCounts { writes, conflicts, .. } = rate(&mut node, "m").total;
    assert!(writes > 199_000 && conflicts == 100, "{conflicts} of {writes}");
}

#[test]
fn a_few_conflicts_in_a_few_writes_are_no_alarm() {
    let mut node = Node::founded(1);
    drive(&mut node, 60, 9);
    node.run_ms(100);
    assert!(reported(&node).is_empty(), "{:?}", reported(&node));
}

#[test]
fn a_key_that_two_masters_write_is_hot() {
    let mut node = linked();
    let key = |number: u64| if number.is_multiple_of(3) { format!("l/k{number}") } else { "l/hot".to_owned() };
    both_write(&mut node, &(0..30).map(key).collect::<Vec<_>>(), 0);
    let rate = rate(&mut node, "l");
    let hot = HotKey { key: "hot".into(), conflicts: 20 };
    assert_eq!((rate.cause, rate.hot_keys.first()), (ConflictCause::HotKey(hot.clone()), Some(&hot)));
    assert_eq!(node.alarms(), ["conflict-rate"]);
}

#[test]
fn a_clock_that_is_ahead_and_wins_is_named_where_the_later_value_counts() {
    let keys = |keyspace: &str| (0..20).map(|number| format!("{keyspace}/k{number}")).collect::<Vec<_>>();
    let skewed = ConflictCause::SkewedClock { ahead: 11, behind: 1, ahead_ms: 700, conflicts: 20 };
    for (keyspace, ahead_ms, cause) in
        [("l", 700, skewed), ("l", 400, ConflictCause::Unclear), ("m", 700, ConflictCause::Unclear)]
    {
        let mut node = linked();
        both_write(&mut node, &keys(keyspace), ahead_ms);
        assert_eq!(rate(&mut node, keyspace).cause, cause, "{keyspace}, {ahead_ms} ms");
    }
}

#[test]
fn a_stale_context_is_distinguished_from_a_missing_one() {
    let mut node = Node::founded(1);
    for number in 0..12 {
        let key = format!("k{number}");
        node.put(&key, "1").expect("it is writable");
        let context = node.context(&key);
        node.put(&key, "2").expect("it is writable");
        node.put_over(&key, "3", Supersede::Shown(context)).expect("it is writable");
    }
    assert_eq!(rate(&mut node, "m").cause, ConflictCause::StaleContext { conflicts: 12 });
}

#[test]
fn a_faulty_context_is_detected_for_the_client_of_another_member() {
    let mut node = linked();
    both_write(&mut node, &["k0".to_owned()], 0);
    for seq in 2..=20 {
        let key = format!("k{seq}");
        let ours = node.put(&key, "ours").expect("it is writable").dot.expect("it is written");
        // The member has the value, and writes without superseding it.
        node.receive_applied(1, &[ours, Dot::new(THEIRS, seq - 1)]);
        let hlc = Hlc::new(node.now.wall_ms, 100 * seq as u16);
        receive_write(&mut node, &key, seq, hlc);
    }
    let rate = rate(&mut node, "m");
    assert_eq!((rate.minute.conflicts, rate.cause), (20, ConflictCause::WithoutOrStaleContext { conflicts: 19 }));
}

#[test]
fn the_dependencies_of_a_write_show_what_its_member_had_before_any_heartbeat_does() {
    let mut cluster = Cluster::of(3);
    cluster.live_ms(2_000);
    // No time passes. Of the blind writes only the first names what its node had, and the last meets one of that node.
    for (at, value, keys) in [(0, "first", 0..12), (1, "blind", 0..13), (1, "again", 12..13)] {
        for key in keys {
            cluster.nodes[at].put_over(&format!("k{key}"), value, Supersede::Nothing).expect("it is writable");
        }
        cluster.settle();
    }
    for at in [0, 2] {
        assert_eq!(rate(&mut cluster.nodes[at], "m").cause, ConflictCause::WithoutOrStaleContext { conflicts: 13 });
    }
}

#[test]
fn a_conflicting_document_field_needs_a_rule_and_with_one_nothing_conflicts() {
    let mut node = linked();
    node.create_keyspace("d", KeyspaceKind::Doc).expect("it is new");
    node.receive_applied(1, &[Dot::new(THEIRS, 40)]);
    (1..=20).for_each(|seq| both_write_stock(&mut node, seq));
    let before = rate(&mut node, "d");
    assert_eq!((before.cause, before.total.conflicts), (ConflictCause::MissingRule { field: "/stock".into() }, 20));
    let rule = FieldRule { pattern: "/stock".to_owned(), rule: "min".to_owned(), is_unlawful: false };
    let request = node.ask(|tag| Input::SetFieldRules(tag, "d".to_owned(), FieldRules { rules: vec![rule] }));
    node.written(request).expect("they are rules");
    (21..=40).for_each(|seq| both_write_stock(&mut node, seq));
    assert_eq!(rate(&mut node, "d").total.conflicts, 20);
}

/// Both members concurrently write one field of a separate document for each `seq`.
fn both_write_stock(node: &mut Node, seq: u64) {
    let (key, action) = (format!("k{seq}"), Action::Put(format!("{{\"stock\": {seq}}}").into()));
    let place = node.place(&format!("d/{key}")).expect("the keyspace is known here");
    let edit = Edit { keyspace: "d".to_owned(), key: key.into(), action, supersede: Supersede::Held };
    let request = node.ask(|tag| Input::Edit(tag, vec![edit], None));
    node.written(request).expect("it is writable");
    let mut write_set = foreign(Dot::new(THEIRS, seq), &[], "0");
    let theirs = &mut write_set.changes[0];
    (theirs.keyspace, theirs.key, theirs.field) = (place.keyspace(), place.key_bytes(), "/stock".into());
    node.feed(1, &[write_set]);
}

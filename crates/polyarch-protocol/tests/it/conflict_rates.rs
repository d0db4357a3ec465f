//! Conflict rates: when they raise an alarm, and the reported cause.

use polyarch_crdt::marker::Marker;
use polyarch_crdt::{Dot, Hlc, Origin};
use polyarch_model::api::Supersede;
use polyarch_model::api::conflict_rate::{ConflictCause, ConflictRateView, HotKey, WriteCounts};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::event::Event;
use polyarch_model::cluster::catalog::{FieldRule, FieldRules, KeyspaceKind};
use polyarch_model::limits::SIBLINGS_WARNING;
use polyarch_model::model::write_set::Effect;
use polyarch_protocol::Input;
use polyarch_protocol::peer::PeerMessage;

use crate::support::{Cluster, Node, change, foreign, heartbeat};

/// The only process of member 11, which the tests simulate on link 1.
const THEIRS: Origin = Origin::new(11, 9);

/// A minute with `writes` writes to keyspace `l`, and `conflicts` more by a client that has read the key as absent.
fn drive(node: &mut Node, writes: usize, conflicts: usize) {
    let keys = writes / 60;
    for second in 0..60 {
        let put = |key: usize| change(&format!("l/k{key}"), Some(&format!("{second}")), Supersede::Held);
        node.write((0..keys).map(put).collect()).expect("it is writable");
        if (second + 1) * conflicts / 60 > second * conflicts / 60 {
            node.put_over(&format!("l/k{}", second % keys), "late", Supersede::Nothing).expect("it is writable");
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

/// Lets minutes pass, with one tick in each.
fn pass_minutes(node: &mut Node, minutes: u64) {
    for _ in 0..minutes {
        node.advance(60_000);
        node.handle(Input::Tick);
        node.settle();
    }
}

/// The node's report on keyspace `m`, once it has judged the current minute.
fn open_siblings(node: &mut Node) -> ConflictRateView {
    pass_minutes(node, 11);
    rate(node, "m")
}

/// Gives twenty keys of keyspace `m` two values each.
fn create_siblings(node: &mut Node) -> Vec<String> {
    let keys: Vec<String> = (0..20).map(|number| format!("k{number}")).collect();
    for key in &keys {
        for value in ["one", "other"] {
            node.put_over(key, value, Supersede::Nothing).expect("it is writable");
        }
    }
    keys
}

#[test]
fn siblings_are_an_alarm_once_they_have_stayed_open_for_ten_minutes() {
    let mut node = Node::founded(1);
    create_siblings(&mut node);
    pass_minutes(&mut node, 10);
    let early = rate(&mut node, "m");
    assert_eq!((early.is_alarm, early.minute.conflicts, early.total.conflicts), (false, 0, 20));
    pass_minutes(&mut node, 1);
    let cause = ConflictCause::WithoutContext { conflicts: 20 };
    assert_eq!(reported(&node), [&Event::ConflictRate { keyspace: "m".to_owned(), conflicts: 20, writes: 40, cause }]);
    pass_minutes(&mut node, 1);
    assert!(!rate(&mut node, "m").is_alarm);
}

#[test]
fn siblings_that_a_program_resolves_do_not_count_even_if_the_key_has_new_ones() {
    let mut node = Node::founded(1);
    let keys = create_siblings(&mut node);
    pass_minutes(&mut node, 9);
    for key in &keys[3..] {
        let context = node.context(key);
        node.put_over(key, "merged", Supersede::Shown(context)).expect("it is writable");
        node.put_over(key, "new", Supersede::Nothing).expect("it is writable");
    }
    pass_minutes(&mut node, 2);
    assert_eq!(rate(&mut node, "m").minute, WriteCounts { writes: 40, conflicts: 3, benign: 0 });
    assert!(reported(&node).is_empty(), "{:?}", reported(&node));
}

#[test]
fn a_conflict_stays_open_while_a_writer_overwrites_only_its_own_value() {
    let mut node = linked();
    both_write(&mut node, &["k".to_owned()], 0);
    pass_minutes(&mut node, 5);
    node.put("k", "again").expect("it is writable");
    pass_minutes(&mut node, 6);
    assert_eq!(rate(&mut node, "m").minute, WriteCounts { writes: 2, conflicts: 1, benign: 0 });
}

#[test]
fn concurrent_deletes_are_benign_and_raise_no_warning() {
    let mut node = linked();
    let place = node.place("l/k").expect("the keyspace is known here");
    let deletes = SIBLINGS_WARNING as u64 + 1;
    node.receive_applied(1, &[Dot::new(THEIRS, deletes)]);
    for seq in 1..=deletes {
        let mut write_set = foreign(Dot::new(THEIRS, seq), &[], "");
        let change = &mut write_set.changes[0];
        change.keyspace = place.keyspace();
        change.key = place.key_bytes();
        change.effect = Effect::Put(Marker::Replacing((write_set.hlc, write_set.dot)).encode());
        node.feed(1, &[write_set]);
    }
    assert_eq!(rate(&mut node, "l").total, WriteCounts { writes: deletes, conflicts: 0, benign: deletes - 1 });
    assert_eq!(node.count(|event| matches!(event, Event::ManySiblings { .. })), 0);
}

#[test]
fn one_write_of_five_hundred_in_conflict_is_an_alarm_within_a_minute_until_a_minute_has_fewer() {
    let mut node = Node::founded(1);
    node.put("k", "1").expect("it is writable");
    drive(&mut node, 20_000, 0);
    assert!(node.alarms().is_empty());
    drive(&mut node, 20_000, 40);
    assert_eq!(node.alarms(), ["conflict-rate"]);
    let events = reported(&node);
    let [alarm] = events[..] else { panic!("{events:?}") };
    let Event::ConflictRate { keyspace, conflicts, writes, cause } = alarm else { panic!("{alarm}") };
    assert!(keyspace == "l" && *conflicts >= 20 && *writes < 20_000, "nobody waits for the minute's end: {alarm}");
    assert_eq!(*cause, ConflictCause::StaleContext { conflicts: *conflicts });
    assert!(alarm.is_alarm() && node.replica.alarms(node.now).contains(alarm));
    let counted = rate(&mut node, "l");
    assert_eq!(counted.minute, WriteCounts { writes: 20_020, conflicts: 40, benign: 0 });
    assert!(counted.is_alarm && !rate(&mut node, "m").is_alarm);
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
    let WriteCounts { writes, conflicts, .. } = rate(&mut node, "l").total;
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
    for (ahead_ms, cause) in [(700, skewed), (400, ConflictCause::Unclear)] {
        let mut node = linked();
        both_write(&mut node, &keys("l"), ahead_ms);
        assert_eq!(rate(&mut node, "l").cause, cause, "{ahead_ms} ms");
    }
    let mut node = linked();
    both_write(&mut node, &keys("m"), 700);
    let open = open_siblings(&mut node);
    assert_eq!((open.minute.conflicts, open.cause), (20, ConflictCause::Unclear));
}

#[test]
fn a_stale_context_is_distinguished_from_a_missing_one() {
    let mut node = Node::founded(1);
    for key in ["l", "m"].into_iter().flat_map(|keyspace| (0..12).map(move |number| format!("{keyspace}/k{number}"))) {
        node.put(&key, "1").expect("it is writable");
        let context = node.context(&key);
        node.put(&key, "2").expect("it is writable");
        node.put_over(&key, "3", Supersede::Shown(context)).expect("it is writable");
    }
    assert_eq!(rate(&mut node, "l").cause, ConflictCause::StaleContext { conflicts: 12 });
    assert_eq!(open_siblings(&mut node).cause, ConflictCause::StaleContext { conflicts: 12 });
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
    let rate = open_siblings(&mut node);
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
        assert_eq!(open_siblings(&mut cluster.nodes[at]).cause, ConflictCause::WithoutOrStaleContext { conflicts: 13 });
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

//! Short histories, each of which is valid until one response is changed.

use polyarch_crdt::{Hlc, Origin};

use super::*;
use crate::client_history::{Answer, Asked, Change, Operation, Over};

/// A sequential history of requests and responses, all with session tokens.
#[derive(Default)]
struct Story {
    history: ClientHistory,
    values: Vec<Value>,
}

impl Story {
    fn ask(&mut self, client: usize, asked: Asked, answer: Answer) -> usize {
        let at_us = self.history.moments().len() as u64 * 1_000;
        let operation = Operation { client, at_us, node: 1, has_token: true, asked, answer: Answer::Unknown };
        let number = self.history.record_request(operation);
        self.history.record_response(number, answer, true);
        number
    }

    /// A client puts the same value into several keys atomically. The value is the number of the write, from 0 on.
    fn put(&mut self, client: usize, keys: &[&Key], over: Over) -> usize {
        let number = self.values.len();
        let (dot, hlc) = (Dot::new(Origin::new(1, 7), number as u64 + 1), Hlc::new(number as u64 + 1, 0));
        let change = |key: &&Key| Change { key: (*key).clone(), put: Some(number.to_string()), over };
        self.values.push(Value { dot, hlc, text: number.to_string() });
        self.ask(client, Asked::Write(keys.iter().map(change).collect()), Answer::Written(Some((dot, hlc))));
        number
    }

    fn get(&mut self, client: usize, key: &Key, shown: &[usize]) -> usize {
        let shown = self.values_of(shown);
        self.ask(client, Asked::Get(key.clone()), Answer::Shown(shown))
    }

    fn values_of(&self, shown: &[usize]) -> Vec<Value> {
        shown.iter().map(|value| self.values[*value].clone()).collect()
    }

    /// The checker that fails, if any, when two nodes end with these contents.
    fn ends(&self, ends: [&[(&Key, &[usize])]; 2]) -> Option<&'static str> {
        let end = |(at, shown): (usize, &&[(&Key, &[usize])])| End {
            node: at as u32 + 1,
            shown: shown.iter().map(|(key, values)| ((*key).clone(), self.values_of(values))).collect(),
            counted: BTreeMap::new(),
        };
        let input = CheckerInput {
            history: &self.history,
            ends: ends.iter().enumerate().map(end).collect(),
            sessions: BTreeMap::new(),
            destroyed: BTreeSet::new(),
            clocks_agree: true,
        };
        check(&input).err().map(|violation| violation.invariant)
    }

    fn end(&self, shown: &[(&Key, &[usize])]) -> Option<&'static str> {
        self.ends([shown, shown])
    }
}

#[test]
fn added_values_exist_on_every_node() {
    let (key, mut story) = (Key::mv("k"), Story::default());
    let (one, two) = (story.put(0, &[&key], Over::Nothing), story.put(1, &[&key], Over::Nothing));
    assert_eq!(story.end(&[(&key, &[one, two])]), None);
    assert_eq!(story.end(&[(&key, &[two])]), Some(acked_adds_are_everywhere::NAME));
    assert_eq!(story.ends([&[(&key, &[one, two])], &[(&key, &[one])]]), Some(nodes_answer_alike::NAME));
}

#[test]
fn a_value_is_gone_only_if_a_write_that_saw_it_replaced_it() {
    let (key, mut story) = (Key::mv("k"), Story::default());
    let one = story.put(0, &[&key], Over::Nothing);
    let read = story.get(0, &key, &[one]);
    let unseen = story.put(1, &[&key], Over::Nothing);
    let two = story.put(2, &[&key], Over::Shown(read));
    assert_eq!(story.end(&[(&key, &[unseen, two])]), None);
    assert_eq!(story.end(&[(&key, &[two])]), Some(values_go_with_who_saw_them::NAME));
    assert_eq!(story.end(&[(&key, &[one, unseen, two])]), Some(gone_stays_gone::NAME));
}

#[test]
fn a_session_sees_its_writes_and_the_causes_of_its_reads() {
    let (question, answer) = (Key::mv("question"), Key::mv("answer"));
    let told = |client: usize, sees: bool| {
        let mut story = Story::default();
        let one = story.put(0, &[&question], Over::Nothing);
        let two = story.put(0, &[&answer], Over::Nothing);
        story.get(client, &answer, &[two]);
        story.get(client, &question, if sees { &[0] } else { &[] });
        story.end(&[(&question, &[one]), (&answer, &[two])])
    };
    assert_eq!([told(0, true), told(1, true)], [None, None]);
    assert_eq!(told(0, false), Some(sessions_keep_what_they_saw::NAME));
    assert_eq!(told(1, false), Some(causes_come_with_effects::NAME));
}

#[test]
fn a_client_that_sees_a_part_of_a_batch_sees_all_of_it() {
    let (one, two) = (Key::mv("one"), Key::mv("two"));
    let told = |shown: &[usize]| {
        let mut story = Story::default();
        let both = story.put(0, &[&one, &two], Over::Nothing);
        story.get(1, &one, &[both]);
        story.get(1, &two, shown);
        story.end(&[(&one, &[both]), (&two, &[both])])
    };
    assert_eq!(told(&[0]), None);
    assert_eq!(told(&[]), Some(batches_are_whole::NAME));
}

#[test]
fn an_lww_key_returns_the_last_write() {
    let (key, mut story) = (Key::lww("k"), Story::default());
    let concurrent = story.put(1, &[&key], Over::Held);
    let one = story.put(0, &[&key], Over::Held);
    let two = story.put(0, &[&key], Over::Held);
    assert_eq!(story.end(&[(&key, &[two])]), None);
    for wrong in [&[concurrent][..], &[one], &[]] {
        assert_eq!(story.end(&[(&key, wrong)]), Some(last_write_is_last::NAME), "{wrong:?}");
    }
}

#[test]
fn a_delete_of_an_absent_lww_key_can_hide_a_concurrent_value() {
    let key = Key::lww("k");
    let told = |deleter: usize, over: Over| {
        let mut story = Story::default();
        story.put(0, &[&key], Over::Held);
        story.ask(deleter, Asked::write(key.clone(), None, over), Answer::Written(None));
        story.end(&[(&key, &[])])
    };
    assert_eq!(told(1, Over::Held), None);
    assert_eq!(told(1, Over::Nothing), Some(last_write_is_last::NAME));
    // The session of the put must have found its value.
    assert_eq!(told(0, Over::Held), Some(last_write_is_last::NAME));
}

#[test]
fn a_gtid_belongs_to_one_request_and_no_unwritten_value_is_returned() {
    let (key, other) = (Key::mv("k"), Key::mv("other"));
    let mut story = Story::default();
    let (one, two) = (story.put(0, &[&key], Over::Nothing), story.put(0, &[&key], Over::Nothing));
    assert_eq!(story.end(&[(&key, &[one, two])]), None);
    assert_eq!(story.end(&[(&key, &[one, two]), (&other, &[one])]), Some(gtid_names_one_write::NAME));
    story.values[two].dot = story.values[one].dot;
    assert_eq!(story.end(&[(&key, &[one, two])]), Some(gtid_names_one_write::NAME));
}

#[test]
fn a_counter_counts_each_increment_once() {
    let key = Key::counter("k");
    let told = |read: i128, ends: [i128; 2]| {
        let mut story = Story::default();
        let written = |seq| Answer::Written(Some((Dot::new(Origin::new(1, 7), seq), Hlc::new(seq, 0))));
        story.ask(0, Asked::Increment(key.clone()), written(1));
        // This increment has an unknown outcome.
        story.ask(1, Asked::Increment(key.clone()), Answer::Unknown);
        story.ask(0, Asked::Get(key.clone()), Answer::Counted(read));
        story.ask(0, Asked::Increment(key.clone()), written(2));
        let end = |(node, number): (u32, i128)| End {
            node,
            shown: BTreeMap::new(),
            counted: BTreeMap::from([(key.clone(), number)]),
        };
        let input = CheckerInput {
            history: &story.history,
            ends: (1..).zip(ends).map(end).collect(),
            sessions: BTreeMap::new(),
            destroyed: BTreeSet::new(),
            clocks_agree: true,
        };
        check(&input).err().map(|violation| violation.invariant)
    };
    assert_eq!([told(1, [2, 2]), told(1, [3, 3]), told(2, [3, 3])], [None; 3]);
    for (read, end) in [(0, 2), (3, 3), (1, 1), (1, 4), (2, 2)] {
        assert_eq!(told(read, [end, end]), Some(increments_count_once::NAME), "{read}, {end}");
    }
    assert_eq!(told(1, [2, 3]), Some(nodes_answer_alike::NAME));
}

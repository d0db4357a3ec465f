//! Expiry: convergence, the outcome of each concurrent write, and garbage.

use polyarch_crdt::document::{self, FieldEdit, FieldWrite};
use polyarch_crdt::expiry::{self, Expiry, NEVER, Update};
use polyarch_crdt::{AppliedSet, CausalContext, Dot, FieldChange, FieldPath, Hlc, Origin, Record};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::support::cases;

/// A client's operation on one key, or the sweeper's.
#[derive(Debug, Clone, Copy)]
enum Op {
    /// Replaces the value, with a deadline.
    Put(&'static str, u64),
    /// Adds a sibling, with a deadline.
    Add(&'static str, u64),
    /// Writes one field, or resolves a conflict if the field is the empty one.
    Patch(&'static str),
    /// Puts a document whose fields are all unchanged, with a deadline.
    Rewrite(u64),
    Expire(u64),
    Delete,
    Sweep,
}

#[derive(Debug, Clone)]
struct Write {
    dot: Dot,
    needs: AppliedSet,
    fields: Vec<FieldWrite>,
}

/// One node's copy of the key.
#[derive(Debug, Clone, Default)]
struct Site {
    record: Record,
    applied: AppliedSet,
    log: Vec<Write>,
    /// Whether deadlines are stored as release 0.3 stored them, without a history.
    is_of_0_3: bool,
}

fn without_histories(mut writes: Vec<FieldWrite>) -> Vec<FieldWrite> {
    for write in writes.iter_mut().filter(|write| write.path.as_str() == expiry::FIELD) {
        write.put = write.put.as_deref().map(|bytes| Expiry::decode(bytes).unwrap().encode());
    }
    writes
}

impl Site {
    fn run(&mut self, server_id: u32, now_ms: u64, op: Op) {
        let visible = self.record.visible(now_ms).into_owned();
        let edit = |path: &str, put: Option<&'static str>| {
            let edit = FieldEdit { path: path.into(), put: put.map(Into::into) };
            document::field_writes(vec![edit], CausalContext::of(&visible).fields())
        };
        let complete = |writes, update| match op {
            _ if self.is_of_0_3 => without_histories(expiry::complete(&self.record, now_ms, writes, update)),
            Op::Delete => expiry::complete(&self.record, now_ms, writes, update),
            _ => expiry::complete_keeping(&self.record, now_ms, writes, update, Origin::new(server_id, 1), &[]),
        };
        let fields = match op {
            Op::Put(value, NEVER) => complete(edit("", Some(value)), Update::None),
            Op::Put(value, deadline_ms) => complete(edit("", Some(value)), Update::All(deadline_ms)),
            Op::Add(value, deadline_ms) => {
                let write = FieldWrite { path: FieldPath::opaque(), supersedes: Vec::new(), put: Some(value.into()) };
                complete(vec![write], Update::Written(deadline_ms))
            }
            Op::Patch(path) => complete(edit(path, Some(path)), Update::Renew),
            Op::Rewrite(deadline_ms) => complete(Vec::new(), Update::Rewritten(deadline_ms)),
            Op::Expire(deadline_ms) => complete(Vec::new(), Update::All(deadline_ms)),
            Op::Delete => complete(edit("", None), Update::None),
            Op::Sweep => expiry::garbage(&self.record, now_ms),
        };
        if !fields.is_empty() {
            let origin = Origin::new(server_id, 1);
            let dot = Dot::new(origin, self.applied.seq(origin) + 1);
            self.apply(&Write { dot, needs: self.applied.clone(), fields });
        }
    }

    fn apply(&mut self, write: &Write) {
        for FieldWrite { path, supersedes, put } in &write.fields {
            let change = FieldChange { path, supersedes, put: put.as_ref() };
            let _ = self.record.apply(write.dot, Hlc::default(), &change, &self.applied);
        }
        self.applied.reach(write.dot);
        self.log.push(write.clone());
    }

    fn pull(&mut self, other: &Self) {
        for write in &other.log {
            if !self.applied.includes(write.dot) {
                self.apply(write);
            }
        }
    }

    fn shown(&self, now_ms: u64) -> Vec<String> {
        let visible = self.record.visible(now_ms);
        let siblings = visible.fields().iter().flat_map(|field| field.siblings());
        siblings.map(|sibling| String::from_utf8_lossy(&sibling.value).into_owned()).collect()
    }
}

/// The merged state after `before`, and then `one` and `other` concurrently. Each operation has its site's time.
fn merged(before: &[Op], one: (u64, Op), other: (u64, Op)) -> Site {
    let mut start = Site::default();
    before.iter().for_each(|op| start.run(1, 0, *op));
    let (mut left, mut right) = (start.clone(), start);
    left.run(1, one.0, one.1);
    right.run(2, other.0, other.1);
    left.pull(&right);
    right.pull(&left);
    assert_eq!(left.record, right.record);
    left
}

const NOTHING: [&str; 0] = [];

#[test]
fn a_concurrent_put_survives_an_expiry_and_its_sweep() {
    for other in [(0, Op::Expire(5)), (10, Op::Sweep)] {
        assert_eq!(merged(&[Op::Put("old", 10)], (0, Op::Put("new", NEVER)), other).shown(1_000), ["new"]);
    }
}

#[test]
fn a_later_deadline_wins_before_the_sweep_and_loses_after_it() {
    for later in [20, NEVER] {
        let site = merged(&[Op::Put("v", 10)], (0, Op::Expire(later)), (0, Op::Expire(5)));
        assert_eq!(expiry::deadline(&site.record, 15), Some(later));
        assert_eq!(site.shown(15), ["v"]);
        assert_eq!(site.record.contested().count(), 0, "concurrent expiries are no conflict");

        let mut site = merged(&[Op::Put("v", 10)], (0, Op::Expire(later)), (10, Op::Sweep));
        assert_eq!(site.shown(0), NOTHING);
        site.run(1, 0, Op::Sweep);
        assert!(site.record.is_empty(), "the expiry that covers nothing is garbage");
    }
}

#[test]
fn a_renewal_or_a_patch_after_a_concurrent_deadline_revives_nothing() {
    for first in [Op::Expire(60), Op::Expire(NEVER)] {
        let before = [Op::Patch("/a"), first];
        assert_eq!(merged(&before, (1, Op::Expire(5)), (4, Op::Expire(90))).shown(50), ["/a"]);
        assert_eq!(merged(&before, (1, Op::Expire(5)), (5, Op::Expire(90))).shown(5), NOTHING);
        assert_eq!(merged(&before, (1, Op::Expire(5)), (9, Op::Patch("/b"))).shown(9), ["/b"]);
        assert_eq!(merged(&before, (1, Op::Expire(5)), (9, Op::Rewrite(90))).shown(9), ["/a"]);
    }
}

#[test]
fn a_renewal_in_time_extends_a_concurrent_put_also_after_further_renewals_and_a_sweep() {
    for (renewals, expected) in [(&[2, 9][..], Some(600)), (&[9], None)] {
        let mut one = Site::default();
        one.run(1, 0, Op::Put("one", 60));
        let mut other = one.clone();
        one.run(1, 1, Op::Put("two", 5));
        renewals.iter().for_each(|now_ms| other.run(2, *now_ms, Op::Expire(600)));
        one.pull(&other);
        assert_eq!(expiry::deadline(&one.record, 10), expected);
        one.run(1, 10, Op::Sweep);
        assert_eq!(expiry::deadline(&one.record, 10), expected);
    }
}

#[test]
fn of_deadlines_in_the_format_of_0_3_the_latest_applies() {
    let mut one = Site { is_of_0_3: true, ..Site::default() };
    one.run(1, 0, Op::Put("v", 60));
    let mut other = one.clone();
    one.run(1, 1, Op::Expire(5));
    other.run(2, 9, Op::Expire(90));
    one.pull(&other);
    assert_eq!(expiry::deadline(&one.record, 10), Some(90));
}

#[test]
fn a_concurrent_patch_keeps_the_deadline_that_it_saw_and_is_extended_with_it() {
    let outlives = merged(&[Op::Patch("/a")], (0, Op::Patch("/b")), (0, Op::Expire(10)));
    assert_eq!(outlives.shown(10), ["/b"]);
    let extended = merged(&[Op::Patch("/a"), Op::Expire(10)], (0, Op::Patch("/b")), (0, Op::Expire(20)));
    assert_eq!(extended.shown(19), ["/a", "/b"]);
    assert_eq!(extended.shown(20), NOTHING);
}

#[test]
fn a_patch_with_a_slow_clock_keeps_an_extension() {
    let mut extending = Site::default();
    extending.run(1, 0, Op::Patch("/a"));
    let mut cut_off = extending.clone();
    cut_off.run(3, 100_000, Op::Expire(110_000));
    extending.run(1, 105_000, Op::Expire(2_000_000));
    extending.run(2, 104_000, Op::Patch("/b"));
    extending.pull(&cut_off);
    assert_eq!(extending.shown(120_000), ["/a", "/b"]);
}

#[test]
fn a_write_with_a_slow_clock_revives_no_value_whose_extension_has_ended() {
    let mut short = Site::default();
    short.run(2, 0, Op::Add("short", 90));
    let mut ended = Site::default();
    ended.run(1, 0, Op::Put("long", 10));
    ended.run(1, 1, Op::Expire(100));
    ended.run(1, 105, Op::Add("new", 1_000));
    ended.pull(&short);
    assert_eq!(ended.shown(50), ["new"]);
    for op in [Op::Expire(2_000), Op::Expire(NEVER), Op::Add("next", 1_000), Op::Put("next", NEVER), Op::Patch("")] {
        let mut slow = ended.clone();
        slow.run(3, 50, op);
        for now_ms in [50, 95, 5_000] {
            assert!(!slow.shown(now_ms).contains(&"short".to_owned()), "{op:?} at {now_ms}");
        }
    }
}

#[test]
fn a_value_that_the_expiring_one_did_not_see_is_uncovered() {
    let site = merged(&[], (0, Op::Put("older", NEVER)), (0, Op::Put("newer", 10)));
    assert_eq!(site.shown(10), ["older"]);
}

#[test]
fn a_delete_of_an_expired_value_is_not_undone_by_a_concurrent_extension() {
    assert_eq!(merged(&[Op::Put("v", 10)], (15, Op::Delete), (5, Op::Expire(100))).shown(0), NOTHING);
}

#[test]
fn a_resolution_expires_only_if_all_siblings_did() {
    for (second, expected) in [(20, 20), (NEVER, NEVER)] {
        let mut site = merged(&[], (0, Op::Put("a", 10)), (0, Op::Put("b", second)));
        site.run(1, 0, Op::Patch(""));
        assert_eq!(expiry::deadline(&site.record, 0), Some(expected));
    }
}

#[test]
fn an_expired_value_cannot_be_extended() {
    let mut site = Site::default();
    site.run(1, 0, Op::Put("v", 10));
    site.run(1, 10, Op::Expire(NEVER));
    assert_eq!(site.log.len(), 1);
}

#[test]
fn the_clock_ignores_a_small_step_back_and_follows_a_large_one() {
    let day = 86_400_000;
    let walls_ms = [day + 1, day - 1_000, day - 1_001, 5];
    assert_eq!(walls_ms.map(|wall_ms| expiry::clock(day, wall_ms)), [day + 1, day, day - 1_001, 5]);
}

/// Steps of three sites with unrelated clocks: the site, the one that it pulls from first, its time and the operation.
fn history() -> impl Strategy<Value = Vec<(usize, usize, u64, Op)>> {
    let deadline = || prop_oneof![3 => 1..30_u64, 1 => Just(NEVER)];
    let op = prop_oneof![
        deadline().prop_map(|deadline_ms| Op::Put("put", deadline_ms)),
        deadline().prop_map(|deadline_ms| Op::Add("added", deadline_ms)),
        deadline().prop_map(Op::Expire),
        deadline().prop_map(Op::Rewrite),
        prop::sample::select(&["", "/a", "/b"][..]).prop_map(Op::Patch),
        Just(Op::Delete),
        Just(Op::Sweep),
    ];
    vec((0..3_usize, 0..3_usize, 0..20_u64, op), 1..=7)
}

fn played(history: &[(usize, usize, u64, Op)]) -> Site {
    let mut sites = vec![Site::default(); 3];
    for &(at, from, now_ms, op) in history {
        let other = sites[from].clone();
        sites[at].pull(&other);
        sites[at].run(at as u32 + 1, now_ms, op);
    }
    let mut all = Site::default();
    sites.iter().for_each(|site| all.pull(site));
    all
}

fn assert_every_order_ends_in(site: &Site, end: &Site) {
    if site.log.len() == end.log.len() {
        assert_eq!(site.record, end.record);
    }
    let is_due = |write: &&Write| !site.applied.includes(write.dot) && site.applied.includes_all(&write.needs);
    for write in end.log.iter().filter(is_due) {
        let mut next = site.clone();
        next.apply(write);
        assert_every_order_ends_in(&next, end);
    }
}

proptest! {
    #![proptest_config(cases(500))]

    #[test]
    fn every_order_of_delivery_converges(history in history()) {
        assert_every_order_ends_in(&Site::default(), &played(&history));
    }

    #[test]
    fn a_sweep_changes_no_later_read_and_leaves_no_garbage(history in history(), now_ms in 0..35_u64) {
        let before = played(&history);
        let mut site = before.clone();
        site.run(1, now_ms, Op::Sweep);
        for later_ms in now_ms..35 {
            prop_assert_eq!(site.record.visible(later_ms), before.record.visible(later_ms));
        }
        prop_assert!(!before.record.visible(now_ms).has_expiry());
        prop_assert_eq!(site.shown(0), before.shown(now_ms));
        prop_assert!(expiry::garbage(&site.record, now_ms).is_empty());
        // What only a faster clock has found expired stays.
        let is_pending = expiry::next_deadline(&site.record, now_ms) != NEVER;
        prop_assert_eq!(site.record.is_empty(), before.shown(now_ms).is_empty() && !is_pending);
    }

    #[test]
    fn a_new_deadline_applies_to_all_visible_values(history in history(), now_ms in 0..35_u64) {
        let mut site = played(&history);
        let shown = site.shown(now_ms);
        site.run(1, now_ms, Op::Expire(40));
        prop_assert_eq!(site.shown(39), shown);
        prop_assert_eq!(site.shown(40), NOTHING);
    }

    #[test]
    fn a_delete_leaves_nothing(history in history(), now_ms in 0..35_u64) {
        let mut site = played(&history);
        site.run(1, now_ms, Op::Delete);
        prop_assert!(site.record.is_empty());
    }

    #[test]
    fn any_bytes_in_the_field_are_read_or_ignored(version in 0..3_u8, body in vec(any::<u8>(), 0..24)) {
        let bytes = [&[version], &body[..]].concat();
        if let Some(read) = Expiry::decode(&bytes) {
            prop_assert_eq!(Expiry::decode(&read.encode()), Some(read));
        }
        let mut site = Site::default();
        site.run(1, 0, Op::Put("v", NEVER));
        let fields = vec![FieldWrite { path: expiry::FIELD.into(), supersedes: Vec::new(), put: Some(bytes.into()) }];
        site.apply(&Write { dot: Dot::new(Origin::new(2, 1), 1), needs: AppliedSet::new(), fields });
        prop_assert!(!site.record.visible(0).has_expiry());
    }
}

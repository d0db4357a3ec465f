//! Sorted sets, float increments and HyperLogLogs at three sites.

use std::collections::BTreeMap;

use polyarch_crdt::Dot;
use polyarch_redis::{Transaction, Value, as_listed};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::histories::seeded;
use super::site::{Site, WriteSet};
use super::table::{NOW_MS, invocation};

/// Before the cut, at site A, later at site B, the reads afterwards with their replies, and whether it is a conflict.
const OUTCOMES: &[(&str, &str, &str, &str, &str, bool)] = &[
    ("", "ZADD k 1 m", "ZADD k 2 m", "ZSCORE k m", "2", true),
    ("ZADD k 800 n", "ZADD k GT 900 m", "ZADD k GT 700 m", "ZRANGE k 0 -1 WITHSCORES", "n 800 m 900", false),
    ("ZADD k 500 m", "ZADD k LT 9 m", "ZADD k LT 10 m", "ZSCORE k m; ZCOUNT k 0 9", "9; 1", false),
    ("", "ZADD k GT 900 m", "ZADD k GT 700 m", "ZADD k GT CH 800 m; ZINCRBY k 1 m", "0; 901", false),
    ("", "ZADD k GT 900 m", "ZADD k 700 m", "ZSCORE k m", "700", true),
    ("", "ZADD k GT 900 m", "ZADD k LT 700 m", "ZSCORE k m", "700", true),
    ("", "ZADD k GT 1 m; ZADD k 900 m", "ZADD k GT 700 m", "ZSCORE k m", "700", true),
    ("ZADD k 1 m", "ZADD k GT INCR 5 m", "ZADD k GT INCR 2 m", "ZSCORE k m", "8", false),
    ("", "ZADD k 2 m", "ZADD k 1 n", "ZRANGE k 0 -1", "n m", false),
    ("ZADD k 1.1 m 3 n", "ZINCRBY k 1 m", "ZINCRBY k 1 m", "ZRANGE k 0 -1 WITHSCORES", "n 3 m 3.1", false),
    ("ZADD k 4.1 m", "ZREM k m", "ZINCRBY k 2 m", "ZSCORE k m", "2", false),
    ("ZINCRBY k 4.1 m", "ZINCRBY k 2 m", "ZADD k 10 m", "ZSCORE k m", "12", false),
    ("ZADD k 1 m", "ZADD k 1 m", "ZPOPMIN k", "ZSCORE k m", "1", false),
    ("ZADD k 1 m 2 n", "ZPOPMIN k", "ZPOPMIN k", "ZRANGE k 0 -1", "n", false),
    ("ZADD k 1 m 2 n", "ZPOPMIN k", "ZPOPMAX k", "ZCARD k; EXISTS k", "0; 0", false),
    ("", "ZINCRBY k inf m", "ZINCRBY k -inf m", "ZSCORE k m", "-inf", true),
    ("", "ZADD k inf m", "ZINCRBY k 1 m", "ZSCORE k m", "inf", true),
    ("", "ZINCRBY k 1e308 m", "ZINCRBY k 1e308 m", "ZSCORE k m", "inf", false),
    ("", "INCRBYFLOAT k 0.1", "INCRBYFLOAT k 0.2", "GET k", "0.3", false),
    ("SET k 1", "INCRBYFLOAT k 0.5", "INCR k", "GET k", "2.5", false),
    ("INCRBYFLOAT k 1e30", "INCRBYFLOAT k 0.1", "DEL k", "GET k", "0.1", false),
    ("", "SET k text", "INCRBYFLOAT k 0.5", "GET k", "text", true),
    ("", "SET k 1.5", "INCR k", "INCRBYFLOAT k 1; GET k", "2.5; 2.5", true),
    ("PFADD k a", "PFADD k b", "PFADD k c", "PFCOUNT k", "3", false),
    ("PFADD h a; RENAME h k", "PFADD k b", "PFADD k c", "PFCOUNT k", "3", false),
    ("PFADD k a; PEXPIREAT k 5000000", "PFADD k b", "DEL k", "PFCOUNT k; PEXPIRETIME k", "2; 5000000", false),
    ("", "PFADD k a", "SET k text", "GET k", "text", true),
    ("", "PFADD k a", "INCR k", "PFCOUNT k", "1", true),
    ("", "SETBIT k 0 1", "SETBIT k 1 1", "GETBIT k 0; GETBIT k 1", "0; 1", true),
];

/// Commands that add, set, remove and read the number `#`. `histories` compares the integer ones with a model.
type Dialect = [&'static str; 4];
const STRING: Dialect = ["INCRBY k #", "SET k #", "DEL k", "GET k"];
const FIELD: Dialect = ["HINCRBY k f #", "HSET k f #", "HDEL k f", "HGET k f"];
const TWINS: &[(Dialect, Dialect)] = &[
    (STRING, ["INCRBYFLOAT k #", "SET k #", "DEL k", "GET k"]),
    (FIELD, ["HINCRBYFLOAT k f #", "HSET k f #", "HDEL k f", "HGET k f"]),
    (FIELD, ["ZINCRBY k # f", "ZADD k # f", "ZREM k f", "ZSCORE k f"]),
];

const SCORES: &[&str] = &["0.1", "0.2", "-0.3", "1e16", "-1e16", "1.7e308", "-1.7e308", "5e-324", "inf", "-inf"];

struct World {
    sites: [Site; 3],
    now_ms: u64,
}

impl World {
    fn new() -> Self {
        Self { sites: [1, 2, 3].map(Site::new), now_ms: NOW_MS }
    }

    /// Runs commands, or else `PULL` from the next site, or `SWEEP` after a barrier.
    fn step(&mut self, at: usize, lines: &str) -> String {
        self.now_ms += 10;
        match lines {
            "PULL" => self.pull(at),
            "SWEEP" => {
                self.heal();
                self.sites[at].sweep(self.now_ms, self.now_ms);
            }
            _ => return run(&mut self.sites[at], self.now_ms, lines),
        }
        String::new()
    }

    fn read(&self, at: usize, lines: &str) -> String {
        run(&mut self.sites[at].clone(), self.now_ms, lines)
    }

    fn pull(&mut self, at: usize) {
        let next = self.sites[(at + 1) % 3].clone();
        self.sites[at].pull(&next, self.now_ms);
    }

    fn heal(&mut self) {
        [1, 0, 2, 1].into_iter().for_each(|at| self.pull(at));
    }

    fn has_conflict(&self, at: usize) -> bool {
        self.sites[at].records.values().any(|record| as_listed(record).contested().next().is_some())
    }

    /// The reply for each set of write sets that a site can have applied. All orders must give the same.
    fn replies_in_every_order(&mut self, read: &str) -> Vec<String> {
        self.heal();
        let log = &self.sites[0].log;
        let mut replies = BTreeMap::new();
        let mut pending = vec![Site::new(4)];
        while let Some(mut site) = pending.pop() {
            let reply = run(&mut site, self.now_ms, read);
            let dots: Vec<Dot> = log.iter().map(|one| one.dot).filter(|dot| site.applied.includes(*dot)).collect();
            if let Some(earlier) = replies.insert(dots, reply.clone()) {
                assert_eq!(reply, earlier);
                continue;
            }
            let is_ready = |one: &&WriteSet| !site.applied.includes(one.dot) && site.applied.includes_all(&one.needs);
            for next in log.iter().filter(is_ready) {
                let mut further = site.clone();
                further.apply(next, self.now_ms);
                pending.push(further);
            }
        }
        replies.into_values().collect()
    }

    fn assert_that_expiry_leaves_nothing(&mut self) {
        self.heal();
        for line in ["PEXPIRE k 1", "SWEEP", "SWEEP"] {
            self.step(0, line);
            self.now_ms += 100_000;
        }
        assert_eq!(self.sites[0].records, BTreeMap::new());
    }
}

/// Runs commands that are separated by `; `, and joins their replies in the same way.
pub(crate) fn run(site: &mut Site, now_ms: u64, lines: &str) -> String {
    let replies = lines.split_terminator("; ").map(|line| text(&site.invoke(now_ms, invocation(line))));
    replies.collect::<Vec<_>>().join("; ")
}

pub(crate) fn text(value: &Value) -> String {
    match value {
        Value::Integer(number) => number.to_string(),
        Value::Double(number) => number.to_string(),
        Value::Bulk(bytes) => bytes.escape_ascii().to_string(),
        Value::Error(error) => error.to_string(),
        Value::Array(items) | Value::Pairs(items) | Value::Set(items) => {
            items.iter().map(text).collect::<Vec<_>>().join(" ")
        }
        other => format!("{other:?}"),
    }
}

#[test]
fn concurrent_commands_have_the_documented_outcomes() {
    for &(before, first, second, reads, replies, is_conflict) in OUTCOMES {
        let mut world = World::new();
        world.step(0, before);
        world.heal();
        world.step(0, first);
        world.step(1, second);
        world.heal();
        for at in 0..3 {
            assert_eq!((&*world.read(at, reads), world.has_conflict(at)), (replies, is_conflict), "{first}, {second}");
        }
    }
}

#[test]
fn the_greatest_score_wins_in_every_order_and_its_flags_leave_with_the_scores() {
    let mut world = World::new();
    world.step(0, "ZADD k GT 900 m");
    world.step(2, "ZADD k GT 700 m");
    world.step(1, "PULL");
    world.step(1, "ZADD k GT 800 m");
    let replies = world.replies_in_every_order("ZSCORE k m");
    assert_eq!(replies.iter().filter(|reply| *reply == "900").count(), 3, "{replies:?}");
    let explained = Transaction::read_only(world.now_ms).with(&world.sites[0], |database| database.explain(b"k"));
    let score = explained.unwrap().pop().unwrap();
    assert_eq!((score.rule, score.siblings.len(), score.result), ("max", 2, Some("900".into())));
    world.assert_that_expiry_leaves_nothing();
}

#[test]
fn a_renewed_score_still_has_its_flag() {
    let mut world = World::new();
    world.step(0, "ZADD k GT 900 m; PEXPIRE k 100");
    world.heal();
    world.step(1, "PERSIST k");
    world.now_ms += 1_000;
    world.step(0, "ZADD k GT 700 m");
    world.heal();
    assert_eq!((&*world.read(2, "ZSCORE k m"), world.has_conflict(2)), ("900", false));
}

#[test]
fn a_hidden_collection_can_be_chosen_until_its_key_is_deleted_created_or_has_expired() {
    for (later, is_stored) in [
        ("", true),
        ("HDEL k f", true),
        ("HDEL k f; DEL k", false),
        ("HDEL k f; SADD k m", false),
        ("PEXPIRE k 1000; HDEL k f", true),
        ("PEXPIRE k 5; HDEL k f", false),
    ] {
        let mut world = World::new();
        world.step(0, "RPUSH k a b");
        world.step(1, "HSET k f 1");
        world.heal();
        world.step(2, later);
        assert_eq!(
            world.read(2, "TYPE k") == world.read(2, "TYPE absent"),
            later.ends_with('f') || later.ends_with('k')
        );
        world.step(0, "SWEEP");
        let site = &mut world.sites[0];
        let mut transaction = site.transaction(world.now_ms);
        let chosen = transaction.with(&mut *site, |database| database.choose_type(b"k", b"list")).unwrap();
        site.commit(&transaction, world.now_ms);
        world.heal();
        assert_eq!((chosen.is_ok(), world.read(1, "LRANGE k 0 -1") == "a b"), (is_stored, is_stored), "{later}");
        world.assert_that_expiry_leaves_nothing();
    }
}

#[test]
fn a_type_is_not_chosen_by_a_write_that_would_lose_to_the_visible_one() {
    let mut world = World::new();
    world.step(0, "RPUSH k a");
    world.sites[1].advance_timestamps(world.now_ms + 86_400_000);
    world.step(1, "HSET k f 1");
    world.heal();
    let chosen = [0, 1].map(|at| {
        let site = &mut world.sites[at];
        site.transaction(world.now_ms).with(site, |database| database.choose_type(b"k", b"list")).unwrap().is_ok()
    });
    assert_eq!(chosen, [false, true]);
}

#[test]
fn floats_their_marks_and_registers_have_frozen_bytes() {
    let mut world = World::new();
    for (at, line, path, bytes) in [
        (0, "INCRBYFLOAT k -2.5e-1", "floats", &b"\x01\x01\x05-0.25"[..]),
        (1, "DEL k", "float-marks", b"\x01\x01\x01\x01\x01\x05-0.25"),
        (1, "PFADD k", "registers", b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80\x7f\xff"),
    ] {
        world.step(at, line);
        world.heal();
        assert_eq!(world.sites[2].records[&b"kk"[..]].siblings(&path.into())[0].value, bytes);
    }
}

proptest! {
    #![proptest_config(seeded(200))]

    #[test]
    fn floats_merge_expire_and_are_swept_as_integers_are(
        (integer, float) in select(TWINS),
        steps in vec((0..3_usize, 0..13_usize, -99..99_i32), 1..24),
    ) {
        let mut worlds = [(World::new(), integer, 1.0), (World::new(), float, 0.25)];
        for (at, action, amount) in steps {
            let [expected, actual] = worlds.each_mut().map(|(world, dialect, unit)| {
                let [add, set, remove, read] = *dialect;
                let others = ["PEXPIRE k 25", "PEXPIRE k 95", "DEL k", "PULL", "PULL", "PULL", "SWEEP"];
                let line = [add, add, add, add, set, remove].into_iter().chain(others).nth(action).unwrap();
                world.step(at, &line.replace('#', &(f64::from(amount) * *unit).to_string()));
                let value = world.read(at, read).parse::<f64>().ok().map(|value| value / *unit);
                (value, world.read(at, "PTTL k"), world.has_conflict(at))
            });
            prop_assert_eq!(actual, expected);
        }
        worlds[1].0.assert_that_expiry_leaves_nothing();
    }

    #[test]
    fn scores_round_as_in_redis_and_are_equal_numbers_in_every_order_of_delivery(
        steps in vec((0..3_usize, 0..9_u8, select(SCORES), select(&["m", "m", "o"][..])), 1..10),
    ) {
        let mut world = World::new();
        for (at, action, amount, member) in steps {
            let score = |world: &World| world.read(at, &format!("ZSCORE k {member}")).parse().unwrap_or(0.0);
            let sum: f64 = score(&world) + amount.parse::<f64>().unwrap();
            let reply = match action {
                ..5 => world.step(at, &format!("ZINCRBY k {amount} {member}")),
                5 => world.step(at, &format!("ZADD k {amount} {member}")),
                6 => world.step(at, "ZPOPMIN k"),
                _ => world.step(at, "PULL"),
            };
            if action < 5 && !sum.is_nan() {
                prop_assert_eq!((reply.parse(), score(&world)), (Ok(sum), sum));
            }
        }
        for reply in world.replies_in_every_order("ZRANGE k 0 -1 WITHSCORES") {
            let scores: Vec<f64> = reply.split(' ').skip(1).step_by(2).map(|score| score.parse().unwrap()).collect();
            prop_assert!(scores.is_sorted() && !scores.iter().any(|score| score.is_nan()), "{}", reply);
        }
    }
}

proptest! {
    #![proptest_config(seeded(24))]

    #[test]
    fn concurrent_additions_give_the_hyperloglog_of_one_site(
        steps in vec((0..3_usize, any::<bool>(), 0..5_000, select(&[1, 20, 1_500][..])), 1..7),
    ) {
        let mut world = World::new();
        let mut alone = World::new();
        for (at, pulls, first, len) in steps {
            let line = (first..first + len).fold("PFADD k".to_owned(), |line, element| format!("{line} {element}"));
            world.step(at, if pulls { "PULL" } else { "" });
            world.step(at, &line);
            alone.step(0, &line);
        }
        prop_assert!(world.replies_in_every_order("PFCOUNT k").contains(&alone.read(0, "PFCOUNT k")));
        prop_assert_eq!(world.read(0, "GET k"), alone.read(0, "GET k"));
        prop_assert!(!world.has_conflict(0));
        world.assert_that_expiry_leaves_nothing();
    }
}

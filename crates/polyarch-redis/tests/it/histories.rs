//! Random commands at three sites, with clocks that differ, cuts, sweeps and every order of delivery.

use std::collections::BTreeMap;

use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::{AppliedSet, Dot};
use polyarch_redis::{Operation, Reply};
use proptest::collection::vec;
use proptest::prelude::*;

use super::command;
use super::model::{Addition, Event, Model, STRING_UNIT};
use super::site::{Site, WriteSet};

const START_MS: u64 = 1_000_000;
const SKEW_MS: u64 = 30;
/// After all deadlines.
const END_MS: u64 = 2_000_000;

#[derive(Debug, Clone, Copy)]
enum Action {
    Set {
        is_integer: bool,
        ttl_ms: Option<u64>,
    },
    Increment,
    SetField(&'static str),
    IncrementField(&'static str),
    RemoveField(&'static str),
    Add(&'static str),
    Remove(&'static str),
    Expire(u64),
    Persist,
    Delete,
    Pull(usize),
    /// After a barrier.
    Sweep,
}

/// The site, the pause before the step, and the action.
type Step = (usize, u64, Action);

fn steps() -> impl Strategy<Value = Vec<Step>> {
    // Histories of one type meet more deadlines than mixed ones, in which many commands fail.
    let weights = prop::sample::select(&[[6, 0, 0], [0, 4, 0], [0, 0, 5], [3, 2, 2]][..]);
    weights.prop_flat_map(|[strings, hashes, sets]| {
        let ttl = || prop::sample::select(&[15, 55, 155, 5_005][..]);
        let field = || prop::sample::select(&["f", "g"][..]);
        let member = || prop::sample::select(&["m", "n", "o"][..]);
        let set = (prop::bool::weighted(0.8), prop::option::weighted(0.7, ttl()));
        let actions = [
            (strings, set.prop_map(|(is_integer, ttl_ms)| Action::Set { is_integer, ttl_ms }).boxed()),
            (strings, Just(Action::Increment).boxed()),
            (hashes * 2, field().prop_map(Action::SetField).boxed()),
            (hashes, field().prop_map(Action::IncrementField).boxed()),
            (hashes / 2, field().prop_map(Action::RemoveField).boxed()),
            (sets * 2, member().prop_map(Action::Add).boxed()),
            (sets / 2, member().prop_map(Action::Remove).boxed()),
            (10, ttl().prop_map(Action::Expire).boxed()),
            (1, Just(Action::Persist).boxed()),
            (2, Just(Action::Delete).boxed()),
            (9, (0..3_usize).prop_map(Action::Pull).boxed()),
            (1, Just(Action::Sweep).boxed()),
        ];
        let action =
            prop::strategy::Union::new_weighted(actions.into_iter().filter(|(weight, _)| *weight > 0).collect());
        vec((0..3_usize, prop::sample::select(&[10, 10, 40, 100][..]), action), 1..=16)
    })
}

struct World {
    sites: [Site; 3],
    offsets_ms: [u64; 3],
    /// Whether the HLC timestamps stay ahead of the clocks. A value that is concurrent with a deadline can then outlive it.
    were_clocks_ahead: bool,
    now_ms: u64,
    events: Vec<Event>,
}

impl World {
    fn play(steps: &[Step], offsets_ms: [u64; 3], past_errors_ms: [u64; 3]) -> Result<Self, String> {
        let sites = [1, 2, 3].map(Site::new);
        let were_clocks_ahead = past_errors_ms != [0; 3];
        let mut world = Self { sites, offsets_ms, were_clocks_ahead, now_ms: START_MS, events: Vec::new() };
        for (site, error_ms) in world.sites.iter_mut().zip(past_errors_ms) {
            site.advance_timestamps(START_MS + error_ms);
        }
        for (number, &(at, pause_ms, action)) in steps.iter().enumerate() {
            world.now_ms += pause_ms;
            world.check(&world.sites[at], world.now_ms, offsets_ms[at])?;
            match action {
                Action::Pull(from) => world.pull(at, from),
                Action::Sweep => world.sweep(at)?,
                _ => world.run(at, number, action),
            }
            world.check(&world.sites[at], world.now_ms, offsets_ms[at])?;
        }
        Ok(world)
    }

    fn check(&self, site: &Site, now_ms: u64, offset_ms: u64) -> Result<(), String> {
        let events = self.events.iter().filter(|event| site.applied.includes(event.dot)).collect();
        let model = Model { events, now_ms, skew_ms: self.offsets_ms.into_iter().max().unwrap() };
        let content = site.content(now_ms + offset_ms);
        let mut checked = model.check_losses(&content, |name| site.is_in_ledger(name));
        if !self.were_clocks_ahead {
            checked = checked.and_then(|()| model.check_returns(&content));
        }
        checked.map_err(|problem| format!("{problem}: {content:?} at {now_ms} after {:?}", site.applied))
    }

    fn pull(&mut self, at: usize, from: usize) {
        let other = self.sites[from].clone();
        self.sites[at].pull(&other, self.now_ms);
    }

    fn event(&self, at: usize) -> Event {
        let site = &self.sites[at];
        let found = site.content(self.now_ms + self.offsets_ms[at]);
        Event {
            dot: site.next_dot(),
            saw: site.applied.clone(),
            at_ms: self.now_ms,
            adds: None,
            replaces: None,
            deadline_ms: None,
            restarts: found.is_empty(),
            found,
        }
    }

    fn sweep(&mut self, at: usize) -> Result<(), String> {
        (0..3).for_each(|from| self.pull(at, from));
        (0..3).for_each(|to| self.pull(to, at));
        self.check(&self.sites[at], self.now_ms, self.offsets_ms[at])?;
        self.events.push(self.event(at));
        let visible = |site: &Site| [0, 50, 500].map(|later_ms| site.content(self.now_ms + later_ms));
        let before = visible(&self.sites[at]);
        self.sites[at].sweep(self.now_ms + self.offsets_ms[at], self.now_ms);
        if before != visible(&self.sites[at]) {
            return Err(format!("a sweep changes {before:?}"));
        }
        Ok(())
    }

    fn run(&mut self, at: usize, number: usize, action: Action) {
        let integer = ((number as i64 + 1) * STRING_UNIT).to_string();
        let amount = 1 << number;
        let mut event = self.event(at);
        let text = match action {
            Action::Set { is_integer, ttl_ms } => {
                let value = if is_integer { integer } else { format!("text{number}") };
                event.adds = Some(Addition::Value("", value.clone()));
                event.replaces = Some("");
                event.deadline_ms = Some(ttl_ms.map_or(NEVER, |ttl_ms| self.now_ms + ttl_ms));
                event.restarts |= ttl_ms.is_none();
                ttl_ms.map_or(format!("SET {value}"), |ttl_ms| format!("SET {value} {ttl_ms}"))
            }
            Action::Increment => {
                event.adds = Some(Addition::Increment("", amount));
                format!("INCRBY {amount}")
            }
            Action::SetField(field) => {
                event.adds = Some(Addition::Value(field, integer.clone()));
                event.replaces = Some(field);
                format!("HSET {field} {integer}")
            }
            Action::IncrementField(field) => {
                event.adds = Some(Addition::Increment(field, amount));
                format!("HINCRBY {field} {amount}")
            }
            Action::Add(member) => {
                event.adds = Some(Addition::Member(member));
                format!("SADD {member}")
            }
            Action::RemoveField(name) | Action::Remove(name) => {
                event.replaces = Some(name);
                event.restarts |= event.found.len() == 1;
                format!("{} {name}", if matches!(action, Action::Remove(_)) { "SREM" } else { "HDEL" })
            }
            Action::Expire(ttl_ms) => {
                event.deadline_ms = Some(self.now_ms + ttl_ms);
                format!("PEXPIRE {ttl_ms}")
            }
            Action::Persist => {
                event.deadline_ms = Some(NEVER);
                "PERSIST".to_owned()
            }
            Action::Delete => {
                event.replaces = Some("");
                event.restarts = true;
                "DEL".to_owned()
            }
            Action::Pull(_) | Action::Sweep => unreachable!("they are not commands"),
        };
        let reply = self.sites[at].run(self.now_ms + self.offsets_ms[at], vec![command(&text)]).remove(0);
        let had_no_effect = reply == Reply::Integer(0) && event.adds.is_none() && !matches!(action, Action::Delete);
        if !had_no_effect && !matches!(reply, Reply::Error(_)) {
            self.events.push(event);
        }
    }

    fn merged(&self) -> Site {
        let mut all = Site::new(4);
        self.sites.iter().for_each(|site| all.pull(site, self.now_ms));
        all
    }

    /// Checks each set of write sets that a site can have applied, now and later. All orders must give the same records.
    fn check_deliveries(
        &self,
        site: Site,
        log: &[WriteSet],
        seen: &mut BTreeMap<Vec<Dot>, Site>,
    ) -> Result<(), String> {
        let dots = |applied: &AppliedSet| log.iter().map(|one| one.dot).filter(|dot| applied.includes(*dot)).collect();
        let applied: Vec<Dot> = dots(&site.applied);
        if let Some(earlier) = seen.get(&applied) {
            return if earlier.records == site.records { Ok(()) } else { Err(format!("{applied:?} diverge")) };
        }
        self.check(&site, self.now_ms, 0)?;
        self.check(&site, self.now_ms + 300, 0)?;
        for next in log.iter().filter(|one| !site.applied.includes(one.dot) && site.applied.includes_all(&one.needs)) {
            let mut further = site.clone();
            further.apply(next, self.now_ms);
            self.check_deliveries(further, log, seen)?;
        }
        seen.insert(applied, site);
        Ok(())
    }
}

fn offsets() -> impl Strategy<Value = [u64; 3]> {
    prop::sample::select(&[[0; 3], [0; 3], [SKEW_MS, 0, 0], [0, SKEW_MS / 2, SKEW_MS]][..])
}

/// How far each clock was ahead before the history. The other sites do not follow a timestamp that is a day ahead.
fn past_errors() -> impl Strategy<Value = [u64; 3]> {
    prop::sample::select(&[[600_000; 3], [600_000, 0, 0], [600_000, 300_000, 86_400_000]][..])
}

/// `PROPTEST_RNG_SEED` selects other histories.
pub(crate) fn seeded(count: u32) -> ProptestConfig {
    let cases = std::env::var("PROPTEST_CASES").ok().and_then(|cases| cases.parse().ok()).unwrap_or(count);
    ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(seeded(2_000))]

    #[test]
    fn no_acknowledged_write_is_lost_and_nothing_expired_returns(steps in steps(), offsets_ms in offsets()) {
        let world = World::play(&steps, offsets_ms, [0; 3]).map_err(TestCaseError::fail)?;
        world.check_deliveries(Site::new(4), &world.merged().log, &mut BTreeMap::new()).map_err(TestCaseError::fail)?;
    }

    #[test]
    fn no_acknowledged_write_is_lost_after_clocks_were_ahead(steps in steps(), errors_ms in past_errors()) {
        let world = World::play(&steps, [0; 3], errors_ms).map_err(TestCaseError::fail)?;
        world.check_deliveries(Site::new(4), &world.merged().log, &mut BTreeMap::new()).map_err(TestCaseError::fail)?;
        let site = world.merged();
        let content = site.content(world.now_ms);
        let last_ms = match site.read(world.now_ms, Operation::Deadline) {
            Reply::Integer(deadline_ms @ 0..) => deadline_ms as u64 - 1,
            _ => END_MS,
        };
        prop_assert_eq!(site.content(last_ms), content);
        prop_assert!(last_ms == END_MS || site.content(last_ms + 1).is_empty());
    }

    #[test]
    fn a_new_deadline_applies_to_the_whole_key_and_sweeps_leave_nothing(
        steps in steps(),
        offsets_ms in offsets(),
        errors_ms in prop_oneof![Just([0; 3]), past_errors()],
    ) {
        let world = World::play(&steps, offsets_ms, errors_ms).map_err(TestCaseError::fail)?;
        let mut site = world.merged();
        let content = site.content(world.now_ms);
        site.run(world.now_ms, vec![command("PEXPIRE 7")]);
        prop_assert_eq!(site.content(world.now_ms + 6), content.clone());
        prop_assert_eq!(site.read(world.now_ms, Operation::TimeToLive), Reply::Integer(if content.is_empty() { -2 } else { 7 }));
        prop_assert!(site.content(world.now_ms + 7).is_empty());
        // The first pass can write marks.
        site.sweep(END_MS, END_MS);
        site.sweep(END_MS + 1, END_MS + 1);
        prop_assert_eq!(site.records, BTreeMap::new());
    }
}

//! Random commands at three sites, with restarts, clocks that differ, and random orders of delivery.

use std::collections::BTreeSet;

use polyarch_redis::Transaction;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{RngSeed, TestCaseResult, TestRunner};

use super::{NOW_MS, READ_NEW, Site, invocation, run, words};
use crate::histories::seeded;

/// `#` is a small number, `@` the site, and `%` the number of the step.
const STEADY: &[&str] = &[
    "XADD k * f v%",
    "XADD k * f v%",
    "XADD k #-9@ f v%",
    "XADD k MAXLEN 3 * f v%",
    "XREADGROUP GROUP g c@ COUNT # STREAMS k >",
    "XREADGROUP GROUP g c# COUNT 1 STREAMS k >",
    "XACK k g #-1 #-2 #-3",
    "XAUTOCLAIM k g c# 0 - JUSTID",
    "XGROUP DELCONSUMER k g c#",
    "XDEL k #-1 #-92",
    "XTRIM k MAXLEN #",
    "XTRIM k MINID 9; XSETID k 0",
    "pull",
    "pull",
    "pull",
    "restart",
];
/// After these, a group can deliver an entry again.
const RESETS: &[&str] = &[
    "DEL k",
    "DEL k; XGROUP CREATE k g 0 MKSTREAM",
    "XGROUP CREATE k g 0 MKSTREAM",
    "XGROUP DESTROY k g",
    "XGROUP SETID k g 0",
];

/// The site, the commands, and a number that is also the time.
type Step = (usize, &'static str, usize);

struct World {
    sites: [Site; 3],
    /// The values that were added, and that no site has removed.
    live: BTreeSet<String>,
    /// The values whose delivery each site knows of.
    delivered: [BTreeSet<String>; 3],
    is_steady: bool,
}

impl World {
    fn pull(&mut self, to: usize, from: usize) {
        let other = self.sites[from].clone();
        self.sites[to].pull(&other, NOW_MS);
        self.delivered[to] = &self.delivered[to] | &self.delivered[from];
    }

    fn run(&mut self, at: usize, now_ms: u64, line: &str) -> TestCaseResult {
        let before = entries(&self.sites[at]);
        let reply = values(&words(&self.sites[at].invoke(now_ms, invocation(line))));
        prop_assert!(!self.is_steady || reply.is_disjoint(&self.delivered[at]), "delivered twice");
        self.delivered[at].extend(reply);
        let after = entries(&self.sites[at]);
        self.live = &(&self.live | &(&after - &before)) - &(&before - &after);
        Ok(())
    }
}

fn values(reply: &str) -> BTreeSet<String> {
    reply.split(' ').filter(|word| word.starts_with('v')).map(str::to_owned).collect()
}

fn entries(site: &Site) -> BTreeSet<String> {
    values(&words(&Transaction::read_only(NOW_MS).run(site, &mut invocation("XRANGE k - +")).unwrap()))
}

/// A new site that applies the same write sets in another causal order, with its index in use.
fn reordered(source: &Site, mut choices: impl Iterator<Item = usize>) -> Site {
    let mut site = Site::new(4);
    loop {
        let missing = source.log.iter().filter(|one| !site.applied.includes(one.dot));
        let ready: Vec<_> = missing.filter(|one| site.applied.includes_all(&one.needs)).collect();
        if ready.is_empty() {
            return site;
        }
        site.apply(ready[choices.next().unwrap_or(0) % ready.len()], NOW_MS);
        Transaction::read_only(NOW_MS).run(&mut site, &mut invocation("XLEN k")).unwrap();
    }
}

fn check(steps: &[Step]) -> TestCaseResult {
    let is_steady = steps.iter().all(|(_, lines, _)| STEADY.contains(lines));
    let sites = [1, 2, 3].map(Site::new);
    let mut world = World { sites, live: BTreeSet::new(), delivered: Default::default(), is_steady };
    world.sites.iter_mut().for_each(|site| _ = run(site, "XGROUP CREATE k g 0 MKSTREAM"));
    for (serial, &(at, lines, number)) in steps.iter().enumerate() {
        let symbols = [('#', number), ('@', at), ('%', serial)].into_iter();
        let lines = symbols.fold(lines.to_owned(), |text, (symbol, value)| text.replace(symbol, &value.to_string()));
        match lines.as_str() {
            "pull" => world.pull(at, (at + 1 + number % 2) % 3),
            "restart" => world.sites[at].restart(),
            _ => lines.split("; ").try_for_each(|line| world.run(at, number as u64, line))?,
        }
    }
    [(0, 1), (0, 2), (1, 2), (1, 0), (2, 0)].into_iter().for_each(|(to, from)| world.pull(to, from));
    prop_assert_eq!(&entries(&world.sites[0]), &world.live, "an entry is lost");

    let replies =
        |mut site: Site| ["XINFO STREAM k FULL COUNT 0", READ_NEW, "XPENDING k g"].map(|line| run(&mut site, line));
    let expected = replies(reordered(&world.sites[0], steps.iter().rev().map(|(at, _, number)| at + number)));
    for site in &world.sites {
        prop_assert_eq!(&replies(site.clone()), &expected);
    }
    world.run(0, NOW_MS, "XGROUP CREATE k g 0 MKSTREAM")?;
    world.run(0, NOW_MS, READ_NEW)?;
    prop_assert!(world.live.is_subset(&world.delivered[0]), "an entry is never delivered");
    run(&mut world.sites[0], "DEL k");
    prop_assert!(world.sites[0].records.is_empty());
    Ok(())
}

fn check_histories(config: ProptestConfig) -> Result<(), String> {
    let commands = select(vec![STEADY.to_vec(), [STEADY, STEADY, RESETS].concat()]);
    let steps = commands.prop_flat_map(|all| prop::collection::vec((0..3_usize, select(all), 0..4_usize), 1..50));
    TestRunner::new(config).run(&steps, |steps| check(&steps)).map_err(|error| error.to_string())
}

#[test]
fn a_group_delivers_every_entry_and_all_orders_of_delivery_give_equal_replies() {
    assert_eq!(check_histories(seeded(300)), Ok(()));
}

#[test]
fn the_histories_detect_the_seeded_bugs() {
    for (bug, symptom) in [("single-group-cursor", "never delivered"), ("stream-id-without-server", "is lost")] {
        polyarch_crdt::switch_on(Some(bug));
        let result =
            check_histories(ProptestConfig { max_shrink_iters: 0, rng_seed: RngSeed::Fixed(1), ..seeded(300) });
        polyarch_crdt::switch_on(None);
        assert!(result.as_ref().is_err_and(|error| error.contains(symptom)), "{bug}: {result:?}");
    }
}

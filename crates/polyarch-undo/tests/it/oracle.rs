//! Seeded histories of good and bad writes at three sites, against an oracle that never got the bad ones.
//!
//! The oracle is a second keyspace in the same cluster. It gets each good write at the same site and time. A good write
//! that changes nothing is in no log, so the oracle does not get it either. Nor does it get the delete of a key that
//! has expired at its site, unless that leaves a marker: it changes nothing for readers, and has the write set of a sweep.
//!
//! `POLYARCH_SEED` selects the histories, and `POLYARCH_HISTORIES` their number in each test.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::{AppliedSet, Dot, expiry};
use polyarch_model::cluster::level::Level;
use polyarch_model::model::write_set::WriteSet;
use polyarch_undo::KeyOutcome;

use crate::case::begin_step;
use crate::generator::{Generator, KEYS, Step};
use crate::rounds::Undo;
use crate::sites::{Data, Read, Sites, has_marker};

/// A test stops at this many failures, because each is shrunk.
const FAILURES_MAX: usize = 4;

/// A write that had an effect.
struct Logged<'a> {
    operation: &'a str,
    is_bad: bool,
    dot: Dot,
    seen: AppliedSet,
    /// Whether it only sets one field. A patch that resolves two shapes also copies or removes their other fields.
    sets_one_field: bool,
    /// Whether it is a plain put that has left the value of another writer.
    adds_sibling: bool,
}

/// The data of a test, and the level that decides its stored forms.
#[derive(Clone, Copy)]
struct Setup {
    data: Data,
    level: Level,
}

/// The stored forms of registers that the histories must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum StoredForm {
    Marker,
    ExpiryWithLives,
    SeveralWriters,
}

/// The result of an undo for one key.
struct Observed<'a> {
    writes: &'a [Logged<'a>],
    outcome: Option<&'a KeyOutcome>,
    before: Read,
    after: Read,
    oracle: Read,
}

#[derive(Default)]
struct Verdict {
    violations: BTreeMap<usize, String>,
    reverted: usize,
    forms: BTreeSet<StoredForm>,
}

#[test]
fn a_last_writer_value_equals_the_oracle_or_is_listed() {
    assert_eq!(check(Data::Lww, 300), [StoredForm::Marker, StoredForm::ExpiryWithLives].into());
}

#[test]
fn siblings_equal_the_oracle_or_are_listed() {
    let forms = [StoredForm::Marker, StoredForm::ExpiryWithLives, StoredForm::SeveralWriters];
    assert_eq!(check(Data::Mv, 300), forms.into());
}

#[test]
fn a_history_of_the_previous_release_equals_the_oracle_or_is_listed() {
    for data in [Data::Lww, Data::Mv, Data::Counter] {
        assert_eq!(check_setup(Setup { data, level: Level::FLOOR }, 150), BTreeSet::new());
    }
}

#[test]
fn a_set_equals_the_oracle_or_is_listed() {
    check(Data::Set, 150);
}

#[test]
fn a_counter_equals_the_oracle_or_is_listed() {
    check(Data::Counter, 150);
}

#[test]
fn a_document_equals_the_oracle_or_is_listed() {
    check(Data::Doc, 600);
}

#[test]
fn a_document_with_declarations_equals_the_oracle_or_is_listed() {
    check(Data::Declared, 600);
}

#[test]
fn a_redis_key_equals_the_oracle_or_is_listed() {
    check(Data::Redis, 900);
}

fn check(data: Data, histories: usize) -> BTreeSet<StoredForm> {
    check_setup(Setup { data, level: Level::NEWEST }, histories)
}

/// Returns the forms that the histories have stored.
fn check_setup(setup: Setup, histories: usize) -> BTreeSet<StoredForm> {
    let seed = variable("POLYARCH_SEED", 1);
    let histories = variable("POLYARCH_HISTORIES", histories);
    let mut generator = Generator::new(seed as u64);
    let mut failures = Vec::new();
    let mut reverted = 0;
    let mut forms = BTreeSet::new();
    for _ in 0..histories.div_ceil(KEYS) {
        let steps = generator.steps(setup.data);
        let site = generator.below(3);
        let verdict = run(setup, &steps, site);
        forms.extend(verdict.forms);
        reverted += verdict.reverted;
        for (key, violation) in verdict.violations.into_iter().take(FAILURES_MAX - failures.len()) {
            failures.push(shrink(setup, steps.clone(), site, key, violation));
        }
        if failures.len() == FAILURES_MAX {
            break;
        }
    }
    assert!(failures.is_empty(), "POLYARCH_SEED={seed}, {:?}\n{}", setup.data, failures.join("\n"));
    assert!(reverted >= histories / 10, "only {reverted} of {histories} keys are simply reverted");
    forms
}

fn run(setup: Setup, steps: &[Step], site: usize) -> Verdict {
    let mut sites = Sites::new(setup.data, setup.level);
    let [keyspace, oracle] = setup.data.keyspaces();
    let histories = write(&mut sites, steps);
    let mut forms = stored_forms(&sites.cluster.nodes[0].replica.storage().write_sets());
    forms.extend(histories.values().flatten().any(|one| one.adds_sibling).then_some(StoredForm::SeveralWriters));
    let before: Vec<Read> = histories.keys().map(|key| sites.read(0, &format!("{keyspace}/{key}"))).collect();
    let bad: Vec<Dot> = histories.values().flatten().filter(|one| one.is_bad).map(|one| one.dot).collect();
    // A doubt would hide the errors of the rules, so most runs have none.
    let trusts = site != 0;
    let undo = Undo::run(&mut sites.cluster.nodes[site], &bad, trusts);
    sites.synchronize();
    let repetition = Undo::plan(&sites.cluster.nodes[site], &bad, trusts);
    let mut verdict = Verdict { forms, ..Verdict::default() };
    for ((key, writes), before) in histories.iter().zip(before) {
        let name = key.to_string();
        let outcome = undo.outcome(&name);
        let [after, oracle] = [keyspace, oracle].map(|keyspace| sites.read(0, &format!("{keyspace}/{key}")));
        let observed = Observed { writes, outcome, before, after, oracle };
        let failure = undo.failures.iter().find(|(failed, _)| *failed == name).map(|(_, cause)| &**cause);
        let repeats = repetition
            .outcome(&name)
            .is_some_and(|again| again.has_write() || (is_unresolved(again) && Some(again) != outcome));
        if let Some(violation) =
            failure.or(repeats.then_some("a repetition finds more to do")).or(observed.violation(setup))
        {
            let Observed { after, oracle, .. } = observed;
            verdict.violations.insert(*key, format!("{violation}: {outcome:?}, with {after:?} for {oracle:?}"));
        }
        verdict.reverted += usize::from(outcome == Some(&KeyOutcome::Reverted));
    }
    verdict
}

/// Runs the steps, and returns the history of each key.
fn write<'a>(sites: &mut Sites, steps: &'a [Step]) -> BTreeMap<usize, Vec<Logged<'a>>> {
    let [keyspace, oracle] = sites.data.keyspaces();
    let mut histories = BTreeMap::<usize, Vec<Logged<'_>>>::new();
    for step in steps {
        let Some((write, key)) = begin_step(sites, &step.text).zip(step.key) else { continue };
        let seen = sites.cluster.nodes[write.site].applied();
        let name = format!("{keyspace}/{key}");
        let is_delete = write.operation.ends_with("delete") || write.operation == "DEL";
        let deletes_absent = is_delete && sites.is_absent(write.site, &name);
        let Some(dot) = sites.write(write.site, &name, write.operation) else { continue };
        let is_sweep = deletes_absent && !has_marker(&sites.last_write(write.site));
        let is_plain_put = sites.data == Data::Mv && write.operation.starts_with("put");
        let adds_sibling = is_plain_put && sites.read(write.site, &name).value.contains(' ');
        let mut sets_one_field = has_set_one_field(sites, write.site);
        if !write.is_bad && !is_sweep {
            sites.write(write.site, &format!("{oracle}/{key}"), write.operation);
            sets_one_field &= has_set_one_field(sites, write.site);
        }
        let operation = if is_sweep { "sweep" } else { write.operation };
        let logged = Logged { operation, is_bad: write.is_bad, dot, seen, sets_one_field, adds_sibling };
        histories.entry(key).or_default().push(logged);
    }
    sites.advance();
    sites.synchronize();
    histories
}

fn stored_forms(log: &[WriteSet]) -> BTreeSet<StoredForm> {
    let changes = log.iter().flat_map(|write_set| &write_set.changes);
    let mut expiries = changes.filter(|one| one.field.as_str() == expiry::FIELD).filter_map(|one| one.effect.value());
    let mut forms = BTreeSet::new();
    forms.extend(log.iter().any(has_marker).then_some(StoredForm::Marker));
    forms.extend(expiries.any(|stored| stored.starts_with(&[2])).then_some(StoredForm::ExpiryWithLives));
    forms
}

/// [`Logged::sets_one_field`] of a site's last write.
fn has_set_one_field(sites: &Sites, site: usize) -> bool {
    let changes = sites.last_write(site).changes;
    let puts: Vec<_> = changes.iter().filter(|change| change.effect.value().is_some()).map(|put| &put.field).collect();
    let [put] = puts[..] else { return false };
    changes.iter().all(|one| one.field == *put || one.field.is_below(put) || put.is_below(&one.field))
}

impl Observed<'_> {
    fn violation(&self, setup: Setup) -> Option<&'static str> {
        let is_listed = self.outcome.is_some_and(|outcome| *outcome != KeyOutcome::Reverted);
        if !is_listed {
            return (self.after != self.oracle).then_some("it differs, and is not listed");
        }
        if self.ends_with_replacement(setup) && self.after != self.oracle {
            return Some("the last write does not stay");
        }
        let [before, after, oracle] = [&self.before, &self.after, &self.oracle].map(|read| values(&read.value));
        if !(&before & &oracle).is_subset(&after) {
            return Some("a right value is lost");
        }
        if self.outcome.is_some_and(is_unresolved) {
            let is_sequential = self.writes.windows(2).all(|pair| pair[1].seen.includes(pair[0].dot));
            return (self.is_plain() && is_sequential).then_some("it is unresolved needlessly");
        }
        if setup.data == Data::Doc && self.only_sets_fields_later() && self.after != self.oracle {
            return Some("later fields are merged wrongly");
        }
        self.is_plain().then_some("it is listed needlessly")
    }

    /// Whether the log shows all that the writers meant who had seen a mistake, and no deadline is involved.
    fn only_sets_fields_later(&self) -> bool {
        self.writes.iter().all(|write| {
            let is_later = !write.is_bad && self.writes.iter().any(|one| one.is_bad && write.seen.includes(one.dot));
            let sets_field =
                write.operation.starts_with("patch") && !write.operation.contains("null") && write.sets_one_field;
            !write.operation.contains("ttl") && (!is_later || sets_field)
        })
    }

    /// Whether the last write is good, has seen all others, and replaces the whole key.
    fn ends_with_replacement(&self, Setup { data, level }: Setup) -> bool {
        let (last, earlier) = self.writes.split_last().unwrap();
        let replaces = match last.operation.split(' ').next() {
            // They concern only the values of their writer.
            Some("put" | "delete") if data == Data::Mv && level == Level::NEWEST => false,
            Some("put") => !matches!(data, Data::Doc | Data::Declared),
            verb => matches!(verb, Some("delete" | "save" | "seen" | "replace" | "DEL" | "SET")),
        };
        replaces && !last.is_bad && earlier.iter().all(|one| last.seen.includes(one.dot))
    }

    /// Whether the good writes are in one order, and all precede the bad ones. They leave the key with one deadline.
    fn is_plain(&self) -> bool {
        let has_deadline = self.writes.iter().any(|write| !write.is_bad && write.operation.contains("ttl"));
        if has_deadline && self.writes.iter().any(|write| !write.is_bad && write.adds_sibling) {
            return false;
        }
        let mut good = BTreeSet::new();
        for write in self.writes {
            if write.operation.starts_with("blind") || !good.iter().all(|dot| write.seen.includes(*dot)) {
                return false;
            }
            good.extend((!write.is_bad).then_some(write.dot));
        }
        self.writes.is_sorted_by_key(|write| write.is_bad)
    }
}

fn is_unresolved(outcome: &KeyOutcome) -> bool {
    matches!(outcome, KeyOutcome::Unresolved(_))
}

/// The values and sums in a text. Ids and amounts are shorter.
fn values(text: &str) -> BTreeSet<&str> {
    text.split(|character: char| !character.is_ascii_digit()).filter(|number| number.len() > 3).collect()
}

/// The script of one key, without the steps that do not matter to its failure.
fn shrink(setup: Setup, mut steps: Vec<Step>, site: usize, key: usize, mut violation: String) -> String {
    steps.retain(|step| step.key.is_none_or(|own| own == key));
    for index in (0..steps.len()).rev() {
        let step = steps.remove(index);
        match run(setup, &steps, site).violations.remove(&key) {
            Some(remaining) => violation = remaining,
            None => steps.insert(index, step),
        }
    }
    let script: Vec<String> = steps.into_iter().map(|step| step.text).collect();
    format!("{}\n  undone at site {site}, {violation}", script.join("; "))
}

fn variable(name: &str, default: usize) -> usize {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

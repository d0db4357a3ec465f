//! Random histories of `lww` and `mv` keys with deletes, writers, old contexts, lifetimes and renewals.
//!
//! Three sites run the production replica and store, with correct clocks. They are cut off and restarted, and some absences
//! outlast the grace period. After each step, what the sites return is compared with the [laws], which know what clients did
//! and saw, and none of the merge rules.

pub mod laws;
mod operation;
mod requests;

use polyarch_crdt::register::Kind;
use polyarch_model::cluster::level::Level;
use polyarch_protocol::CoordinationConfig;

use self::laws::{Key, Observation};
use self::operation::{Deadline, Descent, Operation};
use self::requests::{Basis, Read, Request, Verb, Writer};
use crate::bugs::Bug;
use crate::invariants::{Checked, Violation, require};
use crate::rng::Rng;
use crate::sites::{SITES, Site, Sites};

/// The seeded bugs that this family exposes, each with a law that it violates.
pub const BUGS: [(Bug, &str); 7] = [
    (Bug { name: "expired-winner-yields", what: "a loser returns when the winner expires" }, laws::LWW_IS_SERIAL),
    (Bug { name: "delete-without-marker", what: "a delete loses to an older concurrent put" }, laws::LWW_IS_SERIAL),
    (
        Bug { name: "marker-swept-unconfirmed", what: "a marker is swept before every member has it" },
        laws::LWW_IS_SERIAL,
    ),
    (
        Bug { name: "renewal-of-any-life", what: "a renewal extends every value of its key" },
        laws::RENEWALS_EXTEND_THEIR_LIVES,
    ),
    (
        Bug { name: "plain-put-replaces-all", what: "a put without a context replaces other writers' values" },
        laws::UNREAD_VALUES_STAY,
    ),
    (
        Bug { name: "absence-outlasts-link", what: "a member that has returned still counts as absent" },
        laws::RENEWALS_EXTEND_THEIR_LIVES,
    ),
    (
        Bug { name: "sweep-without-grace", what: "the sweeper does not wait for an unreachable member" },
        laws::RENEWALS_EXTEND_THEIR_LIVES,
    ),
];

const KEYS: usize = 4;
const STEPS_PER_KEY: usize = 22;
const LOGINS: [&str; 2] = ["ada", "eve"];
const SHORT_GRACE_MS: u64 = 6_000;
/// The sweeper needs no longer to remove a key, or to record an absence that is due.
const SWEEP_MS: u64 = 8_000;
/// A key keeps this many ended lives for a late renewal.
const LIFETIMES_MAX: usize = 4;

/// The result of a history.
#[derive(Debug)]
pub struct Outcome {
    /// The number of acknowledged requests.
    pub requests: usize,
    /// The first violation of each law, with the steps before it.
    pub violations: Vec<Violation>,
}

/// Runs the history of a seed in a cluster that is initialized at an upgrade level.
pub fn run(seed: u64, level: Level) -> Outcome {
    let kind = if seed.is_multiple_of(2) { Kind::Lww } else { Kind::Mv };
    let grace_ms = if seed.is_multiple_of(3) { CoordinationConfig::default().expiry_grace_ms } else { SHORT_GRACE_MS };
    History::new(seed, kind, grace_ms).run(level, History::wander)
}

/// Sessions and queues come and go while a member is away. The member then returns, and renews a value during another absence.
pub fn long_absence(kind: Kind) -> Outcome {
    History::new(0, kind, SHORT_GRACE_MS).run(Level::NEWEST, History::outlast_absence)
}

struct History {
    seed: u64,
    rng: Rng,
    kind: Kind,
    grace_ms: u64,
    sites: Sites,
    keys: Vec<Key>,
    /// The true time since which some link has been down.
    divided_since_ms: Option<u64>,
    /// Whether all sites have all operations for good, also those that have written nothing.
    is_over: bool,
    trace: Vec<String>,
    violations: Vec<Violation>,
}

impl History {
    fn new(seed: u64, kind: Kind, grace_ms: u64) -> Self {
        let mut rng = Rng::stream(seed, "register laws", &[]);
        let sites = Sites::new(rng.fork(), grace_ms);
        Self {
            seed,
            rng,
            kind,
            grace_ms,
            sites,
            keys: Vec::new(),
            divided_since_ms: None,
            is_over: false,
            trace: Vec::new(),
            violations: Vec::new(),
        }
    }

    fn run(mut self, level: Level, steps: fn(&mut Self) -> Checked) -> Outcome {
        let formed = self.sites.form(level, requests::setup(self.kind));
        let result = formed.and_then(|()| steps(&mut self)).and_then(|()| self.end());
        self.judge(result);
        Outcome { requests: self.keys.iter().map(|key| key.operations.len()).sum(), violations: self.violations }
    }

    fn wander(&mut self) -> Checked {
        // The history begins during a long absence.
        if self.seed % 3 == 1 {
            let at = self.rng.index(SITES);
            self.cut(at, true)?;
            self.outlast_grace()?;
        }
        for _ in 0..KEYS {
            let newest = self.add_key();
            for _ in 0..STEPS_PER_KEY {
                let number = if self.rng.chance(850) { newest } else { self.rng.index(self.keys.len()) };
                self.step(number)?;
            }
        }
        Ok(())
    }

    fn step(&mut self, number: usize) -> Checked {
        let at = self.rng.index(SITES);
        match self.rng.below(20) {
            _ if !self.sites.get(at).is_running() => self.start(at),
            0..10 => {
                let request = self.draw_request(at, number);
                self.send(at, number, request)
            }
            10..13 => {
                let read = self.read(at, number);
                self.keys[number].reads.push(read);
                Ok(())
            }
            13..16 => {
                let duration_ms = self.rng.weighted(&[(200, 1), (3_000, 3), (9_000, 2)]);
                self.pass(duration_ms)
            }
            16..19 => self.cut(at, !self.sites.get(at).is_cut),
            _ => self.stop(at),
        }
    }

    fn outlast_absence(&mut self) -> Checked {
        let plain = |home, verb| Request { writer: Writer { login: LOGINS[0], home }, verb, basis: Basis::Plain };
        self.cut(2, true)?;
        self.outlast_grace()?;
        for _ in 0..4 {
            let session = self.add_key();
            self.send(1, session, plain(1, Verb::Put(Some(1_000))))?;
            let job = self.add_key();
            self.send(1, job, plain(1, Verb::Put(None)))?;
            self.send(1, job, plain(1, Verb::Delete))?;
            self.pass(SWEEP_MS)?;
            self.check_swept(1, session);
            self.check_swept(1, job);
        }
        self.cut(2, false)?;
        let session = self.add_key();
        self.send(0, session, plain(0, Verb::Put(Some(1_000))))?;
        self.cut(2, true)?;
        self.send(2, session, plain(2, Verb::Renew(Some(500_000))))?;
        self.pass(SHORT_GRACE_MS + SWEEP_MS)
    }

    /// The sweeper lists the keys before its next sweep, so the key that causes that sweep can be on the list.
    fn outlast_grace(&mut self) -> Checked {
        self.pass(SHORT_GRACE_MS + SWEEP_MS)?;
        let number = self.add_key();
        for home in 0..SITES {
            let writer = Writer { login: LOGINS[0], home };
            self.send(home, number, Request { writer, verb: Verb::Put(Some(100)), basis: Basis::Plain })?;
        }
        self.pass(SWEEP_MS)
    }

    /// Once all is well, the ledgers have every loser, and the sweeper leaves nothing of an absent key.
    fn end(&mut self) -> Checked {
        for at in 0..SITES {
            self.start(at)?;
            self.cut(at, false)?;
        }
        self.is_over = true;
        self.note("all sites are connected");
        let mut absent: Vec<usize> = (0..self.keys.len()).collect();
        absent.retain(|number| self.read(0, *number).shown.is_empty());
        self.pass(SWEEP_MS)?;
        for at in 0..SITES {
            let is_equal = self.sites.get(at).applied() == self.sites.get(0).applied();
            self.judge(require(laws::SITES_CONVERGE, is_equal, || format!("site {at} has another applied-set")));
            absent.iter().for_each(|number| self.check_swept(at, *number));
            for number in 0..self.keys.len() {
                let listed = requests::listed(self.sites.get(at), &self.keys[number].name);
                self.judge(self.observe(at, number).check_ledger(&listed));
            }
        }
        Ok(())
    }

    fn add_key(&mut self) -> usize {
        let number = self.keys.len();
        self.keys.push(Key::new(format!("key-{number:02}")));
        number
    }

    /// Some clients have failed over from their home. None uses a context at a site that is behind its session.
    fn draw_request(&mut self, at: usize, number: usize) -> Request {
        let home = if self.rng.chance(700) { at } else { self.rng.index(SITES) };
        let writer = Writer { login: LOGINS[self.rng.index(LOGINS.len())], home };
        let current = self.read(at, number);
        let key = &self.keys[number];
        let usable = key.reads.iter().rev().filter(|read| current.applied.includes_all(&read.applied)).take(2);
        let reads: Vec<&Read> = usable.chain([&current]).collect();
        let read = reads[self.rng.index(reads.len())].clone();
        let has_room = key.lifetimes() < LIFETIMES_MAX;
        let renewal = Verb::Renew(self.rng.weighted(&[(Some(15_000), 2), (Some(60_000), 2), (None, 1)]));
        // The laws do not cover a renewal that shortens a lifetime.
        let renewed_ms = renewal.deadline_ms(self.sites.true_ms());
        let can_renew = has_room && current.deadline_ms.is_some_and(|deadline_ms| deadline_ms < renewed_ms);
        let verb = match self.rng.below(12) {
            0..4 if can_renew => return Request { writer, verb: renewal, basis: Basis::Plain },
            4..6 if !read.shown.is_empty() => return Request { writer, verb: Verb::Update, basis: Basis::Read(read) },
            6..9 => Verb::Delete,
            _ if has_room => Verb::Put(self.rng.weighted(&[(None, 1), (Some(4_000), 1), (Some(12_000), 1)])),
            _ => Verb::Put(None),
        };
        let basis = match self.rng.below(10) {
            0..5 => Basis::Plain,
            5 => Basis::Replace,
            _ => Basis::Read(read),
        };
        Request { writer, verb, basis }
    }

    fn send(&mut self, at: usize, number: usize, request: Request) -> Checked {
        self.sites.pass_millisecond();
        let before = self.read(at, number);
        let name = self.keys[number].name.clone();
        let result = self.sites.ask(at, |tag| request.input(tag, &name))?;
        let after = self.read(at, number);
        if let Err(refusal) = result {
            self.note(&format!("site {at}, {name}, {request} -> {refusal}"));
            self.judge(self.keys[number].check_refusal(self.kind, &request, &before, &refusal));
            return Ok(());
        }
        // The response to the delete of an absent key has no GTID.
        let added = after.applied.since(&before.applied);
        let dot = added.iter().filter(|dot| dot.origin.server_id == at as u32 + 1).max();
        self.note(&format!("site {at}, {name}, {request} -> {dot:?}, leaves {:?}", after.held));
        let at_ms = self.sites.true_ms();
        let key = &self.keys[number];
        let known = key.known(&before.applied);
        let mut operation = Operation {
            deadline: Deadline::exactly(request.verb.deadline_ms(at_ms)),
            request,
            dot,
            at_ms,
            before,
            cleared: key.cleared[at].clone(),
            met_long_absence: false,
            descent: Descent::default(),
        };
        operation.inherit(&known, &after);
        self.keys[number].operations.push(operation);
        self.check_sites();
        Ok(())
    }

    fn pass(&mut self, duration_ms: u64) -> Checked {
        self.sites.pass(duration_ms)?;
        self.check_sites();
        Ok(())
    }

    fn cut(&mut self, at: usize, is_cut: bool) -> Checked {
        self.note(&format!("site {at} is {}", if is_cut { "cut off" } else { "connected" }));
        self.sites.cut(at, is_cut)?;
        if is_cut {
            self.divided_since_ms.get_or_insert(self.sites.true_ms());
            return Ok(());
        }
        self.await_links()
    }

    fn stop(&mut self, at: usize) -> Checked {
        self.note(&format!("site {at} stops"));
        self.divided_since_ms.get_or_insert(self.sites.true_ms());
        self.sites.stop(at)
    }

    fn start(&mut self, at: usize) -> Checked {
        self.note(&format!("site {at} runs"));
        // No process starts in the millisecond in which the last one wrote.
        self.sites.pass_millisecond();
        self.sites.start(at)?;
        self.await_links()
    }

    /// Waits until all reachable sites are linked, and have caught up.
    fn await_links(&mut self) -> Checked {
        let reachable = self.sites.running().filter(|site| !site.is_cut).count();
        // Each attempt fails by chance.
        for _ in 0..50 {
            if self.sites.links() == reachable * reachable.saturating_sub(1) / 2 {
                break;
            }
            self.pass(100)?;
        }
        self.pass(1_000)?;
        self.divided_since_ms.take_if(|_| reachable == SITES);
        Ok(())
    }

    fn read(&self, at: usize, number: usize) -> Read {
        Read::at(self.sites.get(at), self.kind, &self.keys[number].name)
    }

    fn observe(&self, at: usize, number: usize) -> Observation<'_> {
        let key = &self.keys[number];
        let read = self.read(at, number);
        let known = if self.is_over { key.operations.iter().collect() } else { key.known(&read.applied) };
        Observation { kind: self.kind, key, known, shown: read.shown, now_ms: self.sites.true_ms() }
    }

    fn check_sites(&mut self) {
        self.note_long_absence();
        let running: Vec<usize> = (0..SITES).filter(|at| self.sites.get(*at).is_running()).collect();
        for &at in &running {
            let site = self.sites.get(at);
            let digest = |site: &Site| site.replica().frontier().digest.total();
            let is_equal =
                self.sites.running().all(|other| other.applied() != site.applied() || digest(other) == digest(site));
            for key in self.keys.iter_mut().filter(|key| !requests::is_stored(site, &key.name)) {
                key.cleared[at] = site.applied().clone();
            }
            self.judge_at(
                at,
                require(laws::SITES_CONVERGE, is_equal, || "an equal applied-set has another digest".to_owned()),
            );
            for number in 0..self.keys.len() {
                for result in self.observe(at, number).check_values() {
                    self.judge_at(at, result);
                }
            }
        }
    }

    /// Marks the operations that a site is missing, if the sites have been divided for the grace period.
    fn note_long_absence(&mut self) {
        let is_long = self.divided_since_ms.is_some_and(|since_ms| self.sites.true_ms() >= since_ms + self.grace_ms);
        for operation in self.keys.iter_mut().flat_map(|key| &mut key.operations).filter(|_| is_long) {
            operation.met_long_absence |= !(0..SITES).all(|at| operation.is_applied(self.sites.get(at).applied()));
        }
    }

    fn check_swept(&mut self, at: usize, number: usize) {
        let name = &self.keys[number].name;
        let is_stored = requests::is_stored(self.sites.get(at), name);
        let result = require(laws::ABSENT_KEYS_LEAVE_NOTHING, !is_stored, || format!("{name} is still stored"));
        self.judge_at(at, result);
    }

    fn note(&mut self, what: &str) {
        self.trace.push(format!("{:7.3} s  {what}", self.sites.elapsed_ms() as f64 / 1e3));
    }

    fn judge_at(&mut self, at: usize, result: Checked) {
        self.judge(result.map_err(|found| Violation::new(found.invariant, format!("site {at}: {}", found.what))));
    }

    /// Keeps the first violation of each law. The history continues, so that one law does not mask another.
    fn judge(&mut self, result: Checked) {
        let Err(Violation { invariant, what }) = result else { return };
        if self.violations.iter().all(|earlier| earlier.invariant != invariant) {
            let now_ms = self.sites.true_ms();
            let steps = self.trace.join("\n");
            let what = format!("seed {}, {:?}:\n{steps}\nat {now_ms}, {what}", self.seed, self.kind);
            self.violations.push(Violation::new(invariant, what));
        }
    }
}

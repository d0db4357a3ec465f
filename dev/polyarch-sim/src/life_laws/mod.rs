//! Random histories of documents and Redis keys that are created, edited, removed and renewed.
//!
//! Three sites run the production replica and store. They are cut off, and write after a restart that has cost them the
//! time. A second cluster receives the same requests, and never sweeps. After each step, what the sites return is
//! compared with that cluster and with the [laws], which know what clients did and saw, and none of the merge rules.

pub mod laws;
mod lives;
mod requests;

use polyarch_crdt::expiry::NEVER;
use polyarch_model::cluster::level::Level;
use polyarch_protocol::CoordinationConfig;

use self::lives::{Basis, Known, Lives, Operation};
pub use self::requests::Subject;
use self::requests::{Object, Read, Request, Verb};
use crate::deadlines::forms::write_of;
use crate::invariants::{Checked, Violation, require};
use crate::rng::Rng;
use crate::sites::{SITES, Site, Sites};

const KEYS: usize = 3;
const STEPS_PER_KEY: usize = 24;
const MEMBERS: [&str; 2] = ["x", "y"];
const ELEMENT: Object = Object::Element(0);
/// A key keeps this many ended lives for a late renewal.
const LIFETIMES_MAX: usize = 4;
/// The sites need no longer to link and catch up.
const LINK_MS: u64 = 2_000;
/// The sweeper needs no longer to remove a key.
const SWEEP_MS: u64 = 8_000;
const LOST_CLOCK_ERROR_MS: i64 = -7_200_000;

/// What happens to the sites of a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Faults {
    /// Each request finds all earlier ones.
    None,
    /// Cuts and lost clocks.
    All,
}

/// Runs the history of a seed in a cluster that is initialized at an upgrade level. Returns the number of its writes.
///
/// # Errors
/// The violations after the first step that has any, with the steps.
pub fn run(seed: u64, subject: Subject, faults: Faults, level: Level) -> Result<usize, Vec<Violation>> {
    let mut history = History::new(seed, subject, faults);
    let result = history.form(level).and_then(|()| history.wander());
    let mut violations = history.violations;
    violations.extend(result.err());
    for violation in &mut violations {
        violation.what = format!("seed {seed}, {subject:?}:\n{}\n{}", history.trace.join("\n"), violation.what);
    }
    if violations.is_empty() { Ok(history.keys.iter().map(Vec::len).sum()) } else { Err(violations) }
}

/// Lets the elements of a document come and go while a member is away.
///
/// # Errors
/// If the document grows.
pub fn churn(subject: Subject, level: Level) -> Checked {
    let mut sites = Sites::new(Rng::new(0), CoordinationConfig::default().expiry_grace_ms);
    sites.form(level, subject.setup())?;
    sites.cut(2, true)?;
    let mut send = |verb, object| -> Result<usize, Violation> {
        let result = sites.ask(0, |tag| subject.input(tag, "board", Request { verb, object, ttl_ms: None }, 0))?;
        result.map_err(|refusal| Violation::new("script", refusal.to_string()))?;
        Ok(requests::stored_siblings(sites.get(0), "board"))
    };
    send(Verb::Create("x"), Object::Key)?;
    let mut sizes = Vec::new();
    for element in (0..50).map(Object::Element) {
        send(Verb::Create("x"), element)?;
        send(Verb::Edit("y"), element)?;
        sizes.push(send(Verb::Remove, element)?);
    }
    require(laws::COST_FOLLOWS_CONTENTS, sizes.last() <= sizes.first(), || format!("it had {sizes:?} siblings"))
}

struct History {
    rng: Rng,
    subject: Subject,
    faults: Faults,
    has_lifetimes: bool,
    sites: Sites,
    unswept: Sites,
    /// The operations of each key.
    keys: Vec<Vec<Operation>>,
    trace: Vec<String>,
    violations: Vec<Violation>,
}

impl History {
    fn new(seed: u64, subject: Subject, faults: Faults) -> Self {
        let mut rng = Rng::stream(seed, "life laws", &[]);
        // With equal random numbers, both clusters have the same links at all times.
        let sites_seed = rng.bits();
        let sites = || Sites::new(Rng::new(sites_seed), CoordinationConfig::default().expiry_grace_ms);
        Self {
            rng,
            subject,
            faults,
            has_lifetimes: !subject.is_document() || !seed.is_multiple_of(3),
            sites: sites(),
            unswept: sites().without_sweeps(),
            keys: vec![Vec::new(); KEYS],
            trace: Vec::new(),
            violations: Vec::new(),
        }
    }

    fn form(&mut self, level: Level) -> Checked {
        let subject = self.subject;
        self.in_both(|sites| sites.form(level, subject.setup()))
    }

    fn wander(&mut self) -> Checked {
        for key in (0..KEYS).flat_map(|key| [key; STEPS_PER_KEY]) {
            let at = self.rng.index(SITES);
            match self.rng.below(10) {
                0..6 => self.request(at, key)?,
                6 | 7 if self.faults == Faults::All => self.cut(at, !self.sites.get(at).is_cut)?,
                _ => {
                    let duration_ms = self.rng.weighted(&[(200, 1), (3_000, 3), (9_000, 2)]);
                    self.in_both(|sites| sites.pass(duration_ms))?;
                }
            }
            self.check_sites();
            if !self.violations.is_empty() {
                return Ok(());
            }
        }
        self.end()
    }

    /// Once all sites are connected, the sweeper leaves nothing of an absent document without remnants.
    fn end(&mut self) -> Checked {
        (0..SITES).try_for_each(|at| self.cut(at, false))?;
        let mut absent: Vec<String> = (0..KEYS).map(name).collect();
        absent.retain(|key| self.subject.is_document() && self.subject.read(self.sites.get(0), key) == Read::default());
        self.in_both(|sites| sites.pass(SWEEP_MS))?;
        self.check_sites();
        absent.retain(|key| self.sites.running().any(|site| requests::stored_siblings(site, key) > 0));
        require(laws::COST_FOLLOWS_CONTENTS, absent.is_empty(), || format!("{absent:?} are still stored"))
    }

    fn cut(&mut self, at: usize, is_cut: bool) -> Checked {
        self.note(&format!("site {at} is {}", if is_cut { "cut off" } else { "connected" }));
        self.in_both(|sites| {
            sites.cut(at, is_cut)?;
            sites.pass(if is_cut { 0 } else { LINK_MS })
        })
    }

    fn request(&mut self, at: usize, key: usize) -> Checked {
        self.sites.pass_millisecond();
        self.unswept.pass_millisecond();
        let Some(basis) = self.basis(at, key).filter(|_| self.is_in_step(at, key)) else { return Ok(()) };
        let request = self.draw_request(at, key, &basis);
        // A site without the time would return the lives that have expired.
        let has_none_expired = self.keys[key].iter().all(|one| one.deadline_ms() > self.sites.true_ms());
        let can_be_undated = self.faults == Faults::All && matches!(request.verb, Verb::Edit(_)) && has_none_expired;
        let is_undated = can_be_undated && self.rng.chance(150);
        if is_undated {
            self.note(&format!("site {at} restarts without the time"));
            self.in_both(|sites| {
                sites.stop(at)?;
                sites.set_clock(at, LOST_CLOCK_ERROR_MS)?;
                sites.start(at)
            })?;
        }
        self.send(at, key, request, basis, is_undated)?;
        if is_undated {
            self.in_both(|sites| sites.set_clock(at, 0).and_then(|()| sites.pass(LINK_MS)))?;
        }
        Ok(())
    }

    /// The lives that a site has of a key. `None` if the laws leave one open.
    fn basis(&self, at: usize, key: usize) -> Option<Basis> {
        let site = self.sites.get(at);
        let known = self.known(site, key);
        if self.subject.is_document() {
            return Some(Basis { key: known.lives_of(Object::Key)?, element: known.lives_of(ELEMENT)? });
        }
        let lives = known.lives_of_atoms(&self.subject.read(site, &name(key)).shown)?;
        Some(Basis { key: lives, element: Lives::new() })
    }

    fn draw_request(&mut self, at: usize, key: usize, basis: &Basis) -> Request {
        let known = self.known(self.sites.get(at), key);
        let has_deadline =
            basis.key.iter().flat_map(|life| known.statements(*life)).all(|one| one.deadline_ms() < NEVER);
        let member = MEMBERS[self.rng.index(MEMBERS.len())];
        let lifetimes = self.keys[key].iter().filter(|one| one.request.ttl_ms.is_some()).count();
        let can_expire = self.has_lifetimes && lifetimes < LIFETIMES_MAX;
        let drawn_ms = self.rng.weighted(&[(Some(3_000), 1), (Some(8_000), 1), (Some(25_000), 1), (None, 1)]);
        let ttl_ms = drawn_ms.filter(|_| can_expire);
        let object = if self.subject.is_document() && self.rng.chance(330) { ELEMENT } else { Object::Key };
        let (verb, object, ttl_ms) = match self.rng.below(4) {
            _ if basis.key.is_empty() => (Verb::Create(member), Object::Key, ttl_ms),
            0 if ttl_ms.is_some() || has_deadline => (Verb::Renew, Object::Key, ttl_ms),
            _ if object == ELEMENT && basis.element.is_empty() => (Verb::Create(member), object, None),
            1 => (Verb::Remove, object, None),
            _ if self.subject == Subject::String => (Verb::Create(member), object, ttl_ms),
            _ => (Verb::Edit(member), object, None),
        };
        Request { verb, object, ttl_ms }
    }

    fn send(&mut self, at: usize, key: usize, request: Request, mut basis: Basis, is_undated: bool) -> Checked {
        let (subject, atom) = (self.subject, self.keys[key].len());
        let saw = self.sites.get(at).applied().clone();
        let input = |tag| subject.input(tag, &name(key), request, atom);
        self.note(&format!("site {at}, {}, atom {atom}: {request:?}", name(key)));
        let write = |sites: &mut Sites| {
            let response = sites.ask(at, input)?.map_err(|refusal| Violation::new("script", refusal.to_string()))?;
            write_of(response)
                .map(|(dot, _)| dot)
                .ok_or_else(|| Violation::new("script", "it wrote nothing".to_owned()))
        };
        let (dot, unswept_dot) = (write(&mut self.sites)?, write(&mut self.unswept)?);
        let mut replaced = Lives::new();
        match (request.verb, request.object) {
            (Verb::Create(_), Object::Key) => replaced = std::mem::replace(&mut basis.key, [atom].into()),
            (Verb::Create(_), Object::Element(_)) => basis.element = [atom].into(),
            (Verb::Edit(_) | Verb::Remove | Verb::Renew, _) => {}
        }
        let at_ms = self.sites.true_ms();
        self.keys[key].push(Operation { atom, request, dot, unswept_dot, saw, at_ms, is_undated, basis, replaced });
        Ok(())
    }

    /// Whether a site has the same operations of a key in both clusters. Sweeps can delay a delivery.
    fn is_in_step(&self, at: usize, key: usize) -> bool {
        let [applied, unswept] = [&self.sites, &self.unswept].map(|sites| sites.get(at).applied());
        self.keys[key].iter().all(|one| applied.includes(one.dot) == unswept.includes(one.unswept_dot))
    }

    fn known(&self, site: &Site, key: usize) -> Known<'_> {
        let operations = self.keys[key].iter().filter(|one| site.applied().includes(one.dot)).collect();
        Known { operations, now_ms: self.sites.true_ms() }
    }

    fn check_sites(&mut self) {
        for (at, key) in (0..SITES).flat_map(|at| (0..KEYS).map(move |key| (at, key))) {
            let [read, unswept] =
                [&self.sites, &self.unswept].map(|sites| self.subject.read(sites.get(at), &name(key)));
            let mut found = laws::check(self.subject, &self.known(self.sites.get(at), key), &read);
            let differs = || format!("it is {read:?}, and {unswept:?} without sweeps");
            found.extend(
                require(laws::SWEEPS_CHANGE_NO_READ, read == unswept || !self.is_in_step(at, key), differs).err(),
            );
            for Violation { invariant, what } in found {
                self.violations.push(Violation::new(invariant, format!("site {at}, {}: {what}", name(key))));
            }
        }
    }

    fn in_both(&mut self, step: impl Fn(&mut Sites) -> Checked) -> Checked {
        step(&mut self.sites).and_then(|()| step(&mut self.unswept))
    }

    fn note(&mut self, what: &str) {
        self.trace.push(format!("{:7.3} s  {what}", self.sites.elapsed_ms() as f64 / 1e3));
    }
}

fn name(key: usize) -> String {
    format!("key-{key}")
}

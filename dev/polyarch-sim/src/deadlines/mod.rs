//! Random histories of writes, lifetimes and renewals under wrong clocks.
//!
//! Three sites run the production replica and store. They are cut off, restarted and restored. Their clocks start in 1970,
//! continue from a shutdown, run ahead, are set while the node runs or is stopped, and jump after a pause. After each
//! step, what the sites return is compared with the [laws], which know the true time and none of the merge rules.

pub(crate) mod forms;
pub mod laws;

use std::collections::BTreeSet;

use polyarch_model::cluster::level::Level;
use polyarch_protocol::CoordinationConfig;

use self::forms::{FORMS, Form, Request};
use self::laws::{Key, Operation};
use crate::disk::Image;
use crate::invariants::{Checked, Violation, require};
use crate::rng::Rng;
use crate::sites::{SITES, Sites};

const STEPS: usize = 70;
const HOUR_MS: i64 = 3_600_000;
const LIFETIMES_MS: [u64; 4] = [8_000, 15_000, 60_000, 86_400_000];
/// A write keeps the expired contents of this many lifetimes of a key.
const LIFETIMES_MAX: usize = 4;
const WRITES_MAX: usize = 30;

/// What happens to the clocks of a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Clocks {
    Right,
    /// Only errors that the node can detect.
    Lost,
    Any,
}

/// Runs the history of a seed, and returns its number of acknowledged requests.
///
/// # Errors
/// The law that was violated, with the steps.
pub fn run(seed: u64) -> Result<usize, Violation> {
    let mut history = History::new(seed);
    match history.wander() {
        Ok(()) => Ok(history.keys.iter().map(Key::len).sum()),
        Err(Violation { invariant, what }) => {
            Err(Violation::new(invariant, format!("seed {seed}:\n{}\n{what}", history.trace.join("\n"))))
        }
    }
}

struct History {
    rng: Rng,
    clocks: Clocks,
    sites: Sites,
    /// The first one never gets a deadline.
    keys: Vec<Key>,
    backups: Vec<Image>,
    trace: Vec<String>,
}

impl History {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::stream(seed, "deadlines", &[]);
        let clocks = [Clocks::Right, Clocks::Lost, Clocks::Any][seed as usize % 3];
        let expiring: Vec<Form> = FORMS.into_iter().filter(|form| form.can_expire()).collect();
        let mut keys = vec![Key::new(FORMS[rng.index(FORMS.len())], 0)];
        keys.extend((1..5).map(|number| Key::new(expiring[rng.index(expiring.len())], number)));
        let sites = Sites::new(rng.fork(), CoordinationConfig::default().expiry_grace_ms);
        Self { rng, clocks, sites, keys, backups: Vec::new(), trace: Vec::new() }
    }

    fn wander(&mut self) -> Checked {
        self.sites.form(Level::NEWEST, forms::setup())?;
        for _ in 0..STEPS {
            let at = self.rng.index(SITES);
            match self.rng.below(20) {
                0..10 => self.request(at)?,
                10..13 => self.wait()?,
                13 | 14 => self.cut_or_heal(at)?,
                15 | 16 => self.stop_or_start(at)?,
                17 => self.back_up_or_restore(at)?,
                _ => self.disturb_clock(at)?,
            }
            self.check_sites()?;
        }
        self.end()
    }

    fn note(&mut self, what: &str) {
        self.trace.push(format!("{:7.1} s  {what}", self.sites.elapsed_ms() as f64 / 1e3));
    }

    fn check_sites(&mut self) -> Checked {
        for site in self.sites.running() {
            laws::check_clock(site)?;
            self.keys.iter().try_for_each(|key| key.check_contents(&self.sites, site))?;
        }
        Ok(())
    }

    fn request(&mut self, at: usize) -> Checked {
        let number = self.rng.index(self.keys.len());
        let key = &self.keys[number];
        if !self.sites.get(at).is_running() || key.len() == WRITES_MAX {
            return Ok(());
        }
        let is_absent = key.form.read(self.sites.get(at), &key.name).atoms.is_empty();
        let ttl_ms = LIFETIMES_MS[self.rng.index(LIFETIMES_MS.len())];
        let atom = key.len();
        let request = match self.rng.below(10) {
            _ if number == 0 || key.lifetimes() == LIFETIMES_MAX => Request::Add { atom, ttl_ms: None },
            _ if key.len() == 0 => Request::Add { atom, ttl_ms: Some(LIFETIMES_MS[0]) },
            0..4 => Request::Add { atom, ttl_ms: None },
            _ if is_absent => Request::Add { atom, ttl_ms: Some(ttl_ms) },
            4..6 => Request::Add { atom, ttl_ms: Some(ttl_ms) },
            6..9 => Request::Renew(Some(ttl_ms)),
            _ => Request::Renew(None),
        };
        self.send(at, number, request)
    }

    fn send(&mut self, at: usize, number: usize, request: Request) -> Checked {
        let Key { form, name, .. } = self.keys[number].clone();
        let mut operation = Operation::begin(&self.sites, self.sites.get(at), &self.keys[number], request);
        let result = self.sites.ask(at, |tag| form.input(tag, &name, request))?;
        let after = form.read(self.sites.get(at), &name);
        let outcome = result.as_ref().map_or_else(ToString::to_string, |_| after.to_string());
        self.note(&format!("site {at}, {name} as {form:?}: {request:?} -> {outcome}"));
        operation.check_outcome(&result, &after)?;
        if let Some((dot, hlc)) = result.ok().and_then(forms::write_of) {
            operation.finish(dot, hlc, after);
            self.keys[number].push(operation);
        }
        Ok(())
    }

    fn wait(&mut self) -> Checked {
        let duration_ms = self.rng.weighted(&[(200, 1), (3_000, 2), (12_000, 2)]);
        self.sites.pass(duration_ms)
    }

    fn cut_or_heal(&mut self, at: usize) -> Checked {
        let is_cut = !self.sites.get(at).is_cut;
        self.note(&format!("site {at} is {}", if is_cut { "cut off" } else { "connected" }));
        self.sites.cut(at, is_cut)
    }

    fn stop_or_start(&mut self, at: usize) -> Checked {
        if self.sites.get(at).is_running() {
            self.note(&format!("site {at} stops"));
            self.sites.stop(at)?;
            if self.rng.chance(500) {
                return Ok(());
            }
        }
        match (self.clocks, self.rng.below(4)) {
            (Clocks::Lost | Clocks::Any, 0) => self.set_clock(at, -self.sites.true_ms().cast_signed())?,
            (Clocks::Lost | Clocks::Any, 1) => self.set_clock(at, 0)?,
            (Clocks::Any, 2) => self.set_clock(at, self.sites.get(at).error_since_shutdown_ms())?,
            _ => {}
        }
        self.note(&format!("site {at} starts"));
        // No process starts in the millisecond in which the last one wrote.
        self.sites.pass_millisecond();
        self.sites.start(at)
    }

    /// Restores this site, and perhaps a second one, if another has all their acknowledged writes.
    fn back_up_or_restore(&mut self, at: usize) -> Checked {
        if self.backups.is_empty() {
            self.note("all sites are backed up");
            self.backups = (0..SITES).map(|at| self.sites.get(at).image()).collect();
            return Ok(());
        }
        let witness = (at + 1) % SITES;
        if !self.keys.iter().all(|key| key.is_complete_at(self.sites.get(witness))) {
            return Ok(());
        }
        let restored = BTreeSet::from([at, (at + 2 * self.rng.index(2)) % SITES]);
        self.note(&format!("the sites {restored:?} are restored while site {witness} is cut off"));
        self.sites.cut(witness, true)?;
        restored.iter().try_for_each(|at| self.sites.stop(*at))?;
        // Within one millisecond, a stream would get the same id twice.
        self.sites.pass(200)?;
        restored.iter().try_for_each(|at| self.sites.restore(*at, &self.backups[*at]))
    }

    fn disturb_clock(&mut self, at: usize) -> Checked {
        let site = self.sites.get(at);
        match (self.clocks, self.rng.below(6)) {
            (Clocks::Right, _) => {}
            (_, 0) => self.set_clock(at, -2 * HOUR_MS)?,
            (Clocks::Any, 1) => self.set_clock(at, 10 * HOUR_MS)?,
            (Clocks::Any, 2) => {
                let duration_ms = self.rng.weighted(&[(10_000, 1), (90_000, 1)]);
                self.note(&format!("all machines are paused for {duration_ms} ms"));
                self.sites.pause_all(duration_ms)?;
            }
            (Clocks::Any, 3) if site.is_running() && site.error_ms == 0 => {
                self.note(&format!("site {at} resets its timestamps"));
                self.sites.reset_timestamps(at)?;
            }
            _ => self.set_clock(at, 0)?,
        }
        Ok(())
    }

    fn set_clock(&mut self, at: usize, error_ms: i64) -> Checked {
        if self.sites.get(at).error_ms == error_ms {
            return Ok(());
        }
        self.note(&format!("the clock of site {at} is off by {error_ms} ms"));
        self.sites.set_clock(at, error_ms)
    }

    /// Once all is well, a deadline removes a whole key, for good, and the sweeper leaves nothing of it.
    fn end(&mut self) -> Checked {
        self.note("all sites run with correct clocks");
        for at in 0..SITES {
            self.set_clock(at, 0)?;
            self.sites.start(at)?;
            self.sites.cut(at, false)?;
        }
        self.sites.pass(5_000)?;
        (0..SITES).try_for_each(|at| self.sites.reset_timestamps(at))?;
        self.sites.pass(3_000)?;
        self.check_sites()?;
        let at = self.rng.index(SITES);
        for number in 1..self.keys.len() {
            self.send(at, number, Request::Renew(Some(100)))?;
        }
        self.sites.pass(200)?;
        for number in 1..self.keys.len() {
            let Key { form, name, .. } = self.keys[number].clone();
            let atom = self.keys[number].len();
            self.send(at, number, Request::Add { atom, ttl_ms: Some(100) })?;
            let atoms = form.read(self.sites.get(at), &name).atoms;
            require(laws::COMMANDS_HAVE_THEIR_EFFECT, atoms == [atom].into(), || format!("{name} has {atoms:?}"))?;
        }
        self.sites.pass(15_000)?;
        self.check_sites()?;
        self.keys[1..].iter().try_for_each(|key| key.check_swept(self.sites.get(at)))
    }
}

//! The history of one key as a script, such as `put old; sync; bad put wrong; @1 delete`. The oracle prints its
//! failures in this form.

use polyarch_crdt::Dot;
use polyarch_model::cluster::level::Level;
use polyarch_undo::KeyOutcome;

use crate::rounds::Undo;
use crate::sites::{Data, HOUR_MS, Sites};
use crate::support::Node;

/// A step of a script that writes. It runs at site 0, unless it begins with `@` and another site.
pub(crate) struct Write<'a> {
    pub(crate) site: usize,
    /// Whether the undo selects it.
    pub(crate) is_bad: bool,
    pub(crate) operation: &'a str,
}

pub(crate) struct Case {
    sites: Sites,
    key: String,
    /// The selected writes.
    pub(crate) bad: Vec<Dot>,
    /// Whether the undo trusts the other writes.
    pub(crate) trusts: bool,
}

/// Runs a step that concerns all keys, or returns the write that it is.
pub(crate) fn begin_step<'a>(sites: &mut Sites, step: &'a str) -> Option<Write<'a>> {
    sites.advance();
    match step.split(' ').collect::<Vec<_>>()[..] {
        ["sync"] => sites.synchronize(),
        ["sweep"] => sites.sweep(),
        ["upgrade"] => sites.finish_upgrade(),
        ["wait"] => sites.cluster.nodes.iter_mut().for_each(|node| node.advance(6_000)),
        ["declare", pattern, form] => sites.declare(pattern, form),
        ["send", from, to] => sites.send(from.parse().unwrap(), to.parse().unwrap()),
        _ => {
            let (site, rest) = step.strip_prefix('@').and_then(|rest| rest.split_once(' ')).unwrap_or(("0", step));
            let operation = rest.trim_start_matches("bad ");
            return Some(Write { site: site.parse().unwrap(), is_bad: operation != rest, operation });
        }
    }
    None
}

/// Runs a script and its undo, and compares [`Case::undo`].
#[track_caller]
pub(crate) fn expect(data: Data, script: &str, expected: &str) {
    assert_eq!(Case::new(data).run(script).undo(0), expected, "{script}");
}

/// Like [`expect`], for a script whose undo changes nothing unless it trusts the other writes.
#[track_caller]
pub(crate) fn expect_doubt(data: Data, script: &str, if_trusted: &str) {
    let mut case = Case::new(data);
    let before = case.run(script).read();
    assert_eq!(case.undo(0), format!("unresolved: {before}"), "{script}");
    case.trusts = true;
    assert_eq!(case.undo(0), if_trusted, "{script}");
}

impl Case {
    pub(crate) fn new(data: Data) -> Self {
        Self::at_level(data, Level::NEWEST)
    }

    pub(crate) fn at_level(data: Data, level: Level) -> Self {
        let key = format!("{}/k", data.keyspaces()[0]);
        Self { sites: Sites::new(data, level), key, bad: Vec::new(), trusts: false }
    }

    pub(crate) fn node(&self, site: usize) -> &Node {
        &self.sites.cluster.nodes[site]
    }

    #[track_caller]
    pub(crate) fn run(&mut self, script: &str) -> &mut Self {
        for step in script.split(';').map(str::trim) {
            let Some(write) = begin_step(&mut self.sites, step) else { continue };
            let dot = self.sites.write(write.site, &self.key, write.operation);
            assert!(dot.is_some(), "`{step}` has no effect");
            self.bad.extend(dot.filter(|_| write.is_bad));
        }
        self
    }

    /// Runs the undo at a site that has all writes. Returns the outcome, and then [`Case::read`].
    #[track_caller]
    pub(crate) fn undo(&mut self, site: usize) -> String {
        self.run("sync");
        let node = &mut self.sites.cluster.nodes[site];
        let undo = Undo::run(node, &self.bad, self.trusts);
        assert_eq!(undo.failures, []);
        assert!(
            Undo::plan(node, &self.bad, self.trusts).outcome("k").is_none_or(|one| !one.has_write()),
            "a repetition would write"
        );
        let outcome = undo.outcome("k").map_or("unchanged", KeyOutcome::name);
        let remark = if undo.is_uncertain("k") { ", uncertain" } else { "" };
        format!("{outcome}{remark}: {}", self.read())
    }

    /// Runs the undo at a site that is cut off, as `--force` does.
    pub(crate) fn force_undo(&mut self, site: usize) {
        assert_eq!(Undo::run(&mut self.sites.cluster.nodes[site], &self.bad, self.trusts).failures, []);
    }

    /// The value, and its rounded time to live.
    pub(crate) fn read(&mut self) -> String {
        self.run("sync");
        let read = self.sites.read(0, &self.key);
        match read.deadline_ms {
            Some(deadline_ms) => {
                format!("{} for {}h", read.value, (deadline_ms - self.sites.now_ms()).div_ceil(HOUR_MS))
            }
            None if read.value.is_empty() => "absent".to_owned(),
            None => read.value,
        }
    }
}

//! The faults of a trial. After each, all nodes run and transactions commit again.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::trial::Trial;
use super::workload::APPENDS_IN_FLIGHT_MAX;
use crate::certified::group::other_voters;
use crate::coordination::ring::ALL;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// The leader reaches no other node until another voter leads.
    IsolateLeader,
    /// Two halves, or random directions of links, lose all datagrams.
    Partition,
    Pause,
    KillOne,
    KillAll,
    /// A voter returns from an image, while the only other voter with the last commits is unreachable.
    /// The third voter has seen it since the image was taken.
    Restore,
    /// As [`Fault::Restore`], but the third voter may not have seen it. These are the three faults that promise 43
    /// excludes for the default restart check.
    UnnoticedRestore,
    PowerCutOne,
    PowerCutAll,
}

impl Fault {
    /// The faults that the default restart check survives.
    pub(crate) const ALL: [Self; 8] = [
        Self::IsolateLeader,
        Self::Partition,
        Self::Pause,
        Self::KillOne,
        Self::KillAll,
        Self::Restore,
        Self::PowerCutOne,
        Self::PowerCutAll,
    ];

    pub(crate) fn needs_disks(self) -> bool {
        matches!(self, Self::PowerCutOne | Self::PowerCutAll)
    }
}

impl Trial {
    pub(crate) fn suffer(&mut self, fault: Fault) {
        let leader = self.leader_except(None);
        let victim = if self.rng.below(2) == 0 { leader } else { ALL[self.rng.below(4) as usize] };
        match fault {
            Fault::IsolateLeader => {
                self.isolate(leader);
                self.leader_except(Some(leader));
                self.wait_for_appends(40);
            }
            Fault::Partition => self.partition(),
            Fault::Pause => {
                self.cluster.node(victim).signal("STOP");
                self.hold();
                self.cluster.node(victim).signal("CONT");
            }
            Fault::KillOne | Fault::PowerCutOne => self.crash(&[victim], fault.needs_disks()),
            Fault::KillAll | Fault::PowerCutAll => self.crash(&ALL, fault.needs_disks()),
            Fault::Restore | Fault::UnnoticedRestore => self.restore(fault == Fault::Restore),
        }
        self.relay.heal();
        self.wait_for_appends(40);
    }

    /// The duration of a fault, which may or may not be enough for an election.
    fn hold(&mut self) {
        std::thread::sleep(Duration::from_millis(500 + self.rng.below(2_500)));
    }

    pub(super) fn isolate(&self, server_id: u32) {
        self.relay.rule_where(|from, to| from == server_id || to == server_id, |rules| rules.is_blocked = true);
    }

    fn partition(&mut self) {
        let (partner, directions) = (2 + self.rng.below(3) as u32, self.rng.next());
        let (is_split, side) = (self.rng.below(2) == 0, |id: u32| id == 1 || id == partner);
        let is_blocked = |from: u32, to: u32| match is_split {
            true => side(from) != side(to),
            false => (directions >> (4 * from + to)) & 1 == 1,
        };
        self.relay.rule_where(is_blocked, |rules| rules.is_blocked = true);
        self.hold();
    }

    fn crash(&mut self, victims: &[u32], cuts_power: bool) {
        let disks = || victims.iter().filter(|_| cuts_power).map(|id| &self.disks[*id as usize - 1]);
        disks().for_each(|disk| disk.cut_power());
        victims.iter().for_each(|id| self.cluster.node(*id).kill());
        disks().for_each(|disk| disk.power_on());
        if victims.len() == 1 {
            self.hold();
        }
        let first = self.rng.below(victims.len() as u64) as usize;
        victims.iter().cycle().skip(first).take(victims.len()).for_each(|id| self.cluster.node(*id).serve());
    }

    fn restore(&mut self, leaves_evidence: bool) {
        let (voter, image) = (self.restored, self.cluster.directory().join("image"));
        let data = self.cluster.node(voter).data_dir().canonicalize().expect("the data directory exists");
        self.cluster.node(voter).kill();
        replace(&image, &data);
        self.cluster.node(voter).serve();
        self.wait_until_all_vote();
        let [one, other] = other_voters(voter);
        let (witness, behind) = if self.leader_except(None) == one { (one, other) } else { (other, one) };
        if leaves_evidence {
            // Either `behind` leads and gets this voter's acknowledgements, or it follows this voter in a new term.
            self.isolate(witness);
            self.wait_for_appends(APPENDS_IN_FLIGHT_MAX + 1);
            self.relay.heal();
        }
        self.isolate(behind);
        self.wait_for_appends(20);

        self.cluster.node(voter).kill();
        replace(&data, &image);
        self.isolate(witness);
        self.relay.rule_where(|from, to| from != witness && to != witness, |rules| rules.is_blocked = false);
        self.cluster.node(voter).serve();
        self.hold();
    }
}

/// Replaces a directory with a durable copy of another.
fn replace(directory: &Path, source: &Path) {
    if directory.exists() {
        std::fs::remove_dir_all(directory).expect("the directory can be removed");
    }
    assert!(Command::new("cp").arg("-a").args([source, directory]).status().expect("cp exists").success());
    sync_tree(directory);
}

fn sync_tree(path: &Path) {
    if path.is_dir() {
        let entries = std::fs::read_dir(path).expect("the directory is readable");
        entries.for_each(|entry| sync_tree(&entry.expect("the entry is readable").path()));
    }
    std::fs::File::open(path).and_then(|file| file.sync_all()).expect("the copy can be synced");
}

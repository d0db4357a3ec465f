//! Taking images of disks, and restoring them.

use bytes::Bytes;

use super::World;
use super::faults::{Armed, End};
use crate::disk::Image;
use crate::evidence::Evidence;
use crate::history::NodeHistory;
use crate::invariants::{Checked, Violation};
use crate::scenario::LogRemoval;

/// The number of images that are kept of one node.
const IMAGES_MAX: usize = 3;

/// The images of a node's disk.
#[derive(Debug, Default)]
pub(super) struct Images {
    taken: Vec<Taken>,
    /// Whether the node's disk was ever replaced by an older one.
    pub(super) was_set_back: bool,
}

/// An image, with the history and the disk model of that time.
#[derive(Debug, Clone, Default)]
struct Taken {
    image: Image,
    history: NodeHistory,
    evidence: Evidence,
    confirmation: Option<Bytes>,
}

impl World {
    /// The node whose disk a fault replaces. In an ownership scenario it is always the same one.
    pub(super) fn disk_to_replace(&self, drawn: usize) -> usize {
        self.scenario.ownership.as_ref().map_or(drawn, |settings| settings.restored % self.members())
    }

    /// Takes an image of a disk, or restores an earlier one. Returns whether it restored one.
    pub(super) fn image_or_set_back(&mut self, at: usize) -> Result<bool, Violation> {
        let taken = self.images[at].taken.len();
        if taken == 0 || (taken < IMAGES_MAX && self.rng.chance(300)) || !self.is_known_outside(&[at]) {
            if taken < IMAGES_MAX {
                self.take_image(at);
            }
            return Ok(false);
        }
        let image = self.pick_image(at);
        self.set_back(at, image)?;
        Ok(true)
    }

    /// Restores every disk that has an image.
    pub(super) fn set_back_all(&mut self) -> Result<bool, Violation> {
        let all: Vec<usize> = (0..self.members()).filter(|at| !self.images[*at].taken.is_empty()).collect();
        let picked: Vec<_> = all.iter().map(|at| self.pick_image(*at)).collect();
        let is_known = |history: &NodeHistory| history.durable().seen().missing_of(&self.founding).is_none();
        let is_known = picked.iter().any(|taken| is_known(&taken.history)) || self.is_known_outside(&all);
        if all.len() < 2 || !is_known {
            return Ok(false);
        }
        for (at, image) in all.into_iter().zip(picked) {
            self.set_back(at, image)?;
        }
        Ok(true)
    }

    /// Restores a node's disk from an image, if it has one and that is allowed.
    pub(super) fn set_back_at_all(&mut self, at: usize) -> Result<bool, Violation> {
        if self.images[at].taken.is_empty() || !self.is_known_outside(&[at]) {
            return Ok(false);
        }
        let image = self.pick_image(at);
        self.set_back(at, image)?;
        Ok(true)
    }

    /// Replaces a node's disk with an empty one, so that its server id is reused.
    pub(super) fn lose_disk(&mut self, at: usize) -> Result<bool, Violation> {
        let is_known = self.is_known_outside(&[at]);
        if is_known {
            self.set_back(at, Taken::default())?;
        }
        Ok(is_known)
    }

    fn take_image(&mut self, at: usize) {
        if self.evidence[at].is_damaged() {
            return;
        }
        let confirmation = self.stored_confirmation(at);
        self.images[at].taken.push(Taken {
            confirmation,
            image: self.nodes[at].devices.image(),
            history: self.history.node(at).clone(),
            evidence: self.evidence[at].clone(),
        });
    }

    /// A random image. Some are kept to be used again.
    fn pick_image(&mut self, at: usize) -> Taken {
        let which = self.rng.index(self.images[at].taken.len());
        match self.rng.chance(400) {
            true => self.images[at].taken[which].clone(),
            false => self.images[at].taken.remove(which),
        }
    }

    /// Whether a node other than `these` has the cluster's initial write sets on a disk that is not corrupt.
    pub(super) fn is_known_outside(&self, these: &[usize]) -> bool {
        let is_sound = |other: &usize| !self.evidence[*other].is_damaged();
        let others = (0..self.members()).filter(|other| !these.contains(other)).filter(is_sound);
        others.into_iter().any(|other| self.history.node(other).durable().seen().missing_of(&self.founding).is_none())
    }

    fn set_back(&mut self, at: usize, Taken { image, history, evidence, confirmation }: Taken) -> Checked {
        // A truncated log cannot rebuild the state store.
        let is_cut_off = self.scenario.log_removal == LogRemoval::Cuts || evidence.is_cut_off;
        let with_state = is_cut_off || self.rng.chance(500);
        let server_id = self.nodes[at].server_id;
        self.note(format_args!("node {server_id} is set back to an image of its disk"));
        self.stop(at, End::Kill)?;
        self.nodes[at].devices.restore(&image, with_state);
        let before = std::mem::replace(&mut self.evidence[at], evidence);
        self.loses(at, history);
        self.replace_confirmation(at, confirmation);
        self.note_gone(&before);
        // The state store may have rolled back once before the image was taken, and the log reaches no further.
        self.armed[at] = Armed { has_rolled_back: true, ..Armed::default() };
        Ok(())
    }
}

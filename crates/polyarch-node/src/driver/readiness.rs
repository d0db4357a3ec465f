//! What the driver tells readers and probes about its ability to serve.

use std::sync::atomic::Ordering;

use super::catch_up::CatchUp;
use super::committer::Committer;
use crate::directory::availability_files::AvailabilityFiles;

pub(super) struct Readiness {
    files: AvailabilityFiles,
    catch_up: CatchUp,
}

impl Readiness {
    pub(super) fn new(files: AvailabilityFiles) -> Self {
        Self { files, catch_up: CatchUp::default() }
    }

    /// Call it after the records are published, so that a node that is ready shows all that it has received.
    pub(super) fn publish(&mut self, committer: &Committer) {
        self.publish_availability(committer);
        self.publish_catch_up(committer);
    }

    fn publish_availability(&mut self, committer: &Committer) {
        let availability = self.files.update(&committer.replica);
        let view = &committer.view;
        view.has_failed.store(committer.replica.has_failed(), Ordering::Relaxed);
        if view.availability.get() != availability {
            view.availability.set(availability);
            // Waiting watches and blocked commands must move to another node.
            view.wake();
            view.listeners.wake_all();
            view.waiters.wake_all();
            view.index_backlog.changed.notify_one();
        }
    }

    fn publish_catch_up(&mut self, committer: &Committer) {
        if self.catch_up.is_over() {
            return;
        }
        let Committer { replica, view, started, .. } = committer;
        self.catch_up.update(started.elapsed(), replica.is_missing_a_member(), || replica.is_behind_a_member());
        view.has_caught_up.store(self.catch_up.is_over(), Ordering::Release);
    }
}

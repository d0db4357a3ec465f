//! The text of the alarm `disk-full`: what keeps the node from freeing space, and what an operator can do about it.

use polyarch_model::api::event::Event;
use polyarch_store::SpaceDeficit;

use super::committer::Committer;

/// What holds the space of a full disk.
#[derive(Debug, Default)]
pub(super) struct Obstacles {
    /// Measured with each request, because the need changes with each checkpoint.
    deficit: Option<SpaceDeficit>,
    /// The size of the log, if only a change of `log_retention` releases it.
    kept_log_bytes: Option<u64>,
    /// The members for which closed segments of the log are kept.
    lagging: Vec<u32>,
    /// Why the last rewrite of the state store failed.
    rewrite_failure: Option<String>,
    is_too_full_to_replicate: bool,
}

impl Obstacles {
    pub(super) fn find(committer: &Committer, may_free_log: bool, rewrite_failure: Option<String>) -> Self {
        let replica = &committer.replica;
        let segments = replica.storage().segments();
        let mut lagging = Vec::new();
        if let [_, .., last] = &segments[..] {
            lagging.extend(replica.catalog().present());
            lagging.retain(|id| replica.applied_of(*id).is_none_or(|has| !has.includes_all(last.heads.applied())));
        }
        Self {
            deficit: replica.storage().write_deficit(),
            kept_log_bytes: (!may_free_log).then(|| segments.iter().map(|segment| segment.end.offset).sum()),
            lagging,
            rewrite_failure,
            is_too_full_to_replicate: replica.is_too_full_to_replicate() && replica.catalog().present().len() > 1,
        }
    }

    /// Adds the obstacles to the alarm of a full disk.
    pub(super) fn explain(&self, alarm: &mut Event) {
        let Event::DiskFull { reason } = alarm else { return };
        if let Some(SpaceDeficit { needed_bytes, free_bytes, .. }) = self.deficit {
            let needed_mib = needed_bytes.div_ceil(1 << 20);
            *reason += &format!(". {} MiB are free, and writes need at least {needed_mib} MiB", free_bytes >> 20);
        }
        if let Some(bytes) = self.kept_log_bytes {
            *reason += &format!(
                ". The log has {} MiB, and deletes do not shorten it; set `log_retention = \"members\"` and restart",
                bytes >> 20
            );
        } else if !self.lagging.is_empty() {
            let members: Vec<String> = self.lagging.iter().map(u32::to_string).collect();
            *reason += &format!(
                ". The log is kept for members that are missing it ({}); let them catch up, remove them, or lower \
                 `log_mib_max` and restart",
                members.join(", ")
            );
        }
        if let Some(failure) = &self.rewrite_failure {
            *reason += &format!(". Deleted records keep their space, because {failure}");
        }
        if self.is_too_full_to_replicate {
            *reason += ". The node has stopped replicating, so send deletes to it too";
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(obstacles: &Obstacles) -> String {
        let mut alarm = Event::DiskFull { reason: "no space".to_owned() };
        obstacles.explain(&mut alarm);
        alarm.to_string()
    }

    #[test]
    fn members_are_named_only_if_their_return_would_free_the_log() {
        assert!(text(&Obstacles::default()).ends_with("no space"));
        let lagging = Obstacles { lagging: vec![2, 3], ..Obstacles::default() };
        assert!(text(&lagging).contains("missing it (2, 3)"));
        let kept = text(&Obstacles { kept_log_bytes: Some(5 << 20), ..lagging });
        assert!(kept.contains("The log has 5 MiB") && !kept.contains("2, 3"), "{kept}");
    }
}

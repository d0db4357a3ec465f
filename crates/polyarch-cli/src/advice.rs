//! Advice for operators that appears in both the text and the JSON output.

use polyarch_client::{PauseCause, PausedView};

/// The hint for a value that is too long.
pub(crate) const VALUE_LIMIT: &str = "`value_bytes_max` under [limits] in the node's configuration limits a value: 1 MiB by default, less than 8 MiB at most";

/// The section of the manual that describes an alarm.
pub(crate) fn section(name: &str) -> String {
    format!("docs/reference/alarms.md#{name}")
}

/// The command that describes an alarm.
pub(crate) fn explain_command(name: &str) -> String {
    format!("polyarch alarms --explain {name}")
}

/// The action that resumes a quarantined feed.
pub(crate) fn quarantine_remedy(paused: &PausedView) -> String {
    match &paused.cause {
        PauseCause::Fork { .. } => {
            "one GTID has two payloads, because a machine was cloned while its node was running. `polyarch fork show` \
            shows where the branches diverged. Choose the branch to keep, and run `polyarch fork keep` for each member \
            that has the other branch"
                .to_owned()
        }
        PauseCause::Poison { .. } => {
            "if a newer version of polyarch wrote the write set, upgrade this node. Otherwise raise the named limit, or \
            check the disk of the sending member. Then run `polyarch quarantine retry`"
                .to_owned()
        }
        PauseCause::Waits { on } => format!("resume the feed of {on}; this feed resumes with it"),
    }
}

/// The option with which a command reaches the client's placement, with a leading space. It is empty for the root.
pub(crate) fn placement_option(client: &polyarch_client::Client) -> String {
    client.placement_name().map(|name| format!(" --placement {name}")).unwrap_or_default()
}

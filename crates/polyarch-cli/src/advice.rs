//! Advice for operators that appears in both the text and the JSON output.

use polyarch_client::{ConflictCause, ConflictRateView, HotKey, KeyspaceKind, PauseCause, PausedView};

use crate::terminal::escaped;

/// The remedy for writers that can be neither sent to one node nor merged.
pub(crate) const CERTIFICATION: &str =
    "Rejecting one of two concurrent writes requires certification, which no keyspace kind provides.";

/// The hint for a value that is too long.
pub(crate) const VALUE_LIMIT: &str = "`value_bytes_max` under [limits] in the node's configuration limits a value: 1 MiB by default, less than 16 MiB at most";

/// The section of the manual that describes an alarm.
pub(crate) fn section(name: &str) -> String {
    format!("docs/operations/alarms.md#{name}")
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
            shows where the histories diverged. Choose the branch to keep, and run `polyarch fork keep` for each member \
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

/// The remedies for a keyspace's conflicts, starting with the one for the likely cause.
pub(crate) fn conflict_remedies(rate: &ConflictRateView) -> Vec<String> {
    let keyspace = &rate.keyspace;
    let one_node = |writes: &str| {
        format!(
            "Send {writes} to one node, and to others only while it is down: `--node ADDRESS` on the command line, \
             `Client::builder(..).prefer(..)` in programs."
        )
    };
    let rule = |field: &str| {
        format!(
            "Choose a merge rule: `polyarch merge set {keyspace} '{field}=RULE'`. The command replaces all rules, so \
             repeat the current ones. `polyarch merge list {keyspace}` shows the current and the available rules."
        )
    };
    let any_rule = || (rate.kind == KeyspaceKind::Doc).then(|| rule("/FIELD"));
    let of_a_key = || one_node("all writes of one key (or of the whole keyspace)");
    match &rate.cause {
        ConflictCause::HotKey(HotKey { key, .. }) => {
            let of_it = one_node(&format!("all writes of `{}`", escaped(key)));
            [Some(of_it), any_rule(), Some(CERTIFICATION.to_owned())].into_iter().flatten().collect()
        }
        ConflictCause::SkewedClock { ahead, behind, .. } => {
            let clock = format!(
                "Set the clocks of members {ahead} and {behind}, and check their time synchronization. `polyarch status` \
                 shows the offsets."
            );
            [Some(clock), Some(of_a_key()), any_rule()].into_iter().flatten().collect()
        }
        ConflictCause::WithoutContext { .. }
        | ConflictCause::StaleContext { .. }
        | ConflictCause::WithoutOrStaleContext { .. } => vec![with_context(rate.kind)],
        ConflictCause::MissingRule { field } => vec![rule(pasted(field.as_str())), of_a_key()],
        ConflictCause::Unclear => {
            [Some(of_a_key()), any_rule(), Some(CERTIFICATION.to_owned())].into_iter().flatten().collect()
        }
    }
}

/// A field name for a command that users paste. Clients choose these names, so one that contains a quote or needs
/// escaping is replaced by a placeholder.
fn pasted(field: &str) -> &str {
    let is_plain = escaped(field.as_bytes()) == field && !field.contains('\'');
    if is_plain { field } else { "/FIELD" }
}

fn with_context(kind: KeyspaceKind) -> String {
    let how = match kind {
        KeyspaceKind::Doc => "`Client::update` in programs does both",
        _ => "`put --context` on the command line, `put_with` and `Record::shown` in programs",
    };
    format!("Read the key right before it is written, and write with the context of that read: {how}.")
}

//! Advice for operators that appears in both the text and the JSON output.

use polyarch_client::{ConflictCause, ConflictRateView, HotKey, KeyspaceKind, PauseCause, PausedView};

use crate::terminal::escaped;

/// The remedy for writers that can be neither sent to one node nor merged.
pub(crate) const CERTIFICATION: &str = "Where one of two such writes has to be refused, they need certification, which \
                                        no keyspace offers: docs/conflicts.md#have-fewer.";

/// Where it says what an alarm means, and what to do.
pub(crate) fn section(name: &str) -> String {
    format!("docs/operations/alarms.md#{name}")
}

/// The action that resumes a quarantined feed.
pub(crate) fn quarantine_remedy(paused: &PausedView) -> String {
    match &paused.cause {
        PauseCause::Fork { .. } => {
            "one GTID has two payloads: a disk was copied together with a running process. `polyarch fork \
            show` says where the histories part; find out which is right, and have the members that hold the \
            other go over to it with `polyarch fork keep`"
                .to_owned()
        }
        PauseCause::Poison { .. } => {
            "if another version of polyarch wrote it, upgrade this node; else raise the limit that is \
            named, or see to the disk of the member that sent it. Then `polyarch quarantine retry`"
                .to_owned()
        }
        PauseCause::Waits { on } => format!("see to {on}; this one goes on with it"),
    }
}

/// What ends the conflicts of a keyspace: what its likely cause calls for, then what else there is.
pub(crate) fn conflict_remedies(rate: &ConflictRateView) -> Vec<String> {
    let keyspace = &rate.keyspace;
    let one_node = |writes: &str| {
        format!(
            "Send {writes} to one node, and to others only while it is gone: `--node ADDRESS` on the command line, \
             `Client::builder(..).prefer(..)` in programs."
        )
    };
    let rule = |field: &str| {
        format!(
            "Choose a merge rule: `polyarch merge set {keyspace} '{field}=RULE'` with those that `polyarch merge list \
             {keyspace}` shows, which it replaces. docs/merge-rules.md says which rule is for what."
        )
    };
    let any_rule = || (rate.kind == KeyspaceKind::Doc).then(|| rule("/FIELD"));
    let of_a_key = || one_node("all writes of one key (or of the whole keyspace: a single master)");
    match &rate.cause {
        ConflictCause::HotKey(HotKey { key, .. }) => {
            let of_it = one_node(&format!("all writes of `{}`", escaped(key)));
            [Some(of_it), any_rule(), Some(CERTIFICATION.to_owned())].into_iter().flatten().collect()
        }
        ConflictCause::SkewedClock { ahead, behind, .. } => {
            let clock = format!(
                "Set the clocks of members {ahead} and {behind}, and see to their time synchronisation: \
                 docs/operations.md#a-clock-is-wrong."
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

/// A field's name for a command that people paste. Clients choose those names: one that would end the quotes around it,
/// or is not what it looks like, is left to whoever types the command.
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

//! `polyarch doctor`: which keyspaces have conflicts, why, and what to do about it.
//!
//! Each node counts all writes that it applies, so members say about the same of a keyspace, and the one that counted
//! the most conflicts speaks for all. Only what a client gave with a write is known at one node alone, the one that
//! took it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use clap::Args;
use polyarch_client::{ConflictCause, ConflictRateView, HotKey, KeyspaceKind};

use crate::commands::cluster::alarms::section;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::fan_out::RollCall;
use crate::json::ConflictRateObject;
use crate::terminal::{Output, escaped, note};

/// The alarm of too many conflicts.
const ALARM: &str = "conflict-rate";
/// Keys that are named of a keyspace.
const HOT_KEYS_SHOWN: usize = 3;
/// The remedy for writers that can be neither sent to one node nor merged.
const CERTIFICATION: &str = "Where one of two such writes has to be refused, they need certification, which no keyspace \
                             offers: docs/conflicts.md#have-fewer.";

/// Say which keyspaces have conflicts, why, and what to do about it
#[derive(Debug, Args)]
#[command(after_help = "\
Asks all members that the profile leads to, or only the one of --node. Two writes of one field conflict when neither
replaced the other's value and the two differ; equal ones are benign, and counted apart. Of each keyspace that has had
any conflict since the nodes started it says how many, in the last minute and since the start of the node that counted
the most, the keys with the most, the likely cause with what speaks for it, and what to do. With --json, a line for each
node and keyspace:
  {\"server_id\", \"keyspace\", \"kind\", \"alarm\", \"minute\": {\"writes\", \"conflicts\", \"benign\"},
   \"total\": {\"writes\", \"conflicts\", \"benign\"}, \"hot_keys\": [{\"key\", \"conflicts\"}],
   \"cause\", \"evidence\", \"to_do\": [..]}
\"cause\" is hot-key, skewed-clock, without-context, stale-context, without-or-stale-context, missing-rule or unclear. What
was written concurrently is in `polyarch explain`; how many conflicts are an alarm is set in a node's configuration.

Examples:
  polyarch doctor
  polyarch doctor --json | jq -c 'select(.alarm) | [.keyspace, .cause]'")]
pub(crate) struct Doctor {
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

impl Doctor {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let call = RollCall::of(connection).await?;
            let mut rates = Vec::new();
            for (server_id, answered) in &call.answered {
                match answered.client.conflict_rates().await? {
                    Some(told) => rates.extend(told.into_iter().map(|rate| (*server_id, rate))),
                    None => note(&format!(
                        "node {server_id} runs version {}, which does not say how often writes conflict",
                        answered.status.version
                    )),
                }
            }
            for silent in &call.silent {
                note(&format!("member {} does not answer: {}", silent.server_id, silent.why));
            }
            rates.retain(|(_, rate)| rate.total.conflicts > 0);
            self.print(&rates)
        })
    }

    fn print(&self, rates: &[(u32, ConflictRateView)]) -> Result<(), Failure> {
        let mut output = Output::stdout();
        if self.json {
            for (server_id, rate) in rates {
                output.json(&ConflictRateObject::of(*server_id, rate))?;
            }
            return output.flush();
        }
        for (server_id, rate) in diagnosed(rates) {
            output.line(described(server_id, &rate))?;
        }
        if rates.is_empty() {
            output.line("no keyspace has had a conflict since the nodes started")?;
        }
        output.flush()
    }
}

/// Of each keyspace what the node says that counted the most conflicts, in order of names.
fn diagnosed(rates: &[(u32, ConflictRateView)]) -> Vec<(u32, ConflictRateView)> {
    let mut keyspaces: BTreeMap<&str, Vec<&(u32, ConflictRateView)>> = BTreeMap::new();
    for told in rates {
        keyspaces.entry(&told.1.keyspace).or_default().push(told);
    }
    let counted = |told: &&&(u32, ConflictRateView)| {
        let (server_id, rate) = told;
        (rate.is_alarm, rate.minute.conflicts, rate.total.conflicts, Reverse(*server_id))
    };
    let of_all = |told: Vec<&(u32, ConflictRateView)>| {
        let (server_id, mut rate) = (*told.iter().max_by_key(counted)?).clone();
        if let ConflictCause::WithoutOrStaleContext { .. } = rate.cause {
            let knows = |told: &&(u32, ConflictRateView)| {
                matches!(told.1.cause, ConflictCause::WithoutContext { .. } | ConflictCause::StaleContext { .. })
            };
            if let Some((_, other)) = told.into_iter().find(knows) {
                rate.cause = other.cause.clone();
            }
        }
        Some((server_id, rate))
    };
    keyspaces.into_values().filter_map(of_all).collect()
}

fn described(server_id: u32, rate: &ConflictRateView) -> String {
    let ConflictRateView { keyspace, minute, total, hot_keys, cause, .. } = rate;
    let mut lines = vec![
        format!("keyspace {keyspace}, at node {server_id}"),
        format!("  conflicts     {minute} in the last minute, {total} since the node started"),
    ];
    if rate.is_alarm {
        lines.push(format!("  ALARM         {}", section(ALARM)));
    }
    if !hot_keys.is_empty() {
        let hot = |HotKey { key, conflicts }: &HotKey| format!("{} ({conflicts})", escaped(key));
        let shown: Vec<String> = hot_keys.iter().take(HOT_KEYS_SHOWN).map(hot).collect();
        lines.push(format!("  hot keys      {}", shown.join(", ")));
    }
    lines.push(format!("  likely cause  {cause}"));
    lines.extend(to_do(rate).iter().map(|remedy| format!("  to do         {remedy}")));
    lines.join("\n") + "\n"
}

/// What ends the conflicts of a keyspace: what its likely cause calls for, then what else there is.
pub(crate) fn to_do(rate: &ConflictRateView) -> Vec<String> {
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

#[cfg(test)]
mod tests {
    use polyarch_client::WriteCounts;

    use super::*;

    fn rate(keyspace: &str, kind: KeyspaceKind, conflicts: u64, cause: ConflictCause) -> ConflictRateView {
        ConflictRateView {
            keyspace: keyspace.to_owned(),
            kind,
            minute: WriteCounts { writes: 20_000, conflicts, benign: 0 },
            total: WriteCounts { writes: 40_000, conflicts, benign: 0 },
            is_alarm: conflicts > 20,
            hot_keys: vec![HotKey { key: "k\n".into(), conflicts }],
            cause,
        }
    }

    #[test]
    fn the_node_that_counted_most_speaks_for_a_keyspace_and_the_one_that_knows_for_its_clients() {
        let cause = |conflicts| ConflictCause::WithoutOrStaleContext { conflicts };
        let stale = ConflictCause::StaleContext { conflicts: 30 };
        let told = [
            (1, rate("b", KeyspaceKind::Mv, 39, cause(39))),
            (2, rate("b", KeyspaceKind::Mv, 40, cause(40))),
            (2, rate("a", KeyspaceKind::Lww, 1, ConflictCause::Unclear)),
            (3, rate("b", KeyspaceKind::Mv, 30, stale.clone())),
        ];
        let diagnosed = diagnosed(&told);
        let seen = diagnosed.iter().map(|(server_id, rate)| (*server_id, &rate.keyspace[..], rate.minute.conflicts));
        assert_eq!(seen.collect::<Vec<_>>(), [(2, "a", 1), (2, "b", 40)]);
        assert_eq!(diagnosed[1].1.cause, stale);
    }

    #[test]
    fn a_diagnosis_has_counts_keys_a_cause_and_what_to_do() {
        let missing = ConflictCause::MissingRule { field: "/stock".into() };
        let text = described(2, &rate("shop", KeyspaceKind::Doc, 40, missing));
        for part in [
            "keyspace shop, at node 2\n",
            "40 of 20000 writes (0.20 %) in the last minute, 40 of 40000 writes (0.10 %) since",
            "docs/operations/alarms.md#conflict-rate",
            "hot keys      k\\n (40)",
            "likely cause  a missing merge rule",
            "`polyarch merge set shop '/stock=RULE'`",
        ] {
            assert!(text.contains(part), "{part} is not in:\n{text}");
        }
    }

    #[test]
    fn no_name_of_a_field_gets_out_of_a_command_or_moves_the_cursor() {
        for field in ["/x';reboot;'", "/\u{1b}[2J", "/a\nERROR", "/\u{202e}b"] {
            let text =
                described(2, &rate("shop", KeyspaceKind::Doc, 40, ConflictCause::MissingRule { field: field.into() }));
            assert!(text.contains("`polyarch merge set shop '/FIELD=RULE'`"), "{text}");
            assert!(!text.contains(&field[1..]) || field.contains('\''), "{text:?}");
        }
    }

    #[test]
    fn each_cause_has_its_remedy_first() {
        let first = |kind, cause| to_do(&rate("k", kind, 40, cause)).swap_remove(0);
        let hot = ConflictCause::HotKey(HotKey { key: "cart".into(), conflicts: 30 });
        assert!(first(KeyspaceKind::Lww, hot).starts_with("Send all writes of `cart` to one node"));
        let clock = ConflictCause::SkewedClock { ahead: 3, behind: 1, ahead_ms: 700, conflicts: 40 };
        assert!(first(KeyspaceKind::Lww, clock).starts_with("Set the clocks of members 3 and 1"));
        let blind = ConflictCause::WithoutContext { conflicts: 40 };
        assert!(first(KeyspaceKind::Mv, blind).contains("put --context"));
        assert!(first(KeyspaceKind::Lww, ConflictCause::Unclear).starts_with("Send all writes of one key"));
        assert_eq!(to_do(&rate("k", KeyspaceKind::Lww, 40, ConflictCause::Unclear)).last().unwrap(), CERTIFICATION);
    }
}

//! `polyarch doctor`: report the keyspaces that have conflicts, with likely causes and remedies.
//!
//! Each node counts all writes that it applies, so members report similar counts for a keyspace, and the one with the
//! most conflicts is used. Only the node that accepted a write knows which context the client sent with it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use polyarch_client::{Client, ConflictCause, ConflictRateView, Error, HotKey, KeyspaceKind, MemberStatus, StatusView};

use super::missing_indexes::MissingIndexes;
use crate::advice::explain_command;
use crate::connection::ConnectionArguments;
use crate::coverage::{Coverage, CoverageArguments};
use crate::diagnosis::Diagnosis;
use crate::failure::Failure;
use crate::fan_out::{Answered, FanOut, join_bounded};
use crate::json::ConflictRateObject;
use crate::permission::if_permitted;
use crate::summary::{LISTED_MEMBERS_MAX, id_ranges};
use crate::terminal::{Output, escaped, note};

/// The alarm for a high conflict rate.
const ALARM: &str = "conflict-rate";
/// The number of hot keys that are shown for a keyspace.
const HOT_KEYS_SHOWN: usize = 3;

/// Diagnose conflicts and slow queries: the affected keyspaces, the likely cause and the remedy
#[derive(Debug, Args)]
#[command(after_help = "\
Queries all members that are reachable through the profile, or only --node. Without --placement, the command covers the \
root and all placements. It also warns of more members than the topology supports.

Two writes to a field conflict if \
neither superseded the other and their values differ. Concurrent writes of equal values are benign and are counted \
separately. In an mv keyspace, the numbers of the last minute are those of ten minutes earlier, and have only the \
conflicts that are still open.

For each keyspace with conflicts since the nodes started, the command prints the number of conflicts, the hot keys, \
the likely cause with its evidence, and the remedy. The numbers are those of the node that counted the most, for \
the last minute and since that node started. With --json, one line per node and keyspace:
  {\"server_id\", \"keyspace\", \"kind\", \"alarm\", \"minute\": {\"writes\", \"conflicts\", \"benign\"},
   \"total\": {\"writes\", \"conflicts\", \"benign\"}, \"hot_keys\": [{\"key\", \"conflicts\"}],
   \"cause\", \"evidence\", \"to_do\": [..], \"placement\" (unless it is the root)}
\"cause\" is misrouted, hot-key, skewed-clock, without-context, stale-context, without-or-stale-context, missing-rule \
or unclear. A write is misrouted if another member than the key's owner accepted it.

For queries that have repeatedly scanned a keyspace, the command suggests an index. With --json, one line per index:
  {\"keyspace\", \"missing_index\": [PATH..], \"requests\", \"examined\", \"to_do\": [..], \"placement\"}

`polyarch explain` shows the concurrent values of a key. The alarm threshold is set in the node's configuration.

Examples:
  polyarch doctor
  polyarch doctor --json | jq -c 'select(.alarm) | [.keyspace, .cause]'")]
pub(crate) struct Doctor {
    #[command(flatten)]
    coverage: CoverageArguments,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

impl Doctor {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let fan_out = FanOut::of(connection).await?;
            let mut rates: Vec<Diagnosis> = Vec::new();
            let mut missing_indexes = MissingIndexes::default();
            let mut warnings: BTreeSet<String> = BTreeSet::new();
            let mut coverage = Coverage::default();
            for findings in join_bounded(fan_out.answered.values().map(Findings::of)).await {
                let Some(findings) = coverage.keep_member(findings)? else { continue };
                rates.extend(findings.rates);
                missing_indexes.merge(findings.missing_indexes);
                warnings.extend(findings.warnings);
                coverage.merge(findings.coverage);
            }
            rates.sort_by_key(|diagnosis| diagnosis.placement.is_some());
            warnings.iter().for_each(|warning| note(warning));
            if fan_out.silent.len() > LISTED_MEMBERS_MAX {
                let ids = id_ranges(fan_out.silent.iter().map(|silent| silent.server_id));
                note(&format!("members {ids} do not respond; `polyarch status --all --full` shows why"));
            } else {
                for silent in &fan_out.silent {
                    note(&format!("member {} does not respond: {}", silent.server_id, silent.why));
                }
            }
            let first = fan_out.answered.values().next().expect("a node responded");
            let covers_all = if_permitted(first.client.condition().await)?.is_some();
            if !covers_all {
                note("only keyspaces that are granted completely are covered; the others need the role `operate`");
            }
            self.print(&rates, covers_all)?;
            let mut output = Output::stdout();
            missing_indexes.print(self.json, &mut output)?;
            output.flush()?;
            coverage.finish(self.coverage)
        })
    }

    fn print(&self, rates: &[Diagnosis], covers_all: bool) -> Result<(), Failure> {
        let mut output = Output::stdout();
        if self.json {
            for diagnosis in rates {
                output.json(&ConflictRateObject::of(diagnosis))?;
            }
            return output.flush();
        }
        for diagnosis in diagnosed(rates) {
            output.line(described(&diagnosis))?;
        }
        if rates.is_empty() {
            let scope = if covers_all { "keyspace" } else { "completely granted keyspace" };
            output.line(format_args!("no {scope} has had a conflict since the nodes started"))?;
        }
        output.flush()
    }
}

/// The findings on one node, in the root and in its placements.
#[derive(Default)]
struct Findings {
    rates: Vec<Diagnosis>,
    missing_indexes: MissingIndexes,
    warnings: Vec<String>,
    coverage: Coverage,
}

impl Findings {
    async fn of(node: &Answered) -> Result<Self, Error> {
        let mut findings = Self::default();
        findings.collect(&node.client, &node.status).await?;
        let placements = findings.coverage.of_node(&node.client).await?;
        for (placement, client) in placements {
            let outcome = match client.status().await {
                Ok(status) => findings.collect(&client, &status).await,
                Err(error) => Err(error),
            };
            if let Err(error) = outcome {
                findings.coverage.leave_out(&placement, format_args!("node {}: {error}", node.status.server_id));
            }
        }
        Ok(findings)
    }

    async fn collect(&mut self, client: &Client, status: &StatusView) -> Result<(), Error> {
        self.warnings.extend(size_warning(client, status));
        self.missing_indexes.collect(client).await?;
        self.rates.extend(diagnose(client, status).await?);
        Ok(())
    }
}

/// One node's reports on its keyspaces with conflicts.
async fn diagnose(client: &Client, status: &StatusView) -> Result<Vec<Diagnosis>, Error> {
    let rates = client.conflict_rates().await?;
    let mut reports = Vec::new();
    for rate in rates.into_iter().flatten().filter(|rate| rate.total.conflicts > 0) {
        reports.push(Diagnosis::fetch(client, status.server_id, rate).await);
    }
    Ok(reports)
}

fn size_warning(client: &Client, status: &StatusView) -> Option<String> {
    let members = 1 + status.peers.iter().filter(|peer| peer.status != MemberStatus::Removed).count();
    let (topology, max) = (&status.topology, status.topology.members_max());
    let subject =
        client.placement_name().map_or_else(|| "the cluster".to_owned(), |name| format!("placement `{name}`"));
    (members > max).then(|| {
        format!(
            "{subject} has {members} members, and the topology `{topology}` supports {max}. Beyond that, control traffic can \
             overload the nodes after a failure; see docs/deployment/topologies.md"
        )
    })
}

/// For each keyspace in order of names, the report of the node that counted the most conflicts.
fn diagnosed(reports: &[Diagnosis]) -> Vec<Diagnosis> {
    let mut keyspaces: BTreeMap<(Option<&str>, &str), Vec<&Diagnosis>> = BTreeMap::new();
    for report in reports {
        keyspaces.entry((report.placement.as_deref(), &report.rate.keyspace)).or_default().push(report);
    }
    let counted = |Diagnosis { server_id, rate, .. }: &&Diagnosis| {
        (rate.is_alarm, rate.minute.conflicts, rate.total.conflicts, Reverse(*server_id))
    };
    let of_all = |reports: Vec<&Diagnosis>| {
        let mut diagnosis = reports.iter().copied().max_by_key(counted)?.clone();
        if let ConflictCause::WithoutOrStaleContext { .. } = diagnosis.rate.cause {
            let knows = |report: &&Diagnosis| {
                matches!(report.rate.cause, ConflictCause::WithoutContext { .. } | ConflictCause::StaleContext { .. })
            };
            if let Some(other) = reports.into_iter().find(knows) {
                diagnosis.rate.cause = other.rate.cause.clone();
            }
        }
        Some(diagnosis)
    };
    keyspaces.into_values().filter_map(of_all).collect()
}

fn described(diagnosis: &Diagnosis) -> String {
    let Diagnosis { server_id, rate, .. } = diagnosis;
    let ConflictRateView { keyspace, minute, total, hot_keys, .. } = rate;
    let placement = diagnosis.placement.as_ref().map(|name| format!(" of placement {name}")).unwrap_or_default();
    let recently =
        if rate.kind == KeyspaceKind::Mv { "of one minute stayed open for ten" } else { "in the last minute" };
    let mut lines = vec![
        format!("keyspace {keyspace}{placement}, on node {server_id}"),
        format!("  conflicts     {minute} {recently}, {total} since the node started"),
    ];
    if rate.is_alarm {
        lines.push(format!("  ALARM         {}", explain_command(ALARM)));
    }
    if !hot_keys.is_empty() {
        let hot = |HotKey { key, conflicts }: &HotKey| format!("{} ({conflicts})", escaped(key));
        let shown: Vec<String> = hot_keys.iter().take(HOT_KEYS_SHOWN).map(hot).collect();
        lines.push(format!("  hot keys      {}", shown.join(", ")));
    }
    lines.push(format!("  likely cause  {}", diagnosis.evidence()));
    lines.extend(diagnosis.remedies().iter().map(|remedy| format!("  to do         {remedy}")));
    lines.extend(
        diagnosis.placement.iter().map(|name| format!("  note          add `--placement {name}` to these commands")),
    );
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use polyarch_client::{RoutingPolicy, WriteCounts};

    use super::*;
    use crate::arguments::Arguments;
    use crate::diagnosis::Routing;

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

    fn report(server_id: u32, rate: ConflictRateView) -> Diagnosis {
        let field_without_rule = match &rate.cause {
            ConflictCause::MissingRule { field } => Some(field.as_str().to_owned()),
            _ => None,
        };
        Diagnosis { server_id, placement: None, rate, is_redis: false, routing: Routing::default(), field_without_rule }
    }

    #[test]
    fn a_merge_rule_is_suggested_for_documents_whatever_the_cause() {
        let hot = ConflictCause::HotKey(HotKey { key: "cart".into(), conflicts: 30 });
        let clock = ConflictCause::SkewedClock { ahead: 3, behind: 1, ahead_ms: 700, conflicts: 40 };
        let without = ConflictCause::WithoutContext { conflicts: 40 };
        for cause in [hot, clock, without, ConflictCause::StaleContext { conflicts: 40 }, ConflictCause::Unclear] {
            let unknown = report(2, rate("k", KeyspaceKind::Doc, 40, cause.clone()));
            assert!(described(&unknown).contains("`polyarch merge add --help`"), "{cause:?}");
            let known = Diagnosis { field_without_rule: Some("/a b".to_owned()), ..unknown };
            assert!(described(&known).contains("`polyarch merge add k '/a b=lww'`"), "{cause:?}");
            assert!(!described(&report(2, rate("k", KeyspaceKind::Mv, 40, cause))).contains("polyarch merge"));
        }
    }

    #[test]
    fn counts_are_from_the_node_with_most_conflicts_and_the_cause_from_the_node_that_knows_it() {
        let cause = |conflicts| ConflictCause::WithoutOrStaleContext { conflicts };
        let stale = ConflictCause::StaleContext { conflicts: 30 };
        let told = [
            (1, rate("b", KeyspaceKind::Mv, 39, cause(39))),
            (2, rate("b", KeyspaceKind::Mv, 40, cause(40))),
            (2, rate("a", KeyspaceKind::Lww, 1, ConflictCause::Unclear)),
            (3, rate("b", KeyspaceKind::Mv, 30, stale.clone())),
        ];
        let diagnosed = diagnosed(&told.map(|(server_id, rate)| report(server_id, rate)));
        let seen = diagnosed
            .iter()
            .map(|Diagnosis { server_id, rate, .. }| (*server_id, &rate.keyspace[..], rate.minute.conflicts));
        assert_eq!(seen.collect::<Vec<_>>(), [(2, "a", 1), (2, "b", 40)]);
        assert_eq!(diagnosed[1].rate.cause, stale);
    }

    #[test]
    fn a_diagnosis_has_counts_keys_a_cause_and_what_to_do() {
        let missing = ConflictCause::MissingRule { field: "/stock".into() };
        let text = described(&report(2, rate("shop", KeyspaceKind::Doc, 40, missing)));
        for part in [
            "keyspace shop, on node 2\n",
            "40 of 20000 writes (0.20 %) in the last minute, 40 of 40000 writes (0.10 %) since",
            "polyarch alarms --explain conflict-rate",
            "hot keys      k\\n (40)",
            "likely cause  a missing merge rule",
            "`polyarch merge add shop /stock=lww`",
        ] {
            assert!(text.contains(part), "{part} is not in:\n{text}");
        }
    }

    #[test]
    fn a_field_name_cannot_break_out_of_a_command_or_move_the_cursor() {
        for field in ["/x';reboot;'", "/\u{1b}[2J", "/a\nERROR", "/\u{202e}b"] {
            let text = described(&report(
                2,
                rate("shop", KeyspaceKind::Doc, 40, ConflictCause::MissingRule { field: field.into() }),
            ));
            assert!(text.contains("`polyarch merge list shop`") && !text.contains("merge add shop"), "{text}");
            assert!(!text.contains(&field[1..]) || field.contains('\''), "{text:?}");
        }
    }

    #[test]
    fn certification_is_recommended_for_a_shared_key_without_an_owner() {
        let hot = ConflictCause::HotKey(HotKey { key: "seat".into(), conflicts: 30 });
        let shared = report(2, rate("k", KeyspaceKind::Lww, 40, hot));
        assert!(described(&shared).contains("`polyarch keyspace create k-certified --kind lww --certified`"));
        let owned = Diagnosis { routing: Routing { has_owners: true, ..Routing::default() }, ..shared };
        assert!(!described(&owned).contains("--certified"));
    }

    #[test]
    fn each_cause_has_its_remedy_first_and_every_command_parses() {
        let hot = || ConflictCause::HotKey(HotKey { key: "cart".into(), conflicts: 30 });
        let clock = ConflictCause::SkewedClock { ahead: 3, behind: 1, ahead_ms: 700, conflicts: 40 };
        let owned = |policy, misrouted_conflicts| Routing { has_owners: true, policy, misrouted_conflicts };
        for (cause, routing, expected) in [
            (hot(), Routing::default(), "`polyarch keyspace pin k 2`"),
            (ConflictCause::Unclear, Routing::default(), "`polyarch keyspace pin k 2`"),
            (clock, Routing::default(), "Set the clocks of members 3 and 1"),
            (ConflictCause::WithoutContext { conflicts: 40 }, Routing::default(), "the context of that read"),
            (ConflictCause::MissingRule { field: "/a".into() }, Routing::default(), "merge add k /a=lww"),
            (hot(), owned(RoutingPolicy::Prefer, 20), "`polyarch ranges policy k route`"),
            (hot(), owned(RoutingPolicy::Route, 20), "without --force"),
            (hot(), owned(RoutingPolicy::Prefer, 19), "has owners now"),
        ] {
            let remedies = Diagnosis { routing, ..report(2, rate("k", KeyspaceKind::Doc, 40, cause)) }.remedies();
            assert!(remedies[0].contains(expected), "{remedies:?}");
            assert_that_commands_parse(&remedies);
        }
    }

    #[test]
    fn open_siblings_are_merged_and_neither_pinned_nor_certified() {
        let hot = ConflictCause::HotKey(HotKey { key: "cart".into(), conflicts: 30 });
        for cause in [hot, ConflictCause::StaleContext { conflicts: 40 }, ConflictCause::Unclear] {
            let remedies = report(2, rate("carts", KeyspaceKind::Mv, 40, cause)).remedies();
            let [merge, lww] = &remedies[..] else { panic!("{remedies:?}") };
            assert!(merge.contains("write with the context of that read") && lww.contains("kind lww"), "{remedies:?}");
            assert_that_commands_parse(&remedies);
        }
    }

    #[test]
    fn siblings_that_programs_resolve_need_no_remedy() {
        let mut resolved = rate("carts", KeyspaceKind::Mv, 0, ConflictCause::Unclear);
        resolved.total.conflicts = 40;
        resolved.hot_keys.clear();
        let text = described(&report(2, resolved));
        assert!(text.contains("normal in an mv keyspace") && !text.contains("to do"), "{text}");
    }

    fn assert_that_commands_parse(remedies: &[String]) {
        for command in remedies.concat().split('`').filter(|part| part.starts_with("polyarch ")) {
            let parsed = Arguments::try_parse_from(command.replace('\'', "").split(' '));
            assert!(parsed.err().is_none_or(|error| error.exit_code() == 0), "{command}");
        }
    }
}

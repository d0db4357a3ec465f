//! `polyarch status`: show the status of nodes and whether they have converged.

mod overview;
mod replication;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use indicatif::{HumanBytes, HumanDuration};
use polyarch_client::WriteStop;
use polyarch_client::{
    CertificatesView, Client, ConditionView, ConflictRateView, CoordinationView, DiskView, Error, IndexState,
    IndexView, MemberStatus, MergeRuleView, NodeAddress, Obstacle, PlacementView, RegainedView, ShortHistory,
    StatusView, of_all_buckets,
};

use self::replication::{applied_text, is_progress_unknown, replication_lines};
use crate::advice::{explain_command, quarantine_remedy};
use crate::commands::cluster::convergence::{Comparison, Members, convergence};
use crate::commands::cluster::quarantine;
use crate::commands::data::declarations::if_available;
use crate::commands::data::index::index_columns;
use crate::connection::{Connection, ConnectionArguments};
use crate::coverage::{Coverage, CoverageArguments};
use crate::failure::Failure;
use crate::fan_out::{Answered, FanOut, cause, join_bounded};
use crate::json::certificates::CertificatesObject;
use crate::json::coordination::CoordinationObject;
use crate::json::disk::DiskObject;
use crate::json::placements::PlacementObject;
use crate::json::{NoStatusObject, StatusObject};
use crate::permission::if_permitted;
use crate::summary::{LISTED_MEMBERS_MAX, Summary, SummaryArguments, id_ranges};
use crate::terminal::{Output, counted, moment, note};

/// Show the status of a node: applied writes, links, replication lag and counters
#[derive(Debug, Args)]
#[command(after_help = "\
Queries the first reachable node of the profile, or the node given with --node. With --all, queries every member, \
including those that the profile does not list. Nodes that have converged show the same \"applied\" and \"digest\".

With more than 16 members, the command shows problems first, and prints one line for many members in the same state. \
So do `topology show`, `node list` and the console.

With --json, one line per node:
  {\"node\", \"cluster_id\", \"server_id\", \"version\", \"name\", \"status\", \"topology\",
   \"writes_refused\", \"applied\": [GTID..], \"digest\", \"peers\": [{\"server_id\", \"name\", \"status\",
   \"addresses\", \"linked\", \"planned\", \"reachable\", \"links\": [ID..], \"cut\", \"behind\", \"ahead\",
   \"equal\", \"clock_offset_ms\"}], \"feeds\": [{\"origin\", \"from\", \"behind\", \"behind_ms\",
   \"paused\"}], \"counters\": {\"written\", \"received\", \"skipped\", \"returned\", \"conflicts\", \"syncs\",
   \"log_bytes\", \"checkpoints\", \"link_bytes_sent\", \"link_bytes_received\"}, \"paused\": [..],
   \"regained\": [{\"origin\", \"had\", \"peer_has\", \"from\", \"applied\", \"noticed_ms\", \"complete_ms\"}],
   \"regained_write_sets\", \"snapshot\": {\"from\", \"phase\", \"records\", \"bytes\"}|null,
   \"salvage\": {\"write_sets\", \"first\": [GTID..]}|null,
   \"merge_rules\": [{\"keyspace\", \"rule\", \"unlawful\", \"not_applied_for\"}],
   \"different\": [{\"server_id\", \"equal_buckets\"}],
   \"conflict_rates\": [{\"keyspace\", \"writes\", \"conflicts\", \"alarm\"}],
   \"disk\": {\"backend\", \"used_bytes\", \"state_bytes\", \"log_bytes\", \"free_bytes\",
   \"short_history\": {\"kept_seconds\", \"configured_seconds\"}|null},
   \"upgrade_finished\", \"confirmed\", \"excused\": [ID..], \"quiesces\": [{\"gtid\", \"keyspace\", \"until_ms\"}],
   \"certificates\": {\"key_sha256\", \"not_after_ms\", \"ca_sha256\", \"ca_not_after_ms\", \"trusted_sha256\": [..],
   \"revoked_keys\"}, \"placements\": [{as `polyarch placement list --json`}] (if there are any),
   \"indexes\": [{as `polyarch index list --json`}] (if there are any)}

\"node\" is the address that responded. \"skipped\" counts write sets that were received more than once, and \
\"returned\" those among them that the node wrote itself. \"paused\" has the format of `polyarch quarantine list`. \
\"regained\" lists the node's own epochs from which it had lost write sets. \"conflict_rates\" covers the last minute.

\"received\" counts the write sets that the node has applied from peers, and \"returned\" is normally 0. A feed that \
changes its source causes a few duplicates. If \"skipped\" grows with the write rate while the links are stable, \
report a bug.

A node knows the progress of linked members only. For other members, \"behind\" and \"ahead\" are 0 and \"equal\" is null.

If a node does not respond, --all prints {\"node\", \"member\", \"error\"} for it. The exit status is 4 if the \
profile lists that node. It is 1 if the nodes belong to separate clusters.

--all also compares the holders of each placement, and adds \"converged\", \"applied\" and \"digest\" to the objects \
in \"placements\". The exit status is 6 if a placement is closed on a holder, or cannot be queried.

Examples:
  polyarch status --node 127.0.0.1:7401
  polyarch status --all --json | jq -c '[.server_id, .digest]'")]
pub(crate) struct Status {
    /// Query every member of the cluster
    #[arg(long, conflicts_with = "node")]
    all: bool,
    #[command(flatten)]
    coverage: CoverageArguments,
    #[command(flatten)]
    summary: SummaryArguments,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

impl Status {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| match self.all {
            true => self.of_all(connection).await,
            false => self.of_one(connection).await,
        })
    }

    async fn of_one(&self, connection: &Connection) -> Result<(), Failure> {
        let (node, status) = connection.client.status_with_node().await?;
        let answer = Answer::with(status, &connection.client.only(&node)).await?;
        note_restricted([&answer]);
        let mut output = Output::stdout();
        self.print(&node, &answer, &[], &mut output)?;
        output.flush()
    }

    async fn of_all(&self, connection: &Connection) -> Result<(), Failure> {
        let fan_out = FanOut::attempt(connection).await;
        let separate_clusters = fan_out.separate_clusters();
        let FanOut { answered, silent, attempts, .. } = fan_out;
        let has_holder = !answered.is_empty();
        let answers =
            answered.iter().map(async |(id, node)| (*id, Answer::with(node.status.clone(), &node.client).await));
        let mut answers: BTreeMap<u32, Result<Answer, Error>> = join_bounded(answers).await.into_iter().collect();
        note_restricted(answers.values().flatten());
        let is_summary = !self.json && answered.values().any(|node| self.summary.applies_to(&node.status));
        let mut summary = Summary::default();
        let mut missing_ids: Vec<u32> = Vec::new();
        let mut coverage = Coverage::default();
        let comparisons = Comparison::of_all(&members_of_root(&answered, &answers), &mut coverage).await;
        let (mut statuses, mut missing, mut first_error) = (Vec::new(), Vec::new(), None);
        let (mut output, mut unreported) = (Output::stdout(), silent.iter().collect::<Vec<_>>());
        let mut rejection = None;
        for (node, outcome) in attempts {
            let (member, error) = match outcome.map(|server_id| (server_id, answers.remove(&server_id))) {
                Ok((_, Some(Ok(answer)))) => {
                    if is_summary {
                        overview::add_node(&mut summary, &node, &answer);
                    } else {
                        self.print(&node, &answer, &comparisons, &mut output)?;
                    }
                    statuses.push(answer.status);
                    continue;
                }
                // The node responded at an earlier address too.
                Ok((_, None)) => continue,
                // Another node of the profile holds the placement.
                Err(error) if has_holder && error.obstacle() == Some(Obstacle::NotHeld) => continue,
                Ok((server_id, Some(Err(error)))) => (Some(server_id), error),
                Err(error) => match silent.iter().find(|member| member.addresses.contains(&node)) {
                    Some(member) => (Some(member.server_id), error),
                    None if connection.nodes.contains(&node) => (None, error),
                    // A member responded at another of its advertised addresses.
                    None => continue,
                },
            };
            unreported.retain(|silent| Some(silent.server_id) != member);
            match member.filter(|_| is_summary) {
                Some(server_id) if error.is_refusal() => {
                    overview::add_failure(&mut summary, server_id, "REJECTED the request", &error.to_string());
                }
                // A member can have several addresses.
                Some(server_id) if missing_ids.contains(&server_id) => {}
                Some(server_id) => {
                    overview::add_failure(&mut summary, server_id, "NO RESPONSE", &cause(&error));
                    missing_ids.push(server_id);
                }
                None if error.is_refusal() => self.print_rejection(node.as_str(), member, &error, &mut output)?,
                None => missing.push(self.print_missing(node.as_str(), member, &cause(&error), &mut output)?),
            }
            if error.is_refusal() {
                rejection.get_or_insert(error);
            } else if connection.nodes.contains(&node) {
                first_error.get_or_insert(error);
            }
        }
        for member in unreported {
            if is_summary {
                overview::add_failure(&mut summary, member.server_id, "NO RESPONSE", &member.why);
                missing_ids.push(member.server_id);
                continue;
            }
            let node = member.addresses.first().map_or("", NodeAddress::as_str);
            missing.push(self.print_missing(node, Some(member.server_id), &member.why, &mut output)?);
        }
        if !missing_ids.is_empty() {
            let members = counted(missing_ids.len() as u64, "member");
            missing.push(format!("{members} ({})", id_ranges(missing_ids)));
        }
        if is_summary {
            summary.into_lines("nodes").iter().try_for_each(|line| output.line(line))?;
            output.line("`polyarch status --node ADDR` shows the details of one node, and --full those of all\n")?;
        }
        if let Some(text) = separate_clusters {
            output.flush()?;
            return Err(Failure::alarming(text).hint(format_args!("see `{}`", explain_command("separate-clusters"))));
        }
        // A node that rejected the request is running, and whether it has converged is unknown.
        if !self.json && rejection.is_none() {
            comparisons.iter().try_for_each(|comparison| output.line(comparison.described()))?;
            let unequal = comparisons.iter().filter(|comparison| !comparison.has_converged());
            let unequal: Vec<&str> = unequal.map(|comparison| comparison.placement.as_str()).collect();
            output.line(verdict(&statuses, &missing, &unequal))?;
        }
        output.flush()?;
        if let Some(error) = rejection {
            return Err(error.into());
        }
        match first_error {
            None => coverage.finish(self.coverage),
            // These errors have their own exit status and hint.
            Some(error) if statuses.is_empty() || error.obstacle() != Some(Obstacle::NoAnswer) => Err(error.into()),
            _ => Err(Failure::unreachable(format_args!("no response from {}", missing.join(", ")))),
        }
    }

    fn print_rejection(
        &self,
        node: &str,
        member: Option<u32>,
        error: &Error,
        output: &mut Output,
    ) -> Result<(), Failure> {
        if self.json {
            return output.json(&NoStatusObject { node, member, error: &error.to_string() });
        }
        output.line(format_args!("{node} rejected the request\n  {error}\n"))
    }

    /// Reports a node that did not respond, and returns its name for the last line.
    fn print_missing(
        &self,
        node: &str,
        member: Option<u32>,
        error: &str,
        output: &mut Output,
    ) -> Result<String, Failure> {
        let address = if node.is_empty() { "no address" } else { node };
        let name = member.map_or_else(|| node.to_owned(), |server_id| format!("member {server_id} ({address})"));
        match self.json {
            true => output.json(&NoStatusObject { node, member, error })?,
            false => output.line(format_args!("{name} did not respond\n  {error}\n"))?,
        }
        Ok(name)
    }

    fn print(
        &self,
        node: &NodeAddress,
        answer: &Answer,
        comparisons: &[Comparison],
        output: &mut Output,
    ) -> Result<(), Failure> {
        let Answer { status, condition, conflict_rates, coordination, certificates, disk, placements, indexes, .. } =
            answer;
        if self.json {
            let object = StatusObject::of(node, status, condition.as_ref(), conflict_rates.as_deref());
            let placements = placements.iter().map(|view| placement_object(view, status.server_id, comparisons));
            let object = object.with_placements(placements.collect());
            let object = object.with_disk(disk.as_ref().map(|disk| DiskObject::of(disk, answer.short_history)));
            let object = object.with_indexes(indexes.iter().map(Into::into).collect());
            let object = object.with_certificates(certificates.as_ref().map(CertificatesObject::from));
            return output.json(&object.with(coordination.as_ref().map(CoordinationObject::from)));
        }
        if let Some(alarm) = storage_alarm(node, status) {
            output.line(alarm)?;
        }
        let writes = status.writes_refused.as_ref().map_or("accepted".to_owned(), |why| format!("REJECTED: {why}"));
        let write_sets: u64 = status.applied.iter().map(|dot| dot.seq).sum();
        let c = &status.counters;
        let standing = status.status.map_or("not joined yet", MemberStatus::as_str);
        output.line(format_args!(
            "node {} ({}) at {node}, {standing}, polyarch {}",
            status.server_id, status.name, status.version
        ))?;
        output.line(format_args!("  cluster   {}, {}", status.cluster_id, status.topology))?;
        output.line(format_args!("  writes    {writes}"))?;
        let is_summary = self.summary.applies_to(status);
        let gtids = if is_summary {
            format!("{} (--json lists them)", counted(status.applied.len() as u64, "epoch"))
        } else {
            applied_text(&status.applied)
        };
        output.line(format_args!("  applied   {}: {gtids}", counted(write_sets, "write set")))?;
        output.line(format_args!("  digest    {}", status.digest))?;
        output.line(format_args!(
            "  counters  {} written, {} received, {} skipped ({} from this node), {}, {}, {}",
            c.written,
            c.received,
            c.skipped,
            c.returned,
            counted(c.conflicts, "conflict"),
            counted(c.syncs, "sync"),
            counted(c.checkpoints, "checkpoint")
        ))?;
        output.line(format_args!(
            "  bytes     {} to the log, {} sent to members, {} received",
            c.log_bytes, c.link_bytes_sent, c.link_bytes_received
        ))?;
        certificates.iter().try_for_each(|view| output.line(described_certificates(view)))?;
        disk.iter().try_for_each(|disk| output.line(format_args!("  disk      {}", described_disk(disk))))?;
        answer.short_history.iter().try_for_each(|history| output.line(described_history(history)))?;
        indexes.iter().try_for_each(|view| output.line(described_index(view)))?;
        placements
            .iter()
            .try_for_each(|view| output.line(format_args!("  placement {}", described_placement(view))))?;
        replication_lines(status, is_summary).iter().try_for_each(|line| output.line(format_args!("  {line}")))?;
        if let Some(condition) = condition {
            print_condition(condition, is_summary, output)?;
        }
        if let Some(coordination) = coordination {
            // A node without the cluster's data does not know the level.
            if !coordination.is_upgraded && status.status.is_some() {
                output.line("  upgrade   not finished; see `polyarch upgrade status`")?;
            }
            print_coordination(coordination, output)?;
        }
        let in_conflict = conflict_rates.iter().flatten().filter(|rate| rate.is_alarm || rate.minute.conflicts > 0);
        for ConflictRateView { keyspace, minute, is_alarm, .. } in in_conflict {
            let head = if *is_alarm { "CONFLICTS" } else { "conflicts" };
            output.line(format_args!(
                "  {head} {minute} of keyspace {keyspace} in the last minute; `polyarch doctor` shows the cause"
            ))?;
        }
        if status.peers.iter().any(is_progress_unknown) {
            output.line(
                "  note   this node does not know the progress of unlinked members; `polyarch status --all` queries them",
            )?;
        }
        output.line("")
    }
}

/// The status, health and conflict rates of one node.
struct Answer {
    status: StatusView,
    /// Whether the user is missing the role that most of the details need.
    is_restricted: bool,
    condition: Option<ConditionView>,
    conflict_rates: Option<Vec<ConflictRateView>>,
    coordination: Option<CoordinationView>,
    certificates: Option<CertificatesView>,
    disk: Option<DiskView>,
    short_history: Option<ShortHistory>,
    placements: Vec<PlacementView>,
    indexes: Vec<IndexView>,
}

impl Answer {
    /// Requests the rest, given the node's status.
    async fn with(status: StatusView, client: &Client) -> Result<Self, Error> {
        let (conflict_rates, placements) = tokio::try_join!(client.conflict_rates(), client.placements())?;
        let Some(condition) = if_permitted(client.condition().await)? else {
            return Ok(Self {
                status,
                is_restricted: true,
                condition: None,
                conflict_rates,
                coordination: None,
                certificates: None,
                disk: None,
                short_history: None,
                placements,
                indexes: Vec::new(),
            });
        };
        let (coordination, certificates, disk) =
            tokio::try_join!(client.coordination(), client.certificates(), client.disk())?;
        let indexes = if_available(client.index_report().await)?.indexes;
        let short_history = if_available(client.short_history().await)?;
        Ok(Self {
            status,
            is_restricted: false,
            condition,
            conflict_rates,
            coordination,
            certificates,
            disk,
            short_history,
            placements,
            indexes,
        })
    }
}

fn note_restricted<'a>(answers: impl IntoIterator<Item = &'a Answer>) {
    let text = "not permitted to show quarantines, quiesces, certificates, disk use and indexes; they need the role \
                `operate`";
    let restricted = answers.into_iter().filter(|answer| answer.is_restricted);
    let ids: Vec<u32> = restricted.map(|answer| answer.status.server_id).collect();
    if ids.len() > LISTED_MEMBERS_MAX {
        note(&format!("nodes {}: {text}", id_ranges(ids)));
    } else {
        ids.iter().for_each(|server_id| note(&format!("node {server_id}: {text}")));
    }
}

/// The nodes that responded. There are none if the command is about one placement.
fn members_of_root<'a>(
    answered: &'a BTreeMap<u32, Answered>,
    answers: &'a BTreeMap<u32, Result<Answer, Error>>,
) -> Members<'a> {
    let mut members = Members::new();
    for (server_id, node) in answered.iter().filter(|(_, node)| node.client.placement_name().is_none()) {
        if let Some(Ok(answer)) = answers.get(server_id) {
            members.insert(*server_id, (&node.client, &answer.placements[..]));
        }
    }
    members
}

fn placement_object<'a>(view: &'a PlacementView, server_id: u32, comparisons: &'a [Comparison]) -> PlacementObject<'a> {
    let object = PlacementObject::from(view);
    let Some(comparison) = comparisons.iter().find(|comparison| comparison.placement.as_str() == view.name) else {
        return object;
    };
    let copy = comparison.copies.iter().find(|status| status.server_id == server_id);
    object.with_comparison(comparison.has_converged(), copy)
}

fn described_placement(view: &PlacementView) -> String {
    let state = match &view.closed_because {
        Some(reason) => format!("CLOSED: {reason}"),
        None if view.is_open => "open".to_owned(),
        None => "not held here".to_owned(),
    };
    format!("{}  {}, {state}", view.name, counted(view.holders.len() as u64, "holder"))
}

fn described_index(view: &IndexView) -> String {
    let head = if view.state == IndexState::Dropped { "INDEX" } else { "index" };
    let columns = index_columns(view);
    format!("  {head}     {}: {}", columns[..2].join(" "), columns[2..].join(", "))
}

fn described_disk(disk: &DiskView) -> String {
    let [used, state, log] = [disk.used_bytes, disk.state_bytes, disk.log_bytes].map(HumanBytes);
    let free = disk.free_bytes.map(|bytes| format!(", {} free", HumanBytes(bytes))).unwrap_or_default();
    format!("{used} used (state store {state} in {}, log {log}){free}", disk.backend)
}

fn described_history(history: &ShortHistory) -> String {
    format!(
        "  HISTORY   only {}, but `log_hours_min` is {}; check the disk space, `log_mib_max` and `log_hours_max`",
        HumanDuration(Duration::from_secs(history.kept_seconds)),
        history.configured_seconds / 3_600
    )
}

fn described_certificates(view: &CertificatesView) -> String {
    let date = |unix_ms| moment(unix_ms).split('T').next().unwrap_or_default().to_owned();
    format!(
        "  certs     valid until {}, its CA until {}; {}, {}",
        date(view.not_after_ms),
        date(view.authority_not_after_ms),
        counted(view.trusted_sha256.len() as u64, "trusted CA"),
        counted(view.revoked.len() as u64, "revoked key")
    )
}

fn print_coordination(view: &CoordinationView, output: &mut Output) -> Result<(), Failure> {
    for quiesce in &view.quiesces {
        let scope = quiesce.keyspace.as_ref().map_or("all keyspaces".to_owned(), |name| format!("keyspace {name}"));
        output.line(format_args!("  QUIESCED  {scope} until {} ({})", moment(quiesce.until_ms), quiesce.gtid))?;
    }
    match (&view.certification, view.certification.leader) {
        (group, Some(leader)) if group.has_leader => {
            output.line(format_args!("  certify   {}; member {leader} leads", group.voter.role.as_str()))?;
        }
        (group, _) if group.group.is_some() => output.line("  NO QUORUM see `polyarch certify status`")?,
        _ => {}
    }
    for server_id in &view.excused {
        output
            .line(format_args!("  excused   member {server_id}: confirmation of this process does not wait for it"))?;
    }
    Ok(())
}

fn print_condition(condition: &ConditionView, is_summary: bool, output: &mut Output) -> Result<(), Failure> {
    for paused in &condition.paused {
        output.line(format_args!("  QUARANTINED {}  {}", paused.origin, quarantine::described(paused)))?;
        output.line(format_args!("          action: {}", quarantine_remedy(paused)))?;
    }
    if let Some(snapshot) = &condition.snapshot {
        let doing = if snapshot.is_joining { "is being merged" } else { "is being fetched" };
        output.line(format_args!(
            "  snapshot of member {} {doing}: {}, {:.1} MiB",
            snapshot.from,
            counted(snapshot.records, "record"),
            snapshot.bytes as f64 / f64::from(1 << 20)
        ))?;
    }
    if let Some(salvage) = &condition.salvage {
        let first: Vec<String> = salvage.first.iter().take(4).map(ToString::to_string).collect();
        output.line(format_args!(
            "  salvage   {} from a repair, waiting for the dependencies of {}",
            counted(salvage.write_sets, "write set"),
            first.join(", ")
        ))?;
    }
    for MergeRuleView { keyspace, rule, is_unlawful, members } in &condition.merge_rules {
        let why = match members.is_empty() {
            true => "fails the rule check; `polyarch merge check` shows why".to_owned(),
            false => format!("is disabled: it is missing or has a different version on members {members:?}"),
        };
        let unlawful = if *is_unlawful && !members.is_empty() { ", and it fails the rule check" } else { "" };
        output.line(format_args!("  MERGING   rule `{rule}` of keyspace {keyspace} {why}{unlawful}"))?;
    }
    if is_summary && condition.different.len() > LISTED_MEMBERS_MAX {
        let ids = id_ranges(condition.different.iter().map(|different| different.server_id));
        output.line(format_args!("  DIFFERS from members {ids}"))?;
    } else {
        for different in &condition.different {
            if let Some(equal) = different.equal_buckets {
                output.line(format_args!(
                    "  DIFFERS from member {}: {} equal",
                    different.server_id,
                    of_all_buckets(equal as usize)
                ))?;
            }
        }
    }
    if let Some(line) = described_losses(&condition.regained, condition.regained_write_sets) {
        output.line(format_args!("  lost   {line}"))?;
    }
    Ok(())
}

/// Summarizes the node's own lost write sets; `None` if there were none.
fn described_losses(regained: &[RegainedView], write_sets: u64) -> Option<String> {
    let missing: u64 = regained.iter().map(|view| view.peer_has.saturating_sub(view.applied)).sum();
    let lost = counted(write_sets + missing, "own write set");
    let epochs = counted(regained.len() as u64, "epoch");
    match (regained.len(), missing) {
        (0, _) => None,
        (_, 0) => Some(format!("{lost} of {epochs}; all recovered")),
        (_, missing) => Some(format!("{lost} of {epochs}; {write_sets} recovered, {missing} STILL MISSING")),
    }
}

fn has_failed_storage(status: &StatusView) -> bool {
    status.write_stop == Some(WriteStop::StorageFailed)
}

/// The first lines for a node whose storage has failed.
fn storage_alarm(node: &NodeAddress, status: &StatusView) -> Option<String> {
    let why = status.writes_refused.as_ref().filter(|_| has_failed_storage(status))?;
    let server_id = status.server_id;
    Some(format!(
        "ALARM: node {server_id} at {node} has stopped writing: {why}\n  action    fix the disk error in the node's log, \
         then restart it; the other members send it the missing writes. While the node is stopped, `polyarch verify \
         DATA_DIR` checks its data"
    ))
}

/// The last line of `--all`: which nodes have converged, which did not respond, and which placements are `unequal`.
fn verdict(statuses: &[StatusView], missing: &[String], unequal: &[&str]) -> String {
    let nodes = statuses.len();
    let success = if unequal.is_empty() { "have converged" } else { "are equal in the root" };
    let root = match missing {
        [] => convergence(statuses, &format!("all {nodes} members"), success),
        _ => {
            let others = convergence(statuses, &format!("the {nodes} members that responded"), success);
            format!("{others}; NO RESPONSE from {}", missing.join(", "))
        }
    };
    if unequal.is_empty() { root } else { format!("{root}; NOT CONVERGED: placement {}", unequal.join(", ")) }
}

#[cfg(test)]
mod tests;

//! `polyarch alarms`: list the current alarms of all members.
//!
//! Nodes report most alarms themselves. This command adds those that no single node can detect, such as a member that
//! does not respond.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use clap::Args;
use clap::builder::PossibleValuesParser;
use clap::builder::styling::{AnsiColor, Style};
use polyarch_client::WriteStop;
use polyarch_client::{AlarmView, FeedView, MemberStatus, PeerView, PlacementName, StatusView};
use tokio::time::{sleep, timeout};

use crate::advice::{explain_command, section};
use crate::alarm_guide::{self, AlarmGuide, GUIDES};
use crate::commands::cluster::placement::open_placements;
use crate::connection::{Connection, ConnectionArguments};
use crate::coverage::{Coverage, CoverageArguments};
use crate::failure::Failure;
use crate::fan_out::{FanOut, join_bounded, should_run};
use crate::json::AlarmObject;
use crate::summary::{LISTED_MEMBERS_MAX, id_ranges};
use crate::terminal::{Output, counted, has_colours, moment, note};

/// How often a node is asked for a slow script while the command waits for the members.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const NO_ANSWER: &str = "no-answer";
const NOT_JOINED: &str = "not-joined";
const NOT_REACHED: &str = "not-reached";
const BEHIND: &str = "behind";
const SEPARATE_CLUSTERS: &str = "separate-clusters";

/// Replication lag above this is an alarm.
const BEHIND_MS_MAX: u64 = 60_000;

/// Show the active alarms of all members, with the action to take
#[derive(Debug, Args)]
#[command(after_help = "\
Queries every member, or only the node given with --node. A member that does not respond is also an alarm. Without \
--placement, the command covers the root and all placements.

An alarm is active while its cause persists. Alarms about one-time events, such as the rollback of a machine, are listed \
as past for 24 hours and do not affect the exit status. `polyarch events` shows alarms that have ended.

With --json, one line per alarm:
  {\"server_id\", \"name\", \"since_ms\", \"holds\", \"text\", \"section\", \"to_do\", \"placement\" (unless it is the root)}
\"holds\" is true for an active alarm. \"since_ms\" is when the node last reported the alarm, or null if unknown. \
\"section\" refers to the manual. With --explain, the object is {\"name\", \"meaning\", \"risk\", \"to_do\"}.

Exit status: 0 if no alarm is active, 1 if any is, 4 if no node responded, 6 if a placement rejected the request.

Examples:
  polyarch alarms
  polyarch alarms --explain disk-full
  polyarch alarms --json | jq -r 'select(.holds) | \"\\(.server_id) \\(.name)\"'")]
pub(crate) struct Alarms {
    /// Describe an alarm, its risk and the action to take, without contacting a node
    #[arg(long, value_name = "NAME", hide_possible_values = true)]
    #[arg(value_parser = PossibleValuesParser::new(GUIDES.iter().map(|guide| guide.name)))]
    explain: Option<String>,
    #[command(flatten)]
    coverage: CoverageArguments,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

impl Alarms {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        if let Some(guide) = self.explain.as_deref().and_then(alarm_guide::find) {
            return self.explain(guide);
        }
        connection.run(async |connection| {
            let fan_out = tokio::select! {
                fan_out = FanOut::of(connection) => fan_out?,
                alarms = during_slow_script(connection) => {
                    note("a script holds up a node, so this list has only what one node reports");
                    return self.print(&FanOut::default(), &alarms);
                }
            };
            let mut coverage = Coverage::default();
            let mut alarms = found(&fan_out);
            let reports = join_bounded(fan_out.answered.values().map(|answered| answered.client.alarms())).await;
            for (server_id, reported) in fan_out.answered.keys().zip(reports) {
                let Some(reported) = coverage.keep_member(reported)? else { continue };
                alarms.extend(reported.into_iter().flatten().map(|alarm| (*server_id, alarm)));
            }
            let selected = connection.client.placement_name();
            let mut alarms: Vec<Found> =
                alarms.into_iter().map(|(server_id, alarm)| (server_id, selected.cloned(), alarm)).collect();
            alarms.extend(of_placements(&fan_out, &mut coverage).await?);
            alarms.sort_by_key(|(server_id, _, alarm)| (!alarm.holds, *server_id));
            match self.print(&fan_out, &alarms) {
                Ok(()) => coverage.finish(self.coverage),
                Err(failure) => {
                    coverage.mention();
                    Err(failure)
                }
            }
        })
    }

    fn explain(&self, guide: &AlarmGuide) -> Result<(), Failure> {
        let AlarmGuide { name, meaning, risk, action, .. } = guide;
        let mut output = Output::stdout();
        match self.json {
            true => output.json(guide)?,
            false => output.line(format_args!("{name}\n\n{meaning}\n\nAt risk: {risk}\n\nAction: {action}"))?,
        }
        output.flush()
    }

    fn print(&self, fan_out: &FanOut, alarms: &[Found]) -> Result<(), Failure> {
        let style = match has_colours(&io::stdout()) {
            true => Style::new().bold().fg_color(Some(AnsiColor::Red.into())),
            false => Style::new(),
        };
        let mut output = Output::stdout();
        for (server_id, placement, alarm) in alarms {
            let placement = placement.as_ref().map(PlacementName::as_str);
            if self.json {
                let mut object = AlarmObject::of(*server_id, alarm);
                object.placement = placement;
                output.json(&object)?;
            } else {
                output.styled_line(described(*server_id, placement, alarm, style))?;
            }
        }
        let holding = alarms.iter().filter(|(.., alarm)| alarm.holds).count();
        if holding == 0 && !self.json {
            let asked: Vec<u32> = fan_out.answered.keys().copied().collect();
            output.line(format_args!("no active alarms; members queried: {}", listed(&asked)))?;
        }
        output.flush()?;
        match holding {
            0 => Ok(()),
            holding => Err(Failure::alarming(counted(holding as u64, "active alarm"))),
        }
    }
}

fn listed(ids: &[u32]) -> String {
    if ids.len() > LISTED_MEMBERS_MAX {
        return id_ranges(ids.iter().copied());
    }
    ids.iter().map(u32::to_string).collect::<Vec<_>>().join(", ")
}

fn described(server_id: u32, placement: Option<&str>, alarm: &AlarmView, style: Style) -> String {
    let AlarmView { name, since_ms, text, holds } = alarm;
    let (head, when) = match holds {
        true => (format!("{style}ALARM {name}{style:#}"), "since"),
        false => (format!("past  {name}"), "at"),
    };
    let when = since_ms.map(|since_ms| format!(" {when} {}", moment(since_ms))).unwrap_or_default();
    let advice = match alarm_guide::find(name) {
        Some(guide) => format!("action: {}\n  details: {}", guide.action, explain_command(name)),
        None => format!("details: {} in the manual of the node's version", section(name)),
    };
    match placement {
        Some(placement) => format!(
            "{head}  node {server_id}, placement {placement}{when}\n  {text}\n  {advice}\n  note: add `--placement {placement}` to these commands"
        ),
        None => format!("{head}  node {server_id}{when}\n  {text}\n  {advice}"),
    }
}

/// An alarm, with its node and its placement.
type Found = (u32, Option<PlacementName>, AlarmView);

/// Completes if a node reports a slow script, with that node's alarms. The script delays the status of its own node.
async fn during_slow_script(connection: &Connection) -> Vec<Found> {
    for node in connection.nodes.iter().cycle() {
        sleep(PROBE_INTERVAL).await;
        // A request that reaches the node before the alarm is raised waits for the script, and blocks its connection.
        let client = connection.client.only(node);
        if let Ok(Ok(Some(alarms))) = timeout(2 * PROBE_INTERVAL, client.alarms()).await
            && alarms.iter().any(|alarm| alarm.holds && alarm.name == "slow-script")
            && let Some(server_id) = client.connected_server_id()
        {
            return alarms.into_iter().map(|alarm| (server_id, client.placement_name().cloned(), alarm)).collect();
        }
    }
    std::future::pending().await
}

/// The alarms of the placements on the nodes that responded. Each placement authorizes the request itself, because the text
/// of an alarm can name a key.
async fn of_placements(fan_out: &FanOut, coverage: &mut Coverage) -> Result<Vec<Found>, Failure> {
    let mut alarms = Vec::new();
    let mut statuses: BTreeMap<PlacementName, Vec<StatusView>> = BTreeMap::new();
    let requests = open_placements(fan_out, coverage).await?.into_iter().map(async |(server_id, placement, client)| {
        (server_id, placement, tokio::try_join!(client.status(), client.alarms()))
    });
    for (server_id, placement, result) in join_bounded(requests).await {
        match result {
            Ok((status, reported)) => {
                alarms.extend(reported.into_iter().flatten().map(|alarm| (server_id, Some(placement.clone()), alarm)));
                statuses.entry(placement).or_default().push(status);
            }
            Err(error) if error.is_refusal() => {
                coverage.leave_out(&placement, format_args!("node {server_id}: {error}"));
            }
            Err(error) => alarms.push((
                server_id,
                Some(placement),
                alarm(NO_ANSWER, format!("the placement does not respond: {error}")),
            )),
        }
    }
    for (placement, statuses) in statuses {
        let found = compared(&statuses.iter().collect::<Vec<_>>());
        alarms.extend(found.into_iter().map(|(server_id, alarm)| (server_id, Some(placement.clone()), alarm)));
    }
    Ok(alarms)
}

/// The alarms that no node reports itself.
fn found(fan_out: &FanOut) -> Vec<(u32, AlarmView)> {
    let silent = fan_out.silent.iter().map(|silent| {
        let text = format!("this member does not respond: {}", silent.why);
        (silent.server_id, alarm(NO_ANSWER, text))
    });
    let statuses: Vec<&StatusView> = fan_out.answered.values().map(|answered| &answered.status).collect();
    let first = fan_out.answered.keys().next().copied();
    let separate = first.zip(fan_out.separate_clusters().map(|text| alarm(SEPARATE_CLUSTERS, text)));
    separate.into_iter().chain(silent).chain(compared(&statuses)).collect()
}

/// The alarms that follow from comparing the members' statuses.
fn compared(statuses: &[&StatusView]) -> Vec<(u32, AlarmView)> {
    let answers = |peer: &PeerView| statuses.iter().any(|status| status.server_id == peer.server_id);
    let of = |status: &&StatusView| {
        let alarms = [not_joined(status), not_reached(status, answers), behind(status)];
        alarms.into_iter().flatten().map(|alarm| (status.server_id, alarm)).collect::<Vec<_>>()
    };
    statuses.iter().flat_map(of).collect()
}

fn not_joined(status: &StatusView) -> Option<AlarmView> {
    let is_stalled = status.write_stop == Some(WriteStop::NotJoined) && !status.peers.iter().any(|peer| peer.linked);
    let why = status.writes_refused.clone().filter(|_| status.status.is_none() || is_stalled)?;
    Some(alarm(NOT_JOINED, why))
}

/// Members that do not respond to this command either raise `no-answer` instead.
fn not_reached(status: &StatusView, answers: impl Fn(&PeerView) -> bool) -> Option<AlarmView> {
    let is_cut_off = |peer: &&PeerView| !peer.reachable && should_run(peer) && answers(peer);
    let members: Vec<u32> = status.peers.iter().filter(is_cut_off).map(|peer| peer.server_id).collect();
    let is_member = status.status != Some(MemberStatus::Removed);
    let text = || format!("this node has no route to members {}, which are running", listed(&members));
    (is_member && !members.is_empty()).then(|| alarm(NOT_REACHED, text()))
}

fn behind(status: &StatusView) -> Option<AlarmView> {
    let is_late = |feed: &&FeedView| !feed.paused && feed.behind_ms > BEHIND_MS_MAX;
    let late: Vec<&FeedView> = status.feeds.iter().filter(is_late).collect();
    let seconds = late.iter().map(|feed| feed.behind_ms).max()? / 1_000;
    let write_sets = counted(late.iter().map(|feed| feed.behind).fold(0, u64::saturating_add), "write set");
    Some(alarm(BEHIND, format!("this node is missing {write_sets} and has been behind for {seconds} s")))
}

fn alarm(name: &str, text: String) -> AlarmView {
    AlarmView { name: name.to_owned(), since_ms: None, text, holds: true }
}

#[cfg(test)]
mod tests {
    use polyarch_client::{Origin, Topology};

    use super::*;

    fn peer(server_id: u32, reachable: bool) -> PeerView {
        PeerView {
            server_id,
            name: String::new(),
            status: MemberStatus::Active,
            addresses: Vec::new(),
            linked: reachable,
            planned: true,
            reachable,
            links: Vec::new(),
            cut: false,
            behind: 0,
            ahead: 0,
            equal: None,
            clock_offset_ms: None,
        }
    }

    fn status(server_id: u32, peers: Vec<PeerView>) -> StatusView {
        StatusView {
            cluster_id: String::new(),
            server_id,
            version: String::new(),
            writes_refused: None,
            write_stop: None,
            name: String::new(),
            status: Some(MemberStatus::Active),
            topology: Topology::Mesh,
            applied: Vec::new(),
            digest: String::new(),
            peers,
            feeds: Vec::new(),
            counters: Default::default(),
        }
    }

    fn names(statuses: &[&StatusView]) -> Vec<(u32, String)> {
        compared(statuses).into_iter().map(|(server_id, alarm)| (server_id, alarm.name)).collect()
    }

    #[test]
    fn a_member_is_cut_off_only_if_it_responds_to_others() {
        let one = status(1, vec![peer(2, false), peer(3, false)]);
        let two = status(2, vec![peer(1, false), peer(3, true)]);
        assert_eq!(names(&[&one, &two]), [1, 2].map(|server_id| (server_id, NOT_REACHED.to_owned())));
        assert!(compared(&[&one, &two])[0].1.text.contains("to members 2, which"), "3 does not answer here either");
        assert_eq!(names(&[&one]), []);
        let down = PeerView { status: MemberStatus::Down, ..peer(2, false) };
        assert_eq!(names(&[&status(1, vec![down]), &status(2, vec![])]), [], "it was drained");
    }

    #[test]
    fn many_members_are_listed_as_ranges() {
        let alarm = not_reached(&crate::summary::tests::cut_off(7), |_| true).unwrap();
        assert_eq!(alarm.text, "this node has no route to members 1-6, 8-256, which are running");
    }

    #[test]
    fn brief_replication_lag_is_no_alarm_and_lasting_lag_is() {
        let feed = |behind_ms, paused| FeedView { origin: Origin::new(2, 7), from: None, behind: 3, behind_ms, paused };
        let mut late = status(1, vec![]);
        late.feeds = vec![feed(BEHIND_MS_MAX, false), feed(10 * BEHIND_MS_MAX, true)];
        assert_eq!(names(&[&late]), [], "a stopped feed has an alarm of its own");
        late.feeds.push(feed(75_000, false));
        let alarms = compared(&[&late]);
        assert_eq!(alarms[0].1.text, "this node is missing 3 write sets and has been behind for 75 s");
        assert_eq!((alarms.len(), alarms[0].1.name.as_str()), (1, BEHIND));
    }

    #[test]
    fn an_alarm_refers_to_its_documentation() {
        let full = AlarmView { since_ms: Some(1_764_950_400_000), ..alarm("disk-full", "the disk is full".to_owned()) };
        let text = described(2, None, &full, Style::new());
        let start = "ALARM disk-full  node 2 since 2025-12-05T16:00:00.000Z\n  the disk is full\n  action: Delete keys";
        assert!(text.starts_with(start) && text.ends_with("details: polyarch alarms --explain disk-full"), "{text}");
        let unknown = described(2, None, &alarm("newer", String::new()), Style::new());
        assert!(unknown.contains("docs/reference/alarms.md#newer"), "{unknown}");
        let passed = AlarmView { holds: false, ..full };
        assert!(described(2, None, &passed, Style::new()).starts_with("past  disk-full  node 2 at 2025-"));
    }
}

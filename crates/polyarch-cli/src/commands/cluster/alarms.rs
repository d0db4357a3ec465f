//! `polyarch alarms`: list the current alarms of all members.
//!
//! Most of it the nodes say themselves. What is found here is what no node can know alone: that it does not answer, or
//! that one is there which it does not reach.

use std::io;

use clap::Args;
use clap::builder::styling::{AnsiColor, Style};
use polyarch_client::{AlarmView, FeedView, MemberStatus, PeerView, StatusView};

use crate::advice::section;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::fan_out::{FanOut, should_run};
use crate::json::AlarmObject;
use crate::terminal::{Output, has_colours, moment, note};

const NO_ANSWER: &str = "no-answer";
const NOT_JOINED: &str = "not-joined";
const NOT_REACHED: &str = "not-reached";
const BEHIND: &str = "behind";

/// What others have had for longer than this, and a node still lacks, is an alarm.
const BEHIND_MS_MAX: u64 = 60_000;

/// Show what is wrong now, on all members, and where it says what to do
#[derive(Debug, Args)]
#[command(after_help = "\
Asks all members that the profile leads to, or only the one of --node. What is over is in `polyarch events`.
An alarm holds while its cause is there. A few are of a moment, as when a machine was set back: nothing is left to see
of it, so they are shown for 24 hours, below the others, and do not count for the exit status. A member that does not
answer is an alarm too. Each has a section in docs/operations/alarms.md under its name. With --json, a line for each:
  {\"server_id\", \"name\", \"since_ms\", \"holds\", \"text\", \"section\"}
\"since_ms\" is when the node told of it last, or null where that is not known.

Exit status: 0 no alarm holds, 1 some do, 4 no node answered.

Examples:
  polyarch alarms
  polyarch alarms --json | jq -r 'select(.holds) | \"\\(.server_id) \\(.name)\"'")]
pub(crate) struct Alarms {
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

impl Alarms {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let fan_out = FanOut::of(connection).await?;
            let mut alarms = found(&fan_out);
            for (server_id, answered) in &fan_out.answered {
                match answered.client.alarms().await? {
                    Some(told) => alarms.extend(told.into_iter().map(|alarm| (*server_id, alarm))),
                    None => note(&format!(
                        "node {server_id} runs version {}, which tells no alarms: ask it with `polyarch status`",
                        answered.status.version
                    )),
                }
            }
            alarms.sort_by_key(|(server_id, alarm)| (!alarm.holds, *server_id));
            self.print(&fan_out, &alarms)
        })
    }

    fn print(&self, fan_out: &FanOut, alarms: &[(u32, AlarmView)]) -> Result<(), Failure> {
        let style = match has_colours(&io::stdout()) {
            true => Style::new().bold().fg_color(Some(AnsiColor::Red.into())),
            false => Style::new(),
        };
        let mut output = Output::stdout();
        for (server_id, alarm) in alarms {
            match self.json {
                true => output.json(&AlarmObject::of(*server_id, alarm))?,
                false => output.line(described(*server_id, alarm, style))?,
            }
        }
        let holding = alarms.iter().filter(|(_, alarm)| alarm.holds).count();
        if holding == 0 && !self.json {
            let asked: Vec<String> = fan_out.answered.keys().map(u32::to_string).collect();
            output.line(format_args!("no alarm holds; asked: {}", asked.join(", ")))?;
        }
        output.flush()?;
        match holding {
            0 => Ok(()),
            1 => Err(Failure::alarming("1 alarm holds")),
            holding => Err(Failure::alarming(format_args!("{holding} alarms hold"))),
        }
    }
}

fn described(server_id: u32, alarm: &AlarmView, style: Style) -> String {
    let AlarmView { name, since_ms, text, holds } = alarm;
    let (head, when) = match holds {
        true => (format!("{style}ALARM {name}{style:#}"), "since"),
        false => (format!("told  {name}"), "at"),
    };
    let when = since_ms.map(|since_ms| format!(" {when} {}", moment(since_ms))).unwrap_or_default();
    format!("{head}  node {server_id}{when}\n  {text}\n  what to do: {}", section(name))
}

/// What no node says of itself.
fn found(fan_out: &FanOut) -> Vec<(u32, AlarmView)> {
    let silent = fan_out.silent.iter().map(|silent| {
        let text = format!("this member does not answer: {}", silent.why);
        (silent.server_id, alarm(NO_ANSWER, text))
    });
    let statuses: Vec<&StatusView> = fan_out.answered.values().map(|answered| &answered.status).collect();
    silent.chain(compared(&statuses)).collect()
}

/// What the statuses of those that answered show when they are put side by side.
fn compared(statuses: &[&StatusView]) -> Vec<(u32, AlarmView)> {
    let answers = |peer: &PeerView| statuses.iter().any(|status| status.server_id == peer.server_id);
    let of = |status: &&StatusView| {
        let alarms = [not_joined(status), not_reached(status, answers), behind(status)];
        alarms.into_iter().flatten().map(|alarm| (status.server_id, alarm)).collect::<Vec<_>>()
    };
    statuses.iter().flat_map(of).collect()
}

fn not_joined(status: &StatusView) -> Option<AlarmView> {
    let why = status.writes_refused.clone().filter(|_| status.status.is_none())?;
    Some(alarm(NOT_JOINED, why))
}

/// Those that do not answer here either are another alarm.
fn not_reached(status: &StatusView, answers: impl Fn(&PeerView) -> bool) -> Option<AlarmView> {
    let is_cut_off = |peer: &&PeerView| !peer.reachable && should_run(peer) && answers(peer);
    let members: Vec<String> = status.peers.iter().filter(is_cut_off).map(|peer| peer.server_id.to_string()).collect();
    let is_member = status.status != Some(MemberStatus::Removed);
    let text = || format!("no way leads from this node to members {}, which answer", members.join(", "));
    (is_member && !members.is_empty()).then(|| alarm(NOT_REACHED, text()))
}

fn behind(status: &StatusView) -> Option<AlarmView> {
    let is_late = |feed: &&FeedView| !feed.paused && feed.behind_ms > BEHIND_MS_MAX;
    let late: Vec<&FeedView> = status.feeds.iter().filter(is_late).collect();
    let seconds = late.iter().map(|feed| feed.behind_ms).max()? / 1_000;
    let write_sets = late.iter().map(|feed| feed.behind).fold(0, u64::saturating_add);
    Some(alarm(BEHIND, format!("this node lacks {write_sets} write sets that others have, the first for {seconds} s")))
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
    fn a_member_is_cut_off_only_if_it_answers_others() {
        let one = status(1, vec![peer(2, false), peer(3, false)]);
        let two = status(2, vec![peer(1, false), peer(3, true)]);
        assert_eq!(names(&[&one, &two]), [1, 2].map(|server_id| (server_id, NOT_REACHED.to_owned())));
        assert!(compared(&[&one, &two])[0].1.text.contains("to members 2, which"), "3 does not answer here either");
        assert_eq!(names(&[&one]), []);
        let down = PeerView { status: MemberStatus::Down, ..peer(2, false) };
        assert_eq!(names(&[&status(1, vec![down]), &status(2, vec![])]), [], "it was drained");
    }

    #[test]
    fn what_is_on_its_way_is_no_alarm_and_what_does_not_come_is() {
        let feed = |behind_ms, paused| FeedView { origin: Origin::new(2, 7), from: None, behind: 3, behind_ms, paused };
        let mut late = status(1, vec![]);
        late.feeds = vec![feed(BEHIND_MS_MAX, false), feed(10 * BEHIND_MS_MAX, true)];
        assert_eq!(names(&[&late]), [], "a stopped feed has an alarm of its own");
        late.feeds.push(feed(75_000, false));
        let alarms = compared(&[&late]);
        assert_eq!(alarms[0].1.text, "this node lacks 3 write sets that others have, the first for 75 s");
        assert_eq!((alarms.len(), alarms[0].1.name.as_str()), (1, BEHIND));
    }

    #[test]
    fn an_alarm_says_where_to_read_on() {
        let full = AlarmView { since_ms: Some(1_764_950_400_000), ..alarm("disk-full", "the disk is full".to_owned()) };
        let expected = "ALARM disk-full  node 2 since 2025-12-05T16:00:00.000Z\n  the disk is full\n  \
                        what to do: docs/operations/alarms.md#disk-full";
        assert_eq!(described(2, &full, Style::new()), expected);
        let passed = AlarmView { holds: false, ..full };
        assert!(described(2, &passed, Style::new()).starts_with("told  disk-full  node 2 at 2025-"));
    }
}

//! `polyarch topology`: show and set the replication topology.

use clap::{Args, Subcommand, ValueEnum};
use polyarch_client::{Edge, MemberStatus, StatusView, Topology};
use polyarch_model::text::plural;

use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::json::{Shape, TopologyObject, WrittenObject};
use crate::summary::{Severity, Summary, SummaryArguments, id_ranges};
use crate::terminal::Output;

/// Show and set the cluster's topology.
#[derive(Debug, Subcommand)]
pub(crate) enum TopologyCommand {
    /// Set the topology of the running cluster
    #[command(after_help = "\
Any node accepts the change, and the other nodes apply it when it reaches them. New links come up first, \
replication moves to them, and unused links close a few seconds later. `polyarch topology show` shows the progress.

The command returns when the setting is durable on one node. It rejects a topology that names an unknown member, or \
that leaves a member disconnected. A member that joins a custom topology uses an unplanned link until you set a \
topology that includes it.

With --json: {\"gtid\", \"hlc\", \"token\"}

Examples:
  polyarch topology set mesh
  polyarch topology set ring
  polyarch topology set star --hubs 1,2
  polyarch topology set custom --edges 1-2,2-3,3-1")]
    Set(Set),
    /// Show the links between members, as one node sees them
    #[command(after_help = "\
Prints a matrix with a row and a column for each member; # marks a link. The links of unreachable members are \
unknown, and are planned again when those members become reachable. With --json:
  {\"topology\", \"members\": [{\"server_id\", \"name\", \"status\", \"reachable\"}],
   \"links\": [{\"ends\": [ID, ID], \"planned\", \"up\"}]}

Example:
  polyarch topology show")]
    Show {
        #[command(flatten)]
        summary: SummaryArguments,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Set {
    /// The kind of topology
    #[arg(value_enum)]
    kind: Kind,
    /// For star: the hub candidates, in order of preference [default: the reachable member with the lowest server id]
    #[arg(long, value_name = "IDS", value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..))]
    hubs: Vec<u32>,
    /// For custom: the links, as pairs of server ids
    #[arg(long, value_name = "ID-ID", value_delimiter = ',', value_parser = edge)]
    edges: Vec<(u32, u32)>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// Link every member to every other member
    Mesh,
    /// Link each member to the next, in order of server ids
    Ring,
    /// Link one hub to all other members
    Star,
    /// Use the links given by --edges
    Custom,
}

fn edge(text: &str) -> Result<(u32, u32), String> {
    let parsed = text.split_once('-').and_then(|(one, two)| Some((one.trim().parse().ok()?, two.trim().parse().ok()?)));
    parsed.ok_or_else(|| format!("`{text}` is not a pair of server ids, such as 1-2"))
}

impl Set {
    fn topology(&self) -> Result<Topology, Failure> {
        if !self.hubs.is_empty() && self.kind != Kind::Star {
            return Err(Failure::usage("--hubs applies only to a star topology"));
        }
        match (self.kind == Kind::Custom, self.edges.is_empty()) {
            (true, true) => return Err(Failure::usage("a custom topology needs --edges, such as --edges 1-2,2-3")),
            (false, false) => return Err(Failure::usage("--edges applies only to a custom topology")),
            _ => {}
        }
        Ok(match self.kind {
            Kind::Mesh => Topology::Mesh,
            Kind::Ring => Topology::Ring,
            Kind::Star => Topology::Star { hubs: self.hubs.clone() },
            Kind::Custom => Topology::Custom { edges: self.edges.clone() },
        })
    }
}

impl TopologyCommand {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        match self {
            Self::Set(set) => {
                let topology = set.topology()?;
                connection.run(async |connection| {
                    let written = connection.client.set_topology(&topology).await?;
                    let mut output = Output::stdout();
                    if set.json {
                        output.json(&WrittenObject::from(&written))?;
                    }
                    output.flush()
                })
            }
            Self::Show { summary, json } => connection.run(async |connection| {
                let (_, status) = connection.member_status().await?;
                let shape = Shape::of(&status);
                let mut output = Output::stdout();
                match json {
                    true => output.json(&TopologyObject::of(&status, &shape))?,
                    false => draw(&shape, &status, summary, &mut output)?,
                }
                output.flush()
            }),
        }
    }
}

fn draw(shape: &Shape, status: &StatusView, summary: SummaryArguments, output: &mut Output) -> Result<(), Failure> {
    let (members, up) = (shape.members.len(), shape.up.len());
    let missing = shape.planned.difference(&shape.up).count();
    let beside = shape.up.difference(&shape.planned).count();
    output.line(format_args!(
        "{}, as node {} sees it: {members}, {up} up, {missing} planned but down, {beside} unplanned",
        status.topology,
        status.server_id,
        members = plural(members, "member"),
        up = plural(up, "link")
    ))?;
    if status.status == Some(MemberStatus::Removed) {
        output.line("this member was removed: it has no links and cannot see the links of other members")?;
    }
    if summary.applies_to(status) {
        return output.line(format_args!("\n  {}\n\n  --full prints the matrix", summarized(shape).join("\n  ")));
    }
    let width = shape.members.keys().map(|id| id.to_string().len()).max().unwrap_or(1);
    let heads: Vec<String> = shape.members.keys().map(|id| format!("{id:>width$}")).collect();
    output.line(format_args!("\n  {:>width$}  {}", "", heads.join(" ")))?;
    for (id, member) in &shape.members {
        let cells: Vec<String> =
            shape.members.keys().map(|other| format!("{:>width$}", cell(shape, *id, *other))).collect();
        let status = member.status.map_or("not yet a member", MemberStatus::as_str);
        let reached = if member.reachable { "" } else { ", unreachable" };
        output.line(format_args!("  {id:>width$}  {}   {} ({status}{reached})", cells.join(" "), member.name))?;
    }
    output.line("\n  # link, o planned but down, + up but unplanned")
}

/// The members, grouped by their links.
fn summarized(shape: &Shape) -> Vec<String> {
    let mut summary = Summary::default();
    for (id, member) in &shape.members {
        let ends = |mark: char| -> Vec<u32> {
            shape.members.keys().copied().filter(|other| cell(shape, *id, *other) == mark).collect()
        };
        let mut push = |severity: Severity, state: &str, detail: &str| {
            summary.push(severity, state, *id, format!("member {id} ({})  {state}{detail}", member.name));
        };
        let exceptions =
            [('o', Severity::Problem, "links planned but DOWN"), ('+', Severity::Notice, "unplanned links")];
        for (mark, severity, state) in exceptions {
            let others = ends(mark);
            if !others.is_empty() {
                push(severity, state, &format!(": to {}", id_ranges(others)));
            }
        }
        let linked = ends('#');
        if !member.reachable {
            push(Severity::Problem, "UNREACHABLE", "");
        } else if linked.is_empty() {
            push(Severity::Notice, "no planned link is up", "");
        } else if linked.len() + 1 == shape.members.values().filter(|member| member.reachable).count() {
            push(Severity::Normal, "linked to all reachable members", "");
        } else {
            push(Severity::Normal, &format!("linked to {}", id_ranges(linked)), "");
        }
    }
    summary.into_lines("members")
}

fn cell(shape: &Shape, one: u32, two: u32) -> char {
    let edge = Edge::new(one, two);
    match (shape.up.contains(&edge), shape.planned.contains(&edge)) {
        _ if one == two => '\\',
        (true, true) => '#',
        (true, false) => '+',
        (false, true) => 'o',
        (false, false) => '.',
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::summary::tests::{cut_off, star};

    #[test]
    fn a_large_star_takes_two_lines_on_any_member() {
        let healthy = ["255 members (2-256)  linked to 1", "member 1 (shop)  linked to all reachable members"];
        assert_eq!(summarized(&Shape::of(&star(1))), healthy);
        assert_eq!(summarized(&Shape::of(&star(7))), healthy);
        let alone = ["255 members (1-6, 8-256)  UNREACHABLE", "member 7 (shop)  no planned link is up"];
        assert_eq!(summarized(&Shape::of(&cut_off(7))), alone);
    }

    #[test]
    fn a_link_that_is_down_comes_first() {
        let mut shape = Shape::of(&star(1));
        shape.up.remove(&Edge::new(1, 200));
        assert_eq!(summarized(&shape)[0], "member 1 (shop)  links planned but DOWN: to 200");
    }
}

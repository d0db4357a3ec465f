//! `polyarch node`: list and change the members of the cluster.

use std::io::{self, Write};
use std::time::Duration;

use clap::{Args, Subcommand};
use futures_util::future::join_all;
use polyarch_client::WriteStop;
use polyarch_client::causes::MemberObstacle;
use polyarch_client::{
    Client, Error, MemberChange, MemberStatus, Owner, PeerView, PlacementName, PlacementView, RangesView, Refusal,
    StatusView, Written,
};
use tokio::time::sleep;

use super::timestamps::ResetTimestamps;
use crate::advice::placement_option;
use crate::connection::{Connection, ConnectionArguments};
use crate::coverage::{Coverage, CoverageArguments, note_root_only};
use crate::failure::Failure;
use crate::fan_out::should_run;
use crate::json::{MemberObject, WrittenObject};
use crate::summary::{Severity, Summary, SummaryArguments};
use crate::terminal::{Output, note};
use crate::waiting::wait_until;

/// How often a drain polls the member's status.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The number of polls between progress messages.
const POLLS_PER_MESSAGE: u32 = 25;

/// List, drain, remove and readmit members.
#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List the members that a node knows of
    #[command(after_help = "\
Member statuses:
  joining    new or rejoining, and still catching up; a new member serves no data until it has
  active     accepts writes
  draining   rejects writes and hands off its write sets
  down       another member has all its write sets; safe to stop
  removed    no longer a member; has no links and serves no data

A joining member accepts writes if it has data. It becomes active by itself when it has caught up with an active \
member that knows it. `node drain` makes a member draining. It then becomes down by itself, and still rejects \
writes. `node remove` makes it removed. `node rejoin` makes a draining member active, and a down or removed member \
joining.

An operator's command overrides a concurrent automatic transition. Of two concurrent commands, the later wins.

Each line has the server id, name, status, reachability from the responding node, addresses, and the key ranges \
that the member owns. With --json:
  {\"server_id\", \"name\", \"status\", \"reachable\", \"linked\", \"addresses\": [ADDR..],
   \"ranges\": [{\"keyspace\", \"range\"}]}
For the responding node, \"linked\" is null and \"addresses\" has the address that the command connected to.

Example:
  polyarch node list --node 127.0.0.1:7401")]
    List {
        #[command(flatten)]
        summary: SummaryArguments,
        /// Print JSON lines
        #[arg(long)]
        json: bool,
    },
    /// Make a member reject writes, and wait until another member has all its write sets
    #[command(after_help = "\
After exit status 0, the member can be stopped and removed without data loss. `polyarch node rejoin` undoes a drain. \
An unreachable member drains when it returns; run the command again to continue waiting.

If the member owns key ranges, move them first. A voter cannot be drained, so replace it first with \
`polyarch certify voters`. If the member holds placements, add --all-placements, also to `node remove` and \
`node rejoin`. The last member that accepts writes cannot be drained or removed.

Example:
  polyarch node drain 3")]
    Drain {
        #[command(flatten)]
        member: Which,
        /// Do not wait for the handoff
        #[arg(long, conflicts_with = "all_placements")]
        no_wait: bool,
    },
    /// Remove a drained member from the cluster
    #[command(after_help = "\
The member's replicated writes are kept. The other members close their links to it. A running member learns of the \
removal when it next dials. It then serves no data, and checks once a minute whether it has been readmitted.

With --force, the writes that only this member had are lost unless it rejoins. To rescue them without a rejoin, back \
up the removed node with `polyarch backup DIRECTORY --node ADDRESS --allow-partial`, and use `export --from-backup`. \
Only --force removes a voter.

With --all-placements, `node drain` and `node remove` cover the member's placements and then the root, and you can \
repeat them. --force always covers both. If a placement cannot be changed, the member stays in the root and the exit \
status is 6.

If the member is the last holder of a placement, these commands change nothing, and exit with status 6. With --force \
--allow-partial, the member is removed anyway, and that placement then has no holder.

Example:
  polyarch node remove 3")]
    Remove {
        #[command(flatten)]
        member: Which,
        /// Remove a member that was not drained; its unreplicated writes are unavailable until it rejoins. If the
        /// member is already removed, write the removal again, to override a rejoin that this node has not yet received
        #[arg(long)]
        force: bool,
    },
    /// Readmit a drained or removed member; its unreplicated writes are then replicated
    #[command(after_help = "\
A removed member has no links, so the request must go to another member. The command uses one if the profile lists \
one.

The member catches up and replicates its own writes, including those that it accepted before it learned of the \
removal. If its disk was lost, start it with an empty data directory and the same server id.

Example:
  polyarch node rejoin 3")]
    Rejoin {
        #[command(flatten)]
        member: Which,
    },
    ResetTimestamps(ResetTimestamps),
}

#[derive(Debug, Args)]
pub(crate) struct Which {
    /// The member's server id
    #[arg(value_name = "SERVER_ID", value_parser = clap::value_parser!(u32).range(1..))]
    server_id: u32,
    /// Apply the change in each placement that the member holds, and in the root
    #[arg(long)]
    all_placements: bool,
    #[command(flatten)]
    coverage: CoverageArguments,
    /// Print one JSON object: {"gtid", "hlc", "token"}
    #[arg(long)]
    json: bool,
}

impl NodeCommand {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        match self {
            Self::List { summary, json } => list(connection, summary, json),
            Self::ResetTimestamps(reset) => reset.run(connection),
            Self::Drain { member, no_wait } => member.change(connection, MemberChange::Drain, !no_wait),
            Self::Remove { member, force } => member.change(connection, MemberChange::Remove { force }, false),
            Self::Rejoin { member } => member.change(connection, MemberChange::Rejoin, false),
        }
    }
}

impl Which {
    /// A member, in all its placements and in the root.
    pub(crate) fn everywhere(server_id: u32) -> Self {
        Self { server_id, all_placements: true, coverage: CoverageArguments::default(), json: false }
    }

    fn change(self, connection: ConnectionArguments, change: MemberChange, waits: bool) -> Result<(), Failure> {
        connection.run(async |connection| {
            let written = self.apply(connection, change, waits).await?;
            let mut output = Output::stdout();
            if let Some(written) = written.filter(|_| self.json) {
                output.json(&WrittenObject::from(&written))?;
            }
            output.flush()
        })
    }

    pub(crate) async fn apply(
        &self,
        connection: &Connection,
        change: MemberChange,
        waits: bool,
    ) -> Result<Option<Written>, Failure> {
        // A removed member opens no placement, so it rejoins the root first and leaves the root last.
        let is_root_first = change == MemberChange::Rejoin;
        let is_root = connection.client.placement_name().is_none();
        if self.all_placements {
            connection.require_root()?;
        }
        if self.all_placements && !is_root_first {
            self.change_in_placements(connection, change, connection.placements().await?).await?;
        } else if is_root && change == (MemberChange::Remove { force: true }) {
            // After its removal from the root, no listing shows the member as a holder.
            self.change_in_placements(connection, change, connection.client.placements().await?).await?;
        }
        let written = match self.change_in(connection, change, waits, self.all_placements).await {
            Ok(written) => written,
            Err(failure) => return Err(self.with_obstacles(failure, connection, change).await),
        };
        if self.all_placements && is_root_first {
            self.change_in_placements(connection, change, connection.placements().await?).await?;
        } else if is_root && is_root_first {
            note_root_only("without --all-placements, the rejoin covers", self.held_names(connection).await);
        }
        Ok(written)
    }

    /// Lists all that must precede a drain or a removal, because the node reports only the first obstacle.
    async fn with_obstacles(&self, failure: Failure, connection: &Connection, change: MemberChange) -> Failure {
        let Some(&Refusal::MemberChange { status, .. }) = failure.refusal() else { return failure };
        let is_removal = change == MemberChange::Remove { force: false };
        if !is_removal && change != MemberChange::Drain {
            return failure;
        }
        let id = self.server_id;
        let mut steps = Vec::new();
        let mut owned = ranges_by_keyspace(&connection.client).await.unwrap_or_default();
        owned.retain(|(_, view)| view.ranges.iter().any(|(_, owner)| *owner == Owner::Server(id)));
        if !owned.is_empty() {
            let names: Vec<String> = owned.into_iter().map(|(name, _)| name).collect();
            steps.push(format!("move its key ranges in {} with `polyarch ranges move`", names.join(", ")));
        }
        let group = connection.client.certification().await;
        if group.is_ok_and(|view| view.voters.contains(&id) || view.learners.contains(&id)) {
            steps.push("replace it as a voter with `polyarch certify voters`".to_owned());
        }
        let is_root = connection.client.placement_name().is_none();
        let mut held = self.held(connection.client.placements().await.unwrap_or_default());
        held.retain(|(_, status)| is_root && !status.has_left());
        if !held.is_empty() {
            let names: Vec<String> = held.iter().map(|(placement, _)| placement.to_string()).collect();
            steps.push(format!("run `polyarch node drain {id} --all-placements`, as it holds {}", names.join(", ")));
        } else if is_removal && !status.has_left() {
            steps.push(format!("run `polyarch node drain {id}`"));
        }
        if steps.len() < 2 && held.is_empty() {
            return failure;
        }
        failure.and_hint(steps.join("; then "))
    }

    /// Returns `None` if the change `is_repeatable`, and an earlier run has made it.
    async fn change_in(
        &self,
        connection: &Connection,
        change: MemberChange,
        waits: bool,
        is_repeatable: bool,
    ) -> Result<Option<Written>, Failure> {
        let client = match change {
            MemberChange::Rejoin => rejoin_client(connection, self.server_id).await?,
            _ => connection.client.clone(),
        };
        let is_done = |status| match change {
            MemberChange::Rejoin => accepts_writes(status),
            _ => status == MemberStatus::Removed,
        };
        let written = match client.change_member(self.server_id, change).await {
            Err(Error::Refused(Refusal::MemberChange { status, .. })) if is_repeatable && is_done(status) => {
                return Ok(None);
            }
            result => result.map_err(|error| not_changed(error, &placement_option(&client)))?,
        };
        if waits {
            until_down(&client, self.server_id).await?;
        }
        Ok(Some(written))
    }

    /// Changes nothing if the member is the last holder of a placement.
    async fn change_in_placements(
        &self,
        connection: &Connection,
        change: MemberChange,
        mut views: Vec<PlacementView>,
    ) -> Result<(), Failure> {
        let is_drain = change == MemberChange::Drain;
        let leaves = change != MemberChange::Rejoin;
        let mut coverage = Coverage::default();
        for view in views.extract_if(.., |view| leaves && is_last_holder(view, self.server_id, is_drain)) {
            let reason = format!(
                "member {} is its last holder, so add another holder first, or back the placement up and erase it",
                self.server_id
            );
            coverage.leave_out(&view.name, reason);
        }
        coverage.finish(self.coverage).map_err(|failure| failure.after("nothing was changed"))?;

        let mut coverage = Coverage::default();
        for (placement, status) in self.held(views) {
            if status == MemberStatus::Removed && leaves {
                continue;
            }
            let changed = self.change_in(&connection.in_placement(Some(&placement)), change, is_drain, true).await;
            if coverage.keep(&placement, changed)?.is_some() && !self.all_placements {
                note(&format!("removed member {} from placement `{placement}`", self.server_id));
            }
        }
        coverage.finish(self.coverage)?;
        if is_drain {
            // The root rejects the drain until the member's records have reached it.
            let has_left = |views| self.held(views).iter().all(|(_, status)| status.has_left());
            wait_until(connection.timeout, async || Ok(has_left(connection.client.placements().await?))).await?;
        }
        Ok(())
    }

    /// The names of the member's placements, for a message.
    async fn held_names(&self, connection: &Connection) -> Vec<String> {
        let held = self.held(connection.client.placements().await.unwrap_or_default());
        held.iter().map(|(placement, _)| placement.to_string()).collect()
    }

    /// The member's placements, each with its status there.
    fn held(&self, views: Vec<PlacementView>) -> Vec<(PlacementName, MemberStatus)> {
        let own = |view: PlacementView| {
            let holder = view.holders.iter().find(|holder| holder.server_id == self.server_id)?;
            Some((view.name.parse().ok()?, holder.status))
        };
        views.into_iter().filter_map(own).collect()
    }
}

/// Whether no other holder would remain with the data of a placement. A drain waits for a holder that is still loading.
fn is_last_holder(view: &PlacementView, server_id: u32, is_drain: bool) -> bool {
    let holds = view.holders.iter().any(|holder| holder.server_id == server_id && !holder.status.has_left());
    let remains = |status| status == MemberStatus::Active || (is_drain && status == MemberStatus::Joining);
    holds && !view.holders.iter().any(|holder| holder.server_id != server_id && remains(holder.status))
}

/// The client for a rejoin request. If the responding node is the removed member itself, this selects another node. A
/// removed member has no links, so the change would not replicate from it.
async fn rejoin_client(connection: &Connection, server_id: u32) -> Result<Client, Failure> {
    let (asked, status) = connection.client.status_with_node().await?;
    if status.server_id == server_id && status.status == Some(MemberStatus::Removed) {
        for node in connection.nodes.iter().filter(|node| **node != asked) {
            let client = connection.client.only(node);
            if client.status().await.is_ok_and(|status| status.server_id != server_id) {
                return Ok(client);
            }
        }
    }
    Ok(connection.client.clone())
}

fn not_changed(error: Error, placement: &str) -> Failure {
    match error {
        Error::Refused(Refusal::MemberIs(MemberStatus::Removed)) => Failure::from(error)
            .hint("a removed member cannot reach the other members; choose another member with --node"),
        // Without the option, the suggested command would change the voters of the root.
        Error::Refused(Refusal::MemberChange { instead: MemberObstacle::Voter, .. }) if !placement.is_empty() => {
            Failure::from(error).hint(format_args!("add{placement} to that command"))
        }
        _ => error.into(),
    }
}

/// Waits until another member has all write sets of this one. The member then reports itself as down, and the
/// responding node must have received that status.
async fn until_down(client: &Client, server_id: u32) -> Result<(), Failure> {
    for polls in 0_u32.. {
        let status = client.status().await?;
        match status_of(&status, server_id) {
            Some(MemberStatus::Down | MemberStatus::Removed) if is_known_elsewhere(&status, server_id) => break,
            Some(MemberStatus::Active | MemberStatus::Joining) if polls > 0 => {
                return Err(Failure::refused(format_args!("member {server_id} was readmitted during the drain")));
            }
            _ if polls % POLLS_PER_MESSAGE == POLLS_PER_MESSAGE - 1 => {
                let _ = writeln!(io::stderr(), "{}", waited_for(&status, server_id, &placement_option(client)));
            }
            _ => {}
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Whether another node than the member itself knows its status. The member may be the responding node.
fn is_known_elsewhere(status: &StatusView, server_id: u32) -> bool {
    status.server_id != server_id
        || status.peers.iter().any(|peer| peer.linked && peer.ahead == 0 && accepts_writes(peer.status))
}

fn accepts_writes(status: MemberStatus) -> bool {
    matches!(status, MemberStatus::Active | MemberStatus::Joining)
}

fn waited_for(status: &StatusView, server_id: u32, placement: &str) -> String {
    let is_reached = |peer: &PeerView| peer.server_id == server_id && peer.reachable;
    match status.server_id == server_id || status.peers.iter().any(is_reached) {
        true => format!(
            "waiting until another member has all write sets of member {server_id}; Ctrl-C stops waiting, and the \
             drain continues"
        ),
        false => format!(
            "waiting for member {server_id}, which is unreachable and hands off its write sets when it reconnects; \
             Ctrl-C stops waiting, and the drain continues. If the member is permanently lost, run `polyarch node \
             remove {server_id} --force{placement}`"
        ),
    }
}

/// A member's status, as the responding node knows it.
fn status_of(status: &StatusView, server_id: u32) -> Option<MemberStatus> {
    let peer = status.peers.iter().find(|peer| peer.server_id == server_id).map(|peer| peer.status);
    peer.or(status.status.filter(|_| status.server_id == server_id))
}

/// The ranges of each keyspace, in order of names. A node that has not joined rejects the requests.
async fn ranges_by_keyspace(client: &Client) -> Result<Vec<(String, RangesView)>, Error> {
    let keyspaces = unless_refused(client.keyspaces().await)?.unwrap_or_default();
    let mut names: Vec<String> =
        keyspaces.into_iter().map(|view| if view.by_name { view.name } else { view.id.to_string() }).collect();
    names.sort();
    let views = join_all(names.iter().map(|name| client.ranges(name))).await;
    let named = names.into_iter().zip(views).map(|(name, view)| unless_refused(view.map(|view| (name, view))));
    named.filter_map(Result::transpose).collect()
}

fn unless_refused<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Refused(_)) => Ok(None),
        result => result.map(Some),
    }
}

fn summarized(members: &[MemberObject<'_>], status: &StatusView) -> Vec<String> {
    let mut summary = Summary::default();
    for member in members {
        let (severity, state) = match status.peers.iter().find(|peer| peer.server_id == member.server_id) {
            None => (Severity::Normal, "this node"),
            Some(peer) if should_run(peer) && !peer.reachable => (Severity::Problem, "UNREACHABLE"),
            Some(peer) if peer.status != MemberStatus::Active => (Severity::Notice, peer.status.as_str()),
            Some(peer) if peer.linked => (Severity::Normal, "active, linked"),
            Some(_) => (Severity::Normal, "active, reachable through other members"),
        };
        summary.push(severity, state, member.server_id, member.to_string());
    }
    summary.into_lines("members")
}

fn list(connection: ConnectionArguments, summary: SummaryArguments, json: bool) -> Result<(), Failure> {
    connection.run(async |connection| {
        let (node, status) = connection.member_status().await?;
        let own_addresses = [node.as_str().to_owned()];
        // The client would wait for a loading node until its timeout.
        let is_loading = status.write_stop == Some(WriteStop::NotJoined);
        let keyspaces =
            if is_loading { Vec::new() } else { ranges_by_keyspace(&connection.client.only(&node)).await? };
        let mut output = Output::stdout();
        let members = MemberObject::all(&status, &own_addresses, &keyspaces);
        if !json && summary.applies_to(&status) {
            summarized(&members, &status).iter().try_for_each(|line| output.line(line))?;
            output.line("--full lists every member")?;
            return output.flush();
        }
        for member in members {
            match json {
                true => output.json(&member)?,
                false => output.line(&member)?,
            }
        }
        output.flush()
    })
}

//! `polyarch certify`: the voters behind certified keyspaces.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use clap::Subcommand;
use futures_util::future::try_join_all;
use polyarch_client::{CertificationView, Client, Error, Refusal, VoterRole};
use polyarch_model::cluster::certification::VOTERS_MAX;

use crate::connection::{Connection, ConnectionArguments};
use crate::failure::Failure;
use crate::fan_out::FanOut;
use crate::json::certify::{CertifyObject, VoterObject, VotersObject};
use crate::permission::is_forbidden;
use crate::terminal::{Output, note, printable_line};

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Set and inspect the voters behind certified keyspaces.
#[derive(Debug, Subcommand)]
pub(crate) enum Certify {
    /// Start the Raft group, or change its voters
    #[command(after_help = "\
Certified keyspaces work while a majority of the voters can reach each other. Choose 3 voters to survive the loss of one, or \
5 for two. Other members still accept transactions, and forward them.

The first run needs every member. A later run needs a majority of the old and of the new voters. If a run fails, \
repeat it. A server that is not an active member yet gets the time of --timeout to become one. A new voter is a \
learner until it has caught up, and transactions continue meanwhile.

If a lost member rejoins with its disk after --new-group, the transactions that only the lost members had return, \
and raise the alarm certified-branch.

With --json: {\"voters\"}

Examples:
  polyarch certify voters 1,2,3
  polyarch certify voters 1,2,4 && polyarch node drain 3")]
    Voters {
        /// The server ids of all voters, separated by commas
        #[arg(value_name = "ID", required = true, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..))]
        voters: Vec<u32>,
        /// Replace a group that has lost its majority permanently; remove the lost members first. Transactions that only
        /// they had are lost
        #[arg(long)]
        new_group: bool,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Show the leader, the voters and their lag, and the certified keyspaces
    #[command(after_help = "\
Queries all members. The exit status is 1 if the cluster has voters and no leader with a majority responds.

A role is leader, follower, candidate, learner, checking (waits for the other voters after a start), failed, non-voter or \
unreachable. Only a leader knows the lag.

With --json:
  {\"group\", \"has_quorum\", \"leader\", \"term\", \"voters\", \"learners\", \"keyspaces\",
   \"members\": [{\"server_id\", \"role\", \"lag_entries\", \"lag_ms\", \"awaited\", \"failure\"}]}

Example:
  polyarch certify status")]
    Status {
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
}

impl Certify {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| match self {
            Self::Voters { voters, new_group, json } => set_voters(connection, voters, new_group, json).await,
            Self::Status { json } => status(connection, json).await,
        })
    }
}

/// Repeats the request while a voter is not an active member. A new node is ready before the others have its record.
async fn request_voters(client: &Client, voters: &[u32], is_new_group: bool, wait: Duration) -> Result<(), Error> {
    let deadline = Instant::now() + wait;
    let is_well_formed = voters.len() <= VOTERS_MAX && BTreeSet::from_iter(voters).len() == voters.len();
    let mut is_noted = false;
    loop {
        let result = if is_new_group { client.start_new_group(voters).await } else { client.set_voters(voters).await };
        let Err(Error::Refused(Refusal::InvalidVoters(problem))) = &result else { return result };
        if !is_well_formed || Instant::now() >= deadline {
            return result;
        }
        if !std::mem::replace(&mut is_noted, true) {
            note(&format!("waiting, because {problem}"));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn set_voters(
    connection: &Connection,
    mut voters: Vec<u32>,
    is_new_group: bool,
    json: bool,
) -> Result<(), Failure> {
    let result = request_voters(&connection.client, &voters, is_new_group, connection.timeout).await;
    result.map_err(|error| match error.refusal() {
        Some(Refusal::NoQuorum { .. }) => Failure::from(error)
            .hint("if most voters are lost permanently, were restored from backups or have diverged, add --new-group"),
        _ => error.into(),
    })?;
    voters.sort_unstable();
    if voters.len().is_multiple_of(2) {
        note("an even number of voters survives no more failures than one voter less");
    }
    let mut output = Output::stdout();
    match json {
        true => output.json(&VotersObject { voters })?,
        false => output.line(format_args!("the voters are {}", listed(&voters)))?,
    }
    output.flush()
}

async fn status(connection: &Connection, json: bool) -> Result<(), Failure> {
    let status = collect(&FanOut::of(&connection.whole_cluster()).await?).await?;
    let mut output = Output::stdout();
    match json {
        true => output.json(&status)?,
        false => print(&status, &mut output)?,
    }
    output.flush()?;
    match status.group.is_some() && !status.has_quorum {
        true => Err(Failure::alarming("no leader has a majority of the voters")
            .hint("`polyarch alarms --explain no-quorum` lists the remedies")),
        false => Ok(()),
    }
}

async fn collect(fan_out: &FanOut) -> Result<CertifyObject, Failure> {
    let requests = fan_out.answered.iter().map(async |(id, member)| match member.client.certification().await {
        Ok(view) => Ok(Some((*id, view))),
        Err(error) if is_forbidden(&error) => Err(error),
        Err(_) => Ok(None),
    });
    let views: BTreeMap<u32, CertificationView> = try_join_all(requests).await?.into_iter().flatten().collect();
    let leads = |view: &CertificationView| view.voter.role == VoterRole::Leader && view.has_leader;
    // A removed or loading member has an outdated view, and does not list its keyspaces.
    let is_current = |id: &u32| fan_out.answered[id].status.writes_refused.is_none();
    let best = views.iter().max_by_key(|(id, view)| (leads(view), is_current(id), view.group.is_some(), view.term));
    let (source, view) = best.ok_or_else(|| Failure::unreachable("no node responded"))?;
    let names = fan_out.answered[source].client.keyspaces().await?.into_iter();
    let mut keyspaces: Vec<_> = names.filter(|held| view.keyspaces.contains(&held.id)).map(|held| held.name).collect();
    keyspaces.sort_unstable();
    let member = |server_id: &u32| {
        let (own, lag) = (views.get(server_id), view.voter.lags.iter().find(|lag| lag.server_id == *server_id));
        VoterObject {
            server_id: *server_id,
            role: own.map_or("unreachable", |own| own.voter.role.as_str()),
            lag_entries: lag.map(|lag| lag.entries),
            lag_ms: lag.map(|lag| lag.lag_ms),
            awaited: own.map(|own| own.voter.awaited.clone()).unwrap_or_default(),
            failure: own.and_then(|own| own.voter.failure.clone()),
        }
    };
    let silent = fan_out.silent.iter().map(|member| &member.server_id);
    let ids = fan_out.answered.keys().chain(silent).chain(&view.voters).chain(&view.learners);
    Ok(CertifyObject {
        group: view.group.map(|group| group.to_string()),
        has_quorum: leads(view),
        leader: leads(view).then_some(*source),
        term: view.term,
        voters: view.voters.clone(),
        learners: view.learners.clone(),
        keyspaces,
        members: ids.map(|id| (id, member(id))).collect::<BTreeMap<_, _>>().into_values().collect(),
    })
}

fn print(status: &CertifyObject, output: &mut Output) -> Result<(), Failure> {
    if status.group.is_none() {
        return output.line("this cluster has no voters; `polyarch certify voters 1,2,3` starts a group");
    }
    let leader = status.leader.map_or_else(|| "none".to_owned(), |id| format!("{id}, term {}", status.term));
    let or_none = |text: String| if text.is_empty() { "none".to_owned() } else { text };
    output.line(format_args!("leader     {leader}"))?;
    output.line(format_args!("voters     {}", or_none(listed(&status.voters))))?;
    output.line(format_args!("keyspaces  {}\n", or_none(status.keyspaces.join(", "))))?;
    output.line("member  role         lag")?;
    for VoterObject { server_id, role, lag_entries, lag_ms, awaited, failure } in &status.members {
        let detail = match (failure, lag_entries.zip(*lag_ms)) {
            (Some(failure), _) => printable_line(failure),
            _ if !awaited.is_empty() => format!("waits for {}", listed(awaited)),
            (_, Some((entries, ms))) => {
                format!("{entries} {}, {ms} ms", if entries == 1 { "entry" } else { "entries" })
            }
            (_, None) => "-".to_owned(),
        };
        output.line(format_args!("{server_id:<8}{role:<13}{detail}"))?;
    }
    Ok(())
}

fn listed(ids: &[u32]) -> String {
    ids.iter().map(u32::to_string).collect::<Vec<_>>().join(", ")
}

//! `polyarch upgrade`: show and finish a rolling upgrade.

use clap::Subcommand;
use futures_util::future::try_join_all;
use polyarch_client::{Error, Refusal, WriteConcern};

use crate::commands::print_written;
use crate::connection::{Connection, ConnectionArguments};
use crate::failure::Failure;
use crate::fan_out::{Answered, FanOut};
use crate::json::coordination::{UpgradeMemberObject, UpgradeObject};
use crate::permission::is_forbidden;
use crate::terminal::{Output, note};

const FINISHED: &str = "finished";
const READY: &str = "ready";
const OLD: &str = "old";
const UNREACHABLE: &str = "unreachable";

/// Show and finish a rolling upgrade
#[derive(Debug, Subcommand)]
pub(crate) enum Upgrade {
    /// Enable the features that every member must support; members cannot be downgraded afterwards
    #[command(after_help = "\
Run it once, after every member runs the new release. A new cluster does not need it. If a member is unreachable or not \
upgraded, the command names it, changes nothing and exits with status 4.

With --json: {\"gtid\", \"hlc\", \"token\"}; \"gtid\" and \"hlc\" are null if the upgrade was already finished.

Example:
  polyarch upgrade finish")]
    Finish {
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Show each member's release, and whether the upgrade is finished
    #[command(after_help = "\
A member's state is `old`, `ready` (upgraded), `finished` or `unreachable`.

With --json: {\"finished\", \"members\": [{\"server_id\", \"version\", \"state\"}]}

Example:
  polyarch upgrade status")]
    Status {
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
}

impl Upgrade {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| match self {
            Self::Finish { json } => finish(connection, json).await,
            Self::Status { json } => status(connection, json).await,
        })
    }
}

async fn finish(connection: &Connection, json: bool) -> Result<(), Failure> {
    let session = connection.client.session();
    let written = match session.finish_upgrade().await {
        Ok(written) => written,
        Err(error @ Error::Refused(Refusal::MembersMissing { .. })) => {
            return Err(Failure::from(error).hint("`polyarch upgrade status` shows the members that need the upgrade"));
        }
        Err(error) => return Err(error.into()),
    };
    if written.dot.is_none() {
        // The response can come from a member of an older release, whose own upgrade is finished.
        let missing = outdated(&FanOut::of(&connection.whole_cluster()).await?);
        if !missing.is_empty() {
            return Err(Error::Refused(Refusal::MembersMissing { missing }).into());
        }
        note("the upgrade was already finished");
    } else if session.await_replication(WriteConcern::All).await.is_err() {
        note("the upgrade is finished, but not every member has confirmed it; see `polyarch upgrade status`");
    } else if !json {
        note("the upgrade is finished on every member");
    }
    print_written(&written, json)
}

async fn status(connection: &Connection, json: bool) -> Result<(), Failure> {
    let fan_out = FanOut::of(&connection.whole_cluster()).await?;
    if fan_out.answered.values().all(|member| member.status.status.is_none()) {
        return Err(Error::Refused(Refusal::NotJoined).into());
    }
    let outdated = outdated(&fan_out);
    let FanOut { answered, silent, .. } = fan_out;
    let mut members = try_join_all(answered.into_values().map(|member| member_state(member, &outdated))).await?;
    let unreachable = |server_id| UpgradeMemberObject { server_id, version: None, state: UNREACHABLE };
    members.extend(silent.iter().map(|member| unreachable(member.server_id)));
    members.sort_by_key(|member| member.server_id);
    let finished = members.iter().any(|member| member.state == FINISHED);
    let mut output = Output::stdout();
    if json {
        return output.json(&UpgradeObject { finished, members }).and_then(|()| output.flush());
    }
    for UpgradeMemberObject { server_id, version, state } in &members {
        output.line(format_args!("member {server_id}\t{}\t{state}", version.as_deref().unwrap_or("-")))?;
    }
    output.line(match finished {
        true => "the upgrade is finished",
        false if members.iter().all(|member| member.state == READY) => {
            "the upgrade is not finished; run `polyarch upgrade finish`"
        }
        false => "the upgrade is not finished; upgrade and start every member, then run `polyarch upgrade finish`",
    })?;
    output.flush()
}

/// The members whose release is older than that of another member.
fn outdated(fan_out: &FanOut) -> Vec<u32> {
    let statuses = || fan_out.answered.values().map(|member| &member.status);
    // A restricted site can report any version.
    let direct = fan_out.answered.values().filter(|member| !member.is_relayed);
    let newest = direct.map(|member| release(&member.status.version)).max().unwrap_or_default();
    statuses().filter(|status| release(&status.version) < newest).map(|status| status.server_id).collect()
}

/// The major and minor number of a version. A patch release changes no format.
fn release(version: &str) -> Vec<u32> {
    version.split('.').take(2).map_while(|number| number.parse().ok()).collect()
}

async fn member_state(
    Answered { client, status, is_relayed }: Answered,
    outdated: &[u32],
) -> Result<UpgradeMemberObject, Error> {
    let state = match client.coordination().await {
        Err(error) if is_forbidden(&error) && !is_relayed => return Err(error),
        _ if outdated.contains(&status.server_id) => OLD,
        Ok(Some(view)) if view.is_upgraded => FINISHED,
        Ok(Some(_)) => READY,
        Ok(None) => OLD,
        Err(_) => UNREACHABLE,
    };
    Ok(UpgradeMemberObject { server_id: status.server_id, version: Some(status.version), state })
}

//! `polyarch upgrade`: show and finish a rolling upgrade.

use clap::Subcommand;
use polyarch_client::{Client, Error, Refusal, UpgradeRow, UpgradeView};
use polyarch_model::api::sites::UpgradeState;

use crate::commands::print_written;
use crate::connection::{Connection, ConnectionArguments};
use crate::failure::Failure;
use crate::fan_out::FanOut;
use crate::json::coordination::{UpgradeMemberObject, UpgradeObject};
use crate::permission::is_forbidden;
use crate::terminal::{Output, note, printable_line};

/// Show and finish a rolling upgrade
#[derive(Debug, Subcommand)]
pub(crate) enum Upgrade {
    /// Finish an upgrade that is postponed, or that waits for a restricted site; no node can be downgraded afterwards
    #[command(after_help = "\
A cluster finishes an upgrade by itself, once every member and every restricted site has reported the new release. This \
command overrides `cluster.finish_upgrades = false`. If a machine has not reported the new release, the command names it, \
changes nothing and exits with status 4.

A site in --without keeps accepting writes, but has no link until it runs the new release.

With --json: {\"gtid\", \"hlc\", \"token\"}; \"gtid\" and \"hlc\" are null if the upgrade was already finished.

Examples:
  polyarch upgrade finish
  polyarch upgrade finish --without 7,12")]
    Finish {
        /// Do not wait for these restricted sites
        #[arg(long, value_name = "SERVER_ID", value_delimiter = ',')]
        without: Vec<u32>,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Show the release of each member and restricted site, and whether the upgrade is finished
    #[command(after_help = "\
A machine's state is `old`, `ready` (upgraded), `postponing`, `finished` or `unreachable`. Until the upgrade is finished, \
an absent machine has the state of its last report.

With --json: {\"finished\", \"members\": [{\"server_id\", \"name\", \"version\", \"state\"}]}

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
            Self::Finish { without, json } => finish(connection, &without, json).await,
            Self::Status { json } => status(connection, json).await,
        })
    }
}

async fn finish(connection: &Connection, without: &[u32], json: bool) -> Result<(), Failure> {
    let (client, _) = deciding_node(connection).await?;
    let written = match client.finish_upgrade_without(without).await {
        Ok(written) => written,
        Err(Error::Refused(Refusal::MembersMissing { missing })) => {
            let members: Vec<String> = missing.iter().map(|server_id| format!("member {server_id}")).collect();
            return Err(Failure::unreachable(format_args!("this release is not reported by {}", members.join(", ")))
                .hint("`polyarch upgrade status` shows who needs the upgrade; --without leaves out restricted sites"));
        }
        Err(error) => return Err(error.into()),
    };
    if written.dot.is_none() {
        note("the upgrade was already finished");
    } else if !json {
        note("the upgrade is finished");
    }
    print_written(&written, json)
}

async fn status(connection: &Connection, json: bool) -> Result<(), Failure> {
    let (_, UpgradeView { is_finished, members }) = deciding_node(connection).await?;
    let mut output = Output::stdout();
    if json {
        let object = |UpgradeRow { server_id, name, version, state }| UpgradeMemberObject {
            server_id,
            name,
            version,
            state: state.as_str(),
        };
        output.json(&UpgradeObject { finished: is_finished, members: members.into_iter().map(object).collect() })?;
        return output.flush();
    }
    for UpgradeRow { server_id, name, version, state } in &members {
        let version = version.as_deref().unwrap_or("-");
        output.line(format_args!("member {server_id}\t{version}\t{}\t{}", state.as_str(), printable_line(name)))?;
    }
    output.line(if is_finished {
        "the upgrade is finished"
    } else if members.iter().any(|member| member.state == UpgradeState::Postponing) {
        "the upgrade is postponed by `cluster.finish_upgrades`; `polyarch upgrade finish` finishes it"
    } else {
        "the upgrade is not finished; it finishes by itself once every member is `ready`"
    })?;
    output.flush()
}

/// The first node that has the reports of all machines. Nodes of the previous release reject the request, and so do the
/// sites of a star.
async fn deciding_node(connection: &Connection) -> Result<(Client, UpgradeView), Failure> {
    let fan_out = FanOut::of(&connection.whole_cluster()).await?;
    let mut failure = None;
    for member in fan_out.answered.into_values().filter(|member| !member.is_relayed) {
        match member.client.upgrade().await {
            Ok(view) => return Ok((member.client, view)),
            Err(error) if is_forbidden(&error) => return Err(error.into()),
            Err(Error::Refused(Refusal::Malformed(_) | Refusal::Topology(_) | Refusal::Restricted)) => {}
            Err(error) => failure = Some(error.into()),
        }
    }
    Err(failure.unwrap_or_else(|| {
        Failure::refused(concat!("no member or hub that responds runs polyarch ", env!("CARGO_PKG_VERSION")))
            .hint("upgrade a member, and in a star a hub; `polyarch status --all` shows their releases")
    }))
}

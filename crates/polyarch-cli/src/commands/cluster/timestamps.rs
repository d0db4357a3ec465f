//! `polyarch node reset-timestamps`.

use clap::Args;
use polyarch_client::{Client, Error, Refusal, Written};

use crate::commands::print_written;
use crate::connection::ConnectionArguments;
use crate::coverage::{Coverage, CoverageArguments};
use crate::failure::Failure;
use crate::fan_out::FanOut;
use crate::terminal::note;

/// Make a member's timestamps follow its clock again, after that clock was ahead
#[derive(Debug, Args)]
#[command(after_help = "\
Correct the member's clock first. The command covers the root and the member's placements, changes no data, and ends the \
alarm own-stamps-ahead.

Every member must be reachable. If a member has not received a write with a wrong timestamp, its own later writes \
would lose against that write, and no alarm would remain. --force accepts that risk, and is also needed if no member \
confirms the clock. Existing values keep their timestamps and deadlines.

With --json: {\"gtid\", \"hlc\", \"token\"} of the root; \"gtid\" and \"hlc\" are null if its timestamps were not ahead.

Example:
  polyarch node reset-timestamps 3")]
pub(crate) struct ResetTimestamps {
    /// The member's server id
    #[arg(value_name = "SERVER_ID", value_parser = clap::value_parser!(u32).range(1..))]
    server_id: u32,
    /// Continue although another member is unreachable, or none has confirmed the clock
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    coverage: CoverageArguments,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl ResetTimestamps {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let mut fan_out = FanOut::of(&connection.whole_cluster()).await?;
            let Some(member) = fan_out.answered.remove(&self.server_id) else {
                if !fan_out.silent.iter().any(|member| member.server_id == self.server_id) {
                    return Err(Error::Refused(Refusal::UnknownMember(self.server_id)).into());
                }
                let silent = Error::Refused(Refusal::MembersMissing { missing: vec![self.server_id] });
                return Err(Failure::from(silent).hint("run the command where that member's address is reachable"));
            };
            let written = self.reset(&member.client).await?;
            let mut has_changed = written.dot.is_some();
            let mut coverage = Coverage::default();
            for (name, client) in coverage.of_node(&member.client).await? {
                has_changed |= coverage.keep(name, self.reset(&client).await)?.is_some_and(|reset| reset.dot.is_some());
            }
            coverage.finish(self.coverage)?;
            let state = if has_changed { "follow its clock again" } else { "are not ahead; nothing was changed" };
            note(&format!("the timestamps of member {} {state}", self.server_id));
            print_written(&written, self.json)
        })
    }

    async fn reset(&self, client: &Client) -> Result<Written, Failure> {
        client.reset_timestamps(self.force).await.map_err(|error| match error {
            Error::Refused(Refusal::MembersMissing { .. }) => Failure::from(error)
                .hint("their writes can still lose against those with the wrong timestamps; --force accepts that"),
            error => error.into(),
        })
    }
}

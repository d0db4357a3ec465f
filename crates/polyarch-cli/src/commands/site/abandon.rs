//! `polyarch site abandon`: give up the unsent writes of a revoked or copied machine.

use clap::Args;
use polyarch_client::{MemberStatus, SiteRow};

use crate::commands::{confirm_by_name, print_written};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::fan_out::FanOut;
use crate::terminal::{note, printable_line};

/// Give up the unsent writes of a site's revoked machines and copies
#[derive(Debug, Args)]
#[command(after_help = "\
It ends the alarms revoked-machine and site-copied. Use it if the machine was stolen or erased, or once a copy has sent \
its writes. Totals of the site count as complete again, and further dials of a revoked machine raise no alarm. Nothing is deleted: if the machine turns up, a new invitation still rescues its writes.

With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch site abandon shop-07")]
pub(crate) struct Abandon {
    /// The name or the server id of the site
    name: String,
    /// Do not ask for a confirmation
    #[arg(long)]
    yes: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Abandon {
    pub(super) async fn run(&self, connection: &Connection) -> Result<(), Failure> {
        let client = &connection.client;
        let name = printable_line(&self.name);
        let mut rows = client.site_table().await?;
        rows.retain(|row| row.site.name == self.name || row.site.server_id.to_string() == self.name);
        let [SiteRow { site, alarms, .. }] = &rows[..] else {
            return Err(Failure::usage(format_args!("{} sites match `{name}`; nothing was changed", rows.len()))
                .hint("`polyarch site list` shows the names and the server ids"));
        };
        if !self.yes && alarms.iter().any(|alarm| alarm == "revoked-machine" || alarm == "site-copied") {
            let warning =
                format!("this gives up the writes that only the revoked machines and copies of `{name}` have");
            confirm_by_name(&warning, &self.name).await?;
        }
        let mut written = client.abandon_machines(site.server_id).await?;
        // A hub that still counts two machines records the copy again.
        for node in FanOut::of_profile(connection).await.answered.into_values() {
            if node.status.status.is_some_and(MemberStatus::takes_writes) {
                let later = node.client.abandon_machines(site.server_id).await?;
                if written.dot.is_none() {
                    written = later;
                }
            }
        }
        if written.dot.is_none() {
            note(&format!("`{name}` has no alarm revoked-machine or site-copied; nothing was changed"));
        }
        print_written(&written, self.json)
    }
}

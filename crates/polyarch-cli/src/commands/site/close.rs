//! `polyarch site close`: drain, remove and revoke a site by its name.

use clap::Args;
use polyarch_client::{MemberChange, MemberStatus, SiteView};
use polyarch_model::cluster::enrolment::{SiteEnd, SiteRecord};
use polyarch_transport::certs::CertificateFiles;
use polyarch_transport::describe_all;

use super::SiteArguments;
use super::revoke::Revoke;
use crate::commands::certs::check_authority;
use crate::commands::cluster::members::Which;
use crate::commands::confirm_by_name;
use crate::connection::Connection;
use crate::failure::Failure;
use crate::terminal::{note, printable_line};

/// Close a site for good: fetch its last writes, remove it, and revoke its key and logins
#[derive(Debug, Args)]
#[command(after_help = "\
The site rejects writes from the start of the command. The hubs keep its data. You can repeat the command after an \
interruption. To open the site again, run `polyarch node rejoin ID --all-placements` and `polyarch site invite --replace`.

With --json, one line per user whose logins have ended: {\"user\", \"placement\"}

Example:
  polyarch site close shop-07")]
pub(crate) struct Close {
    #[command(flatten)]
    site: SiteArguments,
    /// Do not fetch the site's last writes, because its machine is gone
    #[arg(long)]
    force: bool,
    /// Do not ask for a confirmation
    #[arg(long)]
    yes: bool,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

impl Close {
    pub(super) async fn run(&self, connection: &Connection) -> Result<(), Failure> {
        let SiteArguments { name, dir } = &self.site;
        check_authority(dir, &connection.client).await?;
        let server_id = self.site.known_id()?;
        let (_, status) = connection.member_status().await?;
        if server_id == status.server_id {
            return Err(Failure::refused(format_args!("the profile leads to `{name}` itself; nothing was changed"))
                .hint("send the command to a hub"));
        }
        let row = SiteArguments::row(&connection.client, server_id).await?;
        let placements = connection.placements().await?;
        let is_holder = placements.iter().flat_map(|view| &view.holders).any(|holder| holder.server_id == server_id);
        let own = status.peers.iter().find(|peer| peer.server_id == server_id).map(|peer| peer.status);
        let is_removed = own == Some(MemberStatus::Removed);
        // An absent restricted site is not among the peers.
        let member = row.as_ref().map(|row| &row.site).filter(|_| !is_removed && (own.is_some() || is_holder));
        member.map_or(Ok(()), |member| self.check(member, own))?;
        if !self.yes {
            let loss = if self.force { ", and the writes that only it has are lost" } else { "" };
            confirm_by_name(&format!("this closes `{name}` (member {server_id}) for good{loss}"), name.as_str())
                .await?;
        }
        if member.is_some() {
            let member = Which::everywhere(server_id);
            if !self.force {
                member.apply(connection, MemberChange::Drain, true).await?;
            }
            member.apply(connection, MemberChange::Remove { force: self.force }, false).await?;
        }
        Revoke { site: self.site.clone(), json: self.json }.revoke(connection, false).await?;
        // A repetition must not change how the site was closed.
        if !is_removed {
            let certificate = CertificateFiles::of(dir, &self.site.identity(server_id)?).certificate;
            let key = describe_all(certificate)?.swap_remove(0).key;
            let mut record = SiteRecord::new(server_id, name.to_string(), key.0, 0);
            record.end = Some(if self.force { SiteEnd::Forced } else { SiteEnd::Drained });
            connection.client.record_site(record).await?;
        }
        note(&format!("{name} is closed, and the hubs keep its data"));
        Ok(())
    }

    fn check(&self, member: &SiteView, status: Option<MemberStatus>) -> Result<(), Failure> {
        let name = &self.site.name;
        if self.force {
            return Ok(());
        }
        if member.name != name.as_str() {
            return Err(Failure::refused(format_args!(
                "member {} calls itself `{}`; nothing was changed",
                member.server_id,
                printable_line(&member.name)
            ))
            .hint(format_args!("check {} and the node's `name`", self.site.id_file().display())));
        }
        if !member.is_reachable && status != Some(MemberStatus::Down) {
            return Err(Failure::refused(format_args!(
                "`{name}` is away, so the hubs may be missing its last writes; nothing was changed"
            ))
            .hint("repeat the command when the site is back. If its machine is gone, pass --force"));
        }
        Ok(())
    }
}

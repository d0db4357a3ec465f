//! `polyarch site invite`: set up a site, replace its machine, or restrict it.

use clap::Args;
use polyarch_client::{SiteRow, SiteState};
use serde_json::json;

use super::invitation::InvitationArguments;
use super::tills::TillArguments;
use super::{SiteArguments, convert};
use crate::commands::certs::check_authority;
use crate::connection::Connection;
use crate::failure::Failure;
use crate::terminal::{Output, note};

/// Set up a restricted site, and write the files with which its node and its tills start
#[derive(Debug, Args)]
#[command(after_help = "\
A restricted site follows the root, and writes only in its own placements, which the hubs' certificates must permit. It runs \
`polyarch start NAME.invitation`. The invitation admits one machine once, through any hub, and expires. Keep it secret \
until then. The directory of the CA keeps the site's server id and certificates, but not its keys.

With --till or --read, the command also writes NAME.till. That file has `url`, `token` for the placement, `root_token` and \
`ca`. It is valid as TOML, as a shell script and as a CA file.

--replace also replaces an invitation that has expired. Repeat any --peer with it. If the old machine recovers first, \
it can use the new invitation instead, and keeps the writes of its placements. For a running site that has full trust, --replace writes no \
invitation: it fetches the site's writes of the root, and restricts the site without a restart. If the machine of \
such a site has failed, add --force. The new machine is restricted and keeps the tokens, but tills then cannot \
write the root.

With --json: {\"name\", \"server_id\", \"invitation\", \"till\"}

Examples:
  polyarch site invite shop-07 --host 192.168.1.10 --schema shop.toml --till orders --read catalogue
  polyarch site invite shop-07 --replace")]
pub(crate) struct Invite {
    #[command(flatten)]
    invitation: InvitationArguments,
    #[command(flatten)]
    tills: TillArguments,
    /// Replace a machine that has full trust and is away, although the hubs may be missing its writes of the root
    #[arg(long, requires = "replace")]
    force: bool,
}

impl Invite {
    pub(super) async fn run(&self, connection: &Connection) -> Result<(), Failure> {
        let InvitationArguments { site, replace, hosts, .. } = &self.invitation;
        let client = &connection.client;
        check_authority(&site.dir, client).await?;
        let schema = self.tills.check(client, site).await?;
        let row = if *replace { SiteArguments::row(client, site.known_id()?).await? } else { None };
        let is_given_up = |row: &SiteRow| self.force && !row.site.is_reachable;
        let invited = match row.filter(|row| has_trusted_machine(row) && !is_given_up(row)) {
            Some(row) if !hosts.is_empty() && row.site.is_reachable => {
                return Err(Failure::usage("a conversion changes no address; nothing was changed")
                    .hint("use `polyarch site update`"));
            }
            Some(row) => convert::convert(connection, site, &row).await.map(|()| None)?,
            None => Some(self.invitation.write(connection).await?),
        };
        let till_file = self.tills.set_up(client, site, schema.as_ref()).await.map_err(|failure| {
            failure.after("the site exists").or_hint("fix the cause, and repeat the command with --replace")
        })?;
        if let Some(invited) = invited {
            return self.invitation.print(&invited, till_file.as_deref());
        }
        let mut output = Output::stdout();
        if self.invitation.json {
            let till = till_file.as_ref().map(|file| file.to_string_lossy());
            output.json(
                &json!({"name": site.name.as_str(), "server_id": site.known_id()?, "invitation": null, "till": till}),
            )?;
        } else if let Some(file) = till_file {
            output.line(file.display())?;
        }
        note(&format!("{} is restricted now, and keeps its machine and its key", site.name));
        output.flush()
    }
}

/// Whether a machine may have writes of the root that nobody has given up.
fn has_trusted_machine(row: &SiteRow) -> bool {
    match row.state {
        _ if row.is_restricted => false,
        Some(SiteState::Member(status)) => !status.has_left(),
        Some(SiteState::Invited | SiteState::Expired) => true,
        _ => false,
    }
}

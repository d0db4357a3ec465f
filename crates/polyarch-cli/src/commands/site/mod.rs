//! `polyarch site`: invite, list, change and close sites, such as shops.

mod abandon;
mod changes;
mod close;
mod convert;
mod invitation;
mod invite;
mod list;
mod replaced;
mod revoke;
mod start;
mod tills;
mod update;

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use polyarch_client::{Client, Identity, PlacementName, SiteRow};
use polyarch_transport::certs::CertificateFiles;
use polyarch_transport::{Host, describe_all};

pub(crate) use self::list::{absence, absent_sites};
pub(super) use self::start::{invitations_in, prepare};
pub(crate) use self::update::check_hosts;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum Site {
    Invite(invite::Invite),
    List(list::List),
    Update(update::Update),
    Revoke(revoke::Revoke),
    Abandon(abandon::Abandon),
    Close(close::Close),
}

/// A site, as the CA's directory records it. A member could claim any name for itself.
#[derive(Debug, Clone, Args)]
struct SiteArguments {
    /// The name of the site and of its placement: letters a-z, digits and `-`
    name: PlacementName,
    /// Directory of the CA and its certificates
    #[arg(long, default_value = "certs")]
    dir: PathBuf,
}

impl SiteArguments {
    fn id_file(&self) -> PathBuf {
        self.dir.join(format!("site-{}.id", self.name))
    }

    fn server_id(&self) -> Result<Option<u32>, Failure> {
        let file = self.id_file();
        match fs::read_to_string(&file) {
            Ok(text) => text
                .trim()
                .parse()
                .map(Some)
                .map_err(|_| Failure::usage(format_args!("{} has no server id", file.display()))),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Failure::file(&file, &error)),
        }
    }

    fn known_id(&self) -> Result<u32, Failure> {
        self.server_id()?.ok_or_else(|| {
            Failure::usage(format_args!("there is no site `{}`; nothing was changed", self.name)).hint(format_args!(
                "see `polyarch site list`. For a member that `site invite` has not added, write its server id to {}",
                self.id_file().display()
            ))
        })
    }

    /// The file of the certificate of the site's gateways, which may not exist.
    fn gateway_certificate(&self) -> Result<PathBuf, Failure> {
        let name = self.name.as_str().parse().map_err(Failure::usage)?;
        Ok(CertificateFiles::of_gateway(&self.dir, Some(&name)).certificate)
    }

    /// The hosts in that certificate.
    fn gateway_hosts(&self) -> Result<Vec<Host>, Failure> {
        let file = self.gateway_certificate()?;
        Ok(if file.exists() { describe_all(file)?.swap_remove(0).hosts } else { Vec::new() })
    }

    /// The line of the site, unless the cluster knows nothing of it.
    async fn row(client: &Client, server_id: u32) -> Result<Option<SiteRow>, Failure> {
        Ok(client.known_site_table().await?.into_iter().find(|row| row.site.server_id == server_id))
    }

    fn identity(&self, server_id: u32) -> Result<Identity, Failure> {
        Ok(Identity::Node { cluster: super::certs::cluster_of(&self.dir)?, server_id })
    }
}

impl Site {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let root = connection.in_placement(None);
            match self {
                Self::Invite(invite) => invite.run(&root).await,
                Self::Revoke(revoke) => revoke.run(&root).await,
                Self::Update(update) => update.run(&root).await,
                Self::Abandon(abandon) => abandon.run(&root).await,
                Self::Close(close) => close.run(&root).await,
                Self::List(list) => list.run(&root.client).await,
            }
        })
    }
}

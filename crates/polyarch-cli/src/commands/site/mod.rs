//! `polyarch site`: add, list, change and close sites, such as shops.

mod abandon;
mod add;
mod close;
mod list;
mod revoke;
mod start;
mod update;

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use polyarch_client::{Identity, PlacementName};
use polyarch_transport::certs::CertificateFiles;

pub(crate) use self::list::absence;
pub(super) use self::start::{invitations_in, prepare};
use crate::connection::ConnectionArguments;
use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum Site {
    Add(add::Add),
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
                "see `polyarch site list`. For a member that `site add` has not added, write its server id to {}",
                self.id_file().display()
            ))
        })
    }

    /// The file of the certificate of the site's gateways, which may not exist.
    fn gateway_certificate(&self) -> Result<PathBuf, Failure> {
        let name = self.name.as_str().parse().map_err(Failure::usage)?;
        Ok(CertificateFiles::of_gateway(&self.dir, Some(&name)).certificate)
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
                Self::Add(add) => add.run(&root).await,
                Self::Revoke(revoke) => revoke.run(&root).await,
                Self::Update(update) => update.run(&root).await,
                Self::Abandon(abandon) => abandon.run(&root.client).await,
                Self::Close(close) => close.run(&root).await,
                Self::List(list) => list.run(&root.client).await,
            }
        })
    }
}

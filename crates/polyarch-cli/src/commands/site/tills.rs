//! The schema of a new site, its logins, and the file for its tills.

use std::fs;
use std::io::Write;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use polyarch_client::{Access, Client, Grant, UserChange};
use polyarch_schema::Schema;
use polyarch_transport::certs::CertificateFiles;
use tempfile::NamedTempFile;

use super::SiteArguments;
use crate::commands::data::schema::{self, ApplyOptions};
use crate::failure::Failure;
use crate::terminal::printable_line;

/// The user of the tills in a site's placement. Their user in the root has the site's name.
const USER: &str = "till";
const HTTP_PORT: u16 = 7405;

#[derive(Debug, Args)]
pub(super) struct TillArguments {
    /// A schema file to apply in the site's placement
    #[arg(long, value_name = "FILE")]
    schema: Option<PathBuf>,
    /// Keyspaces of that placement that the tills write
    #[arg(long, value_name = "KEYSPACE", value_delimiter = ',')]
    till: Vec<String>,
    /// Keyspaces of the root that the tills read
    #[arg(long, value_name = "KEYSPACE", value_delimiter = ',')]
    read: Vec<String>,
}

impl TillArguments {
    /// Reads the schema, and checks that the keyspaces will exist.
    pub(super) async fn check(&self, root: &Client, site: &SiteArguments) -> Result<Option<Schema>, Failure> {
        let schema = self.schema.as_deref().map(schema::read).transpose()?;
        let names = |views: Vec<polyarch_client::KeyspaceView>| views.into_iter().map(|view| view.name);
        let mut own: Vec<String> = schema.iter().flat_map(|schema| schema.keyspaces.keys().cloned()).collect();
        if !self.till.is_empty() && root.placements().await?.iter().any(|view| view.name == site.name.as_str()) {
            own.extend(names(root.placement(&site.name).keyspaces().await?));
        }
        check_known(&self.till, &own, "--till: neither the schema nor the site's placement has")?;
        check_known(&self.read, &names(root.keyspaces().await?).collect::<Vec<_>>(), "--read: the root does not have")?;
        Ok(schema)
    }

    /// Returns the file for the tills, if they have logins.
    pub(super) async fn set_up(
        &self,
        root: &Client,
        site: &SiteArguments,
        schema: Option<&Schema>,
    ) -> Result<Option<PathBuf>, Failure> {
        let placement = root.placement(&site.name).session();
        if let Some(schema) = schema {
            schema::apply(schema, &placement, ApplyOptions::default().quiet(true)).await?;
        }
        if self.till.is_empty() && self.read.is_empty() {
            return Ok(None);
        }
        let mut text =
            format!("# The logins of the tills of {}. Keep this file secret.\nurl='{}'\n", site.name, url(site)?);
        if !self.till.is_empty() {
            text += &format!("token='{}'\n", token(&placement, USER, Access::Write, &self.till).await?);
        }
        if !self.read.is_empty() {
            text += &format!(
                "root_token='{}'\n",
                token(&root.session(), site.name.as_str(), Access::Read, &self.read).await?
            );
        }
        let ca = CertificateFiles::of_authority(&site.dir).certificate;
        let pem = fs::read_to_string(&ca).map_err(|error| Failure::file(&ca, &error))?;
        // A bundle can have comments, whose quotes would end the string.
        text += &format!("ca='''\n{}\n'''\n", pem.trim().replace('\'', ""));
        let file = PathBuf::from(format!("{}.till", site.name));
        write_secret(&file, &text).map_err(|error| Failure::file(&file, &error))?;
        Ok(Some(file))
    }
}

fn check_known(wanted: &[String], known: &[String], problem: &str) -> Result<(), Failure> {
    match wanted.iter().find(|name| !name.ends_with('*') && !known.contains(name)) {
        Some(name) => {
            Err(Failure::usage(format_args!("{problem} the keyspace `{}`; nothing was changed", printable_line(name))))
        }
        None => Ok(()),
    }
}

fn url(site: &SiteArguments) -> Result<String, Failure> {
    Ok(match site.gateway_hosts()?.first().map(ToString::to_string) {
        Some(host) if matches!(host.parse(), Ok(IpAddr::V6(_))) => format!("https://[{host}]:{HTTP_PORT}"),
        Some(host) => format!("https://{host}:{HTTP_PORT}"),
        None => format!("http://127.0.0.1:{HTTP_PORT}"),
    })
}

/// A new token of a user that has at least these grants.
async fn token(session: &Client, user: &str, access: Access, keyspaces: &[String]) -> Result<String, Failure> {
    let grants = keyspaces.iter().map(|keyspace| Grant::new(access, keyspace.as_str(), "")).collect();
    let exists = session.users().await?.iter().any(|view| view.name == user);
    let change = if exists { UserChange::Grant { role: None, grants } } else { UserChange::Add { role: None, grants } };
    session.change_user(user, change).await?;
    Ok(session.create_token(user, "site invite").await?.secret.expose().to_owned())
}

/// Only its owner can read a temporary file.
fn write_secret(file: &Path, text: &str) -> std::io::Result<()> {
    let mut temporary = NamedTempFile::new_in(".")?;
    temporary.write_all(text.as_bytes())?;
    temporary.as_file().sync_all()?;
    temporary.persist(file).map(drop).map_err(|error| error.error)
}

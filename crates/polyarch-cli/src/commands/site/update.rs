//! `polyarch site update`: deliver a certificate for a site's new address.

use std::fs;
use std::path::Path;

use clap::Args;
use polyarch_client::{Client, Refusal, SiteView};
use polyarch_model::cluster::enrolment::Renewal;
use polyarch_transport::certs::{CertificateOptions, change_hosts};
use polyarch_transport::{CertificateDetails, Host, describe_all};

use super::SiteArguments;
use crate::commands::certs::check_authority;
use crate::commands::print_written;
use crate::connection::Connection;
use crate::failure::{Failure, Status};
use crate::terminal::{note, printable_line};
use crate::waiting::wait_until;

/// Change the names and addresses by which tills reach a site
#[derive(Debug, Args)]
#[command(after_help = "\
Signs the certificate of the site's gateways again, and delivers it through the cluster. The site uses it without a \
restart. If the site is away, the exit status is 5, and the site gets the certificate with its next link.

With --json: {\"gtid\", \"hlc\", \"token\"}

Example:
  polyarch site update shop-07 --host 192.168.1.10,192.168.2.10")]
pub(crate) struct Update {
    #[command(flatten)]
    site: SiteArguments,
    /// All names and addresses, which replace the earlier ones
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',', required = true)]
    hosts: Vec<Host>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Update {
    pub(super) async fn run(&self, connection: &Connection) -> Result<(), Failure> {
        let SiteArguments { name, dir } = &self.site;
        let client = &connection.client;
        check_authority(dir, client).await?;
        let server_id = self.site.known_id()?;
        let file = self.site.gateway_certificate()?;
        if !file.exists() {
            return Err(Failure::refused(format_args!("`{name}` was added without --host; nothing was changed"))
                .hint("issue a certificate with `polyarch certs gateway`, and set `[http]` in the site's node.toml"));
        }
        // This shows that the login may deliver certificates, before the file changes.
        client.renew_certificates(Vec::new()).await?;
        change_hosts(dir, &file, &self.hosts, &CertificateOptions::default())?;
        let key = describe_all(&file)?.swap_remove(0).key;
        let text = fs::read_to_string(&file).map_err(|error| Failure::file(&file, &error))?;
        let written = client.renew_certificates(vec![Renewal::new(key.0, text)]).await?;
        let site = client.reporting_on(server_id);
        let is_used = async || Ok(self.has_hosts(&site.gateway_hosts().await?));
        match wait_until(connection.timeout, is_used).await {
            Ok(true) => note(&format!("{name} uses the new certificate")),
            Err(failure) if matches!(failure.refusal(), Some(Refusal::MembersMissing { .. })) => {
                let message = format!("`{name}` is away, and gets the certificate with its next link");
                return Err(Failure::new(Status::Unreplicated, message));
            }
            Ok(false) | Err(_) => {
                return Err(Failure::incomplete(format_args!("`{name}` does not use the new certificate yet"))
                    .hint("check its alarms with `polyarch site list`"));
            }
        }
        print_written(&written, self.json)
    }

    fn has_hosts(&self, used: &[String]) -> bool {
        self.hosts.iter().all(|host| used.contains(&host.to_string()))
    }
}

/// Rejects a directory that is older than a `site update`, because its certificate would undo that update.
pub(crate) async fn check_hosts(dir: &Path, client: &Client) -> Result<(), Failure> {
    for view in client.sites().await? {
        let Ok(name) = view.name.parse() else { continue };
        let site = SiteArguments { name, dir: dir.to_owned() };
        let file = site.gateway_certificate()?;
        if site.server_id()? != Some(view.server_id) || !file.exists() {
            continue;
        }
        let own = describe_all(&file)?.swap_remove(0);
        let known: Vec<String> = own.hosts.iter().map(Host::to_string).collect();
        let used = latest_hosts(client, &view, &own).await?;
        if used.iter().any(|host| !known.contains(host)) {
            let name = &site.name;
            let used = printable_line(&used.join(","));
            let message = format!("`{name}` uses the hosts {used}, but the directory has others; nothing was changed");
            return Err(Failure::refused(message).hint(format_args!("run `polyarch site update {name} --host HOSTS`")));
        }
    }
    Ok(())
}

/// The hosts of a later certificate than `own` that the cluster delivers, or else those that a linked site uses.
async fn latest_hosts(client: &Client, site: &SiteView, own: &CertificateDetails) -> Result<Vec<String>, Failure> {
    let delivered = client.renewal(own.key.0).await?.and_then(|pem| CertificateDetails::from_pem(&pem));
    if let Some(later) = delivered.filter(|delivered| delivered.not_before > own.not_before) {
        return Ok(later.hosts.iter().map(Host::to_string).collect());
    }
    if !site.is_reachable {
        return Ok(Vec::new());
    }
    // Restored hubs can have lost a delivery.
    Ok(client.reporting_on(site.server_id).gateway_hosts().await.unwrap_or_default())
}

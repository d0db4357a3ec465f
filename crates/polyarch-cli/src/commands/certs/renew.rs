//! `polyarch certs renew`: new certificates for the members' existing keys, which the cluster delivers.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, UNIX_EPOCH};

use clap::Args;
use polyarch_client::{Client, SiteView};
use polyarch_model::cluster::enrolment::Renewal;
use polyarch_transport::certs::{CertificateOptions, renew};
use polyarch_transport::{CertificateName, Identity, describe_all};
use serde_json::json;

use super::{check_authority, date_time, note_early_end};
use crate::commands::site::{absence, absent_sites, check_hosts};
use crate::connection::{Connection, ConnectionArguments};
use crate::failure::Failure;
use crate::terminal::{Output, counted, note, printable_line, warn};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Renew the certificates of all nodes and gateways, and deliver them through the cluster
#[derive(Debug, Args)]
#[command(after_help = "\
Signs node-*.pem and gateway*.pem of the directory again, and the certificate of the profile if it is there. The keys \
stay the same, and revoked ones are skipped. Each node verifies its certificates, stores them in its data directory, \
and uses them without a restart. A certificate cannot outlive its CA, and the command reports when you must replace \
the CA.

The command names each member that does not use its new certificate yet, and then exits with status 6. A member that is \
away receives it with its next link. If its old certificate has expired by then, copy its .pem file to it.

With --json, one line per certificate: {\"file\", \"not_after\"}

Example:
  polyarch certs renew --dir certs")]
pub(crate) struct Renew {
    /// Directory of the CA and its certificates
    #[arg(long, default_value = "certs")]
    dir: PathBuf,
    /// Validity in days, at most that of the CA [default: 825]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    days: Option<u32>,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

impl Renew {
    pub(super) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let client = connection.client.root();
            check_authority(&self.dir, &client).await?;
            // This shows that the login may deliver certificates, before any file changes.
            client.renew_certificates(Vec::new()).await?;
            check_hosts(&self.dir, &client).await?;
            note_early_end(&self.dir, self.days);
            let mut renewals = Vec::new();
            let mut expiries = BTreeMap::new();
            let options = CertificateOptions { validity_days: self.days, ..CertificateOptions::default() };
            for file in self.files(&client).await? {
                renew(&self.dir, &file, &options)?;
                let new = describe_all(&file)?.swap_remove(0);
                if let Ok(CertificateName::Member(Identity::Node { server_id, .. })) = new.name {
                    expiries.insert(server_id, new.not_after);
                }
                renewals.push(Renewal::new(
                    new.key.0,
                    fs::read_to_string(&file).map_err(|error| Failure::file(&file, &error))?,
                ));
                self.print(&file, &date_time(new.not_after))?;
            }
            client.renew_certificates(renewals).await?;
            await_members(&connection.in_placement(None), &expiries).await
        })
    }

    async fn files(&self, client: &Client) -> Result<Vec<PathBuf>, Failure> {
        let revoked = client.certificates().await?.unwrap_or_default().revoked;
        let mut removed = client.status().await?.peers;
        removed.retain(|peer| peer.status == polyarch_client::MemberStatus::Removed);
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(|error| Failure::file(&self.dir, &error))?.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if !name.ends_with(".pem") || !["node-", "gateway", "client-"].iter().any(|start| name.starts_with(start)) {
                continue;
            }
            let old = describe_all(entry.path())?.swap_remove(0);
            let is_due = match &old.name {
                Ok(CertificateName::Member(Identity::Node { server_id, .. })) => {
                    removed.iter().all(|peer| peer.server_id != *server_id)
                }
                Ok(_) => old.key == client.key_fingerprint(),
                // The clients of a gateway with another CA's certificate would reject this CA's.
                Err(_) => old.subject.contains("polyarch gateway"),
            };
            if is_due && revoked.iter().all(|one| one.key_sha256 != old.key.0) {
                files.push(entry.path());
            }
        }
        files.sort();
        Ok(files)
    }

    fn print(&self, file: &Path, not_after: &str) -> Result<(), Failure> {
        let mut output = Output::stdout();
        if self.json {
            output.json(&json!({"file": file.to_string_lossy(), "not_after": not_after}))?;
        } else {
            output.line(format_args!("{}\t{not_after}", file.display()))?;
        }
        output.flush()
    }
}

async fn await_members(
    connection: &Connection,
    expiries: &BTreeMap<u32, std::time::SystemTime>,
) -> Result<(), Failure> {
    let is_renewed = |site: &SiteView| {
        let expiry = site.report.as_ref().map(|report| UNIX_EPOCH + Duration::from_millis(report.node_expiry_ms));
        expiries.get(&site.server_id).is_some_and(|new| expiry >= Some(*new))
    };
    let begun = Instant::now();
    let mut pending = loop {
        let mut pending = connection.client.sites().await?;
        pending.retain(|site| !is_renewed(site));
        if pending.iter().all(|site| !site.is_reachable) || begun.elapsed() >= connection.timeout {
            break pending;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let absent = absent_sites(&connection.client).await;
    let is_left = |site: &mut SiteView| {
        expiries.contains_key(&site.server_id) && absent.iter().any(|one| one.server_id == site.server_id)
    };
    let left: Vec<SiteView> = pending.extract_if(.., is_left).collect();
    left.iter().for_each(|site| note(&format!("{}, and receives its certificate with its next link", absence(site))));
    for site in &pending {
        let name = format!("{} (member {})", printable_line(&site.name), site.server_id);
        if !expiries.contains_key(&site.server_id) {
            warn(&format!("the directory has no valid certificate of {name}"));
        } else if site.is_reachable {
            warn(&format!("{name} does not use the new certificate; check its alarms, its release and its key"));
        } else {
            warn(&format!("{}, and receives its certificate with its next link", absence(site)));
        }
    }
    if !pending.is_empty() {
        return Err(Failure::incomplete(format_args!(
            "the renewal is pending on {}",
            counted(pending.len() as u64, "member")
        )));
    }
    note(&format!("every {}member uses its new certificate", if left.is_empty() { "" } else { "other " }));
    Ok(())
}

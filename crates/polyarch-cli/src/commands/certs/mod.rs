//! `polyarch certs`: create, inspect and revoke certificates.

mod cluster;
mod dev;
mod list;
mod renew;
pub(super) mod revoke;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use jiff::SignedDuration;
use jiff::civil::DateTime;
use polyarch_transport::certs::{
    CertificateFiles, CertificateOptions, MEMBER_VALIDITY_DAYS, create_ca, issue, issue_gateway, issue_holder,
    issue_restricted,
};
use polyarch_transport::{
    CertificateDetails, CertificateName, CertificateNameError, ClientName, ClusterName, Host, Identity,
    PlacementPattern, describe_all,
};

use self::list::List;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::json::CertificateObject;
use crate::terminal::{Output, note, printable_line};

pub(crate) use dev::Dev;

/// Create, inspect and revoke certificates
#[derive(Debug, Subcommand)]
pub(crate) enum Certs {
    Cluster(cluster::Cluster),
    /// Create the certificate authority (CA) of a new cluster: ca.pem and ca.key
    #[command(after_help = "ca.key is needed only to issue certificates. Do not copy it to the nodes.\n\n\
        Example:\n  polyarch certs ca --cluster orders")]
    Ca {
        /// Cluster name: letters a-z, digits and `-`
        #[arg(long, value_name = "NAME")]
        cluster: ClusterName,
        #[command(flatten)]
        making: Making,
    },
    /// Issue the certificate of a node: node-ID.pem and node-ID.key
    #[command(
        after_help = "--placement lists the placements that the node may hold. A trailing `*` matches all names with that \
        beginning. Without --placement, --overwrite keeps the placements of the certificate that it replaces.\n\nExamples:\n  polyarch certs node --server-id 1\n  polyarch certs node --server-id 2 --placement 'shop-*,eu'"
    )]
    Node {
        /// Server id: a number from 1 that is unique in the cluster
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        server_id: u32,
        /// Do not keep the placements of the replaced certificate
        #[arg(long)]
        no_placements: bool,
        /// Mark the node as a restricted site. --overwrite keeps the mark of the certificate that it replaces
        #[arg(long)]
        restricted: bool,
        #[command(flatten)]
        making: Making,
    },
    /// Issue the certificate of a client: client-NAME.pem and client-NAME.key
    #[command(after_help = "The [roles] section of each node's configuration sets a client's permissions.\n\n\
        Example:\n  polyarch certs client --name shop")]
    Client {
        /// Client name: letters a-z, digits, `.`, `_` and `-`
        #[arg(long)]
        name: ClientName,
        #[command(flatten)]
        making: Making,
    },
    /// Issue a certificate for the Redis and HTTP gateways: gateway.pem and gateway.key
    #[command(
        after_help = "Set `cert` and `key` under [redis] and [http] to these files. Clients need ca.pem. All nodes can \
        share the certificate, which gives no access to the cluster.\n\n\
        Example:\n  polyarch certs gateway --host db.example.com,'*.db.example.com',10.0.0.1"
    )]
    Gateway {
        /// Host names, wildcards and IP addresses by which clients reach the gateways, separated by commas
        #[arg(long = "host", value_name = "HOST", required = true)]
        hosts: Vec<List<Host>>,
        /// Write gateway-NAME.pem and gateway-NAME.key instead
        #[arg(long)]
        name: Option<ClientName>,
        #[command(flatten)]
        making: Making,
    },
    /// Show the identity, validity period and fingerprints of each certificate in a file
    #[command(after_help = "With --json, one line per certificate:\n  \
        {\"name\", \"not_before\", \"not_after\", \"fingerprint_sha256\", \"key_sha256\", \"hosts\" and \"placements\" (if it has any)}\n\n\
        Example:\n  polyarch certs show certs/node-1.pem")]
    Show {
        /// Certificate file (PEM)
        file: PathBuf,
        /// Print JSON lines
        #[arg(long)]
        json: bool,
    },
    Renew(renew::Renew),
    Revoke(revoke::Revoke),
    Revoked(revoke::Revoked),
    Dev(Dev),
}

/// Options for creating certificates.
#[derive(Debug, Args)]
pub(crate) struct Making {
    /// Directory of the CA and its certificates
    #[arg(long, default_value = "certs")]
    pub(crate) dir: PathBuf,
    /// Validity in days, at most that of the CA [default: 3650 for a CA, else 825]
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) days: Option<u32>,
    /// Replace existing files. Replacing a CA invalidates all certificates that it issued
    #[arg(long)]
    pub(crate) overwrite: bool,
}

impl Making {
    pub(crate) fn options(&self) -> CertificateOptions {
        CertificateOptions { validity_days: self.days, overwrite: self.overwrite, ..CertificateOptions::default() }
    }
}

impl Certs {
    pub(crate) fn run(self, program: &str, connection: ConnectionArguments) -> Result<(), Failure> {
        if let Self::Node { making, .. } | Self::Client { making, .. } | Self::Gateway { making, .. } = &self {
            note_early_end(&making.dir, making.days);
        }
        match self {
            Self::Ca { cluster, making } => {
                written(&create_ca(&making.dir, &cluster, &making.options())?)?;
                note("ca.key is needed only to issue certificates; do not copy it to the nodes");
                Ok(())
            }
            Self::Node { server_id, no_placements, restricted, making } => {
                let given = connection.placement_patterns();
                if no_placements && !given.is_empty() {
                    return Err(Failure::usage("--no-placements cannot be used with --placement"));
                }
                issue_node(server_id, (no_placements || !given.is_empty()).then_some(given), restricted, &making)
            }
            Self::Client { name, making } => {
                let identity = Identity::Client { cluster: cluster_of(&making.dir)?, name };
                written(&issue(&making.dir, &identity, &making.options())?)
            }
            Self::Gateway { hosts, name, making } => {
                written(&issue_gateway(&making.dir, name.as_ref(), &List::join(&hosts), &making.options())?)
            }
            Self::Cluster(cluster) => cluster.run(connection.placement_patterns()),
            Self::Show { file, json } => show(&describe_all(file)?, json),
            Self::Renew(renew) => renew.run(connection),
            Self::Revoke(revoke) => revoke.run(connection),
            Self::Revoked(revoked) => revoked.run(connection),
            Self::Dev(dev) => dev.run(program),
        }
    }
}

/// Issues a node's certificate with the `given` placements, or else with those of the certificate that it replaces.
fn issue_node(
    server_id: u32,
    given: Option<&[PlacementPattern]>,
    is_restricted: bool,
    making: &Making,
) -> Result<(), Failure> {
    let identity = Identity::Node { cluster: cluster_of(&making.dir)?, server_id };
    let file = CertificateFiles::of(&making.dir, &identity).certificate;
    let former = match placements_in(&file) {
        Ok(former) => former,
        Err(failure) if given.is_none() && making.overwrite && file.exists() => {
            return Err(failure.hint("its placements are unknown, so pass --placement or --no-placements"));
        }
        Err(_) => Vec::new(),
    };
    let placements = given.unwrap_or(&former);
    if is_restricted || describe_all(&file).is_ok_and(|former| former[0].is_restricted) {
        written(&issue_restricted(&making.dir, &identity, placements, &making.options())?)?;
    } else {
        written(&issue_holder(&making.dir, &identity, placements, &making.options())?)?;
    }
    for pattern in &former {
        if given.is_none() {
            note(&format!("the new certificate keeps `--placement {pattern}`"));
        } else if !placements.contains(pattern) {
            note(&format!("the replaced certificate had `--placement {pattern}`, and the new one does not"));
        }
    }
    Ok(())
}

/// The placements that a node's certificate permits.
fn placements_in(file: &Path) -> Result<Vec<PlacementPattern>, Failure> {
    Ok(describe_all(file)?.swap_remove(0).placements)
}

/// The cluster that the CA in a directory belongs to.
pub(super) fn cluster_of(directory: &Path) -> Result<ClusterName, Failure> {
    let file = CertificateFiles::of_authority(directory).certificate;
    if !file.exists() {
        let hint = "`polyarch certs ca --cluster NAME` creates a CA; --dir selects its directory";
        return Err(Failure::usage(format_args!("there is no CA certificate at {}", file.display())).hint(hint));
    }
    // A bundle may begin with a CA that has no Polyarch name.
    match describe_all(&file)?.into_iter().find_map(|certificate| certificate.name.ok()) {
        Some(name) => Ok(name.cluster().clone()),
        None => Err(Failure::usage(format_args!("{} has no CA that `polyarch certs ca` created", file.display()))
            .hint("issue the certificates of another CA with that CA's own tools")),
    }
}

/// Checks that the cluster trusts the CA in a directory.
pub(super) async fn check_authority(directory: &Path, client: &polyarch_client::Client) -> Result<(), Failure> {
    cluster_of(directory)?;
    let file = CertificateFiles::of_authority(directory).certificate;
    let trusted = client.certificates().await?.unwrap_or_default().trusted_sha256;
    if !describe_all(&file)?.iter().any(|authority| trusted.contains(&authority.fingerprint_sha256)) {
        return Err(Failure::usage(format_args!("the cluster does not trust {}; nothing was changed", file.display()))
            .hint("--dir selects the directory of its CA"));
    }
    Ok(())
}

/// A certificate without an explicit validity ends with its CA.
pub(super) fn note_early_end(directory: &Path, days: Option<u32>) {
    let authorities = describe_all(CertificateFiles::of_authority(directory).certificate).unwrap_or_default();
    let usual = SystemTime::now() + Duration::from_hours(24) * MEMBER_VALIDITY_DAYS;
    if let Some(end) = authorities.iter().map(|one| one.not_after).max().filter(|end| days.is_none() && *end < usual) {
        note(&format!("new certificates expire with their CA, at {}; replace the CA before then", date_time(end)));
    }
}

fn written(files: &CertificateFiles) -> Result<(), Failure> {
    let mut output = Output::stdout();
    output.line(files.certificate.display())?;
    output.line(files.key.display())?;
    output.flush()
}

fn show(certificates: &[CertificateDetails], json: bool) -> Result<(), Failure> {
    let mut output = Output::stdout();
    for (index, certificate) in certificates.iter().enumerate() {
        let object = CertificateObject {
            name: certificate.name.as_ref().map_or_else(|_| certificate.subject.clone(), ToString::to_string),
            not_before: date_time(certificate.not_before),
            not_after: date_time(certificate.not_after),
            fingerprint_sha256: certificate.fingerprint_sha256.clone(),
            key_sha256: certificate.key.to_string(),
            hosts: certificate.hosts.iter().map(Host::to_string).collect(),
            placements: certificate.placements.iter().map(ToString::to_string).collect(),
        };
        let kind = match &certificate.name {
            Ok(CertificateName::Member(Identity::Node { .. })) => "node",
            Ok(CertificateName::Member(Identity::Client { .. })) => "client",
            Err(CertificateNameError::NotAUri) if !certificate.is_authority && !object.hosts.is_empty() => "gateway",
            Err(problem) if !certificate.is_authority => {
                output.flush()?;
                return Err(Failure::usage(format_args!("the certificate of {} {problem}", object.name)));
            }
            _ => "authority",
        };
        if json {
            output.json(&object)?;
            continue;
        }
        let separator = if index > 0 { "\n" } else { "" };
        output.line(format_args!("{separator}{kind:10} {}", printable_line(&object.name)))?;
        if !object.hosts.is_empty() {
            output.line(format_args!("hosts      {}", object.hosts.join(", ")))?;
        }
        if !object.placements.is_empty() {
            output.line(format_args!("placements {}", object.placements.join(", ")))?;
        }
        output.line(format_args!("valid      {} to {}", object.not_before, object.not_after))?;
        output.line(format_args!("sha256     {}", object.fingerprint_sha256))?;
        output.line(format_args!("key sha256 {}", object.key_sha256))?;
    }
    output.flush()
}

/// Formats a time according to RFC 3339, in UTC and whole seconds.
fn date_time(time: SystemTime) -> String {
    // A `Timestamp` ends a day before the year 9999 does, which stands for a certificate without an expiry.
    let since_epoch = SignedDuration::system_until(UNIX_EPOCH, time).unwrap_or(SignedDuration::MAX);
    format!("{:.0}Z", DateTime::constant(1970, 1, 1, 0, 0, 0, 0).saturating_add(since_epoch))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_time_is_formatted_as_in_rfc_3339() {
        for (seconds, expected) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_400, "2000-02-29T00:00:00Z"),
            (1_764_950_399, "2025-12-05T15:59:59Z"),
            (4_107_542_400, "2100-03-01T00:00:00Z"),
            (253_402_300_799, "9999-12-31T23:59:59Z"),
        ] {
            assert_eq!(date_time(UNIX_EPOCH + Duration::from_secs(seconds)), expected);
        }
        assert_eq!(date_time(UNIX_EPOCH - Duration::from_secs(1)), "1969-12-31T23:59:59Z");
    }
}

//! `polyarch certs revoke` and `revoked`: revoke a certificate on all members, and list revocations.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use polyarch_client::{Client, Error, KeyFingerprint, Refusal, Revocation, WriteConcern};
use polyarch_transport::{CertificateName, describe_all};

use crate::commands::{announce, print_written};
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::json::certificates::RevocationObject;
use crate::terminal::{Output, note};

/// Revoke a node or client certificate on all members, and close its connections
#[derive(Debug, Args)]
#[command(after_help = "\
The revocation is permanent, and applies to every certificate with the same key. Other certificates of the same node or \
client stay valid. To keep a node in the cluster, install its new certificate before you revoke the old one.

The command waits until every member but its holder has the revocation. If one is unreachable, it exits with status 5, and that \
member receives the revocation when it reconnects.

With --json: {\"gtid\", \"hlc\", \"token\"}; \"gtid\" and \"hlc\" are null if the key was already revoked.

Example:
  polyarch certs revoke certs/client-shop.pem")]
pub(crate) struct Revoke {
    /// Certificate file (PEM)
    #[arg(required_unless_present = "key_sha256")]
    file: Option<PathBuf>,
    /// Instead of a file, the `key sha256` that `polyarch certs show` prints
    #[arg(long, value_name = "HEX", conflicts_with = "file")]
    key_sha256: Option<KeyFingerprint>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// List the revoked keys
#[derive(Debug, Args)]
#[command(after_help = "\
With --json, one line per key: {\"key_sha256\", \"holder\"}; \"holder\" is null for a key that was revoked by its hash.

Example:
  polyarch certs revoked --node 127.0.0.1:7401")]
pub(crate) struct Revoked {
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

impl Revoke {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let session = connection.client.session();
            let revocation = match (&self.file, self.key_sha256) {
                (Some(file), _) => of_file(file, session.cluster())?,
                (None, Some(key)) => Revocation { key_sha256: key.0, holder: String::new() },
                (None, None) => unreachable!("one of the two arguments is required"),
            };
            if revocation.key_sha256 == session.key_fingerprint().0 {
                return Err(Failure::usage("this is the certificate of the profile in use; nothing was revoked")
                    .hint("issue another administrator certificate, and run the command with that one"));
            }
            let key = revocation.key_hex();
            let holder = revocation.holder.split_once("/node/").and_then(|(_, id)| id.parse().ok());
            let written = session.revoke(revocation).await?;
            let mut members = "every member";
            if let Some(holder) = holder {
                if !await_all_but(&session, &[holder], connection.timeout).await? {
                    members = "every other member";
                    note(&format!(
                        "if member {holder} still uses this key, it is now cut off, with any writes that only it has"
                    ));
                }
                print_written(&written, self.json)?;
            } else {
                announce(&session, &written, self.json).await?;
            }
            if self.file.is_none() {
                note(
                    "a hash is not checked against any certificate; it must be the `key sha256` of \
                     `polyarch certs show`",
                );
            }
            if !self.json {
                let state = if written.dot.is_some() { "is" } else { "was already" };
                note(&format!("key {key} {state} revoked on {members}"));
            }
            Ok(())
        })
    }
}

impl Revoked {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            let revoked = connection.client.certificates().await?.unwrap_or_default().revoked;
            let mut output = Output::stdout();
            for object in revoked.iter().map(RevocationObject::from) {
                match self.json {
                    true => output.json(&object)?,
                    false => output.line(format_args!("{}\t{}", object.key_sha256, object.holder.unwrap_or("-")))?,
                }
            }
            output.flush()
        })
    }
}

/// Waits until all members have the session's writes, apart from the excepted ones. Returns whether those have
/// them too.
pub(crate) async fn await_all_but(session: &Client, excepted: &[u32], timeout: Duration) -> Result<bool, Failure> {
    let begun = Instant::now();
    let mut wait = Duration::from_secs(1);
    loop {
        match session.with_timeout(wait).await_replication(WriteConcern::All).await {
            Ok(()) => return Ok(true),
            Err(Error::Refused(Refusal::Unreplicated { missing, .. }))
                if missing.iter().all(|id| excepted.contains(id)) =>
            {
                return Ok(false);
            }
            Err(error) if begun.elapsed() + wait >= timeout => return Err(Failure::unannounced(&error)),
            Err(_) => wait *= 2,
        }
    }
}

/// The revocation of a file's first certificate.
pub(crate) fn of_file(file: &Path, cluster: &str) -> Result<Revocation, Failure> {
    let certificate = describe_all(file)?.swap_remove(0);
    let rejected = |problem: String| Failure::usage(format_args!("{} {problem}; nothing was revoked", file.display()));
    match certificate.name {
        Ok(CertificateName::Member(identity)) if identity.cluster().as_str() == cluster => {
            Ok(Revocation { key_sha256: certificate.key.0, holder: identity.to_string() })
        }
        Ok(CertificateName::Member(identity)) => {
            Err(rejected(format!("is for cluster {}, but the profile is for cluster {cluster}", identity.cluster())))
        }
        Err(problem) if !certificate.is_authority => Err(rejected(problem.to_string())),
        _ => Err(rejected("is a CA certificate".to_owned()).hint("to distrust a CA, remove it from every `ca` file")),
    }
}

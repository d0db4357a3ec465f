//! A process's certificate and key, and the CAs by which it authenticates others.
//!
//! Every problem of the three files is detected when they are loaded, and is reported with the file's name and a
//! remedy. If a handshake found the same problem, it would appear only in the log of the *other* machine.

use std::fmt;
use std::fs::File;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;

use crate::certificate::{
    self, CertificateDetails, CertificateError, CertificateName, CertificateNameError, CertificateSummary,
};
use crate::identity::{ClusterName, Identity};
use crate::pem;
use crate::placement::{PlacementName, PlacementPattern};
use crate::reset_key::ResetKey;
use crate::revocation::KeyFingerprint;
use crate::tls::{self, PeerRefusal};
use crate::trust::{Bundle, Issuer};

/// The most certificates in a certificate file. A longer chain cannot be verified.
const CHAIN_MAX: usize = 8;
/// The permission bits that a private key must not have. Its group may read it, as with a mounted secret.
const KEY_MODE_FORBIDDEN: u32 = 0o037;

/// A certificate of a file.
pub(crate) type Parsed = (CertificateDetails, CertificateDer<'static>);

/// A certificate with its private key, and the trusted CA certificates. Cheap to clone.
#[derive(Clone)]
pub struct Credentials {
    shared: Arc<Shared>,
}

struct Shared {
    identity: Identity,
    certificate: CertificateDetails,
    issuer: Issuer,
    trusted_sha256: Vec<String>,
    trust_changes_at: Option<SystemTime>,
    trust_changed_at: Option<SystemTime>,
    /// Why no peer is accepted, if the credentials were loaded while none of their CAs was valid.
    distrust: Option<PeerRefusal>,
    roots: Arc<RootCertStore>,
    certified_key: Arc<CertifiedKey>,
    reset_key: ResetKey,
}

/// A PEM file, or PEM text in memory.
#[derive(Clone, Copy)]
pub(crate) struct PemSource<'a> {
    /// The file, or the label that errors use for `memory`.
    path: &'a Path,
    memory: Option<&'a [u8]>,
}

impl<'a> From<&'a Path> for PemSource<'a> {
    fn from(path: &'a Path) -> Self {
        Self { path, memory: None }
    }
}

impl Credentials {
    /// Loads and checks three PEM files: one or more CA certificates, one's own certificate followed by any intermediate
    /// CA certificates, and the private key.
    ///
    /// # Errors
    ///
    /// [`CredentialsError`] names the invalid file and the remedy.
    pub fn load(
        authority: impl AsRef<Path>,
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
    ) -> Result<Self, CredentialsError> {
        Self::load_at(authority.as_ref().into(), certificate.as_ref().into(), key.as_ref().into(), SystemTime::now())
    }

    /// As [`Credentials::load`], but also accepts files that are valid only at another time. Peers reject them until then.
    ///
    /// # Errors
    ///
    /// As [`Credentials::load`].
    pub fn load_ignoring_dates(authority: &Path, certificate: &Path, key: &Path) -> Result<Self, CredentialsError> {
        let now = SystemTime::now();
        let bundle = Bundle::of_any_date(authority, read_certificates(authority.into())?, now)?;
        let (identity, chain) = load_chain(certificate.into())?;
        // If periods overlap, one of them begins in all others.
        let starts = chain.iter().map(|(one, _)| one.not_before).chain(bundle.starts());
        let verify = |time| bundle.at(time).issuer(certificate, &chain, &identity);
        let issuer = verify(now).or_else(|error| starts.map(verify).find_map(Result::ok).ok_or(error));
        let issuer = issuer.map_err(|error| check_validity(certificate, &chain[0].0, now).err().unwrap_or(error))?;
        Self::assemble(&bundle, issuer, identity, &chain, certificate, key.into())
    }

    /// Checks a CA certificate, a certificate and its private key that are given as PEM text, for example from a secret
    /// store. No file is read.
    ///
    /// # Errors
    ///
    /// As [`Credentials::load`]. Instead of a path, the error contains a label such as `<in-memory private key>`.
    pub fn from_pem(
        authority: impl AsRef<[u8]>,
        certificate: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
    ) -> Result<Self, CredentialsError> {
        let memory = |label: &'static str, pem| PemSource { path: Path::new(label), memory: Some(pem) };
        Self::load_at(
            memory("<in-memory CA certificate>", authority.as_ref()),
            memory("<in-memory certificate>", certificate.as_ref()),
            memory("<in-memory private key>", key.as_ref()),
            SystemTime::now(),
        )
    }

    fn load_at(
        authority: PemSource<'_>,
        certificate: PemSource<'_>,
        key: PemSource<'_>,
        now: SystemTime,
    ) -> Result<Self, CredentialsError> {
        let bundle = Bundle::new(authority.path, read_certificates(authority)?, now)?;
        let (identity, chain) = load_chain(certificate)?;
        check_validity(certificate.path, &chain[0].0, now)?;
        let issuer = bundle.issuer(certificate.path, &chain, &identity)?;
        Self::assemble(&bundle, issuer, identity, &chain, certificate.path, key)
    }

    fn assemble(
        bundle: &Bundle<'_>,
        issuer: Issuer,
        identity: Identity,
        chain: &[Parsed],
        certificate: &Path,
        key: PemSource<'_>,
    ) -> Result<Self, CredentialsError> {
        let private_key = load_key(key)?;
        let reset_key = ResetKey::derive(private_key.secret_der());
        let certified_key = certified_key(chain, private_key, certificate, key.path)?;
        let shared = Shared {
            identity,
            certificate: chain[0].0.clone(),
            issuer,
            trusted_sha256: bundle.fingerprints(),
            trust_changes_at: bundle.next_change(),
            trust_changed_at: bundle.last_change(),
            distrust: bundle.distrust(),
            roots: bundle.roots()?,
            certified_key: Arc::new(certified_key),
            reset_key,
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// The identity that these credentials prove.
    pub fn identity(&self) -> &Identity {
        &self.shared.identity
    }

    /// The SHA-256 fingerprint of the trusted CA that issued the certificate, as 64 lower-case hexadecimal digits.
    pub fn authority_sha256(&self) -> &str {
        &self.shared.issuer.fingerprint_sha256
    }

    /// The fingerprints of all trusted CA certificates, in the order of their file.
    pub fn trusted_sha256(&self) -> &[String] {
        &self.shared.trusted_sha256
    }

    /// Whether a CA certificate of the bundle has become valid or has expired since it was loaded. Only a reload changes
    /// which CAs are trusted.
    pub fn is_trust_outdated(&self) -> bool {
        let now = SystemTime::now();
        self.shared.trust_changes_at.is_some_and(|date| date < now)
            || self.shared.trust_changed_at.is_some_and(|date| date > now)
    }

    /// The first moment at which the certificate and the CAs that it depends on are valid.
    pub fn not_before(&self) -> SystemTime {
        self.shared.certificate.not_before.max(self.shared.issuer.not_before)
    }

    pub(crate) fn distrust(&self) -> Option<PeerRefusal> {
        self.shared.distrust.clone()
    }

    /// The earliest expiry of the issuing CA and the intermediate CAs.
    pub fn authority_not_after(&self) -> SystemTime {
        self.shared.issuer.not_after
    }

    /// The fingerprint of the key, by which the certificate can be revoked.
    pub fn key_fingerprint(&self) -> KeyFingerprint {
        self.shared.certificate.key
    }

    /// The last moment at which others accept them. After that no new connection succeeds, but open ones stay.
    pub fn not_after(&self) -> SystemTime {
        self.shared.certificate.not_after
    }

    /// The placements that the node may hold.
    pub fn placements(&self) -> &[PlacementPattern] {
        &self.shared.certificate.placements
    }

    /// Whether the node may hold a placement.
    pub fn permits(&self, placement: &PlacementName) -> bool {
        self.shared.certificate.permits(placement)
    }

    /// The certificate.
    pub fn certificate(&self) -> &CertificateDetails {
        &self.shared.certificate
    }

    pub(crate) fn roots(&self) -> Arc<RootCertStore> {
        Arc::clone(&self.shared.roots)
    }

    pub(crate) fn reset_key(&self) -> &ResetKey {
        &self.shared.reset_key
    }

    pub(crate) fn certified_key(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.shared.certified_key)
    }
}

/// Never prints the key.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("identity", &self.shared.identity)
            .field("not_after", &self.not_after())
            .finish_non_exhaustive()
    }
}

/// Reads the first certificate in a PEM file and returns its holder and validity period.
///
/// Nothing is verified: neither who issued it nor whether it is valid now.
///
/// # Errors
///
/// [`CredentialsError::Missing`], [`CredentialsError::Unreadable`], or [`CredentialsError::Certificate`] when the file
/// does not begin with a certificate that has exactly one Polyarch name.
pub fn describe(path: impl AsRef<Path>) -> Result<CertificateSummary, CredentialsError> {
    let (path, certificates) = (path.as_ref(), read_certificates(path.as_ref().into())?);
    CertificateSummary::from_der(&certificates[0].1).map_err(|cause| CredentialsError::certificate(path, cause.into()))
}

/// Reads all certificates in a PEM file. There is at least one. Nothing is verified.
///
/// # Errors
///
/// As [`describe`], except that certificates need no Polyarch name.
pub fn describe_all(path: impl AsRef<Path>) -> Result<Vec<CertificateDetails>, CredentialsError> {
    Ok(read_certificates(path.as_ref().into())?.into_iter().map(|(details, _)| details).collect())
}

/// The reason that credentials cannot be used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CredentialsError {
    /// A file does not exist. Create it with the `certs` commands, or correct the path.
    #[error("{} does not exist; create it, or correct the path", path.display())]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// A new certificate omits a placement of which the node is a member.
    #[error(
        "{} does not permit placement `{placement}`, of which this node is a member; issue a certificate with \
         `--placement {placement}`, or drain the node from the placement", path.display()
    )]
    PlacementOmitted {
        /// The file.
        path: PathBuf,
        /// The placement.
        placement: PlacementName,
    },
    /// A file exists and cannot be read. Check its owner and mode.
    #[error("{} cannot be read: {cause}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        cause: io::Error,
    },
    /// A file does not contain a valid Polyarch certificate.
    #[error("{}: {cause}", path.display())]
    Certificate {
        /// The file.
        path: PathBuf,
        /// The cause.
        cause: CertificateError,
    },
    /// A certificate has expired. Issue a new one.
    #[error("{} expired {} ago; issue a new one, or copy the renewed file from the CA's directory", path.display(), days_and_hours(*.ago))]
    Expired {
        /// The file.
        path: PathBuf,
        /// The time since the expiry.
        ago: Duration,
    },
    /// A certificate is not valid yet. Check this machine's clock, and that of the machine that issued it.
    #[error("{} is valid only in {}; check the clock", path.display(), days_and_hours(*.starts_in))]
    NotYetValid {
        /// The file.
        path: PathBuf,
        /// The time until the certificate becomes valid.
        starts_in: Duration,
    },
    /// The CA and the certificate belong to different clusters. Use the files of one cluster.
    #[error(
        "{} is for cluster {certificate}, but {} is the CA of cluster {authority}",
        certificate_path.display(), authority_path.display()
    )]
    OtherCluster {
        /// The CA's file.
        authority_path: PathBuf,
        /// The CA's cluster.
        authority: ClusterName,
        /// The certificate's file.
        certificate_path: PathBuf,
        /// The certificate's cluster.
        certificate: ClusterName,
    },
    /// The certificate was not issued by this CA, or not for this use. Issue a new one.
    #[error("{} cannot be verified with {}: {cause}", certificate.display(), authority.display())]
    NotIssued {
        /// The certificate's file.
        certificate: PathBuf,
        /// The CA's file.
        authority: PathBuf,
        /// The verification error.
        cause: PeerRefusal,
    },
    /// A private key is accessible to all users, or writable by its group.
    #[error("{} is accessible to other users (mode {mode:03o}); run: chmod 600 {}", path.display(), path.display())]
    KeyExposed {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// A file contains no PEM private key of a supported type.
    #[error("{} contains no usable private key", path.display())]
    NotAKey {
        /// The file.
        path: PathBuf,
    },
    /// A private key belongs to another certificate. Use the two files that were created together.
    #[error("{} is not the key of {}", key.display(), certificate.display())]
    KeyMismatch {
        /// The key's file.
        key: PathBuf,
        /// The certificate's file.
        certificate: PathBuf,
    },
    /// The certificate's extended key usage excludes a side of connections that its holder needs. Issue a new one.
    #[error(
        "{} is missing the extended key usage {usage}; a client needs clientAuth, and a node also serverAuth",
        path.display()
    )]
    MissingUsage {
        /// The certificate's file.
        path: PathBuf,
        /// `clientAuth` or `serverAuth`.
        usage: &'static str,
    },
    /// An intermediate CA certificate is outside its validity period. Replace the chain.
    #[error("an intermediate CA certificate in {} has expired or is not valid yet", path.display())]
    IntermediateNotValid {
        /// The certificate's file.
        path: PathBuf,
    },
    /// The certificate file has too many certificates.
    #[error("{} has more than {max} certificates; keep only the certificate and its intermediate CAs", path.display())]
    ChainTooLong {
        /// The certificate's file.
        path: PathBuf,
        /// The limit.
        max: usize,
    },
    /// A reloaded certificate is for another node or client. A running process keeps its identity.
    #[error("{} is the certificate of {found}, but this process runs as {wanted}", path.display())]
    OtherIdentity {
        /// The certificate's file.
        path: PathBuf,
        /// The identity in the file.
        found: Box<Identity>,
        /// The identity of the process.
        wanted: Box<Identity>,
    },
    /// A reloaded certificate is revoked. Issue a new one, with a new key.
    #[error("{} is revoked; issue a certificate with a new key", path.display())]
    Revoked {
        /// The certificate's file.
        path: PathBuf,
    },
}

impl CredentialsError {
    pub(crate) fn certificate(path: &Path, cause: CertificateError) -> Self {
        match cause {
            CertificateError::Io(cause) => Self::io(path, cause),
            cause => Self::Certificate { path: path.to_owned(), cause },
        }
    }

    fn io(path: &Path, cause: io::Error) -> Self {
        match cause.kind() {
            io::ErrorKind::NotFound => Self::Missing { path: path.to_owned() },
            _ => Self::Unreadable { path: path.to_owned(), cause },
        }
    }
}

/// Pairs a chain with its private key. The paths are for errors.
pub(crate) fn certified_key(
    chain: &[Parsed],
    private_key: PrivateKeyDer<'static>,
    certificate: &Path,
    key: &Path,
) -> Result<CertifiedKey, CredentialsError> {
    let signing_key = tls::provider().key_provider.load_private_key(private_key);
    let signing_key = signing_key.map_err(|_| CredentialsError::NotAKey { path: key.to_owned() })?;
    let certified_key = CertifiedKey::new(chain.iter().map(|(_, der)| der.clone()).collect(), signing_key);
    certified_key
        .keys_match()
        .map_err(|_| CredentialsError::KeyMismatch { key: key.to_owned(), certificate: certificate.to_owned() })?;
    Ok(certified_key)
}

pub(crate) fn load_key(source: PemSource<'_>) -> Result<PrivateKeyDer<'static>, CredentialsError> {
    let file = source.memory.map_or_else(|| read_key(source.path), |pem| Ok(pem.to_vec()))?;
    let key = pem::private_key(&file).map_err(|cause| CredentialsError::certificate(source.path, cause))?;
    key.ok_or_else(|| CredentialsError::NotAKey { path: source.path.to_owned() })
}

fn read_key(path: &Path) -> Result<Vec<u8>, CredentialsError> {
    let file = File::open(path).map_err(|cause| CredentialsError::io(path, cause))?;
    // Check the open file instead of the path, so that it cannot be replaced in between.
    let metadata = file.metadata().map_err(|cause| CredentialsError::io(path, cause))?;
    let mode = metadata.permissions().mode() & 0o777;
    if mode & KEY_MODE_FORBIDDEN != 0 {
        return Err(CredentialsError::KeyExposed { path: path.to_owned(), mode });
    }
    certificate::read_bounded(&file).map_err(|cause| CredentialsError::certificate(path, cause))
}

/// The certificates of a node's or client's file, and the identity in the first.
fn load_chain(source: PemSource<'_>) -> Result<(Identity, Vec<Parsed>), CredentialsError> {
    let (path, chain) = (source.path, read_certificates(source)?);
    let own = &chain[0].0;
    let problem = match own.name.clone() {
        _ if chain.len() > CHAIN_MAX => {
            return Err(CredentialsError::ChainTooLong { path: path.to_owned(), max: CHAIN_MAX });
        }
        Ok(CertificateName::Member(identity)) => return Ok((identity, chain)),
        Err(problem) if !own.is_authority => problem,
        _ => CertificateNameError::IsAuthority,
    };
    Err(CredentialsError::certificate(path, problem.into()))
}

pub(crate) fn check_validity(
    path: &Path,
    certificate: &CertificateDetails,
    now: SystemTime,
) -> Result<(), CredentialsError> {
    if let Ok(ago) = now.duration_since(certificate.not_after)
        && !ago.is_zero()
    {
        return Err(CredentialsError::Expired { path: path.to_owned(), ago });
    }
    if let Ok(starts_in) = certificate.not_before.duration_since(now)
        && !starts_in.is_zero()
    {
        return Err(CredentialsError::NotYetValid { path: path.to_owned(), starts_in });
    }
    Ok(())
}

/// The certificates of a file. There is at least one.
pub(crate) fn read_certificates(source: PemSource<'_>) -> Result<Vec<Parsed>, CredentialsError> {
    let refused = |cause| CredentialsError::certificate(source.path, cause);
    let file = match source.memory {
        Some(pem) => pem.to_vec(),
        None => {
            let file = File::open(source.path).map_err(|cause| CredentialsError::io(source.path, cause))?;
            certificate::read_bounded(&file).map_err(refused)?
        }
    };
    let parse = |der: CertificateDer<'static>| Ok((CertificateDetails::from_der(&der)?, der));
    pem::certificates(&file).and_then(|all| all.into_iter().map(parse).collect()).map_err(refused)
}

pub(crate) fn unix_time(now: SystemTime) -> UnixTime {
    UnixTime::since_unix_epoch(now.duration_since(UNIX_EPOCH).unwrap_or_default())
}

fn days_and_hours(duration: Duration) -> String {
    let hours = duration.as_secs() / 3600;
    match (hours / 24, hours % 24) {
        (0, 0) => "less than an hour".to_owned(),
        (0, hours) => format!("{hours} h"),
        (days, hours) => format!("{days} d {hours} h"),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};

    use super::*;
    use crate::certs::{self, CertificateFiles, CertificateOptions};

    fn authority(cluster: &str) -> (tempfile::TempDir, PathBuf) {
        let directory = tempfile::tempdir().unwrap();
        let files =
            certs::create_ca(directory.path(), &cluster.parse().unwrap(), &CertificateOptions::default()).unwrap();
        (directory, files.certificate)
    }

    fn issue(directory: &tempfile::TempDir, identity: &str) -> CertificateFiles {
        certs::issue(directory.path(), &identity.parse().unwrap(), &CertificateOptions::default()).unwrap()
    }

    #[test]
    fn an_issued_certificate_can_be_loaded_and_has_its_identity() {
        let (directory, ca) = authority("c");
        for identity in ["polyarch://c/node/4", "polyarch://c/client/ada"] {
            let files = issue(&directory, identity);
            let credentials = Credentials::load(&ca, &files.certificate, &files.key).unwrap();
            assert_eq!(credentials.identity().to_string(), identity);
            assert!(!format!("{credentials:?}").contains("PRIVATE"));
        }
    }

    #[test]
    fn each_missing_file_is_named() {
        let (directory, ca) = authority("c");
        let files = issue(&directory, "polyarch://c/node/4");
        let nowhere = directory.path().join("nowhere");
        for [ca, certificate, key] in [
            [&nowhere, &files.certificate, &files.key],
            [&ca, &nowhere, &files.key],
            [&ca, &files.certificate, &nowhere],
        ] {
            let error = Credentials::load(ca, certificate, key).unwrap_err();
            assert!(matches!(&error, CredentialsError::Missing { path } if path == &nowhere), "{error}");
        }
    }

    #[test]
    fn a_key_that_others_can_read_is_rejected() {
        let (directory, ca) = authority("c");
        let files = issue(&directory, "polyarch://c/node/4");
        for mode in [0o644, 0o604, 0o620] {
            fs::set_permissions(&files.key, Permissions::from_mode(mode)).unwrap();
            let error = Credentials::load(&ca, &files.certificate, &files.key).unwrap_err();
            assert!(matches!(error, CredentialsError::KeyExposed { mode: seen, .. } if seen == mode), "{error}");
            assert!(error.to_string().contains("chmod 600"), "{error}");
        }
    }

    #[test]
    fn a_key_of_another_certificate_is_rejected() {
        let (directory, ca) = authority("c");
        let (one, two) = (issue(&directory, "polyarch://c/node/1"), issue(&directory, "polyarch://c/node/2"));
        let error = Credentials::load(&ca, &one.certificate, &two.key).unwrap_err();
        assert!(matches!(error, CredentialsError::KeyMismatch { .. }), "{error}");
        let error = Credentials::load(&ca, &one.certificate, &{
            let path = directory.path().join("empty.key");
            fs::write(&path, "").unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
            path
        })
        .unwrap_err();
        assert!(matches!(error, CredentialsError::NotAKey { .. }), "{error}");
    }

    #[test]
    fn a_certificate_of_another_ca_with_the_same_name_is_rejected() {
        let (_ours, ca) = authority("c");
        let (theirs, _) = authority("c");
        let files = issue(&theirs, "polyarch://c/node/1");
        let error = Credentials::load(&ca, &files.certificate, &files.key).unwrap_err();
        assert!(matches!(error, CredentialsError::NotIssued { cause: PeerRefusal::OtherAuthority, .. }), "{error:?}");
    }

    #[test]
    fn files_of_two_clusters_or_in_the_wrong_order_are_rejected() {
        let (directory, ca) = authority("c");
        let (other, _) = authority("d");
        let (ours, theirs) = (issue(&directory, "polyarch://c/node/1"), issue(&other, "polyarch://d/node/1"));
        let error = Credentials::load(&ca, &theirs.certificate, &theirs.key).unwrap_err();
        assert!(matches!(error, CredentialsError::OtherCluster { .. }), "{error}");
        for (authority, certificate) in [(&ours.certificate, &ours.certificate), (&ca, &ca)] {
            let error = Credentials::load(authority, certificate, &ours.key).unwrap_err();
            assert!(
                matches!(&error, CredentialsError::Certificate { cause: CertificateError::Name(_), .. }),
                "{error}"
            );
        }
        let error = Credentials::load(&ca, &ours.key, &ours.key).unwrap_err();
        assert!(
            matches!(&error, CredentialsError::Certificate { cause: CertificateError::NotOneCertificate, .. }),
            "{error}"
        );
    }

    #[test]
    fn an_expired_ca_in_a_bundle_is_not_trusted_and_does_not_affect_the_others() {
        let (old, (new, ca)) = (tempfile::tempdir().unwrap(), authority("c"));
        let options = CertificateOptions { validity_days: Some(1), ..Default::default() };
        let old_ca = certs::create_ca(old.path(), &"c".parse().unwrap(), &options).unwrap().certificate;
        let fingerprints = [&old_ca, &ca].map(|file| describe(file).unwrap().fingerprint_sha256);
        fs::write(&ca, [fs::read(&old_ca).unwrap(), fs::read(&ca).unwrap()].concat()).unwrap();
        let files = issue(&new, "polyarch://c/node/1");
        for (days, trusted) in [(0, &fingerprints[..]), (2, &fingerprints[1..])] {
            let now = SystemTime::now() + Duration::from_secs(days * 24 * 60 * 60);
            let [ca, certificate, key] = [&ca, &files.certificate, &files.key].map(|path| path.as_path().into());
            let credentials = Credentials::load_at(ca, certificate, key, now).unwrap();
            assert_eq!((credentials.trusted_sha256(), credentials.roots().len()), (trusted, trusted.len()));
            assert_eq!(credentials.authority_sha256(), fingerprints[1]);
            assert!(credentials.authority_not_after() > credentials.not_after());
        }
    }

    #[test]
    fn files_of_another_time_load_for_a_node_with_data_but_trust_nobody() {
        let year = Duration::from_hours(365 * 24);
        let now = SystemTime::now();
        for (now, cause) in [(now - 20 * year, PeerRefusal::Expired), (now + year, PeerRefusal::NotYetValid)] {
            let directory = tempfile::tempdir().unwrap();
            let options = CertificateOptions { now, ..Default::default() };
            let ca = certs::create_ca(directory.path(), &"c".parse().unwrap(), &options).unwrap().certificate;
            let files = certs::issue(directory.path(), &"polyarch://c/node/1".parse().unwrap(), &options).unwrap();
            let load = |ca: &Path| Credentials::load_ignoring_dates(ca, &files.certificate, &files.key);
            assert_eq!(load(&ca).unwrap().distrust(), Some(cause));
            let (_directory, foreign) = authority("c");
            assert!(load(&foreign).is_err());
        }
    }

    #[test]
    fn a_reload_does_not_install_a_revoked_key() {
        let (directory, authority) = authority("c");
        let CertificateFiles { certificate, key } = issue(&directory, "polyarch://c/node/1");
        let files = crate::CredentialFiles { authority, certificate, key };
        let before = files.load().unwrap();
        let reloadable = crate::ReloadableCredentials::from(before.clone());
        let options = CertificateOptions { overwrite: true, ..Default::default() };
        certs::issue(directory.path(), before.identity(), &options).unwrap();
        reloadable.set_revoked([files.load().unwrap().key_fingerprint()].into());
        assert!(matches!(reloadable.reload(&files), Err(CredentialsError::Revoked { .. })));
        assert_eq!(reloadable.current().key_fingerprint(), before.key_fingerprint());
    }

    #[test]
    fn a_certificate_is_accepted_only_within_its_validity_period() {
        let (directory, ca) = authority("c");
        let files = issue(&directory, "polyarch://c/node/1");
        let day = Duration::from_secs(24 * 60 * 60);
        let load = |now| {
            Credentials::load_at(
                ca.as_path().into(),
                files.certificate.as_path().into(),
                files.key.as_path().into(),
                now,
            )
        };
        assert!(load(SystemTime::now() + day * 800).is_ok());
        let error = load(SystemTime::now() + day * 900).unwrap_err();
        assert!(matches!(&error, CredentialsError::Expired { path, .. } if path == &files.certificate), "{error}");
        let error = load(SystemTime::now() + day * 4000).unwrap_err();
        assert!(matches!(&error, CredentialsError::Expired { path, .. } if path == &ca), "{error}");
        let error = load(SystemTime::now() - day).unwrap_err();
        assert!(matches!(error, CredentialsError::NotYetValid { .. }), "{error}");
    }
}

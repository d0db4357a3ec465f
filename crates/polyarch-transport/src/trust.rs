//! The trusted CA certificates, and the path from one's own certificate to one of them.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;

use crate::certificate::{CertificateDetails, CertificateName, CertificateNameError};
use crate::credentials::{CredentialsError, Parsed, check_validity, unix_time};
use crate::identity::Identity;
use crate::tls::{self, PeerRefusal};

/// The CA certificates of one file.
pub(crate) struct Bundle<'a> {
    path: &'a Path,
    authorities: Vec<Parsed>,
    now: SystemTime,
}

/// A verified path to a CA of the bundle.
pub(crate) struct Issuer {
    /// The fingerprint of that CA.
    pub(crate) fingerprint_sha256: String,
    /// The earliest expiry of that CA and the intermediate CAs of the path.
    pub(crate) not_after: SystemTime,
    /// The latest start of their periods.
    pub(crate) not_before: SystemTime,
}

impl<'a> Bundle<'a> {
    /// Accepts any CA certificate, also one without a Polyarch name. At least one must be valid at `now`.
    pub(crate) fn new(path: &'a Path, authorities: Vec<Parsed>, now: SystemTime) -> Result<Self, CredentialsError> {
        let bundle = Self::of_any_date(path, authorities, now)?;
        if bundle.valid().next().is_none() {
            check_validity(path, &bundle.authorities[0].0, now)?;
        }
        Ok(bundle)
    }

    pub(crate) fn of_any_date(
        path: &'a Path,
        authorities: Vec<Parsed>,
        now: SystemTime,
    ) -> Result<Self, CredentialsError> {
        for (details, _) in &authorities {
            let problem = match &details.name {
                Ok(CertificateName::Member(_)) => CertificateNameError::IsNoAuthority,
                Err(_) if !details.is_authority => CertificateNameError::NotACa,
                _ => continue,
            };
            return Err(CredentialsError::certificate(path, problem.into()));
        }
        Ok(Self { path, authorities, now })
    }

    /// The same CAs at another time.
    pub(crate) fn at(&self, now: SystemTime) -> Self {
        Self { path: self.path, authorities: self.authorities.clone(), now }
    }

    pub(crate) fn starts(&self) -> impl Iterator<Item = SystemTime> {
        self.authorities.iter().map(|(ca, _)| ca.not_before)
    }

    /// Why the bundle verifies nothing, if none of its CAs is valid.
    pub(crate) fn distrust(&self) -> Option<PeerRefusal> {
        if self.valid().next().is_some() {
            return None;
        }
        Some(if self.starts().any(|start| start > self.now) { PeerRefusal::NotYetValid } else { PeerRefusal::Expired })
    }

    /// The verifier ignores the dates of a trusted root, so they are checked here.
    fn valid(&self) -> impl Iterator<Item = &Parsed> {
        self.authorities.iter().filter(|(details, _)| check_validity(self.path, details, self.now).is_ok())
    }

    /// A verifier needs a root, even if it then rejects every peer for [`Self::distrust`].
    pub(crate) fn roots(&self) -> Result<Arc<RootCertStore>, CredentialsError> {
        if self.distrust().is_some() { self.store(self.authorities.iter()) } else { self.store(self.valid()) }
    }

    /// The next time at which a CA of the bundle becomes valid or expires.
    pub(crate) fn next_change(&self) -> Option<SystemTime> {
        self.dates().filter(|date| *date >= self.now).min()
    }

    /// The last such time. A clock can be set back before it.
    pub(crate) fn last_change(&self) -> Option<SystemTime> {
        self.dates().filter(|date| *date < self.now).max()
    }

    fn dates(&self) -> impl Iterator<Item = SystemTime> {
        self.authorities.iter().flat_map(|(ca, _)| [ca.not_before, ca.not_after])
    }

    pub(crate) fn fingerprints(&self) -> Vec<String> {
        self.valid().map(|(details, _)| details.fingerprint_sha256.clone()).collect()
    }

    /// Verifies the certificate file at `path` for everything that `identity` does. A valid CA is preferred to an expired
    /// one, and of several the one that lasts longest.
    pub(crate) fn issuer(
        &self,
        path: &Path,
        chain: &[Parsed],
        identity: &Identity,
    ) -> Result<Issuer, CredentialsError> {
        self.check_cluster(path, identity)?;
        let mut candidates: Vec<&Parsed> = self.authorities.iter().collect();
        candidates.sort_by_key(|(ca, _)| std::cmp::Reverse((ca.not_before <= self.now, ca.not_after)));
        let mut cause = PeerRefusal::OtherAuthority;
        for candidate @ (authority, _) in candidates {
            let roots = self.store([candidate].into_iter())?;
            let verify = |intermediates: &[&Parsed]| {
                let intermediates: Vec<CertificateDer<'_>> = intermediates.iter().map(|(_, der)| der.clone()).collect();
                tls::check_issued(&roots, &chain[0].1, &intermediates, identity, unix_time(self.now))
            };
            let mut needed: Vec<&Parsed> = chain[1..].iter().collect();
            match verify(&needed) {
                Ok(()) => check_validity(self.path, authority, self.now)?,
                Err(PeerRefusal::OtherAuthority) => continue,
                Err(other) => {
                    cause = other;
                    continue;
                }
            }
            // A certificate that the path does not need must not raise an expiry alarm.
            for at in (0..needed.len()).rev() {
                let removed = needed.remove(at);
                if verify(&needed).is_err() {
                    needed.insert(at, removed);
                }
            }
            let not_after = needed.iter().map(|(ca, _)| ca.not_after).fold(authority.not_after, SystemTime::min);
            let not_before = needed.iter().map(|(ca, _)| ca.not_before).fold(authority.not_before, SystemTime::max);
            return Ok(Issuer { fingerprint_sha256: authority.fingerprint_sha256.clone(), not_after, not_before });
        }
        Err(self.not_issued(path, &chain[0].0, cause))
    }

    fn check_cluster(&self, path: &Path, identity: &Identity) -> Result<(), CredentialsError> {
        let mut clusters = self.authorities.iter().filter_map(|(ca, _)| Some(ca.name.as_ref().ok()?.cluster()));
        clusters.find(|cluster| *cluster != identity.cluster()).map_or(Ok(()), |cluster| {
            Err(CredentialsError::OtherCluster {
                authority_path: self.path.to_owned(),
                authority: cluster.clone(),
                certificate_path: path.to_owned(),
                certificate: identity.cluster().clone(),
            })
        })
    }

    fn not_issued(&self, path: &Path, certificate: &CertificateDetails, cause: PeerRefusal) -> CredentialsError {
        let path = path.to_owned();
        match (cause, certificate.missing_usage) {
            (PeerRefusal::WrongPurpose, Some(usage)) => CredentialsError::MissingUsage { path, usage },
            // The dates of the certificate itself were checked before.
            (PeerRefusal::Expired | PeerRefusal::NotYetValid, _) => CredentialsError::IntermediateNotValid { path },
            (cause, _) => CredentialsError::NotIssued { certificate: path, authority: self.path.to_owned(), cause },
        }
    }

    fn store<'b>(&self, authorities: impl Iterator<Item = &'b Parsed>) -> Result<Arc<RootCertStore>, CredentialsError> {
        let mut roots = RootCertStore::empty();
        for (_, der) in authorities {
            let malformed = |_| CredentialsError::certificate(self.path, CertificateNameError::Malformed.into());
            roots.add(der.clone()).map_err(malformed)?;
        }
        Ok(Arc::new(roots))
    }
}

//! New certificates for existing keys: their signing, and their storage at the node that has the key.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::SubjectPublicKeyInfo;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::server::ParsedCertificate;

use super::{
    Authority, BACKDATED, CertificateOptions, IssueError, create_directory, gateway_params, member_params, write_file,
};
use crate::certificate::{self, CertificateDetails, CertificateName};
use crate::credentials::{Credentials, describe_all, read_certificates, unix_time};
use crate::{Host, pem, tls};

/// Replaces the certificate in a file with one for the same key and names, from the CA in the directory. Returns false,
/// and changes nothing, if the new one would not last longer.
///
/// # Errors
/// As [`issue`](super::issue), and if the file is not a certificate of this cluster or of a gateway.
pub fn renew(directory: &Path, file: &Path, options: &CertificateOptions) -> Result<bool, IssueError> {
    sign_again(directory, file, None, options)
}

/// Replaces the certificate of a gateway with one for the same key and other hosts.
///
/// # Errors
/// As [`renew`].
pub fn change_hosts(
    directory: &Path,
    file: &Path,
    hosts: &[Host],
    options: &CertificateOptions,
) -> Result<(), IssueError> {
    sign_again(directory, file, Some(hosts), options).map(drop)
}

fn sign_again(
    directory: &Path,
    file: &Path,
    hosts: Option<&[Host]>,
    options: &CertificateOptions,
) -> Result<bool, IssueError> {
    let invalid = |cause: &dyn std::fmt::Display| IssueError::Signing(format!("{}: {cause}", file.display()));
    let authority = Authority::load(directory, options.now).map_err(IssueError::Authority)?;
    let (old, der) = read_certificates(file.into()).map_err(|cause| invalid(&cause))?.swap_remove(0);
    let mut params = match &old.name {
        Ok(CertificateName::Member(identity)) if *identity.cluster() == authority.cluster && hosts.is_none() => {
            member_params(identity, &old.placements, old.is_restricted)?
        }
        Err(_) if !old.is_authority && !old.hosts.is_empty() => {
            gateway_params(&authority.cluster, hosts.unwrap_or(&old.hosts))?
        }
        _ => return Err(invalid(&"it is not a certificate of this cluster")),
    };
    // By default it follows from the key, and browsers reject two certificates with one serial number.
    let mut serial = tls::sha256(&[&der[..], format!("{:?}", options.now).as_bytes()].concat())[..16].to_vec();
    serial[0] = 1;
    params.serial_number = Some(serial.into());
    let key = certificate::public_key_of(&der).map_err(|cause| invalid(&cause))?;
    let key = SubjectPublicKeyInfo::from_der(&key).map_err(|cause| invalid(&cause))?;
    // The start of the validity orders certificates with different hosts.
    let earliest = old.not_before + BACKDATED + Duration::from_secs(1);
    let now = if hosts.is_some() { options.now.max(earliest) } else { options.now };
    let new = authority.certify(params, &key, &CertificateOptions { now, ..*options })?;
    let is_longer = CertificateDetails::from_der(new.der()).is_ok_and(|new| new.not_after > old.not_after);
    let is_written = is_longer || hosts.is_some();
    if is_written {
        write_file(file, &new.pem(), 0o644, true)?;
    }
    Ok(is_written)
}

/// The folder in which a node keeps delivered certificates. Its configured files are often read-only.
#[derive(Debug, Clone)]
pub struct Renewals(PathBuf);

impl Renewals {
    /// The folder in a data directory.
    pub fn of(data_dir: &Path) -> Self {
        Self(data_dir.join("renewed"))
    }

    /// The file to load instead of a configured certificate: its renewal, or else that file itself.
    pub fn newest(&self, configured: &Path) -> PathBuf {
        let renewal = || {
            let old = describe_all(configured).ok()?.swap_remove(0);
            let path = self.path_of(&old);
            let new = describe_all(&path).ok()?.swap_remove(0);
            (is_alike(&old, &new) && replaces(&new, &old)).then_some(path)
        };
        // A pipe can be read only once.
        (self.0.is_dir() && configured.is_file()).then(renewal).flatten().unwrap_or_else(|| configured.to_owned())
    }

    /// Stores a delivered certificate if it lasts longer than the `current` one, or is a later one for other hosts.
    ///
    /// # Errors
    /// If it has another key or other names, no CA that the node trusts has signed it, or it cannot be written.
    pub fn accept(
        &self,
        current: &CertificateDetails,
        text: &str,
        node: &Credentials,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let [der] = &pem::certificates(text.as_bytes())?[..] else { return Err("it is not one certificate".into()) };
        let new = CertificateDetails::from_der(der)?;
        let path = self.path_of(current);
        if !replaces(&new, current) || fs::read_to_string(&path).is_ok_and(|stored| stored == text) {
            return Ok(());
        }
        if !is_alike(current, &new) {
            return Err("it has another key, name or placement".into());
        }
        let algorithms = tls::provider().signature_verification_algorithms.all;
        let parsed = ParsedCertificate::try_from(der)?;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &node.roots(),
            &[],
            unix_time(SystemTime::now()),
            algorithms,
        )?;
        create_directory(&self.0)?;
        Ok(write_file(&path, text, 0o644, true)?)
    }

    fn path_of(&self, certificate: &CertificateDetails) -> PathBuf {
        self.0.join(format!("{}.pem", certificate.key))
    }
}

fn is_alike(old: &CertificateDetails, new: &CertificateDetails) -> bool {
    old.key == new.key
        && old.name == new.name
        && old.placements == new.placements
        && old.is_restricted == new.is_restricted
}

/// Any member can deliver an earlier certificate again, which must not bring back earlier hosts.
fn replaces(new: &CertificateDetails, old: &CertificateDetails) -> bool {
    if new.hosts == old.hosts && new.not_after != old.not_after {
        new.not_after > old.not_after
    } else {
        new.not_before > old.not_before
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Identity;
    use crate::certs::{create_ca, issue};

    #[test]
    fn a_node_accepts_only_a_longer_certificate_of_its_own_ca_for_its_own_key() {
        let directory = tempfile::tempdir().unwrap();
        let [own, other, copy] = ["own", "other", "copy.pem"].map(|name| directory.path().join(name));
        let days = |days| CertificateOptions { validity_days: Some(days), ..CertificateOptions::default() };
        let [ca, _] = [&own, &other].map(|path| create_ca(path, &"shops".parse().unwrap(), &days(99)).unwrap());
        let node = |server_id| Identity::Node { cluster: "shops".parse().unwrap(), server_id };
        let [first, second] = [1, 2].map(|id| issue(&own, &node(id), &days(5)).unwrap());
        let credentials = Credentials::load(&ca.certificate, &first.certificate, &first.key).unwrap();
        let renewals = Renewals::of(directory.path());
        let deliver = |authority: &Path, file: &Path| {
            fs::copy(file, &copy).unwrap();
            assert!(renew(authority, &copy, &days(50)).unwrap() && !renew(authority, &copy, &days(9)).unwrap());
            renewals.accept(credentials.certificate(), &fs::read_to_string(&copy).unwrap(), &credentials)
        };
        assert!(deliver(&other, &first.certificate).is_err() && deliver(&own, &second.certificate).is_err());
        assert_eq!(renewals.newest(&first.certificate), first.certificate);
        deliver(&own, &first.certificate).unwrap();
        let renewed = Credentials::load(&ca.certificate, renewals.newest(&first.certificate), &first.key).unwrap();
        assert!(renewed.not_after() > credentials.not_after());
    }

    #[test]
    fn a_gateway_follows_its_last_hosts_and_ignores_an_earlier_certificate() {
        let directory = tempfile::tempdir().unwrap();
        let own = directory.path().join("own");
        let options = CertificateOptions::default();
        let ca = create_ca(&own, &"shops".parse().unwrap(), &options).unwrap();
        let node = issue(&own, &Identity::Node { cluster: "shops".parse().unwrap(), server_id: 1 }, &options).unwrap();
        let credentials = Credentials::load(&ca.certificate, &node.certificate, &node.key).unwrap();
        let hosts = |text: &str| [text.parse::<Host>().unwrap()];
        let issued = crate::certs::issue_gateway(&own, None, &hosts("10.0.0.1"), &options).unwrap().certificate;
        let configured = directory.path().join("gateway.pem");
        fs::copy(&issued, &configured).unwrap();
        let renewals = Renewals::of(directory.path());
        let current = || describe_all(renewals.newest(&configured)).unwrap().swap_remove(0);
        let mut texts = Vec::new();
        for host in ["10.0.0.2", "10.0.0.3", "10.0.0.1"] {
            change_hosts(&own, &issued, &hosts(host), &options).unwrap();
            texts.insert(0, fs::read_to_string(&issued).unwrap());
            texts.iter().for_each(|text| renewals.accept(&current(), text, &credentials).unwrap());
            assert_eq!(current().hosts, hosts(host));
        }
    }
}

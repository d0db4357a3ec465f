//! PEM files as editors and other tools save them.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::certificate::CertificateError;

/// The first byte of a DER or PKCS #12 file.
const DER_SEQUENCE: u8 = 0x30;

/// All certificates of a file, in order. There is at least one. Other blocks, such as a key, are skipped.
pub(crate) fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(normalized(file)?.as_bytes()).collect();
    certificates.ok().filter(|certificates| !certificates.is_empty()).ok_or(CertificateError::NotOneCertificate)
}

/// The first private key of a file, if it has one.
pub(crate) fn private_key(file: &[u8]) -> Result<Option<PrivateKeyDer<'static>>, CertificateError> {
    let text = normalized(file)?;
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(CertificateError::Encrypted);
    }
    Ok(PrivateKeyDer::from_pem_slice(text.as_bytes()).ok())
}

/// The text with each marker at the start of a line. The parser would silently skip any other block.
fn normalized(file: &[u8]) -> Result<String, CertificateError> {
    // PEM is ASCII, so this decodes UTF-16 and removes byte order marks, also those within concatenated files.
    let ascii: String = file.iter().filter(|byte| matches!(byte, 1..=0x7f)).map(|byte| char::from(*byte)).collect();
    if file.first() == Some(&DER_SEQUENCE) && !ascii.contains("-----BEGIN") {
        return Err(CertificateError::Binary);
    }
    let separated = ascii.replace("----------BEGIN", "-----\n-----BEGIN");
    Ok(separated.split(['\r', '\n']).flat_map(|line| [line.trim(), "\n"]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: &str = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";

    #[test]
    fn both_certificates_of_a_concatenation_are_found_however_the_files_were_saved() {
        let utf16 =
            |to_bytes: fn(u16) -> [u8; 2]| format!("\u{feff}{BLOCK}").encode_utf16().flat_map(to_bytes).collect();
        let saved: [Vec<u8>; 8] = [
            format!("\u{feff}{BLOCK}").into(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
            BLOCK.trim_end().into(),
            BLOCK.replace('\n', "\r\n").into(),
            BLOCK.replace('\n', "\r").into(),
            BLOCK.replace('\n', " \n    ").into(),
            format!("subject=CN = Zo\u{eb}\n{BLOCK}\n").into(),
        ];
        for file in saved {
            let expected = vec![CertificateDer::from(vec![1, 2, 3]); 2];
            assert_eq!(certificates(&file.repeat(2)).unwrap(), expected, "{}", file.escape_ascii());
        }
    }

    #[test]
    fn a_bundle_that_ends_within_a_certificate_is_rejected() {
        let truncated = format!("{BLOCK}{}", &BLOCK[..30]);
        assert!(matches!(certificates(truncated.as_bytes()), Err(CertificateError::NotOneCertificate)));
    }
}

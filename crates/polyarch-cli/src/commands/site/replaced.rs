//! The keys of a site's earlier machines. The CA's directory lists them, because a restore can undo their revocations.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;

use polyarch_client::{Client, KeyFingerprint, Revocation};

use super::SiteArguments;
use crate::failure::Failure;
use crate::terminal::note;

impl SiteArguments {
    fn replaced_file(&self) -> PathBuf {
        self.dir.join(format!("site-{}.replaced", self.name))
    }

    /// Lists a key whose certificate is about to be overwritten.
    pub(super) fn add_replaced(&self, revocation: &Revocation) -> Result<(), Failure> {
        let path = self.replaced_file();
        let append = || -> io::Result<()> {
            let mut file = File::options().create(true).append(true).open(&path)?;
            file.write_all(format!("{}\n", revocation.key_hex()).as_bytes())?;
            file.sync_all()
        };
        append().map_err(|error| Failure::file(&path, &error))
    }

    /// Revokes the listed keys that the cluster accepts. `holder` is the site's identity.
    pub(super) async fn revoke_replaced(&self, client: &Client, holder: &str) -> Result<(), Failure> {
        let path = self.replaced_file();
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            result => result.map_err(|error| Failure::file(&path, &error))?,
        };
        for line in text.split_whitespace() {
            let invalid = |_| Failure::usage(format_args!("{} has a line that is no hash of a key", path.display()));
            let key: KeyFingerprint = line.parse().map_err(invalid)?;
            let revocation = Revocation { key_sha256: key.0, holder: holder.to_owned() };
            if client.revoke(revocation).await?.dot.is_some() {
                note(&format!("the key of an earlier machine of {} was valid again, and is now revoked", self.name));
            }
        }
        Ok(())
    }
}

//! The directory of a site or machine that `polyarch start` runs from an invitation. It is that of an embedded node.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use super::Invitation;
use super::directory::{CONFIG, NodeDirectory};
use crate::config::NO_ADDRESS;
use crate::error::StartError;

const PORT: u16 = 7400;
const HTTP_PORT: u16 = 7405;

impl Invitation {
    /// Creates the configuration and the certificates in a new directory, and returns the path of the configuration. An
    /// existing directory needs no network.
    #[doc(hidden)]
    pub async fn prepare_site(&self, path: &Path) -> Result<PathBuf, StartError> {
        let directory = NodeDirectory::lock(path, true)?;
        if directory.is_new()? {
            directory.redeem(self).await?;
            if let Some((listen, address)) = self.listen().zip(self.address()) {
                directory.create(listen, &[address.to_owned()], Some(self))?;
            } else {
                directory.create((Ipv4Addr::UNSPECIFIED, PORT).into(), &[NO_ADDRESS.to_owned()], Some(self))?;
                directory.add_http(HTTP_PORT)?;
            }
            directory.mark_created()?;
        } else {
            directory.redeem_again(self).await;
        }
        self.check(&directory.settings()?.config)?;
        Ok(path.join(CONFIG))
    }
}

//! The directory of a site or machine that `polyarch start` runs from an invitation. It is that of an embedded node.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use tracing::warn;

use super::Invitation;
use super::directory::{CONFIG, NodeDirectory};
use super::invitation::Relation;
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
        match directory.relation_to(self, &directory.settings()?.config)? {
            Relation::Invited => {}
            Relation::OtherAuthority if self.0.sealed.is_some() => warn!(
                "the invitation is of another CA, so this node starts from its own files. If that CA has replaced the \
                 node's, install it as certs/ca.pem in {}, and start again",
                path.display()
            ),
            Relation::OtherAuthority | Relation::OtherMember => return Err(directory.not_invited()),
        }
        Ok(path.join(CONFIG))
    }
}

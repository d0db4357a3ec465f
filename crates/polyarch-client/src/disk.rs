//! A node's disk use.

use polyarch_model::client::{Refusal, Request, Response};
use polyarch_model::disk::DiskView;

use crate::client::Client;
use crate::error::Error;

impl Client {
    /// Returns the node's disk use and free space, or `None` if the node is of an older release.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn disk(&self) -> Result<Option<DiskView>, Error> {
        let view = |response| match response {
            Response::Disk(view) => Some(*view),
            _ => None,
        };
        match self.call(Request::Disk, view).await {
            Err(Error::Refused(Refusal::UpgradeNotFinished { .. })) => Ok(None),
            result => result.map(Some),
        }
    }
}

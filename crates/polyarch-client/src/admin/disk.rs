//! A node's disk use.

use polyarch_model::client::{Request, RequestV3, Response, ResponseV3};
use polyarch_model::disk::{DiskView, ShortHistory};

use crate::client::Client;
use crate::error::Error;

/// # Operations: disk
impl Client {
    /// Returns the node's disk use and free space. The result is never `None`.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn disk(&self) -> Result<Option<DiskView>, Error> {
        let view = |response| match response {
            Response::Disk(view) => Some(*view),
            _ => None,
        };
        self.call(Request::Disk, view).await.map(Some)
    }

    /// Returns how far the node's log reaches back, if segments were deleted before `log_hours_min`.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn short_history(&self) -> Result<Option<ShortHistory>, Error> {
        let history = |response| if let ResponseV3::ShortHistory(history) = response { Some(history) } else { None };
        self.read(RequestV3::ShortHistory, history).await
    }
}

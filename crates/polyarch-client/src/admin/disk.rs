//! A node's disk use.

use polyarch_model::api::disk::{DiskView, ShortHistory};
use polyarch_model::api::{Report, Response};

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
        self.call(Report::Disk, view).await.map(Some)
    }

    /// Returns how far the node's log reaches back, if segments were deleted before `log_hours_min`.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn short_history(&self) -> Result<Option<ShortHistory>, Error> {
        let history = |response| if let Response::ShortHistory(history) = response { Some(history) } else { None };
        self.call(Report::ShortHistory, history).await
    }
}

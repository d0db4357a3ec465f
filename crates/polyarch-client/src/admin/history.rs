//! Searches of a node's log and of its audit trail.

use polyarch_model::api::history::{AuditPage, AuditQuery, LogPage, LogQuery};
use polyarch_model::api::{Admin, Report, Response};
use polyarch_model::model::chain::ChainHeads;

use crate::client::Client;
use crate::error::Error;

/// # Operations: history
impl Client {
    /// Searches the next part of one node's log for writes to the keys that the client may read. Set
    /// [`LogQuery::after`] to [`LogPage::next`] until that is `None`.
    ///
    /// # Errors
    /// As for [`Client::get`]. A search cannot continue on another node or after a restart.
    pub async fn find_writes(&self, query: &LogQuery) -> Result<LogPage, Error> {
        let page = |response| match response {
            Response::FoundWrites(page) => Some(*page),
            _ => None,
        };
        self.call(Report::FindWrites(Box::new(query.clone())), page).await
    }

    /// Reads one node's audit trail, which has the requests that this node received. It needs the role `operate` or
    /// `admin`. [`Client::only`] selects the node.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn audit_trail(&self, query: &AuditQuery) -> Result<AuditPage, Error> {
        let page = |response| match response {
            Response::Audit(page) => Some(page),
            _ => None,
        };
        self.call(Report::Audit(Box::new(query.clone())), page).await
    }

    /// The chain heads after which one node's log has every write set. [`Client::increment_of`] returns those write
    /// sets. It needs the role `admin`.
    ///
    /// # Errors
    /// As for [`Client::get`].
    #[doc(hidden)]
    pub async fn log_start(&self) -> Result<ChainHeads, Error> {
        let heads = |response| match response {
            Response::LogStart(heads) => Some(*heads),
            _ => None,
        };
        self.call(Report::LogStart, heads).await
    }

    /// Records in one node's audit trail that an undo begins. It needs the role `admin`.
    ///
    /// # Errors
    /// As for [`Client::get`].
    #[doc(hidden)]
    pub async fn audit_undo(&self, description: &str) -> Result<(), Error> {
        let done = |response| (response == Response::Done).then_some(());
        self.call(Admin::AuditUndo(description.to_owned()), done).await
    }
}

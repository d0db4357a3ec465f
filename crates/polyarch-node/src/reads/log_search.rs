//! Searches of the log for clients. The client holds the state between pages, so a search holds no memory on the node.

use polyarch_model::api::Refusal;
use polyarch_model::api::causes::RequestError;
use polyarch_model::api::history::{LogPage, LogQuery};
use polyarch_model::api::users::Access;
use polyarch_model::log_search::LogSearch;

use super::Reads;
use crate::access::cursors::CursorKey;
use crate::access::permissions::Permissions;

/// The searches of one instance.
pub(crate) struct LogSearches {
    server_id: u32,
    /// A position in another node's log would look like damage of this one, so the cursor is authenticated.
    cursor_key: CursorKey,
}

impl LogSearches {
    pub(crate) fn new(server_id: u32) -> Self {
        Self { server_id, cursor_key: CursorKey::random() }
    }

    /// Returns the next page, with only the keys that the client may read. It blocks while it reads the log.
    pub(crate) fn page(&self, reads: &Reads, query: &LogQuery, permissions: &Permissions) -> Result<LogPage, Refusal> {
        let log = &reads.log;
        let mut search = match &query.after {
            Some(cursor) => self.open(cursor)?,
            None => LogSearch::new(log.durable_end()),
        };
        let catalog = reads.view.published().catalog;
        let readable = |keyspace: &str| permissions.prefixes(keyspace, Access::Read);
        let mut page = search.page(log, log.first_position(), query, &catalog, &readable)?;
        page.server_id = self.server_id;
        if !search.is_finished() {
            let state = serde_json::to_vec(&search).expect("it consists of numbers");
            page.next = Some(self.cursor_key.seal(&state));
        }
        Ok(page)
    }

    fn open(&self, cursor: &[u8]) -> Result<LogSearch, RequestError> {
        self.cursor_key
            .open(cursor)
            .and_then(|state| serde_json::from_slice(&state).ok())
            .ok_or(RequestError::ForeignSearch)
    }
}

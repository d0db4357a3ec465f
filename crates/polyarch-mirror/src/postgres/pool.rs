//! Connections that streams share, because a chain has more streams than PostgreSQL has connections.

use std::cell::RefCell;

use tokio_postgres::Client;

use super::database::{Connection, Database};
use crate::error::MirrorError;
use crate::permits::Permits;

/// Each table has one more.
const SHARED_CONNECTIONS: usize = 3;

pub(crate) struct Pool {
    database: Database,
    permits: Permits,
    idle: RefCell<Vec<Connection>>,
}

impl Pool {
    pub(crate) fn new(database: Database, keyspaces: &[String]) -> Self {
        Self { database, permits: Permits::new(SHARED_CONNECTIONS, keyspaces), idle: RefCell::default() }
    }

    pub(crate) fn close_idle(&self) {
        self.idle.borrow_mut().clear();
    }

    /// The connection is closed if `work` fails or is cancelled.
    pub(crate) async fn with<T>(
        &self,
        keyspace: &str,
        work: impl AsyncFnOnce(&mut Client) -> Result<T, MirrorError>,
    ) -> Result<T, MirrorError> {
        let _permit = self.permits.acquire(keyspace).await;
        self.idle.borrow_mut().retain(|client| !client.is_closed());
        let idle = self.idle.borrow_mut().pop();
        let mut client = match idle {
            Some(client) => client,
            None => self.database.connect().await?,
        };
        let result = work(&mut client).await?;
        self.idle.borrow_mut().push(client);
        Ok(result)
    }
}

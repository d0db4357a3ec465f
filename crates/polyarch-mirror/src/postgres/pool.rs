//! Connections that streams share, because a chain has more streams than PostgreSQL has connections.

use std::cell::RefCell;

use tokio::sync::Semaphore;
use tokio_postgres::Client;

use super::database::{Connection, Database};
use crate::error::MirrorError;

const CONNECTIONS_MAX: usize = 4;

pub(crate) struct Pool {
    database: Database,
    permits: Semaphore,
    idle: RefCell<Vec<Connection>>,
}

impl Pool {
    pub(crate) fn new(database: Database) -> Self {
        Self { database, permits: Semaphore::new(CONNECTIONS_MAX), idle: RefCell::default() }
    }

    pub(crate) fn close_idle(&self) {
        self.idle.borrow_mut().clear();
    }

    /// The connection is closed if `work` fails or is cancelled.
    pub(crate) async fn with<T>(
        &self,
        work: impl AsyncFnOnce(&mut Client) -> Result<T, MirrorError>,
    ) -> Result<T, MirrorError> {
        let _permit = self.permits.acquire().await.expect("the semaphore is never closed");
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

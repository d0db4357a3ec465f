//! Typed Redis commands, for keyspaces of kind `redis`. They need no gateway.
//!
//! ```no_run
//! use polyarch_client::redis::{Command, DatabaseId, Operation};
//!
//! # async fn run(client: polyarch_client::Client) -> Result<(), polyarch_client::Error> {
//! let visit = Command::Key("visits".into(), Operation::Increment(1));
//! println!("{:?}", client.redis(DatabaseId::default(), [visit]).await?.replies);
//! # Ok(())
//! # }
//! ```

use polyarch_protocol::admin;
use polyarch_protocol::client::{Refusal, Request, Response, Written};
use polyarch_protocol::limits::wire::CHANGES_MAX;
use polyarch_protocol::redis::{Commands, Mode};
pub use polyarch_protocol::redis::{DatabaseId, Replies};
pub use polyarch_redis::{
    Command, CommandError, ExpireIf, Expiry, KeyFilter, Operation, Page, Reply, SetOperator, Type,
};

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;

impl Client {
    /// Runs one Redis command, or several as `MULTI` and `EXEC` do. Sessions, write concern and key owners apply as to
    /// any other request.
    ///
    /// # Errors
    /// As for [`Client::put`]. A command that fails alone has a [`Reply::Error`], and the others still run.
    pub async fn redis(
        &self,
        database: DatabaseId,
        commands: impl IntoIterator<Item = Command>,
    ) -> Result<Replies, Error> {
        let commands: Vec<_> = commands.into_iter().map(|command| (database, command)).collect();
        let mode = match commands.len() {
            1 => Mode::Single,
            0..=CHANGES_MAX => Mode::Transaction,
            // The node would close the connection.
            len => return Err(Error::Refused(Refusal::TooManyChanges { len: len as u64, max: CHANGES_MAX as u64 })),
        };
        let replies = |response| match response {
            Response::Replies(replies) => Some(replies),
            _ => None,
        };
        self.call(Request::Commands(Commands::new(mode, commands)), replies).await
    }

    /// Creates the keyspace of a Redis database, so that it can get owners before its first write.
    ///
    /// # Errors
    /// As for [`Client::create_keyspace`].
    pub async fn create_database(&self, database: DatabaseId) -> Result<Written, Error> {
        self.administer(admin::Command::CreateDatabase(database), written).await
    }
}

//! Redis commands, for keyspaces of kind `redis`. They need no gateway.
//!
//! [`Client::redis_call`] takes any data command as its argument list. [`Client::redis`] takes the typed form that some
//! commands have.
//!
//! Only the gateway has `FLUSHALL`. Send a `FLUSHDB` for each database instead.
//!
//! ```no_run
//! use polyarch_client::redis::{Command, DatabaseId, Invocation, Operation};
//!
//! # async fn run(client: polyarch_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! let visit = Invocation::new(["INCR", "visits"])?;
//! println!("{:?}", client.redis_call(DatabaseId::default(), [visit]).await?.values);
//!
//! let visit = Command::Key("visits".into(), Operation::Increment(1));
//! println!("{:?}", client.redis(DatabaseId::default(), [visit]).await?.replies);
//! # Ok(())
//! # }
//! ```

use polyarch_model::api::redis::Commands;
pub use polyarch_model::api::redis::{DatabaseId, Replies};
use polyarch_model::api::{Request, Response, Written, admin};
pub use polyarch_redis::{
    Command, CommandError, ErrorReply, ExpireIf, Expiry, Invocation, KeyFilter, Operation, Page, Reply, SetOperator,
    Type, Value,
};

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;

/// # Redis commands
impl Client {
    /// Runs one Redis command, or several as `MULTI` and `EXEC` do. Their replies are in [`Replies::values`]. Sessions,
    /// write concern and key owners apply as to any other request.
    ///
    /// # Errors
    /// As for [`Client::put`]. A command that fails alone has a [`Value::Error`], and the others still run.
    pub async fn redis_call(
        &self,
        database: DatabaseId,
        commands: impl IntoIterator<Item = Invocation>,
    ) -> Result<Replies, Error> {
        let request = Commands::in_database(database, commands).map_err(Error::Refused)?;
        self.call(Request::Redis(request), replies).await
    }

    /// Runs one typed Redis command, or several as `MULTI` and `EXEC` do. Sessions, write concern and key owners apply as to
    /// any other request.
    ///
    /// # Errors
    /// As for [`Client::put`]. A command that fails alone has a [`Reply::Error`], and the others still run.
    pub async fn redis(
        &self,
        database: DatabaseId,
        commands: impl IntoIterator<Item = Command>,
    ) -> Result<Replies, Error> {
        let commands: Vec<_> = commands.into_iter().collect();
        let sent = commands.iter().filter(|command| command.reply_without_items().is_none());
        let mut result = self.redis_call(database, sent.map(Command::to_invocation)).await?;
        result.replies = Command::typed_replies(&commands, std::mem::take(&mut result.values));
        Ok(result)
    }

    /// Creates the keyspace of a Redis database, so that it can get owners before its first write.
    ///
    /// # Errors
    /// As for [`Client::create_keyspace`].
    pub async fn create_database(&self, database: DatabaseId) -> Result<Written, Error> {
        self.administer(admin::Command::CreateDatabase(database), written).await
    }
}

fn replies(response: Response) -> Option<Replies> {
    match response {
        Response::Replies(replies) => Some(replies),
        _ => None,
    }
}

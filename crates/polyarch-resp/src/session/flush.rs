//! `FLUSHALL`, which is a `FLUSHDB` in each database.

use polyarch_model::api::redis::{Commands, DatabaseId, Mode};
use polyarch_model::api::{Refusal, Request, Response};
use polyarch_redis::{ErrorReply, Invocation, Value};

use super::Session;
use super::replies::Layout;

impl Session<'_> {
    /// Sends one request, or one for each database if a certified one prevents that.
    pub(super) async fn flush_all(&mut self, flush: Invocation) -> Result<(), ErrorReply> {
        self.collect_replies().await;
        let all: Vec<DatabaseId> = DatabaseId::all().collect();
        let value = match self.flush(&flush, &all).await? {
            Err(Refusal::MixedTransaction { .. } | Refusal::CertifiedDeleteTooLarge) => {
                self.flush_each(&flush, all).await?
            }
            result => self.replies.value_of(result, Layout::Single),
        };
        self.reply(Ok(value));
        Ok(())
    }

    async fn flush_each(&mut self, flush: &Invocation, mut databases: Vec<DatabaseId>) -> Result<Value, ErrorReply> {
        // Without a quorum, nothing is flushed then.
        databases.sort_by_key(|database| !self.client.connector.is_certified(database.keyspace()));
        for (flushed, database) in databases.into_iter().enumerate() {
            let result = self.flush(flush, &[database]).await?;
            match self.replies.value_of(result, Layout::Single) {
                Value::Error(error) if flushed == 0 => return Err(error),
                // The code of the error would claim that nothing happened.
                Value::Error(error) => {
                    let index = database.index();
                    return Err(ErrorReply::new(format_args!(
                        "only some databases were flushed; database {index}: {error}"
                    )));
                }
                _ => {}
            }
        }
        Ok(Value::OK)
    }

    async fn flush(
        &mut self,
        flush: &Invocation,
        databases: &[DatabaseId],
    ) -> Result<Result<Response, Refusal>, ErrorReply> {
        let invocations = databases.iter().map(|database| (*database, flush.clone())).collect();
        Ok(self.node()?.call(Request::Redis(Commands::of(Mode::Single, invocations))).await)
    }
}

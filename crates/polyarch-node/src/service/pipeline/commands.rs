//! What a pipeline does only for Redis commands.

use polyarch_model::api::redis::Commands;
use polyarch_model::api::{Execution, Refusal, Request, RequestClass, Response};
use polyarch_protocol::{Input, Work};

use super::order::Start;
use super::{Pipeline, Transport};
use crate::service::redis::{self, Attempt};

impl<T: Transport> Pipeline<T> {
    /// Restricts the commands to what the client may read, before they start.
    pub(super) fn prepare_commands(&mut self, commands: &mut Commands) -> Result<(), Refusal> {
        let permissions = self.permissions.current();
        redis::restrict(commands, permissions)?;
        self.service.redis.prepare_scripts(commands, self.number, permissions);
        self.has_watched_keys |= commands.uses_watch();
        Ok(())
    }

    /// Decides how a request with these commands starts, in a cluster that forwards some writes.
    pub(super) fn order_commands(&mut self, request: &Request, commands: &Commands, mut class: RequestClass) -> Start {
        let catalog = self.service.view.published().catalog;
        // The leader runs the reads of a certified database too.
        if !commands.is_active_active(&catalog) {
            class.execution = Execution::Routed;
        }
        self.order.start(request, class, catalog.has_ranges())
    }

    pub(super) async fn read_commands(&mut self, commands: Commands) -> Result<Response, Refusal> {
        // The driver has the interpreter.
        if commands.has(polyarch_redis::Flag::Script) {
            let input = self.commands_input(commands);
            return self.call_driver(input.into()).await;
        }
        let mut attempt = self.service.clone().read_commands(&self.client, commands, true).await?;
        if let Attempt::NeedsIndex(commands) = attempt {
            let input = self.commands_input(commands.with_fallback());
            match self.call_driver(input.into()).await {
                // The published records serve a read that is too long for the driver, and any after a failure.
                Err(Refusal::TransactionTooLarge { .. } | Refusal::StorageFailed(_) | Refusal::WritesStopped(_)) => {}
                result => return result,
            }
            attempt = self.service.clone().read_commands(&self.client, commands, false).await?;
        }
        match attempt {
            Attempt::Done(response) => Ok(response),
            Attempt::Interrupted(commands) | Attempt::NeedsIndex(commands) => {
                let input = self.commands_input(commands);
                self.call_driver(input.into()).await
            }
        }
    }

    /// Sends the messages of acknowledged commands, and removes them from the replies.
    pub(super) fn publish_messages(&mut self, result: &mut Result<Response, Refusal>) {
        let Ok(Response::Replies(replies)) = result else { return };
        self.last_write = replies.written.dot.or(self.last_write);
        for message in replies.values.iter_mut().flat_map(polyarch_redis::Value::take_messages) {
            self.service.redis.broker.publish(message, self.last_write);
        }
    }

    /// Ends the watch that the replica may hold for this connection.
    pub(super) fn unwatch_keys(&mut self) {
        if self.has_watched_keys {
            let unwatch = self.commands_input(Commands::unwatch());
            self.unsent.push(unwatch);
        }
    }

    fn commands_input(&mut self, commands: Commands) -> Input {
        Input::Submit(self.take_tag(), Box::new(Work::Commands(commands).into()))
    }
}

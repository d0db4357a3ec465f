//! Sends the writes that revert one key.

use std::time::Duration;

use polyarch_client::redis::{DatabaseId, Value};
use polyarch_client::{Action, Batch, Client, Dot, Edit, Error, RefusalKind, SealedContext, Supersede};
use polyarch_crdt::expiry::NEVER;

use super::cell::Form;
use super::key::KeyHistory;
use super::keyspaces::Keyspace;
use super::now_ms;
use super::plan::{Revert, Unsafe};
use super::script::Script;
use super::{mark, old_values};
use crate::commands::data::transfer::database::elements::Elements;
use crate::commands::data::transfer::database::target::{Outcome, Target};
use crate::commands::data::transfer::database::{Deadline, Key};
use crate::failure::Failure;
use crate::json::redis::{RedisPage, Type};

pub(super) struct KeyWriter<'a> {
    pub(super) client: &'a Client,
    /// The node of the client, which decides the idempotency keys.
    pub(super) server_id: u32,
    pub(super) keyspace: &'a Keyspace,
    pub(super) key: &'a KeyHistory,
    /// The context of a read that the history of the key includes.
    pub(super) context: Option<SealedContext>,
    /// Whether a document is written although other fields have changed since the read.
    pub(super) allows_changes: bool,
    /// The write sets that it has written.
    pub(super) written: Vec<Dot>,
}

/// Why the writes of a key have stopped.
pub(super) enum Stop {
    /// Another write came first, so the key needs a new plan.
    Changed,
    /// The node has rejected the write, for this reason.
    Rejected(String),
    /// The undo cannot continue.
    Failed(Failure),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        use RefusalKind::{ConditionFailed, Invalid, Misdirected, TooLarge};
        match error.refusal().map(|refusal| refusal.kind()) {
            Some(ConditionFailed) => Self::Changed,
            Some(TooLarge | Invalid | Misdirected) => Self::Rejected(error.to_string()),
            _ => Self::Failed(error.into()),
        }
    }
}

impl KeyWriter<'_> {
    pub(super) async fn write(&mut self, revert: Revert) -> Result<(), Stop> {
        match revert {
            Revert::Replace { edits, deadline_ms } => self.replace(edits, deadline_ms).await,
            Revert::Declared { edits, overwrites, deadline_ms } => {
                let read = Supersede::Shown(self.context.clone().ok_or(Stop::Changed)?);
                let first = if overwrites { Supersede::Held } else { read.clone() };
                // Without the read, a further value would be missing the required members.
                self.write_layers(edits, first, read, deadline_ms).await
            }
            Revert::Edit(actions) => {
                for action in actions {
                    self.commit(self.edit(action, Supersede::Held)).await?;
                }
                Ok(())
            }
            Revert::Reset(value) => {
                let batch = self.edit(Action::Delete, Supersede::Held);
                self.commit(batch.if_value(&self.keyspace.name, &self.key.key, value).local()).await
            }
            Revert::Scripts(scripts) => self.run(scripts).await,
            Revert::Stream => self.import_stream().await,
        }
    }

    async fn replace(&mut self, edits: Vec<Action>, deadline_ms: Option<u64>) -> Result<(), Stop> {
        let read = Supersede::Shown(self.context.clone().ok_or(Stop::Changed)?);
        self.write_layers(edits, read, Supersede::Nothing, deadline_ms).await
    }

    /// The first edit supersedes `first`, and each further one `others`.
    async fn write_layers(
        &mut self,
        edits: Vec<Action>,
        first: Supersede,
        others: Supersede,
        deadline_ms: Option<u64>,
    ) -> Result<(), Stop> {
        let (name, key) = (&self.keyspace.name, &self.key.key);
        let context = self.context.clone().ok_or(Stop::Changed)?;
        let allows_changes = self.allows_changes && self.key.form == Form::Doc && first != Supersede::Held;
        let mut edits = edits.into_iter();
        let mut batch = match edits.next() {
            Some(action) => self.edit(action, first),
            None => self.client.batch(),
        };
        if !allows_changes {
            batch = batch.if_unchanged(name, key, context).local();
        }
        batch = match deadline_ms {
            Some(NEVER) => batch.persist(name, key),
            Some(deadline_ms) => {
                batch.expire(name, key, Duration::from_millis(deadline_ms.saturating_sub(now_ms()).max(1)))
            }
            None => batch,
        };
        self.commit(batch).await?;
        for action in edits {
            self.commit(self.edit(action, others.clone())).await?;
        }
        Ok(())
    }

    fn edit(&self, action: Action, supersede: Supersede) -> Batch {
        let edit = Edit { keyspace: self.keyspace.name.clone(), key: self.key.key.clone(), action, supersede };
        self.client.batch().edit(edit)
    }

    async fn commit(&mut self, batch: Batch) -> Result<(), Stop> {
        let batch = batch.first_attempt_decided_by(mark::idempotency_key(self.key.tag), self.server_id);
        self.written.extend(batch.commit().await?.dot);
        Ok(())
    }

    async fn run(&mut self, scripts: Vec<Script>) -> Result<(), Stop> {
        for script in scripts {
            let replies = self.client.redis_call(self.database()?, [script.into_invocation(self.key)]).await?;
            self.written.extend(replies.written.dot);
            match replies.values.first() {
                Some(Value::Integer(1)) => {}
                Some(Value::Error(error)) if !error.text().starts_with("WRONGTYPE") => {
                    return Err(Stop::Rejected(error.text().to_owned()));
                }
                _ => return Err(Stop::Changed),
            }
        }
        Ok(())
    }

    /// An import adds only what is missing, and only if the stream has nothing else.
    async fn import_stream(&self) -> Result<(), Stop> {
        let mut elements = Elements::default();
        let mut deadline = Deadline::Never;
        let collect = |page: &RedisPage| {
            deadline = page.deadline_ms.map_or(Deadline::Never, Deadline::At);
            elements.extend(page.elements.clone()).map_err(|error| Failure::system("write a stream to $TMPDIR", &error))
        };
        old_values::read_redis(self.key, collect).await.map_err(Stop::Failed)?;
        let target = Target { client: self.client.clone(), replaces: false, merges: true, is_dry_run: false };
        let key = Key { database: self.database()?, name: self.key.key.clone(), deadline };
        match target.import(&key, Type::Stream, elements).await.map_err(Stop::Failed)? {
            Outcome::Put => Ok(()),
            _ => Err(Stop::Rejected(Unsafe::Stream.to_string())),
        }
    }

    fn database(&self) -> Result<DatabaseId, Stop> {
        let unreachable = || Stop::Rejected("Redis commands do not reach a keyspace with this name".to_owned());
        DatabaseId::named(&self.keyspace.name).ok_or_else(unreachable)
    }
}

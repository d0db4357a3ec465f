//! Edits: a read, a change by the application, and a write, repeated if another write comes first.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use polyarch_model::api::RefusalKind;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until};

use super::resolve::Resolvers;
use super::{Document, Documents, Registers};
use crate::batch::Batch;
use crate::error::Error;
use crate::nodes::backoff;

/// An edit of one key, from [`Documents::edit`] or [`Registers::edit`]. Await it to run it.
#[must_use = "nothing is written until the edit is awaited"]
pub struct DocumentEdit<'a, T, O> {
    documents: Documents<T>,
    key: Bytes,
    change: Box<dyn FnMut(&mut T) -> O + Send + 'a>,
    default: Option<Box<dyn FnMut() -> T + Send + 'a>>,
    resolvers: Resolvers<'a>,
    ttl: Option<Duration>,
    register: Option<Registers<T>>,
}

/// What the closure of an [edit](Documents::edit) can return: `()` or any `Result`.
#[diagnostic::on_unimplemented(note = "the closure of `edit` must return `()` or a `Result`; is a `;` missing?")]
pub trait EditOutcome {
    /// Whether the closure's changes are written.
    fn is_success(&self) -> bool;
}

impl EditOutcome for () {
    fn is_success(&self) -> bool {
        true
    }
}

impl<R, E> EditOutcome for Result<R, E> {
    fn is_success(&self) -> bool {
        self.is_ok()
    }
}

impl<T> Documents<T> {
    /// Reads a document, passes it to `change`, and writes the fields that changed. It returns what `change` returns.
    /// If that is an `Err`, the changes are not written.
    ///
    /// ```no_run
    /// # use polyarch_client::{Documents, Error};
    /// # #[derive(Default, serde::Serialize, serde::Deserialize)]
    /// # struct Product { stock: i64 }
    /// # async fn example(products: Documents<Product>) -> Result<(), Error> {
    /// products.edit("lamp", |lamp| lamp.stock += 10).or_default().await?;
    ///
    /// let sale = products.edit("lamp", |lamp| {
    ///     if lamp.stock <= 0 {
    ///         return Err("sold out");
    ///     }
    ///     lamp.stock -= 1;
    ///     Ok(lamp.stock)
    /// });
    /// match sale.await? {
    ///     Ok(stock) => println!("{stock} left"),
    ///     Err(reason) => println!("{reason}"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The edits of a key by a client and its clones run one after another. All other writes merge with them:
    /// other fields are kept, a sum counts both, and a field that both have changed has a conflict. In a certified
    /// keyspace, `change` runs again instead, so only there can two clients not both sell the last lamp. It also runs
    /// again if an object that it changes was deleted after the read. A lost response never makes it count twice.
    ///
    /// An edit keeps the variants that `#[serde(other)]` hides, and the stored name of a field with an `alias`. It
    /// stores a sum of 0 that `T` omits. If it cannot tell which unknown value was removed, it fails with
    /// `Error::UnknownMembers`.
    ///
    /// # Errors
    /// As [`update`](Self::update). [`Error::NotFound`] if the key is absent and the edit has no default.
    /// [`Refusal::Changed`](crate::Refusal::Changed) if other writes came first for the client's timeout. That
    /// timeout also applies to each request, and to the wait for earlier edits.
    pub fn edit<'a, O: EditOutcome>(
        &self,
        key: impl AsRef<[u8]>,
        change: impl FnMut(&mut T) -> O + Send + 'a,
    ) -> DocumentEdit<'a, T, O> {
        DocumentEdit {
            documents: self.clone(),
            key: Bytes::copy_from_slice(key.as_ref()),
            change: Box::new(change),
            default: None,
            resolvers: Resolvers::default(),
            ttl: None,
            register: None,
        }
    }
}

impl<T, O> DocumentEdit<'_, T, O> {
    pub(super) fn of_register(self, register: Registers<T>) -> Self {
        Self { register: Some(register), ..self }
    }
}

impl<'a, T: 'a, O> DocumentEdit<'a, T, O> {
    /// Starts an absent key from the result of `default`. If two sites both start with a stock of 10 and sell one, a
    /// sum is 8.
    pub fn or_insert_with(mut self, default: impl FnMut() -> T + Send + 'a) -> Self {
        self.default = Some(Box::new(default));
        self
    }

    /// Starts an absent key from `T::default()`.
    pub fn or_default(self) -> Self
    where
        T: Default,
    {
        self.or_insert_with(T::default)
    }

    /// First resolves a conflict at `path`, as [`Documents::resolve`] does. That is a separate write.
    pub fn resolve<V: Serialize + DeserializeOwned>(
        mut self,
        path: &str,
        resolver: impl FnMut(Vec<V>) -> Option<V> + Send + 'a,
    ) -> Self {
        self.resolvers.add(path, resolver);
        self
    }

    /// Makes the document expire this long after the edit. By default, it keeps its deadline.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }
}

impl<T: Serialize + DeserializeOwned, O: EditOutcome> DocumentEdit<'_, T, O> {
    async fn run(mut self) -> Result<O, Error> {
        let client = self.documents.client().clone();
        let turn = client.turn_at(self.documents.name(), &self.key).await?;
        let until = Instant::now() + client.timeout.duration();
        let mut failures = 0;
        loop {
            let again = match self.attempt().await {
                Ok(outcome) => {
                    turn.succeed();
                    return Ok(outcome);
                }
                Err(error) => {
                    let again = Instant::now() + backoff(failures);
                    let is_outdated = error.refusal().is_some_and(|one| one.kind() == RefusalKind::ConditionFailed);
                    if !is_outdated || again >= until {
                        return Err(error);
                    }
                    again
                }
            };
            sleep_until(again).await;
            failures += 1;
        }
    }

    async fn attempt(&mut self) -> Result<O, Error> {
        let (outcome, batch) = self.change().await?;
        if let Some(mut batch) = batch {
            if let Some(ttl) = self.ttl {
                batch = batch.expire(self.documents.name(), &self.key, ttl);
            }
            batch.commit().await?;
        }
        Ok(outcome)
    }

    async fn change(&mut self) -> Result<(O, Option<Batch>), Error> {
        let Self { register: Some(register), key, default, change, resolvers, .. } = self else {
            let mut document = self.read().await?;
            let outcome = (self.change)(&mut document);
            let batch = outcome.is_success().then(|| self.documents.client().batch().save(document)).transpose()?;
            return Ok((outcome, batch));
        };
        if !resolvers.is_empty() {
            return Err(Error::invalid_call(
                "a register has no conflicts of fields; use `merge_with` or `merge_fields`",
            ));
        }
        let read = register.siblings(&key).await?;
        let not_found = || Error::NotFound { keyspace: register.name().to_owned(), key: key.clone() };
        register.change(key, read, || default.as_mut().map(|default| default()).ok_or_else(not_found), change)
    }

    async fn read(&mut self) -> Result<Document<T>, Error> {
        let Self { documents, key, default, resolvers, .. } = self;
        let client = documents.client();
        let name = documents.name();
        let (mut record, mut context) = client.get_with_context(name, &key).await?;
        if let Some(read) = &record {
            match resolvers.apply(&documents.keyspace, key, read.conflicts(), read.shown()).await {
                Ok(false) => {}
                // The caller would take any other error for a statement about its edit.
                Err(error) if !error.may_have_written() => return Err(error),
                _ => (record, context) = client.get_with_context(name, &key).await?,
            }
        }
        match (record, default) {
            (Some(record), _) => Document::stored(name, key, &record, None),
            (None, Some(default)) => Document::absent(name, key, default(), context.as_ref(), None),
            (None, None) => Err(Error::NotFound { keyspace: name.to_owned(), key: key.clone() }),
        }
    }
}

impl<'a, T, O> IntoFuture for DocumentEdit<'a, T, O>
where
    T: Serialize + DeserializeOwned + Send + 'a,
    O: EditOutcome + Send + 'a,
{
    type Output = Result<O, Error>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl<T, O> fmt::Debug for DocumentEdit<'_, T, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DocumentEdit").field("key", &self.key).finish_non_exhaustive()
    }
}

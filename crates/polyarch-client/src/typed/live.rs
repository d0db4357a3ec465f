//! Live views: the results of a query, kept current across outages.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use futures_util::StreamExt;
use polyarch_model::api::state::{StatePosition, StateRequest};
use polyarch_model::api::{Refusal, RetryAdvice};
use polyarch_model::cluster::catalog::MemberStatus;
use polyarch_transport::Obstacle;
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::{Documents, View, decode};
use crate::boxed::Boxed;
use crate::client::Client;
use crate::error::Error;
use crate::find::Find;
use crate::nodes::backoff;
use crate::record::Record;
use crate::scan::Convert;
use crate::state::{StateEvent, StateWatch, of_one_key};

/// The results of a query, kept current. From [`Find::live`] or [`Documents::live_key`].
///
/// ```no_run
/// # use polyarch_client::{Documents, Error, Filter, serde_json::Value};
/// # async fn example(jobs: Documents<Value>) -> Result<(), Error> {
/// let mut open = jobs.find(Filter::new().equal("stage", "new")).live()?;
/// loop {
///     let view = open.next().await?;
///     println!("{} open jobs", view.len());
/// }
/// # }
/// ```
#[must_use = "a live view reads nothing until `next` is called"]
pub struct LiveView<T> {
    client: Client,
    /// It has the cursor of `view`, once that is complete.
    request: StateRequest,
    source: Source,
    failures: u32,
    pending: Changes,
    view: View<T>,
}

enum Source {
    Opening(Boxed<'static, Result<StateWatch, Error>>),
    Open(Box<StateWatch>),
}

/// Changes that are held back until they make a complete view.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) is_reset: bool,
    pub(super) keys: BTreeMap<Bytes, Option<Record>>,
    pub(super) order: Option<Vec<Bytes>>,
    /// The position of the view with these changes.
    pub(super) position: Option<StatePosition>,
}

impl<T> Find<T> {
    /// Follows the results. An order needs a limit of at most 1,000.
    ///
    /// # Errors
    /// If the query has a start, an end, a cursor, a skip, selected fields, or an order without a limit.
    pub fn live(self) -> Result<LiveView<T>, Error> {
        let (client, request) = self.pages.into_state_request()?;
        if request.options.limit.is_none() && (request.options.is_reverse || !request.options.sort.is_empty()) {
            return Err(Error::invalid_call("a live view with an order needs a limit"));
        }
        Ok(LiveView::new(client, request, self.convert))
    }
}

impl<T: DeserializeOwned> Documents<T> {
    /// Follows one key. While it is absent, the view is empty.
    pub fn live_key(&self, key: &str) -> LiveView<T> {
        let request = of_one_key(self.name(), key.as_bytes());
        LiveView::new(self.client().clone(), request, |keyspace, key, record| decode(keyspace, key, &record))
    }
}

impl<T> LiveView<T> {
    pub(super) fn new(client: Client, mut request: StateRequest, convert: Convert<T>) -> Self {
        request.is_in_parts = true;
        let view = View::new(request.keyspace.clone(), convert);
        let source = open(client.clone(), request.clone(), 0);
        Self { client, request, source, failures: 0, pending: Changes::default(), view }
    }

    /// Returns the complete results, and in later calls waits for a change. A slow reader skips versions. Cancel safe.
    ///
    /// While no node serves the view, this keeps trying and logs warnings, also in the first call. It returns the last
    /// results once with [`View::is_synced`] false, and returns again when it has caught up.
    ///
    /// # Errors
    /// If waiting cannot help: a node rejects the query, the client was closed, or its embedded node has stopped.
    pub async fn next(&mut self) -> Result<&View<T>, Error> {
        loop {
            let has_news = match self.receive().await {
                Ok(event) => self.apply(event),
                Err(error) => self.reopen(error)?,
            };
            if has_news {
                return Ok(&self.view);
            }
        }
    }

    /// What [`next`](Self::next) has last returned.
    pub fn current(&self) -> Option<&View<T>> {
        self.request.after.is_some().then_some(&self.view)
    }

    async fn receive(&mut self) -> Result<StateEvent, Error> {
        loop {
            match &mut self.source {
                Source::Opening(opening) => self.source = Source::Open(Box::new(opening.await?)),
                Source::Open(watch) => {
                    let event = watch.next().await.expect("it ends only after an error, which replaces it")?;
                    self.view.member = watch.server_id();
                    return Ok(event);
                }
            }
        }
    }

    /// Returns whether the view has changed.
    fn apply(&mut self, event: StateEvent) -> bool {
        let cursor = match event {
            StateEvent::Reset => {
                self.pending = Changes { is_reset: true, ..Changes::default() };
                None
            }
            StateEvent::Keys(update) => {
                self.pending.keys.extend(update.keys);
                self.pending.position = update.position;
                self.pending.order = update.order.or(self.pending.order.take());
                update.cursor.filter(|_| self.view.is_synced)
            }
            StateEvent::Synced(cursor) => Some(cursor),
        };
        if cursor.is_none() {
            return false;
        }
        self.request.after = cursor;
        self.failures = 0;
        self.view.apply(std::mem::take(&mut self.pending));
        true
    }

    /// Resumes after the pending changes, or else from the last complete view. Returns whether the outage is new.
    fn reopen(&mut self, error: Error) -> Result<bool, Error> {
        self.failures = self.failures.saturating_add(1);
        let mut request = self.request.clone();
        match self.pending.position.clone() {
            Some(position) => request.resume_at(position),
            None => self.pending = Changes::default(),
        }
        self.source = open(self.client.clone(), request, self.failures);
        let was_synced = std::mem::take(&mut self.view.is_synced);
        if !may_pass(&error) || self.client.nodes.dialler().has_ended() {
            return Err(error);
        }
        tracing::warn!(keyspace = self.request.keyspace, %error, "a live view is interrupted, and keeps trying");
        Ok(was_synced)
    }
}

fn may_pass(error: &Error) -> bool {
    match error.refusal() {
        Some(Refusal::MemberIs(MemberStatus::Removed)) => false,
        Some(refusal) => refusal.retry_advice() != RetryAdvice::Never,
        None => error.is_unreachable() && error.obstacle().is_none_or(|obstacle| obstacle == Obstacle::NoAnswer),
    }
}

fn open(client: Client, request: StateRequest, failures: u32) -> Source {
    Source::Opening(Box::pin(async move {
        if failures > 0 {
            sleep(backoff(failures)).await;
        }
        StateWatch::of(&client, request).await
    }))
}

impl<T> fmt::Debug for LiveView<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LiveView").field("request", &self.request).finish_non_exhaustive()
    }
}

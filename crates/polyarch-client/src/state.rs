//! A stream of the current keys of a keyspace, and of their later values.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FusedStream, Stream};
use polyarch_model::api::state::{StateCursor, StatePage, StatePosition, StateProgress, StateRequest};
use polyarch_model::api::{Read, Response};

use crate::client::Client;
use crate::error::Error;
use crate::filter::Filter;
use crate::record::Record;
use crate::session::Seen;
use crate::watch::{WAIT, Watch};

/// An item of a [`StateWatch`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[expect(clippy::large_enum_variant, reason = "most events are updates, and the variant is released")]
pub enum StateEvent {
    /// Discard the copy and its cursor. A listing of all keys follows.
    Reset,
    /// Keys to store in the copy or to remove from it.
    Keys(StateUpdate),
    /// The copy is complete and current. It follows the updates without a cursor, and the differences after a cursor.
    Synced(StateCursor),
}

/// Keys that are listed or have changed. An update with a cursor has all keys of its batches.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateUpdate {
    /// The keys in order, each as [`Client::get`] returns it.
    pub keys: Vec<(Bytes, Option<Record>)>,
    /// The position of the copy after this update. `None` while the copy is incomplete.
    pub cursor: Option<StateCursor>,
    /// The position for [`Client::watch_in_parts`], also of an incomplete copy. `None` within the listing of a view with a
    /// limit.
    pub position: Option<StatePosition>,
    /// A session token for reads that must include this update.
    pub token: Bytes,
    /// In a view with a limit: all its keys in their order, if that has changed.
    pub order: Option<Vec<Bytes>>,
}

/// The live state of a keyspace, as a [`Stream`]. From [`Client::watch_state`].
///
/// A copy that follows the events equals a scan once writes pause, also across a failover. A slow reader skips versions.
/// The stream has a connection of its own. If it was started in a session, it uses only nodes that have the session's
/// earlier writes, and reads in that session include every event that it has returned.
///
/// After an error for which [`Watch::is_transient`] holds, the stream can be polled again. After any other it ends.
#[must_use = "a stream reads nothing until it is polled"]
pub struct StateWatch {
    /// Its session keeps the token of the start, so that the stream can move to a node that is behind its events.
    client: Client,
    session: Option<Arc<Seen>>,
    request: StateRequest,
    progress: StateProgress,
    /// Items that were received and not returned yet.
    events: VecDeque<StateEvent>,
    fetching: Option<BoxFuture<'static, Result<StatePage, Error>>>,
    has_ended: bool,
}

/// # Live state
impl Client {
    /// Lists the keys that begin with `prefix`, and then returns each key again when a read of it has changed.
    ///
    /// ```no_run
    /// use std::collections::BTreeMap;
    ///
    /// use polyarch_client::{StateEvent, StreamExt};
    ///
    /// # async fn example(client: polyarch_client::Client) -> Result<(), polyarch_client::Error> {
    /// let mut orders = BTreeMap::new();
    /// let mut watch = client.watch_state("orders", "shop-7/").await?;
    /// while let Some(event) = watch.next().await {
    ///     match event? {
    ///         StateEvent::Reset => orders.clear(),
    ///         StateEvent::Keys(update) => {
    ///             for (key, record) in update.keys {
    ///                 match record {
    ///                     Some(record) => orders.insert(key, record),
    ///                     None => orders.remove(&key),
    ///                 };
    ///             }
    ///         }
    ///         _ => println!("{} orders", orders.len()),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn watch_state(&self, keyspace: &str, prefix: impl AsRef<[u8]>) -> Result<StateWatch, Error> {
        StateWatch::of(self, of_prefix(keyspace, prefix.as_ref(), Filter::new(), None)).await
    }

    /// Resumes live state for the copy at a cursor, which may come from another node or process. The stream begins with the
    /// differences or with a [`StateEvent::Reset`].
    ///
    /// # Errors
    /// As for [`Client::watch_state`].
    pub async fn watch_state_after(
        &self,
        keyspace: &str,
        prefix: impl AsRef<[u8]>,
        cursor: StateCursor,
    ) -> Result<StateWatch, Error> {
        StateWatch::of(self, of_prefix(keyspace, prefix.as_ref(), Filter::new(), Some(cursor))).await
    }

    /// Live state of one key. If it is absent, the listing is empty.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn watch_key(&self, keyspace: &str, key: impl AsRef<[u8]>) -> Result<StateWatch, Error> {
        StateWatch::of(self, of_one_key(keyspace, key.as_ref())).await
    }

    /// Live state of the documents that match a filter. A document that stops matching is reported without a record.
    ///
    /// With a cursor, it resumes as [`Client::watch_state_after`] does, and can then report keys that the copy does not
    /// have. The cursor of another filter gives a [`StateEvent::Reset`].
    ///
    /// # Errors
    /// As for [`Client::watch_state`]. Conditions need a `doc` keyspace.
    pub async fn watch_matching(
        &self,
        keyspace: &str,
        prefix: impl AsRef<[u8]>,
        filter: Filter,
        cursor: Option<StateCursor>,
    ) -> Result<StateWatch, Error> {
        StateWatch::of(self, of_prefix(keyspace, prefix.as_ref(), filter, cursor)).await
    }

    /// Like [`Client::watch_matching`], but large differences arrive in several updates instead of a reset. Such updates
    /// have no cursor, and can have a part of a batch: the copy is incomplete until the next [`StateEvent::Synced`].
    ///
    /// `after` is the [position](StateUpdate::position) of the last update that the copy has, or a converted cursor.
    ///
    /// # Errors
    /// As for [`Client::watch_matching`].
    pub async fn watch_in_parts(
        &self,
        keyspace: &str,
        prefix: impl AsRef<[u8]>,
        filter: Filter,
        after: Option<StatePosition>,
    ) -> Result<StateWatch, Error> {
        let mut request = of_prefix(keyspace, prefix.as_ref(), filter, None);
        request.is_in_parts = true;
        if let Some(position) = after {
            request.resume_at(position);
        }
        StateWatch::of(self, request).await
    }
}

impl StateWatch {
    pub(crate) async fn of(client: &Client, mut request: StateRequest) -> Result<Self, Error> {
        let token = client.seen.as_ref().and_then(|seen| seen.token());
        let seen = token.map(|token| Arc::new(Seen::resumed(&token).expect("a session's token is well-formed")));
        let own = Client { nodes: Arc::new(client.nodes.detached()), seen, ..client.clone() };
        // The first page does not wait.
        let first = fetch(own.clone(), request.clone()).await?;
        request.wait_ms = WAIT.as_millis() as u32;
        let mut watch = Self {
            client: own.with_idle_timeout(WAIT + own.timeout.duration()),
            session: client.seen.clone(),
            progress: StateProgress::of(&request),
            request,
            events: VecDeque::new(),
            fetching: None,
            has_ended: false,
        };
        watch.receive(first);
        Ok(watch)
    }

    pub(crate) fn server_id(&self) -> Option<u32> {
        self.client.connected_server_id()
    }

    fn receive(&mut self, page: StatePage) {
        self.request.advance(&page);
        let (cursor, synced) = self.progress.advance(&page);
        if page.is_reset {
            self.events.push_back(StateEvent::Reset);
        }
        if let Some(session) = self.session.as_ref().filter(|_| !page.keys.is_empty() || synced.is_some()) {
            session.join(&page.token).expect("`fetch` has checked the token");
        }
        if !page.keys.is_empty() {
            let position = page.end();
            let keys = page.keys.into_iter().map(|(key, read)| (key, Record::of(read))).collect();
            self.events.push_back(StateEvent::Keys(StateUpdate {
                keys,
                cursor,
                position,
                token: page.token,
                order: page.order,
            }));
        }
        self.events.extend(synced.map(StateEvent::Synced));
    }
}

impl Stream for StateWatch {
    type Item = Result<StateEvent, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        while !this.has_ended {
            if let Some(event) = this.events.pop_front() {
                return Poll::Ready(Some(Ok(event)));
            }
            let fetching =
                this.fetching.get_or_insert_with(|| fetch(this.client.clone(), this.request.clone()).boxed());
            let fetched = ready!(fetching.poll_unpin(context));
            this.fetching = None;
            match fetched {
                Ok(page) => this.receive(page),
                Err(error) => {
                    this.has_ended = !Watch::is_transient(&error);
                    return Poll::Ready(Some(Err(error)));
                }
            }
        }
        Poll::Ready(None)
    }
}

impl FusedStream for StateWatch {
    fn is_terminated(&self) -> bool {
        self.has_ended
    }
}

impl fmt::Debug for StateWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateWatch").field("request", &self.request).finish_non_exhaustive()
    }
}

fn of_prefix(keyspace: &str, prefix: &[u8], filter: Filter, after: Option<StateCursor>) -> StateRequest {
    let mut request = StateRequest::default();
    request.keyspace = keyspace.to_owned();
    request.prefix = Bytes::copy_from_slice(prefix);
    request.after = after;
    request.conditions = filter.conditions;
    request
}

pub(crate) fn of_one_key(keyspace: &str, key: &[u8]) -> StateRequest {
    let mut request = of_prefix(keyspace, key, Filter::new(), None);
    request.options.is_one_key = true;
    request
}

async fn fetch(client: Client, request: StateRequest) -> Result<StatePage, Error> {
    let page = |response| match response {
        Response::State(page) if Seen::resumed(&page.token).is_ok() => Some(*page),
        _ => None,
    };
    client.call(Read::State(Box::new(request)), page).await
}

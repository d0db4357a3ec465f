//! A stream of the changes of a keyspace.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FusedStream, Stream};
use polyarch_model::api::watch::{Cursor, WatchPage, WatchRequest, WriteEvent};
use polyarch_model::api::{Read, Refusal, Response};

use crate::client::Client;
use crate::error::Error;

/// How long a node holds a request while nothing changes.
pub(crate) const WAIT: Duration = Duration::from_secs(5);

/// An item of a [`Watch`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchEvent {
    /// The matching changes of one write.
    Write(WriteEvent),
    /// No reachable node has all changes since the last event. Scan the keyspace, in the session if there is one, and
    /// replace any local copy. The watch continues from this cursor, so changes during the scan can be seen twice.
    Reset(Cursor),
}

/// The changes of a keyspace, as a [`Stream`]. From [`Client::watch`].
///
/// Each write arrives once, after the writes that it depends on, also across a failover. The watch has a connection of its
/// own, and requests more changes only when it is polled. If it was started in a session, reads in that session include
/// every event that it has returned.
///
/// A change can lose to a concurrent write. To keep a copy of the keys, apply the [`current`](crate::KeyChange::current) of
/// each change that has one.
///
/// After an error for which [`Watch::is_transient`] holds, the stream can be polled again. After any other it ends.
#[must_use = "a stream reads nothing until it is polled"]
pub struct Watch {
    source: Source,
    /// The position after the last item that was returned.
    cursor: Cursor,
    /// Items that were received and not returned yet, and the position after them.
    received: Received,
    fetching: Option<BoxFuture<'static, Result<Received, Error>>>,
    has_ended: bool,
}

type Received = (VecDeque<WatchEvent>, Cursor);

#[derive(Clone)]
struct Source {
    client: Client,
    prefix: Bytes,
}

/// # Watches
impl Client {
    /// Watches the keys that begin with `prefix`, from now on. An empty prefix selects all keys.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn watch(&self, keyspace: &str, prefix: impl AsRef<[u8]>) -> Result<Watch, Error> {
        let source = self.watch_source(prefix.as_ref());
        let cursor = source.present(keyspace).await?;
        Ok(Watch::new(source, cursor.clone(), (VecDeque::new(), cursor)))
    }

    /// Resumes a watch after a cursor, which may come from another node or process.
    ///
    /// # Errors
    /// [`Refusal::ForeignCursor`], [`Refusal::KeyspaceDropped`], and the errors of [`Client::get`].
    pub async fn watch_after(&self, keyspace: &str, prefix: impl AsRef<[u8]>, cursor: Cursor) -> Result<Watch, Error> {
        let source = self.watch_source(prefix.as_ref());
        let received = source.clone().fetch(keyspace.to_owned(), cursor.clone(), Duration::ZERO).await?;
        Ok(Watch::new(source, cursor, received))
    }

    fn watch_source(&self, prefix: &[u8]) -> Source {
        let client = Self { nodes: Arc::new(self.nodes.detached()), ..self.clone() };
        Source { client, prefix: Bytes::copy_from_slice(prefix) }
    }
}

impl Watch {
    fn new(source: Source, cursor: Cursor, received: Received) -> Self {
        Self { source, cursor, received, fetching: None, has_ended: false }
    }

    /// The position after the last item, for [`Client::watch_after`]. It also advances while only other keys change.
    pub fn cursor(&self) -> &Cursor {
        if self.received.0.is_empty() { &self.received.1 } else { &self.cursor }
    }

    /// Whether a watch continues after this error, because a node may become available again.
    pub fn is_transient(error: &Error) -> bool {
        // A rejected certificate, such as a revoked one, stays rejected.
        (error.is_unreachable() && error.obstacle() != Some(crate::Obstacle::Refused))
            || matches!(error.refusal(), Some(Refusal::Behind { .. } | Refusal::Stopping | Refusal::NotJoined))
    }
}

impl Stream for Watch {
    type Item = Result<WatchEvent, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        while !this.has_ended {
            if let Some(event) = this.received.0.pop_front() {
                let (WatchEvent::Write(WriteEvent { cursor, .. }) | WatchEvent::Reset(cursor)) = &event;
                this.cursor = cursor.clone();
                return Poll::Ready(Some(Ok(event)));
            }
            let after = &this.received.1;
            // By id, so that the watch follows a rename.
            let fetch = || this.source.clone().fetch(after.keyspace().to_string(), after.clone(), WAIT).boxed();
            let fetched = ready!(this.fetching.get_or_insert_with(fetch).poll_unpin(context));
            this.fetching = None;
            match fetched {
                Ok(received) => this.cursor = std::mem::replace(&mut this.received, received).1,
                Err(error) => {
                    this.has_ended = !Self::is_transient(&error);
                    return Poll::Ready(Some(Err(error)));
                }
            }
        }
        Poll::Ready(None)
    }
}

impl FusedStream for Watch {
    fn is_terminated(&self) -> bool {
        self.has_ended
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("cursor", self.cursor()).finish_non_exhaustive()
    }
}

impl Source {
    async fn present(&self, keyspace: &str) -> Result<Cursor, Error> {
        let cursor = self.page(&self.client, keyspace.to_owned(), None, Duration::ZERO).await?.cursor;
        self.add_to_session(&cursor);
        Ok(cursor)
    }

    async fn fetch(self, keyspace: String, after: Cursor, wait: Duration) -> Result<Received, Error> {
        // A node that is behind the session can serve a cursor too.
        let mut client = Client { seen: None, ..self.client.clone() };
        if !wait.is_zero() {
            client = client.with_idle_timeout(wait + client.timeout.duration());
        }
        let id = after.keyspace().to_string();
        match self.page(&client, keyspace, Some(after), wait).await {
            Ok(WatchPage { events, cursor, .. }) => {
                events.last().into_iter().for_each(|last| self.add_to_session(&last.cursor));
                Ok((events.into_iter().map(WatchEvent::Write).collect(), cursor))
            }
            Err(Error::Refused(Refusal::WatchGap)) => {
                let cursor = self.present(&id).await?;
                Ok(([WatchEvent::Reset(cursor.clone())].into(), cursor))
            }
            Err(error) => Err(error),
        }
    }

    async fn page(
        &self,
        client: &Client,
        keyspace: String,
        after: Option<Cursor>,
        wait: Duration,
    ) -> Result<WatchPage, Error> {
        let mut request = WatchRequest::default();
        (request.keyspace, request.prefix, request.after) = (keyspace, self.prefix.clone(), after);
        request.wait_ms = wait.as_millis() as u32;
        let page = |response| match response {
            Response::Changes(page) => Some(*page),
            _ => None,
        };
        client.call(Read::Watch(Box::new(request)), page).await
    }

    fn add_to_session(&self, cursor: &Cursor) {
        if let Some(seen) = &self.client.seen {
            seen.join(&cursor.token()).expect("a cursor's token is well-formed");
        }
    }
}

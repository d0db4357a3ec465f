//! The driver's handles on links, and the list of members to dial.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use polyarch_model::cluster::catalog::Member;
use polyarch_protocol::peer::PeerMessage;
use polyarch_protocol::{Feed, FeedExtension};
use polyarch_transport::Connection;
use tokio::sync::{Notify, Semaphore, mpsc};

/// An item for a link's control stream. Items are handled in order.
#[derive(Debug)]
pub(crate) enum Control {
    Message(PeerMessage),
    /// Close the link once the peer has received the earlier messages.
    Close(String),
}

/// The feed to serve next; a newer feed replaces it.
#[derive(Debug, Default)]
pub(crate) struct NewestFeed {
    pending: Mutex<Pending>,
    put: Notify,
}

#[derive(Debug, Default)]
struct Pending {
    feed: Option<Feed>,
    /// They belong to the feed that was put last.
    extensions: Vec<FeedExtension>,
}

impl NewestFeed {
    pub(crate) fn put(&self, feed: Feed) {
        *self.pending.lock() = Pending { feed: Some(feed), extensions: Vec::new() };
        self.put.notify_one();
    }

    pub(crate) fn put_extension(&self, extension: FeedExtension) {
        self.pending.lock().extensions.push(extension);
    }

    /// Extends the feed that was taken last, unless a newer one waits.
    pub(crate) fn extend(&self, feed: &mut Feed) {
        let mut pending = self.pending.lock();
        if pending.feed.is_none() {
            pending.extensions.drain(..).for_each(|extension| feed.extend(extension));
        }
    }

    pub(crate) async fn take(&self) -> Feed {
        loop {
            if let Some(feed) = self.pending.lock().feed.take() {
                return feed;
            }
            self.put.notified().await;
        }
    }
}

/// The driver's end of a link.
#[derive(Debug)]
pub(crate) struct LinkHandle {
    pub(crate) control: mpsc::Sender<Control>,
    pub(crate) calls: super::calls::CallQueue,
    pub(crate) feeds: Arc<NewestFeed>,
    /// Signals that more write sets for the feed are durable.
    pub(crate) more: Arc<Notify>,
    /// Signals that the link closes once the peer has received its messages, or after a short timeout.
    pub(crate) closing: Arc<Notify>,
    pub(crate) groups: Arc<Semaphore>,
    pub(crate) connection: Connection,
}

/// The dial targets that the driver last published.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Targets {
    pub(crate) dial: Vec<Member>,
    /// Members whose link an operator took down.
    pub(crate) cut: BTreeSet<u32>,
    /// The servers that are already reachable.
    pub(crate) seen: BTreeSet<u32>,
    /// Whether the configured addresses are dialled even while links are up.
    pub(crate) wants_seeds: bool,
    /// Whether this node was removed from the cluster.
    pub(crate) is_removed: bool,
    /// The members that were removed.
    pub(crate) removed: BTreeSet<u32>,
    /// See [`Replica::size_factor`](polyarch_protocol::Replica::size_factor). 0 until the driver has published it.
    pub(crate) size_factor: u32,
}

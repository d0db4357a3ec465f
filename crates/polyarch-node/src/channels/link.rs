//! The driver's handles on links, and the list of members to dial.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use polyarch_protocol::Feed;
use polyarch_protocol::catalog::Member;
use polyarch_protocol::peer::PeerMessage;
use polyarch_transport::Connection;
use tokio::sync::{Notify, Semaphore, mpsc};

/// What goes out on a link's control stream, in order.
#[derive(Debug)]
pub(crate) enum Control {
    Message(PeerMessage),
    /// Close the link once the peer has what went before.
    Close(String),
}

/// The feed to serve next; a newer one takes its place.
#[derive(Debug, Default)]
pub(crate) struct NewestFeed {
    feed: Mutex<Option<Feed>>,
    put: Notify,
}

impl NewestFeed {
    pub(crate) fn put(&self, feed: Feed) {
        *self.feed.lock() = Some(feed);
        self.put.notify_one();
    }

    pub(crate) async fn take(&self) -> Feed {
        loop {
            if let Some(feed) = self.feed.lock().take() {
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
    /// More of what the feed serves is durable.
    pub(crate) more: Arc<Notify>,
    /// The link is closed, once the peer has what was said, or after a moment.
    pub(crate) closing: Arc<Notify>,
    pub(crate) groups: Arc<Semaphore>,
    pub(crate) connection: Connection,
}

/// Whom to dial, as the driver last said.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Targets {
    pub(crate) dial: Vec<Member>,
    /// Members whose link an operator took down.
    pub(crate) cut: BTreeSet<u32>,
    /// Whom links lead to already.
    pub(crate) seen: BTreeSet<u32>,
    /// Whether the configured addresses are dialled also beside links that are up.
    pub(crate) wants_seeds: bool,
    /// Whether this node was removed from the cluster.
    pub(crate) is_removed: bool,
    /// The members that were.
    pub(crate) removed: BTreeSet<u32>,
}

//! A link to a node in this process. The node's crate implements the traits.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use polyarch_model::api::{ClientRequest, ClientResponse, Refusal, Response, WireLayout};
use polyarch_transport::PlacementName;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::{End, IN_FLIGHT_DEFAULT, Link, Requests};
use crate::address::NodeAddress;

/// A node in this process.
pub trait EmbeddedNode: Send + Sync {
    /// The addresses that stand for this node, at least one.
    fn addresses(&self) -> &[NodeAddress];
    /// Whether the node will never serve a request again.
    fn has_stopped(&self) -> bool;
    /// Opens a connection to a placement or to the root.
    fn connect(&self, placement: Option<&PlacementName>) -> Result<Box<dyn EmbeddedConnection>, Refusal>;
}

/// A connection whose requests take effect in order.
pub trait EmbeddedConnection: Send + Sync {
    /// Queues a frame of the client protocol.
    fn send_frame<'a>(&'a self, frame: &'a [u8]) -> BoxFuture<'a, EmbeddedResponse>;
}

/// The future response to a request that was queued.
pub type EmbeddedResponse = BoxFuture<'static, Result<Response, Refusal>>;

/// Fails the pending requests when the link's task ends, as at the shutdown of its runtime.
struct Running(Arc<Requests>);

impl Link {
    pub(crate) fn embedded(connection: Box<dyn EmbeddedConnection>, server_id: Option<u32>) -> Self {
        let requests = Arc::new(Requests::new(IN_FLIGHT_DEFAULT));
        let running = Running(Arc::clone(&requests));
        tokio::spawn(async move {
            // The permits of `requests` limit its length.
            let (sent, pending) = unbounded_channel();
            tokio::select! {
                () = running.send(&*connection, sent) => {}
                () = running.receive(pending) => {}
            }
        });
        Self { requests, connection: None, server_id, layout: WireLayout::Current }
    }
}

impl Running {
    async fn send(&self, connection: &dyn EmbeddedConnection, sent: UnboundedSender<(u64, EmbeddedResponse)>) {
        let mut frames = Vec::new();
        while self.0.take_for_sending(&mut frames) {
            if frames.is_empty() {
                self.0.changed.notified().await;
            }
            for frame in frames.drain(..) {
                let id = ClientRequest::peek_id(&frame).expect("the client has encoded it");
                // The receiver lives as long as this future.
                let _ = sent.send((id, connection.send_frame(&frame).await));
            }
        }
    }

    async fn receive(&self, mut pending: UnboundedReceiver<(u64, EmbeddedResponse)>) {
        while let Some((id, response)) = pending.recv().await {
            let result = response.await;
            // It fails only after the link has ended.
            let _ = self.0.answer(&mut vec![ClientResponse { id, result }]);
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.end(&End::Lost("the client's runtime shut down".into()));
    }
}

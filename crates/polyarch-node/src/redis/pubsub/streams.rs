//! The streams that carry a link's pub/sub packets. Each side opens one with its first packet.

use std::sync::Arc;

use polyarch_model::replication::pubsub::{ACKNOWLEDGED_BYTES, PACKET_BYTES_MAX, PUBSUB_STREAM_HEADER, Packet};
use polyarch_protocol::LinkId;
use polyarch_transport::{CloseCode, Connection, FrameReader, FrameWriter};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::coop::consume_budget;

use super::Broker;

/// Bytes of packets that may wait for a link. The messages of one transaction fit.
const QUEUED_BYTES_MAX: usize = 16 << 20;
/// What a waiting packet counts in addition to its length.
const ENTRY_BYTES: usize = 48;
/// Bytes of packets that are written to the stream together.
const FLUSH_BYTES: usize = 64 << 10;
/// No packet is written while this much is unacknowledged. QUIC's own window would let packets and a feed together fill
/// the connection, and heartbeats would wait behind them on a slow link.
const UNACKNOWLEDGED_BYTES_MAX: usize = 2 << 20;

type Queued = (Box<[u8]>, OwnedSemaphorePermit);

/// The packets that wait for one link.
pub(super) struct PacketQueue {
    frames: mpsc::UnboundedSender<Queued>,
    free_bytes: Arc<Semaphore>,
}

impl PacketQueue {
    /// Returns false if the queue is full or the link has ended.
    pub(super) fn push(&self, frame: Vec<u8>) -> bool {
        let share = self.free_bytes.clone().try_acquire_many_owned((ENTRY_BYTES + frame.len()) as u32);
        share.is_ok_and(|share| self.frames.send((frame.into(), share)).is_ok())
    }
}

impl Broker {
    /// Adds the queue of a link, and returns the task that sends its packets until the link ends.
    pub(crate) fn open_link(&self, link: LinkId, connection: Connection) -> impl Future<Output = ()> + use<> {
        let (frames, queue) = mpsc::unbounded_channel();
        let mut queues = self.queues.lock();
        queues.retain(|_, queue| !queue.frames.is_closed());
        queues.insert(link, PacketQueue { frames, free_bytes: Arc::new(Semaphore::new(QUEUED_BYTES_MAX)) });
        async move { _ = write_packets(connection, queue).await }
    }

    /// Handles the packets on a stream, until it ends.
    pub(crate) async fn read_packets(&self, link: LinkId, mut writer: FrameWriter, mut reader: FrameReader) {
        let connection = reader.connection().clone();
        let mut routes = self.routes.subscribe();
        // Only a member whose hello was accepted may publish, and its first packet can overtake that hello.
        tokio::select! {
            _ = routes.wait_for(|routes| routes.uses(link)) => {}
            _ = connection.closed() => return,
        }
        writer.set_priority(1);
        let mut unacknowledged = 0;
        while let Ok(Some(frame)) = reader.next(PACKET_BYTES_MAX).await {
            match Packet::decode(&frame) {
                Ok(packet) => self.receive(packet, link),
                Err(error) => return connection.close(CloseCode::NONE, &format!("invalid pub/sub packet: {error}")),
            }
            unacknowledged += frame.len();
            while unacknowledged >= ACKNOWLEDGED_BYTES {
                unacknowledged -= ACKNOWLEDGED_BYTES;
                writer.queue(&[0]);
                if writer.flush().await.is_err() {
                    return;
                }
            }
            consume_budget().await;
        }
    }
}

async fn write_packets(connection: Connection, mut queue: mpsc::UnboundedReceiver<Queued>) -> Option<()> {
    let mut next = queue.recv().await;
    let (mut writer, mut acknowledgements) = connection.open_bi().await.ok()?;
    writer.queue(&PUBSUB_STREAM_HEADER);
    let mut unacknowledged = 0;
    while let Some((frame, share)) = next {
        writer.queue(&frame);
        unacknowledged += frame.len();
        drop((frame, share));
        if queue.is_empty() || writer.queued_bytes() >= FLUSH_BYTES {
            writer.flush().await.ok()?;
            while unacknowledged >= UNACKNOWLEDGED_BYTES_MAX {
                acknowledgements.next(1).await.ok()??;
                unacknowledged -= ACKNOWLEDGED_BYTES;
            }
        }
        next = queue.recv().await;
    }
    None
}

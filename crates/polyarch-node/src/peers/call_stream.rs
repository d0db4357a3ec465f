//! The streams that carry a link's routed calls. Each side opens one with its first call.

use std::sync::Arc;

use polyarch_protocol::LinkId;
use polyarch_protocol::call::CALL_STREAM_HEADER;
use polyarch_protocol::codec::CodecError;
use polyarch_protocol::limits::wire;
use polyarch_protocol::peer::PeerMessage;
use polyarch_transport::{Connection, FrameReader};
use tokio::sync::mpsc;

use super::backlog::{Backlog, StreamLimits};
use crate::channels::ToDriverSender;
use crate::channels::call_router::CallRouter;
use crate::channels::calls::QueuedCall;

/// Bytes of calls that are written to the stream together.
const FLUSH_BYTES: usize = 64 << 10;
/// Calls of a link that may be on their way to the replica, in units of [`FLUSH_BYTES`].
const INCOMING_UNITS_MAX: usize = wire::FRAME_BYTES_MAX / FLUSH_BYTES + 1;
const LIMITS: StreamLimits = StreamLimits {
    frame_bytes_max: wire::FRAME_BYTES_MAX,
    backlog_bytes_max: 16 << 20,
    units_max: INCOMING_UNITS_MAX,
    unit_bytes: FLUSH_BYTES,
};

/// Sends queued calls until the link ends.
pub(super) async fn write_calls(connection: Connection, mut queue: mpsc::UnboundedReceiver<QueuedCall>) {
    // The queue closes when the node stops, which must not end the link before its last messages.
    let next = async |queue: &mut mpsc::UnboundedReceiver<QueuedCall>| match queue.recv().await {
        Some(call) => call,
        None => std::future::pending().await,
    };
    let mut first = next(&mut queue).await;
    let Ok((mut writer, _unused)) = connection.open_bi().await else { return };
    // Before feeds and snapshots, because a client waits for each call.
    writer.set_priority(1);
    writer.queue(&CALL_STREAM_HEADER);
    loop {
        writer.queue(&first.0);
        while writer.queued_bytes() < FLUSH_BYTES
            && let Ok((frame, _share)) = queue.try_recv()
        {
            writer.queue(&frame);
        }
        if writer.flush().await.is_err() {
            return;
        }
        drop(first);
        first = next(&mut queue).await;
    }
}

/// Passes the calls on a stream to the router or the replica, until the stream ends.
pub(super) async fn read_calls(link: LinkId, mut reader: FrameReader, driver: ToDriverSender, router: Arc<CallRouter>) {
    let mut backlog = Backlog::new(link, driver.clone(), router, LIMITS);
    while let Ok(Some(frame)) = backlog.next_frame(&mut reader).await {
        match PeerMessage::decode(&frame) {
            Ok(call @ PeerMessage::Call(_)) => backlog.push(call, frame.len()),
            other => {
                let unreadable =
                    polyarch_protocol::Input::Unreadable(link, other.err().unwrap_or(CodecError::Malformed));
                // The driver may have stopped.
                let _ = driver.send(unreadable.into());
                return;
            }
        }
    }
    backlog.drain().await;
}

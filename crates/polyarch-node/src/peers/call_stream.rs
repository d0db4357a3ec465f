//! The streams that carry a link's routed calls. Each side opens one with its first call.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_model::codec::CodecError;
use polyarch_model::limits::wire;
use polyarch_protocol::LinkId;
use polyarch_protocol::call::CALL_STREAM_HEADER;
use polyarch_protocol::parts::{Assembly, is_part, next_part};
use polyarch_protocol::peer::PeerMessage;
use polyarch_transport::{Connection, FrameReader};
use tokio::sync::mpsc;
use tokio::task::yield_now;

use super::backlog::{Backlog, StreamLimits};
use crate::channels::ToDriverSender;
use crate::channels::call_router::CallRouter;
use crate::channels::calls::QueuedCall;
use crate::tasks::long_work::work_on;

/// Bytes of calls that are written to the stream together.
const FLUSH_BYTES: usize = 64 << 10;
/// Calls of a link that may be on their way to the replica, in units of [`FLUSH_BYTES`].
const INCOMING_UNITS_MAX: usize = wire::FRAME_BYTES_MAX / FLUSH_BYTES + 1;
/// A longer call is sent in parts, if the link has them.
const WHOLE_BYTES_MAX: usize = 1 << 20;
const LIMITS: StreamLimits = StreamLimits {
    frame_bytes_max: wire::FRAME_BYTES_MAX,
    backlog_bytes_max: 16 << 20,
    units_max: INCOMING_UNITS_MAX,
    unit_bytes: FLUSH_BYTES,
};

/// Sends queued calls until the link ends. A large call is sent in parts, and other calls overtake it.
pub(super) async fn write_calls(
    connection: Connection,
    mut queue: mpsc::UnboundedReceiver<QueuedCall>,
    compresses: bool,
) {
    // The queue closes when the node stops, which must not end the link before its last messages.
    let next = async |queue: &mut mpsc::UnboundedReceiver<QueuedCall>| match queue.recv().await {
        Some(call) => call,
        None => std::future::pending().await,
    };
    let mut waiting = Some(next(&mut queue).await);
    let Ok((mut writer, _unused)) = connection.open_bi().await else { return };
    // Before feeds and snapshots, because a client waits for each call.
    writer.set_priority(1);
    writer.queue(&CALL_STREAM_HEADER);
    let mut large = VecDeque::new();
    loop {
        let mut shares = Vec::new();
        while writer.queued_bytes() < FLUSH_BYTES
            && let Some((frame, share)) = waiting.take().or_else(|| queue.try_recv().ok())
        {
            if frame.len() > WHOLE_BYTES_MAX {
                large.push_back((Bytes::from(frame), share));
            } else {
                writer.queue(&frame);
                shares.push(share);
            }
        }
        if let Some((rest, _)) = large.front_mut() {
            writer.queue(&next_part(rest, compresses));
            large.pop_front_if(|(rest, _)| rest.is_empty());
        }
        if writer.flush().await.is_err() {
            return;
        }
        drop(shares);
        if large.is_empty() {
            waiting = Some(next(&mut queue).await);
        } else {
            yield_now().await;
        }
    }
}

/// Passes the calls on a stream to the router or the replica, until the stream ends.
pub(super) async fn read_calls(link: LinkId, mut reader: FrameReader, driver: ToDriverSender, router: Arc<CallRouter>) {
    let mut backlog = Backlog::new(link, driver.clone(), router.clone(), LIMITS);
    let mut assembly = Assembly::default();
    while let Ok(Some(frame)) = backlog.next_frame(&mut reader).await {
        let is_part = is_part(&frame);
        let message = assembly.push(frame).transpose();
        if is_part {
            router.note_transfer(message.is_none());
            yield_now().await;
        }
        let Some(frame) = message else { continue };
        let len = frame.as_ref().map_or(0, Bytes::len);
        match work_on(len, || PeerMessage::decode(&frame?)) {
            Ok(call @ PeerMessage::Call(_)) => work_on(len, || backlog.push(call, len)),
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

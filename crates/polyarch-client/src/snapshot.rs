use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use polyarch_protocol::codec::CodecError;
use polyarch_protocol::limits::wire::FRAME_BYTES_MAX;
use polyarch_protocol::{SnapshotFetch, SnapshotPart, SnapshotRequest, decompress_part};
use polyarch_transport::{CloseReason, FrameReader, StreamError};

use crate::address::NodeAddress;
use crate::client::Client;
use crate::deadline::Deadline;
use crate::error::Error;
use crate::link::Link;
use crate::nodes::Nodes;

/// The first client protocol that has [`SnapshotFetch`].
const FETCH_SINCE_VERSION: u8 = 2;
/// How long a node may send no byte in the middle of a snapshot, on a LAN.
const SILENT_MAX: Duration = Duration::from_secs(30);

/// A snapshot of one node on its way in, from [`Client::snapshot_of`]. Dropped before its end, it tells the node to stop
/// sending.
///
/// It is read at the caller's pace: no more is held here than what one stream may have under way. A node gives a
/// caller up that takes nothing for 30 s.
pub struct SnapshotStream {
    node: NodeAddress,
    /// The first frame, which was looked at.
    first: Option<Bytes>,
    reader: FrameReader,
    is_over: bool,
    // Alive as long as the stream is read.
    _link: Arc<Link>,
    _nodes: Arc<Nodes>,
}

impl SnapshotStream {
    /// Asks the client's only node, and waits for the first frame.
    pub(crate) async fn open(client: &Client, fetch: SnapshotFetch) -> Result<Self, Error> {
        let (index, link) = client.nodes.link(&Deadline::start(client.timeout)).await?;
        let node = client.nodes.address(index).clone();
        let after = client.timeout.duration();
        let opening = ask(&link, fetch, after).await;
        let (first, reader) = match opening {
            Ok(answered) => answered,
            Err(StreamError::Stalled { .. }) => return Err(Error::TimedOut { node, after }),
            Err(error) => return Err(unanswered(node, &error)),
        };
        let Some(first) = first else {
            return Err(Error::SnapshotBrokeOff { node, cause: "it said nothing".to_owned() });
        };
        match decode(first) {
            Ok((SnapshotPart::GivenUp(reason), _)) => Err(Error::SnapshotGivenUp { node, reason }),
            Ok((_, first)) => {
                let (_link, _nodes) = (link, Arc::clone(&client.nodes));
                Ok(Self { node, first: Some(first), reader, is_over: false, _link, _nodes })
            }
            Err(error) => Err(Error::Protocol { node, cause: format!("asked for a snapshot it sent a {error}") }),
        }
    }

    /// The node that sends it.
    pub fn node(&self) -> &NodeAddress {
        &self.node
    }

    /// The next frame; `None` behind the last. Cancel safe.
    ///
    /// # Errors
    /// [`Error::SnapshotGivenUp`] when the node cannot go on, [`Error::SnapshotBrokeOff`] when it is lost or is silent for
    /// 30 s, or the stream ended before its end: the last frame of a whole snapshot is its `End`.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        let stall_max = SILENT_MAX + self.reader.connection().delay_max();
        let frame = match self.reader.next_unless_stalled(FRAME_BYTES_MAX, stall_max).await {
            Ok(Some(frame)) => frame,
            Ok(None) if self.is_over => return Ok(None),
            Ok(None) => return Err(self.broke_off("it ended before its end".to_owned())),
            Err(error) => return Err(self.broke_off(error.to_string())),
        };
        match decode(frame) {
            Ok((SnapshotPart::GivenUp(reason), _)) => Err(Error::SnapshotGivenUp { node: self.node.clone(), reason }),
            Ok((part, frame)) => {
                self.is_over |= matches!(part, SnapshotPart::End(_));
                Ok(Some(frame))
            }
            Err(error) => Err(Error::Protocol { node: self.node.clone(), cause: format!("it sent a {error}") }),
        }
    }

    fn broke_off(&self, cause: String) -> Error {
        Error::SnapshotBrokeOff { node: self.node.clone(), cause }
    }
}

impl fmt::Debug for SnapshotStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotStream")
            .field("node", &self.node)
            .field("is_over", &self.is_over)
            .finish_non_exhaustive()
    }
}

/// A part, and its frame without compression.
fn decode(frame: Bytes) -> Result<(SnapshotPart, Bytes), CodecError> {
    let frame = decompress_part(frame)?;
    Ok((SnapshotPart::decode(&frame)?, frame))
}

async fn ask(
    link: &Link,
    fetch: SnapshotFetch,
    timeout: Duration,
) -> Result<(Option<Bytes>, FrameReader), StreamError> {
    let (mut writer, mut reader) = link.open_stream().await.map_err(StreamError::ConnectionLost)?;
    let stall_max = timeout + reader.connection().delay_max();
    writer.queue(&match link.version() >= FETCH_SINCE_VERSION {
        true => fetch.encode(),
        false => SnapshotRequest { resume: fetch.resume }.encode(),
    });
    writer.flush_unless_stalled(stall_max).await?;
    let first = reader.next_unless_stalled(FRAME_BYTES_MAX, stall_max).await?;
    Ok((first, reader))
}

/// A node that does not know the question takes it for a frame that is none, and closes the connection; so does one that
/// stops.
fn unanswered(node: NodeAddress, error: &StreamError) -> Error {
    let cause = match error {
        StreamError::ConnectionLost(CloseReason::ByPeer { .. }) => {
            format!("{error}; if it runs a version before snapshots, upgrade it")
        }
        _ => error.to_string(),
    };
    Error::SnapshotBrokeOff { node, cause }
}

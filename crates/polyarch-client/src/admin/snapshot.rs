use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use polyarch_model::codec::CodecError;
use polyarch_model::limits::wire::LARGE_FRAME_BYTES_MAX;
use polyarch_model::replication::increment::IncrementFetch;
use polyarch_model::replication::snapshot::SnapshotPart;
use polyarch_model::replication::snapshot_transfer::{SnapshotFetch, decompress_part};
use polyarch_model::replication::undo_filter::UndoFilter;
use polyarch_transport::{Connection, FrameReader, StreamError};

use crate::address::NodeAddress;
use crate::boxed::Boxed;
use crate::client::Client;
use crate::deadline::Deadline;
use crate::error::Error;
use crate::link::Link;
use crate::nodes::Nodes;

/// How long a snapshot transfer may stall on a low-latency path.
const SILENT_MAX: Duration = Duration::from_secs(30);

/// An incoming snapshot of one node. Created by [`Client::snapshot_of`]. Dropping the stream cancels the transfer.
///
/// The caller sets the pace, and at most one QUIC stream window is buffered. The node aborts the transfer if the caller
/// reads nothing for 30 s.
pub struct SnapshotStream {
    node: NodeAddress,
    /// The first frame, which `open` has already read.
    first: Option<Bytes>,
    reader: FrameReader,
    is_over: bool,
    // These keep the connection open while the stream is read.
    _link: Arc<Link>,
    _nodes: Arc<Nodes>,
}

/// What a stream requests.
pub(crate) enum Fetch {
    Snapshot(SnapshotFetch),
    Increment(IncrementFetch),
    /// Either of them, for an undo.
    ForUndo(Box<Self>, Option<Box<UndoFilter>>),
}

impl Fetch {
    fn encode(self) -> Vec<u8> {
        match self {
            Self::Snapshot(fetch) => fetch.encode(),
            Self::Increment(fetch) => fetch.encode(),
            Self::ForUndo(fetch, Some(filter)) => [filter.encode(), fetch.encode()].concat(),
            Self::ForUndo(fetch, None) => {
                [&polyarch_model::replication::increment::UNDO_READ_HEADER[..], &fetch.encode()].concat()
            }
        }
    }
}

impl SnapshotStream {
    /// Requests a snapshot from the client's only node, and waits for the first frame.
    pub(crate) fn open(client: &Client, fetch: Fetch) -> Boxed<'_, Result<Self, Error>> {
        Box::pin(async move {
            let (index, link) = client.nodes.link(&Deadline::start(client.timeout)).await?;
            let node = client.nodes.address(index).clone();
            let after = client.timeout.duration();
            let Some(connection) = link.connection() else {
                let reason = "the client of an embedded node takes no backups; connect with a profile".to_owned();
                return Err(Error::SnapshotGivenUp { node, reason });
            };
            let opening = ask(connection, &fetch.encode(), after).await;
            let (first, reader) = match opening {
                Ok(answered) => answered,
                Err(StreamError::Stalled { .. }) => return Err(Error::TimedOut { node, after }),
                Err(error) => return Err(Error::SnapshotBrokeOff { node, cause: error.to_string() }),
            };
            let Some(first) = first else {
                return Err(Error::SnapshotBrokeOff { node, cause: "the node sent no data".to_owned() });
            };
            match decode(first) {
                Ok((SnapshotPart::GivenUp(reason), _)) => Err(Error::SnapshotGivenUp { node, reason }),
                Ok((_, first)) => {
                    let (_link, _nodes) = (link, Arc::clone(&client.nodes));
                    Ok(Self { node, first: Some(first), reader, is_over: false, _link, _nodes })
                }
                Err(error) => Err(Error::Protocol { node, cause: format!("invalid snapshot frame: {error}") }),
            }
        })
    }

    /// The node that sends the snapshot.
    pub fn node(&self) -> &NodeAddress {
        &self.node
    }

    /// Returns the next frame, or `None` after the last one. Cancel safe.
    ///
    /// # Errors
    /// [`Error::SnapshotGivenUp`] if the node aborts the transfer. [`Error::SnapshotBrokeOff`] if the connection is
    /// lost, the transfer stalls for 30 s, or the stream ends before the `End` frame. [`Error::Protocol`] for an
    /// invalid frame.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        let stall_max = SILENT_MAX + self.reader.connection().delay_max();
        let frame = match self.reader.next_unless_stalled(LARGE_FRAME_BYTES_MAX, stall_max).await {
            Ok(Some(frame)) => frame,
            Ok(None) if self.is_over => return Ok(None),
            Ok(None) => return Err(self.broke_off("the stream ended before the last frame".to_owned())),
            Err(error) => return Err(self.broke_off(error.to_string())),
        };
        match decode(frame) {
            Ok((SnapshotPart::GivenUp(reason), _)) => Err(Error::SnapshotGivenUp { node: self.node.clone(), reason }),
            Ok((part, frame)) => {
                self.is_over |= matches!(part, SnapshotPart::End(_));
                Ok(Some(frame))
            }
            Err(error) => {
                Err(Error::Protocol { node: self.node.clone(), cause: format!("invalid snapshot frame: {error}") })
            }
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

/// Returns the decoded part and its decompressed frame.
fn decode(frame: Bytes) -> Result<(SnapshotPart, Bytes), CodecError> {
    let frame = decompress_part(frame)?;
    Ok((SnapshotPart::decode(&frame)?, frame))
}

async fn ask(
    connection: &Connection,
    request: &[u8],
    timeout: Duration,
) -> Result<(Option<Bytes>, FrameReader), StreamError> {
    let (mut writer, mut reader) = connection.open_bi().await.map_err(StreamError::ConnectionLost)?;
    let stall_max = timeout + reader.connection().delay_max();
    writer.queue(request);
    writer.flush_unless_stalled(stall_max).await?;
    let first = reader.next_unless_stalled(LARGE_FRAME_BYTES_MAX, stall_max).await?;
    Ok((first, reader))
}

//! The client service over QUIC: connections, framing and backups. Each stream is one pipeline.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use polyarch_model::api::{ClientRequest, ClientResponse, WireLayout};
use polyarch_model::limits::wire;
use polyarch_model::replication::increment::{IncrementFetch, UNDO_READ_HEADER};
use polyarch_model::replication::snapshot::SnapshotRequest;
use polyarch_model::replication::undo_filter::UndoFilter;
use polyarch_transport::{CloseCode, Connection, FrameReader, FrameWriter, StreamError};
use tracing::warn;

use super::Service;
use super::pipeline::{End, Pipeline, Received, Transport};
use super::principal::Principal;
use crate::access::admission::{Client, RequestPermit};
use crate::peers::snapshots::{Purpose, give_up};
use crate::security::audit::{Category, Source};

/// Bytes of responses that are queued before they are sent.
const FLUSH_BYTES: usize = 256 << 10;
/// How long the last answers may take to be delivered when the node stops, in addition to a few round trips.
const LAST_ANSWERS_MAX: Duration = Duration::from_secs(1);
/// The oldest client protocol whose `undo` understands the records of the newest level.
const UNDO_VERSION_MIN: u8 = 8;
const OUTDATED_UNDO: &str =
    "the cluster's upgrade is finished, so `undo` needs polyarch 0.10 or later; nothing was changed";

impl Service {
    /// Serves a client until its connection ends.
    pub(crate) async fn serve(self: Arc<Self>, connection: Connection) {
        let Some(client) = connection.identity().client_name().map(|name| self.scope.clients.of(name.as_str())) else {
            connection.close(CloseCode::NONE, "not a client certificate");
            return;
        };
        while let Ok((writer, reader)) = connection.accept_bi().await {
            let service = self.clone();
            let client = client.clone();
            let connection = connection.clone();
            tokio::spawn(async move {
                let requests = RequestReader::new(reader, client.clone(), service.streams.stall_max);
                if let Err(end) = service.serve_stream(client.clone(), writer, requests).await {
                    close(&connection, &client, end);
                }
            });
        }
    }

    /// Serves one stream. Its first frame shows whether it carries requests or a backup.
    async fn serve_stream(
        self: Arc<Self>,
        client: Arc<Client>,
        writer: FrameWriter,
        mut requests: RequestReader,
    ) -> Result<(), End> {
        let source = Source::remote(Some("quic"), writer.connection().remote_address().ip());
        let client = Principal { source, ..Principal::trusted(client, &self) };
        client.audit_login();
        match requests.next().await? {
            None => Ok(()),
            Some((frame, _))
                if SnapshotRequest::is_kind(&frame)
                    || IncrementFetch::is_kind(&frame)
                    || frame.starts_with(&UNDO_READ_HEADER)
                    || UndoFilter::is_kind(&frame) =>
            {
                self.back_up(&client, &frame, writer).await;
                Ok(())
            }
            first => {
                let layout = WireLayout::of_protocol(writer.connection().version());
                Pipeline::new(self, client, QuicStream { first, requests, writer, layout }).run().await
            }
        }
    }

    /// Sends a snapshot or an increment of this node to an administrator.
    async fn back_up(&self, client: &Principal, frame: &[u8], mut writer: FrameWriter) {
        let to = format!("client {}", client.name());
        let (purpose, frame) = match (UndoFilter::decode(frame), frame.strip_prefix(&UNDO_READ_HEADER)) {
            (Ok((filter, request)), _) => (Purpose::Undo(Some(Box::new(filter))), request),
            (_, Some(request)) => (Purpose::Undo(None), request),
            _ => (Purpose::Backup, frame),
        };
        let is_increment = IncrementFetch::is_kind(frame);
        let extent = if is_increment { "incremental" } else { "full" };
        let detail =
            if matches!(purpose, Purpose::Undo(_)) { format!("{extent}, read by an undo") } else { extent.to_owned() };
        let mut entry = client.source.entry(Some(client.name()), "backup", detail);
        if let Err(refusal) = self.authorize_backup(&client.permissions()) {
            refusal.code().clone_into(&mut entry.outcome);
            self.access.audit.record(Category::Rejections, entry);
            return give_up(&mut writer, refusal.to_string()).await;
        }
        if matches!(purpose, Purpose::Undo(_)) && self.would_misread(writer.connection()) {
            return give_up(&mut writer, OUTDATED_UNDO.to_owned()).await;
        }
        // Before the transfer, because one that is interrupted has disclosed data too.
        "ok".clone_into(&mut entry.outcome);
        self.access.audit.record(Category::Changes, entry);
        if is_increment {
            self.donor.clone().serve_increment(frame, writer, to, purpose).await;
        } else {
            self.donor.clone().serve(frame, writer, to, None, purpose).await;
        }
    }

    /// Whether a client that decodes records itself is older than the cluster's level.
    fn would_misread(&self, connection: &Connection) -> bool {
        connection.version() < UNDO_VERSION_MIN && self.scope.catalog.borrow().schema().is_upgrade_finished()
    }
}

fn close(connection: &Connection, client: &Client, end: End) {
    let reason = match end {
        End::Stopping => return connection.close(CloseCode::NONE, "the node is stopping"),
        End::Client(reason) => reason,
    };
    // If the connection is still open, the client caused the error.
    if connection.close_reason().is_none() && client.may_log() {
        let client = &client.name;
        let address = connection.remote_address();
        warn!(%client, %address, %reason, "closing a client connection");
    }
    connection.close(CloseCode::NONE, &reason);
}

/// A client's stream as the transport of a pipeline.
struct QuicStream {
    /// The frame that was read to distinguish requests from a backup.
    first: Option<(Bytes, RequestPermit)>,
    requests: RequestReader,
    writer: FrameWriter,
    layout: WireLayout,
}

impl Transport for QuicStream {
    async fn next(&mut self) -> Result<Option<Received>, String> {
        self.requests.next().await?.map(|frame| decode(frame, self.layout)).transpose()
    }

    fn try_next(&mut self) -> Result<Option<Received>, String> {
        let frame = match self.first.take() {
            None => self.requests.try_next().map_err(|error| error.to_string())?,
            first => first,
        };
        frame.map(|frame| decode(frame, self.layout)).transpose()
    }

    fn queue(&mut self, response: ClientResponse) {
        self.writer.queue(&response.encode_as(self.layout));
    }

    fn is_full(&self) -> bool {
        self.writer.queued_bytes() >= FLUSH_BYTES
    }

    async fn flush(&mut self) -> Result<(), String> {
        self.writer.flush_unless_stalled(self.requests.stall_max).await.map_err(|error| match error {
            StreamError::Stalled { stall_max } => format!("the client did not read its responses for {stall_max:?}"),
            error => error.to_string(),
        })
    }

    async fn finish(&mut self) -> Result<(), String> {
        self.writer.finish().await.map_err(|error| error.to_string())
    }

    async fn delivered(&mut self) {
        // An error means that the client is gone.
        let _ = self.writer.delivered().await;
    }

    fn stop_timeout(&self) -> Duration {
        LAST_ANSWERS_MAX + 4 * self.writer.connection().round_trip()
    }
}

/// Decodes a request. A malformed one gets an error response if its id is readable, and otherwise ends the connection.
fn decode((frame, permit): (Bytes, RequestPermit), layout: WireLayout) -> Result<Received, String> {
    match ClientRequest::decode(&frame) {
        Ok(mut sent) => {
            layout.interpret(&mut sent.request);
            Ok(Received::new(sent, permit))
        }
        Err(error) => {
            let id = ClientRequest::peek_id(&frame).ok_or_else(|| error.to_string())?;
            Ok(Received::Rejected(id, error.into()))
        }
    }
}

/// The requests on one stream of a client.
struct RequestReader {
    frames: FrameReader,
    client: Arc<Client>,
    /// The permit of the request that is arriving.
    permit: RequestPermit,
    stall_max: Duration,
}

impl RequestReader {
    fn new(frames: FrameReader, client: Arc<Client>, stall_max: Duration) -> Self {
        Self { frames, client, permit: None, stall_max }
    }

    /// The next request, or `None` at the end of the stream. Cancel safe.
    ///
    /// # Errors
    /// The reason for closing the connection, which is sent to the client.
    async fn next(&mut self) -> Result<Option<(Bytes, RequestPermit)>, String> {
        let announced = self.frames.announced(wire::FRAME_BYTES_MAX).await;
        let Some(len) = announced.map_err(|error| error.to_string())? else { return Ok(None) };
        if self.permit.is_none() {
            // A request that is already in memory needs no more of it, so it does not wait for the client's other
            // requests.
            if let Some(request) = self.try_next().map_err(|error| error.to_string())? {
                return Ok(Some(request));
            }
            self.permit = self.client.reserve(len).await;
            self.frames.reserve(len);
        }
        match self.frames.next_unless_stalled(wire::FRAME_BYTES_MAX, self.stall_max).await {
            Ok(frame) => Ok(frame.map(|frame| (frame, self.permit.take()))),
            Err(StreamError::Stalled { stall_max }) => {
                Err(format!("a request of {len} bytes stalled for {stall_max:?}"))
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// A request that has already arrived.
    fn try_next(&mut self) -> Result<Option<(Bytes, RequestPermit)>, StreamError> {
        let Some(frame) = self.frames.try_next(wire::FRAME_BYTES_MAX)? else { return Ok(None) };
        let permit = self.client.try_reserve(frame.len());
        Ok(Some((frame, permit)))
    }
}

//! Streams of frames on a connection: one half writes, the other reads.
//!
//! Both halves work in batches, because a system call or a lock per message would dominate the cost of small messages.
//! A writer queues any number of frames and submits them in one write. A reader gets all received data in one read and
//! splits it into frames without waiting again.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::time::timeout;

use crate::connection::{CloseCode, CloseReason, Connection};
use crate::frame::{BUFFER_BYTES_MIN, FrameDecoder, FrameError};

/// The most chunks of a stream, about a packet each, in one read.
const CHUNKS_PER_READ: usize = 32;

/// The longest piece that is handed to quinn. It frees send window only when a whole piece is acknowledged, so a longer
/// one would hide the progress of a slow link.
const PIECE_BYTES_MAX: usize = 32 << 10;

/// The sending half of a stream.
///
/// The peer learns of a new stream with the first bytes on it, not before. A writer that is dropped ends its stream
/// after the flushed frames; frames that were only queued are lost.
#[derive(Debug)]
pub struct FrameWriter {
    stream: quinn::SendStream,
    /// The bytes being written. The rest of an earlier, cancelled flush comes first.
    outgoing: Bytes,
    /// The frames queued since.
    queued: BytesMut,
    connection: Connection,
}

impl FrameWriter {
    pub(crate) fn new(stream: quinn::SendStream, connection: Connection) -> Self {
        Self { stream, outgoing: Bytes::new(), queued: BytesMut::new(), connection }
    }

    /// Appends a frame to the queue for the next [`flush`](Self::flush). The bytes are copied.
    ///
    /// # Panics
    ///
    /// If the frame has 4 GiB or more, which no reader accepts.
    pub fn queue(&mut self, frame: &[u8]) {
        self.queue_parts(&[frame]);
    }

    /// Appends one frame that is given in parts, such as a head and a body in separate buffers.
    ///
    /// # Panics
    ///
    /// If the parts together have 4 GiB or more, which no reader accepts.
    pub fn queue_parts(&mut self, parts: &[&[u8]]) {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        let header = u32::try_from(len).expect("a frame is shorter than 4 GiB").to_le_bytes();
        let needed = header.len() + len;
        if self.queued.capacity() - self.queued.len() < needed {
            self.queued.reserve(needed.max(BUFFER_BYTES_MIN));
        }
        self.queued.put_slice(&header);
        for part in parts {
            self.queued.put_slice(part);
        }
    }

    /// The queued bytes, including headers, that were not submitted yet. The caller must limit them.
    pub fn queued_bytes(&self) -> usize {
        self.outgoing.len() + self.queued.len()
    }

    /// Submits all queued frames, and waits while the peer or the link applies backpressure. Submitted data is sent and
    /// retransmitted as needed, but is not known to have arrived.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before it completes, a later flush continues at the same byte.
    ///
    /// # Errors
    ///
    /// [`StreamError::Stopped`], [`StreamError::ConnectionLost`], [`StreamError::Finished`]. An unknown part of the
    /// queued data has reached the peer.
    pub async fn flush(&mut self) -> Result<(), StreamError> {
        loop {
            if self.outgoing.is_empty() {
                if self.queued.is_empty() {
                    return Ok(());
                }
                self.outgoing = self.queued.split().freeze();
            }
            let piece = self.outgoing.slice(..self.outgoing.len().min(PIECE_BYTES_MAX));
            let written = self.stream.write_chunks(&mut [piece]).await;
            self.outgoing.advance(written.map_err(|error| explain(&self.connection, error))?.bytes);
        }
    }

    /// [`flush`](Self::flush) with a limit on the time without progress rather than on the total time.
    ///
    /// # Errors
    ///
    /// As [`flush`](Self::flush), and [`StreamError::Stalled`].
    pub async fn flush_unless_stalled(&mut self, stall_max: Duration) -> Result<(), StreamError> {
        loop {
            let before = self.queued_bytes();
            match timeout(stall_max, self.flush()).await {
                Ok(flushed) => return flushed,
                Err(_) if self.queued_bytes() < before => {}
                Err(_) => return Err(StreamError::Stalled { stall_max }),
            }
        }
    }

    /// Flushes and ends the stream: after the last frame the reader sees a clean end.
    ///
    /// # Cancel safety
    ///
    /// As [`flush`](Self::flush).
    ///
    /// # Errors
    ///
    /// As [`flush`](Self::flush).
    pub async fn finish(&mut self) -> Result<(), StreamError> {
        self.flush().await?;
        self.stream.finish().map_err(|_| StreamError::Finished)
    }

    /// Waits, after [`finish`](Self::finish), until the peer's transport has acknowledged everything. Call this before
    /// closing the connection, which drops data in flight. It does not mean that the peer's application has read the
    /// data.
    ///
    /// # Errors
    ///
    /// [`StreamError::Stopped`] when the peer will not read the rest, [`StreamError::ConnectionLost`].
    pub async fn delivered(&self) -> Result<(), StreamError> {
        match self.stream.stopped().await {
            Ok(None) => Ok(()),
            Ok(Some(code)) => Err(StreamError::Stopped { code: code.into() }),
            Err(quinn::StoppedError::ConnectionLost(cause)) => {
                Err(StreamError::ConnectionLost(self.connection.explain(cause)))
            }
            Err(quinn::StoppedError::ZeroRttRejected) => unreachable!("early data is never sent"),
        }
    }

    /// Aborts the stream. Unsent data is dropped, and the reader gets [`StreamError::Reset`].
    pub fn reset(&mut self, code: CloseCode) {
        self.outgoing = Bytes::new();
        self.queued.clear();
        // An error only means that the stream has ended already.
        let _ = self.stream.reset(code.into());
    }

    /// Sets the priority of this stream among those of the connection: higher values are sent first, and the default
    /// is 0. Streams of equal priority take turns.
    pub fn set_priority(&self, priority: i32) {
        // An error only means that the stream has ended already.
        let _ = self.stream.set_priority(priority);
    }

    /// The connection that the stream belongs to.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }
}

/// The receiving half of a stream.
///
/// A reader that is dropped before the end requests the peer to stop sending.
#[derive(Debug)]
pub struct FrameReader {
    stream: quinn::RecvStream,
    decoder: FrameDecoder,
    connection: Connection,
}

impl FrameReader {
    pub(crate) fn new(stream: quinn::RecvStream, connection: Connection) -> Self {
        Self { stream, decoder: FrameDecoder::default(), connection }
    }

    /// The next frame, or `None` at the end of the stream. Waits for it.
    ///
    /// A frame shares its memory with the frames that arrived with it (usually 16 KiB). Copy a frame to keep it for
    /// long.
    ///
    /// # Cancel safety
    ///
    /// No byte is lost if the future is dropped before it completes, for example in a `select!`. The data stays in the
    /// reader.
    ///
    /// # Errors
    ///
    /// [`StreamError::Frame`] when a frame is longer than `frame_bytes_max`, in which case nothing was allocated for
    /// it, or when the stream ends inside a frame; [`StreamError::Reset`]; [`StreamError::ConnectionLost`]. Earlier
    /// complete frames are returned first.
    pub async fn next(&mut self, frame_bytes_max: usize) -> Result<Option<Bytes>, StreamError> {
        loop {
            if let Some(frame) = self.decoder.next(frame_bytes_max)? {
                return Ok(Some(frame));
            }
            if !self.read().await? {
                return Ok(None);
            }
        }
    }

    /// [`next`](Self::next) with a limit on the time in which no byte arrives, however long the frame takes.
    ///
    /// # Errors
    ///
    /// As [`next`](Self::next), and [`StreamError::Stalled`], after which reading can continue.
    pub async fn next_unless_stalled(
        &mut self,
        frame_bytes_max: usize,
        stall_max: Duration,
    ) -> Result<Option<Bytes>, StreamError> {
        loop {
            let before = self.buffered_bytes();
            match timeout(stall_max, self.next(frame_bytes_max)).await {
                Ok(frame) => return frame,
                Err(_) if self.buffered_bytes() > before => {}
                Err(_) => return Err(StreamError::Stalled { stall_max }),
            }
        }
    }

    /// The length of the next frame before it is read, so that the caller can reserve memory for it. `None` at the end
    /// of the stream. The few packets that arrive with its header are read too. Cancel safe.
    ///
    /// # Errors
    ///
    /// As [`next`](Self::next).
    pub async fn announced(&mut self, frame_bytes_max: usize) -> Result<Option<usize>, StreamError> {
        loop {
            if let Some(len) = self.decoder.announced(frame_bytes_max)? {
                return Ok(Some(len));
            }
            if !self.read().await? {
                return Ok(None);
            }
        }
    }

    /// Allocates the memory of an [announced](Self::announced) frame of `len` bytes, so that it is not copied while it
    /// arrives. The peer chooses that length, so first count it against a limit.
    pub fn reserve(&mut self, len: usize) {
        self.decoder.reserve(len);
    }

    /// Bytes that were read and not yet returned as frames.
    pub fn buffered_bytes(&self) -> usize {
        self.decoder.buffered_bytes()
    }

    /// Reads the data that has arrived. Returns `false` at the end of the stream.
    async fn read(&mut self) -> Result<bool, StreamError> {
        let mut chunks = [const { Bytes::new() }; CHUNKS_PER_READ];
        match self.stream.read_chunks(&mut chunks).await.map_err(|error| explain(&self.connection, error))? {
            Some(filled) => {
                chunks[..filled].iter().for_each(|chunk| self.decoder.push(chunk));
                Ok(true)
            }
            None => {
                self.decoder.finish()?;
                Ok(false)
            }
        }
    }

    /// The next frame, if it has already been read. This never waits or reads, so a caller that [`next`](Self::next)
    /// woke can drain the rest of the batch. `None` does not mean the end of the stream.
    ///
    /// # Errors
    ///
    /// [`StreamError::Frame`] as for [`next`](Self::next).
    pub fn try_next(&mut self, frame_bytes_max: usize) -> Result<Option<Bytes>, StreamError> {
        Ok(self.decoder.next(frame_bytes_max)?)
    }

    /// Requests the peer to stop sending. Its writer gets [`StreamError::Stopped`].
    pub fn stop(&mut self, code: CloseCode) {
        // An error only means that the stream has ended already.
        let _ = self.stream.stop(code.into());
    }

    /// The connection that the stream belongs to.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }
}

/// Why a stream cannot continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StreamError {
    /// The bytes are not frames, or not within the limit.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The peer aborted the stream. Other streams are not affected.
    #[error("the peer reset the stream, {code}")]
    Reset {
        /// The application protocol's reason code.
        code: CloseCode,
    },
    /// The peer has stopped reading. Other streams are not affected.
    #[error("the peer stopped reading the stream, {code}")]
    Stopped {
        /// The application protocol's reason code.
        code: CloseCode,
    },
    /// The connection is lost. Open a new one.
    #[error("the connection is lost: {0}")]
    ConnectionLost(CloseReason),
    /// The stream was used after this side called [`FrameWriter::finish`], [`FrameWriter::reset`] or
    /// [`FrameReader::stop`].
    #[error("the stream was already closed locally")]
    Finished,
    /// No data moved for this long. The stream is still open.
    #[error("no data was transferred for {stall_max:?}")]
    Stalled {
        /// The limit that was given.
        stall_max: Duration,
    },
}

fn explain(connection: &Connection, error: impl Into<StreamError>) -> StreamError {
    match error.into() {
        StreamError::ConnectionLost(reason) => StreamError::ConnectionLost(connection.explain(reason)),
        error => error,
    }
}

impl From<quinn::WriteError> for StreamError {
    fn from(error: quinn::WriteError) -> Self {
        match error {
            quinn::WriteError::Stopped(code) => Self::Stopped { code: code.into() },
            quinn::WriteError::ConnectionLost(cause) => Self::ConnectionLost(cause.into()),
            quinn::WriteError::ClosedStream => Self::Finished,
            quinn::WriteError::ZeroRttRejected => unreachable!("early data is never sent"),
        }
    }
}

impl From<quinn::ReadError> for StreamError {
    fn from(error: quinn::ReadError) -> Self {
        match error {
            quinn::ReadError::Reset(code) => Self::Reset { code: code.into() },
            quinn::ReadError::ConnectionLost(cause) => Self::ConnectionLost(cause.into()),
            quinn::ReadError::ClosedStream => Self::Finished,
            quinn::ReadError::IllegalOrderedRead => unreachable!("every read is ordered"),
            quinn::ReadError::ZeroRttRejected => unreachable!("early data is never sent"),
        }
    }
}

//! The frames of the client protocol, and the choice between its current and its previous layout.
//!
//! A client's stream carries [`ClientRequest`]s one way and [`ClientResponse`]s the other. Responses come in the order of
//! the requests, and a read waits for the writes before it.
//!
//! A sender always knows the layout that its receiver reads, so a message can gain a field. A request fails before it is
//! sent if the receiver would ignore such a field. A response omits it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::{Refusal, Request, Response, previous};
use crate::cluster::level::Level;
use crate::codec::{self, CodecError, Kind};
use crate::compression::{compress, decompress};
use crate::limits::wire;

/// The encoding of requests, responses and errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WireLayout {
    /// That of the previous release.
    Previous,
    /// That of this release.
    Current,
}

/// One request, numbered by the client.
///
/// A node responds to a request that it does not know with `Refusal::Malformed`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientRequest {
    /// The request id, which the response repeats.
    pub id: u64,
    /// How long the node may wait for [`ClientRequest::token`], and for an unreachable owner or leader, in milliseconds.
    pub wait_ms: u32,
    /// The session token. The response must reflect everything that the session has seen.
    pub token: Option<Bytes>,
    /// The server that the client first reached. With the login, it identifies the writer of plain puts in `mv` keyspaces.
    /// `None` stands for the node that receives the request. The previous layout omits it.
    pub home: Option<u32>,
    /// The request.
    pub request: Request,
}

/// The response to one request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientResponse {
    /// The request id.
    pub id: u64,
    /// The result.
    pub result: Result<Response, Refusal>,
}

impl WireLayout {
    /// Precedes a value in the current layout outside a frame. postcard writes no number in this form.
    const MARK: [u8; 2] = [0x80, 0];

    /// The layout of a connection with this version of the client protocol.
    pub fn of_protocol(version: u8) -> Self {
        if version < 8 { Self::Previous } else { Self::Current }
    }

    /// The newest layout that all members read.
    pub fn of_level(level: Level) -> Self {
        if level <= Level::FLOOR { Self::Previous } else { Self::Current }
    }

    /// The layout of a request or a response.
    pub fn of_frame(frame: &[u8]) -> Self {
        let is_previous = previous::requests::body(frame).is_some() || previous::responses::is_kind(frame);
        if is_previous { Self::Previous } else { Self::Current }
    }

    /// Encodes a part of a forwarded call or of a receipt. It must begin with a length or a variant, and its errors must
    /// be [readable](Self::readable).
    pub fn encode(self, value: &impl Serialize) -> Bytes {
        match self {
            Self::Previous => previous::encode(&[], value).bytes.into(),
            Self::Current => codec::encode_unframed(&(Self::MARK, value)),
        }
    }

    /// Reads what [`WireLayout::encode`] wrote in either layout, and returns the bytes after it.
    pub fn take_from_bytes<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<(T, &'a [u8])> {
        match bytes.strip_prefix(&Self::MARK) {
            Some(current) => postcard::take_from_bytes(current).ok(),
            None => previous::take_from_bytes(bytes),
        }
    }

    /// The form of an error that this layout can carry.
    pub fn readable(self, refusal: Refusal) -> Refusal {
        match self {
            Self::Previous => previous::refusals::substitute(refusal),
            Self::Current => refusal,
        }
    }

    /// Gives a client's request the meaning that it has in the release of this layout.
    #[inline]
    pub fn interpret(self, request: &mut Request) {
        if self == Self::Previous {
            previous::requests::interpret(request);
        }
    }

    /// The frame that answers another member's inquiry.
    pub fn encode_inquired(self, result: Result<Response, Refusal>) -> Vec<u8> {
        let result = match self {
            Self::Previous => result.map_err(previous::refusals::for_inquiry),
            Self::Current => result,
        };
        ClientResponse { id: 0, result }.encode_as(self)
    }
}

impl<R: Into<Request>> From<R> for ClientRequest {
    /// A request without an id or a session.
    fn from(request: R) -> Self {
        Self { id: 0, wait_ms: 0, token: None, home: None, request: request.into() }
    }
}

impl ClientRequest {
    /// Encodes the request as a frame in the current layout.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(Kind::Request, self)
    }

    /// Encodes the request as a frame.
    ///
    /// # Errors
    /// If the layout cannot carry the whole request.
    pub fn encode_as(&self, layout: WireLayout) -> Result<Vec<u8>, Refusal> {
        match layout {
            WireLayout::Previous => previous::requests::encode(self),
            WireLayout::Current => Ok(self.encode()),
        }
    }

    /// Reads only the request id, so that a request of an unknown kind can be rejected.
    pub fn peek_id(frame: &[u8]) -> Option<u64> {
        let body = codec::body(Kind::Request, frame).ok().or_else(|| previous::requests::body(frame))?;
        postcard::take_from_bytes(body).ok().map(|(id, _)| id)
    }

    /// Decodes a frame in either layout.
    ///
    /// # Errors
    /// If the bytes are not a request that this version supports.
    pub fn decode(frame: &[u8]) -> Result<Self, CodecError> {
        let request: Self = match previous::requests::body(frame) {
            Some(_) => previous::requests::decode(frame)?,
            None => codec::decode(Kind::Request, frame)?,
        };
        if request.token.as_ref().is_some_and(|token| token.len() > wire::TOKEN_BYTES_MAX) {
            return Err(CodecError::Malformed);
        }
        Ok(request)
    }

    /// The request in a frame, if it [can be relayed](Request::can_be_relayed).
    pub fn relayable(frame: &[u8]) -> Option<Request> {
        Self::decode(frame).ok().map(|decoded| decoded.request).filter(Request::can_be_relayed)
    }
}

impl ClientResponse {
    /// Encodes the response as a frame in the current layout.
    pub fn encode(&self) -> Vec<u8> {
        let frame = codec::encode(Kind::Response, self);
        if self.result.as_ref().is_ok_and(Response::is_compressible) {
            return compressed(&codec::header(Kind::CompressedResponse), &frame).unwrap_or(frame);
        }
        frame
    }

    /// Encodes the response as a frame.
    #[inline]
    pub fn encode_as(self, layout: WireLayout) -> Vec<u8> {
        match layout {
            WireLayout::Previous => previous::responses::encode(self),
            WireLayout::Current => self.encode(),
        }
    }

    /// Decodes a frame in either layout.
    ///
    /// # Errors
    /// If the bytes are not a response that this version supports.
    pub fn decode(frame: &[u8]) -> Result<Self, CodecError> {
        if previous::responses::is_kind(frame) {
            return previous::responses::decode(frame);
        }
        match codec::body(Kind::CompressedResponse, frame) {
            Ok(body) => codec::decode(Kind::Response, &decompress(body, wire::FRAME_BYTES_MAX).unwrap_or_default()),
            Err(_) => codec::decode(Kind::Response, frame),
        }
    }
}

/// The header, the frame's length (4 bytes, little-endian) and one LZ4 block, if that is worthwhile.
pub(super) fn compressed(header: &[u8], frame: &[u8]) -> Option<Vec<u8>> {
    const PLAIN_BYTES_MAX: usize = 1 << 10;
    if !(PLAIN_BYTES_MAX..=wire::FRAME_BYTES_MAX).contains(&frame.len()) {
        return None;
    }
    compress(header, frame, &mut Vec::new()).map(<[u8]>::to_vec)
}

//! The two ends of a client's stream, in the version of the client protocol that its connection has negotiated.

use crate::api::adapter::KnownErrors;
use crate::api::query::WarningCause;
use crate::api::state::StateRequest;
use crate::api::v3::{self, RequestV3, ResponseV3};
use crate::api::{ClientRequest, ClientResponse, Refusal, Request, Response};
use crate::codec::CodecError;
use crate::limits::wire;

const V3: u8 = 3;

/// The node's end of one stream. It sends the client only what the client can decode.
#[derive(Debug, Clone)]
pub struct NodeCodec {
    version: u8,
    errors: KnownErrors,
    server_id: u32,
}

impl NodeCodec {
    /// The codec of the node `server_id`, for a connection to its root or to a placement.
    pub fn new(version: u8, is_placed: bool, server_id: u32) -> Self {
        Self { version, errors: KnownErrors::of(version, is_placed), server_id }
    }

    /// Decodes a client's frame.
    ///
    /// # Errors
    /// If the bytes are not a request of the connection's protocol.
    pub fn decode(&mut self, frame: &[u8]) -> Result<ClientRequest<RequestV3>, CodecError> {
        if self.version >= V3 {
            return v3::decode_request(frame);
        }
        let request = ClientRequest::decode(frame)?;
        self.errors.learn(&request.request);
        Ok(request.map(RequestV3::from))
    }

    /// Whether the client reads frames of up to [`wire::LARGE_FRAME_BYTES_MAX`].
    pub fn reads_large_frames(&self) -> bool {
        self.version >= V3
    }

    /// Encodes a response as a frame.
    pub fn encode(&self, response: ClientResponse<ResponseV3>) -> Vec<u8> {
        let result = match response.result {
            Ok(ResponseV3::Remnants(record, conflicts, _)) if self.version == V3 => {
                return v3::encode_response(response.id, ResponseV3::Documents(record, vec![conflicts]));
            }
            Ok(ResponseV3::Query(mut page)) if (V3..6).contains(&self.version) => {
                page.warnings.retain(|warning| self.version == 5 && warning.cause <= WarningCause::Mistyped);
                return v3::encode_response(response.id, ResponseV3::Query(page));
            }
            Ok(ResponseV3::Query(mut page)) if self.version == 6 => {
                for warning in page.warnings.iter_mut().filter(|warning| warning.cause == WarningCause::DateAndText) {
                    warning.cause = WarningCause::OtherType;
                }
                return v3::encode_response(response.id, ResponseV3::Query(page));
            }
            Ok(ResponseV3::State(mut page)) if (V3..6).contains(&self.version) => {
                page.position = None;
                return v3::encode_response(response.id, ResponseV3::State(page));
            }
            Ok(ResponseV3::Schema(Some(mut schema))) if self.version == 6 => {
                schema.is_strict = false;
                return v3::encode_response(response.id, ResponseV3::Schema(Some(schema)));
            }
            Ok(page @ (ResponseV3::State(_) | ResponseV3::Frozen(Response::Changes(_)))) if self.version >= 6 => {
                return v3::encode_compressed(response.id, page);
            }
            Ok(ResponseV3::Frozen(Response::Users(users))) if self.version >= 6 => {
                return v3::encode_users(response.id, &users);
            }
            Ok(result) if self.version >= V3 => return v3::encode_response(response.id, result),
            Ok(result) => Ok(result.into_frozen()),
            Err(refusal) => Err(self.errors.adapt(refusal, self.server_id)),
        };
        let response = ClientResponse { id: response.id, result };
        let frame = response.encode();
        // The watcher must read the keys again, as after any other gap.
        if frame.len() > wire::FRAME_BYTES_MAX && matches!(response.result, Ok(Response::Changes(_))) {
            return self.encode(ClientResponse { id: response.id, result: Err(Refusal::WatchGap) });
        }
        frame
    }
}

impl ClientRequest<RequestV3> {
    /// Decodes a frame of client protocol 3 that belongs to no stream.
    ///
    /// # Errors
    /// If the bytes are not a request of that protocol.
    pub fn decode_v3(frame: &[u8]) -> Result<Self, CodecError> {
        v3::decode_request(frame)
    }
}

/// The client's end of a stream.
#[derive(Debug, Clone, Copy)]
pub struct ClientCodec {
    version: u8,
}

impl ClientCodec {
    /// The codec for a node of this release.
    pub const NEWEST: Self = Self { version: u8::MAX };

    /// The codec for a connection of this version.
    pub fn new(version: u8) -> Self {
        Self { version }
    }

    /// Encodes a request as a frame. A node rejects a request whose [class](RequestV3::class) needs a later version.
    pub fn encode(self, request: &ClientRequest<RequestV3>) -> Vec<u8> {
        let is_for_ids = matches!(request.request, RequestV3::Frozen(Request::NextIds(_)));
        if (self.version < V3 || (is_for_ids && self.version < 6))
            && let Some(frozen) = request.request.clone().into_frozen()
        {
            request.clone().map(|_| frozen).encode()
        } else if self.version < 6
            && let RequestV3::State(state) = &request.request
        {
            let state = StateRequest { position: None, is_in_parts: false, ..StateRequest::clone(state) };
            v3::encode_request(&request.clone().map(|_| RequestV3::State(Box::new(state))))
        } else {
            v3::encode_request(request)
        }
    }

    /// Decodes a node's frame. The response of an older node is complete only after [`response_to`](Self::response_to).
    ///
    /// # Errors
    /// If the bytes are not a response of the connection's protocol.
    pub fn decode(self, frame: &[u8]) -> Result<ClientResponse<ResponseV3>, CodecError> {
        if self.version >= V3 {
            v3::decode_response(frame)
        } else {
            Ok(ClientResponse::decode(frame)?.map(ResponseV3::Frozen))
        }
    }

    /// Interprets a decoded response by its request. `None` if it cannot be the response to that request.
    pub fn response_to(self, request: &RequestV3, response: ResponseV3) -> Option<ResponseV3> {
        match response {
            ResponseV3::Frozen(response) if self.version < V3 => ResponseV3::from_frozen(request, response),
            response => Some(response),
        }
    }
}

//! Settings of an endpoint: every limit has a name, and none is "unlimited".

use std::sync::Arc;
use std::time::Duration;

use quinn::VarInt;

use crate::congestion::CongestionControl;
use crate::liveness::EXTENDED_TIMEOUT_MAX;
use crate::tls::Alpn;

/// The settings of an endpoint. The defaults suit a LAN as well as links with round trips of seconds.
///
/// Some behaviour is not configurable, because the alternative would be wrong here: connections survive a change of the
/// dialler's address, unreliable datagrams are rejected, and segmentation offload is on where the system supports it
/// (without it, sending costs 2.6 times the CPU time).
///
/// ```
/// use polyarch_transport::TransportConfig;
///
/// let config = TransportConfig { connections_max: 100, ..TransportConfig::default() };
/// assert_eq!(config.idle_timeout_ms, 8_000);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransportConfig {
    /// A connection on which nothing was received for this long is lost. Milliseconds, default 8000. Each side applies
    /// its own value. Outside a LAN the timeout is extended to 20 round trips, and it doubles for each
    /// recent timeout of the same peer, up to 60 s.
    pub idle_timeout_ms: u64,
    /// A keep-alive is sent on a connection that has sent nothing for this long. Milliseconds, default 2000. Must be
    /// below [`idle_timeout_ms`](Self::idle_timeout_ms); a quarter of the timeout tolerates two lost keep-alives.
    pub keep_alive_interval_ms: u64,
    /// [`idle_timeout_ms`](Self::idle_timeout_ms) for connections between members, where a failure has to be noticed
    /// sooner. A keep-alive is sent after half of it. Milliseconds, default 2000.
    pub peer_idle_timeout_ms: u64,
    /// A connection that is not authenticated after this long is abandoned, by either side. The dialler then waits as
    /// long again for its admission, or 20 round trips if that is longer. Milliseconds, default 5000.
    pub handshake_timeout_ms: u64,
    /// The longest that closing an endpoint waits for peers to be notified. Milliseconds, default 3000.
    pub close_timeout_ms: u64,
    /// Unread data that a peer can send on one stream. Bytes, default 8 MiB. A stream's throughput is at most this much
    /// per round trip.
    pub stream_receive_window_bytes: u64,
    /// Unread data that a peer can send on all streams of a connection. Bytes, default 16 MiB. Bounds the memory of a
    /// connection whose streams are not read.
    pub receive_window_bytes: u64,
    /// Unacknowledged data on all streams of a connection. Bytes, default 16 MiB. Bounds the memory of a connection
    /// whose peer does not read; writers block beyond it.
    pub send_window_bytes: u64,
    /// A cap on the two windows above for an accepted client connection, because a node has many clients and trusts
    /// them less than its peers. Bytes, default 4 MiB.
    pub client_window_bytes: u64,
    /// Bidirectional streams that the peer may have open at a time. Default 128.
    pub bi_streams_max: u32,
    /// Unidirectional streams that the peer may have open at a time. Default 128.
    pub uni_streams_max: u32,
    /// Incoming connections that are not yet authenticated. Default 256. Further connections are rejected.
    pub pending_handshakes_max: usize,
    /// From this many pending handshakes on, a caller must first validate its source address (QUIC Retry). This costs a
    /// round trip and stops spoofed senders. Default 32; 0 always requires validation.
    pub pending_handshakes_before_retry: usize,
    /// Incoming connections from one address (for IPv6, one /64 network) that are not yet authenticated. Default 64.
    /// Further connections from the address are rejected. Keep it above
    /// [`pending_handshakes_before_retry`](Self::pending_handshakes_before_retry), or spoofed packets can lock an
    /// address out.
    pub pending_handshakes_per_address_max: usize,
    /// Authenticated connections, in both directions. Default 1024. A quarter is reserved for members, so that clients
    /// cannot prevent links.
    pub connections_max: usize,
    /// Incoming connections of one client identity. Default 128. Further connections are rejected with
    /// [`CloseCode::TOO_MANY_CONNECTIONS`](crate::CloseCode::TOO_MANY_CONNECTIONS).
    pub connections_per_identity_max: usize,
    /// The requested size of each of the socket's two buffers. Bytes, default 4 MiB. The system can grant less (see
    /// [`EndpointStats`](crate::EndpointStats)); with the usual 208 KiB, bursts lose packets even on loopback. On
    /// Linux, raise `net.core.rmem_max` and `net.core.wmem_max`.
    pub socket_buffer_bytes: usize,
}

impl Default for TransportConfig {
    fn default() -> Self {
        Self {
            idle_timeout_ms: 8_000,
            keep_alive_interval_ms: 2_000,
            peer_idle_timeout_ms: 2_000,
            handshake_timeout_ms: 5_000,
            close_timeout_ms: 3_000,
            stream_receive_window_bytes: 8 << 20,
            receive_window_bytes: 16 << 20,
            send_window_bytes: 16 << 20,
            client_window_bytes: 4 << 20,
            bi_streams_max: 128,
            uni_streams_max: 128,
            pending_handshakes_max: 256,
            pending_handshakes_before_retry: 32,
            pending_handshakes_per_address_max: 64,
            connections_max: 1024,
            connections_per_identity_max: 128,
            socket_buffer_bytes: 4 << 20,
        }
    }
}

impl TransportConfig {
    /// Validates the settings. [`Endpoint`](crate::Endpoint) calls this itself.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] names the first invalid field.
    pub fn check(&self) -> Result<(), ConfigError> {
        let at_least_one = [
            ("idle_timeout_ms", self.idle_timeout_ms),
            ("keep_alive_interval_ms", self.keep_alive_interval_ms),
            ("peer_idle_timeout_ms", self.peer_idle_timeout_ms),
            ("handshake_timeout_ms", self.handshake_timeout_ms),
            ("stream_receive_window_bytes", self.stream_receive_window_bytes),
            ("receive_window_bytes", self.receive_window_bytes),
            ("send_window_bytes", self.send_window_bytes),
            ("client_window_bytes", self.client_window_bytes),
            ("pending_handshakes_max", self.pending_handshakes_max as u64),
            ("pending_handshakes_per_address_max", self.pending_handshakes_per_address_max as u64),
            ("connections_per_identity_max", self.connections_per_identity_max as u64),
            ("connections_max", self.connections_max as u64),
        ];
        for (field, value) in at_least_one {
            // Values are encoded as 62-bit integers.
            if !(1..1 << 62).contains(&value) {
                return Err(ConfigError::OutOfRange { field, value });
            }
        }
        if self.connections_max > tokio::sync::Semaphore::MAX_PERMITS {
            return Err(ConfigError::OutOfRange { field: "connections_max", value: self.connections_max as u64 });
        }
        if self.keep_alive_interval_ms >= self.idle_timeout_ms {
            return Err(ConfigError::KeepAliveTooSlow {
                keep_alive_interval_ms: self.keep_alive_interval_ms,
                idle_timeout_ms: self.idle_timeout_ms,
            });
        }
        Ok(())
    }

    /// The part of [`connections_max`](Self::connections_max) that clients cannot use.
    pub(crate) fn kept_for_peers(&self) -> usize {
        self.connections_max / 4
    }

    pub(crate) fn handshake_timeout(&self) -> Duration {
        Duration::from_millis(self.handshake_timeout_ms)
    }

    /// The configured idle timeout of a connection for this service.
    pub(crate) fn idle_timeout(&self, alpn: Alpn) -> Duration {
        Duration::from_millis(match alpn {
            Alpn::Peer => self.peer_idle_timeout_ms,
            Alpn::Client => self.idle_timeout_ms,
        })
    }

    /// For connections that a member dials to another.
    pub(crate) fn to_quinn_for_peers(
        &self,
        congestion: CongestionControl,
    ) -> Result<Arc<quinn::TransportConfig>, ConfigError> {
        let (idle_timeout_ms, keep_alive_interval_ms) = (self.peer_idle_timeout_ms, self.peer_idle_timeout_ms / 2);
        Self { idle_timeout_ms, keep_alive_interval_ms, ..self.clone() }.to_quinn(congestion)
    }

    /// For accepted connections. Until the dialler is identified, keep-alives must suit a member and the windows are
    /// those of a client. A peer's windows [are widened](Self::widen_for_peer) afterwards.
    pub(crate) fn to_quinn_for_accepted(
        &self,
        congestion: CongestionControl,
    ) -> Result<Arc<quinn::TransportConfig>, ConfigError> {
        Self {
            idle_timeout_ms: self.idle_timeout_ms.max(self.peer_idle_timeout_ms),
            keep_alive_interval_ms: self.keep_alive_interval_ms.min(self.peer_idle_timeout_ms / 2),
            receive_window_bytes: self.receive_window_bytes.min(self.client_window_bytes),
            send_window_bytes: self.send_window_bytes.min(self.client_window_bytes),
            ..self.clone()
        }
        .to_quinn(congestion)
    }

    /// Gives an accepted connection the windows of a connection between members.
    pub(crate) fn widen_for_peer(&self, connection: &quinn::Connection) {
        connection.set_send_window(self.send_window_bytes);
        // Checked when the endpoint was opened.
        connection.set_receive_window(VarInt::from_u64(self.receive_window_bytes).unwrap_or(VarInt::MAX));
    }

    pub(crate) fn to_quinn(&self, congestion: CongestionControl) -> Result<Arc<quinn::TransportConfig>, ConfigError> {
        self.check()?;
        let varint = |field, value| VarInt::from_u64(value).map_err(|_| ConfigError::OutOfRange { field, value });
        // Only an upper bound: the watchdog of `liveness` applies the timeout that suits the path.
        let idle_timeout_ms = self.idle_timeout_ms.max(EXTENDED_TIMEOUT_MAX.as_millis() as u64);
        let mut config = quinn::TransportConfig::default();
        config
            .max_idle_timeout(Some(varint("idle_timeout_ms", idle_timeout_ms)?.into()))
            .congestion_controller_factory(congestion.factory())
            .keep_alive_interval(Some(Duration::from_millis(self.keep_alive_interval_ms)))
            .stream_receive_window(varint("stream_receive_window_bytes", self.stream_receive_window_bytes)?)
            .receive_window(varint("receive_window_bytes", self.receive_window_bytes)?)
            .send_window(self.send_window_bytes)
            .max_concurrent_bidi_streams(self.bi_streams_max.into())
            // One more than configured, because the admission stream (see `endpoint`) is internal.
            .max_concurrent_uni_streams(self.uni_streams_max.saturating_add(1).into())
            .datagram_receive_buffer_size(None)
            .enable_segmentation_offload(true);
        Ok(Arc::new(config))
    }
}

/// Why settings are invalid. Nothing was opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A value is zero or beyond what the protocol can express.
    #[error("{field} = {value} is out of range")]
    OutOfRange {
        /// The field.
        field: &'static str,
        /// Its value.
        value: u64,
    },
    /// A quiet connection would time out before its first keep-alive.
    #[error(
        "keep_alive_interval_ms = {keep_alive_interval_ms} must be below idle_timeout_ms = {idle_timeout_ms}; a \
         quarter of the timeout is typical"
    )]
    KeepAliveTooSlow {
        /// As configured.
        keep_alive_interval_ms: u64,
        /// As configured.
        idle_timeout_ms: u64,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_valid_and_an_invalid_field_is_named() {
        assert_eq!(TransportConfig::default().check(), Ok(()));
        let config = TransportConfig { keep_alive_interval_ms: 8_000, ..Default::default() };
        assert!(matches!(config.check(), Err(ConfigError::KeepAliveTooSlow { .. })));
        for value in [0, u64::MAX] {
            let config = TransportConfig { receive_window_bytes: value, ..Default::default() };
            assert_eq!(config.check(), Err(ConfigError::OutOfRange { field: "receive_window_bytes", value }));
        }
    }
}

//! The TCP listener that Polyarch's gateways share: connection limits, TLS, client certificates and shutdown.

mod handshake;
mod listener;

pub use handshake::Connection;
pub use listener::{BindError, ConnectionCount, Listener, Shutdown};
pub use polyarch_transport::tcp::{ServerCertificate, Stream, limit_unsent};

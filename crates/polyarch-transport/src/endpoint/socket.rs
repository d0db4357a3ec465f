//! The UDP socket of an endpoint.

use std::io;
use std::net::SocketAddr;

use socket2::{Domain, Protocol, Socket, Type};

use crate::config::TransportConfig;

pub(super) fn open_socket(address: SocketAddr, config: &TransportConfig) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    if address.is_ipv6() {
        // If this fails, the socket serves only IPv6.
        let _ = socket.set_only_v6(false);
    }
    // The system may cap the sizes. The statistics report the result.
    let _ = socket.set_recv_buffer_size(config.socket_buffer_bytes);
    let _ = socket.set_send_buffer_size(config.socket_buffer_bytes);
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

#[derive(Clone, Copy)]
pub(super) struct SocketBuffers {
    pub(super) receive: usize,
    pub(super) send: usize,
}

impl SocketBuffers {
    pub(super) fn of(socket: &Socket) -> Self {
        Self {
            receive: socket.recv_buffer_size().unwrap_or_default(),
            send: socket.send_buffer_size().unwrap_or_default(),
        }
    }

    pub(super) fn report(self, config: &TransportConfig) {
        if self.receive.min(self.send) < config.socket_buffer_bytes {
            tracing::info!(
                asked_bytes = config.socket_buffer_bytes,
                receive_bytes = self.receive,
                send_bytes = self.send,
                "the socket buffers are smaller than requested, so bursts of packets may be lost (on Linux, raise \
                 net.core.rmem_max and net.core.wmem_max)"
            );
        }
    }
}

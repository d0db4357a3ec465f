//! Port reservation for local clusters, so that other local clusters and clients do not use the same ports.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;

/// Ports are reserved in blocks of this size.
const BLOCK: u16 = 16;
/// These are below the ephemeral ports, so that no client is assigned the port of a node that has not started yet.
const BLOCKS: Range<u16> = 1_280..2_000;

/// Consecutive UDP ports of 127.0.0.1, one for each node of a demo, a benchmark, an example or a test. No other
/// reservation, of this process or another, has one of them while this exists.
#[derive(Debug)]
pub struct ReservedPorts {
    base: u16,
    /// Nodes bind UDP. Reservations exclude each other by binding the TCP port at the start of each block.
    _blocks: Vec<TcpListener>,
}

impl ReservedPorts {
    /// Reserves at least this many ports.
    ///
    /// # Errors
    /// If there are not enough consecutive free ports.
    pub fn reserve(ports: u32) -> io::Result<Self> {
        let len = ports.div_ceil(BLOCK.into()) as usize;
        let blocks: Vec<u16> = BLOCKS.map(|block| block * BLOCK).collect();
        // Processes that start concurrently try different blocks first.
        let (before, from) = blocks.split_at(std::process::id() as usize % blocks.len());
        let mut candidates = from.windows(len.max(1)).chain(before.windows(len.max(1)));
        let none = || io::Error::new(io::ErrorKind::AddrInUse, format!("there are no {ports} consecutive free ports"));
        candidates.find_map(Self::try_reserve).ok_or_else(none)
    }

    /// The first port.
    pub fn base(&self) -> u16 {
        self.base
    }

    /// The address of a node, counted from 1.
    pub fn address(&self, server_id: u32) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.base + server_id as u16 - 1))
    }

    fn try_reserve(blocks: &[u16]) -> Option<Self> {
        let reserve = |first: &u16| {
            let reservation = TcpListener::bind((Ipv4Addr::LOCALHOST, *first)).ok()?;
            let is_free = |port| UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
            (*first..first + BLOCK).all(is_free).then_some(reservation)
        };
        Some(Self { base: *blocks.first()?, _blocks: blocks.iter().map(reserve).collect::<Option<_>>()? })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_port_is_reserved_twice_though_no_node_listens_yet() {
        let reserved = [33, 1, 17, 16].map(|ports| (ports, ReservedPorts::reserve(ports).unwrap()));
        let addresses = reserved.iter().flat_map(|(ports, reserved)| (1..=*ports).map(|id| reserved.address(id)));
        assert_eq!(addresses.collect::<BTreeSet<_>>().len(), 33 + 1 + 17 + 16);
        assert!(ReservedPorts::reserve(u32::MAX).is_err());
    }
}

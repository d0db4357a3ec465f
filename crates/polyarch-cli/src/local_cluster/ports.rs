//! Port reservation for local clusters, so that other local clusters and clients do not use the same ports.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::path::Path;

use super::lease;
use crate::failure::Failure;
use crate::terminal::note;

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
    markers: Vec<TcpListener>,
}

impl ReservedPorts {
    /// Reserves at least this many ports.
    ///
    /// # Errors
    /// If there are not enough consecutive free ports.
    pub fn reserve(ports: u32) -> io::Result<Self> {
        Self::find(ports, &|_| true)
    }

    /// Reserves the UDP ports of the nodes, and the TCP ports of their gateways. They are also free on `listen`.
    pub(crate) fn with_gateways(nodes: u32, listen: Option<IpAddr>) -> Result<Self, Failure> {
        let is_usable = |port| listen.into_iter().chain([Ipv4Addr::LOCALHOST.into()]).all(|ip| !is_in_use(ip, port));
        Self::find(1 + 2 * nodes, &is_usable).map_err(|error| Failure::system("reserve ports", &error))
    }

    /// Keeps the ports from this user's other reservations until the directory is deleted.
    pub(crate) fn lease_to(&mut self, directory: &Path) {
        let mut blocks = (self.base..).step_by(BLOCK.into()).take(self.markers.len());
        if let Err(error) = blocks.try_for_each(|block| lease::create(block, directory)) {
            note(&format!(
                "cannot record the ports in {}: {error}. Another cluster can take them while this one is stopped",
                lease::registry().display()
            ));
        }
        // Gateways need the ports of all other markers.
        self.markers.truncate(1);
    }

    /// The first port.
    pub fn base(&self) -> u16 {
        self.base
    }

    /// The address of a node, counted from 1.
    pub fn address(&self, server_id: u32) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.base + server_id as u16 - 1))
    }

    fn find(ports: u32, is_usable: &dyn Fn(u16) -> bool) -> io::Result<Self> {
        let len = ports.div_ceil(BLOCK.into()) as usize;
        let blocks: Vec<u16> = BLOCKS.map(|block| block * BLOCK).collect();
        // Processes that start concurrently try different blocks first.
        let (before, from) = blocks.split_at(std::process::id() as usize % blocks.len());
        let mut candidates = from.windows(len.max(1)).chain(before.windows(len.max(1)));
        // A lease can begin until the marker is bound, and a probe must not take a port of a starting node.
        let is_unleased = |port: u16| !lease::exists(port - port % BLOCK);
        let mut unleased = candidates.clone().filter(|blocks| blocks.iter().copied().all(is_unleased));
        let found = unleased.find_map(|blocks| Self::try_reserve(blocks, &|port| is_unleased(port) && is_usable(port)));
        let none = || io::Error::new(io::ErrorKind::AddrInUse, format!("there are no {ports} consecutive free ports"));
        // Abandoned directories must not use up the ports.
        found.or_else(|| candidates.find_map(|blocks| Self::try_reserve(blocks, is_usable))).ok_or_else(none)
    }

    fn try_reserve(blocks: &[u16], is_usable: &dyn Fn(u16) -> bool) -> Option<Self> {
        let reserve = |first: &u16| {
            let marker = TcpListener::bind((Ipv4Addr::LOCALHOST, *first)).ok()?;
            let is_free = |port| is_usable(port) && UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
            (*first..first + BLOCK).all(is_free).then_some(marker)
        };
        Some(Self { base: *blocks.first()?, markers: blocks.iter().map(reserve).collect::<Option<_>>()? })
    }
}

/// Whether a socket other than a marker has the port. The node reports other errors, such as an unknown address.
fn is_in_use(ip: IpAddr, port: u16) -> bool {
    let is_taken = |error: io::Error| error.kind() == io::ErrorKind::AddrInUse;
    let is_marker = port.is_multiple_of(BLOCK);
    UdpSocket::bind((ip, port)).is_err_and(is_taken)
        || (!is_marker && TcpListener::bind((ip, port)).is_err_and(is_taken))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Mutex;

    use super::*;

    /// A process tries the same blocks first each time, so the tests take turns.
    static TURN: Mutex<()> = Mutex::new(());

    #[test]
    fn no_port_is_reserved_twice_though_no_node_listens_yet() {
        let _turn = TURN.lock();
        let reserved = [33, 1, 17, 16].map(|ports| (ports, ReservedPorts::reserve(ports).unwrap()));
        let addresses = reserved.iter().flat_map(|(ports, reserved)| (1..=*ports).map(|id| reserved.address(id)));
        assert_eq!(addresses.collect::<BTreeSet<_>>().len(), 33 + 1 + 17 + 16);
        assert!(ReservedPorts::reserve(u32::MAX).is_err());
    }

    #[test]
    fn leased_ports_and_ports_in_use_are_avoided() {
        let _turn = TURN.lock();
        let reserve = || ReservedPorts::with_gateways(1, None).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let mut reserved = [reserve(), reserve(), reserve()];
        reserved[0].lease_to(directory.path());
        let _node = UdpSocket::bind(reserved[1].address(1)).unwrap();
        let _gateway = TcpListener::bind(reserved[2].address(3)).unwrap();
        let bases = reserved.map(|ports| ports.base());
        assert!(!bases.contains(&reserve().base()));

        let _marker = TcpListener::bind((Ipv4Addr::LOCALHOST, bases[0])).unwrap();
        drop(directory);
        assert!(!lease::exists(bases[0]));
    }
}

//! A wide-area link between two sites: a UDP relay with delay, jitter, loss, rate, queue, outages and NAT rebinding.
//!
//! Each node has a public address at the relay. Like a NAT, the relay forwards each sender's datagrams from a socket of
//! their own. All traffic between the sites shares one queue per direction; traffic within a site is not shaped.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

use crate::support::writers::Rng;
use crate::wan::links::Link;

/// The headers of IPv4 and UDP.
const HEADER_BYTES: u64 = 28;
const DATAGRAM_BYTES_MAX: usize = 1_500;

/// One end of the link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Site {
    Near,
    Far,
}

/// A running relay. It stops when it is dropped.
pub(crate) struct Relay {
    shared: Arc<Mutex<State>>,
    runtime: Runtime,
}

struct State {
    link: Link,
    rng: Rng,
    started: Instant,
    /// By the site that datagrams go to.
    is_down: [bool; 2],
    /// The sites of the nodes. Any other sender is a client at the opposite site of the node that it addresses.
    sites: HashMap<SocketAddr, Site>,
    /// By the site that they lead to.
    directions: [Direction; 2],
    /// By sender and node.
    mappings: HashMap<(SocketAddr, SocketAddr), Mapping>,
}

struct Direction {
    /// When the queue will be empty.
    busy_until: Instant,
    /// Bytes that were sent into it, headers and dropped datagrams included.
    offered_bytes: u64,
    in_flight: mpsc::UnboundedSender<Datagram>,
}

struct Mapping {
    socket: Arc<UdpSocket>,
    replies: AbortHandle,
}

struct Datagram {
    due: Instant,
    socket: Arc<UdpSocket>,
    to: SocketAddr,
    bytes: Vec<u8>,
}

impl Relay {
    pub(crate) fn start(link: Link) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let (runtime, started) = (runtime.expect("a runtime can be built"), Instant::now());
        let directions = [(); 2].map(|()| {
            let (in_flight, mut arriving) = mpsc::unbounded_channel::<Datagram>();
            runtime.spawn(async move {
                while let Some(datagram) = arriving.recv().await {
                    datagram.deliver().await;
                }
            });
            Direction { busy_until: started, offered_bytes: 0, in_flight }
        });
        let (rng, sites, mappings) = (Rng::from_environment().1, HashMap::new(), HashMap::new());
        let state = State { link, rng, started, is_down: [false; 2], sites, directions, mappings };
        Self { shared: Arc::new(Mutex::new(state)), runtime }
    }

    /// Places a node at a site, and returns its public address.
    pub(crate) fn expose(&self, node: SocketAddr, site: Site) -> SocketAddr {
        let _entered = self.runtime.enter();
        lock(&self.shared).sites.insert(node, site);
        let public = bind();
        let address = public.local_addr().expect("it is bound");
        self.runtime.spawn(forward(Arc::clone(&self.shared), public, node, site));
        address
    }

    /// Drops all datagrams between the sites, or passes them again.
    pub(crate) fn set_down(&self, is_down: bool) {
        lock(&self.shared).is_down = [is_down; 2];
    }

    /// Drops the datagrams towards one site.
    pub(crate) fn set_down_towards(&self, site: Site) {
        lock(&self.shared).is_down[site as usize] = true;
    }

    /// Gives every sender a new source port. Replies to the old ports are lost.
    pub(crate) fn rebind(&self) {
        lock(&self.shared).mappings.drain().for_each(|(_, mapping)| mapping.replies.abort());
    }

    /// How many pairs of a sender and a node have used the relay.
    pub(crate) fn senders(&self) -> usize {
        lock(&self.shared).mappings.len()
    }

    /// The bytes that were sent towards a site so far.
    pub(crate) fn bytes_to(&self, site: Site) -> u64 {
        lock(&self.shared).directions[site as usize].offered_bytes
    }
}

/// Forwards what arrives at a node's public address.
async fn forward(shared: Arc<Mutex<State>>, public: Arc<UdpSocket>, node: SocketAddr, site: Site) {
    let mut buffer = [0; DATAGRAM_BYTES_MAX];
    loop {
        let Ok((len, sender)) = public.recv_from(&mut buffer).await else { continue };
        let mut state = lock(&shared);
        let opposite = if site == Site::Near { Site::Far } else { Site::Near };
        let sender_site = state.sites.get(&sender).copied().unwrap_or(opposite);
        let mapping = state.mappings.entry((sender, node)).or_insert_with(|| {
            let (shared, public, socket) = (Arc::clone(&shared), Arc::clone(&public), bind());
            let mapped = Arc::clone(&socket);
            let replies = tokio::spawn(async move {
                let mut buffer = [0; DATAGRAM_BYTES_MAX];
                loop {
                    let Ok(len) = mapped.recv(&mut buffer).await else { continue };
                    lock(&shared).send((site, sender_site), &public, sender, &buffer[..len]);
                }
            });
            Mapping { socket, replies: replies.abort_handle() }
        });
        let socket = Arc::clone(&mapping.socket);
        state.send((sender_site, site), &socket, node, &buffer[..len]);
    }
}

impl State {
    fn send(&mut self, (from, to_site): (Site, Site), socket: &Arc<UdpSocket>, to: SocketAddr, bytes: &[u8]) {
        let datagram = |due| Datagram { due, socket: Arc::clone(socket), to, bytes: bytes.to_vec() };
        if from == to_site {
            tokio::spawn(datagram(Instant::now()).deliver());
        } else if let Some(due) = self.transmit(to_site, bytes.len() as u64 + HEADER_BYTES) {
            match self.link.reorders {
                true => drop(tokio::spawn(datagram(due).deliver())),
                // The receiver is gone only while the relay stops.
                false => drop(self.directions[to_site as usize].in_flight.send(datagram(due))),
            }
        }
    }

    /// When a datagram arrives at the other site, or `None` if it is lost.
    fn transmit(&mut self, to: Site, bytes: u64) -> Option<Instant> {
        let (link, direction, now) = (self.link, &mut self.directions[to as usize], Instant::now());
        direction.offered_bytes += bytes;
        let begins = direction.busy_until.max(now);
        if self.is_down[to as usize]
            || link.is_in_outage(now - self.started)
            || begins - now > Duration::from_millis(link.queue_ms)
        {
            return None;
        }
        direction.busy_until = begins + Duration::from_micros(bytes * 8_000 / link.kbit_per_second);
        let round_trip_ms = link.round_trip_ms - link.jitter_ms + self.rng.below(2 * link.jitter_ms + 1);
        let is_lost = self.rng.below(1_000) < link.lost_per_mille;
        (!is_lost).then(|| direction.busy_until + Duration::from_millis(round_trip_ms) / 2)
    }
}

impl Datagram {
    async fn deliver(self) {
        if self.due > Instant::now() {
            sleep_until(self.due).await;
        }
        // A node that is down loses it.
        let _ = self.socket.send_to(&self.bytes, self.to).await;
    }
}

fn bind() -> Arc<UdpSocket> {
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("loopback has a free port");
    socket.set_nonblocking(true).expect("a socket can be non-blocking");
    Arc::new(UdpSocket::from_std(socket).expect("a runtime is entered"))
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("nothing panics while it is locked")
}

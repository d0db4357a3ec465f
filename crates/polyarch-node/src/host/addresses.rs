//! The listen addresses that the host does not have now, such as that of a laptop away from its network.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use polyarch_model::api::event::Event;
use polyarch_transport::Endpoint;
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A node's listen addresses.
#[derive(Debug)]
pub(crate) struct Addresses {
    /// With the name of each setting. Every host has its loopback and wildcard addresses, so those are omitted.
    watched: Vec<(&'static str, SocketAddr)>,
    /// The endpoint's address until it is bound. Meanwhile the endpoint has a loopback port.
    unbound: Mutex<Option<SocketAddr>>,
}

impl Addresses {
    /// `listen` is the address of the endpoint, and `others` are those of TCP listeners.
    pub(crate) fn new(listen: SocketAddr, others: &[(&'static str, Option<SocketAddr>)]) -> Self {
        let mut watched = vec![("listen", listen)];
        watched.extend(others.iter().filter_map(|(setting, address)| Some((*setting, (*address)?))));
        watched.retain(|(_, address)| can_be_lost(*address));
        Self { watched, unbound: Mutex::new(is_missing(listen).then_some(listen)) }
    }

    /// The address that the endpoint binds first, unless it can bind its own.
    pub(crate) fn substitute(&self) -> Option<SocketAddr> {
        self.unbound.lock().map(|_| (Ipv4Addr::LOCALHOST, 0).into())
    }

    pub(crate) fn alarms(&self) -> Vec<Event> {
        let unbound = *self.unbound.lock();
        let missing = self.watched.iter().filter(|(_, address)| is_missing(*address) || unbound == Some(*address));
        missing.map(|(setting, address)| Event::AddressMissing { setting, address: address.to_string() }).collect()
    }

    /// Binds the endpoint's address once it exists, and logs new alarms. Runs until it is cancelled.
    pub(crate) async fn watch(self: Arc<Self>, endpoint: Endpoint, log: impl Fn(Event)) {
        if self.watched.is_empty() {
            return;
        }
        let mut logged = Vec::new();
        loop {
            self.unbound.lock().take_if(|address| endpoint.rebind(*address).is_ok());
            let active = self.alarms();
            active.iter().filter(|alarm| !logged.contains(*alarm)).cloned().for_each(&log);
            logged = active;
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Whether no interface of this host has an address.
pub(crate) fn is_missing(mut address: SocketAddr) -> bool {
    address.set_port(0);
    can_be_lost(address) && UdpSocket::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

fn can_be_lost(address: SocketAddr) -> bool {
    !address.ip().is_loopback() && !address.ip().is_unspecified()
}

//! The address at which each member was last linked, which is dialled after its advertised ones.
//!
//! A container has a new address after a restart, and its name can resolve to the old one for a while. Two members that
//! restart in turn could then not find each other. The file is only a hint, because every dial verifies the server id.
//!
//! Only a node that advertises a name stores these addresses. (Rejected: flooding the observed addresses, which needs a
//! new message and a third member.)

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::debug;

const FILE: &str = "peer-addresses";
/// The first line of the file. Each other line has a server id and an address.
const HEADER: &str = "format 1";

#[derive(Debug)]
pub(crate) struct LastAddresses {
    addresses: Mutex<BTreeMap<u32, SocketAddr>>,
    /// Locked while the file is written.
    path: Mutex<PathBuf>,
}

impl LastAddresses {
    /// Returns `None` if this node advertises only IP addresses. The others then find it, whatever their own addresses are.
    pub(crate) fn open(data_dir: &Path, advertised: &[String]) -> Option<Arc<Self>> {
        if !advertised.is_empty() && advertised.iter().all(|address| address.parse::<SocketAddr>().is_ok()) {
            return None;
        }
        let path = data_dir.join(FILE);
        let addresses = decode(&fs::read_to_string(&path).unwrap_or_default());
        Some(Arc::new(Self { addresses: Mutex::new(addresses), path: Mutex::new(path) }))
    }

    pub(super) fn of(&self, server_id: u32) -> Option<SocketAddr> {
        self.addresses.lock().get(&server_id).copied()
    }

    /// Records the address of a new link, and stores it in the background.
    pub(super) fn note(self: &Arc<Self>, server_id: u32, address: SocketAddr) {
        if self.addresses.lock().insert(server_id, address) != Some(address) {
            let this = self.clone();
            tokio::task::spawn_blocking(move || this.store());
        }
    }

    fn store(&self) {
        let path = self.path.lock();
        let text = encode(&self.addresses.lock());
        let temporary = path.with_extension("new");
        if let Err(error) = fs::write(&temporary, text).and_then(|()| fs::rename(&temporary, &*path)) {
            debug!(%error, "cannot store the addresses of the members");
        }
    }
}

fn encode(addresses: &BTreeMap<u32, SocketAddr>) -> String {
    let mut lines = vec![format!("{HEADER}\n")];
    lines.extend(addresses.iter().map(|(server_id, address)| format!("{server_id} {address}\n")));
    lines.concat()
}

/// Skips what it cannot read, because the file is not synced.
fn decode(text: &str) -> BTreeMap<u32, SocketAddr> {
    let entry = |line: &str| -> Option<(u32, SocketAddr)> {
        let (server_id, address) = line.split_once(' ')?;
        Some((server_id.parse().ok()?, address.parse().ok()?))
    };
    let mut lines = text.lines();
    if lines.next() == Some(HEADER) { lines.filter_map(entry).collect() } else { BTreeMap::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_lines_and_other_formats_are_skipped() {
        let text = "format 1\n2 10.0.0.2:7400\n3 [fd00::3]:7400\n";
        assert_eq!(encode(&decode(&format!("{text}4 10.0"))), text);
        assert!(decode(&text.replace("format 1", "format 2")).is_empty());
    }
}

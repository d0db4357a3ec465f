//! Shared test support: clusters in temporary directories, peers that ignore the protocol's rules, and a relay that can
//! be cut.

#![allow(dead_code, reason = "each test binary uses its part")]

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use polyarch_rogue::BOTH_USES;
#[allow(unused_imports, reason = "each test binary uses its part")]
pub(crate) use polyarch_rogue::{
    ExtendedKeyUsagePurpose, RawIdentity, SanType, dns, raw_client, raw_client_config, raw_server, uri,
};
use polyarch_transport::certs::{self, CertificateOptions};
use polyarch_transport::{Alpn, Connection, Credentials, Endpoint, Expect, TransportConfig};

pub(crate) const FRAME_BYTES_MAX: usize = 1 << 20;

/// What a node of 0.1.0 offers for a link.
pub(crate) const PEER_1: &str = "polyarch-peer/1";
pub(crate) const CLIENT: &str = "polyarch-client/7";

/// Applies a timeout that only a hang reaches.
pub(crate) async fn soon<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), what).await.expect("not within 20 s")
}

/// Waits until a condition holds.
pub(crate) async fn until(what: impl Fn() -> bool) {
    soon(async {
        while !what() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    })
    .await;
}

pub(crate) fn loopback() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

/// A cluster with its CA.
pub(crate) struct Cluster {
    directory: tempfile::TempDir,
    name: String,
}

impl Cluster {
    pub(crate) fn new(name: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        certs::create_ca(directory.path(), &name.parse().unwrap(), &CertificateOptions::default()).unwrap();
        Self { directory, name: name.to_owned() }
    }

    pub(crate) fn node(&self, server_id: u32) -> Credentials {
        self.credentials(&format!("node/{server_id}"))
    }

    pub(crate) fn client(&self, name: &str) -> Credentials {
        self.credentials(&format!("client/{name}"))
    }

    fn credentials(&self, who: &str) -> Credentials {
        let identity = format!("polyarch://{}/{who}", self.name).parse().unwrap();
        let options = CertificateOptions { overwrite: true, ..Default::default() };
        let files = certs::issue(self.directory.path(), &identity, &options).unwrap();
        Credentials::load(self.directory.path().join("ca.pem"), files.certificate, files.key).unwrap()
    }

    pub(crate) fn serve(&self, server_id: u32) -> Endpoint {
        self.serve_with(server_id, TransportConfig::default())
    }

    pub(crate) fn serve_with(&self, server_id: u32, config: TransportConfig) -> Endpoint {
        Endpoint::bind(self.node(server_id), loopback(), config).unwrap()
    }

    /// A certificate that this CA signs but would never issue.
    pub(crate) fn forge(&self, names: &[SanType], uses: &[ExtendedKeyUsagePurpose], age_days: i32) -> RawIdentity {
        RawIdentity::forge(self.directory.path(), names, uses, age_days)
    }

    /// A node's certificate, but with arbitrary names.
    pub(crate) fn forge_names(&self, names: &[SanType]) -> RawIdentity {
        self.forge(names, &BOTH_USES, 0)
    }
}

/// Connects a peer that ignores the protocol's rules to an endpoint, and returns the error that ends its connection.
pub(crate) async fn raw_connect_error(
    endpoint: &Endpoint,
    identity: Option<&RawIdentity>,
    alpn: &str,
) -> quinn::ConnectionError {
    soon(polyarch_rogue::raw_connect_error(endpoint.local_address().unwrap(), identity, alpn)).await
}

/// The TLS alert in an error that the other side sent.
pub(crate) fn alert(error: &quinn::ConnectionError) -> u64 {
    polyarch_rogue::alert(error).unwrap_or_else(|| panic!("no alert: {error}"))
}

/// A relay to a server for one caller, whose return path can be cut.
pub(crate) struct Wire {
    pub(crate) address: SocketAddr,
    answers: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<()>,
}

impl Wire {
    pub(crate) async fn to(server: SocketAddr, answers: bool) -> Self {
        let near = tokio::net::UdpSocket::bind(loopback()).await.unwrap();
        let far = tokio::net::UdpSocket::bind(loopback()).await.unwrap();
        let address = near.local_addr().unwrap();
        let answers = Arc::new(AtomicBool::new(answers));
        let passes = Arc::clone(&answers);
        let task = tokio::spawn(async move {
            let (mut there, mut back) = (vec![0; 65_536], vec![0; 65_536]);
            let mut caller = None;
            loop {
                tokio::select! {
                    Ok((len, from)) = near.recv_from(&mut there) => {
                        caller = Some(from);
                        let _ = far.send_to(&there[..len], server).await;
                    }
                    Ok((len, _)) = far.recv_from(&mut back) => {
                        if let (Some(caller), true) = (caller, passes.load(Ordering::SeqCst)) {
                            let _ = near.send_to(&back[..len], caller).await;
                        }
                    }
                }
            }
        });
        Self { address, answers, task }
    }

    pub(crate) fn cut_answers(&self) {
        self.answers.store(false, Ordering::SeqCst);
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A connection seen from both ends: dialled, accepted.
pub(crate) async fn pair(from: &Endpoint, to: &Endpoint, alpn: Alpn) -> (Connection, Connection) {
    let (dialled, accepted) =
        soon(async { tokio::join!(from.connect(to.local_address().unwrap(), Expect::AnyNode, alpn), to.accept()) })
            .await;
    (dialled.unwrap(), accepted.unwrap())
}

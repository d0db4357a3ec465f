//! Polyarch's Redis gateway: RESP2 and RESP3 on a node's request pipeline.
//!
//! The gateway only parses. Data commands run in the node, which also authorizes them; their rules are in
//! [`polyarch_redis`].

mod close_watch;
mod connection;
mod cursors;
mod errors;
mod failover;
mod memory;
mod monitor;
mod output;
mod parser;
mod sentinel_port;
mod session;
mod table;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Instant;

pub use parser::{Parser, ProtocolError, RequestLimits};
use polyarch_gateway::{ConnectionCount, Listener, Shutdown};
use polyarch_node::{Connector, GatewayStats};
use tokio::task::JoinSet;

/// What all connections share.
struct Gateway {
    connector: Connector,
    connections: ConnectionCount,
    shutdown: Shutdown,
    cursors: cursors::CursorTable,
    memory: Arc<memory::Budget>,
    stream_reads: session::StreamReads,
    monitoring: monitor::Monitoring,
    sentinel_hosts: failover::SentinelHosts,
    sentinel_port: Option<sentinel_port::SentinelPort>,
    /// The number of connections so far, which gives each its id.
    accepted: AtomicI64,
    started: Instant,
}

impl Gateway {
    fn stats(&self) -> &GatewayStats {
        self.connector.stats(polyarch_node::Gateway::Redis)
    }
}

/// Serves Redis clients until the node stops.
pub async fn serve(listener: Listener) {
    serve_boxed(listener).await;
}

/// Boxed, so that the connection loop is compiled and optimized in this crate, and not in the one that awaits it.
fn serve_boxed(listener: Listener) -> Pin<Box<dyn Future<Output = ()> + Send + Sync>> {
    Box::pin(async move {
        let gateway = Arc::new(Gateway {
            connector: listener.connector().clone(),
            connections: listener.connections(),
            shutdown: listener.shutdown(),
            cursors: Default::default(),
            memory: Default::default(),
            stream_reads: session::StreamReads::new(),
            monitoring: monitor::Monitoring::new(listener.connector().stats(polyarch_node::Gateway::Redis)),
            sentinel_hosts: failover::SentinelHosts::default(),
            sentinel_port: sentinel_port::SentinelPort::of(&listener),
            accepted: AtomicI64::new(0),
            started: Instant::now(),
        });
        // Dropping the set ends its task.
        let mut background = JoinSet::new();
        if let Some(port) = gateway.sentinel_port.clone() {
            background.spawn(port.announce(gateway.connector.clone()));
        }
        let busy = "-ERR max number of clients reached\r\n";
        listener.serve(busy, move |accepted| connection::serve(gateway.clone(), accepted)).await;
    })
}

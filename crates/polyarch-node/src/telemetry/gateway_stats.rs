//! The counters that gateways keep for the metrics endpoint.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::config::gateway::Gateway;
use crate::telemetry::latency::Histogram;

/// The activity of one gateway since the node started. From [`Connector::stats`](crate::Connector::stats).
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct GatewayStats {
    /// Open connections.
    pub open: Tally,
    /// Connections that were accepted.
    pub accepted: Tally,
    /// Connections that were over the limit.
    pub rejected: Tally,
    /// Connections that are waiting in a blocking command.
    pub blocked: Tally,
    /// Connections that have a subscription.
    pub subscribed: Tally,
    /// Passwords and tokens that were rejected.
    pub failed_logins: Tally,
    pub(crate) latency: Histogram,
    commands: Mutex<BTreeMap<&'static str, Arc<Tally>>>,
    errors: Mutex<BTreeMap<String, u64>>,
}

/// A number that threads change without a lock.
#[derive(Debug, Default)]
pub struct Tally(AtomicU64);

/// The statistics of every gateway.
#[derive(Debug, Default)]
pub(crate) struct AllGatewayStats {
    redis: GatewayStats,
    http: GatewayStats,
}

impl GatewayStats {
    /// The counter of a command's calls. The lookup takes a lock, so keep the result.
    pub fn command(&self, name: &'static str) -> Arc<Tally> {
        self.commands.lock().entry(name).or_default().clone()
    }

    /// Records the time from a request to its response.
    pub fn note_latency(&self, duration: Duration) {
        self.latency.note(duration);
    }

    /// Counts an error response. `code` becomes a label, so it must be from a fixed set.
    pub fn note_error(&self, code: &str) {
        *self.errors.lock().entry(code.to_owned()).or_default() += 1;
    }

    /// The number of error responses for each code.
    pub fn errors(&self) -> BTreeMap<String, u64> {
        self.errors.lock().clone()
    }

    /// The number of calls of each command that has any.
    pub(crate) fn commands(&self) -> Vec<(&'static str, u64)> {
        self.commands.lock().iter().map(|(name, calls)| (*name, calls.get())).filter(|(_, calls)| *calls > 0).collect()
    }
}

impl Tally {
    /// Increases the number.
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    /// Undoes an [`add`](Self::add).
    pub fn subtract(&self, amount: u64) {
        self.0.fetch_sub(amount, Ordering::Relaxed);
    }

    /// The number.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl AllGatewayStats {
    pub(crate) fn of(&self, gateway: Gateway) -> &GatewayStats {
        match gateway {
            Gateway::Redis => &self.redis,
            Gateway::Http => &self.http,
        }
    }
}

//! What the gateway records for `INFO`, `CLIENT LIST`, `SLOWLOG` and the node's metrics.
//!
//! A command costs two clock reads and a few atomic additions. Only errors and slow commands take a shared lock.

pub(crate) mod clients;
pub(crate) mod overview;
pub(crate) mod slowlog;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_model::api::redis::DatabaseId;
use polyarch_node::{GatewayStats, PlacementName, Tally};
use polyarch_redis::{Flag, KeySpec, Value};

use crate::Gateway;
use crate::session::server::Client;
use crate::table::{COMMANDS, Handler, Spec};
use clients::{Activity, Clients};
use overview::OverviewCache;
use slowlog::SlowLog;

/// The error codes that are counted by name. A script can invent others.
const ERROR_CODES: &[&str] = &[
    "BUSYGROUP",
    "CLUSTERDOWN",
    "ERR",
    "EXECABORT",
    "LOADING",
    "MASTERDOWN",
    "NOAUTH",
    "NOGROUP",
    "NOPERM",
    "NOPROTO",
    "NOSCRIPT",
    "OOM",
    "READONLY",
    "WRONGPASS",
    "WRONGTYPE",
];

/// The records of all connections.
#[derive(Default)]
pub(crate) struct Monitoring {
    /// In the order of [`COMMANDS`].
    pub(crate) commands: Vec<CommandStats>,
    pub(crate) hits: Tally,
    pub(crate) misses: Tally,
    pub(crate) input_bytes: Tally,
    pub(crate) output_bytes: Tally,
    pub(crate) clients: Clients,
    pub(crate) slowlog: Mutex<SlowLog>,
    overviews: Mutex<BTreeMap<Option<PlacementName>, Arc<OverviewCache>>>,
}

#[derive(Default)]
pub(crate) struct CommandStats {
    pub(crate) calls: Arc<Tally>,
    pub(crate) failures: Tally,
    pub(crate) nanos: Tally,
}

/// Records the commands of one connection, and lists the connection until it is dropped.
pub(crate) struct Monitor {
    gateway: Arc<Gateway>,
    activity: Arc<Mutex<Activity>>,
    /// The latest command, until it has a reply or is deferred.
    running: Option<Call>,
    /// One for each request whose response has not been collected.
    deferred: VecDeque<Option<Call>>,
}

/// A command without a reply yet.
struct Call {
    spec: &'static Spec,
    /// `None` if its duration does not reflect the node's speed, because it blocks or is only queued.
    started: Option<Instant>,
    database: DatabaseId,
    /// The only argument that is kept, because others can be values or passwords.
    key: Option<Bytes>,
    /// The number of arguments after the name.
    arguments: usize,
}

impl Monitoring {
    pub(crate) fn new(stats: &GatewayStats) -> Self {
        let of = |spec: &Spec| CommandStats { calls: stats.command(spec.name), ..CommandStats::default() };
        Self { commands: COMMANDS.iter().map(of).collect(), ..Self::default() }
    }

    /// The figures of the root or the placement that a client uses.
    pub(crate) fn overview(&self, client: &Client) -> Arc<OverviewCache> {
        self.overviews.lock().entry(client.placement().cloned()).or_default().clone()
    }

    fn command(&self, spec: &Spec) -> &CommandStats {
        &self.commands[COMMANDS.element_offset(spec).expect("every command is a row of the table")]
    }

    /// Counts the values that a read such as `GET` or `MGET` has found and missed.
    fn count_lookups(&self, reply: &Value) {
        match reply {
            Value::Null => self.misses.add(1),
            Value::Bulk(_) => self.hits.add(1),
            Value::Array(values) => values.iter().for_each(|value| self.count_lookups(value)),
            _ => {}
        }
    }
}

impl Monitor {
    pub(crate) fn new(client: &Client) -> Self {
        let gateway = client.gateway.clone();
        let activity = gateway.monitoring.clients.add(client);
        Self { gateway, activity, running: None, deferred: VecDeque::new() }
    }

    /// Records the start of a request. `spec` is `None` if the request is invalid.
    pub(crate) fn begin(&mut self, spec: Option<&'static Spec>, request: &[Bytes], is_queued: bool) {
        self.running = None;
        let Some(spec) = spec else { return };
        self.gateway.monitoring.command(spec).calls.add(1);
        let mut activity = self.activity.lock();
        activity.command = spec.name;
        activity.at = Instant::now();
        self.running = Some(Call {
            spec,
            started: (!is_queued).then_some(activity.at),
            database: activity.client.database,
            key: first_key(spec, request).cloned(),
            arguments: request.len() - 1,
        });
    }

    /// Shows other connections the settings of this one, and the number of commands since `MULTI`.
    pub(crate) fn publish(&self, client: &Client, queued: Option<usize>) {
        let mut activity = self.activity.lock();
        activity.queued = queued;
        if !activity.client.has_settings_of(client) {
            activity.client = client.clone();
        }
    }

    /// Records whether the running command is waiting for other clients or members.
    pub(crate) fn set_blocked(&mut self, is_blocked: bool) {
        if is_blocked && let Some(call) = &mut self.running {
            call.started = None;
        }
        let was_blocked = std::mem::replace(&mut self.activity.lock().is_blocked, is_blocked);
        recount(&self.gateway.stats().blocked, was_blocked, is_blocked);
    }

    /// Records the numbers of subscribed channels, patterns and shard channels.
    pub(crate) fn set_subscriptions(&self, counts: [usize; 3]) {
        let before = std::mem::replace(&mut self.activity.lock().subscriptions, counts);
        recount(&self.gateway.stats().subscribed, before != [0; 3], counts != [0; 3]);
    }

    pub(crate) fn note_received(&self, bytes: usize) {
        self.gateway.monitoring.input_bytes.add(bytes as u64);
    }

    pub(crate) fn note_sent(&self, bytes: usize) {
        self.gateway.monitoring.output_bytes.add(bytes as u64);
    }

    /// Records the reply to the running command.
    pub(crate) fn finish(&mut self, reply: &Value) {
        let call = self.running.take();
        self.record(call.as_ref(), reply);
    }

    /// Lets later commands begin before the running one has its reply.
    pub(crate) fn defer(&mut self) {
        self.deferred.push_back(self.running.take());
    }

    /// Records the reply to the oldest deferred command.
    pub(crate) fn finish_deferred(&mut self, reply: &Value) {
        let call = self.deferred.pop_front().flatten();
        self.record(call.as_ref(), reply);
    }

    fn record(&self, call: Option<&Call>, reply: &Value) {
        let monitoring = &self.gateway.monitoring;
        if let Value::Error(error) = reply {
            let code = error.text().split(' ').next().filter(|code| ERROR_CODES.contains(code));
            self.gateway.stats().note_error(code.unwrap_or("other"));
        }
        let Some(call) = call else { return };
        let stats = monitoring.command(call.spec);
        if matches!(reply, Value::Error(_)) {
            stats.failures.add(1);
        } else if is_lookup(call.spec) {
            monitoring.count_lookups(reply);
        }
        let Some(duration) = call.started.map(|started| started.elapsed()) else { return };
        stats.nanos.add(duration.as_nanos() as u64);
        self.gateway.stats().note_latency(duration);
        if duration >= slowlog::THRESHOLD {
            let entry = slowlog::Entry::new(call, duration, &self.activity.lock().client);
            monitoring.slowlog.lock().push(entry);
        }
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.set_blocked(false);
        self.set_subscriptions([0; 3]);
        let id = self.activity.lock().client.id;
        self.gateway.monitoring.clients.remove(id);
    }
}

fn recount(connections: &Tally, was_counted: bool, is_counted: bool) {
    if is_counted && !was_counted {
        connections.add(1);
    } else if was_counted && !is_counted {
        connections.subtract(1);
    }
}

fn first_key<'a>(spec: &Spec, request: &'a [Bytes]) -> Option<&'a Bytes> {
    let Handler::Data(data, _) = spec.handler else { return None };
    let KeySpec::Arguments { first, .. } = data.keys else { return None };
    request.get(first)
}

fn is_lookup(spec: &Spec) -> bool {
    let Handler::Data(data, _) = spec.handler else { return false };
    data.flags.contains(&Flag::Read)
        && data.flags.iter().any(|flag| matches!(flag, Flag::ReturnsOne | Flag::ReturnsEach))
}

//! `INFO`, with the fields that monitoring tools and client libraries read.

use polyarch_node::Availability;
use polyarch_redis::{Arguments, ErrorReply, Value};

use super::server::{Client, REDIS_VERSION};
use crate::failover::Service;
use crate::monitor::overview::Overview;
use crate::table::COMMANDS;

/// Returns the fields of a section, separated by spaces.
type Fields = fn(&Client) -> String;

const SECTIONS: &[(&str, Fields)] = &[
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", replication),
    ("Commandstats", commands),
    ("Errorstats", errors),
    ("Cluster", |_| "cluster_enabled:0".to_owned()),
    ("Keyspace", keyspace),
];

const SENTINEL_PORT_SECTIONS: &[(&str, Fields)] = &[("Server", server), ("Clients", clients), ("Sentinel", sentinel)];

pub(crate) fn info(client: &mut Client, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
    let is_named = |name: &str| arguments.all[1..].iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let is_all = is_named("all") || is_named("everything");
    let is_default = arguments.all.len() == 1 || is_named("default");
    let mut sections = Vec::new();
    let known = if client.sentinel_port().is_some() { SENTINEL_PORT_SECTIONS } else { SECTIONS };
    for (name, fields) in known {
        if is_all || is_named(name) || (is_default && *name != "Commandstats") {
            let lines: String = fields(client).split_whitespace().flat_map(|field| [field, "\r\n"]).collect();
            sections.push(format!("# {name}\r\n{lines}"));
        }
    }
    Ok(Value::Text(sections.join("\r\n")))
}

fn overview(client: &Client) -> Overview {
    client.gateway.monitoring.overview(client).get()
}

fn server(client: &Client) -> String {
    let uptime = client.gateway.started.elapsed().as_secs();
    format!(
        "redis_version:{REDIS_VERSION} server_name:polyarch polyarch_version:{} polyarch_server_id:{} \
         redis_mode:{} os:{} arch_bits:{} process_id:{} tcp_port:{} uptime_in_seconds:{uptime} uptime_in_days:{}",
        env!("CARGO_PKG_VERSION"),
        client.connector.server_id(),
        client.mode(),
        std::env::consts::OS,
        usize::BITS,
        std::process::id(),
        client.local.port(),
        uptime / 86_400,
    )
}

fn clients(Client { gateway, .. }: &Client) -> String {
    format!(
        "connected_clients:{} maxclients:{} blocked_clients:{} pubsub_clients:{}",
        gateway.connections.open(),
        gateway.connections.max(),
        gateway.stats().blocked.get(),
        gateway.stats().subscribed.get(),
    )
}

fn sentinel(_: &Client) -> String {
    format!("sentinel_masters:{}", Service::ALL.len())
}

/// `used_memory` and `used_memory_rss` are one measurement, so their ratio is 1.
fn memory(client: &Client) -> String {
    let memory = overview(client).memory;
    let (limit, policy) = client.size_limit();
    let sizes = [
        ("used_memory", memory.used_bytes),
        ("used_memory_rss", memory.used_bytes),
        ("used_memory_peak", memory.peak_bytes),
        ("total_system_memory", memory.machine_bytes),
        ("maxmemory", limit),
    ];
    let sizes = sizes.map(|(name, bytes)| format!("{name}:{bytes} {name}_human:{}", human(bytes))).join(" ");
    format!("{sizes} maxmemory_policy:{policy} mem_fragmentation_ratio:1.00")
}

/// A size as Redis prints it.
fn human(bytes: u64) -> String {
    let units = [('T', 1_u64 << 40), ('G', 1 << 30), ('M', 1 << 20), ('K', 1 << 10)];
    match units.into_iter().find(|(_, size)| bytes >= *size) {
        Some((unit, size)) => format!("{:.2}{unit}", bytes as f64 / size as f64),
        None => format!("{bytes}B"),
    }
}

fn persistence(client: &Client) -> String {
    format!("loading:{} aof_enabled:1", u8::from(client.connector.availability() == Availability::Loading))
}

fn stats(client: &Client) -> String {
    let gateway = &client.gateway;
    let monitoring = &gateway.monitoring;
    let fields: [(&str, u64); _] = [
        ("total_connections_received", gateway.stats().accepted.get()),
        ("total_commands_processed", monitoring.commands.iter().map(|command| command.calls.get()).sum()),
        ("total_net_input_bytes", monitoring.input_bytes.get()),
        ("total_net_output_bytes", monitoring.output_bytes.get()),
        ("rejected_connections", gateway.stats().rejected.get()),
        ("expired_keys", overview(client).expired_records),
        ("evicted_keys", overview(client).evicted_keys),
        ("keyspace_hits", monitoring.hits.get()),
        ("keyspace_misses", monitoring.misses.get()),
        ("total_error_replies", gateway.stats().errors().values().sum()),
        ("acl_access_denied_auth", gateway.stats().failed_logins.get()),
    ];
    fields.map(|(name, value)| format!("{name}:{value}")).join(" ")
}

/// There are no lines `slaveN`, because tools would treat those members as read-only replicas.
fn replication(client: &Client) -> String {
    match client.connector.availability() {
        Availability::ReadWrite => {
            format!("role:master connected_slaves:{}", overview(client).reachable_members)
        }
        Availability::ReadOnly => "role:slave master_link_status:up connected_slaves:0".to_owned(),
        _ => "role:slave master_link_status:down connected_slaves:0".to_owned(),
    }
}

fn commands(client: &Client) -> String {
    let mut fields = String::new();
    if !client.may_inspect() {
        return fields;
    }
    for (spec, stats) in COMMANDS.iter().zip(&client.gateway.monitoring.commands) {
        let calls = stats.calls.get();
        let micros = stats.nanos.get() / 1_000;
        if calls > 0 {
            fields += &format!(
                "cmdstat_{}:calls={calls},usec={micros},usec_per_call={:.2},rejected_calls=0,failed_calls={} ",
                spec.name,
                micros as f64 / calls as f64,
                stats.failures.get(),
            );
        }
    }
    fields
}

fn errors(client: &Client) -> String {
    if !client.may_inspect() {
        return String::new();
    }
    client.gateway.stats().errors().iter().map(|(code, count)| format!("errorstat_{code}:count={count} ")).collect()
}

/// Tools require `avg_ttl`, for which 0 means that it is unknown.
fn keyspace(client: &Client) -> String {
    let mut fields = String::new();
    for (database, stats) in overview(client).databases {
        if stats.keys > 0 && client.may_read(database, b"") {
            fields += &format!("db{}:keys={},expires={},avg_ttl=0 ", database.index(), stats.keys, stats.expiring_keys);
        }
    }
    fields
}

//! `SENTINEL`, and the commands of the Sentinel port.
//!
//! On the data port, a node names itself as the master of a service while it can serve that, and otherwise names none. The
//! client then asks the next node of its list. Naming another node there could send it to an address that it cannot reach.

use polyarch_redis::{Arguments, ErrorReply, Value, echoed};

use super::server::{self, Client, unknown_subcommand};
use crate::failover::{Master, Service};
use crate::sentinel_port::SentinelPort;
use crate::table::Spec;

const SENTINEL_PORT_COMMANDS: [&str; 13] = [
    "auth",
    "client",
    "hello",
    "info",
    "ping",
    "psubscribe",
    "punsubscribe",
    "quit",
    "reset",
    "role",
    "sentinel",
    "subscribe",
    "unsubscribe",
];

impl Service {
    pub(super) const ALL: [Self; 2] = [Self::ActiveActive, Self::Certified];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::ActiveActive => "polyarch",
            Self::Certified => "polyarch-certified",
        }
    }

    fn named(name: &[u8]) -> Result<Self, ErrorReply> {
        Self::ALL.into_iter().find(|service| service.name().as_bytes() == name).ok_or_else(|| {
            ErrorReply::new(format_args!(
                "No such master with that name: '{}'. Use 'polyarch', or 'polyarch-certified' for a certified database",
                echoed(name)
            ))
        })
    }

    pub(super) fn master(self, client: &Client) -> Option<Master> {
        match client.sentinel_port() {
            Some(port) => port.master(self, &client.connector),
            None => self.is_served_by(&client.connector).then(|| this_node(client)),
        }
    }

    /// Records that a client has looked the service up, and returns its master.
    fn look_up(self, client: &mut Client) -> Result<Master, ErrorReply> {
        client.uses_sentinel = true;
        if self == Self::Certified {
            client.gateway.sentinel_hosts.insert(client.peer.ip());
        }
        let master = self.master(client);
        client.declined = master.is_none().then_some(self);
        master.ok_or_else(|| {
            let cause = match self {
                Self::ActiveActive => "accepts no writes",
                Self::Certified => "accepts no writes or has no quorum",
            };
            ErrorReply::new(format_args!("no master for '{}': this node {cause}. Ask another node", self.name()))
        })
    }
}

impl Client {
    /// The Sentinel port, if the client is connected to that.
    pub(super) fn sentinel_port(&self) -> Option<&SentinelPort> {
        self.gateway.sentinel_port.as_ref().filter(|sentinel| sentinel.port == self.local.port())
    }

    /// The mode in `HELLO` and `INFO`.
    pub(super) fn mode(&self) -> &'static str {
        if self.sentinel_port().is_some() { "sentinel" } else { "standalone" }
    }

    pub(super) fn check_port(&self, spec: &Spec) -> Result<(), ErrorReply> {
        if self.sentinel_port().is_none() || SENTINEL_PORT_COMMANDS.contains(&spec.name) {
            return Ok(());
        }
        Err(ErrorReply::new(format_args!(
            "unknown command '{}'. This is a Sentinel port, which serves no data; connect to the master that it names",
            spec.name
        )))
    }
}

pub(crate) fn sentinel(client: &mut Client, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
    match (arguments.keyword(1).as_str(), &arguments.all[2..]) {
        ("get-master-addr-by-name", [name]) => match Service::named(name)?.look_up(client) {
            Ok(master) => Ok(Value::Array(vec![Value::bulk(master.host), Value::bulk(master.port)])),
            // Redisson gives up after nil, and Ruby's `redis` 4, which uses the data port, after an error.
            Err(error) if client.sentinel_port().is_some() => Err(error),
            Err(_) => Ok(Value::NullArray),
        },
        ("masters", []) => {
            let entries = Service::ALL.map(|service| describe(service, service.look_up(client).ok(), client));
            Ok(Value::Array(entries.into()))
        }
        // node-redis asks the next node after an error, and the same one again after `s_down`.
        ("master", [name]) => {
            let service = Service::named(name)?;
            Ok(describe(service, Some(service.look_up(client)?), client))
        }
        ("sentinels", [name]) => Service::named(name).map(|_| Value::Array(other_sentinels(client))),
        // Libraries would read from replicas, and a node that accepts writes reports itself as a master.
        ("replicas" | "slaves", [name]) => Service::named(name).map(|_| Value::Array(Vec::new())),
        (known @ ("get-master-addr-by-name" | "masters" | "master" | "sentinels" | "replicas" | "slaves"), _) => {
            Err(ErrorReply::arity(&format!("sentinel|{known}")))
        }
        _ => Err(unknown_subcommand(arguments, "GET-MASTER-ADDR-BY-NAME, MASTER, MASTERS, REPLICAS and SENTINELS")),
    }
}

pub(crate) fn role(client: &mut Client, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
    if client.sentinel_port().is_none() {
        return server::role(client, arguments);
    }
    let names = Service::ALL.map(|service| Value::bulk(service.name()));
    Ok(Value::Array(vec![Value::bulk("sentinel"), Value::Array(names.into())]))
}

/// Without a master, describes this node as down. Sentinel returns all fields as strings.
fn describe(service: Service, master: Option<Master>, client: &Client) -> Value {
    let flags = if master.is_some() { "master" } else { "s_down,o_down,master" };
    let master = master.unwrap_or_else(|| this_node(client));
    Value::map([
        ("name", Value::bulk(service.name())),
        ("ip", Value::bulk(master.host)),
        ("port", Value::bulk(master.port)),
        ("runid", run_id(master.server_id)),
        ("flags", Value::bulk(flags)),
        ("role-reported", Value::bulk("master")),
        ("num-slaves", Value::bulk(0)),
        ("num-other-sentinels", Value::bulk(other_sentinels(client).len())),
        ("quorum", Value::bulk(1)),
    ])
}

/// The data port lists none, because each of them would name another master.
fn other_sentinels(client: &Client) -> Vec<Value> {
    if client.sentinel_port().is_none() {
        return Vec::new();
    }
    let notices = client.connector.other_sentinels().into_iter();
    let entries = notices.map(|(server_id, notice)| {
        Value::map([
            ("name", run_id(server_id)),
            ("ip", Value::bulk(notice.host)),
            ("port", Value::bulk(notice.sentinel_port)),
            ("runid", run_id(server_id)),
            ("flags", Value::bulk("sentinel")),
        ])
    });
    entries.collect()
}

fn run_id(server_id: u32) -> Value {
    Value::bulk(format_args!("{server_id:040x}"))
}

/// This node, at the address that a client reaches. A TLS client verifies the host, so it gets the name that it has asked for.
fn this_node(client: &Client) -> Master {
    let server_id = client.connector.server_id();
    if let Some((host, port)) = client.connector.settings().redis.announced() {
        return Master { server_id, host: host.to_owned(), port };
    }
    let host = client.server_name.clone().unwrap_or_else(|| client.local.ip().to_canonical().to_string());
    Master { server_id, host, port: client.sentinel_port().map_or(client.local.port(), |port| port.data_port) }
}

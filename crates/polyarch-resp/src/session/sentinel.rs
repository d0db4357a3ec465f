//! `SENTINEL`: a node names itself as the master of a service while it can serve that, and otherwise names none. The client
//! then asks the next node of its list.

use polyarch_redis::{Arguments, ErrorReply, Value, echoed};

use super::server::{Client, unknown_subcommand};
use crate::failover::Service;

impl Service {
    const ALL: [Self; 2] = [Self::ActiveActive, Self::Certified];

    fn name(self) -> &'static str {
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

    /// Records that a client has looked the service up, and returns whether this node is its master.
    fn look_up(self, client: &mut Client) -> bool {
        client.uses_sentinel = true;
        if self == Self::Certified {
            client.gateway.sentinel_hosts.insert(client.peer.ip());
        }
        let is_master = self.is_served_by(&client.connector);
        client.declined = (!is_master).then_some(self);
        is_master
    }
}

pub(crate) fn sentinel(client: &mut Client, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
    match (arguments.keyword(1).as_str(), &arguments.all[2..]) {
        // Some libraries give up after an error, and all understand nil.
        ("get-master-addr-by-name", [name]) => {
            let is_master = Service::named(name)?.look_up(client);
            Ok(if is_master { Value::Array(address(client).into()) } else { Value::NullArray })
        }
        ("masters", []) => Ok(Value::Array(Service::ALL.map(|service| describe(service, client)).into())),
        ("master", [name]) => Ok(describe(Service::named(name)?, client)),
        // A node does not know the gateways of the others.
        ("sentinels" | "replicas" | "slaves", [name]) => Service::named(name).map(|_| Value::Array(Vec::new())),
        (known @ ("get-master-addr-by-name" | "masters" | "master" | "sentinels" | "replicas" | "slaves"), _) => {
            Err(ErrorReply::arity(&format!("sentinel|{known}")))
        }
        _ => Err(unknown_subcommand(arguments, "GET-MASTER-ADDR-BY-NAME, MASTER, MASTERS, REPLICAS and SENTINELS")),
    }
}

/// Sentinel returns all fields as strings.
fn describe(service: Service, client: &mut Client) -> Value {
    let flags = if service.look_up(client) { "master" } else { "s_down,o_down,master" };
    let [host, port] = address(client);
    Value::map([
        ("name", Value::bulk(service.name())),
        ("ip", host),
        ("port", port),
        ("runid", Value::bulk(format_args!("{:040x}", client.connector.server_id()))),
        ("flags", Value::bulk(flags)),
        ("role-reported", Value::bulk("master")),
        ("num-slaves", Value::bulk(0)),
        ("num-other-sentinels", Value::bulk(0)),
        ("quorum", Value::bulk(1)),
    ])
}

/// The host and the port at which a client reaches this node. A TLS client verifies the host, so it gets the name that it
/// has asked for.
fn address(client: &Client) -> [Value; 2] {
    if let Some((host, port)) = client.connector.settings().redis.announced() {
        return [Value::bulk(host), Value::bulk(port)];
    }
    let host = client.server_name.as_ref().map_or_else(|| Value::bulk(client.local.ip().to_canonical()), Value::bulk);
    [host, Value::bulk(client.local.port())]
}

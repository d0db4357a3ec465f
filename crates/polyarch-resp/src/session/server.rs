//! Commands about the connection and the server, which need no request to the node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use polyarch_node::Availability;
use polyarch_protocol::redis::DatabaseId;
use polyarch_redis::{Arguments, ErrorReply, Flag, KeySpec, Value, echoed, matches};

use crate::Gateway;
use crate::table::{COMMANDS, Handler, Spec};

/// The version of Redis whose behaviour the gateway has. Clients choose features by it.
pub(super) const REDIS_VERSION: &str = "7.2.4";
const LABEL_BYTES_MAX: usize = 256;

/// The settings of one connection.
#[derive(Clone)]
pub(crate) struct Client {
    gateway: Arc<Gateway>,
    pub(super) id: i64,
    pub(super) peer: SocketAddr,
    local: SocketAddr,
    since: Instant,
    pub(super) database: DatabaseId,
    pub(super) is_resp3: bool,
    pub(super) name: String,
    pub(super) user: String,
    library: String,
    library_version: String,
}

impl Client {
    pub(crate) fn new(gateway: Arc<Gateway>, peer: SocketAddr, local: SocketAddr) -> Self {
        let (id, since) = (gateway.accepted.fetch_add(1, Ordering::Relaxed) + 1, Instant::now());
        let (database, is_resp3, name, user, library, library_version) = Default::default();
        Self { gateway, id, peer, local, since, database, is_resp3, name, user, library, library_version }
    }

    pub(super) fn protocol(&self) -> i64 {
        if self.is_resp3 { 3 } else { 2 }
    }

    /// Load balancers send writes to a master, so a node that rejects them reports itself as a replica.
    pub(super) fn is_master(&self) -> bool {
        self.gateway.connector.availability() == Availability::ReadWrite
    }

    fn describe(&self) -> String {
        let Self { id, peer, local, name, user, library, library_version, .. } = self;
        let (age, database, protocol) = (self.since.elapsed().as_secs(), self.database.index(), self.protocol());
        format!(
            "id={id} addr={peer} laddr={local} name={name} age={age} idle=0 flags=N db={database} sub=0 psub=0 multi=-1 \
             cmd=client|info user={user} resp={protocol} lib-name={library} lib-ver={library_version}\n"
        )
    }
}

pub(crate) fn ping(_: &mut Client, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
    match arguments.all {
        [_] => Ok(Value::status("PONG")),
        [_, message] => Ok(Value::Bulk(message.clone())),
        _ => Err(ErrorReply::arity("ping")),
    }
}

pub(crate) fn select(client: &mut Client, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
    let database = u8::try_from(arguments.integer(1)?).ok().and_then(|index| index.try_into().ok());
    client.database = database.ok_or(ErrorReply::fixed("ERR DB index is out of range"))?;
    Ok(Value::OK)
}

pub(crate) fn time(_: &mut Client, _: Arguments<'_>) -> Result<Value, ErrorReply> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(Value::Array(vec![Value::bulk(now.as_secs()), Value::bulk(now.subsec_micros())]))
}

pub(crate) fn client(client: &mut Client, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
    match (arguments.keyword(1).as_str(), &arguments.all[2..]) {
        ("id", []) => return Ok(Value::Integer(client.id)),
        ("info", []) => return Ok(Value::Text(client.describe())),
        ("getname", []) => return Ok(if client.name.is_empty() { Value::Null } else { Value::bulk(&client.name) }),
        ("setname", [name]) => client.name = label(name)?,
        ("setinfo", [option, value]) => match arguments.keyword(2).as_str() {
            "lib-name" => client.library = label(value)?,
            "lib-ver" => client.library_version = label(value)?,
            _ => return Err(ErrorReply::new(format_args!("Unrecognized option '{}'", echoed(option)))),
        },
        (known @ ("id" | "info" | "getname" | "setname" | "setinfo"), _) => {
            return Err(ErrorReply::arity(&format!("client|{known}")));
        }
        _ => return Err(unknown_subcommand(arguments, "GETNAME, ID, INFO, SETINFO and SETNAME")),
    }
    Ok(Value::OK)
}

pub(crate) fn config(client: &mut Client, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
    let patterns: Vec<Vec<u8>> = match (arguments.keyword(1).as_str(), &arguments.all[2..]) {
        ("get", []) => return Err(ErrorReply::arity("config|get")),
        ("get", patterns) => patterns.iter().map(|pattern| pattern.to_ascii_lowercase()).collect(),
        _ => return Err(unknown_subcommand(arguments, "GET")),
    };
    let settings = [
        ("appendonly", Value::bulk("yes")),
        ("databases", Value::bulk(DatabaseId::all().count())),
        ("maxclients", Value::bulk(client.gateway.connections.max())),
        ("maxmemory", Value::bulk(0)),
        ("maxmemory-policy", Value::bulk("noeviction")),
        ("save", Value::bulk("")),
        ("timeout", Value::bulk(0)),
    ];
    Ok(Value::map(
        settings.into_iter().filter(|(name, _)| patterns.iter().any(|pattern| matches(pattern, name.as_bytes()))),
    ))
}

pub(crate) fn info(client: &mut Client, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
    let Gateway { connector, connections, accepted, started, .. } = &*client.gateway;
    let server = format!(
        "redis_version:{REDIS_VERSION} server_name:polyarch polyarch_version:{} polyarch_server_id:{} \
         redis_mode:standalone arch_bits:{} process_id:{} tcp_port:{} uptime_in_seconds:{}",
        env!("CARGO_PKG_VERSION"),
        connector.server_id(),
        usize::BITS,
        std::process::id(),
        client.local.port(),
        started.elapsed().as_secs(),
    );
    let availability = connector.availability();
    let replication = match availability {
        Availability::ReadWrite => "role:master connected_slaves:0",
        Availability::ReadOnly => "role:slave master_link_status:up connected_slaves:0",
        _ => "role:slave master_link_status:down connected_slaves:0",
    };
    let sections: [(&str, &str); _] = [
        ("Server", &server),
        ("Clients", &format!("connected_clients:{} maxclients:{}", connections.open(), connections.max())),
        ("Memory", "maxmemory:0 maxmemory_policy:noeviction"),
        ("Persistence", &format!("loading:{} aof_enabled:1", u8::from(availability == Availability::Loading))),
        ("Stats", &format!("total_connections_received:{}", accepted.load(Ordering::Relaxed))),
        ("Replication", replication),
        ("Cluster", "cluster_enabled:0"),
    ];
    let is_named = |name: &str| arguments.all[1..].iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let is_all = arguments.all.len() == 1 || ["all", "default", "everything"].into_iter().any(is_named);
    let selected = sections.iter().filter(|(name, _)| is_all || is_named(name));
    let texts: Vec<String> =
        selected.map(|(name, fields)| format!("# {name}\r\n{}\r\n", fields.replace(' ', "\r\n"))).collect();
    Ok(Value::Text(texts.join("\r\n")))
}

/// A node has no single master and no replication offset, so those fields are empty.
pub(crate) fn role(client: &mut Client, _: Arguments<'_>) -> Result<Value, ErrorReply> {
    let state = match client.gateway.connector.availability() {
        Availability::ReadWrite => {
            return Ok(Value::Array(vec![Value::bulk("master"), Value::Integer(0), Value::Array(Vec::new())]));
        }
        Availability::ReadOnly => "connected",
        Availability::Loading => "sync",
        _ => "connect",
    };
    let fields = vec![Value::bulk("slave"), Value::bulk(""), Value::Integer(0), Value::bulk(state), Value::Integer(0)];
    Ok(Value::Array(fields))
}

/// Without `COMMAND DOCS`, `redis-cli` uses its built-in help.
pub(crate) fn command(_: &mut Client, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
    let named = |name: &Bytes| Spec::named(name).map_or(Value::Null, describe);
    match (arguments.keyword(1).as_str(), &arguments.all[1..]) {
        (_, []) | ("info", [_]) => Ok(Value::Array(COMMANDS.iter().map(describe).collect())),
        ("info", [_, names @ ..]) => Ok(Value::Array(names.iter().map(named).collect())),
        ("count", [_]) => Ok(Value::Integer(COMMANDS.len() as i64)),
        ("list", [_]) => Ok(Value::Array(COMMANDS.iter().map(|spec| Value::bulk(spec.name)).collect())),
        _ => Err(unknown_subcommand(arguments, "COUNT, INFO and LIST")),
    }
}

fn describe(spec: &Spec) -> Value {
    let data = if let Handler::Data(data, _) = spec.handler { Some(data) } else { None };
    let flag = data.map(|data| if data.flags.contains(&Flag::Write) { "write" } else { "readonly" });
    let keys = match data.map(|data| data.keys) {
        Some(KeySpec::Arguments { first, last, step }) => [first as i64, last as i64, step as i64],
        Some(KeySpec::Counted { has_target: true, .. }) => [1; 3],
        Some(KeySpec::Counted { .. } | KeySpec::Streams | KeySpec::Readable | KeySpec::Database) | None => [0; 3],
    };
    let mut fields = vec![
        Value::bulk(spec.name),
        Value::Integer(spec.arity),
        Value::Set(flag.map(Value::status).into_iter().collect()),
    ];
    fields.extend(keys.map(Value::Integer));
    // ACL categories, tips, key specifications and subcommands.
    fields.resize(10, Value::Set(Vec::new()));
    Value::Array(fields)
}

/// A name that cannot forge a field of `CLIENT INFO`.
pub(super) fn label(text: &[u8]) -> Result<String, ErrorReply> {
    match text.len() <= LABEL_BYTES_MAX && text.iter().all(u8::is_ascii_graphic) {
        true => Ok(String::from_utf8_lossy(text).into_owned()),
        false => Err(ErrorReply::new(format_args!(
            "a name can have up to {LABEL_BYTES_MAX} printable ASCII characters, and no spaces"
        ))),
    }
}

fn unknown_subcommand(arguments: Arguments<'_>, supported: &str) -> ErrorReply {
    ErrorReply::new(format_args!("unknown subcommand '{}'. Polyarch supports {supported}", echoed(&arguments.all[1])))
}

//! Commands about the connection and the server, which need no request to the node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::api::users::Access;
use polyarch_node::{Availability, Connector, Permissions, PlacementName, Principal};
use polyarch_redis::{Arguments, ErrorReply, Flag, KeySpec, Value, echoed, matches};

use crate::Gateway;
use crate::cursors::Cursors;
use crate::errors::{NO_AUTH, refused};
use crate::failover::Service;
use crate::monitor::{clients, slowlog};
use crate::table::{COMMANDS, Handler, Spec};

/// The version of Redis whose behaviour the gateway has. Clients choose features by it.
pub(super) const REDIS_VERSION: &str = "7.2.4";
const LABEL_BYTES_MAX: usize = 256;
const EVENTS_SETTING: &str = "notify-keyspace-events";

/// The settings of one connection.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) id: i64,
    pub(crate) peer: SocketAddr,
    pub(crate) local: SocketAddr,
    /// The host name in the TLS handshake.
    pub(super) server_name: Option<String>,
    /// Whether this connection has looked up a Sentinel service.
    pub(super) uses_sentinel: bool,
    /// The service of the last lookup, if this node named no master.
    pub(super) declined: Option<Service>,
    pub(crate) since: Instant,
    pub(crate) database: DatabaseId,
    pub(super) is_resp3: bool,
    pub(crate) name: String,
    pub(super) principal: Option<Principal>,
    /// The user's [generation](Permissions::generation) at the login.
    pub(super) generation: u32,
    /// For the root or the placement of the login.
    pub(super) connector: Connector,
    pub(crate) library: String,
    pub(crate) library_version: String,
}

impl Client {
    pub(crate) fn new(gateway: Arc<Gateway>, peer: SocketAddr, local: SocketAddr, server_name: Option<&str>) -> Self {
        let (id, since) = (gateway.accepted.fetch_add(1, Ordering::Relaxed) + 1, Instant::now());
        let (database, is_resp3, name, principal, library, library_version) = Default::default();
        let connector = gateway.connector.clone();
        Self {
            gateway,
            connector,
            id,
            peer,
            local,
            server_name: server_name.map(str::to_owned),
            uses_sentinel: false,
            declined: None,
            since,
            database,
            is_resp3,
            name,
            principal,
            generation: 0,
            library,
            library_version,
        }
    }

    pub(crate) fn protocol(&self) -> i64 {
        if self.is_resp3 { 3 } else { 2 }
    }

    /// Load balancers send writes to a master, so a node that rejects them reports itself as a replica.
    pub(super) fn is_master(&self) -> bool {
        self.connector.availability() == Availability::ReadWrite
    }

    /// `maxmemory` and `maxmemory-policy` of the selected database. `allkeys-lru` is the nearest name that Redis has, and
    /// makes queue libraries warn.
    pub(super) fn size_limit(&self) -> (u64, &'static str) {
        let limit = self.connector.size_limit(self.database.keyspace());
        limit.map_or((0, "noeviction"), |bytes| (bytes, "allkeys-lru"))
    }

    /// Empty until the client has logged in.
    pub(crate) fn user(&self) -> &str {
        self.principal.as_ref().map_or("", Principal::name)
    }

    /// The user's name and generation. A new user with the name of a removed one has another identity.
    pub(crate) fn identity(&self) -> (&str, u32) {
        (self.user(), self.generation)
    }

    /// `None` for the root. Clients of different placements see nothing of each other.
    pub(crate) fn placement(&self) -> Option<&PlacementName> {
        self.principal.as_ref()?.placement()
    }

    pub(super) fn cursors(&self) -> Cursors<'_> {
        self.gateway.cursors.of(self.placement())
    }

    /// Whether the client has the role `operate` or `admin`.
    pub(crate) fn is_operator(&self) -> bool {
        self.permissions().is_some_and(|permissions| permissions.role().is_some())
    }

    pub(super) fn may_inspect(&self) -> bool {
        self.permissions().is_some_and(|permissions| permissions.may_inspect())
    }

    /// Whether the client may read all keys that start with `prefix`.
    pub(crate) fn may_read(&self, database: DatabaseId, prefix: &[u8]) -> bool {
        self.permissions().is_some_and(|permissions| permissions.allows(database.keyspace(), prefix, Access::Read))
    }

    pub(crate) fn has_settings_of(&self, other: &Self) -> bool {
        (self.database, self.is_resp3, self.identity()) == (other.database, other.is_resp3, other.identity())
            && self.placement() == other.placement()
            && [&self.name, &self.library, &self.library_version]
                == [&other.name, &other.library, &other.library_version]
    }

    fn permissions(&self) -> Option<Permissions> {
        self.principal.as_ref().map(Principal::permissions)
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
        ("info", []) => return Ok(clients::info(client)),
        ("list", _) => return clients::list(client, arguments),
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
        _ => return Err(unknown_subcommand(arguments, "GETNAME, ID, INFO, LIST, SETINFO and SETNAME")),
    }
    Ok(Value::OK)
}

pub(crate) fn config(client: &mut Client, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
    let patterns: Vec<Vec<u8>> = match (arguments.keyword(1).as_str(), &arguments.all[2..]) {
        ("get", []) => return Err(ErrorReply::arity("config|get")),
        ("get", patterns) => patterns.iter().map(|pattern| pattern.to_ascii_lowercase()).collect(),
        ("set", _) => return set_config(client, arguments),
        _ => return Err(unknown_subcommand(arguments, "GET and SET")),
    };
    let event_flags = client.principal.as_ref().map(Connector::event_flags).unwrap_or_default();
    let (limit, policy) = client.size_limit();
    let settings = [
        ("appendonly", Value::bulk("yes")),
        ("databases", Value::bulk(DatabaseId::all().count())),
        ("maxclients", Value::bulk(client.gateway.connections.max())),
        ("maxmemory", Value::bulk(limit)),
        ("maxmemory-policy", Value::bulk(policy)),
        (EVENTS_SETTING, Value::bulk(event_flags)),
        ("save", Value::bulk("")),
        ("slowlog-log-slower-than", Value::bulk(slowlog::THRESHOLD.as_micros())),
        ("slowlog-max-len", Value::bulk(slowlog::ENTRIES_MAX)),
        ("timeout", Value::bulk(0)),
    ];
    Ok(Value::map(
        settings.into_iter().filter(|(name, _)| patterns.iter().any(|pattern| matches(pattern, name.as_bytes()))),
    ))
}

fn set_config(client: &Client, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
    let (pairs @ [.., [_, value]], []) = arguments.all[2..].as_chunks() else {
        return Err(ErrorReply::arity("config|set"));
    };
    if let Some([name, _]) = pairs.iter().find(|[name, _]| !name.eq_ignore_ascii_case(EVENTS_SETTING.as_bytes())) {
        return Err(ErrorReply::new(format_args!(
            "CONFIG SET changes only {EVENTS_SETTING}, not '{}'. Other settings are in the node's configuration file",
            echoed(name)
        )));
    }
    let flags = String::from_utf8_lossy(value).parse().map_err(|problem| {
        ErrorReply::new(format_args!("CONFIG SET failed (possibly related to argument '{EVENTS_SETTING}') - {problem}"))
    })?;
    Connector::set_event_flags(client.principal.as_ref().ok_or(NO_AUTH)?, flags).map_err(refused)?;
    Ok(Value::OK)
}

/// A node has no single master and no replication offset, so those fields are empty.
pub(crate) fn role(client: &mut Client, _: Arguments<'_>) -> Result<Value, ErrorReply> {
    let state = match client.connector.availability() {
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
        Some(KeySpec::Arguments { last: 0, .. }) => [0; 3],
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

pub(crate) fn unknown_subcommand(arguments: Arguments<'_>, supported: &str) -> ErrorReply {
    ErrorReply::new(format_args!("unknown subcommand '{}'. Polyarch supports {supported}", echoed(&arguments.all[1])))
}

//! The settings of the gateways: `[redis]` and `[http]`.

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::path::PathBuf;

use polyarch_model::api::redis::DatabaseId;
use polyarch_model::api::users::Access;
use polyarch_model::limits::RedisLimits;
use polyarch_protocol::INDEX_BYTES_DEFAULT;
use polyarch_redis::EventFlags;
use polyarch_transport::CredentialsError;
use polyarch_transport::tcp::ServerCertificate;
use serde::Deserialize;

use super::jwt::JwtConfig;
use super::settings::NodeSettings;

/// A protocol that a node can serve over TCP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Gateway {
    /// The Redis protocol.
    Redis,
    /// The HTTP API and the console.
    Http,
}

impl Gateway {
    /// All gateways.
    pub const ALL: &[Self] = &[Self::Redis, Self::Http];

    /// The name of its table in the configuration file.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Redis => "redis",
            Self::Http => "http",
        }
    }

    /// Its settings.
    pub fn config(self, settings: &NodeSettings) -> &GatewayConfig {
        match self {
            Self::Redis => &settings.redis,
            Self::Http => &settings.http,
        }
    }
}

/// `[redis]` or `[http]`
///
/// Clients log in as users, also on loopback, unless `anonymous_role` is set: see `docs/deployment/users.md`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct GatewayConfig {
    /// The gateway's TCP address. With port 0 the system chooses a port, and the node logs it. Default: none, which
    /// disables the gateway.
    pub listen: Option<SocketAddr>,
    /// The role of clients without credentials, in all keyspaces. Default: none.
    pub anonymous_role: Option<Access>,
    /// Whether connections require TLS 1.2 or 1.3. Client certificates are optional. Default `false`.
    pub tls: bool,
    /// The server's certificate chain (PEM), from any CA. A node's certificate contains no host name, so most clients
    /// need one from `polyarch certs gateway`. Default: the node's certificate.
    pub cert: Option<PathBuf>,
    /// The private key of `cert` (PEM). Default: the node's key.
    pub key: Option<PathBuf>,
    /// Allows an address other than loopback without TLS. Default `false`.
    pub plaintext: bool,
    /// The maximum number of connections. Further clients receive an error. Default 3,000.
    ///
    /// The gateways share the file descriptors that storage and metrics do not need: three quarters of the process's
    /// limit, less 480. If that is too few, the node logs the lower limit at startup.
    pub connections_max: usize,
    /// `[http]` only: additional host names, without ports, that requests may be addressed to. The names in `cert` are
    /// always allowed.
    ///
    /// A request's `Host` can also be an IP address or `localhost`. Any other request is rejected.
    pub allowed_hosts: Vec<String>,
    /// `[http]` only: the origins, such as `https://app.example.com`, whose pages may call the API: see
    /// `docs/clients/http.md#pages-of-other-sites`.
    ///
    /// A request's `Origin` must have the same host and port as its `Host`, or be in this list. The only wildcard is
    /// the port of a loopback host, as in `http://localhost:*`.
    ///
    /// `polyarch dev` allows all pages on `localhost`, `127.0.0.1` and `[::1]`. To prevent that, set
    /// `allowed_origins = []` in its nodes' files.
    pub allowed_origins: Vec<String>,
    /// `[http]` only: the issuer whose JSON Web Tokens are accepted. Default: none.
    pub jwt: Option<JwtConfig>,
    /// `[redis]` only: the numbers of the databases that never raise `conflict-rate` on this node. It applies even
    /// without `listen`.
    pub cache_databases: Vec<DatabaseId>,
    /// `[redis]` only: the memory for the indexes of collections, in MiB. It applies even without `listen`.
    ///
    /// An element takes about 70 bytes and its name, or 200 bytes and its name in a sorted set or stream. An index
    /// keeps at most 32 KiB of a name. Beyond this setting, the least recently used indexes are dropped.
    ///
    /// The index of a list, sorted set or stream stays while it is in use, however large it is. The alarm `memory-low`
    /// then applies on both backends. A hash or set that alone exceeds this setting is scanned instead, except for
    /// random picks.
    pub index_mib: u32,
    /// `[redis]` only: the time for the scripts and commands of one request, in milliseconds. It applies even without
    /// `listen`. Default 30,000.
    ///
    /// Outside `MULTI` and scripts, a single write has no time limit. On a paused or overloaded host, a script gets at
    /// least 2 % of this time as CPU time. See `docs/reference/redis-scripts.md#long-scripts`.
    pub script_ms_max: Option<NonZeroU16>,
    /// `[redis]` only: the maximum value size, in bytes. It applies even without `listen`. Default: the maximum, or
    /// `limits.value_bytes_max` if that is below its own default.
    ///
    /// A value is one string, field or element.
    pub value_bytes_max: Option<usize>,
    /// `[redis]` only: the maximum number of values that one command, transaction or script writes. It applies even
    /// without `listen`. Default: the maximum, or `limits.changes_max` if that is below its own default.
    ///
    /// Each key and element that is written counts. Deleted keys and elements count only towards the maximum of
    /// 2,000,000, and not towards a lower setting.
    pub changes_max: Option<usize>,
    /// `[redis]` only: the maximum size of the changes of one command, transaction or script, in bytes. It applies even
    /// without `listen`. Default: the maximum, or `limits.write_set_bytes_max` if that is below its own default.
    ///
    /// The size is that of the keys and values of the changes, and about 60 bytes more for each change.
    pub write_set_bytes_max: Option<usize>,
    /// `[redis]` only: the `HOST:PORT` that Sentinel clients are sent to. Default: the address that the client used.
    ///
    /// Without this setting, a node names the IP address and the port on which the request arrived. A TLS client that
    /// has sent a host name (SNI) gets that name instead, so the certificate in `cert` must cover the name of each
    /// node. In Kubernetes, give clients the names of the pods, and not that of a Service.
    ///
    /// Set it behind NAT or a port mapping. It can have placeholders, such as `{hostname}`.
    pub announce: Option<String>,
    /// `[redis]` only: the TCP address of the Sentinel port (`docs/reference/redis-certified.md#the-sentinel-port`),
    /// with the IP address of `listen`. Default: none.
    ///
    /// The port shares the gateway's users, TLS settings and connection limit. A node that listens on all addresses
    /// also needs `announce`. The other nodes list its Sentinel port under the announced host, so a port mapping must
    /// keep that port's number.
    ///
    /// Each node with a Sentinel port announces that port to all members. In a large cluster, give such a port to only
    /// a few nodes.
    pub sentinel_listen: Option<SocketAddr>,
    /// `[redis]` only: the keyspace notifications that subscribers receive, as Redis's letters, such as `"KEA"`.
    /// `CONFIG SET` changes them until the next restart. Default: none.
    pub notify_keyspace_events: String,
}

impl Default for GatewayConfig {
    fn default() -> Self {
        let (listen, anonymous_role, cert, key, allowed_hosts, cache_databases) = Default::default();
        Self {
            listen,
            anonymous_role,
            tls: false,
            cert,
            key,
            plaintext: false,
            connections_max: 3_000,
            allowed_hosts,
            allowed_origins: Vec::new(),
            jwt: None,
            cache_databases,
            index_mib: (INDEX_BYTES_DEFAULT >> 20) as u32,
            script_ms_max: None,
            value_bytes_max: None,
            changes_max: None,
            write_set_bytes_max: None,
            announce: None,
            sentinel_listen: None,
            notify_keyspace_events: String::new(),
        }
    }
}

impl GatewayConfig {
    /// Loads `cert` and `key`, if the gateway is enabled and has them.
    ///
    /// # Errors
    /// If the files are not a certificate and its key. An expired certificate only raises an alarm.
    pub fn certificate(&self) -> Result<Option<ServerCertificate>, CredentialsError> {
        let files = self.listen.and(self.cert.as_ref()).zip(self.key.as_ref());
        files.map(|(cert, key)| ServerCertificate::load_ignoring_dates(cert, key)).transpose()
    }

    /// Whether the gateway listens on an address other than loopback.
    pub fn is_exposed(&self) -> bool {
        self.listen.is_some_and(|address| !address.ip().to_canonical().is_loopback())
    }

    /// The host and the port of `announce`, if that is set and valid. An IPv6 address has no brackets.
    pub fn announced(&self) -> Option<(&str, u16)> {
        let announce = self.announce.as_deref()?;
        let (host, port) = announce.rsplit_once(':')?;
        let is_valid = match announce.parse::<SocketAddr>() {
            Ok(address) => !address.ip().is_unspecified(),
            Err(_) => is_host(host) && !host.contains([':', '[', ']']),
        };
        let port: NonZeroU16 = port.parse().ok()?;
        is_valid.then(|| (host.trim_matches(['[', ']']), port.get()))
    }

    /// The flags of `notify_keyspace_events`, if that is valid.
    pub(crate) fn key_events(&self) -> EventFlags {
        self.notify_keyspace_events.parse().unwrap_or_default()
    }

    /// Why the settings are invalid, if they are. The text follows the name of the table.
    pub fn problem(&self) -> Option<String> {
        if let Some(host) = self.allowed_hosts.iter().find(|host| !is_host(host)) {
            return Some(format!(
                "has {host:?} in `allowed_hosts`; write a host name without a scheme, port or wildcard"
            ));
        }
        if let Some(origin) = self.allowed_origins.iter().find(|origin| !is_origin(origin)) {
            return Some(format!(
                "has {origin:?} in `allowed_origins`; write an origin as browsers send it, such as \
                 \"https://app.example.com\": without a path, a final slash or the scheme's default port. The only \
                 wildcard is the port of a loopback host, as in \"http://localhost:*\""
            ));
        }
        if let Some(announce) = self.announce.as_ref().filter(|_| self.announced().is_none()) {
            return Some(format!(
                "has {announce:?} as `announce`; write the HOST:PORT at which clients reach this node, such as \
                 \"db-1.example.com:6379\""
            ));
        }
        if let Some(problem) = self.sentinel_problem() {
            return Some(problem.to_owned());
        }
        if let Err(problem) = self.notify_keyspace_events.parse::<EventFlags>() {
            return Some(format!("has an invalid `notify_keyspace_events`: {problem}"));
        }
        let max = RedisLimits::MAX;
        for (name, value, range) in [
            ("value_bytes_max", self.value_bytes_max, 1..=max.value_bytes_max),
            ("changes_max", self.changes_max, 1..=max.changes_max),
            ("write_set_bytes_max", self.write_set_bytes_max, 1_024..=max.write_set_bytes_max),
        ] {
            if value.is_some_and(|value| !range.contains(&value)) {
                return Some(format!("needs a `{name}` from {} to {}", range.start(), range.end()));
            }
        }
        let problem = match self {
            Self { tls: true, plaintext: true, .. } => "sets both `tls` and `plaintext`; remove one of them",
            Self { cert, key, .. } if cert.is_some() != key.is_some() => "needs both `cert` and `key`, or neither",
            Self { tls: false, cert: Some(_), .. } => "has a certificate but does not use TLS; set `tls = true`",
            Self { tls: false, plaintext: false, .. } if self.is_exposed() => {
                "listens beyond loopback without TLS, which exposes credentials and data; set `tls = true`, or \
                 `plaintext = true` on a trusted network"
            }
            Self { connections_max: 0 | 1_000_001.., .. } => "needs a `connections_max` from 1 to 1000000",
            Self { index_mib: 0, .. } => "needs an `index_mib` of at least 1",
            _ => return None,
        };
        Some(problem.to_owned())
    }

    fn sentinel_problem(&self) -> Option<&'static str> {
        let sentinel = self.sentinel_listen?;
        match self.listen {
            None => Some("has `sentinel_listen` without `listen`; set both"),
            Some(data) if data.ip() != sentinel.ip() || (data.port() == sentinel.port() && data.port() != 0) => {
                Some("needs a `sentinel_listen` with the IP address of `listen` and another port")
            }
            Some(data) if data.ip().to_canonical().is_unspecified() && self.announce.is_none() => Some(
                "has `sentinel_listen` on all addresses, so other nodes cannot name this one; set `announce` to the \
                 HOST:PORT at which clients reach `listen`",
            ),
            Some(_) => None,
        }
    }
}

/// The first gateway with invalid settings, and the reason.
pub(super) fn problem(settings: &NodeSettings) -> Option<(&'static str, String)> {
    if let Some(problem) = settings.http.jwt.as_ref().and_then(|jwt| jwt.templates().err()) {
        return Some(("http.jwt", problem));
    }
    let mut taken = vec![("metrics", settings.config.metrics.listen)];
    Gateway::ALL.iter().find_map(|gateway| {
        let config = gateway.config(settings);
        let own = [config.listen, config.sentinel_listen].map(|address| address.filter(|address| address.port() != 0));
        let other = taken.iter().find(|(_, address)| address.is_some() && own.contains(address));
        let clash = other.map(|(other, address)| {
            let key = if *address == config.listen { "listen" } else { "sentinel_listen" };
            format!("has the same `{key}` address as `{other}`; choose another port")
        });
        taken.extend(own.map(|address| (gateway.as_str(), address)));
        Some((gateway.as_str(), config.problem().or(clash)?))
    })
}

fn is_origin(text: &str) -> bool {
    let Some((scheme, site)) = text.split_once("://") else { return false };
    let (host, port) = match site.rsplit_once(':') {
        Some((host, port)) if !site.ends_with(']') => (host, Some(port)),
        _ => (site, None),
    };
    if port == Some("*") {
        let is_loopback = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        return is_host(scheme) && (is_loopback || host == "localhost");
    }
    let is_default_port = matches!((scheme, port), ("http", Some("80")) | ("https", Some("443")));
    is_host(scheme) && is_host(host) && !is_default_port && port.is_none_or(|port| port.parse::<NonZeroU16>().is_ok())
}

fn is_host(text: &str) -> bool {
    let is_name = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'));
    is_name || text.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sentinel_port_needs_an_address_that_other_nodes_can_name() {
        let problem = |listen: &str, sentinel: &str, announce: Option<&str>| {
            let config = GatewayConfig {
                listen: listen.parse().ok(),
                sentinel_listen: sentinel.parse().ok(),
                announce: announce.map(str::to_owned),
                plaintext: true,
                ..GatewayConfig::default()
            };
            config.problem().unwrap_or_default()
        };
        assert_eq!(problem("10.0.0.1:6379", "10.0.0.1:26379", None), "");
        assert_eq!(problem("[::]:6379", "[::]:26379", Some("db-1:6379")), "");
        assert!(problem("[::]:6379", "[::]:26379", None).contains("set `announce`"));
        assert!(problem("", "10.0.0.1:26379", None).contains("without `listen`"));
        assert!(problem("10.0.0.1:6379", "10.0.0.1:6379", None).contains("another port"));
        assert!(problem("127.0.0.1:6379", "0.0.0.0:26379", None).contains("the IP address of `listen`"));
    }

    #[test]
    fn an_announced_address_has_a_host_and_a_port() {
        let config = |announce: &str| GatewayConfig { announce: Some(announce.to_owned()), ..GatewayConfig::default() };
        assert_eq!(config("db-1.example.com:6380").announced(), Some(("db-1.example.com", 6380)));
        assert_eq!(config("[fd00::1]:6379").announced(), Some(("fd00::1", 6379)));
        for invalid in ["db", "db:0", ":6379", "0.0.0.0:6379", "fd00::1:6379", "redis://db:6379", "a b:6379"] {
            assert!(config(invalid).problem().is_some_and(|problem| problem.contains("`announce`")), "{invalid}");
        }
    }
}

//! The metrics of the Redis and HTTP gateways.

use super::text::Exposition;
use crate::config::gateway::Gateway;
use crate::telemetry::gateway_stats::{AllGatewayStats, GatewayStats};

/// Gateways.
///
/// These metrics exist once per process. The label `gateway` is `redis` or `http`. Redis tools can also query the
/// gateway: see `docs/redis/README.md#monitor-the-gateway`.
pub(super) fn register(all: &AllGatewayStats, text: &mut Exposition) {
    let gateways = || Gateway::ALL.iter().map(|gateway| (gateway.as_str(), all.of(*gateway)));
    let each = |value: fn(&GatewayStats) -> u64| gateways().map(move |(name, stats)| (name, value(stats)));
    text.gauge("polyarch_gateway_open_connections", "Open client connections.")
        .by("gateway", each(|stats| stats.open.get()));
    text.counter(
        "polyarch_gateway_connections_total",
        "Accepted client connections. A high rate suggests clients without a connection pool.",
    )
    .by("gateway", each(|stats| stats.accepted.get()));
    text.counter("polyarch_gateway_rejected_connections_total", "Client connections that were over `connections_max`.")
        .by("gateway", each(|stats| stats.rejected.get()));
    text.counter(
        "polyarch_gateway_failed_logins_total",
        "Rejected passwords and tokens, including attempts over the rate limit. An expired JWT is not counted.",
    )
    .by("gateway", each(|stats| stats.failed_logins.get()));
    text.counter(
        "polyarch_gateway_commands_total",
        "Redis commands by name, and HTTP requests by method. An unknown Redis command counts only as an error.",
    )
    .by_two(["gateway", "command"], gateways().map(|(name, stats)| (name, stats.commands())));
    text.counter(
        "polyarch_gateway_errors_total",
        "Error responses, by Redis error code or by HTTP status from 400. Codes that a script invents count as \
         `other`.",
    )
    .by_two(["gateway", "code"], gateways().map(|(name, stats)| (name, stats.errors())));
    text.histogram(
        "polyarch_gateway_command_duration_seconds",
        "Time until a response is ready, or until an HTTP stream begins. Redis commands that block are excluded.",
    )
    .by("gateway", gateways().map(|(name, stats)| (name, &stats.latency)));
    let redis = all.of(Gateway::Redis);
    text.gauge(
        "polyarch_redis_blocked_clients",
        "Redis connections that are waiting in a blocking command or in `WAIT`.",
    )
    .value(redis.blocked.get());
    text.gauge("polyarch_redis_subscribed_clients", "Redis connections that have a subscription.")
        .value(redis.subscribed.get());
}

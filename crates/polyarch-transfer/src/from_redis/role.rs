//! Recognition of a Redis server that has only a part of the data, or old data.

use std::collections::HashMap;

use redis::Value;

use crate::error::TransferError;

const SHARD: &str = "this server is one node of a Redis Cluster; run the import for each primary";
const LINK_DOWN: &str =
    "this server is a replica that is not connected to its primary, so its data can be old; import from the primary";
const LINK_UNKNOWN: &str = "this server is a replica, and its data is old if it is not synchronized; import from the \
    primary, or give the Redis user `+info` so that the import can check";

/// The place of a server in its deployment.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Role {
    is_shard: bool,
    is_replica: bool,
    /// Whether a replica is synchronized with its primary. `None` if the user may not send `INFO`.
    is_link_up: Option<bool>,
}

impl Role {
    /// Reads the replies to `HELLO` and `INFO`. Each is empty if the server rejected the command.
    pub(super) fn of(hello: &HashMap<String, Value>, info: &str) -> Self {
        let in_hello = |name: &str, text: &str| hello.get(name) == Some(&Value::BulkString(text.into()));
        let in_info = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        Self {
            is_shard: in_hello("mode", "cluster") || in_info("cluster_enabled") == Some("1"),
            is_replica: in_hello("role", "replica") || in_info("role") == Some("slave"),
            is_link_up: in_info("master_link_status").map(|status| status == "up"),
        }
    }

    /// Returns the warnings about a server with this many keys. An empty replica that may not be synchronized is an
    /// error.
    pub(super) fn check(self, keys: u64) -> Result<Vec<&'static str>, TransferError> {
        let mut warnings = Vec::from_iter(self.is_shard.then_some(SHARD));
        if !self.is_replica || self.is_link_up == Some(true) {
            return Ok(warnings);
        }
        if keys == 0 {
            return Err(TransferError::refused(
                "the Redis server is an empty replica, and may never have synchronized",
            )
            .hint("import from the primary, or wait until the replica has its data"));
        }
        warnings.push(if self.is_link_up.is_some() { LINK_DOWN } else { LINK_UNKNOWN });
        Ok(warnings)
    }
}

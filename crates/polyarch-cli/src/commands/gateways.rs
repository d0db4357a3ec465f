//! The gateways of `polyarch serve`.

use polyarch_gateway::Listener;
use polyarch_node::{Connector, Gateway};
use tokio::task::JoinSet;

use crate::failure::Failure;

/// Binds and starts the enabled gateways. Their tasks end after the node has stopped.
pub(super) fn start(connector: &Connector) -> Result<JoinSet<()>, Failure> {
    let bind = |gateway: Gateway| {
        Listener::bind(gateway, connector).map_err(|error| {
            Failure::usage(error).hint(format_args!("check the table [{}] of the configuration", gateway.as_str()))
        })
    };
    let (redis, http) = (bind(Gateway::Redis)?, bind(Gateway::Http)?);
    let mut tasks = JoinSet::new();
    tasks.extend(redis.map(polyarch_resp::serve));

    tasks.extend(http.map(polyarch_http::serve));
    Ok(tasks)
}

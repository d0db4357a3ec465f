//! The error replies for what the node rejects.

use polyarch_model::api::{Refusal, RefusalKind};
use polyarch_model::cluster::catalog::MemberStatus;
use polyarch_redis::ErrorReply;

pub(crate) const NO_AUTH: ErrorReply = ErrorReply::fixed("NOAUTH Authentication required.");
const NO_QUORUM: ErrorReply = ErrorReply::fixed(
    "CLUSTERDOWN this certified database has no quorum, or its voters disagree on the time, so the command did not run. \
     See `polyarch certify status`, and check their clocks",
);

/// The error of a node that serves no data. Redis uses `MASTERDOWN` for a replica that does not serve stale data.
pub(crate) fn unavailable(refusal: Refusal) -> ErrorReply {
    ErrorReply::with_code(if refusal == Refusal::NotJoined { "LOADING" } else { "MASTERDOWN" }, refusal)
}

/// Clients repeat a command after `CLUSTERDOWN`, `LOADING` and `READONLY`, so these codes are only for commands that had
/// no effect.
#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
pub(crate) fn refused(refusal: Refusal) -> ErrorReply {
    if let Refusal::Converting(name) = &refusal {
        let cause = "is being converted to a certified database, or was certified and then dropped";
        let remedy = format_args!("If this lasts, run `polyarch keyspace certify {name}`, with or without `--cancel`");
        return ErrorReply::with_code(
            "LOADING",
            format_args!("`{name}` {cause}, so the command did not run. {remedy}"),
        );
    }
    let code = match refusal.kind() {
        _ if refusal == Refusal::MemberIs(MemberStatus::Removed) => "MASTERDOWN",
        _ if matches!(refusal, Refusal::NoQuorum { .. }) => return NO_QUORUM,
        // A Redis server that restarts returns the same.
        _ if refusal == Refusal::Stopping => "LOADING",
        RefusalKind::Unauthenticated => "NOAUTH",
        RefusalKind::Forbidden => "NOPERM",
        RefusalKind::Loading => "LOADING",
        RefusalKind::DiskFull => "OOM",
        RefusalKind::ReadOnly => "READONLY",
        _ => "ERR",
    };
    ErrorReply::with_code(code, refusal.for_redis())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopping_node_returns_a_code_that_clients_retry() {
        assert_eq!(refused(Refusal::Stopping), ErrorReply::fixed("LOADING this node is stopping; use another node"));
    }
}

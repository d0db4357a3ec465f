//! The error replies for what the node rejects.

use polyarch_protocol::catalog::MemberStatus;
use polyarch_protocol::client::Refusal;
use polyarch_redis::ErrorReply;

pub(crate) const NO_AUTH: ErrorReply = ErrorReply::fixed("NOAUTH Authentication required.");

/// The error of a node that serves no data. Redis uses `MASTERDOWN` for a replica that does not serve stale data.
pub(crate) fn unavailable(refusal: Refusal) -> ErrorReply {
    ErrorReply::with_code(if refusal == Refusal::NotJoined { "LOADING" } else { "MASTERDOWN" }, refusal)
}

/// Clients repeat a command after `LOADING` and `READONLY`, so these codes are only for commands that had no effect.
pub(crate) fn refused(refusal: Refusal) -> ErrorReply {
    let code = match refusal {
        Refusal::Unauthenticated => "NOAUTH",
        Refusal::Forbidden { .. } => "NOPERM",
        Refusal::NotJoined | Refusal::Joining => "LOADING",
        Refusal::DiskFull { .. } => "OOM",
        Refusal::MemberIs(MemberStatus::Removed) => "MASTERDOWN",
        Refusal::MemberIs(_)
        | Refusal::Quiesced { .. }
        | Refusal::Twin { .. }
        | Refusal::ClockAhead { .. }
        | Refusal::WritesStopped(_) => "READONLY",
        _ => "ERR",
    };
    ErrorReply::with_code(code, refusal)
}

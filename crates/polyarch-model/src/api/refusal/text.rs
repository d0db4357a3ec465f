//! The parts of error messages that depend on the fields of an error.

use polyarch_crdt::Dot;
use polyarch_crdt::document::printable;

use super::Refusal;
use crate::cluster::catalog::MemberStatus;

impl Refusal {
    /// The message for a client of the HTTP API. It names the request's fields instead of command-line flags.
    pub fn http_message(&self) -> String {
        match self {
            Self::Claimed(claim) => format!("{} has claimed this key; take over the claim to continue", claim.by),
            Self::ConditionNotLocal { keyspace, key } => {
                not_local(keyspace, key, "add `?local` to the URL of a key, or set \"local\": true")
            }
            Self::NoQuorum { voters } => no_quorum(voters, "`stale`"),
            Self::DocumentsAffected { count, key } => affected(*count, key, "set \"force\": true"),
            _ => self.to_string(),
        }
    }
}

pub(super) fn forbidden(placement: Option<&str>) -> String {
    match placement {
        Some(placement) => format!(
            ", which is in the root, with a login of the placement `{placement}`; use a second login, from `polyarch user \
             add` without --placement"
        ),
        None => "; see `polyarch user grant`, or [roles] in the node's configuration".to_owned(),
    }
}

pub(super) fn not_local(keyspace: &str, key: &[u8], opt_in: &str) -> String {
    format!(
        "key `{}` of keyspace `{keyspace}` has no owner, so a condition on it holds on one node only, and another node \
         can accept a conflicting write. Give the key an owner (`polyarch ranges set`, `polyarch keyspace pin`), or \
         {opt_in} to accept that",
        String::from_utf8_lossy(key).escape_debug()
    )
}

pub(super) fn outdated(keyspace: &str, key: &[u8], path: &str) -> String {
    let part = if path.is_empty() { "key".to_owned() } else { format!("the object `{}` of document", printable(path)) };
    format!(
        "{part} `{}` in keyspace `{keyspace}` was deleted, has expired or was changed by another write, so \
         nothing was written; read the key again, and write with that context",
        String::from_utf8_lossy(key).escape_debug()
    )
}

pub(super) fn affected(count: u64, key: &[u8], opt_in: &str) -> String {
    let documents = if count == 1 { "1 document is".to_owned() } else { format!("{count} documents are") };
    format!(
        "{documents} missing a field that would be required, such as `{}`, so nothing was changed. Reads would omit \
         the incomplete objects; complete them first, or {opt_in}",
        String::from_utf8_lossy(key).escape_debug()
    )
}

pub(super) fn no_quorum(voters: &[u32], stale_option: &str) -> String {
    let voters = if voters.is_empty() { String::new() } else { format!(" ({})", listed(voters)) };
    format!(
        "no quorum: this node reaches no leader with a majority of the voters{voters}, so nothing was written or read. \
         Retry, read with {stale_option}, or check `polyarch certify status`"
    )
}

pub(crate) fn unconfirmed(node: &str, missing: &[u32]) -> String {
    let cause = match missing {
        [] => "no configured peer has joined or responded".to_owned(),
        _ => format!("{} did not respond", listed(missing)),
    };
    let ids = missing.iter().map(u32::to_string).reduce(|all, id| format!("{all},{id}")).unwrap_or("ID".to_owned());
    format!(
        "{node} is not confirmed since it started or became an owner, because {cause}. Plain writes continue. Restore the \
         connection, or run `polyarch confirm --without {ids}` on {node} if the missing member has no writes that {node} needs"
    )
}

pub(super) fn without_link(status: MemberStatus) -> &'static str {
    match status {
        MemberStatus::Removed => ". It also rejects reads and logins",
        MemberStatus::Down => ". While it has no link, it also rejects reads and logins",
        _ => "",
    }
}

pub(super) fn exhausted(keyspace: &str, server_id: u32, is_snowflake: bool) -> String {
    if is_snowflake {
        format!(
            "server {server_id} cannot issue Snowflake ids: they need a server id up to 1023 and a clock before 2089"
        )
    } else {
        format!(
            "server {server_id} does not have that many sequence ids left in keyspace `{keyspace}`. Use another node or another scheme"
        )
    }
}

pub(super) fn current(dots: &[Dot]) -> String {
    match dots {
        [] => "the key is absent".to_owned(),
        _ => format!("its value is from {}", dots.iter().map(Dot::to_string).collect::<Vec<_>>().join(", ")),
    }
}

/// Names members in a message, as in `member 2` or `members 2, 3`.
pub(crate) fn listed(ids: &[u32]) -> String {
    let noun = if ids.len() == 1 { "member" } else { "members" };
    format!("{noun} {}", ids.iter().map(u32::to_string).collect::<Vec<_>>().join(", "))
}

/// A client's keyspace name in a message: on one line, and cut off after the length of the longest valid name.
pub(super) fn echoed(name: &str) -> String {
    const CHARS_MAX: usize = 128;
    match name.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}…", name[..end].escape_debug()),
        None => name.escape_debug().to_string(),
    }
}

pub(super) fn not_held(placement: &str, holders: &[String]) -> String {
    if holders.is_empty() {
        return format!("this node knows no placement `{placement}`");
    }
    format!("this node does not hold placement `{placement}`; its holders are at {}", holders.join(", "))
}
#[cfg(test)]
mod tests {
    use crate::api::Refusal;

    #[test]
    fn the_http_message_names_no_flag_and_leaves_the_key_unchanged() {
        let message = Refusal::ConditionNotLocal { keyspace: "k".into(), key: "pass --local".into() }.http_message();
        assert!(message.starts_with("key `pass --local` of"), "{message}");
        assert!(message.ends_with("or set \"local\": true to accept that"), "{message}");
        assert!(Refusal::NoQuorum { voters: vec![1] }.http_message().contains("read with `stale`"));
    }

    #[test]
    fn a_huge_keyspace_name_is_cut_off_in_the_message() {
        for refusal in [Refusal::UnknownKeyspace, Refusal::KeyspaceName] {
            let message = refusal("é".repeat(100_000)).to_string();
            assert!(message.contains(&format!("`{}…`", "é".repeat(128))), "{} bytes", message.len());
            assert!(refusal("a".repeat(128)).to_string().contains(&format!("`{}`", "a".repeat(128))));
            assert!(refusal("a\nb".to_owned()).to_string().contains("`a\\nb`"));
        }
    }
}

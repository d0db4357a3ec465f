//! The parts of error messages that depend on the fields of an error.

use polyarch_crdt::Dot;

use crate::cluster::catalog::MemberStatus;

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

#[cfg(test)]
mod tests {
    use crate::api::Refusal;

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

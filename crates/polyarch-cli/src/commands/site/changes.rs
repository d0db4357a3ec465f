//! The users, members and settings that a site has changed, each with the way to revert it.

use std::collections::BTreeSet;

use polyarch_client::{Client, PlacementName};

use crate::failure::Failure;
use crate::terminal::{note, printable_line, shell_word, warn};

/// Prints a warning for each change in the client's placement, or in the root.
pub(super) async fn warn_of(client: &Client, site: &PlacementName, server_id: u32) -> Result<(), Failure> {
    let keys = client.changes_of(server_id).await?;
    let placement = client.placement_name();
    let place = placement.map_or("the root".to_owned(), |name| format!("placement `{name}`"));
    let changes: BTreeSet<(String, String)> = keys.iter().map(|key| described(key)).collect();
    for (what, remedy) in &changes {
        warn(&printable_line(&format!("{site} has changed {what} in {place}; {remedy}")));
    }
    if let Some(name) = placement.filter(|_| !changes.is_empty()) {
        note(&format!("add `--placement {name}` to these commands"));
    }
    Ok(())
}

/// What a key of the system keyspace sets, and how to revert that.
fn described(key: &str) -> (String, String) {
    let mut parts = key.split('/');
    let kind = parts.next().unwrap_or_default();
    let subject = parts.next().unwrap_or_default();
    let word = shell_word(subject.as_ref() as &std::path::Path);
    let id = subject.trim_start_matches('0');
    let (what, remedy) = match kind {
        "user" => (
            format!("user {subject}"),
            format!("check `polyarch user list`. If you do not know the user, run `polyarch user remove {word}`"),
        ),
        "blocked" => (format!("the block of {subject}"), format!("run `polyarch user unblock {word}`")),
        "member" => {
            (format!("member {id}"), format!("run `polyarch node rejoin {id}` or `polyarch node remove {id} --force`"))
        }
        "topology" => ("the topology".to_owned(), "run `polyarch topology set`".to_owned()),
        "dropped" => {
            (format!("keyspace {subject}, which is dropped or truncated"), "restore its data from a backup".to_owned())
        }
        "keyspace" => {
            (format!("keyspace {subject}"), "check `polyarch keyspace list`, and rename or drop it".to_owned())
        }
        "revoked" => ("the revoked keys".to_owned(), "check `polyarch certs revoked`, and issue new keys".to_owned()),
        "quiesce" => ("a quiesce".to_owned(), "run `polyarch quiesce --release`".to_owned()),
        "range" | "range-order" | "range-assignment" | "routing" => {
            (format!("the owners of {subject}"), "run `polyarch ranges set`".to_owned())
        }
        "certifier" | "leader" => ("the voters".to_owned(), "run `polyarch certify voters`".to_owned()),
        "placement" | "site" | "restricted" | "site-copy" | "revoked-machine" | "renewed" => {
            ("the records of sites".to_owned(), "check `polyarch site list` and `polyarch placement list`".to_owned())
        }
        _ => (format!("the schema of {subject}"), "run `polyarch schema apply FILE --prune`".to_owned()),
    };
    (what, remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_records_of_a_user_are_one_change() {
        assert_eq!(described("user/mallory/token/7"), described("user/mallory"));
        assert!(described("user/mallory").1.ends_with("`polyarch user remove mallory`"));
        assert_eq!(described("member/0000000020").0, "member 20");
        assert_eq!(described("write-guard/orders/closed").0, "the schema of orders");
    }
}

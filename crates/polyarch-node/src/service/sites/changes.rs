//! The settings that one server has changed, for the revocation of a site.

use polyarch_model::api::Refusal;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_store::state::{ScanBudget, ScanRange};

use crate::view::View;

/// The records that any member writes by itself.
const ROUTINE: [&str; 9] =
    ["absent/", "base/", "claimed/", "clock-", "expiring/", "level", "marked/", "member-rules/", "restore"];
/// A site can write any number of records in its placement.
const CHANGES_MAX: usize = 1_000;

/// The keys of the system keyspace that have a value of this server. It blocks.
pub(super) fn changes_of(view: &View, server_id: u32) -> Result<Vec<String>, Refusal> {
    let range = ScanRange::prefix_after(KeyspaceId::SYSTEM, b"", None);
    let records = view.records.scan(&range, ScanBudget::UNLIMITED)?.records;
    let catalog = view.published().catalog;
    let own_suffix = format!("/{server_id:010}");
    let mut changes = Vec::new();
    for (key, record) in &records {
        let mut siblings = record.fields().iter().flat_map(|field| field.siblings());
        let key = String::from_utf8_lossy(key.key());
        let is_own = key.ends_with(&own_suffix) && (key.starts_with("member/") || key.starts_with("placement/"));
        let is_routine = is_own || ROUTINE.iter().any(|prefix| key.starts_with(prefix));
        if !is_routine && siblings.any(|sibling| sibling.dot.origin.server_id == server_id) {
            changes.push(with_keyspace_name(&key, &catalog));
        }
    }
    // Users and members are the most urgent.
    changes.sort_by_key(|key| !key.starts_with("user/") && !key.starts_with("member/"));
    changes.truncate(CHANGES_MAX);
    Ok(changes)
}

/// The second part of a key can be the id of a keyspace.
fn with_keyspace_name(key: &str, catalog: &Catalog) -> String {
    let mut parts: Vec<String> = key.splitn(3, '/').map(str::to_owned).collect();
    if parts[0] != "user"
        && let Some(part) = parts.get_mut(1)
        && let Ok(id) = part.parse::<KeyspaceId>()
    {
        *part = catalog.name_of(id);
    }
    parts.join("/")
}

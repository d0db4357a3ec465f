//! Counts the keys and bytes of a keyspace, one page per request.

use polyarch_crdt::document::Split;
use polyarch_crdt::register::{Kind, Register};
use polyarch_crdt::{Record, Sibling, counter, document, expiry, marker};
use polyarch_model::api::admin::KeyspaceStats;
use polyarch_model::api::{Refusal, Response};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::{RecordKey, split_element};
use polyarch_store::state::{ScanBudget, ScanRange};

use super::redis::redis_stats;
use crate::view::{Found, View};

const PAGE: ScanBudget = ScanBudget::new(16_384, 8 << 20);

pub(super) fn keyspace_stats(view: &View, name: &str, after: Option<&[u8]>) -> Result<Response, Refusal> {
    let found = view.resolve(name)?;
    let Found { keyspace, kind, .. } = found;
    let range = ScanRange::prefix(keyspace, b"");
    let range = match after {
        Some(after) => range.after(RecordKey::new(keyspace, after)),
        None => range,
    };
    let page = view.records.scan(&range, PAGE)?;
    let (mut stats, now_ms) = (KeyspaceStats::default(), view.expiry_clock());
    let live = || page.records.iter().filter(|(_, record)| !record.is_deleted());
    // A page of a set ends at a live element if it has one, so the next page knows that the set was counted.
    let mut counted_set = after.and_then(split_element).map(|(set, _)| set);
    for (key, record) in live() {
        match split_element(key.key()).filter(|_| kind == KeyspaceKind::Set) {
            Some((set, element)) => {
                let is_new = counted_set.as_ref() != Some(&set);
                stats.keys += u64::from(is_new);
                stats.bytes += (element.len() + if is_new { set.len() } else { 0 }) as u64;
                counted_set = Some(set);
            }
            None if keyspace.is_redis() => stats += redis_stats(view, key, record)?,
            None => stats += of_record(key.key(), record, &found, now_ms),
        }
    }
    let last = live().next_back().or(page.records.last()).filter(|_| page.is_full());
    Ok(Response::KeyspaceStats { stats, next: last.map(|(key, _)| key.key_bytes()) })
}

fn of_record(key: &[u8], record: &Record, found: &Found, now_ms: u64) -> KeyspaceStats {
    if let Some(kind) = found.kind.of_register() {
        return of_register(key, record, kind, now_ms);
    }
    let mut stats = KeyspaceStats::default();
    let unexpired = record.visible(now_ms);
    let Split { kept: visible, remnants, .. } = found.declarations().required.split(&unexpired);
    let value_bytes = match found.kind {
        KeyspaceKind::Counter => counter::shown(record).map(|shown| shown.value.len()),
        _ if visible.is_deleted() => None,
        _ => {
            let siblings =
                visible.fields().iter().flat_map(|field| field.siblings().iter().map(move |one| (field, one)));
            Some(siblings.map(|(field, sibling)| field.path().as_str().len() + sibling.value.len()).sum())
        }
    };
    match value_bytes {
        None => stats.expired_keys = u64::from(record.has_expiry() && remnants.is_empty()),
        Some(value_bytes) => {
            (stats.keys, stats.bytes) = (1, (key.len() + value_bytes) as u64);
            stats.conflicting_keys = u64::from(match found.kind {
                KeyspaceKind::Doc => document::conflicting(&visible).next().is_some(),
                _ => visible.contested().next().is_some(),
            });
            stats.expiring_keys =
                u64::from(expiry::inherited_deadline(record, now_ms).is_some_and(|at| at != expiry::NEVER));
        }
    }
    stats.conflicting_keys |= u64::from(!remnants.is_empty());
    stats
}

/// As in the ledger, an absent key is in conflict while it hides a loser.
fn of_register(key: &[u8], record: &Record, kind: Kind, now_ms: u64) -> KeyspaceStats {
    let register = Register::at(record, now_ms);
    let mut contenders = register.contenders();
    let is_conflicting =
        contenders.next().is_some_and(|first| contenders.any(|other| !marker::agree(&first.value, &other.value)));
    let mut stats = KeyspaceStats::default();
    stats.conflicting_keys = u64::from(is_conflicting);
    if let Some(deadline_ms) = register.deadline_ms(kind) {
        let value_bytes: usize = register.values().map(|value| value.value.len()).sum();
        stats.keys = 1;
        stats.bytes = (key.len() + value_bytes) as u64;
        stats.expiring_keys = u64::from(deadline_ms != expiry::NEVER);
    } else {
        let has_expired = |sibling: &Sibling| {
            !marker::is_marker(&sibling.value) && expiry::deadline_of_value(record, sibling.dot) <= now_ms
        };
        stats.expired_keys = u64::from(record.unnamed().iter().any(has_expired));
    }
    stats
}

//! Claiming and resolving conflicts. A resolution and its reviewer's name are in the same write set.

use std::collections::BTreeSet;

use polyarch_crdt::{Dot, FieldPath, Sibling};
use polyarch_redis::Place;

use super::resolve::Writer;
use crate::api::conflict::{ReviewAction, ReviewRequest};
use crate::api::edit::{Edit, EditRequest};
use crate::api::{Refusal, Written};
use crate::ledger::can_differ;
use crate::ledger::review::{Claim, Review};
use crate::limits::wire;
use crate::model::keyspace::{KeyspaceId, RecordKey};
use crate::model::write_set::{Change, Effect};
use crate::replica::{Now, Replica};
use crate::storage::Storage;

/// The longest claim on a key's conflicts.
const CLAIM_MS_MAX: u64 = 24 * 3_600_000;

impl<S: Storage> Replica<S> {
    /// `reviewer`: the name in the client's certificate.
    pub(in crate::replica) fn review(
        &mut self,
        reviewer: &str,
        request: ReviewRequest,
        now: Now,
    ) -> Result<Written, Refusal> {
        self.check_writable()?;
        let ReviewRequest { keyspace, key, action } = request;
        let Some((id, _)) = self.catalog.keyspace(&keyspace) else {
            return Err(Refusal::UnknownKeyspace(keyspace));
        };
        self.check_key(&keyspace, &key)?;
        self.check_not_quiesced(id)?;
        let review_key = Review::key(&RecordKey::new(id, &key));
        let reviews = self.storage.record(&review_key).map_err(|error| Refusal::Unreadable(error.into_reason()))?;
        let (own, others): (Vec<_>, Vec<_>) =
            Review::claims(&reviews, now.wall_ms).into_iter().partition(|claim| claim.by == reviewer);
        // Two reviewers with concurrent claims may both proceed.
        let may_proceed = !own.is_empty() || matches!(action, ReviewAction::Claim { takes_over: true, .. });
        if let Some(claim) = others.into_iter().next().filter(|_| !may_proceed) {
            return Err(Refusal::Claimed(claim));
        }
        // A reviewer who renews one of two concurrent claims leaves the other in place.
        let ends_all = matches!(action, ReviewAction::Resolve { .. } | ReviewAction::Claim { takes_over: true, .. });
        let (mut changes, effect) = match action {
            ReviewAction::Claim { for_ms, .. } => {
                let until_ms = now.wall_ms.saturating_add(for_ms.min(CLAIM_MS_MAX));
                (Vec::new(), Effect::Put(Review::Claimed(Claim { by: reviewer.to_owned(), until_ms }).encode()))
            }
            ReviewAction::Release => (Vec::new(), Effect::Delete),
            ReviewAction::Resolve { action, supersede } => {
                if id.is_redis() {
                    self.check_not_certified(&keyspace, "a resolution (write the key instead)")?;
                }
                let edits = vec![Edit { keyspace, key: key.clone(), action, supersede }];
                let mut changes = self.changes_of(EditRequest { edits }, &[], Writer::Reviewer)?;
                if changes.is_empty() {
                    return Ok(self.nothing_written());
                }
                let resolved = resolved_records(id, &key, &changes);
                changes.extend(resolved.iter().map(|record| Review::settled_by(reviewer, &Review::key(record))));
                (changes, Effect::Delete)
            }
        };
        let is_replaced = |sibling: &&Sibling| match Review::decode(&sibling.value) {
            Some(Review::Claimed(claim)) => ends_all || claim.by == reviewer || claim.until_ms <= now.wall_ms,
            None => true,
        };
        let reviews = reviews.siblings(&FieldPath::opaque()).iter().filter(is_replaced);
        let supersedes: Vec<Dot> = reviews.map(|sibling| sibling.dot).collect();
        if !supersedes.is_empty() || effect.value().is_some() {
            let key = review_key.key_bytes();
            let field = FieldPath::opaque();
            changes.push(Change { keyspace: KeyspaceId::REVIEWS, key, field, supersedes, effect });
        }
        if changes.is_empty() {
            return Ok(self.nothing_written());
        }
        check_readable(&changes)?;
        self.check_length(&changes)?;
        self.write_changes(now, |_, _| changes)
    }
}

/// The records whose ledger entries name the reviewer of a key.
fn resolved_records(keyspace: KeyspaceId, key: &[u8], changes: &[Change]) -> BTreeSet<RecordKey> {
    if !keyspace.is_redis() {
        return [RecordKey::new(keyspace, key)].into();
    }
    let fields = changes.iter().filter(|change| change.supersedes.len() > 1 && can_differ(change));
    fields.map(Change::record_key).chain([RecordKey::new(keyspace, &Place::head(key))]).collect()
}

/// A review record has a longer key than the client's, and adds one or two changes. A write set beyond the limits of
/// the format would permanently stop this node's log, and the feed of its origin on all other nodes.
fn check_readable(changes: &[Change]) -> Result<(), Refusal> {
    let key = changes.iter().map(|change| change.key.len()).max().unwrap_or(0);
    if key > wire::KEY_BYTES_MAX {
        return Err(Refusal::KeyTooLong { len: key as u64, max: wire::KEY_BYTES_MAX as u64 });
    }
    if changes.len() > wire::CHANGES_MAX {
        Err(Refusal::TooManyChanges { len: changes.len() as u64, max: wire::CHANGES_MAX as u64 })
    } else {
        Ok(())
    }
}

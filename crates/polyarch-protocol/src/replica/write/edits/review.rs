//! Claiming and resolving conflicts. A resolution and its reviewer's name are in the same write set.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, Sibling};
use polyarch_model::api::Refusal;
use polyarch_model::api::conflict::{ReviewAction, ReviewRequest};
use polyarch_model::api::edit::Edit;
use polyarch_model::ledger::review::{Claim, Review};
use polyarch_model::ledger::{can_differ, settles_conflicts};
use polyarch_model::limits::wire;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, Effect};
use polyarch_model::storage::Storage;
use polyarch_redis::Place;

use super::Editor;
use crate::replica::Now;
use crate::replica::write::view::WriteView;

/// The longest claim on a key's conflicts.
const CLAIM_MS_MAX: u64 = 24 * 3_600_000;

/// A review action that no claim prevents.
pub(in crate::replica::write) struct AcceptedReview<'a> {
    reviewer: &'a str,
    keyspace: KeyspaceId,
    key: Bytes,
    /// The change of the key's claims, if there is one.
    claims: Option<Change>,
}

impl<S: Storage> Editor<'_, S> {
    /// Checks a review action against the claims of its key. Also returns the edit of a resolution.
    ///
    /// `reviewer`: the name in the client's certificate.
    pub(in crate::replica::write) fn accept_review<'r>(
        &mut self,
        reviewer: &'r str,
        request: ReviewRequest,
        now: Now,
    ) -> Result<(AcceptedReview<'r>, Option<Edit>), Refusal> {
        let ReviewRequest { keyspace, key, action } = request;
        let Some((id, _)) = self.view.catalog.keyspace(&keyspace) else {
            return Err(Refusal::UnknownKeyspace(keyspace));
        };
        self.view.check_key(&keyspace, &key)?;
        if id.is_redis() || !matches!(&action, ReviewAction::Resolve { action, .. } if action.is_conversion()) {
            self.view.check_not_quiesced(id)?;
        }
        let review_key = Review::key(&RecordKey::new(id, &key));
        let reviews = self.staged.stored(&review_key)?;
        let (own, others): (Vec<_>, Vec<_>) =
            Review::claims(&reviews, now.wall_ms).into_iter().partition(|claim| claim.by == reviewer);
        // Two reviewers with concurrent claims may both proceed.
        let may_proceed = !own.is_empty() || matches!(action, ReviewAction::Claim { takes_over: true, .. });
        if let Some(claim) = others.into_iter().next().filter(|_| !may_proceed) {
            return Err(Refusal::Claimed(claim));
        }
        // A reviewer who renews one of two concurrent claims leaves the other in place.
        let ends_all = matches!(action, ReviewAction::Resolve { .. } | ReviewAction::Claim { takes_over: true, .. });
        let (resolution, effect) = match action {
            ReviewAction::Claim { for_ms, .. } => {
                let until_ms = now.wall_ms.saturating_add(for_ms.min(CLAIM_MS_MAX));
                (None, Effect::Put(Review::Claimed(Claim { by: reviewer.to_owned(), until_ms }).encode()))
            }
            ReviewAction::Release => (None, Effect::Delete),
            ReviewAction::Resolve { action, supersede } => {
                if id.is_redis() {
                    self.view.check_not_certified(&keyspace, "a resolution (write the key instead)")?;
                }
                (Some(Edit { keyspace, key: key.clone(), action, supersede }), Effect::Delete)
            }
        };
        let is_replaced = |sibling: &&Sibling| match Review::decode(&sibling.value) {
            Some(Review::Claimed(claim)) => ends_all || claim.by == reviewer || claim.until_ms <= now.wall_ms,
            None => true,
        };
        let reviews = reviews.siblings(&FieldPath::opaque()).iter().filter(is_replaced);
        let supersedes: Vec<Dot> = reviews.map(|sibling| sibling.dot).collect();
        let has_effect = !supersedes.is_empty() || effect.value().is_some();
        let claims = has_effect.then(|| Change {
            keyspace: KeyspaceId::REVIEWS,
            key: review_key.key_bytes(),
            field: FieldPath::opaque(),
            supersedes,
            effect,
        });
        Ok((AcceptedReview { reviewer, keyspace: id, key, claims }, resolution))
    }
}

impl AcceptedReview<'_> {
    /// All changes of the action. `resolution`: those of its edit, if it has one. A resolution without effect leaves
    /// the claims in place.
    pub(in crate::replica::write) fn changes(
        self,
        resolution: Option<Vec<Change>>,
        view: WriteView<'_>,
    ) -> Result<Vec<Change>, Refusal> {
        let mut changes = match resolution {
            None => Vec::new(),
            Some(changes) if changes.is_empty() => return Ok(changes),
            Some(mut changes) => {
                let resolved = resolved_records(self.keyspace, &self.key, &changes);
                changes.extend(resolved.iter().map(|record| Review::settled_by(self.reviewer, &Review::key(record))));
                changes
            }
        };
        changes.extend(self.claims);
        if !changes.is_empty() {
            check_readable(&changes)?;
            view.check_length(&changes)?;
        }
        Ok(changes)
    }
}

/// The records whose ledger entries name the reviewer of a key.
fn resolved_records(keyspace: KeyspaceId, key: &[u8], changes: &[Change]) -> BTreeSet<RecordKey> {
    if !keyspace.is_redis() {
        // A conversion resolves nothing.
        return settles_conflicts(changes).then(|| RecordKey::new(keyspace, key)).into_iter().collect();
    }
    let fields = changes.iter().filter(|change| change.supersedes.len() > 1 && can_differ(change));
    fields.map(Change::record_key).chain([RecordKey::new(keyspace, &Place::head(key))]).collect()
}

/// A review record has a longer key than the client's, and adds one or two changes. The error names the limit of the
/// format that they exceed.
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

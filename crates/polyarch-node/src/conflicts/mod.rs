//! Reads of the conflict ledger.
//!
//! The ledger only indexes open conflicts, whose values are read from the records. Resolved conflicts are stored in the
//! ledger. Remnants have an index of their own, in `remnants`. A value that an entry names but does not contain may be
//! in another entry of its key, or in the log.
//!
//! Three cases are listed differently than one would expect:
//!
//! - A conflict is listed once for each write that resolves it. Such duplicates also occur for overlapping contexts,
//!   for conflicting shapes of a document, and if an old context is reused after a restart or after thousands of other
//!   conflicts.
//! - In a document, `{}` does not conflict with the fields below it. The entries still cover that case like any other
//!   two shapes, because a change is applied without knowing its keyspace's kind. A reader omits such an entry, but a
//!   node that knows the `{}` only by its GTID cannot.
//! - A key that contains the bytes `00 01` has the form of a set element. Two empty values of such a key are therefore
//!   not listed as a conflict, and its empty values may be listed by GTID only.

mod collected;
mod entries;
mod places;
mod reader;
mod remnants;
#[cfg(test)]
mod tests;
mod values;

use std::sync::Arc;

use polyarch_model::api::causes::RequestError;
use polyarch_model::api::conflict::{ConflictPage, ConflictQuery, ConflictValueQuery};
use polyarch_model::api::{Refusal, Response, Verb};
use polyarch_model::ledger::LedgerScope;

use crate::access::cursors::CursorKey;
use crate::access::permissions::Permissions;
use crate::reads::Reads;
use reader::ConflictReader;
use remnants::RemnantIndex;

/// The conflicts of one instance. Its reads block.
pub(crate) struct Conflicts {
    reads: Arc<Reads>,
    remnants: Arc<RemnantIndex>,
    cursor_key: CursorKey,
}

impl Conflicts {
    pub(crate) fn new(reads: Arc<Reads>) -> Self {
        let remnants = Arc::new(RemnantIndex::new(reads.view.clone()));
        Self { reads, remnants, cursor_key: CursorKey::random() }
    }

    /// The task that keeps the index of remnants current.
    pub(crate) fn maintain(&self) -> impl Future<Output = ()> + use<> {
        self.remnants.clone().maintain()
    }

    /// Lists conflicts. A ledger position can contain any key, so it is encrypted for clients that may not read all keys.
    pub(crate) fn list(&self, mut query: ConflictQuery, permissions: &Permissions) -> Result<ConflictPage, Refusal> {
        if permissions.has(Verb::Read) {
            return self.page(&query, permissions);
        }
        if let Some(sealed) = &query.after {
            query.after = Some(self.cursor_key.open(sealed).ok_or(RequestError::ForeignListing)?);
        }
        let mut page = self.page(&query, permissions)?;
        page.next = page.next.map(|next| self.cursor_key.seal(&next));
        Ok(page)
    }

    /// One value of a conflict, wherever this node has it.
    pub(crate) fn value(&self, query: &ConflictValueQuery) -> Result<Response, Refusal> {
        let places = values::places(&self.reads, &query.keyspace, &query.key, &query.field)?;
        let known = places.iter().find_map(|place| values::value_at(&self.reads, place, query.dot).transpose());
        Ok(Response::ConflictValue { known: known.transpose()?, token: self.reads.view.published().token })
    }

    fn page(&self, query: &ConflictQuery, permissions: &Permissions) -> Result<ConflictPage, Refusal> {
        let view = &self.reads.view;
        let scopes = match (&query.keyspace, &query.key) {
            (None, None) => vec![LedgerScope::Everything],
            (None, Some(_)) => return Err(RequestError::KeyWithoutKeyspace.into()),
            (Some(name), None) => vec![LedgerScope::Keyspace(view.resolve(name)?.keyspace)],
            (Some(name), Some(key)) => places::scopes_of_key(view.resolve(name)?.keyspace, key),
        };
        let mut reader = ConflictReader::new(&self.reads, &self.remnants, query, permissions);
        let next = reader.scan(&scopes)?;
        let token = view.published().token;
        let has_more = reader.collected.has_more;
        let mut conflicts: Vec<_> = reader.collected.conflicts.into_values().collect();
        values::complete(&self.reads, &mut conflicts, &reader.passed)?;
        conflicts.retain(|conflict| query.may_be_for(conflict));
        collected::make_fit(&mut conflicts);
        Ok(ConflictPage { conflicts, has_more, next, token })
    }
}

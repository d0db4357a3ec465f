//! Reading the conflict ledger, resolving conflicts and restoring superseded values.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::Dot;
use polyarch_crdt::document::{self, FieldEdit};
use polyarch_model::api::conflict::{
    ConflictOrder, ConflictPage, ConflictQuery, ConflictState, ConflictView, NewestConflicts, ReviewAction,
    ReviewRequest,
};
use polyarch_model::api::edit::Action;
use polyarch_model::api::{Report, Response, Write, Written};
use serde_json::Value;

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;
use crate::record::Record;
use crate::value_search::ValueSearch;

/// The number of conflicts requested for each page.
const PAGE_CONFLICTS: u32 = 1_000;

/// # Conflicts
impl Client {
    /// Lists conflicts on the current node: the newest ones, or one page of the ledger.
    ///
    /// Nodes with equal applied-sets list the same conflicts, except that each node prunes old resolved conflicts by
    /// its own retention limits, and lists a replaced `{}` with its members if it has only the GTID of that `{}`.
    ///
    /// Values that the node does not have are fetched from the other members, even by an [`only`](Client::only) client.
    /// A value remains missing if no member that responds in time has it.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn conflicts(&self, query: ConflictQuery) -> Result<ConflictPage, Error> {
        let mut search = ValueSearch::new(self);
        let mut page = match query.order {
            ConflictOrder::Newest => self.newest_conflicts(query.clone(), &mut search).await?,
            ConflictOrder::Ledger => self.conflict_page(query.clone()).await?,
        };
        for conflict in &mut page.conflicts {
            search.complete(conflict).await?;
        }
        page.conflicts.retain(|conflict| query.is_for(conflict.state));
        Ok(page)
    }

    /// Lists all conflicts of one key: the unresolved ones, then the resolved ones, each group newest first.
    ///
    /// The result is limited only by the size of the node's ledger. Values are fetched as in [`Client::conflicts`].
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn conflicts_of(&self, keyspace: &str, key: impl AsRef<[u8]>) -> Result<Vec<ConflictView>, Error> {
        let mut conflicts = self.conflicts_in_pages(keyspace, key.as_ref()).await?;
        let mut search = ValueSearch::new(self);
        for conflict in &mut conflicts {
            search.complete(conflict).await?;
        }
        conflicts.sort_by_key(|conflict| (conflict.state >= ConflictState::Settled, Reverse(conflict.latest())));
        Ok(conflicts)
    }

    /// Claims the conflicts of a key, releases a claim, or resolves the conflicts. The ledger records this client's
    /// name with a resolving write.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::Claimed`](crate::Refusal::Claimed) if another client has claimed the conflicts.
    pub async fn review(&self, request: ReviewRequest) -> Result<Written, Error> {
        self.call(Write::Review(Box::new(request)), written).await
    }

    /// Resolves [conflicts](Record::conflicts) of a document, also under the rule `review`. Each of `fields` is a JSON
    /// Pointer with its new value; `None` removes the field. Values that were written after `read` are kept.
    ///
    /// ```no_run
    /// # use polyarch_client::{Client, Error, serde_json::json};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// if let Some(job) = client.get("repairs", "job/1").await?
    ///     && job.conflicts().iter().any(|conflict| conflict.path.as_str() == "/stage")
    /// {
    ///     client.resolve("repairs", "job/1", &job, [("/stage", Some(json!("repaired")))]).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::review`].
    pub async fn resolve<P: AsRef<str>>(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        read: &Record,
        fields: impl IntoIterator<Item = (P, Option<Value>)>,
    ) -> Result<Written, Error> {
        let edit = |(path, value): (P, Option<Value>)| FieldEdit {
            path: path.as_ref().into(),
            put: value.as_ref().map(document::text),
        };
        let action = Action::SetFields(fields.into_iter().map(edit).collect());
        let action = ReviewAction::Resolve { action, supersede: read.shown() };
        self.review(ReviewRequest { keyspace: keyspace.to_owned(), key: Bytes::copy_from_slice(key.as_ref()), action })
            .await
    }

    /// Restores a value that lost a conflict. `dot` is the GTID of the original write. The value is written again, and
    /// replaces only the values of that conflict. A later value stays as a sibling, so it is in a new conflict.
    /// Restoring a delete deletes the values of the conflict.
    ///
    /// In a document, only the fields in which that write conflicted are changed. `field`, a JSON Pointer, selects one
    /// of them. The same holds for the elements of a Redis collection. The key must not have another type by now. The
    /// field `type` restores a whole collection that another type hides, if the key has not been deleted or created since.
    ///
    /// # Errors
    /// As [`Client::get`] and [`Client::review`]. [`Error::ValueNotKnown`] if the write is in no conflict of the key,
    /// or if no reachable member has its value. [`Refusal::Document`](crate::Refusal::Document) if the restore cannot
    /// keep a later write: a restored delete finds only later values, a sum has changes, or a Redis key has later
    /// increments or elements.
    pub async fn restore(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        field: Option<&str>,
        dot: Dot,
    ) -> Result<Written, Error> {
        let conflicts = self.conflicts_in_pages(keyspace, key.as_ref()).await?;
        let mut search = ValueSearch::new(self);
        let mut values = BTreeMap::new();
        for mut conflict in written_by(dot, field, conflicts.clone()) {
            search.complete(&mut conflict).await?;
            let known = conflict.values.into_iter().find_map(|value| value.known);
            values.extend(known.map(|(_, value)| (conflict.field, value)));
        }
        if values.is_empty() {
            return Err(Error::ValueNotKnown { dot });
        }
        let action = ReviewAction::restoring(dot, values, &conflicts);
        self.review(ReviewRequest { keyspace: keyspace.to_owned(), key: Bytes::copy_from_slice(key.as_ref()), action })
            .await
    }

    /// Finds the newest conflicts of the whole ledger. Each response contains the newest of one part.
    async fn newest_conflicts(
        &self,
        mut query: ConflictQuery,
        search: &mut ValueSearch<'_>,
    ) -> Result<ConflictPage, Error> {
        let mut newest = NewestConflicts::new(query.limit, usize::MAX);
        loop {
            let mut page = self.conflict_page(query.clone()).await?;
            // An unresolved conflict is ordered by the timestamps of its values, so all of them are needed.
            for conflict in page.conflicts.iter_mut().filter(|conflict| conflict.state < ConflictState::Settled) {
                search.complete(conflict).await?;
            }
            match newest.add(page) {
                Some(next) => query.after = Some(next),
                None => return Ok(newest.into_page()),
            }
        }
    }

    /// Lists all conflicts of one key in ledger order, without fetching the values that the responses omit.
    async fn conflicts_in_pages(&self, keyspace: &str, key: &[u8]) -> Result<Vec<ConflictView>, Error> {
        let mut query = ConflictQuery {
            keyspace: Some(keyspace.to_owned()),
            key: Some(Bytes::copy_from_slice(key)),
            ..ConflictQuery::in_states(&ConflictState::ALL, PAGE_CONFLICTS)
        };
        let mut conflicts = Vec::new();
        loop {
            let page = self.conflict_page(query.clone()).await?;
            conflicts.extend(page.conflicts);
            match page.next {
                Some(next) => query.after = Some(next),
                None => return Ok(conflicts),
            }
        }
    }

    async fn conflict_page(&self, query: ConflictQuery) -> Result<ConflictPage, Error> {
        let page = |response| match response {
            Response::Conflicts(page) => Some(*page),
            _ => None,
        };
        self.call(Report::Conflicts(Box::new(query)), page).await
    }
}

/// Selects the conflicts that involve the write `dot`, each reduced to that write's value. `only` selects one field.
fn written_by(dot: Dot, only: Option<&str>, conflicts: Vec<ConflictView>) -> impl Iterator<Item = ConflictView> {
    let of_field =
        conflicts.into_iter().filter(move |conflict| only.is_none_or(|only| conflict.field.as_str() == only));
    of_field.filter_map(move |mut conflict| {
        conflict.values.retain(|value| value.dot == dot);
        (!conflict.values.is_empty()).then_some(conflict)
    })
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::{Hlc, Origin};
    use polyarch_model::api::conflict::ConflictValue;

    use super::*;

    fn conflict(field: &str, values: &[(u64, Option<&'static str>)]) -> ConflictView {
        let value = |(seq, text): &(u64, Option<&'static str>)| ConflictValue {
            dot: Dot::new(Origin::new(1, 7), *seq),
            known: text.map(|text| (Hlc::new(*seq, 0), Bytes::from_static(text.as_bytes()))),
        };
        ConflictView {
            keyspace: "k".to_owned(),
            key: Bytes::from_static(b"a"),
            field: field.into(),
            state: ConflictState::Settled,
            rule: None,
            values: values.iter().map(value).collect(),
            claims: Vec::new(),
            settled_by: None,
        }
    }

    #[test]
    fn a_write_is_found_in_each_field_in_which_it_was_in_conflict() {
        let conflicts = [
            conflict("/a", &[(1, Some("1")), (2, Some("2"))]),
            conflict("/b", &[(1, Some("3")), (3, Some("4"))]),
            conflict("/c", &[(1, None), (2, Some("5"))]),
        ];
        let found = |only, seq| {
            let found = written_by(Dot::new(Origin::new(1, 7), seq), only, conflicts.to_vec());
            let texts = found.map(|ConflictView { field, values, .. }| {
                let values: Vec<_> = values.into_iter().map(|value| value.known.map(|(_, value)| value)).collect();
                format!("{}={values:?}", field.as_str())
            });
            texts.collect::<Vec<_>>()
        };
        assert_eq!(found(None, 1), [r#"/a=[Some(b"1")]"#, r#"/b=[Some(b"3")]"#, "/c=[None]"]);
        assert_eq!(found(Some("/b"), 1), [r#"/b=[Some(b"3")]"#]);
        assert!(found(Some("/a"), 3).is_empty() && found(None, 9).is_empty());
    }
}

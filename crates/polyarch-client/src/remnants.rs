//! Reading, discarding and completing the remnants of a document.

use bytes::Bytes;
use polyarch_crdt::document::{FieldEdit, Remnant};
use polyarch_model::api::conflict::{ReviewAction, ReviewRequest};
use polyarch_model::api::documents::RecordRead;
use polyarch_model::api::edit::Action;
use polyarch_model::api::{Request, Response, Supersede, Written};

use crate::client::Client;
use crate::error::Error;
use crate::record::Record;

/// A document with its remnants, from [`Client::get_with_remnants`].
///
/// A remnant is what concurrent edits leave of a deleted object in a keyspace with
/// [required fields](Client::set_required). Reads omit it, so the document itself can be absent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DocumentRead(RecordRead);

impl DocumentRead {
    /// What [`Client::get`] returns.
    pub fn record(&self) -> Option<Record> {
        Record::of(self.0.clone())
    }

    /// The remnants, in the order of their paths.
    pub fn remnants(&self) -> &[Remnant] {
        &self.0.remnants
    }

    /// The values that the read has seen, including those of the remnants.
    pub fn shown(&self) -> Supersede {
        self.0.view.context.clone().map_or(Supersede::Nothing, Supersede::Shown)
    }

    /// The edits for [`Client::resolve_remnants`] that discard all remnants.
    pub fn discarding(&self) -> Vec<FieldEdit> {
        self.0.discarding()
    }
}

/// # Remnants
impl Client {
    /// Reads a document and its remnants.
    ///
    /// ```no_run
    /// # async fn example(client: polyarch_client::Client) -> Result<(), polyarch_client::Error> {
    /// let read = client.get_with_remnants("shop", "product/7").await?;
    /// for remnant in read.remnants() {
    ///     println!("{} is missing in {}", remnant.missing.as_str(), remnant.value());
    /// }
    /// client.resolve_remnants("shop", "product/7", &read, read.discarding()).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn get_with_remnants(&self, keyspace: &str, key: impl AsRef<[u8]>) -> Result<DocumentRead, Error> {
        let request = Request::get(keyspace, Bytes::copy_from_slice(key.as_ref()));
        self.call(request, Response::into_record).await.map(DocumentRead)
    }

    /// Resolves the remnants of a read. An edit inside a remnant, such as of its missing field, keeps the remnant's other
    /// values, so the object returns. The conflict ledger keeps all values.
    ///
    /// # Errors
    /// As [`Client::resolve`]. [`Refusal::Document`](crate::Refusal::Document) if a member is still missing.
    pub async fn resolve_remnants(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        read: &DocumentRead,
        edits: Vec<FieldEdit>,
    ) -> Result<Written, Error> {
        let action = ReviewAction::Resolve { action: Action::SetFields(edits), supersede: read.shown() };
        self.review(ReviewRequest { keyspace: keyspace.to_owned(), key: Bytes::copy_from_slice(key.as_ref()), action })
            .await
    }
}

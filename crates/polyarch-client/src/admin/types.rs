//! The declared types of a document keyspace.

use polyarch_crdt::document::ValueType;
use polyarch_model::api::query::Misfits;
use polyarch_model::cluster::catalog::FieldRule;

use crate::client::Client;
use crate::error::Error;
use crate::filter::{Filter, pointer};

/// # Schema: types
impl Client {
    /// Declares the type of a path, or removes it. Returns the stored documents that do not fit. Requires the role `admin`.
    ///
    /// Writes of other values are then rejected, and queries compare by the type. No stored value changes.
    ///
    /// ```no_run
    /// # async fn example(client: polyarch_client::Client) -> Result<(), polyarch_client::Error> {
    /// let misfits = client.set_type("orders", "/items/*/qty", Some(polyarch_client::ValueType::Integer)).await?;
    /// println!("{} orders have another quantity", misfits.count);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::add_field_rule`]. The call can be repeated.
    pub async fn set_type(&self, keyspace: &str, path: &str, declared: Option<ValueType>) -> Result<Misfits, Error> {
        let session = self.in_session();
        session.add_field_rule(keyspace, FieldRule::of_type(&pointer(path), declared)).await?;
        if declared.is_none() {
            return Ok(Misfits::default());
        }
        session.misfits(keyspace, path).await
    }

    /// Counts the documents with a value at a path that does not fit its type.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn misfits(&self, keyspace: &str, path: &str) -> Result<Misfits, Error> {
        let mut find = self.find(keyspace, Filter::new().mistyped(path)).without_contexts();
        let mut misfits = Misfits::default();
        misfits.count = find.count().await?;
        let mut first = find.limit(misfits.count.min(Misfits::KEYS_MAX.into()));
        while let Some((key, _)) = first.next().await? {
            misfits.keys.push(key);
        }
        Ok(misfits)
    }

    /// Returns the paths that have a type, in the order of their precedence.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn types(&self, keyspace: &str) -> Result<Vec<(String, ValueType)>, Error> {
        Ok(self
            .field_rules(keyspace)
            .await?
            .rules
            .types()
            .map(|(path, declared)| (path.to_string(), declared))
            .collect())
    }
}

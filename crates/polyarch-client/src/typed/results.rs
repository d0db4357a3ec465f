//! The results of a query, in the application's types.

use std::any::type_name;
use std::str::FromStr;

use bigdecimal::BigDecimal;
use polyarch_model::api::query::GroupTotal;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Document, text_key};
use crate::error::Error;
use crate::find::Find;

impl<T> Find<T> {
    /// Returns all results with their keys.
    ///
    /// # Errors
    /// As [`next`](Self::next). [`Error::Decode`] also if a key is not UTF-8.
    pub async fn all(mut self) -> Result<Vec<(String, T)>, Error> {
        let mut all = Vec::new();
        while let Some((key, document)) = self.next().await? {
            all.push((text_key(&self.pages.query.keyspace, &key)?, document));
        }
        Ok(all)
    }

    /// Like [`sum`](Self::sum), as an integer, a float or a decimal type.
    ///
    /// # Errors
    /// As [`sum`](Self::sum). [`Error::InvalidCall`] if the type cannot have the sum, such as 2.5 for an integer.
    pub async fn sum_as<N: FromStr>(&mut self, path: &str) -> Result<N, Error> {
        number(&self.sum(path).await?)
    }

    /// Counts the matching documents for each value at `by`, in the order of those values. If some documents have no
    /// such value, `G` must be an `Option`.
    ///
    /// # Errors
    /// As [`totals`](Self::totals). [`Error::InvalidCall`] if a value is not a valid `G`.
    pub async fn count_by<G: DeserializeOwned>(&mut self, by: &str) -> Result<Vec<(G, u64)>, Error> {
        self.groups(None, by).await?.iter().map(|total| Ok((group(total)?, total.count))).collect()
    }

    /// Adds the numbers at `path` for each value at `by`.
    ///
    /// # Errors
    /// As [`sum_as`](Self::sum_as) and [`count_by`](Self::count_by).
    pub async fn sum_by<G: DeserializeOwned, N: FromStr>(
        &mut self,
        path: &str,
        by: &str,
    ) -> Result<Vec<(G, N)>, Error> {
        let totals = self.groups(Some(path), by).await?;
        totals.iter().map(|total| Ok((group(total)?, number(total.sum.as_deref().unwrap_or("0"))?))).collect()
    }

    /// The totals with one group for `null` and for an absent value, because both are `None`.
    async fn groups(&mut self, sum: Option<&str>, by: &str) -> Result<Vec<GroupTotal>, Error> {
        let mut totals = self.totals(sum, Some(by)).await?;
        if let [absent, null, ..] = &mut totals[..]
            && absent.group.is_none()
            && null.group.as_deref() == Some(b"null")
        {
            null.count += absent.count;
            if let (Some(one), Some(other)) = (&absent.sum, &mut null.sum) {
                *other = (number::<BigDecimal>(one)? + number::<BigDecimal>(other)?).normalized().to_plain_string();
            }
            totals.remove(0);
        }
        Ok(totals)
    }
}

impl<T: Serialize + DeserializeOwned> Find<T> {
    /// Returns all results as documents that can be [saved](crate::Documents::save).
    ///
    /// # Errors
    /// As [`next_document`](Self::next_document).
    pub async fn documents(mut self) -> Result<Vec<Document<T>>, Error> {
        let mut all = Vec::new();
        while let Some(document) = self.next_document().await? {
            all.push(document);
        }
        Ok(all)
    }

    /// Like [`next`](Self::next), for a document that can be [saved](crate::Documents::save).
    ///
    /// # Errors
    /// As [`all`](Self::all). [`Error::InvalidCall`] if the query selects fields or omits the contexts.
    pub async fn next_document(&mut self) -> Result<Option<Document<T>>, Error> {
        if !self.pages.query.has_contexts || !self.pages.query.options.fields.is_empty() {
            return Err(Error::invalid_call("a result of `fields` or `without_contexts` cannot be saved; use `all`"));
        }
        let Some((key, record)) = self.pages.next().await? else { return Ok(None) };
        let keyspace = &self.pages.query.keyspace;
        text_key(keyspace, &key)?;
        Document::stored(keyspace, &key, &record, self.pages.client.connected_server_id()).map(Some)
    }
}

fn number<N: FromStr>(text: &str) -> Result<N, Error> {
    text.parse().map_err(|_| Error::invalid_call(format!("the sum {text} is not a valid `{}`", type_name::<N>())))
}

fn group<G: DeserializeOwned>(total: &GroupTotal) -> Result<G, Error> {
    let group = serde_json::from_slice(total.group.as_deref().unwrap_or(b"null"));
    group.map_err(|cause| Error::invalid_call(format!("a group is not a valid `{}`: {cause}", type_name::<G>())))
}

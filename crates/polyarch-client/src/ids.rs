//! Unique ids.

use std::fmt;

use bytes::Bytes;
use polyarch_model::api::admin::Command;
use polyarch_model::api::ranges::{IDS_MAX, IdRequest};
use polyarch_model::api::{Refusal, Response, Write, Written};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::sequence::Sequence;
use uuid::Uuid;

use crate::batch::written;
use crate::call::UNTIL_DEADLINE;
use crate::client::Client;
use crate::error::Error;

/// How ids are generated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum IdScheme {
    /// Small integers from the keyspace's [`Sequence`]. After its start, a node waits for a majority once.
    #[default]
    Sequence,
    /// 64-bit integers of time, server id and a counter. They never wait for another node.
    Snowflake,
    /// Random UUIDs, generated in the client.
    Uuid4,
    /// Time-ordered UUIDs, generated in the client.
    Uuid7,
}

/// A unique id. As a key it is its text: a decimal number, or a hyphenated UUID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Id {
    /// A sequence or Snowflake id.
    Number(u64),
    /// A UUID.
    Uuid(Uuid),
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Uuid(uuid) => uuid.fmt(f),
        }
    }
}

/// # Generated keys
impl Client {
    /// Creates a keyspace whose sequence ids are divided among servers according to `sequence`.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn create_keyspace_with_sequence(
        &self,
        name: &str,
        kind: KeyspaceKind,
        sequence: Sequence,
    ) -> Result<Written, Error> {
        self.administer(Command::Create { name: name.to_owned(), kind, sequence }, written).await
    }

    /// Returns `count` new ids. Ids can have gaps. Sequence ids need write access to the whole keyspace.
    ///
    /// If the node's disk is later restored from an image, a sequence id is issued again only if no other member had its
    /// reservation. A [write concern](Client::with_write_concern) of 2 prevents that.
    ///
    /// # Errors
    /// [`Refusal::Unconfirmed`], [`Refusal::IdsExhausted`],
    /// and the errors of [`Client::get`].
    pub async fn next_ids(&self, keyspace: &str, scheme: IdScheme, count: usize) -> Result<Vec<Id>, Error> {
        self.ids(keyspace, scheme, count, false).await
    }

    async fn ids(&self, keyspace: &str, scheme: IdScheme, count: usize, allows_random: bool) -> Result<Vec<Id>, Error> {
        let uuids = |generate: fn() -> Uuid| Ok((0..count).map(|_| Id::Uuid(generate())).collect());
        match scheme {
            IdScheme::Uuid4 => return uuids(Uuid::new_v4),
            IdScheme::Uuid7 => return uuids(Uuid::now_v7),
            IdScheme::Sequence | IdScheme::Snowflake => {}
        }
        let numbers = |response| match response {
            Response::Ids { ids, .. } => Some(ids).filter(|ids| !ids.is_empty()),
            _ => None,
        };
        let mut ids = Vec::new();
        while ids.len() < count {
            let mut request = IdRequest::new(keyspace.to_owned(), (count - ids.len()).min(IDS_MAX as usize) as u32);
            (request.is_snowflake, request.concern) = (scheme == IdScheme::Snowflake, self.concern);
            request.timeout_ms = UNTIL_DEADLINE;
            request.allows_random = allows_random;
            ids.extend(self.call(Write::NextIds(Box::new(request)), numbers).await?.into_iter().map(Id::Number));
        }
        Ok(ids)
    }

    /// Returns one new id.
    ///
    /// # Errors
    /// As for [`Client::next_ids`].
    pub async fn next_id(&self, keyspace: &str, scheme: IdScheme) -> Result<Id, Error> {
        Ok(self.next_ids(keyspace, scheme, 1).await?[0])
    }

    /// Returns one new id for use as a key. A node that has restarted while it is cut off returns a random number of 19
    /// digits instead of an error.
    ///
    /// # Errors
    /// As for [`Client::next_ids`].
    pub async fn next_key(&self, keyspace: &str, scheme: IdScheme) -> Result<Id, Error> {
        Ok(self.ids(keyspace, scheme, 1, true).await?[0])
    }

    /// Puts a value under a [new key](Client::next_key), and returns its id.
    ///
    /// This takes three requests with a sequence id, and two with a Snowflake id. For many inserts, fetch the ids with
    /// one call of `next_ids`.
    ///
    /// # Errors
    /// [`Refusal::Changed`] if a sequence id is the key of a record that was written in another way:
    /// [skip](Client::skip_ids) such ids. Otherwise as for [`Client::next_ids`] and [`Client::put`].
    pub async fn insert(
        &self,
        keyspace: &str,
        scheme: IdScheme,
        value: impl Into<Bytes>,
    ) -> Result<(Id, Written), Error> {
        // In one session the record depends on the reservation, so every member that has the record has both.
        let session = self.in_session();
        let id = Self { concern: None, ..session.clone() }.next_key(keyspace, scheme).await?;
        let key = id.to_string();
        if scheme == IdScheme::Sequence
            && let Some(record) = session.get(keyspace, &key).await?
        {
            let dots = record.siblings().iter().map(|sibling| sibling.dot).collect();
            return Err(Error::Refused(Refusal::Changed { keyspace: keyspace.to_owned(), key: key.into(), dots }));
        }
        Ok((id, session.put(keyspace, key, value).await?))
    }

    /// Makes every member skip `count` of its sequence ids. Use it after all members were restored from backups, with more
    /// than any member has issued since. Needs the `admin` role.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn skip_ids(&self, keyspace: &str, count: u64) -> Result<Written, Error> {
        self.administer(Command::SkipIds { keyspace: keyspace.to_owned(), count }, written).await
    }
}

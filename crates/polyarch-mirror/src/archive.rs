//! Moves documents from a keyspace to a table.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use polyarch_client::{Batch, Bytes, Client, Error, Filter, PlacementName, Record, Refusal};

use crate::error::MirrorError;
use crate::postgres::catalog::{DOCUMENT_COLUMNS, Relation};
use crate::postgres::database::{Connection, Database};
use crate::rows::{Rows, conflicts_json, key_text};
use crate::source::check_kind;

type Mark<'a> = &'a (dyn Fn(Batch) -> Batch + Sync);

/// The table `KEYSPACE_archive`.
pub struct Archive {
    postgres: Connection,
    table: Relation,
    destination: String,
    repeated_keys: u64,
}

/// What has happened to a matching document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Archived {
    /// It is in the table, and no longer in the keyspace.
    Moved,
    /// It was changed meanwhile, and stays in the keyspace. The table has the earlier version.
    Changed,
    /// It has a remnant, which a delete would discard, and stays in the keyspace.
    HasRemnant,
}

impl Archive {
    /// The size of a page that [`Archive::move_documents`] stores in bounded memory.
    pub const PAGE_DOCUMENTS: u32 = 250;

    /// Connects, and changes nothing.
    ///
    /// # Errors
    /// If PostgreSQL is unreachable, or another table has the name.
    pub async fn open(database: &Database, keyspace: &str) -> Result<Self, MirrorError> {
        let table = Relation::new(database, keyspace, "_archive")?;
        let postgres = database.connect().await?;
        table.exists(&postgres).await?;
        let name: String = postgres.query_one("SELECT current_database()::text", &[]).await?.try_get(0)?;
        let destination = format!("{table} in the database `{name}` at {}", database.hosts);
        Ok(Self { postgres, table, destination, repeated_keys: 0 })
    }

    /// The table, its database and its server, for people.
    pub fn destination(&self) -> &str {
        &self.destination
    }

    /// How many of the rows that it has added are for a key that already had a row, as after an undo.
    pub fn repeated_keys(&self) -> u64 {
        self.repeated_keys
    }

    /// Checks that the keyspace can be archived in the client's placement.
    ///
    /// # Errors
    /// [`MirrorError::NoDocuments`], [`MirrorError::NothingRequired`], or if no node responds.
    pub async fn check(&self, client: &Client) -> Result<(), MirrorError> {
        let keyspace = &self.table.keyspace;
        let id = check_kind(client, keyspace).await?;
        if client.required(keyspace).await?.iter().any(|path| path.rfind('/') == Some(0)) {
            return Ok(());
        }
        // The entries of a history never change.
        if client.controls(keyspace).await?.history_of.is_some() {
            return Ok(());
        }
        // A certified keyspace has no late edits.
        match client.certification().await {
            Ok(view) if view.keyspaces.contains(&id) => Ok(()),
            Ok(_) | Err(Error::Refused(_)) => Err(MirrorError::NothingRequired(keyspace.clone())),
            Err(error) => Err(error.into()),
        }
    }

    /// Takes the table's lock if it is free. Otherwise [`Archive::run`] waits for it.
    ///
    /// # Errors
    /// If PostgreSQL is unreachable.
    pub async fn try_lock(&self) -> Result<bool, MirrorError> {
        let key = self.table.lock_key();
        Ok(self.postgres.execute("SELECT WHERE pg_try_advisory_lock($1)", &[&key]).await? == 1)
    }

    /// Moves the matching documents of the client's placement, and passes each outcome to `count`. It first waits for
    /// other runs on this table. It can be cancelled and repeated.
    ///
    /// # Errors
    /// As for [`Archive::open`] and [`Archive::check`], or if a delete fails. No document is lost.
    pub async fn run(
        &mut self,
        client: &Client,
        filter: Filter,
        mut count: impl FnMut(Archived),
    ) -> Result<(), MirrorError> {
        self.check(client).await?;
        self.prepare().await?;
        let session = client.session();
        let mut find = session.find(&self.table.keyspace, filter).page_records(Self::PAGE_DOCUMENTS);
        while let Some(page) = find.next_page().await? {
            self.move_documents(&session, page.records, 1, &|batch| batch, &mut count).await?;
        }
        Ok(())
    }

    /// Moves documents that `client` has read, after [`Archive::check`] and [`Archive::prepare`]. `mark` completes each
    /// write that deletes some.
    ///
    /// # Errors
    /// As for [`Archive::run`].
    pub async fn move_documents(
        &mut self,
        client: &Client,
        mut records: Vec<(Bytes, Record)>,
        keys_per_write: usize,
        mark: Mark<'_>,
        count: &mut impl FnMut(Archived),
    ) -> Result<(), MirrorError> {
        if records.is_empty() {
            return Ok(());
        }
        let placement = client.placement_name().map_or("", PlacementName::as_str);
        if client.required(&self.table.keyspace).await?.iter().any(|path| path.rfind('/') != Some(0)) {
            records = self.without_remnants(client, records, count).await?;
        }
        let added = self.append(placement, &records).await?;
        let chunks =
            join_all(records.chunks(keys_per_write.max(1)).map(|chunk| self.delete_all(client, chunk, mark))).await;
        let mut result = Ok(());
        for ((key, record), outcome) in records.iter().zip(chunks.into_iter().flatten()) {
            let is_forbidden = matches!(
                outcome,
                Err(MirrorError::Polyarch(Error::Refused(Refusal::Guarded(_) | Refusal::HistoryEntry(_))))
            );
            // The row of a changed document stays, because its key may now belong to another one.
            if is_forbidden && added.contains(&*key_text(key)) {
                self.withdraw(placement, key, record).await?;
            }
            result = result.and(outcome.map(&mut *count));
        }
        result
    }

    /// Waits for other runs on this table, and creates the table.
    ///
    /// # Errors
    /// As for [`Archive::open`].
    pub async fn prepare(&mut self) -> Result<(), MirrorError> {
        let Self { postgres, table, .. } = self;
        // Without the lock, one run could withdraw a row that another relies on.
        postgres.execute("SELECT pg_advisory_lock($1)", &[&table.lock_key()]).await?;
        if !table.exists(postgres).await? {
            let statement = format!(
                "CREATE TABLE {table} ({DOCUMENT_COLUMNS}, version text NOT NULL,
                     archived_at timestamptz NOT NULL DEFAULT now(), PRIMARY KEY (placement, key, version))"
            );
            table.create(postgres, &statement).await?.commit().await?;
        }
        Ok(())
    }

    /// A query omits remnants. One that arrives after the query fails the condition of the delete.
    async fn without_remnants(
        &self,
        client: &Client,
        records: Vec<(Bytes, Record)>,
        count: &mut impl FnMut(Archived),
    ) -> Result<Vec<(Bytes, Record)>, MirrorError> {
        let reads = join_all(records.iter().map(|(key, _)| client.get_with_remnants(&self.table.keyspace, key))).await;
        let mut complete = Vec::new();
        for (record, read) in records.into_iter().zip(reads) {
            if read?.remnants().is_empty() {
                complete.push(record);
            } else {
                count(Archived::HasRemnant);
            }
        }
        Ok(complete)
    }

    /// Commits the documents. Returns the keys of those that no interrupted run has stored.
    async fn append(&mut self, placement: &str, records: &[(Bytes, Record)]) -> Result<BTreeSet<String>, MirrorError> {
        let mut rows = Rows::default();
        let mut versions = Vec::new();
        for (key, record) in records {
            rows.push(key, record);
            versions.push(version(record));
        }
        let insert = format!(
            "INSERT INTO {} (placement, key, doc, conflicts, raw, long_key, version)
             SELECT $1, key, doc::jsonb, conflicts::jsonb, raw, long_key, version
             FROM unnest($2::text[], $3::text[], $4::text[], $5::text[], $6::bytea[], $7::text[])
                 AS received (key, doc, conflicts, raw, long_key, version)
             ON CONFLICT (placement, key, version) DO NOTHING RETURNING key",
            self.table
        );
        let Rows { keys, documents, conflicts, raw, long_keys } = &rows;
        let transaction = self.postgres.transaction().await?;
        let added =
            transaction.query(&insert, &[&placement, keys, documents, conflicts, raw, long_keys, &versions]).await?;
        let missing = format!(
            "SELECT FROM unnest($2::text[], $3::text[]) AS sent (key, version)
             WHERE (SELECT true FROM {} AS stored
                 WHERE placement = $1 AND stored.key = sent.key AND stored.version = sent.version) IS NULL",
            self.table
        );
        if transaction.execute(&missing, &[&placement, keys, &versions]).await? > 0 {
            return Err(MirrorError::RowSkipped(self.table.to_string()));
        }
        let added: Vec<String> = added.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?;
        let repeated = format!(
            "SELECT FROM {} WHERE placement = $1 AND key = ANY($2) GROUP BY key HAVING count(*) > 1",
            self.table
        );
        let repeated_keys = transaction.execute(&repeated, &[&placement, &added]).await?;
        transaction.commit().await?;
        self.repeated_keys += repeated_keys;
        Ok(added.into_iter().collect())
    }

    /// If one write fails for all, each gets its own: keys can have different owners, and one change must not keep the rest.
    async fn delete_all(
        &self,
        client: &Client,
        records: &[(Bytes, Record)],
        mark: Mark<'_>,
    ) -> Vec<Result<Archived, MirrorError>> {
        if self.delete(client, records, mark).await.is_ok() {
            return records.iter().map(|_| Ok(Archived::Moved)).collect();
        }
        join_all(records.chunks(1).map(|one| self.delete_one(client, one, mark))).await
    }

    async fn delete_one(
        &self,
        client: &Client,
        one: &[(Bytes, Record)],
        mark: Mark<'_>,
    ) -> Result<Archived, MirrorError> {
        match self.delete(client, one, mark).await {
            // If another client has deleted the document, the table has its only copy.
            Err(MirrorError::Polyarch(Error::Refused(Refusal::Changed { .. }))) => {
                let is_present = client.get(&self.table.keyspace, &one[0].0).await?.is_some();
                Ok(if is_present { Archived::Changed } else { Archived::Moved })
            }
            result => result.map(|()| Archived::Moved),
        }
    }

    async fn delete(&self, client: &Client, records: &[(Bytes, Record)], mark: Mark<'_>) -> Result<(), MirrorError> {
        let keyspace = &self.table.keyspace;
        let mut batch = client.batch().local();
        for (key, record) in records {
            let context = record.context().ok_or(MirrorError::NoContext)?.clone();
            batch = batch.if_unchanged(keyspace, key, context).delete_with(keyspace, key, record.shown());
        }
        mark(batch).commit().await?;
        Ok(())
    }

    /// Removes the row of a document that stays in the keyspace, so that no report counts it twice.
    async fn withdraw(&self, placement: &str, key: &[u8], record: &Record) -> Result<(), MirrorError> {
        let delete = format!("DELETE FROM {} WHERE (placement, key, version) = ($1, $2, $3)", self.table);
        self.postgres.execute(&delete, &[&placement, &key_text(key), &version(record)]).await?;
        Ok(())
    }
}

/// It includes the GTID, because a key can be used again for an equal document.
fn version(record: &Record) -> String {
    let shown = &record.siblings()[0];
    let mut hasher = blake3::Hasher::new();
    hasher.update(&shown.value);
    hasher.update(conflicts_json(record.conflicts()).unwrap_or_default().as_bytes());
    format!("{}/{:.32}", shown.dot, hasher.finalize().to_hex().as_str())
}

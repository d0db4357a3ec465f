//! The record of the tables and views that the mirror has created.

use std::fmt;

use tokio_postgres::{Client, Transaction};

use super::database::Database;
use super::quoting::identifier;
use crate::error::MirrorError;
use crate::migrate;

/// The columns of a keyspace's table and of its archive. No upgrade of the server's locales changes the order "C".
pub(crate) const DOCUMENT_COLUMNS: &str = r#"placement text COLLATE "C" NOT NULL, key text COLLATE "C" NOT NULL,
    doc jsonb, conflicts jsonb, raw text, long_key bytea"#;

/// A table or view of a keyspace. It prints as its quoted name, with the schema.
pub(crate) struct Relation {
    pub(crate) keyspace: String,
    suffix: &'static str,
    schema: String,
    name: String,
}

impl Relation {
    pub(crate) fn new(database: &Database, keyspace: &str, suffix: &'static str) -> Result<Self, MirrorError> {
        let name = identifier(&format!("{keyspace}{suffix}"))?;
        Ok(Self { keyspace: keyspace.to_owned(), suffix, schema: database.schema.clone(), name })
    }

    /// The key of its advisory lock.
    pub(crate) fn lock_key(&self) -> i64 {
        lock_key(&format!("{self}{}", self.suffix))
    }

    /// Fails if something else has the name.
    pub(crate) async fn exists(&self, client: &Client) -> Result<bool, MirrorError> {
        let name = self.to_string();
        if !is_defined(client, &name).await? {
            return Ok(false);
        }
        let own = "SELECT FROM polyarch_relations WHERE (keyspace, suffix, relation) = ($1, $2, to_regclass($3))";
        if is_installed(client).await? && client.execute(own, &[&self.keyspace, &self.suffix, &name]).await? == 1 {
            return Ok(true);
        }
        Err(MirrorError::ForeignTable(name))
    }

    /// It changes when the table is dropped, renamed or restored from a dump.
    pub(crate) async fn oid(&self, client: &Client) -> Result<Option<u32>, MirrorError> {
        Ok(client.query_one("SELECT to_regclass($1)::oid", &[&self.to_string()]).await?.try_get(0)?)
    }

    /// Runs the statements that create it, and records it. The caller commits.
    pub(crate) async fn create<'a>(
        &self,
        client: &'a mut Client,
        statements: &str,
    ) -> Result<Transaction<'a>, MirrorError> {
        let transaction = self.begin(client).await?;
        transaction.batch_execute(statements).await?;
        self.record(&transaction).await?;
        Ok(transaction)
    }

    /// Begins the transaction that creates it.
    pub(crate) async fn begin<'a>(&self, client: &'a mut Client) -> Result<Transaction<'a>, MirrorError> {
        self.install(client).await?;
        Ok(client.transaction().await?)
    }

    pub(crate) async fn record(&self, transaction: &Transaction<'_>) -> Result<(), MirrorError> {
        let record = "INSERT INTO polyarch_relations VALUES ($1, $2, to_regclass($3))
            ON CONFLICT (keyspace, suffix) DO UPDATE SET relation = excluded.relation";
        transaction.execute(record, &[&self.keyspace, &self.suffix, &self.to_string()]).await?;
        Ok(())
    }

    /// Creates the schema and the mirror's own tables.
    async fn install(&self, client: &Client) -> Result<(), MirrorError> {
        // The lock precedes the transaction, so that the server's caches have what its previous holder has created.
        let key = lock_key(&self.schema);
        client.execute("SELECT pg_advisory_lock($1)", &[&key]).await?;
        if !is_installed(client).await? {
            // IF NOT EXISTS would need the privilege to create schemas.
            if client.execute("SELECT WHERE to_regnamespace($1) IS NULL", &[&self.schema]).await? == 1 {
                client.batch_execute(&format!("CREATE SCHEMA {}", self.schema)).await?;
            }
            client.batch_execute(include_str!("catalog.sql")).await?;
        }
        migrate::upgrade_catalog(client).await?;
        client.execute("SELECT pg_advisory_unlock($1)", &[&key]).await?;
        Ok(())
    }
}

impl fmt::Display for Relation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.schema, self.name)
    }
}

pub(super) async fn is_installed(client: &Client) -> Result<bool, MirrorError> {
    is_defined(client, "polyarch_relations").await
}

async fn is_defined(client: &Client, name: &str) -> Result<bool, MirrorError> {
    Ok(client.query_one("SELECT to_regclass($1) IS NOT NULL", &[&name]).await?.try_get(0)?)
}

fn lock_key(name: &str) -> i64 {
    let hash = blake3::derive_key("polyarch mirror lock", name.as_bytes());
    i64::from_le_bytes(*hash.first_chunk().expect("a hash has 32 bytes"))
}

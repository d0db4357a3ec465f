//! The table of a keyspace, and the transactions that change one placement's rows.

use polyarch_client::{Bytes, Record};
use tokio_postgres::{Client, Transaction};

use super::catalog::{DOCUMENT_COLUMNS, Relation, is_installed};
use super::quoting::literal;
use crate::error::MirrorError;
use crate::rows::{Rows, key_text};

/// Creates the table. The positions of a dropped one no longer apply.
pub(crate) async fn create(client: &mut Client, table: &Relation) -> Result<(), MirrorError> {
    let mut statements = format!(
        "CREATE TABLE {table} ({DOCUMENT_COLUMNS},
             mirrored_at timestamptz NOT NULL DEFAULT statement_timestamp(), PRIMARY KEY (placement, key));
         CREATE INDEX ON {table} (placement) WHERE raw IS NOT NULL;
         CREATE TRIGGER polyarch_read_only
             BEFORE INSERT OR UPDATE OF placement, key, doc, conflicts, raw, long_key, mirrored_at OR DELETE OR TRUNCATE
             ON {table} EXECUTE FUNCTION polyarch_read_only({})",
        literal(&table.keyspace)
    );
    // Default privileges would otherwise show all rows to those whom the policies of a renamed table have limited.
    let was_secured = "SELECT FROM polyarch_relations JOIN pg_class ON oid = relation
        WHERE keyspace = $1 AND suffix = '' AND relrowsecurity";
    if is_installed(client).await? && client.execute(was_secured, &[&table.keyspace]).await? == 1 {
        statements += &format!("; ALTER TABLE {table} ENABLE ROW LEVEL SECURITY");
    }
    let transaction = table.create(client, &statements).await?;
    transaction.execute("DELETE FROM polyarch_streams WHERE keyspace = $1", &[&table.keyspace]).await?;
    Ok(transaction.commit().await?)
}

/// A warning if the table accepts the writes of other sessions.
pub(crate) async fn trigger_warning(client: &Client, table: &Relation) -> Result<Option<String>, MirrorError> {
    let enabled = "SELECT FROM pg_trigger
        WHERE tgrelid = to_regclass($1) AND tgname = 'polyarch_read_only' AND tgenabled IN ('O', 'A')";
    if client.execute(enabled, &[&table.to_string()]).await? == 1 {
        return Ok(None);
    }
    Ok(Some(format!(
        "the trigger polyarch_read_only of {table} is disabled or missing, so its rows can differ from the keyspace; \
         enable it and run `polyarch mirror reload`, or rename the table to get a new one"
    )))
}

/// What a placement's rows include. Both parts are absent before the first listing.
pub(crate) struct Position {
    pub(crate) cursor: Option<Vec<u8>>,
    pub(crate) token: Option<Vec<u8>>,
}

impl Position {
    pub(crate) async fn load(client: &Client, keyspace: &str, placement: &str) -> Result<Self, MirrorError> {
        let add = "INSERT INTO polyarch_streams (keyspace, placement) VALUES ($1, $2) ON CONFLICT DO NOTHING";
        client.execute(add, &[&keyspace, &placement]).await?;
        let read = "SELECT cursor, token FROM polyarch_streams WHERE keyspace = $1 AND placement = $2";
        let row = client.query_one(read, &[&keyspace, &placement]).await?;
        Ok(Self { cursor: row.try_get(0)?, token: row.try_get(1)? })
    }

    pub(crate) async fn discard(client: &Client, keyspace: &str, placement: &str) -> Result<(), MirrorError> {
        let discard = "UPDATE polyarch_streams SET cursor = NULL, token = NULL WHERE keyspace = $1 AND placement = $2";
        client.execute(discard, &[&keyspace, &placement]).await?;
        Ok(())
    }

    /// Fails if the position of one of these placements was discarded. A quiet stream would not notice that.
    pub(crate) async fn check_kept(client: &Client, keyspace: &str, placements: &[&str]) -> Result<(), MirrorError> {
        let kept = "SELECT FROM polyarch_streams WHERE keyspace = $1 AND placement = ANY($2) AND cursor IS NOT NULL";
        if client.execute(kept, &[&keyspace, &placements]).await? < placements.len() as u64 {
            return Err(MirrorError::Replaced);
        }
        Ok(())
    }
}

/// A transaction that takes a placement's rows from one position to the next.
pub(crate) struct Change<'a> {
    transaction: Transaction<'a>,
    table: &'a Relation,
    placement: &'a str,
    /// Whether a listing replaces earlier rows. Its keys are then collected in PostgreSQL, to bound the memory here.
    is_replacing: bool,
}

impl<'a> Change<'a> {
    pub(crate) async fn begin(
        client: &'a mut Client,
        table: &'a Relation,
        placement: &'a str,
    ) -> Result<Self, MirrorError> {
        let transaction = client.transaction().await?;
        transaction.batch_execute("SET LOCAL polyarch.may_write = on").await?;
        Ok(Self { transaction, table, placement, is_replacing: false })
    }

    pub(crate) async fn begin_listing(&mut self) -> Result<(), MirrorError> {
        let any = format!("SELECT FROM {} WHERE placement = $1 ORDER BY key LIMIT 1", self.table);
        self.is_replacing = self.transaction.execute(&any, &[&self.placement]).await? == 1;
        let create = r#"DROP TABLE IF EXISTS pg_temp.listed;
            CREATE TEMPORARY TABLE listed (key text COLLATE "C") ON COMMIT DROP"#;
        Ok(self.transaction.batch_execute(create).await?)
    }

    pub(crate) async fn write(&self, keys: &[(Bytes, Option<Record>)]) -> Result<(), MirrorError> {
        let Self { transaction, table, placement, .. } = self;
        let mut rows = Rows::default();
        let mut gone = Vec::new();
        for (key, record) in keys {
            match record {
                Some(record) => rows.push(key, record),
                None => gone.push(key_text(key)),
            }
        }
        if !gone.is_empty() {
            let delete = format!("DELETE FROM {table} WHERE placement = $1 AND key = ANY($2)");
            transaction.execute(&delete, &[placement, &gone]).await?;
        }
        let upsert = format!(
            "INSERT INTO {table} AS stored (placement, key, doc, conflicts, raw, long_key)
             SELECT $1, key, doc::jsonb, conflicts::jsonb, raw, long_key
             FROM unnest($2::text[], $3::text[], $4::text[], $5::text[], $6::bytea[])
                 AS received (key, doc, conflicts, raw, long_key)
             ON CONFLICT (placement, key) DO UPDATE
             SET doc = excluded.doc, conflicts = excluded.conflicts, raw = excluded.raw, mirrored_at = DEFAULT
             WHERE (stored.doc, stored.conflicts, stored.raw)
                 IS DISTINCT FROM (excluded.doc, excluded.conflicts, excluded.raw)"
        );
        let Rows { keys, documents, conflicts, raw, long_keys } = &rows;
        transaction.execute(&upsert, &[placement, keys, documents, conflicts, raw, long_keys]).await?;
        if self.is_replacing {
            transaction.execute("INSERT INTO pg_temp.listed SELECT unnest($1::text[])", &[keys]).await?;
        }
        Ok(())
    }

    /// Commits only if the stored position is still `from`. The advisory lock is not enough: it is on another connection,
    /// and does not notice a restore.
    pub(crate) async fn commit(self, from: &Position, to: &Position) -> Result<(), MirrorError> {
        let Self { transaction, table, placement, is_replacing } = self;
        if is_replacing {
            // With outdated statistics of the table, the planner could compare every row with every key.
            transaction.batch_execute("CREATE INDEX ON pg_temp.listed (key); ANALYZE pg_temp.listed").await?;
            let prune = format!(
                "DELETE FROM {table} AS stored
                 WHERE placement = $1 AND NOT EXISTS (SELECT FROM pg_temp.listed WHERE listed.key = stored.key)"
            );
            transaction.execute(&prune, &[&placement]).await?;
        }
        let advance = "UPDATE polyarch_streams SET cursor = $4, token = $5
            WHERE keyspace = $1 AND placement = $2 AND cursor IS NOT DISTINCT FROM $3
                AND EXISTS (SELECT FROM polyarch_relations WHERE keyspace = $1 AND relation = to_regclass($6))";
        let name = table.to_string();
        let advanced = transaction
            .execute(advance, &[&table.keyspace, &placement, &from.cursor, &to.cursor, &to.token, &name])
            .await?;
        if advanced != 1 {
            return Err(MirrorError::Replaced);
        }
        Ok(transaction.commit().await?)
    }
}

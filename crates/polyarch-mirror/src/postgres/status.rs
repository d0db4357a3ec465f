//! The state of the streams in PostgreSQL, so that `status` needs neither the mirror's address nor a node.

use serde::Serialize;
use serde_json::json;
use tokio_postgres::Client;

use super::catalog::{Relation, is_installed};
use super::database::Database;
use crate::error::MirrorError;
use crate::progress::{StreamProgress, TableProgress};

/// A table's streams, with the age of its last report.
const STREAMS: &str = "polyarch_relations LEFT JOIN polyarch_streams USING (keyspace),
    greatest(0, floor(extract(epoch FROM now() - reported_at))::bigint) AS silence
    WHERE keyspace = $1 AND suffix = ''";

/// The state of one keyspace in one placement.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct StreamStatus {
    /// The name of the keyspace and of its table.
    pub keyspace: String,
    /// Empty for the root.
    pub placement: String,
    /// `current`, `incomplete`, `behind`, `failing`, `stopped` or `unselected`.
    pub state: String,
    /// For how long the rows have not been known to be current. `None` if the placement is not selected.
    pub lag_seconds: Option<i64>,
    /// The number of documents that `jsonb` cannot store completely.
    pub raw_rows: i64,
    /// The cause of a failure, or of missing writes.
    pub error: Option<String>,
    /// A problem of the whole table, such as an outdated view.
    pub warning: Option<String>,
}

/// Lists the streams of all tables in the schema.
///
/// # Errors
/// If PostgreSQL cannot be read.
pub async fn status(database: &Database) -> Result<Vec<StreamStatus>, MirrorError> {
    let client = database.connect().await?;
    let mut streams = Vec::new();
    if !is_installed(&client).await? {
        return Ok(streams);
    }
    let tables = "SELECT keyspace FROM polyarch_relations JOIN pg_class ON oid = relation
        WHERE suffix = '' AND relname = keyspace ORDER BY keyspace";
    for row in client.query(tables, &[]).await? {
        let table = Relation::new(database, row.try_get(0)?, "")?;
        let read = format!(
            "WITH lock AS (
                 SELECT FROM pg_locks JOIN pg_database ON oid = database
                 WHERE locktype = 'advisory' AND datname = current_database()
                     AND (classid::bigint << 32) | objid::bigint = $2)
             SELECT coalesce(placement, ''),
                 CASE WHEN silence >= 15 OR NOT EXISTS (TABLE lock) THEN 'stopped'
                     WHEN state IS NULL OR (state IN ('current', 'incomplete') AND cursor IS NULL) THEN 'behind'
                     ELSE state END,
                 CASE WHEN state <> 'unselected' THEN lag_seconds + silence END,
                 (SELECT count(*) FROM {table} WHERE raw IS NOT NULL AND placement = polyarch_streams.placement),
                 error, warning
             FROM {STREAMS} ORDER BY 1"
        );
        for row in client.query(&read, &[&table.keyspace, &table.lock_key()]).await? {
            streams.push(StreamStatus {
                keyspace: table.keyspace.clone(),
                placement: row.try_get(0)?,
                state: row.try_get(1)?,
                lag_seconds: row.try_get(2)?,
                raw_rows: row.try_get(3)?,
                error: row.try_get(4)?,
                warning: row.try_get(5)?,
            });
        }
    }
    Ok(streams)
}

/// The streams as the previous mirror has left them.
pub(crate) async fn load(client: &Client, keyspace: &str) -> Result<Vec<(String, StreamProgress)>, MirrorError> {
    let read = format!("SELECT placement, lag_seconds + silence, columns::text FROM {STREAMS} AND state IS NOT NULL");
    let mut streams = Vec::new();
    for row in client.query(&read, &[&keyspace]).await? {
        let mut stream = StreamProgress::behind_by(row.try_get::<_, i64>(1)?.unsigned_abs());
        stream.columns = serde_json::from_str(row.try_get(2)?).unwrap_or_default();
        streams.push((row.try_get(0)?, stream));
    }
    Ok(streams)
}

/// Stores the state of a table's streams. Fails if the table was dropped.
pub(crate) async fn report(client: &Client, table: &Relation, progress: &TableProgress) -> Result<(), MirrorError> {
    let describe = |(placement, stream): (&String, &StreamProgress)| {
        json!({
            "placement": placement,
            "state": stream.state(),
            "lag": stream.lag().as_secs(),
            "error": stream.error.as_ref().or(stream.gap.as_ref()).map(|error| error.replace('\0', "")),
            "columns": stream.columns,
        })
    };
    let streams = progress.streams.iter().map(describe).collect::<serde_json::Value>().to_string();
    let update = "
        WITH reported AS (
            SELECT * FROM jsonb_to_recordset($2::text::jsonb)
                AS (placement text, state text, lag bigint, error text, columns jsonb)
        ), selected AS (
            UPDATE polyarch_streams s SET (state, lag_seconds, error, columns) = (r.state, r.lag, r.error, r.columns)
            FROM reported r WHERE keyspace = $1 AND s.placement = r.placement
                AND (s.state, s.lag_seconds, s.error, s.columns) IS DISTINCT FROM (r.state, r.lag, r.error, r.columns)
        )
        UPDATE polyarch_relations SET reported_at = now(), warning = $3
        WHERE keyspace = $1 AND relation = to_regclass($4)";
    if client.execute(update, &[&table.keyspace, &streams, &progress.warning, &table.to_string()]).await? != 1 {
        return Err(MirrorError::Replaced);
    }
    Ok(())
}

/// Marks the streams that this mirror does not follow.
pub(crate) async fn select(client: &Client, keyspace: &str, placements: &[String]) -> Result<(), MirrorError> {
    let update = "UPDATE polyarch_streams
        SET error = NULL, state = CASE WHEN placement = ANY($2) THEN 'behind' ELSE 'unselected' END
        WHERE keyspace = $1";
    client.execute(update, &[&keyspace, &placements]).await?;
    Ok(())
}

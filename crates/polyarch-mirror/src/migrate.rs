//! The additions to the catalog since release 0.8, whose catalog is `postgres/catalog.sql`.

use tokio_postgres::Client;

use crate::error::MirrorError;

/// A date is midnight in the reader's time zone, as PostgreSQL's own dates are. No index can have such a function.
const LOCAL_TIME: &str = "CREATE FUNCTION polyarch_local_time(value text) RETURNS timestamptz STABLE RETURN CASE
    WHEN length(value) = 10 THEN (polyarch_time(value) AT TIME ZONE 'UTC')::timestamptz ELSE polyarch_time(value) END";

/// Adds what the catalog is missing. The caller holds the lock of the schema.
pub(crate) async fn upgrade_catalog(client: &Client) -> Result<(), MirrorError> {
    if client.execute("SELECT WHERE to_regprocedure('polyarch_local_time(text)') IS NULL", &[]).await? == 1 {
        client.batch_execute(LOCAL_TIME).await?;
    }
    Ok(())
}

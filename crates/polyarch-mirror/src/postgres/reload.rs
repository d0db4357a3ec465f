//! The request to list all documents again. It is stored in PostgreSQL, where the next listing consumes it.

use polyarch_transport::PlacementPattern;

use super::database::Database;
use super::status::{StreamStatus, status};
use super::table::Position;
use crate::error::MirrorError;

/// Discards the positions of the keyspaces' streams, and returns those streams. Without patterns, it selects the root.
///
/// # Errors
/// [`MirrorError::NotMirrored`], or if PostgreSQL is unreachable.
pub async fn reload(
    database: &Database,
    keyspaces: &[String],
    patterns: &[PlacementPattern],
) -> Result<Vec<StreamStatus>, MirrorError> {
    let is_selected = |placement: &str| match placement.parse() {
        Ok(name) => patterns.iter().any(|pattern| pattern.matches(&name)),
        Err(_) => patterns.is_empty(),
    };
    let mut streams = status(database).await?;
    streams.retain(|stream| keyspaces.contains(&stream.keyspace) && is_selected(&stream.placement));
    if let Some(missing) = keyspaces.iter().find(|name| streams.iter().all(|stream| stream.keyspace != **name)) {
        return Err(MirrorError::NotMirrored(missing.clone()));
    }
    let client = database.connect().await?;
    // One statement for all rows could deadlock with the report of a running mirror.
    for stream in &streams {
        Position::discard(&client, &stream.keyspace, &stream.placement).await?;
    }
    Ok(streams)
}

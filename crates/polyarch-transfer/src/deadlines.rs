//! The deadlines of exported records.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use polyarch_client::{Client, Error, Lifetime, Record, Refusal};

const IN_FLIGHT_MAX: usize = 256;
/// Deadlines this close are equal, because a time to live grows by the time that its transfer takes.
pub(crate) const TOLERANCE_MS: u64 = 5_000;

/// Reads the lifetimes of the records of a page, which a scan does not return.
pub(crate) async fn lifetimes(
    client: &Client,
    keyspace: &str,
    records: &[(Bytes, Record)],
) -> Result<Vec<Lifetime>, Error> {
    let lifetime = async |key: &Bytes| match client.ttl(keyspace, key).await {
        // The kind has no expiry.
        Err(Error::Refused(Refusal::WrongKind { .. })) => Ok(Lifetime::Unlimited),
        result => result,
    };
    stream::iter(records).map(|(key, _)| lifetime(key)).buffered(IN_FLIGHT_MAX).try_collect().await
}

/// The time until a deadline in Unix milliseconds, by this machine's clock. `None` if the deadline has passed.
pub(crate) fn remaining(deadline_ms: u64) -> Option<Duration> {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
    (deadline_ms > now_ms).then(|| Duration::from_millis(deadline_ms - now_ms))
}

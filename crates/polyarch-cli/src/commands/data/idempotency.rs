//! The flag that makes a write safe to repeat.

use clap::Args;
use polyarch_client::{Batch, Uuid};

/// The idempotency key of a write.
#[derive(Debug, Args)]
pub(super) struct IdempotencyArguments {
    /// Apply the write once, however often it is repeated with this key within 10 minutes; `polyarch id next --scheme
    /// uuid7` prints a new key. Keys without an owner then need the deciding member
    #[arg(long, value_name = "UUID", value_parser = parse_key)]
    idempotency_key: Option<Uuid>,
    /// The member that decides the idempotency key; name the same one in every attempt [default: the lowest server id]
    #[arg(long, value_name = "ID", requires = "idempotency_key", value_parser = clap::value_parser!(u32).range(1..))]
    deciding_member: Option<u32>,
    /// State that the idempotency key was never sent before, so that the deciding member accepts it even after a
    /// restart while it is cut off. Omit this flag in a retry
    #[arg(long, requires = "deciding_member")]
    first_attempt: bool,
}

impl IdempotencyArguments {
    pub(super) fn add_to(&self, batch: Batch) -> Batch {
        match (self.idempotency_key, self.deciding_member) {
            (Some(key), Some(server_id)) if self.first_attempt => batch.first_attempt_decided_by(key, server_id),
            (Some(key), Some(server_id)) => batch.idempotency_key_decided_by(key, server_id),
            (Some(key), None) => batch.idempotency_key(key),
            (None, _) => batch,
        }
    }
}

fn parse_key(text: &str) -> Result<Uuid, &'static str> {
    let key = Uuid::try_parse(text).ok().filter(|key| key.get_version_num() == 7);
    key.ok_or("expected a UUID of version 7; `polyarch id next --scheme uuid7` prints one")
}

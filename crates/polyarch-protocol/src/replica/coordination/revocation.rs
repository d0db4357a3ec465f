//! Revocation of certificates. The replica stores the records, and each node's transport enforces them.

use polyarch_model::api::certificates::Revocation;
use polyarch_model::api::event::Event;
use polyarch_model::api::{Refusal, Written};
use polyarch_model::cluster::catalog::{Catalog, SystemRecord};
use polyarch_model::storage::Storage;

use crate::replica::{Now, Replica};

/// The most revocations of a cluster. Each write to the system keyspace reads all of them.
const REVOCATIONS_MAX: usize = 4_096;
/// The limit on [`Revocation::holder`], which the longest identity fits.
const HOLDER_BYTES_MAX: usize = 160;

impl<S: Storage> Replica<S> {
    pub(super) fn revoke(&mut self, revocation: Revocation, now: Now) -> Result<Written, Refusal> {
        self.admission().check_administrable()?;
        let revoked = self.catalog.schema().revoked();
        let holder = &revocation.holder;
        if holder.len() > HOLDER_BYTES_MAX || !holder.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Refusal::Malformed("the holder of a revoked key must be an identity or empty".into()));
        }
        if revoked.contains_key(&revocation.key_sha256) {
            return Ok(self.nothing_written());
        }
        if revoked.len() >= REVOCATIONS_MAX {
            let problem = format!("the limit of {REVOCATIONS_MAX} revocations is reached; replace the CA instead");
            return Err(Refusal::Malformed(problem.into()));
        }
        self.write_system_at(revocation.record_key(), &SystemRecord::Revocation(revocation), now)
    }

    pub(super) fn follow_revocations(&mut self, before: &Catalog, after: &Catalog) {
        for (key, revocation) in after.schema().revoked() {
            if !before.schema().revoked().contains_key(key) {
                self.event(Event::KeyRevoked { key_sha256: revocation.key_hex(), holder: revocation.holder.clone() });
            }
        }
    }
}

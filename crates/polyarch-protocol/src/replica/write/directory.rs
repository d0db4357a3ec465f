//! This member's records in the directory of placements.

use crate::api::{Refusal, Written};
use crate::cluster::catalog::{MemberStatus, SystemRecord};
use crate::cluster::directory::{holder_key, is_placement_name};
use crate::cluster::level::Feature;
use crate::replica::{Now, Replica};
use crate::storage::Storage;

/// The most records of a directory. Each write to the system keyspace reads all of them.
const RECORDS_MAX: usize = 4_096;

impl<S: Storage> Replica<S> {
    /// Writes this member's record of a placement, or with `None` deletes it.
    pub(in crate::replica) fn advertise(
        &mut self,
        placement: &str,
        status: Option<MemberStatus>,
        now: Now,
    ) -> Result<Written, Refusal> {
        self.check_feature(Feature::Placements)?;
        self.check_administrable()?;
        if !is_placement_name(placement) {
            return Err(Refusal::Malformed("the name of the placement is invalid".to_owned()));
        }
        let directory = self.catalog.directory();
        let advertised = directory.status(placement, self.config.server_id);
        if advertised == status {
            return Ok(self.nothing_written());
        }
        if advertised.is_none() && directory.records() >= RECORDS_MAX {
            return Err(Refusal::Placement(format!("all placements together can have {RECORDS_MAX} holders")));
        }
        let key = holder_key(placement, self.config.server_id);
        match status {
            Some(status) => self.write_system_at(key, &SystemRecord::Holder(status), now),
            None => {
                let deletes = self.system_deletes([key])?;
                self.write_changes(now, |_, _| deletes)
            }
        }
    }
}

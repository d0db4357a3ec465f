//! This member's records in the directory of placements.

use polyarch_model::api::Refusal;
use polyarch_model::cluster::catalog::{MemberStatus, SystemRecord};
use polyarch_model::cluster::directory::{holder_key, is_placement_name};
use polyarch_model::storage::Storage;

use super::{CatalogEditor, Decision};

/// The most records of a directory. Each write to the system keyspace reads all of them.
const RECORDS_MAX: usize = 4_096;

impl<S: Storage> CatalogEditor<'_, S> {
    /// Writes this member's record of a placement, or with `None` deletes it.
    pub(in crate::replica) fn advertise(
        &mut self,
        placement: &str,
        status: Option<MemberStatus>,
    ) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        if !is_placement_name(placement) {
            return Err(Refusal::Malformed("the name of the placement is invalid".into()));
        }
        let directory = self.view.catalog.directory();
        let advertised = directory.status(placement, self.view.config.server_id);
        if advertised == status {
            return Ok(Decision::Nothing);
        }
        if advertised.is_none() && directory.records() >= RECORDS_MAX {
            return Err(Refusal::Placement(format!("all placements together can have {RECORDS_MAX} holders")));
        }
        let key = holder_key(placement, self.view.config.server_id);
        match status {
            Some(status) => self.put(key, &SystemRecord::Holder(status)),
            None => {
                let deletes = self.system_deletes([key])?;
                Ok(Decision::write(deletes))
            }
        }
    }
}

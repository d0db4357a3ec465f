//! The records that trusted members keep for restricted sites, and what follows the revocation of a site.

use polyarch_model::api::Refusal;
use polyarch_model::api::causes::RequestError;
use polyarch_model::cluster::catalog::{Catalog, Member, MemberStatus, SystemRecord, member_key};
use polyarch_model::cluster::directory::{holder_key, is_placement_name};
use polyarch_model::cluster::enrolment::Restriction;
use polyarch_model::cluster::ownership::Ownership;
use polyarch_model::cluster::topology::Topology;
use polyarch_model::model::range::Owner;
use polyarch_model::storage::Storage;

use super::{CatalogEditor, Decision};

/// A site can write any number of records in its placement.
const RECORDS_MAX: usize = 1_000;

impl<S: Storage> CatalogEditor<'_, S> {
    pub(in crate::replica) fn restrict(&mut self, mut wanted: Restriction) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        let catalog = self.view.catalog;
        let server_id = wanted.server_id;
        if server_id == 0 || !wanted.placements.iter().all(|name| is_placement_name(name)) {
            return Err(RequestError::NotASite.into());
        }
        if let Some(duty) = duty_of(catalog, server_id, self.view.config.server_id) {
            return Err(Refusal::Placement(format!("member {server_id} cannot be restricted, because {duty}")));
        }
        wanted.is_pending &= catalog.member(server_id).is_some();
        if catalog.restriction(server_id) == Some(&wanted) {
            return Ok(Decision::Nothing);
        }
        self.put(wanted.record_key(), &SystemRecord::Restriction(wanted))
    }

    /// Records a site from its certificate. It has the only copy of a placement that the directory does not list.
    pub(in crate::replica) fn record_marked(
        &mut self,
        server_id: u32,
        placements: Vec<String>,
    ) -> Result<Decision, Refusal> {
        let catalog = self.view.catalog;
        if catalog.restricted_site(server_id).is_some() {
            return Ok(Decision::Nothing);
        }
        // A loading node may be about to receive the record.
        self.admission.check_writable()?;
        let unlisted = placements.iter().filter(|name| catalog.directory().holders(name).next().is_none());
        let mut records: Vec<_> =
            unlisted.map(|name| (holder_key(name, server_id), SystemRecord::Holder(MemberStatus::Active))).collect();
        let restriction = Restriction::new(server_id, placements);
        records.push((restriction.record_key(), SystemRecord::Restriction(restriction)));
        self.puts(records).map(Decision::write)
    }

    pub(in crate::replica) fn advertise_site(
        &mut self,
        placement: &str,
        server_id: u32,
        status: Option<MemberStatus>,
    ) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        let catalog = self.view.catalog;
        let is_permitted =
            catalog.restriction(server_id).is_some_and(|site| site.placements.iter().any(|own| own == placement));
        if !is_permitted || catalog.directory().status(placement, server_id) == status {
            return Ok(Decision::Nothing);
        }
        let key = holder_key(placement, server_id);
        match status {
            Some(status) => self.put(key, &SystemRecord::Holder(status)),
            None => self.system_deletes([key]).map(Decision::write),
        }
    }

    pub(in crate::replica) fn reclaim(&mut self, hubs: &[u32], others: &[u32]) -> Result<Decision, Refusal> {
        self.admission.check_reclaimable()?;
        let mut records = Vec::new();
        for member in self.view.catalog.members().filter(|member| !others.contains(&member.server_id)) {
            let status = if hubs.contains(&member.server_id) { MemberStatus::Active } else { MemberStatus::Removed };
            if member.status != status && records.len() < RECORDS_MAX {
                records.push((member_key(member.server_id), SystemRecord::Member(Member { status, ..member.clone() })));
            }
        }
        if records.is_empty() {
            return Ok(Decision::Nothing);
        }
        self.puts(records).map(Decision::write)
    }
}

/// Why the other members rely on a server.
fn duty_of(catalog: &Catalog, server_id: u32, own: u32) -> Option<&'static str> {
    let owns = |(_, held): (_, &Ownership)| held.tenures().any(|(_, owner)| owner == Owner::Server(server_id));
    if server_id == own || matches!(catalog.topology(), Topology::Star { hubs } if hubs.contains(&server_id)) {
        Some("it is a hub")
    } else if catalog.ownerships().any(owns) {
        Some("it owns key ranges of the root; move them first with `polyarch ranges move`")
    } else {
        None
    }
}

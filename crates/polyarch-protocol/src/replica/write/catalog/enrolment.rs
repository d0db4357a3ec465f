//! Claims of invitations, records of sites, and renewed certificates.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{CatalogEditor, Decision};
use crate::api::Refusal;
use crate::cluster::catalog::{MemberStatus, SystemRecord};
use crate::enrolment::{InvitationName, Renewal, RevokedMachine, SiteRecord};
use crate::storage::Storage;
use polyarch_model::cluster::directory::is_placement_name;

/// Each write to the system keyspace reads all renewals.
const RENEWALS_MAX: usize = 4_096;
const PEM_BYTES_MAX: usize = 32 << 10;

impl<S: Storage> CatalogEditor<'_, S> {
    pub(in crate::replica) fn claim_invitation(
        &mut self,
        name: &str,
        claim: [u8; 16],
        reachable: &BTreeSet<u32>,
    ) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        let invitation =
            InvitationName::parse(name).ok_or_else(|| Refusal::Malformed("not an invitation".to_owned()))?;
        let InvitationName { server_id, replaces, .. } = invitation;
        let catalog = self.view.catalog;
        let claims = &catalog.enrolment().claims;
        let status = catalog.member(server_id).map(|member| member.status);
        let is_taken = status.is_some() || claims.keys().any(|other| other.server_id == server_id);
        let cause = match claims.get(&invitation) {
            _ if invitation.is_revoked(catalog) => "it was revoked",
            _ if status == Some(MemberStatus::Removed) => "that member was removed",
            Some(own) if *own == claim => return Ok(Decision::Nothing),
            Some(_) => "another machine has used it",
            None if reachable.contains(&server_id) => "that member is running",
            None if is_taken && !replaces => "another machine has that server id",
            None => return self.accept_claim(invitation, claim),
        };
        Err(Refusal::Placement(format!("the invitation of member {server_id} is invalid: {cause}. Ask for a new one")))
    }

    /// A machine that has had a key before brings its writes with it.
    fn accept_claim(&mut self, invitation: InvitationName, claim: [u8; 16]) -> Result<Decision, Refusal> {
        let enrolment = self.view.catalog.enrolment();
        let has_returned = enrolment.claims.values().any(|earlier| *earlier == claim);
        // A key that was installed by hand has no claim.
        let is_own = |machine: &RevokedMachine| enrolment.claim_of(&machine.key_sha256).is_none_or(|own| *own == claim);
        let mut records = self.resolutions(invitation.server_id, |machine| has_returned && is_own(machine));
        records.push((invitation.record_key(), SystemRecord::Claim(claim)));
        self.puts(records).map(Decision::write)
    }

    pub(in crate::replica) fn record_site(&mut self, site: SiteRecord) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        if site.server_id == 0 || !is_placement_name(&site.name) {
            return Err(Refusal::Malformed("not a site".to_owned()));
        }
        if self.view.catalog.enrolment().sites.get(&site.server_id) == Some(&site) {
            return Ok(Decision::Nothing);
        }
        self.put(site.record_key(), &SystemRecord::Site(site))
    }

    pub(in crate::replica) fn record_revoked_machine(&mut self, machine: RevokedMachine) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        let catalog = self.view.catalog;
        let is_known = catalog.enrolment().revoked_machines.contains_key(&machine.key_sha256);
        let is_revoked = catalog.schema().revoked().contains_key(&machine.key_sha256);
        if is_known || !is_revoked || !catalog.may_have_writes(&machine) {
            return Ok(Decision::Nothing);
        }
        self.put(machine.record_key(), &SystemRecord::RevokedMachine(machine))
    }

    pub(in crate::replica) fn abandon_machines(&mut self, server_id: u32) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        let records = self.resolutions(server_id, |_| true);
        if records.is_empty() {
            return Ok(Decision::Nothing);
        }
        self.puts(records).map(Decision::write)
    }

    /// The records that resolve some of a server's revoked machines.
    fn resolutions(&self, server_id: u32, is_selected: impl Fn(&RevokedMachine) -> bool) -> Vec<(Bytes, SystemRecord)> {
        let mut records = Vec::new();
        for machine in self.view.catalog.enrolment().revoked_machines.values() {
            if machine.server_id == server_id && !machine.is_resolved && is_selected(machine) {
                let mut resolved = machine.clone();
                resolved.is_resolved = true;
                records.push((resolved.record_key(), SystemRecord::RevokedMachine(resolved)));
            }
        }
        records
    }

    pub(in crate::replica) fn renew(&mut self, mut renewals: Vec<Renewal>) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        let held = &self.view.catalog.enrolment().renewals;
        let mut keys = BTreeSet::new();
        renewals.retain(|one| held.get(&one.key_sha256) != Some(&one.pem) && keys.insert(one.key_sha256));
        keys.extend(held.keys());
        if keys.len() > RENEWALS_MAX || renewals.iter().any(|one| one.pem.len() > PEM_BYTES_MAX) {
            return Err(Refusal::Malformed(format!(
                "a cluster delivers up to {RENEWALS_MAX} certificates of {PEM_BYTES_MAX} bytes"
            )));
        }
        if renewals.is_empty() {
            return Ok(Decision::Nothing);
        }
        self.puts(renewals.into_iter().map(|one| (one.record_key(), SystemRecord::Renewal(one))).collect())
            .map(Decision::write)
    }
}

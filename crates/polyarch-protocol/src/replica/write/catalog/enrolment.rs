//! Claims of invitations, records of sites, and renewed certificates.

use std::collections::BTreeSet;

use polyarch_model::api::Refusal;
use polyarch_model::api::causes::RequestError;
use polyarch_model::cluster::catalog::{MemberStatus, SystemRecord};
use polyarch_model::cluster::directory::is_placement_name;
use polyarch_model::cluster::enrolment::{InvitationName, Renewal, RevokedMachine, SiteCopy, SiteRecord};
use polyarch_model::storage::Storage;

use super::{CatalogEditor, Decision};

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
        let invitation = InvitationName::parse(name).ok_or(RequestError::NotAnInvitation)?;
        let InvitationName { server_id, replaces, .. } = invitation;
        let catalog = self.view.catalog;
        let claims = &catalog.enrolment().claims;
        let status = catalog.member_or_site(server_id).map(|member| member.status);
        let is_taken = catalog.has_joined(server_id) || catalog.enrolment().has_claim(server_id);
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

    /// A machine that has had a key before brings its writes with it. If it is only a copy, the original dials again.
    fn accept_claim(&mut self, invitation: InvitationName, claim: [u8; 16]) -> Result<Decision, Refusal> {
        let catalog = self.view.catalog;
        let enrolment = catalog.enrolment();
        let has_returned = enrolment.claims.values().any(|earlier| *earlier == claim);
        // A key that was installed by hand has no claim.
        let is_own = |machine: &&RevokedMachine| {
            let has_claim = enrolment.claim_of(&machine.key_sha256).is_none_or(|own| *own == claim);
            has_returned && has_claim && machine.server_id == invitation.server_id
        };
        let mut changes = self.puts(vec![(invitation.record_key(), SystemRecord::Claim(claim))])?;
        changes.extend(self.system_deletes(catalog.revoked_machines().filter(is_own).map(RevokedMachine::record_key))?);
        Ok(Decision::write(changes))
    }

    pub(in crate::replica) fn record_site(&mut self, site: SiteRecord) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        if site.server_id == 0 || !is_placement_name(&site.name) {
            return Err(RequestError::NotASite.into());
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

    /// Records that an invited site runs on two machines. Either can stop between its turns, with unsent writes.
    pub(in crate::replica) fn record_copy(
        &mut self,
        server_id: u32,
        addresses: Vec<String>,
    ) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        let enrolment = self.view.catalog.enrolment();
        let is_site = enrolment.has_claim(server_id) || self.view.catalog.restriction(server_id).is_some();
        if enrolment.copies.contains_key(&server_id) || !is_site {
            return Ok(Decision::Nothing);
        }
        let copy = SiteCopy::new(server_id, addresses);
        self.put(copy.record_key(), &SystemRecord::SiteCopy(copy))
    }

    pub(in crate::replica) fn abandon_machines(&mut self, server_id: u32, has_twin: bool) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        if has_twin {
            return Err(Refusal::Placement(format!(
                "member {server_id} still runs on two machines, so nothing was changed. Stop one, and wait until the \
                 alarm `twin` has ended"
            )));
        }
        let catalog = self.view.catalog;
        let mut records = Vec::new();
        for mut machine in catalog.revoked_machines().filter(|one| one.server_id == server_id).cloned() {
            machine.is_abandoned = true;
            records.push((machine.record_key(), SystemRecord::RevokedMachine(machine)));
        }
        let copy = catalog.enrolment().copies.get(&server_id);
        if records.is_empty() && copy.is_none() {
            return Ok(Decision::Nothing);
        }
        let mut changes = self.puts(records)?;
        changes.extend(self.system_deletes(copy.into_iter().map(SiteCopy::record_key))?);
        Ok(Decision::write(changes))
    }

    pub(in crate::replica) fn renew(&mut self, mut renewals: Vec<Renewal>) -> Result<Decision, Refusal> {
        self.admission.check_administrable()?;
        let held = &self.view.catalog.enrolment().renewals;
        let mut keys = BTreeSet::new();
        renewals.retain(|one| held.get(&one.key_sha256) != Some(&one.pem) && keys.insert(one.key_sha256));
        keys.extend(held.keys());
        if keys.len() > RENEWALS_MAX || renewals.iter().any(|one| one.pem.len() > PEM_BYTES_MAX) {
            return Err(Refusal::Malformed(
                format!("a cluster delivers up to {RENEWALS_MAX} certificates of {PEM_BYTES_MAX} bytes").into(),
            ));
        }
        if renewals.is_empty() {
            return Ok(Decision::Nothing);
        }
        self.puts(renewals.into_iter().map(|one| (one.record_key(), SystemRecord::Renewal(one))).collect())
            .map(Decision::write)
    }
}

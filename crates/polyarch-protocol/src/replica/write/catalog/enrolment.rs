//! Claims of invitations, and renewed certificates.

use std::collections::BTreeSet;

use super::{CatalogEditor, Decision};
use crate::api::Refusal;
use crate::cluster::catalog::{MemberStatus, SystemRecord};
use crate::enrolment::{InvitationName, Renewal};
use crate::storage::Storage;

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
            None => return self.put(invitation.record_key(), &SystemRecord::Claim(claim)),
        };
        Err(Refusal::Placement(format!("the invitation of member {server_id} is invalid: {cause}. Ask for a new one")))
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

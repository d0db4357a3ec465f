//! Dispatch of administrators' commands.

use polyarch_crdt::seeded_bug;
use polyarch_model::api::admin::Command;
use polyarch_model::api::causes::RequestError;
use polyarch_model::api::{Refusal, Response, Written};
use polyarch_model::storage::Storage;

use super::barrier::Purpose;
use crate::api::forward::Work;
use crate::replica::write::catalog::schema::check_creation;
use crate::replica::{Now, Replica, RequestTag};
use crate::replication::call::Report;

impl<S: Storage> Replica<S> {
    pub(in crate::replica) fn administer(&mut self, tag: RequestTag, command: Command, timeout_ms: u32, now: Now) {
        let result = self.start_command(tag, command, now.mono_ms + u64::from(timeout_ms), now);
        if let Some(result) = result.transpose() {
            self.answer_when_durable(tag, result.map(Response::Written));
        }
    }

    /// Returns `None` if the command responds by itself, usually after waiting for other members.
    #[deny(clippy::wildcard_enum_match_arm)]
    fn start_command(
        &mut self,
        tag: RequestTag,
        command: Command,
        deadline_ms: u64,
        now: Now,
    ) -> Result<Option<Written>, Refusal> {
        let waits = |started: Result<(), Refusal>| started.map(|()| None);
        match command {
            // The node has checked the reports of the members.
            Command::FinishUpgrade { .. } => self.finish_upgrade(now).map(Some),
            Command::Confirm { without } => waits(self.confirm(tag, &without, deadline_ms, now)),
            Command::SetVoters { voters, is_new_group } => {
                waits(self.set_voters(tag, voters, is_new_group, deadline_ms, now))
            }
            Command::Drop { ref keyspace }
            | Command::Truncate { ref keyspace }
            | Command::Rename { ref keyspace, .. }
                if self.write_view().is_certified(keyspace) =>
            {
                self.send_to_leader(tag, command, deadline_ms, now);
                Ok(None)
            }
            Command::CreateCertified { ref name, kind, sequence } => {
                check_creation(name, kind, sequence, true)?;
                self.send_to_leader(tag, command, deadline_ms, now);
                Ok(None)
            }
            Command::CertifyDatabase(_) | Command::CancelConversion(_) | Command::ContinueConversion(_) => {
                self.send_to_leader(tag, command, deadline_ms, now);
                Ok(None)
            }
            Command::Drop { keyspace } => self.change_catalog(now, |editor| editor.drop_keyspace(&keyspace)).map(Some),
            Command::Truncate { keyspace } => {
                self.change_catalog(now, |editor| editor.truncate_keyspace(&keyspace)).map(Some)
            }
            Command::Rename { keyspace, name } => self.start_rename(tag, &keyspace, name, deadline_ms, now),
            Command::Alter { keyspace, kind, is_dry_run: true } => {
                self.change_catalog(now, |editor| editor.alter_keyspace(&keyspace, kind, true)).map(Some)
            }
            Command::Alter { keyspace, kind, .. } => self.start_alter(tag, &keyspace, kind, deadline_ms, now),
            Command::Quiesce { keyspace, for_ms } => self.quiesce(keyspace.as_deref(), for_ms, now).map(Some),
            Command::Create { name, kind, sequence } => {
                self.change_catalog(now, |editor| editor.create_keyspace(name, kind, sequence)).map(Some)
            }
            Command::CreateDatabase(database) => {
                self.change_catalog(now, |editor| editor.create_database(database)).map(Some)
            }
            Command::SetRanges { keyspace, ranges } => {
                self.change_catalog(now, |editor| editor.set_ranges(&keyspace, ranges)).map(Some)
            }
            Command::MoveRange { keyspace, range, to, force } if force || seeded_bug("move-without-owner") => {
                self.change_catalog(now, |editor| editor.move_range(&keyspace, range, to)).map(Some)
            }
            Command::MoveRange { keyspace, range, to, .. } => {
                let timeout_ms = (deadline_ms - now.mono_ms) as u32;
                self.submit(tag, Work::Move { keyspace, range, to, timeout_ms }.into(), now);
                Ok(None)
            }
            Command::SetPolicy { keyspace, policy } => {
                self.change_catalog(now, |editor| editor.set_policy(&keyspace, policy)).map(Some)
            }
            Command::Pin { keyspace, to } => self.change_catalog(now, |editor| editor.pin(&keyspace, to)).map(Some),
            Command::ResetTimestamps { force } => self.reset_timestamps(force, now).map(Some),
            Command::SkipIds { keyspace, count } => self.skip_ids(&keyspace, count, now).map(Some),
            Command::SetSizeLimit { keyspace, bytes } => {
                self.change_catalog(now, |editor| editor.set_size_limit(&keyspace, bytes)).map(Some)
            }
            Command::Advertise { placement, status } => {
                self.change_catalog(now, |editor| editor.advertise(&placement, status)).map(Some)
            }
            Command::GetSizeLimit { .. } | Command::ListPlacements => Err(RequestError::Unsupported.into()),
            Command::CreatePlacement(_) | Command::ErasePlacement { .. } => {
                Err(Refusal::Malformed("the node runs this command, not its replica".into()))
            }
            Command::DefineRule { rule, definition } => {
                self.change_catalog(now, |editor| editor.define_rule(&rule, definition)).map(Some)
            }
            Command::UndefineRule { rule } => self.change_catalog(now, |editor| editor.undefine_rule(&rule)).map(Some),
            Command::AssignRule { keyspace, assignment } => {
                self.change_catalog(now, |editor| editor.assign_rule(&keyspace, assignment)).map(Some)
            }
            Command::UnassignRule { keyspace, pattern } => {
                self.change_catalog(now, |editor| editor.unassign_rule(&keyspace, &pattern)).map(Some)
            }
            Command::CreateRequiring { name, sequence, members } => {
                self.change_catalog(now, |editor| editor.create_requiring(name, sequence, &members)).map(Some)
            }
            Command::Ensure { keyspace, wanted } => {
                self.change_catalog(now, |editor| editor.ensure(&keyspace, &wanted)).map(Some)
            }
            Command::ClaimInvitation { invitation, claim } => {
                let mut reachable = self.peers.link_states().component(self.config.server_id);
                reachable.extend(self.followers.links().map(|(_, site)| site));
                self.change_catalog(now, |editor| editor.claim_invitation(&invitation, claim, &reachable)).map(Some)
            }
            Command::Renew(renewals) => self.change_catalog(now, |editor| editor.renew(renewals)).map(Some),
            Command::RecordSite(site) => self.change_catalog(now, |editor| editor.record_site(*site)).map(Some),
            Command::RecordRevokedMachine(machine) => {
                self.change_catalog(now, |editor| editor.record_revoked_machine(*machine)).map(Some)
            }
            Command::AbandonMachines(server_id) => {
                let has_twin = self.other_twins().contains_key(&server_id);
                self.change_catalog(now, |editor| editor.abandon_machines(server_id, has_twin)).map(Some)
            }
            Command::Restrict(restriction) if self.is_voter(restriction.server_id) => Err(Refusal::Placement(format!(
                "member {} cannot be restricted, because {}",
                restriction.server_id,
                polyarch_model::api::causes::MemberObstacle::Voter
            ))),
            Command::Restrict(restriction) => {
                self.change_catalog(now, |editor| editor.restrict(*restriction)).map(Some)
            }
            Command::AdvertiseSite { placement, server_id, status } => {
                self.change_catalog(now, |editor| editor.advertise_site(&placement, server_id, status)).map(Some)
            }
            Command::Reclaim { hubs, others } => self.reclaim(&hubs, &others, now).map(Some),
            Command::Require { keyspace, members } => {
                self.change_catalog(now, |editor| editor.set_required(&keyspace, &members)).map(Some)
            }
            Command::AddIndex { keyspace, paths } => {
                self.change_catalog(now, |editor| editor.add_index(&keyspace, paths)).map(Some)
            }
            Command::RemoveIndex { keyspace, paths } => {
                self.change_catalog(now, |editor| editor.remove_index(&keyspace, &paths)).map(Some)
            }
            Command::SetBlocked { login, is_blocked } => {
                self.change_catalog(now, |editor| editor.set_blocked(&login, is_blocked)).map(Some)
            }
            Command::SetHistory { keyspace, history } => {
                self.change_catalog(now, |editor| editor.set_history(&keyspace, history)).map(Some)
            }
            Command::SetGuard { keyspace, name, guard } => {
                self.change_catalog(now, |editor| editor.set_guard(&keyspace, &name, guard.map(|one| *one))).map(Some)
            }
            Command::SetStrict { keyspace, is_strict } => {
                self.change_catalog(now, |editor| editor.set_strict(&keyspace, is_strict)).map(Some)
            }
            Command::TryWrite { login, commit } => self.try_write(*commit, &login).map(Some),
            Command::Revoke(revocation) => self.revoke(revocation, now).map(Some),
            Command::Release(release) => self.release(&release, now).map(Some),
            Command::Barrier { keyspace } => waits(self.report_members(tag, keyspace.as_deref(), deadline_ms, now)),
            _ => Err(RequestError::Unsupported.into()),
        }
    }

    fn report_members(
        &mut self,
        tag: RequestTag,
        keyspace: Option<&str>,
        deadline_ms: u64,
        now: Now,
    ) -> Result<(), Refusal> {
        let keyspace = keyspace.map(|name| self.write_view().keyspace_id(name)).transpose()?;
        self.start_client_barrier(
            Purpose::Report(tag),
            keyspace.map_or(Report::Node, Report::Keyspace),
            deadline_ms,
            now,
        )
    }
}

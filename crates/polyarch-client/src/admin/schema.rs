//! Schema changes, keyspace statistics, confirmation and the upgrade gate.

use polyarch_model::api::admin::{Command, CoordinationView, KeyspaceStats};
use polyarch_model::api::{Read, Report, Request, Response, Written};
use polyarch_model::cluster::catalog::KeyspaceKind;

use crate::batch::written;
use crate::call::UNTIL_DEADLINE;
use crate::client::{Client, done};
use crate::error::Error;

/// # Schema: changes and upgrades
///
/// A keyspace is given by its name or id. All but the two reports need the `admin` role.
impl Client {
    /// Returns the id settings of a keyspace.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn sequence(&self, keyspace: &str) -> Result<crate::Sequence, Error> {
        let settings = |response| if let Response::Sequence(settings) = response { Some(settings) } else { None };
        self.call(Report::Sequence { keyspace: keyspace.to_owned() }, settings).await
    }

    /// Removes a keyspace. Its name is free immediately, and its records are deleted in the background. Writes that other
    /// members accept before they learn of the drop are deleted too.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn drop_keyspace(&self, keyspace: &str) -> Result<Written, Error> {
        self.administer(Command::Drop { keyspace: keyspace.to_owned() }, written).await
    }

    /// Drops a keyspace and creates an empty one with the same name and settings, atomically.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn truncate_keyspace(&self, keyspace: &str) -> Result<Written, Error> {
        self.administer(Command::Truncate { keyspace: keyspace.to_owned() }, written).await
    }

    /// Changes a keyspace's name. Its id, data and watches are not affected. When the call succeeds, every member has the
    /// new name.
    ///
    /// # Errors
    /// [`Refusal::MembersMissing`](crate::Refusal::MembersMissing) if a member is unreachable, and nothing was changed.
    /// [`Refusal::Unreplicated`](crate::Refusal::Unreplicated) if the rename stands but has not reached every member.
    /// [`Refusal::KeyspaceDropped`](crate::Refusal::KeyspaceDropped), and the errors of [`Client::put`].
    pub async fn rename_keyspace(&self, keyspace: &str, name: &str) -> Result<Written, Error> {
        self.administer(Command::Rename { keyspace: keyspace.to_owned(), name: name.to_owned() }, written).await
    }

    /// Checks that [`Client::alter_keyspace`] can make this change of kind. Writes nothing and needs no quiesce.
    ///
    /// # Errors
    /// [`Refusal::KindChange`](crate::Refusal::KindChange) if it cannot, and the errors of [`Client::get`].
    pub async fn check_alter_keyspace(&self, keyspace: &str, kind: KeyspaceKind) -> Result<(), Error> {
        self.administer(Command::Alter { keyspace: keyspace.to_owned(), kind, is_dry_run: true }, written)
            .await
            .map(drop)
    }

    /// Changes a [quiesced](Client::quiesce) keyspace from `lww` to `mv` or back, after proving the quiesce again.
    ///
    /// # Errors
    /// [`Refusal::NotQuiesced`](crate::Refusal::NotQuiesced), and the errors of [`Client::check_alter_keyspace`] and
    /// [`Client::prove_quiesced`].
    pub async fn alter_keyspace(&self, keyspace: &str, kind: KeyspaceKind) -> Result<Written, Error> {
        let session = self.in_session();
        session.check_alter_keyspace(keyspace, kind).await?;
        let views = session.keyspaces().await?;
        if views.iter().any(|view| view.by_name && view.name == keyspace && view.kind == kind) {
            let command = Command::Alter { keyspace: keyspace.to_owned(), kind, is_dry_run: true };
            return session.administer(command, written).await;
        }
        session.prove_quiesced(Some(keyspace)).await?;
        session.administer(Command::Alter { keyspace: keyspace.to_owned(), kind, is_dry_run: false }, written).await
    }

    /// Counts the keys and bytes of a keyspace by reading all of it. `progress` gets the totals after each page.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn keyspace_stats(
        &self,
        keyspace: &str,
        mut progress: impl FnMut(&KeyspaceStats),
    ) -> Result<KeyspaceStats, Error> {
        let page = |response| match response {
            Response::KeyspaceStats { stats, next } => Some((stats, next)),
            _ => None,
        };
        let (mut total, mut after) = (KeyspaceStats::default(), None);
        loop {
            let (stats, next) = self.call(Read::KeyspaceStats { keyspace: keyspace.to_owned(), after }, page).await?;
            total += stats;
            progress(&total);
            if next.is_none() {
                return Ok(total);
            }
            after = next;
        }
    }

    /// Finishes an upgrade, even if a member postpones it. Afterwards no member can run an older release. In a star, use
    /// it on a client of a hub. [`Written::dot`] is `None` if the upgrade was already finished.
    ///
    /// # Errors
    /// [`Refusal::MembersMissing`](crate::Refusal::MembersMissing) if a member or a restricted site has not reported the
    /// node's release, and the errors of [`Client::get`].
    pub async fn finish_upgrade(&self) -> Result<Written, Error> {
        self.finish_upgrade_without(&[]).await
    }

    /// Like [`Client::finish_upgrade`], without waiting for these restricted sites.
    #[doc(hidden)]
    pub async fn finish_upgrade_without(&self, sites: &[u32]) -> Result<Written, Error> {
        self.administer(Command::FinishUpgrade { without: sites.to_vec() }, written).await
    }

    /// Waits until the node's process is confirmed, without waiting for the members in `without`. Use it on a client of
    /// [one node](Client::only).
    ///
    /// # Errors
    /// [`Refusal::Unconfirmed`](crate::Refusal::Unconfirmed) at the timeout, and the errors of [`Client::get`].
    pub async fn confirm(&self, without: &[u32]) -> Result<(), Error> {
        self.administer(Command::Confirm { without: without.to_vec() }, done).await
    }

    /// Returns the node's upgrade state, confirmation and quiesces. The result is never `None`.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn coordination(&self) -> Result<Option<CoordinationView>, Error> {
        let view = |response| match response {
            Response::Coordination(view) => Some(*view),
            _ => None,
        };
        self.call(Report::Coordination, view).await.map(Some)
    }

    pub(crate) async fn administer<T: Send + Sync>(
        &self,
        command: Command,
        extract: fn(Response) -> Option<T>,
    ) -> Result<T, Error> {
        self.call(Request::command(command, UNTIL_DEADLINE), extract).await
    }
}

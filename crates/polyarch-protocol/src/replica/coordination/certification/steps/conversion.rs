//! The leader's steps for the [conversion](crate::replica::coordination::certification::databases::conversion) of a
//! database.

use polyarch_crdt::seeded_bug;
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::api::{Refusal, Written};
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;
use polyarch_redis::CopyPosition;

use crate::replica::coordination::barrier::Purpose;
use crate::replica::coordination::certification::databases::conversion::{Progress, Step};
use crate::replica::write::catalog::databases::{copy_of, reservation};
use crate::replica::{Now, Replica};
use crate::replication::call::Report;

/// How long a conversion waits for all members before it stops the database. Afterwards it waits until it is cancelled.
const REACH_MS: u64 = 10_000;

impl<S: Storage> Replica<S> {
    /// Starts the conversion of a database, unless that is certified. Returns [`Refusal::ConversionRunning`] until it is.
    /// A command that `is_new` does not get the error of an earlier conversion.
    pub(super) fn convert_database(&mut self, database: DatabaseId, is_new: bool, now: Now) -> Result<(), Refusal> {
        if database.is_certified(&self.catalog) {
            return Ok(());
        }
        let databases = self.coordination.certifier.databases_mut().ok_or(Refusal::LeaderChanged)?;
        if let Some(refusal) = databases.conversions.take_failure(database, now.mono_ms).filter(|_| !is_new) {
            return Err(refusal);
        }
        if self.conversion_step(database).is_none() {
            self.check_convertible(database)?;
            let is_reserved = self.catalog.certification().is_reserved(database.keyspace());
            self.await_all_members(database, if is_reserved { Step::Collect } else { Step::Reach }, now);
        }
        let applied = self.frontier.heads.applied();
        Err(Refusal::ConversionRunning {
            keyspace: database.keyspace().to_owned(),
            awaited: self.coordination.barriers.missing(Purpose::Convert(database), applied).unwrap_or_default(),
            copied_keys: match self.conversion_step(database) {
                Some(Step::Copy(progress)) => progress.keys,
                _ => 0,
            },
        })
    }

    /// Raft orders the end of the reservation with the end of a conversion, so a former leader cannot undo a finished one.
    pub(super) fn cancel_conversion(&mut self, database: DatabaseId, now: Now) -> Result<Written, Refusal> {
        if database.is_certified(&self.catalog) {
            let feature = "--cancel (its conversion has finished)".to_owned();
            return Err(Refusal::NotForCertified { keyspace: database.keyspace().to_owned(), feature });
        }
        if self.conversion_step(database).is_some() {
            self.coordination.barriers.cancel(Purpose::Convert(database));
            self.note_step(database, Err(Refusal::ConversionCancelled(database.keyspace().to_owned())), now);
        }
        let changes = self.plan_catalog(|editor| editor.cancellation(database))?;
        if changes.is_empty() { Ok(self.nothing_written()) } else { self.propose(now, |_, _| changes) }
    }

    /// Continues a conversion after its barrier, to which the members in `missing` have not responded.
    pub(in crate::replica::coordination) fn continue_conversion(
        &mut self,
        database: DatabaseId,
        missing: Vec<u32>,
        now: Now,
    ) {
        match self.conversion_step(database) {
            Some(Step::Reach) if !missing.is_empty() => {
                self.note_step(database, Err(Refusal::MembersMissing { missing }), now);
            }
            Some(Step::Reach) => self.note_step(database, Ok(Some(Step::Reserve)), now),
            Some(Step::Collect) => self.note_step(database, Ok(Some(Step::Prepare)), now),
            _ => {}
        }
        self.wake_certifier();
    }

    /// Takes the next step of each conversion that waits for no barrier.
    pub(super) fn advance_conversions(&mut self, now: Now) {
        let Some(databases) = self.coordination.certifier.databases_mut() else { return };
        for database in databases.conversions.databases() {
            if !self.can_propose() {
                return;
            }
            let applied = self.frontier.heads.applied();
            let is_reserved = self.catalog.certification().is_reserved(database.keyspace());
            let next = match self.conversion_step(database) {
                Some(Step::Reserve) if !is_reserved => self.reserve_name(database, now).map(Some),
                Some(Step::Reserve) if seeded_bug("certify-without-barrier") => Ok(Some(Step::Prepare)),
                Some(Step::Reserve) => {
                    self.await_all_members(database, Step::Collect, now);
                    continue;
                }
                Some(Step::Prepare) if self.is_time_agreed(now) => self.prepare_copy(database, now).map(Some),
                Some(Step::Copy(progress)) if progress.proposed.is_none_or(|dot| applied.includes(dot)) => {
                    self.continue_copy(database, &progress.clone(), now)
                }
                _ => continue,
            };
            self.note_step(database, next, now);
        }
    }

    fn conversion_step(&self, database: DatabaseId) -> Option<&Step> {
        self.coordination.certifier.leadership.as_ref()?.databases.conversions.step(database)
    }

    fn note_step(&mut self, database: DatabaseId, next: Result<Option<Step>, Refusal>, now: Now) {
        let step = next.unwrap_or_else(|refusal| Some(Step::Failed { refusal, at_ms: now.mono_ms }));
        if let Some(databases) = self.coordination.certifier.databases_mut() {
            databases.conversions.set(database, step);
        }
        self.coordination.routing.wake();
    }

    fn check_convertible(&self, database: DatabaseId) -> Result<(), Refusal> {
        let keyspace = database.resolve(&self.catalog)?;
        if keyspace.is_some_and(|keyspace| self.catalog.size_limit(keyspace).is_some()) {
            let name = database.keyspace();
            return Err(Refusal::InvalidRange(
                format!(
                    "a certified database cannot have a size limit; first run `polyarch keyspace limit {name} --remove`"
                )
                .into(),
            ));
        }
        let now_ms = self.writes.wall_ms();
        if let Some(until_ms) = self.catalog.schema().quiesced_until(keyspace, now_ms) {
            return Err(Refusal::Quiesced {
                keyspace: database.keyspace().to_owned(),
                remaining_ms: until_ms - now_ms,
            });
        }
        Ok(())
    }

    fn await_all_members(&mut self, database: DatabaseId, step: Step, now: Now) {
        let deadline_ms = if matches!(step, Step::Reach) { now.mono_ms + REACH_MS } else { u64::MAX };
        self.note_step(database, Ok(Some(step)), now);
        // One of an earlier leadership may still run.
        self.coordination.barriers.cancel(Purpose::Convert(database));
        self.start_barrier(Purpose::Convert(database), Report::Node, deadline_ms, now);
    }

    /// Proposes the reservation. Like every change of the catalog, it is applied before the leader can propose again.
    fn reserve_name(&mut self, database: DatabaseId, now: Now) -> Result<Step, Refusal> {
        self.check_convertible(database)?;
        self.propose(now, |_, _| vec![reservation(database)]).map(|_| Step::Reserve)
    }

    fn prepare_copy(&mut self, database: DatabaseId, now: Now) -> Result<Step, Refusal> {
        self.check_convertible(database)?;
        let removal = self.plan_catalog(|editor| editor.copy_removal(database))?;
        if !removal.is_empty() {
            return self.propose(now, |_, _| removal).map(|_| Step::Prepare);
        }
        let creation = self.plan_catalog(|editor| editor.copy_creation(database))?;
        let proposed = self.propose(now, |_, _| creation)?.dot;
        let position = Some(CopyPosition::default());
        Ok(Step::Copy(Progress { at_ms: self.leader_time_ms(), position, keys: 0, proposed }))
    }

    /// Proposes the next page, or the replacement of the database. Returns `None` after that.
    fn continue_copy(&mut self, database: DatabaseId, progress: &Progress, now: Now) -> Result<Option<Step>, Refusal> {
        self.check_convertible(database)?;
        let copy = copy_of(&self.catalog, database)
            .ok_or_else(|| Refusal::ConversionCancelled(database.keyspace().to_owned()))?;
        let (Some(source), Some(position)) = (database.resolve(&self.catalog)?, &progress.position) else {
            let changes = self.plan_catalog(|editor| editor.replacement(database, copy))?;
            return self.propose(now, |_, _| changes).map(|_| None);
        };
        let page = self.copy_page(source, position, progress.at_ms)?;
        let changes: Vec<_> = page.writes.into_iter().map(|(key, write)| Change::of_field(copy, key, write)).collect();
        let proposed = if changes.is_empty() { None } else { self.propose(now, |_, _| changes)?.dot };
        Ok(Some(Step::Copy(Progress {
            position: page.next,
            keys: progress.keys + page.keys,
            proposed,
            at_ms: progress.at_ms,
        })))
    }
}

//! Writes the reverts in rounds, until no key differs from what is wanted.
//!
//! A condition protects the writes that the undo's node has. A write at another node can still be concurrent with a
//! revert, and lose against it. A round therefore ends with a barrier, after which the log has all such writes. They are
//! later writes like any other, so the next round restores their values.

use std::cell::Cell;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use polyarch_client::{Client, Error, Refusal, SealedContext, Uuid};
use polyarch_undo::{KeyName, KeyOutcome, Note, Outcomes, Plan, ROUNDS_MAX, Replay};

use super::history::{NodeLog, decode};
use super::now_ms;
use super::write::{Stop, UnitWriter};
use crate::failure::Failure;

/// The log is read again after this many units.
const CHUNK_UNITS: usize = 4_096;
const IN_FLIGHT_MAX: usize = 128;

pub(super) struct Rounds<'a> {
    pub(super) replay: &'a mut Replay,
    pub(super) log: &'a mut NodeLog,
    pub(super) outcomes: &'a mut Outcomes,
    pub(super) server_id: u32,
    /// Whether the user has accepted that some members do not respond.
    pub(super) is_member_missing: bool,
    /// Once it is set, no further key is begun.
    pub(super) is_stopping: &'a Cell<bool>,
}

impl Rounds<'_> {
    pub(super) async fn run(&mut self) -> Result<(), Failure> {
        let mut pending = self.outcomes.units(self.replay);
        let progress = progress_bar(pending.iter().flatten().count());
        for round in 0..ROUNDS_MAX {
            let mut begun = Vec::new();
            for chunk in pending.chunks(CHUNK_UNITS) {
                if round == 0 && self.is_stopping.get() {
                    break;
                }
                begun.extend(self.write(chunk, round, &progress).await?);
            }
            match self.log.client.synchronize().await {
                Err(Error::Refused(Refusal::MembersMissing { .. })) if self.is_member_missing => {}
                result => result?,
            }
            self.catch_up().await?;
            pending = begun.into_iter().filter(|unit| self.plan(unit).is_some()).collect();
            if pending.is_empty() {
                return Ok(());
            }
            progress.inc_length(pending.iter().flatten().count() as u64);
        }
        for name in pending.iter().flatten() {
            self.outcomes.update(name, KeyOutcome::Unresolved("it still differs after several attempts".to_owned()));
        }
        Ok(())
    }

    /// Returns the units that must be checked again.
    async fn write(
        &mut self,
        chunk: &[Vec<KeyName>],
        round: usize,
        progress: &ProgressBar,
    ) -> Result<Vec<Vec<KeyName>>, Failure> {
        let client = Client::clone(&self.log.client);
        // The reads precede the catch-up, so a context names no write that the plan does not know.
        let reads = stream::iter(chunk.iter().flatten()).map(|name| self.read(&client, name));
        let contexts: Vec<_> = reads.buffered(IN_FLIGHT_MAX).try_collect().await?;
        self.catch_up().await?;
        let named = chunk.iter().flatten().zip(contexts);
        let contexts = named.filter_map(|(name, context)| Some((name.clone(), context?))).collect();
        let plans: Vec<_> = chunk.iter().map(|unit| self.plan(unit)).collect();
        let replay = &*self.replay;
        let server_id = self.server_id;
        let write = async |(unit, plan): (&Vec<KeyName>, Option<Plan>)| {
            let mut writer = UnitWriter { client: &client, server_id, replay, written: Vec::new() };
            let ended = match plan {
                Some(plan) => writer.write(plan.requests(replay, &contexts, round, now_ms())).await,
                None => Ok(()),
            };
            (unit.clone(), writer.written, ended)
        };
        let mut writes = stream::iter(chunk.iter().zip(plans)).map(write).buffer_unordered(IN_FLIGHT_MAX);
        let mut begun = Vec::new();
        let mut own = Vec::new();
        while let Some((unit, written, ended)) = writes.next().await {
            progress.inc(unit.len() as u64);
            own.extend(written);
            match ended {
                Ok(()) | Err(Stop::Changed) => begun.push(unit),
                Err(Stop::Rejected(mut reason)) => {
                    if unit.len() > 1 {
                        reason += "; --split-transactions reverts each key alone";
                    }
                    unit.iter().for_each(|name| self.outcomes.update(name, KeyOutcome::Unresolved(reason.clone())));
                }
                Err(Stop::Failed(failure)) => return Err(failure),
            }
        }
        drop(writes);
        self.replay.own.extend(own);
        Ok(begun)
    }

    async fn read(&self, client: &Client, (index, key): &KeyName) -> Result<Option<SealedContext>, Error> {
        let keyspace = &self.replay.keyspaces[*index];
        if !keyspace.needs_context() {
            return Ok(None);
        }
        Ok(client.get_with_context(&keyspace.name, key).await?.1)
    }

    /// A plan that is missing one of the undo's own writes would repeat it.
    async fn catch_up(&mut self) -> Result<(), Failure> {
        // An owner or the leader may have run the writes. This read waits until the node has them.
        self.log.client.keyspaces().await?;
        let mut apply = |encoded: Vec<Bytes>| {
            let write_sets = encoded.iter().map(|bytes| decode(bytes)).collect::<Result<_, _>>()?;
            Ok(self.replay.catch_up(write_sets, now_ms())?)
        };
        self.log.catch_up(&mut apply).await?;
        match self.replay.own.iter().find(|dot| !self.log.applied().includes(**dot)) {
            Some(dot) => Err(Failure::refused(format_args!("the node's log is missing the undo's write {dot}"))),
            None => Ok(()),
        }
    }

    fn plan(&mut self, unit: &[KeyName]) -> Option<Plan> {
        self.outcomes.plan(self.replay, unit, now_ms())
    }
}

/// Notes in the log which mistakes were overwritten. That changes no data.
pub(super) async fn write_notes(
    client: &Client,
    server_id: u32,
    notes: impl Iterator<Item = Note>,
) -> Result<(), Error> {
    let write = |note: Note| {
        let key = Uuid::from_u128(note.idempotency_key(Uuid::now_v7().as_u128()));
        client.batch().edit(note.edit).first_attempt_decided_by(key, server_id).commit()
    };
    stream::iter(notes).map(write).buffer_unordered(IN_FLIGHT_MAX).try_for_each(async |_| Ok(())).await
}

fn progress_bar(keys: usize) -> ProgressBar {
    let style = ProgressStyle::with_template("reverting {wide_bar} {human_pos}/{human_len} keys  {elapsed}");
    ProgressBar::new(keys as u64)
        .with_style(style.expect("the template is valid"))
        .with_finish(ProgressFinish::AndClear)
}

//! What a selection covers, and what its user probably meant in addition.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use polyarch_client::{Client, Dot, Hlc};
use polyarch_model::cluster::schema::dropped_keyspace;
use polyarch_model::model::write_set::{Change, Effect, WriteSet};
use polyarch_undo::{Dropped, Replay, Selection, SurveyedWrite, is_revert};

use super::history::History;
use super::now_ms;
use crate::failure::Failure;
use crate::terminal::{counted, moment, note};

/// The size of every batch of a large Redis delete except the last, as a node counts it.
const FULL_BATCH_BYTES: RangeInclusive<usize> = (900 << 10)..=(1_100 << 10);
const CHANGE_BYTES: usize = 50;
const DOT_BYTES: usize = 20;
/// The batches of one delete are less than this apart.
const BATCH_GAP_MS: u64 = 5_000;
/// A timestamp that is further ahead of this machine's clock shows that a clock is or was wrong.
pub(super) const AHEAD_MS_MAX: u64 = 10_000;

#[derive(Default)]
pub(super) struct Survey {
    /// The selected writes that have changed selected data.
    matches: BTreeMap<Dot, Hlc>,
    /// The selected keyspaces that a later write has dropped, each with that write.
    dropped_later: BTreeSet<(String, Dot)>,
    /// The full batches of large deletes, and whether each is selected.
    batches: Vec<(Dot, Hlc, bool)>,
    /// The first matching write that is a revert of an undo.
    revert: Option<Hlc>,
    /// The first write that is not selected, and has a timestamp in the future.
    future: Option<(Dot, Hlc)>,
}

/// Fails if the history may be missing selected writes.
pub(super) fn check_reach(history: &History, selection: &Selection) -> Result<(), Failure> {
    let too_old = |what: String| {
        let failure = Failure::refused(format_args!("{what}; nothing was changed"));
        Err(failure.hint("pass a backup from before the mistake with --from-backup, or try another --node"))
    };
    if let Some(dot) = selection.gtids.iter().find(|dot| history.unselectable.includes(**dot)) {
        return too_old(format!("{dot} is older than the log, or than the full backup"));
    }
    if let Some(dot) = selection.gtids.iter().find(|dot| !history.log.applied().includes(**dot)) {
        return Err(Failure::usage(format_args!("the node has no write {dot}; nothing was changed"))
            .hint("check the GTID, and pass --placement if it is that of a placement"));
    }
    match selection.period.as_ref().zip(history.unselectable_until_ms) {
        Some((_, u64::MAX)) => too_old("the log has no write".to_owned()),
        Some((period, until_ms)) if *period.start() <= until_ms => {
            too_old(format!("the history reaches back only to {}", moment(until_ms + 1)))
        }
        _ => Ok(()),
    }
}

/// Names the selected keyspaces in which `--by` or `--from-node` can miss writes.
pub(super) async fn note_unattributed(client: &Client, replay: &Replay) -> Result<(), Failure> {
    let Selection { author, server_id, .. } = &replay.selection;
    if author.is_none() && server_id.is_none() {
        return Ok(());
    }
    let certified = client.certification().await?.keyspaces;
    let mut unrecorded = Vec::new();
    let mut routed = Vec::new();
    for keyspace in &replay.keyspaces {
        let Some(id) = keyspace.id else { continue };
        if replay.unattributed.contains(&id) {
            unrecorded.push(&*keyspace.name);
        }
        if server_id.is_some() && (certified.contains(&id) || !client.ranges(&keyspace.name).await?.ranges.is_empty()) {
            routed.push(&*keyspace.name);
        }
    }
    if !unrecorded.is_empty() {
        note(&format!(
            "the period also has writes without an entry, which --by cannot select, in: {}",
            unrecorded.join(", ")
        ));
    }
    if !routed.is_empty() {
        note(&format!(
            "--from-node does not show which site sent a write to an owner or the leader in: {}",
            routed.join(", ")
        ));
    }
    Ok(())
}

impl Survey {
    pub(super) fn note(&mut self, write: &SurveyedWrite<'_>) {
        self.note_batch(write.write_set, write.is_selected);
        if write.is_selected {
            self.note_selected(write.write_set, write.has_match, write.kept_drops);
        } else {
            self.note_unselected(write.write_set);
        }
    }

    fn note_batch(&mut self, write_set: &WriteSet, is_selected: bool) {
        let WriteSet { dot, hlc, changes, .. } = write_set;
        let is_delete = |change: &&Change| change.keyspace.is_redis() && change.effect == Effect::Delete;
        let bytes = |change: &Change| {
            let value_bytes = change.effect.value().map_or(0, |value| value.len());
            CHANGE_BYTES + change.key.len() + change.supersedes.len() * DOT_BYTES + value_bytes
        };
        // A certified database, whose origins have server id 0, deletes in one write.
        let only_deletes = dot.origin.server_id != 0 && 2 * changes.iter().filter(is_delete).count() >= changes.len();
        if only_deletes && FULL_BATCH_BYTES.contains(&changes.iter().map(bytes).sum()) {
            self.batches.push((*dot, *hlc, is_selected));
        }
    }

    fn note_unselected(&mut self, WriteSet { dot, hlc, .. }: &WriteSet) {
        if self.future.is_none() && hlc.millis() > now_ms() + AHEAD_MS_MAX {
            self.future = Some((*dot, *hlc));
        }
    }

    fn note_selected(&mut self, write_set: &WriteSet, has_match: bool, drops: &[Dropped]) {
        if has_match {
            self.matches.insert(write_set.dot, write_set.hlc);
            if is_revert(write_set) {
                self.revert.get_or_insert(write_set.hlc);
            }
        }
        for drop in drops {
            let concerns = |change: &Change| change.keyspace == drop.id || dropped_keyspace(change) == Some(drop.id);
            if write_set.changes.iter().any(concerns) {
                let last = drops.iter().find(|last| last.name == drop.name).unwrap_or(drop);
                self.dropped_later.insert((drop.name.clone(), last.dot));
            }
        }
    }

    /// Fails if a period includes an undo. That is what the repetition of a command with relative times looks like.
    pub(super) fn check_period(&self, selection: &Selection) -> Result<(), Failure> {
        let Some(revert) = self.revert.filter(|_| selection.period.is_some()) else { return Ok(()) };
        let time = moment(revert.millis());
        Err(Failure::usage(format_args!("the period includes an undo of {time}; nothing was changed"))
            .hint("to repeat that undo, pass the times that `polyarch audit --action undo` shows"))
    }

    /// The number and the period of the matching writes. `None` if there are none.
    pub(super) fn summary(&self) -> Option<String> {
        let first = moment(self.matches.values().min()?.millis());
        let last = moment(self.matches.values().max()?.millis());
        Some(format!("selected {} from {first} to {last}", counted(self.matches.len() as u64, "write")))
    }

    /// The reasons why an undo of the selection does less than its user probably means.
    pub(super) fn omissions(&self, selection: &Selection) -> Vec<String> {
        let mut omissions = Vec::new();
        for (name, dot) in &self.dropped_later {
            omissions
                .push(format!("keyspace `{name}` is left out, because {dot} has dropped, truncated or certified it"));
        }
        let has_filter =
            !(selection.keyspaces.is_empty() && selection.prefix.is_empty() && selection.fields.is_empty());
        if !has_filter && self.dropped_later.is_empty() {
            let unmatched = selection.gtids.iter().filter(|dot| !self.matches.contains_key(dot));
            omissions.extend(unmatched.map(|dot| format!("{dot} changes no data, and no other change is reverted")));
        }
        if let Some((dot, hlc)) = self.future.filter(|_| selection.period.is_some()) {
            omissions.push(format!(
                "{dot} has the future timestamp {}, so a clock was wrong and the period may be missing writes; select \
                 them by their GTIDs",
                moment(hlc.millis())
            ));
        }
        if let Some((dot, ..)) = self.batches.iter().find(|batch| self.is_cut_at(**batch)) {
            omissions.push(format!(
                "{dot} is one batch of a larger delete, and not all batches are selected; `log find` lists them"
            ));
        }
        omissions
    }

    /// Whether the selection begins right after a full batch, or ends with one.
    fn is_cut_at(&self, (dot, hlc, is_selected): (Dot, Hlc, bool)) -> bool {
        let later =
            self.matches.range(Dot::new(dot.origin, dot.seq + 1)..).take_while(|(one, _)| one.origin == dot.origin);
        let is_continued = later.take(1).any(|(_, next)| next.millis() <= hlc.millis() + BATCH_GAP_MS);
        if is_selected { self.matches.contains_key(&dot) && !is_continued } else { is_continued }
    }
}

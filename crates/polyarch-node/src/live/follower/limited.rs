//! The pages of a view with a limit. A query finds its first documents, and the changed keys keep them current.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::expiry;
use polyarch_model::api::Refusal;
use polyarch_model::api::state::StateCursor;
use polyarch_query::Run;

use super::{Follower, Phase, ROUNDS_MAX};
use crate::live::changed::Cause;
use crate::live::leaders::{Extent, Leaders, RESERVE};
use crate::live::page::Draft;
use crate::live::reader::{Fetched, KeyReader};
use crate::live::selection::Selection;
use crate::query;
use crate::query::{QueryTask, Slice};

pub(super) struct Limited {
    leaders: Leaders,
    /// The query for more leaders. No changed key is placed while it runs, because it extends their extent.
    refill: Option<QueryTask>,
    /// The keys of the client's copy, and whether each is current.
    copy: BTreeMap<Bytes, bool>,
    order: Vec<Bytes>,
    /// The drafts that batches have spoiled since the last page.
    rounds: usize,
}

impl Limited {
    pub(super) fn of(selection: &Selection) -> Option<Box<Self>> {
        let leaders =
            Leaders::new(selection.limited.as_ref()?.limit as usize, selection.checked.as_ref()?.is_reverse());
        Some(Box::new(Self::new(leaders)))
    }

    fn new(leaders: Leaders) -> Self {
        Self { leaders, refill: None, copy: BTreeMap::new(), order: Vec::new(), rounds: 0 }
    }

    fn start_refill(&self, selection: &Selection) -> Result<QueryTask, Refusal> {
        let mut query = selection.limited.clone().expect("the view has a limit");
        let checked = query::select(&selection.found, &query, selection.granted.clone())?;
        query.limit = (self.leaders.missing() + RESERVE) as u32;
        let after = if let Extent::UpTo(last) = &self.leaders.extent { Some(last.clone()) } else { None };
        Ok(QueryTask::new(Run::of_positions(checked, query, after)?, selection.found.clone()))
    }

    /// Records what the client has after a draft.
    fn note_sent(&mut self, mut keys: Vec<Bytes>, draft: &mut Draft) {
        let sent = keys.iter().filter(|key| draft.contains(key));
        self.copy.extend(sent.map(|key| (key.clone(), true)));
        keys.retain(|key| self.copy.contains_key(key));
        let kept: BTreeSet<&Bytes> = keys.iter().collect();
        for (key, _) in self.copy.extract_if(.., |key, _| !kept.contains(key)) {
            draft.insert(key, Fetched::Stored(Arc::default()), Cause::Changed);
        }
        if self.order != keys {
            self.order.clone_from(&keys);
            draft.page.order = Some(keys);
        }
        self.rounds = 0;
    }
}

impl Follower {
    /// Adds the differences of the copy to a draft, or nothing if they need more work.
    pub(super) fn draft_limited(
        &mut self,
        reader: &KeyReader<'_>,
        view: &mut Limited,
        draft: &mut Draft,
    ) -> Result<(), Refusal> {
        if !self.update_leaders(reader, view)? || self.deadlines.is_some() || self.is_behind {
            return Ok(());
        }
        let mut keys = view.leaders.keys();
        let mut departed = Vec::new();
        let mut outdated = keys.iter().filter(|key| view.copy.get(*key) != Some(&true));
        let mut has_moved = false;
        while !draft.is_full()
            && !reader.steps.is_exceeded()
            && let Some(key) = outdated.next()
        {
            let record = reader.record(key)?;
            let value = reader.sort_value(key, &record, self.clock_ms)?;
            if value.as_ref() != view.leaders.value(key) {
                has_moved = true;
                departed.extend(value.is_none().then(|| key.clone()));
                self.changed.insert(key.clone(), Cause::Changed);
            }
            draft.insert(key.clone(), Fetched::Stored(record), Cause::Changed);
        }
        let is_complete = outdated.next().is_none();
        if !is_complete && !draft.is_listing {
            return Err(Refusal::WatchGap);
        }
        let position = self.watcher.cursor();
        let applied = reader.reads.view.published().applied;
        let has_batches = !self.poll_log(reader.reads, reader.selection, &applied)?.is_empty() || self.is_behind;
        view.rounds += 1;
        if (has_moved || has_batches) && view.rounds < ROUNDS_MAX {
            draft.clear();
            return Ok(());
        }
        keys.retain(|key| !departed.contains(key));
        view.note_sent(keys, draft);
        if is_complete {
            draft.page.cursor = Some(StateCursor::new(position, &applied, self.selection, self.clock_ms));
            self.phase = Phase::Synced;
        }
        Ok(())
    }

    /// Works for one slice, and returns whether the leaders are complete and current.
    fn update_leaders(&mut self, reader: &KeyReader<'_>, view: &mut Limited) -> Result<bool, Refusal> {
        let slice = Slice::start();
        while !slice.is_over() {
            if let Some(mut task) = view.refill.take() {
                if !task.advance(reader.indexes, &slice)? {
                    view.refill = Some(task);
                    break;
                }
                let (mut positions, is_last) = task.run.into_positions();
                positions.iter().for_each(|position| self.changed.insert(position.key.clone(), Cause::Listed));
                view.leaders.extent = positions.pop().filter(|_| !is_last).map_or(Extent::All, Extent::UpTo);
            } else if let Some((key, _)) = self.changed.pop() {
                let record = reader.record(&key)?;
                self.schedule.set(&key, expiry::next_deadline(&record, self.clock_ms));
                view.leaders.place(&key, reader.sort_value(&key, &record, self.clock_ms)?)?;
                view.copy.entry(key).and_modify(|is_current| *is_current = false);
            } else if view.leaders.missing() > 0 {
                view.refill = Some(view.start_refill(reader.selection)?);
            } else {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_has_only_the_keys_that_the_client_has_received() {
        let mut view = Limited::new(Leaders::new(2, false));
        let mut draft = Draft::default();
        draft.insert("a".into(), Fetched::Stored(Arc::default()), Cause::Changed);
        view.note_sent(vec!["a".into(), "b".into()], &mut draft);
        assert_eq!(draft.page.order.unwrap(), ["a"]);
    }
}

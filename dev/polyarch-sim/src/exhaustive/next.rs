//! The events that can happen next and would change the state.

use super::NODES;
use super::event::{Context, Ending, Event, Feeding};
use super::machine::Machine;
use super::model::Writes;
use super::search::Scope;

impl Machine<'_> {
    /// The events that may follow, with `left` more events after them.
    ///
    /// While a node has staged write sets, only a write or the end of its process may come next on it. Any other event
    /// waits for the sync, which is equivalent to a write that was synced immediately.
    pub(super) fn next_events(&self, scope: &Scope, left: usize) -> Vec<Event> {
        let mut events = Vec::new();
        for at in 0..NODES {
            self.add_writes(&mut events, at, scope, left);
            self.add_ends(&mut events, at, scope);
            if scope.checkpoints && self.checkpoints_due[at] > 0 && !self.is_staged(at) && !self.is_merged(at) {
                events.push(Event::Checkpoint { at });
            }
            let others = (0..NODES).filter(|from| *from != at);
            for from in others.filter(|from| !self.is_staged(at) && !self.is_staged(*from)) {
                self.add_feeds(&mut events, at, from, scope, left);
                self.add_fetches(&mut events, at, from, scope, left);
            }
        }
        events
    }

    fn add_writes(&self, events: &mut Vec<Event>, at: usize, scope: &Scope, left: usize) {
        for key in 0..self.start.keys.len() {
            for context in self.contexts(at, key) {
                let deletes = scope.deletes && self.deletes_something(at, key, context);
                for puts in [true, false].into_iter().filter(|puts| *puts || deletes) {
                    events.push(Event::Write { at, key, puts, context, is_synced: true });
                    // Only useful if another event follows while the write is staged.
                    if scope.unsynced && left > 0 && context == Context::Held {
                        events.push(Event::Write { at, key, puts, context, is_synced: false });
                    }
                }
            }
        }
    }

    /// Contexts that name different writes, the least event for each.
    fn contexts(&self, at: usize, key: usize) -> Vec<Context> {
        let mut found: Vec<(Writes, Context)> = Vec::new();
        let shown = (0..NODES).map(Context::ShownBy);
        for context in [Context::Held, Context::Nothing, Context::Stale].into_iter().chain(shown) {
            let names = self.context_of(at, key, context).writes;
            if found.iter().all(|(other, _)| *other != names) {
                found.push((names, context));
            }
        }
        found.into_iter().map(|(_, context)| context).collect()
    }

    fn deletes_something(&self, at: usize, key: usize, context: Context) -> bool {
        let staged = self.model.nodes[at].staged;
        self.context_of(at, key, context).writes & (self.model.values(staged, key) | !staged) != 0
    }

    fn add_ends(&self, events: &mut Vec<Event>, at: usize, scope: &Scope) {
        if scope.ends && self.is_touched[at] {
            events.push(Event::End { at, how: Ending::Cut });
        }
        if scope.ends && self.is_staged(at) {
            events.push(Event::End { at, how: Ending::Killed });
        }
        if scope.set_back && self.model.nodes[at].staged != self.model.first {
            events.push(Event::End { at, how: Ending::SetBack });
        }
    }

    fn add_feeds(&self, events: &mut Vec<Event>, to: usize, from: usize, scope: &Scope, left: usize) {
        let missing_writes = self.missing_writes(to, from).count_ones();
        if missing_writes == 0 {
            return;
        }
        events.push(Event::Feed { to, from, how: Feeding::Whole });
        if missing_writes > 1 {
            events.push(Event::Feed { to, from, how: Feeding::One });
        }
        if scope.unsynced && left > 0 {
            events.push(Event::Feed { to, from, how: Feeding::Unsynced });
        }
    }

    fn add_fetches(&self, events: &mut Vec<Event>, to: usize, from: usize, scope: &Scope, left: usize) {
        if !scope.snapshots {
            return;
        }
        match self.fetches[to].donor() {
            // A snapshot that is still in progress after the last event is completed anyway.
            Some(donor) if donor == from && left > 0 => {
                events.push(Event::Join { to, from });
                if !self.is_merged(to) {
                    events.push(Event::Merge { to, from });
                }
            }
            Some(_) => {}
            None => {
                if self.missing_writes(to, from) != 0 {
                    events.push(Event::Snapshot { to, from });
                }
                // Only useful if another event can come before the merge.
                if left > 0 {
                    events.extend((0..=self.start.keys.len()).map(|keys| Event::Walk { to, from, keys }));
                }
            }
        }
    }
}

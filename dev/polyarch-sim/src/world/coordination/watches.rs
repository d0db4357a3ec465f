//! Watches, served from a node's log as the real node serves them.

use bytes::Bytes;
use polyarch_model::api::Refusal;
use polyarch_model::api::watch::{Cursor, WatchRequest};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::watch::{WatchStep, Watcher};

use crate::coordination::Outcome;
use crate::coordination::invariants::watch_delivers_once::{NAME, Received};
use crate::coordination::model::is_dropped;
use crate::invariants::{Checked, Violation};
use crate::world::{CLUSTER, World};

/// Steps without an event after which a watcher counts as stuck.
const STEPS_MAX: usize = 10_000;
/// Of 1,000 gaps and other errors that another node may not have, those after which the client starts again.
const RESET_PERMILLE: u64 = 300;

/// One client's watch.
#[derive(Debug)]
pub(super) struct Watch {
    request: WatchRequest,
    received: Received,
    /// The watcher of the last request, with its node and process.
    kept: Option<((usize, u64), Watcher)>,
}

impl World {
    /// Continues a client's watch on a node, or begins a watch of `keyspace`.
    pub(super) fn watch(&mut self, client: usize, at: usize, keyspace: &str) -> Checked {
        match self.coordination.watches.contains_key(&client) {
            true => self.continue_watch(client, at),
            false => self.begin_watch(client, at, keyspace),
        }
    }

    fn continue_watch(&mut self, client: usize, at: usize) -> Checked {
        let Some(mut watch) = self.coordination.watches.remove(&client) else { return Ok(()) };
        let (server_id, outcome) = (at as u32 + 1, self.next_page(&mut watch, at)?);
        self.note(format_args!("client {client} watches on node {server_id}: {outcome:?}"));
        let node = self.history.node(at);
        let is_watched_dropped = watch.request.after.as_ref().is_some_and(|c| is_dropped(node.staged(), c.keyspace()));
        let continues = match outcome {
            Ok(()) => true,
            Err(Refusal::WatchGap) => {
                watch.received.check_gap(server_id, node, |dot| self.evidence[at].is_in_log(dot))?;
                self.count_outcome(Outcome::WatchGap);
                !self.rng.chance(RESET_PERMILLE)
            }
            Err(Refusal::KeyspaceDropped(_)) if is_watched_dropped => false,
            Err(Refusal::Behind { .. } | Refusal::ForeignCursor) => !self.rng.chance(RESET_PERMILLE),
            Err(Refusal::Unreadable(_)) if self.armed[at].disk_fails || self.armed[at].power_cut => true,
            Err(refusal) => return Err(Violation::new(NAME, format!("node {server_id} ends a watch: {refusal}"))),
        };
        if continues {
            self.coordination.watches.insert(client, watch);
        }
        Ok(())
    }

    /// Moves every watcher to a node that has just installed a snapshot, whose write sets are not in its log.
    pub(in crate::world) fn watch_after_snapshot(&mut self, at: usize) -> Checked {
        let clients: Vec<usize> = self.coordination.watches.keys().copied().collect();
        clients.into_iter().try_for_each(|client| self.continue_watch(client, at))
    }

    fn begin_watch(&mut self, client: usize, at: usize, keyspace: &str) -> Checked {
        let Some(process) = &self.nodes[at].process else { return Ok(()) };
        let mut request = WatchRequest::default();
        request.keyspace = keyspace.to_owned();
        request.prefix = Bytes::from(self.rng.weighted(&[("", 3), ("k0", 1)]));
        let Ok(watcher) = Watcher::new(&request, CLUSTER, &process.catalog, &process.published) else { return Ok(()) };
        let (cursor, start) = (watcher.page(Vec::new()).cursor, self.history.node(at).published().seen().clone());
        let mut received = Received::new(cursor.keyspace(), request.prefix.clone(), start);
        received.check_cursor(&self.history, &cursor)?;
        request.after = Some(cursor);
        self.coordination.watches.insert(client, Watch { request, received, kept: None });
        Ok(())
    }

    /// Serves one request. The client may stop after any event of the page.
    fn next_page(&mut self, watch: &mut Watch, at: usize) -> Result<Result<(), Refusal>, Violation> {
        let Some(process) = &self.nodes[at].process else { return Ok(Ok(())) };
        let (catalog, applied, here) = (&process.catalog, &process.published, (at, self.nodes[at].boot));
        let kept = watch.kept.take().filter(|(on, watcher)| *on == here && watcher.continues(&watch.request));
        let watcher =
            kept.map_or_else(|| Watcher::new(&watch.request, CLUSTER, catalog, applied), |(_, kept)| Ok(kept));
        let mut watcher = match watcher {
            Ok(watcher) => watcher,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let mut steps = (0..STEPS_MAX).map(|_| watcher.poll(&process.log, catalog, applied));
        let events = match steps.find(|step| *step != Ok(WatchStep::Again)) {
            Some(Ok(WatchStep::Events(events))) => events,
            Some(Ok(_)) => Vec::new(),
            Some(Err(refusal)) => return Ok(Err(refusal)),
            None => return Err(Violation::new(NAME, format!("a watch on node {} makes no progress", at + 1))),
        };
        let page = watcher.page(events);
        watch.received.has_siblings = catalog.kind(page.cursor.keyspace()) == Some(KeyspaceKind::Mv);
        let last = (!page.events.is_empty() && self.rng.chance(200)).then(|| self.rng.index(page.events.len()));
        for event in &page.events[..last.map_or(page.events.len(), |last| last + 1)] {
            watch.received.check_event(&self.history, event)?;
            self.count_outcome(Outcome::WatchEvent);
        }
        let cursor = last.map_or(&page.cursor, |last| &page.events[last].cursor);
        watch.received.check_cursor(&self.history, cursor)?;
        if page.events.is_empty() {
            watch.received.check_idle(at as u32 + 1, self.history.node(at))?;
        }
        let cursor = Cursor::from_bytes(&cursor.to_bytes());
        watch.request.after = Some(cursor.ok_or_else(|| Violation::new(NAME, "a cursor does not decode"))?);
        watch.kept = Some((here, watcher));
        Ok(Ok(()))
    }
}

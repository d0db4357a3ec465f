//! Sending writes directly to the owners of their keys.
//!
//! The client learns a keyspace's ranges after a node has forwarded or rejected one of its writes. It uses only nodes of
//! its profile. A stale route is harmless, because every node forwards a write that it does not own.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use polyarch_crdt::{AppliedSet, Dot, SessionToken};
use polyarch_model::api::ranges::RangesView;
use polyarch_model::api::{ClientRequest, Report, Request, Write};
use polyarch_model::model::range::Owner;
use tokio::time::Instant;

use crate::admin::ranges::ranges_view;
use crate::certified::CertifiedKeyspaces;
use crate::deadline::{Deadline, SHORT_TIMEOUT, Timeout};
use crate::link::Link;
use crate::nodes::Nodes;

/// The least time between two requests for the ranges of one keyspace.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Ranges are forgotten after this long, so that writes return to the nearest node when a keyspace has no owners any more.
const AGE_MAX: Duration = Duration::from_secs(60);

/// What a client knows about owners.
#[derive(Default)]
pub(crate) struct Routes {
    /// Whether any ranges were ever requested. Checked without the lock.
    is_used: AtomicBool,
    state: Mutex<State>,
    pub(crate) certified: CertifiedKeyspaces,
}

#[derive(Default)]
struct State {
    /// When the ranges of each keyspace were last requested, and the last response.
    keyspaces: HashMap<String, (Instant, Option<RangesView>)>,
    /// Writes that another node than the current one ran, and that no read has waited for yet.
    written: AppliedSet,
}

impl Routes {
    fn state(&self) -> Option<MutexGuard<'_, State>> {
        self.is_used.load(Ordering::Relaxed).then(|| self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The owner of a write's keys, if it is known.
    pub(crate) fn owner_of(&self, request: &Request) -> Option<u32> {
        let state = self.state()?;
        request.write_keys().find_map(|(keyspace, key)| match state.keyspaces.get(keyspace)? {
            (since, Some(ranges)) if since.elapsed() < AGE_MAX => match ranges.owner(key) {
                Owner::Server(server_id) => Some(server_id),
                Owner::Anyone | Owner::Nobody => None,
            },
            _ => None,
        })
    }

    /// Whether a request can wait for another member than the node that receives it.
    pub(crate) fn can_wait(&self, request: &Request) -> bool {
        let asks_to_wait = match request {
            Request::Write(Write::NextIds(ids)) => !ids.is_snowflake || ids.concern.is_some(),
            request => request.commit().is_some_and(|commit| {
                commit.concern.is_some()
                    || !(commit.conditions.is_empty() || commit.is_local)
                    || commit.idempotency.is_some_and(|key| key.is_retry)
            }),
        };
        let has_ranges =
            |state: &State, keyspace| state.keyspaces.get(keyspace).is_some_and(|(_, view)| view.is_some());
        asks_to_wait
            || self.state().is_some_and(|state| request.write_keys().any(|(keyspace, _)| has_ranges(&state, keyspace)))
    }

    pub(crate) fn note_written(&self, gtid: Dot) {
        self.state().into_iter().for_each(|mut state| state.written.reach(gtid));
    }

    /// Takes the token by which a read without a session includes the writes that went to other nodes. Only one read gets
    /// it, so that reads continue while an owner is unreachable.
    pub(crate) fn take_token(&self) -> Option<Bytes> {
        let seen = std::mem::take(&mut self.state()?.written);
        (!seen.is_empty()).then(|| SessionToken { seen }.to_bytes().into())
    }
}

impl Nodes {
    /// Fetches the ranges of a write's keyspaces over `link` in the background, and connects to all nodes.
    pub(crate) fn learn_routes(self: &Arc<Self>, request: &Request, link: &Arc<Link>) {
        self.routes.is_used.store(true, Ordering::Relaxed);
        let Some(mut state) = self.routes.state() else { return };
        state.keyspaces.retain(|_, (since, _)| since.elapsed() < AGE_MAX);
        for (keyspace, _) in request.write_keys() {
            if state.keyspaces.get(keyspace).is_none_or(|(since, _)| since.elapsed() >= REFRESH_INTERVAL_MIN) {
                state.keyspaces.entry(keyspace.to_owned()).or_insert((Instant::now(), None)).0 = Instant::now();
                tokio::spawn(Arc::clone(self).fetch_routes(keyspace.to_owned(), Arc::clone(link)));
            }
        }
    }

    async fn fetch_routes(self: Arc<Self>, keyspace: String, link: Arc<Link>) {
        let mut request = ClientRequest::from(Report::Ranges { keyspace: keyspace.clone() });
        let response = link.call(&mut request, &mut Deadline::start(Timeout::Default)).await;
        let response = response.ok().and_then(Result::ok);
        let ranges = response.and_then(ranges_view).filter(|view| !view.ranges.is_empty());
        let has_ranges = ranges.is_some();
        if let Some(mut state) = self.routes.state() {
            state.keyspaces.entry(keyspace).and_modify(|(_, known)| *known = ranges);
        }
        if has_ranges {
            // A node's certificate gives its server id.
            join_all((0..self.len()).map(|index| self.for_waiting().link_to(index, Instant::now() + SHORT_TIMEOUT)))
                .await;
        }
    }
}

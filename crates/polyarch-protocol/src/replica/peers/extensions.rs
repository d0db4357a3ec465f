//! The addition of new origins to a running feed.
//!
//! Each start of a site creates an origin. A new subscription from every spoke would list all origins, discard what is in
//! flight, and make the hub read its log again from a seek point.

use std::collections::BTreeMap;

use polyarch_crdt::Origin;
use polyarch_model::storage::LogPosition;

use super::Feeder;
use crate::replica::{Now, Output};
use crate::replication::LinkId;
use crate::replication::feed::FeedExtension;
use crate::replication::peer::PeerMessage;

/// An extension never grows a feed beyond this many origins, which bounds the memory of a link.
const EXTENDED_ORIGINS_MAX: usize = 65_536;

/// For each server, the origin that began last in this process's log, and a position before its first write set.
#[derive(Debug, Default)]
pub(super) struct OriginStarts(BTreeMap<u32, (Origin, LogPosition)>);

impl OriginStarts {
    pub(super) fn note(&mut self, origin: Origin, position: LogPosition) {
        self.0.insert(origin.server_id, (origin, position));
    }

    /// A position before all write sets of these origins, if one is known.
    fn before(&self, origins: &[Origin]) -> Option<LogPosition> {
        let start = |origin: &Origin| {
            let (newest, position) = self.0.get(&origin.server_id)?;
            (newest == origin).then_some(*position)
        };
        origins.iter().map(start).min().flatten()
    }
}

impl Feeder<'_> {
    /// Whether these origins can join the running feed of a link. Origins without write sets here need no fork check.
    pub(super) fn can_extend(&self, link: LinkId, added: &[Origin]) -> bool {
        let Some(session) = self.state.sessions.get(&link) else { return false };
        self.state.is_large_cluster()
            && session.is_extensible
            && session.owed == 0
            && !added.is_empty()
            && added.iter().all(|origin| self.heads.applied().seq(*origin) == 0)
            // Only a new subscription drops the epochs that a base has closed.
            && session.subscribed.len() <= 2 * self.heads.applied().len_beyond_base()
            && session.subscribed.len() + added.len() <= EXTENDED_ORIGINS_MAX
    }

    pub(super) fn extend(&mut self, link: LinkId, added: Vec<Origin>, now: Now) {
        let Some(session) = self.state.sessions.get_mut(&link) else { return };
        // A feed that already owes write sets gets no more time.
        if !session.ahead.iter().any(|dot| session.subscribed.contains_key(&dot.origin)) {
            session.pace.extended(now.mono_ms);
        }
        session.subscribed.extend(added.iter().map(|origin| (*origin, 0)));
        self.outbox.send(&self.state.sessions, link, PeerMessage::SubscribeMore(added));
    }

    pub(super) fn serve_more(&mut self, link: LinkId, mut origins: Vec<Origin>) {
        let Some(session) = self.state.sessions.get_mut(&link) else { return };
        origins.retain(|origin| session.serving.len() < EXTENDED_ORIGINS_MAX && session.serving.insert(*origin));
        if !origins.is_empty() {
            let from = self.state.origin_starts.before(&origins);
            self.outbox.push(Output::ServeMore(link, FeedExtension { origins, from }));
            self.outbox.push(Output::FeedMore(link));
        }
    }
}

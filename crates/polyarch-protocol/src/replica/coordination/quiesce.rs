//! Quiesce: a replicated pause of client writes. The client drives it, so no node keeps coordinator state.
//!
//! The client first writes a record that makes members reject client writes. One barrier then collects all writes, and
//! a second barrier spreads them and returns the digests. The record has a time limit, in case the client dies.

use polyarch_crdt::Dot;
use polyarch_model::api::admin::{QuiesceView, Release};
use polyarch_model::api::causes::RequestError;
use polyarch_model::api::event::Event;
use polyarch_model::api::{Refusal, Written};
use polyarch_model::cluster::catalog::{Catalog, SystemRecord};
use polyarch_model::cluster::schema::{Quiesce, quiesce_key};
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use crate::replica::write::catalog::system_change;
use crate::replica::{Now, Replica};

/// Quiesces that may be in force together.
const QUIESCES_MAX: usize = 256;

impl<S: Storage> Replica<S> {
    /// Makes barriers wait for the write sets that this node has proposed as the leader. Call it when the catalog changes.
    pub(in crate::replica) fn note_quiesces(&mut self) {
        if !self.catalog.schema().quiesces().is_empty() {
            self.coordination.certifier.note_quiesce();
        }
    }

    pub(super) fn quiesce(&mut self, keyspace: Option<&str>, for_ms: u64, now: Now) -> Result<Written, Refusal> {
        self.admission().check_administrable()?;
        self.write_view().check_knows_time()?;
        let keyspace = keyspace.map(|name| self.write_view().keyspace_id(name)).transpose()?;
        let mut changes = self.quiesce_deletes(|_, _| false)?;
        if self.catalog.schema().quiesces().len() - changes.len() >= QUIESCES_MAX {
            return Err(Refusal::Busy);
        }
        let record =
            SystemRecord::Quiesce(Quiesce { keyspace, until_ms: self.writes.wall_ms().saturating_add(for_ms) });
        self.write_changes(now, |gtid, _| {
            changes.push(system_change(quiesce_key(gtid), Vec::new(), &record));
            changes
        })
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    pub(super) fn release(&mut self, release: &Release, now: Now) -> Result<Written, Refusal> {
        self.admission().check_administrable()?;
        let changes = match release {
            Release::All => self.quiesce_deletes(|_, _| true)?,
            Release::One(one) => self.quiesce_deletes(|gtid, _| gtid == *one)?,
            Release::Keyspace(name) => {
                let keyspace = self.write_view().keyspace_id(name)?;
                self.quiesce_deletes(|_, held| held.keyspace == Some(keyspace))?
            }
            _ => return Err(RequestError::Unsupported.into()),
        };
        if changes.is_empty() { Ok(self.nothing_written()) } else { self.write_changes(now, |_, _| changes) }
    }

    /// The deletes of the selected quiesces, and of those past their time limit.
    fn quiesce_deletes(&mut self, is_selected: impl Fn(Dot, &Quiesce) -> bool) -> Result<Vec<Change>, Refusal> {
        let catalog = self.catalog.clone();
        let now_ms = self.writes.wall_ms();
        let quiesces = catalog.schema().quiesces().iter();
        let ended = quiesces.filter(|(gtid, held)| held.until_ms <= now_ms || is_selected(**gtid, held));
        self.plan_catalog(|editor| editor.system_deletes(ended.map(|(gtid, _)| quiesce_key(*gtid))))
    }

    pub(super) fn follow_quiesces(&mut self, before: &Catalog, after: &Catalog) {
        let now_ms = self.writes.quiesce_ms();
        let only_in = |one: &Catalog, other: &Catalog| -> Vec<(Option<String>, u64)> {
            let quiesces = one.schema().quiesces().iter();
            let only =
                quiesces.filter(|(gtid, held)| held.until_ms > now_ms && !other.schema().quiesces().contains_key(gtid));
            only.map(|(_, held)| (held.keyspace.map(|id| after.name_of(id)), held.until_ms - now_ms)).collect()
        };
        for (keyspace, _) in only_in(before, after) {
            self.event(Event::Released { keyspace });
        }
        for (keyspace, for_ms) in only_in(after, before) {
            self.event(Event::Quiesced { keyspace, for_ms });
        }
    }

    pub(super) fn quiesce_views(&self) -> Vec<QuiesceView> {
        let quiesces = self.catalog.schema().quiesces().iter();
        let view = |(gtid, held): (&Dot, &Quiesce)| {
            QuiesceView::new(*gtid, held.keyspace.map(|id| self.catalog.name_of(id)), held.until_ms)
        };
        let exists = |held: &Quiesce| held.keyspace.is_none_or(|id| self.catalog.kind(id).is_some());
        quiesces.filter(|(_, held)| held.until_ms > self.writes.quiesce_ms() && exists(held)).map(view).collect()
    }
}

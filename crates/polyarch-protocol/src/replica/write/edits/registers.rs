//! The changes of `lww` and `mv` keys. [`Register`] decides them, with what this module reads from the catalog.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::marker::is_marker;
use polyarch_crdt::register::{Kind, Life, Outdated, Register, Replaces, Write};
use polyarch_crdt::{CausalContext, Dot, FieldPath, about, seeded_bug};
use polyarch_model::api::causes::{ContentsError, SupersedeError};
use polyarch_model::api::commit::KeyExpiry;
use polyarch_model::api::{Refusal, Supersede};
use polyarch_model::cluster::ownership::Ownership;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::model::range::{Owner, RoutingPolicy};
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::target::EditTarget;
use super::{Editor, Writer};

/// What the edits of a write have found and left of its registers.
#[derive(Default)]
pub(in crate::replica::write) struct Registers {
    /// The deadlines that the write states, and that no edit has taken.
    deadlines_ms: BTreeMap<RecordKey, (Kind, u64)>,
    /// The number of changes that belong to deletes of absent keys.
    pub(super) unnoticed_changes: usize,
}

/// A put or a delete of a register.
pub(super) struct ValueEdit<'a> {
    pub(super) kind: Kind,
    pub(super) value: Option<Bytes>,
    pub(super) supersede: &'a Supersede,
    pub(super) keeps_deadline: bool,
}

impl<S: Storage> Editor<'_, S> {
    /// The kind of a keyspace's registers, if they have markers, writers and lives.
    #[inline]
    pub(super) fn register_kind(&self, keyspace: &str) -> Option<Kind> {
        let (id, definition) = self.view.catalog.keyspace(keyspace)?;
        definition.kind.of_register().filter(|_| self.view.catalog.schema().is_upgrade_finished() && !id.is_redis())
    }

    /// Notes the lifetimes that a write states for registers.
    pub(super) fn note_register_lifetimes(&mut self, expiries: &[KeyExpiry]) -> Result<(), Refusal> {
        for expiry in expiries {
            if let Some(kind) = self.register_kind(&expiry.keyspace) {
                let (key, deadline_ms) = self.stated_deadline(expiry)?;
                self.registers.deadlines_ms.insert(key, (kind, deadline_ms.unwrap_or(NEVER)));
            }
        }
        Ok(())
    }

    /// Appends the renewals of the registers that the write has no edit for.
    pub(super) fn renew_registers(&mut self, writer: Writer, changes: &mut Vec<Change>) -> Result<(), Refusal> {
        while let Some((key, (kind, deadline_ms))) = self.registers.deadlines_ms.pop_first() {
            let record = self.staged.record(&key)?;
            let register = Register::at(&record, self.view.state.wall_ms());
            let renewal = register.renew(kind, Some(deadline_ms), self.is_shared(&key, writer));
            changes.extend(renewal.map(|renewal| Change::of_field(key.keyspace(), key.key_bytes(), renewal)));
        }
        Ok(())
    }

    /// Appends the changes of a put or a delete.
    pub(super) fn resolve_value(
        &mut self,
        target: &EditTarget,
        ValueEdit { kind, value, supersede, keeps_deadline }: ValueEdit<'_>,
        writer: Writer,
        changes: &mut Vec<Change>,
    ) -> Result<(), Refusal> {
        if value.as_deref().is_some_and(is_marker) {
            return Err(ContentsError::ReservedValue.into());
        }
        let record = self.staged.record(&target.record_key)?;
        let register = Register::at(&record, self.view.state.wall_ms());
        let path = FieldPath::opaque();
        let context = match supersede.context() {
            Some(context) => Some(self.view.open_context(context, &target.record_key)?),
            None => (*supersede == Supersede::Nothing).then(CausalContext::empty),
        };
        // A context can name a value that has expired since its read, or that has yet to arrive.
        let read =
            context.iter().flat_map(|seen| self.superseding(seen.dots(&path).to_vec(), seen, target, &record, &path));
        let read: Vec<Dot> = read.collect();
        let is_strict = self.view.catalog.is_strict(target.keyspace);
        let is_plain = kind == Kind::Mv && writer == Writer::Application && context.is_none();
        let owner = (is_plain && !is_strict).then(|| self.plain_writer());
        let has_new_forms = self.view.catalog.schema().is_upgrade_finished();
        let replaces = match &context {
            Some(context) => {
                let is_ahead = read.iter().any(|dot| !self.view.applied.includes(*dot));
                Replaces::Read { context, dots: &read, is_ahead }
            }
            None if supersede.is_all() && has_new_forms => Replaces::All,
            None if is_plain && !supersede.is_all() && (has_new_forms || is_strict) => Replaces::Own(owner),
            None => Replaces::Held,
        };
        let life = match writer {
            Writer::Reviewer => Life::Resolved,
            // The deadline that the value would take may have passed.
            _ if self.view.state.time().is_lost() => Life::New,
            _ if self.is_update => Life::Updated,
            _ if keeps_deadline => Life::Read,
            _ => Life::New,
        };
        let deadline_ms = self.registers.deadlines_ms.remove(&target.record_key).map(|(_, deadline_ms)| deadline_ms);
        // A plain put needs to know that only for expired values.
        let is_shared = (value.is_none() || record.has_expiry()) && self.is_shared(&target.record_key, writer);
        let mut write = Write { kind, value, replaces, owner, life, deadline_ms, is_shared };
        if seeded_bug("plain-put-replaces-all") && matches!(replaces, Replaces::Own(_)) {
            write.replaces = Replaces::Held;
        }
        let replaced = self.replaced_within_limits(target, &register, &mut write)?;
        if !has_new_forms {
            changes.push(target.change(path, replaced, write.value));
            return Ok(());
        }
        let is_noticed = write.value.is_some() || deadline_ms.is_some() || register.removes_value(&write, &replaced);
        let first = changes.len();
        let emit = |field| changes.push(Change::of_field(target.keyspace, target.key.clone(), field));
        register.write(&write, replaced, emit).map_err(|Outdated| self.outdated(target, &register))?;
        if !is_noticed {
            self.registers.unnoticed_changes += changes.len() - first;
        }
        // A delete without effect still shows that another edit of its batch has the same key.
        if changes.get(first).is_none_or(|change| change.field != path) {
            changes.push(target.change(path, Vec::new(), None));
        }
        Ok(())
    }

    /// The dots that a write supersedes. At the limits of siblings, a put in `lww` replaces them all.
    fn replaced_within_limits(
        &self,
        target: &EditTarget,
        register: &Register<'_>,
        write: &mut Write<'_>,
    ) -> Result<Vec<Dot>, Refusal> {
        let replaced = register.replaced(write);
        let is_kept = |dot: &Dot| replaced.binary_search(dot).is_err();
        if !register.values().any(|value| is_kept(&value.dot)) {
            return Ok(replaced);
        }
        let keyspace = || self.view.catalog.name_of(target.keyspace);
        let key = target.key.clone();
        match (&write.value, write.replaces) {
            (None, Replaces::Own(None)) => Err(SupersedeError::Strict { keyspace: keyspace(), key }.into()),
            (None, Replaces::Own(Some(_))) => Err(SupersedeError::OtherWriters { keyspace: keyspace(), key }.into()),
            (None, _) => Ok(replaced),
            // Concurrent writes can have exceeded the limits, and their values must all return.
            (Some(_), _) if self.restores && write.kind == Kind::Mv => Ok(replaced),
            (Some(value), _) => match self.check_added_value(register, value, &replaced) {
                Ok(()) => Ok(replaced),
                Err(_) if write.kind == Kind::Lww => {
                    write.replaces = Replaces::Held;
                    Ok(register.replaced(write))
                }
                Err(refusal) => Err(refusal),
            },
        }
    }

    /// Rejects a value with which a key would grow beyond the limits of its siblings.
    fn check_added_value(&self, register: &Register<'_>, value: &[u8], replaced: &[Dot]) -> Result<(), Refusal> {
        let held: Vec<Dot> = register.values().map(|value| value.dot).collect();
        self.check_siblings(&held, replaced, true)?;
        let held_bytes: usize = register.values().map(|value| value.value.len()).sum();
        let kept = register.values().filter(|value| replaced.binary_search(&value.dot).is_err());
        let len = value.len() + kept.map(|value| value.value.len()).sum::<usize>();
        let max = self.view.config.limits.write_set_bytes_max;
        if len > max.max(held_bytes) {
            return Err(Refusal::RecordTooLong { len: len as u64, max: max as u64 });
        }
        Ok(())
    }

    fn plain_writer(&self) -> about::Writer {
        let home = self.login.home.unwrap_or(self.view.config.server_id);
        let seed = self.view.config.cluster_id.0 as u64 ^ u64::from(home);
        about::Writer { id: xxh3_64_with_seed(self.login.name.as_bytes(), seed).to_le_bytes(), home }
    }

    /// Whether another member can write a key without this node's knowledge.
    fn is_shared(&self, key: &RecordKey, writer: Writer) -> bool {
        let ownership = self.view.catalog.ownership(key.keyspace());
        let is_owned = ownership.is_some_and(|ownership| has_one_writer(ownership, key.key()));
        !is_owned && writer != Writer::Leader && self.view.keeps_expired()
    }

    fn outdated(&self, target: &EditTarget, register: &Register<'_>) -> Refusal {
        let keyspace = self.view.catalog.name_of(target.keyspace);
        let dots = register.winner().map(|latest| latest.dot).into_iter().collect();
        Refusal::Outdated { keyspace, key: target.key.clone(), path: String::new(), dots }
    }
}

/// Whether only its owner accepts the writes of a key.
pub(super) fn has_one_writer(ownership: &Ownership, key: &[u8]) -> bool {
    ownership.owner(key) != Owner::Anyone && ownership.policy() != RoutingPolicy::Prefer
}

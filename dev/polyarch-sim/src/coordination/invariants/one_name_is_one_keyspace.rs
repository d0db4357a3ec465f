//! Members that create one name and kind, and know the same earlier keyspaces of that name and kind, create the same
//! keyspace. A new keyspace is empty and exists until it is dropped. A rename outranks a concurrent creation. No
//! member drops a keyspace concurrently with a rename that succeeds.

use std::collections::BTreeSet;

use polyarch_crdt::Dot;
use polyarch_model::api::admin::Command;
use polyarch_model::cluster::catalog::{Catalog, KeyspaceKind, SystemRecord};
use polyarch_model::model::keyspace::KeyspaceId;

use crate::coordination::model::Handled;
use crate::coordination::workload::Request;
use crate::history::History;
use crate::invariants::{Checked, Violation, require};
use crate::registers::{Meant, Registers, Seen, Written};

/// The invariant's name.
pub const NAME: &str = "one_name_is_one_keyspace";

/// All schema changes of a run.
#[derive(Debug, Default)]
pub struct Schemas {
    creations: Vec<Creation>,
    drops: Vec<(Dot, KeyspaceId)>,
    /// Renames and changes of kind, each with the name that it gives the keyspace.
    redefinitions: Vec<(Dot, KeyspaceId, String)>,
}

#[derive(Debug)]
struct Creation {
    dot: Dot,
    id: KeyspaceId,
    definition: (String, KeyspaceKind),
    /// The keyspaces of this definition that the writer knew.
    known: BTreeSet<KeyspaceId>,
}

impl Schemas {
    /// Records a request's write set, which `registers` include. Returns whether it creates a keyspace a second time.
    pub fn note(&mut self, handled: &Handled, registers: &Registers) -> Result<bool, Violation> {
        let Some(written) = &handled.written else { return Ok(false) };
        match (&handled.request, handled.keyspace) {
            (Request::Administer(Command::Drop { .. } | Command::Truncate { .. }), Some((id, _))) => {
                self.drops.push((written.dot, id));
            }
            (
                Request::Administer(Command::Rename { name, .. } | Command::Alter { keyspace: name, .. }),
                Some((id, _)),
            ) => {
                self.redefinitions.push((written.dot, id, name.clone()));
            }
            _ => {}
        }
        let (name, kind) = match (&handled.request, handled.keyspace) {
            (Request::Create(name, kind), _) => (name, *kind),
            (Request::Administer(Command::Truncate { keyspace }), Some((_, kind))) => (keyspace, kind),
            _ => return Ok(false),
        };
        let id = written.changes.iter().find_map(created_id);
        let id = id.ok_or_else(|| Violation::new(NAME, format!("`{}` creates no keyspace", handled.request)))?;
        let definition = (name.clone(), kind);
        let alike = || self.creations.iter().filter(|other| other.definition == definition);
        let known = alike().filter(|other| handled.seen.includes(other.dot)).map(|other| other.id).collect();
        let twin = alike().find(|other| other.known == known).map(|other| (other.dot, other.id));
        require(NAME, twin.is_none_or(|(_, other)| other == id), || {
            format!("{} creates `{name}` as {id}, concurrently with {twin:?}", written.dot)
        })?;
        let is_empty = registers.live_places().all(|place| place.key.keyspace() != id);
        require(NAME, is_empty && !self.is_dropped(id, registers.seen()), || {
            format!("{} creates `{name}` as {id}, which was used before", written.dot)
        })?;
        self.creations.push(Creation { dot: written.dot, id, definition, known });
        Ok(twin.is_some())
    }

    /// Records a write set that followed a barrier, if it is a rename or a repeated change of kind.
    pub fn note_deferred(&mut self, written: &Written) {
        for change in &written.changes {
            let record = change.put.as_ref().and_then(|value| SystemRecord::decode(value).ok());
            if let Some(SystemRecord::Keyspace(definition) | SystemRecord::Redefined(definition)) = record
                && let Some(id) = defined_id(change)
            {
                self.redefinitions.push((written.dot, id, definition.name));
            }
        }
    }

    /// Checks a successful rename. `members` are those that it had to wait for and that have kept their disks.
    pub fn check_renamed(&self, id: KeyspaceId, rename: Dot, members: &BTreeSet<u32>, history: &History) -> Checked {
        let drops =
            self.drops.iter().filter(|(dot, dropped)| *dropped == id && members.contains(&dot.origin.server_id));
        for (dot, _) in drops {
            let is_kept = history.node(dot.origin.server_id as usize - 1).staged().seen().includes(*dot);
            let is_later = history.written(*dot).is_some_and(|written| written.saw.includes(rename));
            require(NAME, is_later || !is_kept, || format!("the rename {rename} succeeds, and {dot} drops {id}"))?;
        }
        Ok(())
    }

    fn is_dropped(&self, id: KeyspaceId, seen: &Seen) -> bool {
        self.drops.iter().any(|(dot, dropped)| *dropped == id && seen.includes(*dot))
    }

    /// Checks the catalog of a node that has applied `seen`.
    pub fn check_catalog(&self, server_id: u32, seen: &Seen, catalog: &Catalog) -> Checked {
        for (dot, id) in self.drops.iter().filter(|(dot, _)| seen.includes(*dot)) {
            require(NAME, catalog.called(*id).is_none(), || format!("node {server_id} has {id}, dropped by {dot}"))?;
        }
        let created = self.creations.iter().filter(|creation| seen.includes(creation.dot));
        for Creation { id, definition: (created_as, _), .. } in created.filter(|one| !self.is_dropped(one.id, seen)) {
            let redefinitions = self.redefinitions.iter().filter(|(dot, of, _)| of == id && seen.includes(*dot));
            let names: Vec<&String> = redefinitions.map(|(.., name)| name).collect();
            let name = catalog.called(*id).map(|(_, definition)| &definition.name);
            let is_right = name.is_some_and(|name| names.contains(&name) || (names.is_empty() && name == created_as));
            require(NAME, is_right && name.is_some_and(|name| catalog.keyspace(name).is_some()), || {
                format!("node {server_id} calls {id} {name:?}; it was created as `{created_as}`, then named {names:?}")
            })?;
        }
        Ok(())
    }
}

fn created_id(change: &Meant) -> Option<KeyspaceId> {
    let SystemRecord::Keyspace(_) = SystemRecord::decode(change.put.as_ref()?).ok()? else { return None };
    defined_id(change)
}

fn defined_id(change: &Meant) -> Option<KeyspaceId> {
    std::str::from_utf8(change.place.key.key()).ok()?.strip_prefix("keyspace/")?.parse().ok()
}

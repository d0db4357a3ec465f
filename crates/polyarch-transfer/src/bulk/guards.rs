//! What the guards of a keyspace mean for a rename.

use polyarch_client::{Controls, Guard};
use polyarch_crdt::controls::ParsedGuard;

use super::places::overlap;
use super::update::Update;
use crate::text::quoted;

impl Update {
    /// Fails with the cause if a rename would move a value away from all guards.
    pub fn check_guards(&self, controls: &Controls) -> Result<(), String> {
        for (from, to) in self.renames() {
            if let Some((name, _)) = controls.guards.iter().find(|(_, guard)| names(guard, from))
                && !controls.guards.values().any(|guard| names(guard, to))
            {
                return Err(format!(
                    "the guard {} covers {}, and no guard covers {}",
                    quoted(name),
                    quoted(from),
                    quoted(to)
                ));
            }
        }
        Ok(())
    }
}

/// Whether a guard names this path, or one inside or above it.
fn names(guard: &Guard, path: &str) -> bool {
    let is_read = |parsed: ParsedGuard| parsed.read_paths().iter().any(|read| overlap(read, path));
    guard.protect.iter().chain(&guard.each).any(|named| overlap(named, path)) || guard.parse().is_ok_and(is_read)
}

//! The state of the nodes before the first event.

use bytes::Bytes;
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::model::write_set::WriteSet;

use super::model::Meant;
use super::{KEYS_MAX, NODES};
use crate::disk::Image;
use crate::invariants::Violation;
use crate::trace::Sink;
use crate::world::{Replace, World};

/// The keys that clients write.
const KEYS: [&str; KEYS_MAX] = ["k", "l"];
/// A key that sorts after each of `KEYS`, so that a scan can be past a key that does not exist.
const BEHIND: [&str; KEYS_MAX] = ["k~", "l~"];

/// The three disks of an initialized, idle cluster.
pub(super) struct Start {
    pub(super) images: Vec<Image>,
    pub(super) keyspace: &'static str,
    pub(super) kind: KeyspaceKind,
    pub(super) keys: Vec<RecordKey>,
    pub(super) behind: Vec<RecordKey>,
    /// The initial client writes, with their intended effects.
    pub(super) first: Vec<(Bytes, Meant)>,
    /// The number of write sets on each disk, of all origins.
    pub(super) write_sets: u64,
}

impl Start {
    /// Creates the disks of a cluster. With `has_values`, each key has a value on all nodes.
    pub(super) fn new(kind: KeyspaceKind, keys: usize, has_values: bool) -> Result<Self, Violation> {
        let keyspace = match kind {
            KeyspaceKind::Lww => "settings",
            _ => "carts",
        };
        let mut world = World::scripted(NODES, Sink::Nowhere)?;
        let first = KEYS[..keys].iter().filter(|_| has_values);
        for key in BEHIND[..keys].iter().chain(first) {
            let said = world.write(0, keyspace, key, Some("first"), Replace::Held)?;
            assert_eq!(said, "ok", "a quiet world takes writes");
        }
        world.pass(6_000)?;
        let id = world.keyspace_id(keyspace)?;
        let places = |names: &[&str]| names.iter().map(|name| RecordKey::new(id, name.as_bytes())).collect::<Vec<_>>();
        let mut start = Self {
            images: world.images(),
            keyspace,
            kind,
            keys: places(&KEYS[..keys]),
            behind: places(&BEHIND[..keys]),
            first: Vec::new(),
            write_sets: 0,
        };
        start.read_log(&world.log_of(0));
        Ok(start)
    }

    /// Finds the writes of the keys in the log.
    fn read_log(&mut self, log: &[Bytes]) {
        self.write_sets = log.len() as u64;
        for bytes in log {
            let Ok(write_set) = WriteSet::decode(bytes) else { continue };
            for change in write_set.changes.iter().filter(|change| change.field.as_str().is_empty()) {
                if let Some(key) = self.keys.iter().position(|key| *key == change.record_key()) {
                    let meant = Meant { key, value: change.effect.value().cloned().unwrap_or_default(), names: 0 };
                    self.first.push((bytes.clone(), meant));
                }
            }
        }
    }
}
